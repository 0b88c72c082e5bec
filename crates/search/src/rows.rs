//! A row for each entry, with the fields that most queries and counts name. These need no record.
//!
//! Rows are stored in groups of whole records. A group has a dictionary of kinds, one of actors, and
//! columns of numbers.

use crate::{Fields, layers::Layers, summary::varint};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::{Cursor, EntryView};
use cretoai_intake::{charset, otlp::PROTOBUF};
use cretoai_types::encode;
use foldhash::fast::RandomState;
use prost::encoding::encode_varint;
use std::{
    collections::HashMap,
    io,
    ops::{Range, RangeInclusive},
};

/// A group ends with the record that brings it to this [`weight`].
const GROUP_WEIGHT: u64 = 4_096;

/// The work of reading an entry. Pages of scans end by it, so it must not change.
pub(crate) fn weight(entry: &EntryView) -> u64 {
    1 + entry.size.unwrap_or(0) / 1_024
}

/// The fields that have few combinations.
#[derive(Debug, BorshDeserialize)]
pub(crate) struct Kind {
    pub(crate) topic: String,
    pub(crate) sender: Option<String>,
    pub(crate) action: Option<String>,
    pub(crate) outcome: Option<String>,
    pub(crate) result: Option<String>,
    /// Whether the event is in parts. Its derived fields then depend on what is pruned.
    pub(crate) is_in_parts: bool,
    /// What the row and the stored bytes do not show, as a set of the bits below.
    pub(crate) traits: u8,
}

impl Kind {
    /// The bytes may lack text of the event: it is in protobuf, names a charset other than UTF-8,
    /// or has text that its source has encoded.
    pub(crate) const ENCODED: u8 = 1;
    /// The event has layers, so it may have paths whose names are not in its bytes.
    pub(crate) const LAYERED: u8 = 2;
    /// The event has further actions.
    pub(crate) const SEVERAL_ACTIONS: u8 = 4;
    /// The derived fields may not be those of the scan. Only a scan sets this and the next two.
    pub(crate) const REMAPPED: u8 = 8;
    /// An own profile may add paths, whose names and values the index does not know.
    pub(crate) const OWN_PATHS: u8 = 16;
    /// The filters of words cannot rule the event out.
    pub(crate) const UNFILTERED: u8 = 32;

    pub(crate) const fn has(&self, traits: u8) -> bool {
        self.traits & traits != 0
    }

    /// Whether the row's derived fields are those of the scan.
    pub(crate) const fn is_exact(&self) -> bool {
        !self.is_in_parts && !self.has(Self::REMAPPED)
    }
}

struct Pending {
    index: u32,
    event_ms: Option<u64>,
    /// The offsets of its encoded kind, of its encoded actor, and of the end of that.
    offsets: [usize; 3],
}

/// The rows of one record that has no summary yet.
#[derive(Default)]
pub(crate) struct RecordRows {
    time_ms: u64,
    pub(crate) weight: u64,
    has_parts: bool,
    rows: Vec<Pending>,
    encoded: Vec<u8>,
}

impl RecordRows {
    pub(crate) fn add(&mut self, entry: &EntryView, fields: &Fields, layers: &Layers) {
        let (start, is_in_parts) = (self.encoded.len(), entry.parts.is_some());
        let Fields { action, outcome, result, actor_ids, time_ms, .. } = fields;
        let content_type = entry.content_type.as_deref().unwrap_or_default();
        let is_encoded = content_type == PROTOBUF
            || charset(content_type).is_some()
            || !layers.decoded.is_empty()
            || layers.omissions.any();
        let traits = (u8::from(is_encoded) * Kind::ENCODED)
            | (u8::from(!layers.is_empty()) * Kind::LAYERED)
            | (u8::from(fields.actions().nth(1).is_some()) * Kind::SEVERAL_ACTIONS);
        let kind = (&entry.topic, &entry.sender, action, outcome, result, is_in_parts, traits);
        // Writing to memory cannot fail.
        kind.serialize(&mut self.encoded).unwrap_or_default();
        let middle = self.encoded.len();
        actor_ids.serialize(&mut self.encoded).unwrap_or_default();
        let offsets = [start, middle, self.encoded.len()];
        self.rows.push(Pending { index: entry.index, event_ms: *time_ms, offsets });
        self.time_ms = entry.time_ms;
        self.weight += weight(entry);
        self.has_parts |= is_in_parts;
    }

    /// Orders the rows. Returns the size of their texts.
    pub(crate) fn finish(&mut self) -> usize {
        self.rows.sort_by_key(|row| row.index);
        self.rows.shrink_to_fit();
        self.encoded.shrink_to_fit();
        self.encoded.len()
    }
}

/// What is known about a group without reading it.
#[derive(Clone, Debug, BorshSerialize, BorshDeserialize)]
pub struct GroupHead {
    first: u64,
    last: u64,
    earliest_event_ms: u64,
    latest_event_ms: u64,
    pub(crate) has_parts: bool,
}

impl GroupHead {
    fn of(records: &[(u64, &RecordRows)]) -> Self {
        let times = || records.iter().flat_map(|(_, own)| &own.rows).filter_map(|row| row.event_ms);
        Self {
            first: records.first().map_or(0, |(sequence, _)| *sequence),
            last: records.last().map_or(0, |(sequence, _)| *sequence),
            earliest_event_ms: times().min().unwrap_or(u64::MAX),
            latest_event_ms: times().max().unwrap_or(0),
            has_parts: records.iter().any(|(_, own)| own.has_parts),
        }
    }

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

/// A group that is still compressed.
pub struct EncodedGroup {
    pub(crate) head: GroupHead,
    pub(crate) block: Vec<u8>,
}

/// Numbers the distinct values of a column.
#[derive(Default)]
struct Dictionary<'a> {
    numbers: HashMap<&'a [u8], u64, RandomState>,
    encoded: Vec<u8>,
}

impl<'a> Dictionary<'a> {
    fn number(&mut self, value: &'a [u8]) -> u64 {
        let next = self.numbers.len() as u64;
        *self.numbers.entry(value).or_insert_with(|| {
            self.encoded.extend_from_slice(value);
            next
        })
    }

    /// The encoding of the list of its values.
    fn finish(self) -> Vec<u8> {
        [encode(&(self.numbers.len() as u32)), self.encoded].concat()
    }
}

/// Divides records into groups, and encodes those that are wanted.
pub(crate) fn encode_groups<'a>(
    records: impl Iterator<Item = (u64, &'a RecordRows)>,
    is_wanted: &dyn Fn(&GroupHead) -> bool,
) -> Vec<EncodedGroup> {
    let (mut groups, mut open, mut weight) = (Vec::new(), Vec::new(), 0);
    let mut records = records.filter(|(_, own)| !own.rows.is_empty()).peekable();
    while let Some(record) = records.next() {
        open.push(record);
        weight += record.1.weight;
        if weight >= GROUP_WEIGHT || records.peek().is_none() {
            let head = GroupHead::of(&open);
            if is_wanted(&head) {
                let block = lz4_flex::compress_prepend_size(&encode_group(&open));
                groups.push(EncodedGroup { head, block });
            }
            (open, weight) = (Vec::new(), 0);
        }
    }
    groups
}

/// Sequences, indexes and times are stored as differences. An event time is zigzag-coded, and
/// whether a row has one is the lowest bit of its kind's number.
fn encode_group(records: &[(u64, &RecordRows)]) -> Vec<u8> {
    let (mut kinds, mut actors) = (Dictionary::default(), Dictionary::default());
    let mut columns: [Vec<u8>; 5] = Default::default();
    let [heads, indexes, kind_column, actor_column, times] = &mut columns;
    let (mut last_sequence, mut last_ms, mut last_event_ms) = (0, 0, 0);
    for &(sequence, record) in records {
        encode_varint(sequence - last_sequence, heads);
        encode_varint(record.time_ms.wrapping_sub(last_ms), heads);
        encode_varint(record.rows.len() as u64, heads);
        (last_sequence, last_ms) = (sequence, record.time_ms);
        let mut last_index = 0;
        for &Pending { index, event_ms, offsets: [start, middle, end] } in &record.rows {
            encode_varint((index - std::mem::replace(&mut last_index, index)).into(), indexes);
            let kind = kinds.number(&record.encoded[start..middle]);
            encode_varint(kind << 1 | u64::from(event_ms.is_some()), kind_column);
            encode_varint(actors.number(&record.encoded[middle..end]), actor_column);
            if let Some(ms) = event_ms {
                let step = ms.wrapping_sub(std::mem::replace(&mut last_event_ms, ms)).cast_signed();
                encode_varint(((step << 1) ^ (step >> 63)).cast_unsigned(), times);
            }
        }
    }
    [kinds.finish(), actors.finish(), encode(&columns)].concat()
}

#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub(crate) at: Cursor,
    pub(crate) time_ms: u64,
    pub(crate) event_ms: Option<u64>,
    /// Positions in the dictionaries of its group.
    pub(crate) kind: usize,
    pub(crate) actor: usize,
}

pub(crate) struct RowGroup {
    pub(crate) kinds: Vec<Kind>,
    /// The identifiers of each actor.
    pub(crate) actors: Vec<Vec<String>>,
    /// In ascending order.
    pub(crate) rows: Vec<Row>,
}

impl EncodedGroup {
    pub(crate) fn decode(&self) -> io::Result<RowGroup> {
        let (kinds, actors, columns): (Vec<Kind>, Vec<Vec<String>>, [Vec<u8>; 5]) =
            borsh::from_slice(&crate::summary::decompress(&self.block)?)?;
        let [mut heads, mut indexes, mut kind_column, mut actor_column, mut times] =
            columns.each_ref().map(Vec::as_slice);
        let mut rows = Vec::with_capacity(indexes.len());
        let (mut sequence, mut time_ms, mut last_event_ms) = (0_u64, 0_u64, 0_u64);
        while !heads.is_empty() {
            sequence = sequence.saturating_add(varint(&mut heads)?);
            time_ms = time_ms.wrapping_add(varint(&mut heads)?);
            let mut index = 0_u32;
            for _ in 0..varint(&mut heads)? {
                index = index.saturating_add(varint(&mut indexes)? as u32);
                let (kind, actor) =
                    (varint(&mut kind_column)?, varint(&mut actor_column)? as usize);
                let mut event_ms = None;
                if kind & 1 == 1 {
                    let step = varint(&mut times)?;
                    last_event_ms =
                        last_event_ms.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
                    event_ms = Some(last_event_ms);
                }
                let kind = (kind >> 1) as usize;
                if kind >= kinds.len() || actor >= actors.len() {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                rows.push(Row { at: Cursor { sequence, index }, time_ms, event_ms, kind, actor });
            }
        }
        Ok(RowGroup { kinds, actors, rows })
    }
}
