//! Reads a group: the rows of some whole records.
//!
//! A group has three blocks, so that a question reads only those that it needs.
//!
//! | block | content |
//! |---|---|
//! | base | the group's kinds; each record's sequence, time and size; each row's index and kind |
//! | actors | the group's actors, and each row's code |
//! | event times | a bit for each row, and the times of the rows whose bit is set |
//!
//! A summary has one [`Dictionary`] of kinds and one of actors. A group lists the numbers of the
//! values that it uses, and the code of a row is a position in that list. Numbers and codes are
//! bit-packed. Sequences, indexes and times are stored as differences.

use crate::encoding::{damaged, decompress, delta, take, unpack, varint};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::Cursor;
use std::{
    io,
    ops::{Range, RangeInclusive},
    sync::{Arc, OnceLock},
};

/// The fields that have few combinations.
pub(crate) struct Kind<'a> {
    pub(crate) topic: &'a str,
    pub(crate) sender: Option<&'a str>,
    pub(crate) action: Option<&'a str>,
    pub(crate) outcome: Option<&'a str>,
    pub(crate) result: Option<&'a str>,
    /// Whether the event is in parts. Its derived fields then depend on what is pruned.
    pub(crate) is_in_parts: bool,
    /// What the row and the stored bytes do not show, as a set of the bits below.
    pub(crate) traits: u16,
}

impl Kind<'_> {
    /// The bytes may lack text of the event: it is in protobuf, names a charset other than UTF-8,
    /// or has text that its source has encoded.
    pub(crate) const ENCODED: u16 = 1;
    /// The event has layers, so it may have paths whose names are not in its bytes.
    pub(crate) const LAYERED: u16 = 2;
    /// The event has further actions.
    pub(crate) const SEVERAL_ACTIONS: u16 = 4;
    /// No shipped profile knows the source of the event.
    pub(crate) const UNRECOGNIZED: u16 = 8;
    /// Its profile has left a field empty on purpose.
    pub(crate) const HAS_BLANK: u16 = 16;
    /// The event's fields were also sought inside a wrapper.
    pub(crate) const WRAPPED: u16 = 32;
    /// The event has more wrappers or members than are read, so it may have a field that the row
    /// lacks.
    pub(crate) const TOO_DEEP: u16 = 64;
    /// The event is in parts, and none of them can go while the index stays.
    pub(crate) const LASTING_PARTS: u16 = 128;
    /// The event is in its entry, and is valid JSON. No such row has the trait before this one, so
    /// they share a bit.
    pub(crate) const VALID_JSON: u16 = Self::LASTING_PARTS;
    /// The index is of a release that derived other fields. The index stores only the low byte, and
    /// a scan sets this and the next.
    pub(crate) const OUTDATED: u16 = 256;
    /// An own profile may add paths, whose names and values the index does not know.
    pub(crate) const OWN_PATHS: u16 = 512;

    pub(crate) const fn has(&self, traits: u16) -> bool {
        self.traits & traits != 0
    }

    /// Whether the index has validated the event, so that a scan need not.
    pub(crate) const fn is_valid_json(&self) -> bool {
        !self.is_in_parts && self.has(Self::VALID_JSON)
    }

    /// Whether the row has the fields that the shipped profiles derive from its event.
    pub(crate) const fn is_exact(&self) -> bool {
        (!self.is_in_parts || self.has(Self::LASTING_PARTS))
            && !self.has(Self::OUTDATED | Self::TOO_DEEP)
    }
}

/// What is known about a group without reading it.
#[derive(Clone, Debug, BorshSerialize, BorshDeserialize)]
pub struct GroupHead {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) earliest_event_ms: u64,
    pub(crate) latest_event_ms: u64,
    pub(crate) has_parts: bool,
}

impl GroupHead {
    pub(crate) const fn records(&self) -> RangeInclusive<u64> {
        self.first..=self.last
    }

    pub(crate) const fn overlaps(&self, records: &RangeInclusive<u64>) -> bool {
        self.first <= *records.end() && *records.start() <= self.last
    }

    pub(crate) const fn may_have_event_in(&self, period: &Range<u64>) -> bool {
        self.earliest_event_ms < period.end && period.start <= self.latest_event_ms
    }
}

/// The blocks of a group that are read beside its base.
#[derive(Clone, Copy, Default)]
pub struct RowFields {
    pub(crate) actors: bool,
    pub(crate) event_times: bool,
}

/// A group that is still compressed.
pub struct EncodedGroup {
    pub(crate) head: GroupHead,
    pub(crate) base: Vec<u8>,
    pub(crate) actors: Option<Vec<u8>>,
    pub(crate) event_times: Option<Vec<u8>>,
    pub(crate) dictionaries: Arc<Dictionaries>,
}

/// The values that the groups of one part share.
pub(crate) struct Dictionaries {
    pub(crate) kinds: Dictionary,
    pub(crate) actors: Dictionary,
}

/// A compressed list of values in Borsh, each after its length. It is decoded on first use.
#[derive(Default)]
pub(crate) struct Dictionary {
    pub(crate) compressed: Vec<u8>,
    decoded: OnceLock<Option<(Vec<u8>, Vec<usize>)>>,
}

impl Dictionary {
    pub(crate) const fn new(compressed: Vec<u8>) -> Self {
        Self { compressed, decoded: OnceLock::new() }
    }

    /// Returns the block, and the offset of each value in it.
    fn decode(&self) -> io::Result<(Vec<u8>, Vec<usize>)> {
        let block = decompress(&self.compressed)?;
        let (mut rest, mut offsets) = (&block[..], Vec::new());
        while !rest.is_empty() {
            let length = varint(&mut rest)? as usize;
            offsets.push(block.len() - rest.len());
            take(&mut rest, length)?;
        }
        Ok((block, offsets))
    }

    /// Reads a group's list of numbers, and returns a reader at each of these values.
    fn values(
        &self,
        list: &mut Reader<'_>,
    ) -> io::Result<impl Iterator<Item = Reader<'_>> + use<'_>> {
        let decoded = self.decoded.get_or_init(|| self.decode().ok());
        let (block, offsets) = decoded.as_ref().ok_or_else(damaged)?;
        let count = list.length()?;
        let numbers = unpack(list.bytes()?, count, offsets.len())?;
        Ok(numbers.into_iter().map(move |number| Reader(&block[offsets[number as usize]..])))
    }
}

pub(crate) struct RecordHead {
    pub(crate) sequence: u64,
    pub(crate) time_ms: u64,
    /// The positions of its rows in the group.
    pub(crate) rows: Range<usize>,
}

#[derive(Default)]
pub(crate) struct Actors<'a> {
    pub(crate) identifiers: Vec<&'a str>,
    /// For each code, the positions of that actor's identifiers.
    pub(crate) dictionary: Vec<Range<usize>>,
    pub(crate) codes: Vec<u32>,
}

/// The rows of a group in ascending order, as one list for each field.
pub(crate) struct RowGroup<'a> {
    pub(crate) records: Vec<RecordHead>,
    indexes: Vec<u32>,
    pub(crate) kinds: Vec<Kind<'a>>,
    pub(crate) kind_codes: Vec<u32>,
    pub(crate) actors: Option<Actors<'a>>,
    pub(crate) event_times: Option<Vec<Option<u64>>>,
}

impl RowGroup<'_> {
    pub(crate) const fn len(&self) -> usize {
        self.kind_codes.len()
    }

    pub(crate) fn kind(&self, row: usize) -> &Kind<'_> {
        &self.kinds[self.kind_codes[row] as usize]
    }

    pub(crate) fn cursor(&self, record: &RecordHead, row: usize) -> Cursor {
        Cursor { sequence: record.sequence, index: self.indexes[row] }
    }

    /// Returns the row and the position of each entry in some records.
    pub(crate) fn rows_in(
        &self,
        records: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = (usize, Cursor)> {
        let wanted = self.records.iter().filter(|record| records.contains(&record.sequence));
        wanted.flat_map(move |own| own.rows.clone().map(move |row| (row, self.cursor(own, row))))
    }
}

/// Reads Borsh without copying its strings.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn byte(&mut self) -> io::Result<u8> {
        self.0.split_off_first().copied().ok_or_else(damaged)
    }

    fn length(&mut self) -> io::Result<usize> {
        let length;
        (length, self.0) = self.0.split_first_chunk().ok_or_else(damaged)?;
        Ok(u32::from_le_bytes(*length) as usize)
    }

    fn bytes(&mut self) -> io::Result<&'a [u8]> {
        let length = self.length()?;
        take(&mut self.0, length)
    }

    fn text(&mut self) -> io::Result<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| damaged())
    }

    fn optional_text(&mut self) -> io::Result<Option<&'a str>> {
        (self.byte()? != 0).then(|| self.text()).transpose()
    }

    fn kind(&mut self) -> io::Result<Kind<'a>> {
        Ok(Kind {
            topic: self.text()?,
            sender: self.optional_text()?,
            action: self.optional_text()?,
            outcome: self.optional_text()?,
            result: self.optional_text()?,
            is_in_parts: self.byte()? != 0,
            traits: self.byte()?.into(),
        })
    }
}

fn varints(mut list: &[u8], count: usize) -> io::Result<Vec<u32>> {
    if list.len() == count {
        return Ok(list.iter().copied().map(u32::from).collect());
    }
    (0..count).map(|_| Ok(varint(&mut list)? as u32)).collect()
}

fn decode_base<'a>(block: &'a [u8], shared: &'a Dictionary) -> io::Result<RowGroup<'a>> {
    let mut reader = Reader(block);
    let kinds = shared.values(&mut reader)?.map(|mut value| value.kind());
    let kinds = kinds.collect::<io::Result<Vec<_>>>()?;
    let (mut heads, mut records) = (reader.bytes()?, Vec::new());
    let (mut sequence, mut time_ms, mut rows) = (0_u64, 0_u64, 0_usize);
    while !heads.is_empty() {
        sequence = sequence.saturating_add(varint(&mut heads)?);
        time_ms = time_ms.wrapping_add(varint(&mut heads)?);
        let start = rows;
        rows = rows.saturating_add(varint(&mut heads)? as usize);
        records.push(RecordHead { sequence, time_ms, rows: start..rows });
    }
    let mut indexes = varints(reader.bytes()?, rows)?;
    for record in &records {
        let mut sum = 0_u32;
        for index in &mut indexes[record.rows.clone()] {
            sum = sum.wrapping_add(*index);
            *index = sum;
        }
    }
    let kind_codes = unpack(reader.bytes()?, rows, kinds.len())?;
    Ok(RowGroup { records, indexes, kinds, kind_codes, actors: None, event_times: None })
}

fn decode_actors<'a>(block: &[u8], shared: &'a Dictionary, rows: usize) -> io::Result<Actors<'a>> {
    let (mut reader, mut actors) = (Reader(block), Actors::default());
    for mut value in shared.values(&mut reader)? {
        let start = actors.identifiers.len();
        for _ in 0..value.length()? {
            actors.identifiers.push(value.text()?);
        }
        actors.dictionary.push(start..actors.identifiers.len());
    }
    Ok(Actors { codes: unpack(reader.0, rows, actors.dictionary.len())?, ..actors })
}

fn decode_event_times(block: &[u8], rows: usize) -> io::Result<Vec<Option<u64>>> {
    let (mut reader, mut last_ms, mut times) = (Reader(block), 0, Vec::with_capacity(rows));
    for has_time in unpack(reader.bytes()?, rows, 2)? {
        times.push(if has_time == 1 { Some(delta(&mut reader.0, &mut last_ms)?) } else { None });
    }
    Ok(times)
}

impl EncodedGroup {
    /// Lends the decoded group to `inspect`.
    pub(crate) fn with_rows<T>(&self, inspect: impl FnOnce(RowGroup<'_>) -> T) -> io::Result<T> {
        let base = decompress(&self.base)?;
        let shared = &self.dictionaries;
        let mut group = decode_base(&base, &shared.kinds)?;
        if let Some(block) = &self.actors {
            group.actors = Some(decode_actors(&decompress(block)?, &shared.actors, group.len())?);
        }
        if let Some(block) = &self.event_times {
            group.event_times = Some(decode_event_times(&decompress(block)?, group.len())?);
        }
        Ok(inspect(group))
    }
}
