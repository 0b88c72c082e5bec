//! The immutable index of a range of records: one file or object, read in small ranges.
//!
//! | block | content |
//! |---|---|
//! | header | the magic, the version of the fields, and the spans of the other blocks |
//! | shard | for each term hash with this top byte: its other three bytes, and its postings |
//! | postings | delta-coded positions; a long list has a block of its own |
//! | sources | for each topic and sender: its totals, and the span of its counts by record |
//! | rows | for each group of rows: its head and its span; from version 3 |
//! | weights | the weight of each record; from version 3 |
//! | words | the reach of each filter of words, and where their stripes are; from version 3 |
//!
//! Blocks are compressed with LZ4. A span has its block's offset, size and CRC-32. Finding a rare
//! term takes two reads, whatever the number of entries.

use crate::{
    Census, EncodedGroup, GroupHead, WordMatches,
    bloom::{BUCKET_BYTES, Filters, Reach, bucket_of, stored_has},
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

/// The version of the derived fields in a summary. Raise it with any change that gives an event
/// other fields or words, so that stored summaries are rebuilt.
const VERSION: u8 = 7;
/// Seven letters name the encoding, and a digit the version of the fields.
const MAGIC: &[u8; 8] = &[b'C', b'R', b'E', b'T', b'O', b'S', b'I', b'0' + VERSION];
/// The first version in this encoding, that of 0.3.
const FIRST_VERSION: u8 = 2;
/// The first version whose rows and weights this release reads, that of 0.7.
const FIRST_ROWS_VERSION: u8 = 6;
const SPAN_BYTES: usize = 12;
/// The slots of the header. The shards come first.
const SOURCES: usize = 256;
const EXTENT: usize = 257;
const ROWS: usize = 258;
const WEIGHTS: usize = 259;
const WORDS: usize = 260;
const MAX_BLOCK_BYTES: u32 = 256 << 20;
/// The largest block of sources that stays in memory, compressed.
const MAX_CACHED_BYTES: usize = 2 << 10;
/// The longest list inside a shard. The length 0 stands for a span.
const INLINE_BYTES: usize = 64;

/// Names the encoding and the terms of a summary, in ASCII letters and digits.
pub const SUMMARY_FORMAT: &[u8] = MAGIC;
/// The bytes that tell one summary from another of the same records: the span of its extent, whose
/// checksum covers the random seed.
pub const SUMMARY_IDENTITY: Range<usize> =
    MAGIC.len() + EXTENT * SPAN_BYTES..MAGIC.len() + (EXTENT + 1) * SPAN_BYTES;
/// The formats of earlier releases that can be opened, the newest first.
pub const EARLIER_SUMMARY_FORMATS: &[&[u8]] =
    &[b"CRETOSI6", b"CRETOSI5", b"CRETOSI4", b"CRETOSI3", b"CRETOSI2"];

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

impl Extent {
    /// A range without holes, whose terms are hashed with this seed.
    #[must_use]
    pub const fn new(records: Range<u64>, seed: [u8; 32]) -> Self {
        Self { start: records.start, end: records.end, tip: None, holes: BTreeSet::new(), seed }
    }

    /// The seed with which its terms are hashed.
    #[must_use]
    pub const fn seed(&self) -> &[u8; 32] {
        &self.seed
    }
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

    /// Whether its derived fields are those of this release. Its other terms hold either way.
    fn is_current(&self) -> bool;

    /// Whether it has weights and rows. Unless it is current, only the position, the record's time,
    /// the topic and the sender of a row hold.
    fn has_rows(&self) -> bool {
        self.is_current()
    }

    /// The topics of its entries.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn topics(&self) -> io::Result<BTreeSet<String>>;

    /// The sequence and the weight of each of some records that has entries, in ascending order.
    ///
    /// # Errors
    /// As [`Self::postings`]. A part without rows returns [`io::ErrorKind::Unsupported`].
    fn weights(&self, records: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>>;

    /// The wanted groups with the rows of some records, in ascending order. They may have others.
    ///
    /// # Errors
    /// As [`Self::weights`].
    fn row_groups(
        &self,
        records: &RangeInclusive<u64>,
        is_wanted: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>>;

    /// Tests some texts, each given by the hashes of its words, against its filters.
    ///
    /// # Errors
    /// As [`Self::postings`]. A part that is not current returns [`io::ErrorKind::Unsupported`].
    fn word_matches(&self, texts: &[&[u64]]) -> io::Result<WordMatches>;

    /// Visits the topic and sender, the position and the event time of the entries in a period.
    ///
    /// # Errors
    /// As [`Self::word_matches`].
    fn event_times(
        &self,
        records: &RangeInclusive<u64>,
        period: &Range<u64>,
        visit: &mut dyn FnMut(&Origin, Cursor, u64),
    ) -> io::Result<()> {
        supported(self.is_current())?;
        for group in self.row_groups(records, &|head| head.may_have_event_in(period))? {
            let group = group.decode()?;
            let origins: Vec<Origin> =
                group.kinds.into_iter().map(|kind| (kind.topic, kind.sender)).collect();
            for row in group.rows.iter().filter(|row| records.contains(&row.at.sequence)) {
                if let Some(time_ms) = row.event_ms.filter(|time_ms| period.contains(time_ms)) {
                    visit(&origins[row.kind], row.at, time_ms);
                }
            }
        }
        Ok(())
    }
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

fn supported(is_supported: bool) -> io::Result<()> {
    let why = "the summary has the fields of another release";
    if is_supported { Ok(()) } else { Err(io::Error::new(io::ErrorKind::Unsupported, why)) }
}

#[inline]
pub(crate) fn varint(bytes: &mut &[u8]) -> io::Result<u64> {
    // Most numbers take one byte.
    if let [byte @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Ok((*byte).into());
    }
    decode_varint(bytes).map_err(|_| damaged())
}

fn append(file: &mut Vec<u8>, content: &[u8]) -> Span {
    append_compressed(file, &lz4_flex::compress_prepend_size(content))
}

fn append_compressed(file: &mut Vec<u8>, block: &[u8]) -> Span {
    let offset = file.len() as u32;
    file.extend_from_slice(block);
    Span { offset, size: block.len() as u32, checksum: crc32fast::hash(block) }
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

/// What a summary holds. `postings` are sorted, and so are each origin's counts by sequence.
pub(crate) struct Contents<'a> {
    pub(crate) extent: &'a Extent,
    pub(crate) postings: &'a [(u32, Cursor)],
    pub(crate) sources: BTreeMap<&'a Origin, Vec<(u64, Count)>>,
    pub(crate) groups: &'a [EncodedGroup],
    pub(crate) weights: &'a [(u64, u64)],
    pub(crate) filters: &'a Filters,
}

/// The bytes of a summary.
pub(crate) fn write(contents: &Contents<'_>) -> Vec<u8> {
    let Contents { extent, postings, sources, groups, weights, filters } = contents;
    let mut file = [&MAGIC[..], &[0; (WORDS + 1) * SPAN_BYTES]].concat();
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
        for &(sequence, count) in counts {
            for number in [sequence - last.0, count.first_ms.wrapping_sub(last.1), count.entries] {
                encode_varint(number, &mut list);
            }
            last = (sequence, count.first_ms);
            total.add(count);
        }
        totals.push((origin, total, append(&mut file, &list)));
    }
    fill_slot(&mut file, SOURCES, &encode(&totals));
    let (mut list, mut last) = (Vec::new(), 0);
    for &(sequence, weight) in *weights {
        encode_varint(sequence - std::mem::replace(&mut last, sequence), &mut list);
        encode_varint(weight, &mut list);
    }
    fill_slot(&mut file, WEIGHTS, &list);
    let heads: Vec<_> =
        groups.iter().map(|one| (&one.head, append_compressed(&mut file, &one.block))).collect();
    fill_slot(&mut file, ROWS, &encode(&heads));
    let (offset, stripes) = (file.len() as u64, filters.append_to(&mut file) as u32);
    fill_slot(&mut file, WORDS, &encode(&(filters.reaches(), offset, stripes)));
    fill_slot(&mut file, EXTENT, &encode(extent));
    file
}

fn read(storage: &impl ReadAt, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    if size > MAX_BLOCK_BYTES.into() {
        return Err(damaged());
    }
    let mut bytes = vec![0; size as usize];
    storage.read_at(offset, &mut bytes)?;
    Ok(bytes)
}

fn checked(bytes: &[u8], checksum: u32) -> io::Result<&[u8]> {
    if crc32fast::hash(bytes) == checksum { Ok(bytes) } else { Err(damaged()) }
}

pub(crate) fn decompress(block: &[u8]) -> io::Result<Vec<u8>> {
    let fits = block.first_chunk().is_some_and(|size| u32::from_le_bytes(*size) <= MAX_BLOCK_BYTES);
    fits.then(|| lz4_flex::decompress_size_prepended(block).ok()).flatten().ok_or_else(damaged)
}

fn block(storage: &impl ReadAt, span: Span) -> io::Result<Vec<u8>> {
    decompress(checked(&read(storage, span.offset.into(), span.size.into())?, span.checksum)?)
}

fn slot(storage: &impl ReadAt, slot: usize) -> io::Result<Vec<u8>> {
    let mut span = [0; SPAN_BYTES];
    storage.read_at((MAGIC.len() + slot * SPAN_BYTES) as u64, &mut span)?;
    block(storage, borsh::from_slice(&span)?)
}

/// Takes the next term off a shard. Returns the rest of its hash, the length of its inline list, and
/// that list or its span.
fn next_term<'a>(shard: &mut &'a [u8]) -> io::Result<([u8; 3], u8, &'a [u8])> {
    let (&[fingerprint @ .., length], rest) = shard.split_first_chunk::<4>().ok_or_else(damaged)?;
    let size = if length == 0 { SPAN_BYTES } else { length.into() };
    let value;
    (value, *shard) = rest.split_at_checked(size).ok_or_else(damaged)?;
    Ok((fingerprint, length, value))
}

/// A stored summary. Only its extent, and optionally the totals of its sources, are in memory.
pub struct Summary<S> {
    /// Its bytes.
    pub storage: S,
    extent: Extent,
    version: u8,
    /// The compressed block of sources, if it is cached.
    sources: Option<Box<[u8]>>,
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
        let extent = borsh::from_slice(&slot(&storage, EXTENT)?)?;
        Ok(Self { storage, extent, version, sources: None })
    }

    /// Keeps the totals of the sources in memory, unless there are many.
    ///
    /// The list of sources has no pages and needs the totals of every summary. Among 50,000 files,
    /// reading them from a disk would outlast any timeout.
    ///
    /// # Errors
    /// The totals cannot be read.
    pub fn with_cached_sources(self) -> io::Result<Self> {
        let block = lz4_flex::compress_prepend_size(&slot(&self.storage, SOURCES)?);
        Ok(Self { sources: (block.len() <= MAX_CACHED_BYTES).then(|| block[..].into()), ..self })
    }

    fn totals(&self) -> io::Result<Vec<(Origin, Count, Span)>> {
        let read = || slot(&self.storage, SOURCES);
        borsh::from_slice(&self.sources.as_deref().map_or_else(read, decompress)?)
    }

    /// The hashes of all terms and keys for which [`Part::postings`] finds something.
    ///
    /// # Errors
    /// As [`Part::postings`].
    pub fn term_hashes(&self) -> io::Result<Vec<u32>> {
        let mut hashes = Vec::new();
        for top in 0..=u8::MAX {
            let shard = slot(&self.storage, top.into())?;
            let mut rest = &shard[..];
            while !rest.is_empty() {
                let ([high, middle, low], ..) = next_term(&mut rest)?;
                hashes.push(u32::from_be_bytes([top, high, middle, low]));
            }
        }
        hashes.shrink_to_fit();
        Ok(hashes)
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
        while !rest.is_empty() {
            let (fingerprint, length, value) = next_term(&mut rest)?;
            if fingerprint == wanted {
                let list = if length == 0 {
                    &block(&self.storage, borsh::from_slice(value)?)?
                } else {
                    value
                };
                return decode_positions(self.extent.start, list, records);
            }
        }
        Ok(Vec::new())
    }

    fn is_current(&self) -> bool {
        self.version == VERSION
    }

    fn has_rows(&self) -> bool {
        (FIRST_ROWS_VERSION..=VERSION).contains(&self.version)
    }

    fn topics(&self) -> io::Result<BTreeSet<String>> {
        Ok(self.totals()?.into_iter().map(|((topic, _), ..)| topic).collect())
    }

    fn weights(&self, records: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>> {
        supported(self.has_rows())?;
        let list = slot(&self.storage, WEIGHTS)?;
        let (mut list, mut sequence, mut weights) = (&list[..], 0_u64, Vec::new());
        while !list.is_empty() {
            sequence = sequence.saturating_add(varint(&mut list)?);
            let weight = varint(&mut list)?;
            weights.extend(records.contains(&sequence).then_some((sequence, weight)));
        }
        Ok(weights)
    }

    fn row_groups(
        &self,
        records: &RangeInclusive<u64>,
        is_wanted: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>> {
        supported(self.has_rows())?;
        let mut heads: Vec<(GroupHead, Span)> = borsh::from_slice(&slot(&self.storage, ROWS)?)?;
        heads.retain(|(head, _)| head.overlaps(records) && is_wanted(head));
        let Some(((_, first), (_, last))) = heads.first().zip(heads.last()) else {
            return Ok(Vec::new());
        };
        // One read of them all is cheaper than a request to a bucket for each.
        let (start, end) = (u64::from(first.offset), u64::from(last.offset) + u64::from(last.size));
        let bytes = read(&self.storage, start, end.checked_sub(start).ok_or_else(damaged)?)?;
        let cut = |(head, span): (GroupHead, Span)| {
            let at = u64::from(span.offset).checked_sub(start).ok_or_else(damaged)? as usize;
            let block = bytes.get(at..at + span.size as usize).ok_or_else(damaged)?;
            Ok(EncodedGroup { head, block: checked(block, span.checksum)?.to_vec() })
        };
        heads.into_iter().map(cut).collect()
    }

    fn word_matches(&self, texts: &[&[u64]]) -> io::Result<WordMatches> {
        supported(self.is_current())?;
        let (filters, offset, stripes): (Vec<Reach>, u64, u32) =
            borsh::from_slice(&slot(&self.storage, WORDS)?)?;
        let size = (filters.len() * BUCKET_BYTES + size_of::<u32>()) as u64;
        let test = |hashes: &&[u64]| {
            let mut passing = vec![true; filters.len()];
            for &hash in *hashes {
                if !passing.contains(&true) {
                    break;
                }
                let number = bucket_of(hash, stripes as usize) as u64;
                let stripe = read(&self.storage, offset.saturating_add(number * size), size)?;
                let (buckets, checksum) = stripe.split_last_chunk().ok_or_else(damaged)?;
                let buckets = checked(buckets, u32::from_le_bytes(*checksum))?.as_chunks().0;
                passing
                    .iter_mut()
                    .zip(buckets)
                    .for_each(|(own, one)| *own &= stored_has(one, hash));
            }
            Ok(passing)
        };
        Ok(WordMatches { texts: texts.iter().map(test).collect::<io::Result<_>>()?, filters })
    }

    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()> {
        let is_whole = *records.start() <= self.extent.start
            && self.extent.end <= records.end().saturating_add(1);
        for (origin, total, span) in self.totals()? {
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
