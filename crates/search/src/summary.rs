//! The immutable index of a range of records: one file or object, read in small ranges.
//!
//! | block | content |
//! |---|---|
//! | header | the magic, the version of the fields, and the spans of the other blocks |
//! | shard | for each term hash with this top byte: its other three bytes, and its postings |
//! | postings | delta-coded positions; a long list has a block of its own |
//! | sources | for each topic and sender: its totals, and the span of its counts by record |
//! | times | the earliest and the latest event time, and the span of each entry's; from version 3 |
//!
//! Blocks are compressed with LZ4. A span has its block's offset, size and CRC-32. Finding a rare
//! term takes two reads, whatever the number of entries.

use crate::{
    Census, FIELDS_VERSION,
    sources::{Count, Origin},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::Cursor;
use cretoai_types::{Hash, encode};
use prost::encoding::{decode_varint, encode_varint};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::{Range, RangeInclusive},
};

/// Seven letters name the encoding, and a digit the version of the fields.
const MAGIC: &[u8; 8] = &[b'C', b'R', b'E', b'T', b'O', b'S', b'I', b'0' + FIELDS_VERSION];
/// The first version in this encoding, that of 0.3.
const FIRST_VERSION: u8 = 2;
const SPAN_BYTES: usize = 12;
/// The slots of the header. The shards come first.
const SOURCES: usize = 256;
const EXTENT: usize = 257;
const TIMES: usize = 258;
const MAX_BLOCK_BYTES: u32 = 256 << 20;
/// The longest list inside a shard. The length 0 stands for a span.
const INLINE_BYTES: usize = 64;

/// Names the encoding and the terms of a summary, in ASCII letters and digits.
pub const SUMMARY_FORMAT: &[u8] = MAGIC;
/// The formats of earlier releases that can be opened, the newest first.
pub const EARLIER_SUMMARY_FORMATS: &[&[u8]] = &[b"CRETOSI2"];

/// The records that a part of an index covers.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Extent {
    /// The first sequence.
    pub start: u64,
    /// The sequence after the last.
    pub end: u64,
    /// The last record that was read, and its chain hash. They tie the part to one history.
    pub tip: Option<(u64, Hash)>,
    /// Records that could not be read. A search has to read them itself.
    pub holes: BTreeSet<u64>,
    pub(crate) seed: [u8; 32],
}

/// The index of a range of records.
pub trait Part {
    /// Its records.
    fn extent(&self) -> &Extent;

    /// The positions in some records that have a term with this hash.
    ///
    /// # Errors
    /// The part cannot be read. Damage is [`io::ErrorKind::InvalidData`].
    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>>;

    /// Counts the entries of some records.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()>;

    /// Whether its derived fields are those of [`FIELDS_VERSION`]. Its other terms hold either way.
    fn is_current(&self) -> bool;

    /// Visits the topic and sender, the position and the event time of the entries in a period.
    ///
    /// # Errors
    /// As [`Self::postings`]. A part that is not current returns [`io::ErrorKind::Unsupported`].
    fn event_times(
        &self,
        records: &RangeInclusive<u64>,
        period: &Range<u64>,
        visit: &mut dyn FnMut(&Origin, Cursor, u64),
    ) -> io::Result<()>;
}

/// Where the bytes of a summary are.
pub trait ReadAt {
    /// Fills the buffer from an offset.
    ///
    /// # Errors
    /// Those of the storage.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

#[derive(Clone, Copy, BorshSerialize, BorshDeserialize)]
struct Span {
    offset: u32,
    size: u32,
    checksum: u32,
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the summary is damaged, or of another version")
}

fn varint(bytes: &mut &[u8]) -> io::Result<u64> {
    decode_varint(bytes).map_err(|_| damaged())
}

fn append(file: &mut Vec<u8>, content: &[u8]) -> Span {
    let (offset, block) = (file.len() as u32, lz4_flex::compress_prepend_size(content));
    file.extend_from_slice(&block);
    Span { offset, size: block.len() as u32, checksum: crc32fast::hash(&block) }
}

fn fill_slot(file: &mut Vec<u8>, slot: usize, content: &[u8]) {
    let span = encode(&append(file, content));
    file[MAGIC.len() + slot * SPAN_BYTES..][..SPAN_BYTES].copy_from_slice(&span);
}

/// An even number advances the index. An odd one advances the sequence, and the index follows.
fn encode_positions(start: u64, positions: impl Iterator<Item = Cursor>) -> Vec<u8> {
    let (mut list, mut last) = (Vec::new(), Cursor { sequence: start, index: 0 });
    for at in positions {
        if at.sequence == last.sequence {
            encode_varint(u64::from(at.index - last.index) << 1, &mut list);
        } else {
            encode_varint((at.sequence - last.sequence) << 1 | 1, &mut list);
            encode_varint(at.index.into(), &mut list);
        }
        last = at;
    }
    list
}

fn decode_positions(
    start: u64,
    mut list: &[u8],
    records: &RangeInclusive<u64>,
) -> io::Result<Vec<Cursor>> {
    let (mut found, mut at) = (Vec::new(), Cursor { sequence: start, index: 0 });
    while !list.is_empty() && at.sequence <= *records.end() {
        let step = varint(&mut list)?;
        if step & 1 == 0 {
            at.index = at.index.saturating_add((step >> 1) as u32);
        } else {
            at = Cursor {
                sequence: at.sequence.saturating_add(step >> 1),
                index: varint(&mut list)? as u32,
            };
        }
        if records.contains(&at.sequence) {
            found.push(at);
        }
    }
    Ok(found)
}

/// Sequence, index and time, each as its zigzag-coded difference to the previous entry's.
fn encode_times(times: &[(Cursor, u64)]) -> Vec<u8> {
    let (mut list, mut last) = (Vec::new(), [0_u64; 3]);
    for &(at, time_ms) in times {
        for (number, last) in [at.sequence, at.index.into(), time_ms].into_iter().zip(&mut last) {
            let step = number.wrapping_sub(std::mem::replace(last, number)).cast_signed();
            encode_varint(((step << 1) ^ (step >> 63)).cast_unsigned(), &mut list);
        }
    }
    list
}

fn decode_times(mut list: &[u8], mut visit: impl FnMut(Cursor, u64)) -> io::Result<()> {
    let mut numbers = [0_u64; 3];
    while !list.is_empty() {
        for number in &mut numbers {
            let step = varint(&mut list)?;
            *number = number.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
        }
        let [sequence, index, time_ms] = numbers;
        visit(Cursor { sequence, index: index as u32 }, time_ms);
    }
    Ok(())
}

/// The bytes of a summary. `postings` are sorted, and so are each origin's counts by sequence.
pub(crate) fn write(
    extent: &Extent,
    postings: &[(u32, Cursor)],
    sources: BTreeMap<&Origin, Vec<(u64, Count)>>,
    times: &BTreeMap<&Origin, Vec<(Cursor, u64)>>,
) -> Vec<u8> {
    let mut file = [&MAGIC[..], &[0; (TIMES + 1) * SPAN_BYTES]].concat();
    let mut shards = vec![Vec::new(); SOURCES];
    for term in postings.chunk_by(|a, b| a.0 == b.0) {
        let [shard, fingerprint @ ..] = term[0].0.to_be_bytes();
        let list = encode_positions(extent.start, term.iter().map(|(_, at)| *at));
        let (length, value) = match list.len() {
            length @ ..=INLINE_BYTES => (length as u8, list),
            _ => (0, encode(&append(&mut file, &list))),
        };
        shards[usize::from(shard)].extend(fingerprint.into_iter().chain([length]).chain(value));
    }
    shards.iter().enumerate().for_each(|(slot, shard)| fill_slot(&mut file, slot, shard));
    let mut totals = Vec::new();
    for (origin, counts) in sources {
        let (mut total, mut list, mut last) = (Count::NONE, Vec::new(), (0, 0));
        for (sequence, count) in counts {
            for number in [sequence - last.0, count.first_ms.wrapping_sub(last.1), count.entries] {
                encode_varint(number, &mut list);
            }
            last = (sequence, count.first_ms);
            total.add(count);
        }
        totals.push((origin, total, append(&mut file, &list)));
    }
    fill_slot(&mut file, SOURCES, &encode(&totals));
    let lists: Vec<_> = times.iter().map(|(origin, own)| (*origin, encode_times(own))).collect();
    let all = || times.values().flatten().map(|(_, time_ms)| *time_ms);
    let (earliest, latest) = (all().min().unwrap_or(u64::MAX), all().max().unwrap_or(0));
    let span = append(&mut file, &encode(&lists));
    fill_slot(&mut file, TIMES, &encode(&(earliest, latest, span)));
    fill_slot(&mut file, EXTENT, &encode(extent));
    file
}

fn block(storage: &impl ReadAt, span: Span) -> io::Result<Vec<u8>> {
    if span.size > MAX_BLOCK_BYTES {
        return Err(damaged());
    }
    let mut bytes = vec![0; span.size as usize];
    storage.read_at(span.offset.into(), &mut bytes)?;
    let is_intact = crc32fast::hash(&bytes) == span.checksum
        && bytes.first_chunk().is_some_and(|size| u32::from_le_bytes(*size) <= MAX_BLOCK_BYTES);
    is_intact
        .then(|| lz4_flex::decompress_size_prepended(&bytes).ok())
        .flatten()
        .ok_or_else(damaged)
}

fn slot(storage: &impl ReadAt, slot: usize) -> io::Result<Vec<u8>> {
    let mut span = [0; SPAN_BYTES];
    storage.read_at((MAGIC.len() + slot * SPAN_BYTES) as u64, &mut span)?;
    block(storage, borsh::from_slice(&span)?)
}

/// A stored summary. Only its extent is in memory.
pub struct Summary<S> {
    /// Its bytes.
    pub storage: S,
    extent: Extent,
    version: u8,
}

impl<S: ReadAt> Summary<S> {
    /// Reads the extent.
    ///
    /// # Errors
    /// The bytes are no intact summary in this encoding.
    pub fn open(storage: S) -> io::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        storage.read_at(0, &mut magic)?;
        let [encoding @ .., digit] = magic;
        let version = digit.wrapping_sub(b'0');
        if !MAGIC.starts_with(&encoding) || !(FIRST_VERSION..=9).contains(&version) {
            return Err(damaged());
        }
        Ok(Self { extent: borsh::from_slice(&slot(&storage, EXTENT)?)?, storage, version })
    }
}

impl<S: ReadAt> Part for Summary<S> {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        let [shard, wanted @ ..] = hash.to_be_bytes();
        let shard = slot(&self.storage, shard.into())?;
        let mut rest = &shard[..];
        while let Some((&[fingerprint @ .., length], after)) = rest.split_first_chunk::<4>() {
            let size = if length == 0 { SPAN_BYTES } else { length.into() };
            let (value, after) = after.split_at_checked(size).ok_or_else(damaged)?;
            if fingerprint == wanted {
                let list = if length == 0 {
                    &block(&self.storage, borsh::from_slice(value)?)?
                } else {
                    value
                };
                return decode_positions(self.extent.start, list, records);
            }
            rest = after;
        }
        Ok(Vec::new())
    }

    fn is_current(&self) -> bool {
        self.version == FIELDS_VERSION
    }

    fn event_times(
        &self,
        records: &RangeInclusive<u64>,
        period: &Range<u64>,
        visit: &mut dyn FnMut(&Origin, Cursor, u64),
    ) -> io::Result<()> {
        if !self.is_current() {
            let why = "the summary has the fields of another release";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        let (earliest, latest, span): (u64, u64, Span) =
            borsh::from_slice(&slot(&self.storage, TIMES)?)?;
        if latest < period.start || period.end <= earliest {
            return Ok(());
        }
        let lists: Vec<(Origin, Vec<u8>)> = borsh::from_slice(&block(&self.storage, span)?)?;
        lists.iter().try_for_each(|(origin, list)| {
            decode_times(list, |at, time_ms| {
                if records.contains(&at.sequence) && period.contains(&time_ms) {
                    visit(origin, at, time_ms);
                }
            })
        })
    }

    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()> {
        let is_whole = *records.start() <= self.extent.start
            && self.extent.end <= records.end().saturating_add(1);
        let totals: Vec<(Origin, Count, Span)> = borsh::from_slice(&slot(&self.storage, SOURCES)?)?;
        for (origin, total, span) in totals {
            if is_whole && census.bucket(total.first_ms) == census.bucket(total.last_ms) {
                census.add(&origin, total);
            } else if census.wants(&origin) {
                let list = block(&self.storage, span)?;
                let (mut list, mut sequence, mut time_ms) = (&list[..], 0_u64, 0_u64);
                while !list.is_empty() {
                    sequence = sequence.saturating_add(varint(&mut list)?);
                    time_ms = time_ms.wrapping_add(varint(&mut list)?);
                    let count = Count::at(time_ms, varint(&mut list)?);
                    if records.contains(&sequence) {
                        census.add(&origin, count);
                    }
                }
            }
        }
        Ok(())
    }
}
