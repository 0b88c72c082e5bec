//! The immutable index of a range of records: one file or object, read in small ranges.
//!
//! | block | content |
//! |---|---|
//! | header | the magic, the version of the fields, and the spans of the other blocks |
//! | shard | for each term hash with this top byte: its other three bytes, and its postings |
//! | postings | delta-coded positions; a long list has a block of its own |
//! | sources | for each topic and sender: its totals, and the span of its counts by record |
//! | sizes | for each of those sources: its bytes, and the span of its bytes by record; from version 9 |
//! | rows | the spans of both dictionaries; for each group of rows: its head and its spans |
//! | weights | the weight of each record |
//! | words | the reach of each filter of words, and where their stripes are |
//! | columns | for each topic: the names and spans of its columns |
//! | word list | the hashes of all words, in the summary of an object |
//! | attachment | bytes of the summary's writer |
//!
//! Blocks are compressed with LZ4. A span has its block's offset, size and CRC-32. Finding a rare
//! term takes two reads, whatever the number of entries. The directories, which are the blocks of
//! sources, rows, columns, words and the extent, follow each other, so that one request gets them.

use crate::{
    Census, EncodedGroup, Extent, GroupHead, PackedSet, Part, RowFields, TopicColumns,
    columnar::TopicDirectory,
    content::words::UNLISTED_BITS,
    encoding::{MAX_BLOCK_BYTES, compress, damaged, decompress, varint},
    index::{
        bloom::{BUCKET_BYTES, Filters, Reach, bucket_of, passing, stored_has},
        part::supported,
        row_group::{Dictionaries, Dictionary},
        sources::{Count, Origin},
        terms::unindexed_hash,
    },
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::Cursor;
use cretoai_types::encode;
use prost::encoding::encode_varint;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

/// The version of the derived fields in a summary. Raise it with any change that gives an event
/// other fields or words, so that stored summaries are rebuilt.
const VERSION: u8 = 9;
/// Seven letters name the encoding, and a digit the version of the fields.
const MAGIC: &[u8; 8] = &[b'C', b'R', b'E', b'T', b'O', b'S', b'I', b'0' + VERSION];
/// The oldest version that can be opened, that of 0.9. A summary of an older one is rebuilt.
const FIRST_VERSION: u8 = 8;
/// The first version that has the sizes of its sources.
const FIRST_SIZES_VERSION: u8 = 9;
const SPAN_BYTES: usize = 12;
/// The slots of the header. The shards come first.
const SOURCES: usize = 256;
const EXTENT: usize = 257;
const ROWS: usize = 258;
const WEIGHTS: usize = 259;
const WORDS: usize = 260;
const COLUMNS: usize = 261;
const WORD_LIST: usize = 262;
const ATTACHMENT: usize = 263;
const SIZES: usize = 264;
/// Larger directories are read one by one, because most questions need only some of them.
const MAX_PREFETCHED_DIRECTORY_BYTES: u64 = 64 << 10;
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
/// The format of the previous release, which can be opened too.
pub const PREVIOUS_SUMMARY_FORMAT: &[u8] = b"CRETOSI8";

/// Where the bytes of a summary are.
pub trait ReadAt {
    /// Fills the buffer from an offset.
    ///
    /// # Errors
    /// Those of the storage.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Announces the ranges that are read next. A remote storage requests them at the same time, and
    /// a local one does not even compute them.
    ///
    /// # Errors
    /// Those of the storage, and of `ranges`.
    fn prefetch(&self, _ranges: impl FnOnce() -> io::Result<Vec<Range<u64>>>) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Clone, Copy, Default, BorshSerialize, BorshDeserialize)]
struct Span {
    offset: u32,
    size: u32,
    checksum: u32,
}

impl Span {
    fn range(self) -> Range<u64> {
        self.offset.into()..u64::from(self.offset) + u64::from(self.size)
    }
}

/// Returns the bytes from the first of some spans to the last, which are in ascending order.
fn hull(spans: &[Span]) -> Option<Range<u64>> {
    Some(spans.first()?.range().start..spans.last()?.range().end)
}

fn append(file: &mut Vec<u8>, content: &[u8]) -> Span {
    append_compressed(file, &compress(content))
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
    pub(crate) columns: Vec<TopicDirectory<Vec<u8>>>,
    pub(crate) word_list: Option<PackedSet>,
    pub(crate) attachment: &'a [u8],
}

/// Appends the bases of all groups, then their actors, and then their event times. A dictionary
/// precedes the blocks that use it. Returns their directory.
fn append_groups(file: &mut Vec<u8>, groups: &[EncodedGroup]) -> Vec<u8> {
    let mut heads: Vec<_> = groups.iter().map(|one| (&one.head, [Span::default(); 3])).collect();
    let shared = groups.first().map(|group| &*group.dictionaries);
    let mut dictionaries = [Span::default(); 2];
    for section in 0..3 {
        if let Some((span, shared)) = dictionaries.get_mut(section).zip(shared) {
            *span = append_compressed(file, &[&shared.kinds, &shared.actors][section].compressed);
        }
        for (group, (_, spans)) in groups.iter().zip(&mut heads) {
            let blocks = [Some(&group.base), group.actors.as_ref(), group.event_times.as_ref()];
            spans[section] = append_compressed(file, blocks[section].map_or(&[], Vec::as_slice));
        }
    }
    encode(&(dictionaries, heads))
}

/// Appends the columns in the order of their names, so that one read gets a member of all topics.
/// Returns their directory.
fn append_columns(file: &mut Vec<u8>, topics: Vec<TopicDirectory<Vec<u8>>>) -> Vec<u8> {
    let (mut blocks, mut directory) = (BTreeMap::new(), Vec::new());
    for (position, mut topic) in topics.into_iter().enumerate() {
        blocks.extend(topic.columns.drain(..).map(|(name, block)| ((name, position), block)));
        directory.push(topic.with_columns(Vec::new()));
    }
    for ((name, position), block) in blocks {
        directory[position].columns.push((name, append_compressed(file, &block)));
    }
    encode(&directory)
}

/// The bytes of a summary.
pub(crate) fn write(contents: Contents<'_>) -> Vec<u8> {
    let Contents { extent, postings, sources, groups, weights, filters, columns, .. } = contents;
    let mut file = [&MAGIC[..], &[0; (SIZES + 1) * SPAN_BYTES]].concat();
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
    let mut sizes = Vec::new();
    for (origin, counts) in sources {
        let (mut total, mut list, mut last) = (Count::NONE, Vec::new(), (0, 0));
        let mut size_list = Vec::new();
        for (sequence, count) in counts {
            encode_varint(count.bytes.unwrap_or(0), &mut size_list);
            for number in [sequence - last.0, count.first_ms.wrapping_sub(last.1), count.entries] {
                encode_varint(number, &mut list);
            }
            last = (sequence, count.first_ms);
            total.add(count);
        }
        totals.push((origin, total, append(&mut file, &list)));
        sizes.push((total.bytes.unwrap_or(0), append(&mut file, &size_list)));
    }
    let (mut list, mut last) = (Vec::new(), 0);
    for &(sequence, weight) in weights {
        encode_varint(sequence - std::mem::replace(&mut last, sequence), &mut list);
        encode_varint(weight, &mut list);
    }
    fill_slot(&mut file, WEIGHTS, &list);
    let rows = append_groups(&mut file, groups);
    let columns = append_columns(&mut file, columns);
    let (offset, stripes) = (file.len() as u64, filters.append_to(&mut file) as u32);
    fill_slot(&mut file, WORD_LIST, &encode(&contents.word_list));
    fill_slot(&mut file, ATTACHMENT, contents.attachment);
    fill_slot(&mut file, SOURCES, &encode(&totals));
    fill_slot(&mut file, SIZES, &encode(&sizes));
    fill_slot(&mut file, ROWS, &rows);
    fill_slot(&mut file, COLUMNS, &columns);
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

/// Returns some compressed blocks, whose spans are in ascending order. One read of them all is
/// cheaper than a request to a bucket for each.
fn compressed_blocks(storage: &impl ReadAt, spans: &[Span]) -> io::Result<Vec<Vec<u8>>> {
    let Some(Range { start, end }) = hull(spans) else { return Ok(Vec::new()) };
    let bytes = read(storage, start, end.checked_sub(start).ok_or_else(damaged)?)?;
    let cut = |span: &Span| {
        let at = u64::from(span.offset).checked_sub(start).ok_or_else(damaged)? as usize;
        let block = bytes.get(at..at + span.size as usize).ok_or_else(damaged)?;
        Ok(checked(block, span.checksum)?.to_vec())
    };
    spans.iter().map(cut).collect()
}

fn block(storage: &impl ReadAt, span: Span) -> io::Result<Vec<u8>> {
    decompress(checked(&read(storage, span.offset.into(), span.size.into())?, span.checksum)?)
}

fn span_in(storage: &impl ReadAt, slot: usize) -> io::Result<Span> {
    let mut span = [0; SPAN_BYTES];
    storage.read_at((MAGIC.len() + slot * SPAN_BYTES) as u64, &mut span)?;
    borsh::from_slice(&span)
}

fn slot(storage: &impl ReadAt, slot: usize) -> io::Result<Vec<u8>> {
    block(storage, span_in(storage, slot)?)
}

/// The directory of the filters of words.
#[derive(BorshDeserialize)]
struct Stripes {
    filters: Vec<Reach>,
    offset: u64,
    count: u32,
}

impl Stripes {
    /// Returns the bytes of the stripe that has a word.
    fn range(&self, hash: u64) -> Range<u64> {
        let size = (self.filters.len() * BUCKET_BYTES + size_of::<u32>()) as u64;
        let number = bucket_of(hash, self.count as usize) as u64;
        let start = self.offset.saturating_add(number.saturating_mul(size));
        start..start.saturating_add(size)
    }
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
    /// The compressed block of sizes, if it is cached.
    sizes: Option<Box<[u8]>>,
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
        if !MAGIC.starts_with(&encoding) || !(FIRST_VERSION..=VERSION).contains(&version) {
            return Err(damaged());
        }
        storage.prefetch(|| {
            let directories = hull(&[span_in(&storage, SOURCES)?, span_in(&storage, EXTENT)?]);
            let is_small = |range: &Range<u64>| {
                range.end.saturating_sub(range.start) <= MAX_PREFETCHED_DIRECTORY_BYTES
            };
            Ok(Vec::from_iter(directories.filter(is_small)))
        })?;
        let extent = borsh::from_slice(&slot(&storage, EXTENT)?)?;
        Ok(Self { storage, extent, version, sources: None, sizes: None })
    }

    /// Keeps the totals of the sources in memory, unless there are many.
    ///
    /// The list of sources has no pages and needs the totals of every summary. Among 50,000 files,
    /// reading them from a disk would outlast any timeout.
    ///
    /// # Errors
    /// The totals cannot be read.
    pub fn with_cached_sources(self) -> io::Result<Self> {
        let cached = |number| -> io::Result<Option<Box<[u8]>>> {
            let block = compress(&slot(&self.storage, number)?);
            Ok((block.len() <= MAX_CACHED_BYTES).then(|| block[..].into()))
        };
        let sources = cached(SOURCES)?;
        let sizes = if self.version >= FIRST_SIZES_VERSION { cached(SIZES)? } else { None };
        Ok(Self { sources, sizes, ..self })
    }

    /// Returns the bytes of each source of [`Self::totals`], and the span of its bytes by record.
    /// The list is empty if the version has no sizes.
    fn sizes(&self) -> io::Result<Vec<(u64, Span)>> {
        if self.version < FIRST_SIZES_VERSION {
            return Ok(Vec::new());
        }
        let read = || slot(&self.storage, SIZES);
        borsh::from_slice(&self.sizes.as_deref().map_or_else(read, decompress)?)
    }

    fn totals(&self) -> io::Result<Vec<(Origin, Count, Span)>> {
        let read = || slot(&self.storage, SOURCES);
        borsh::from_slice(&self.sources.as_deref().map_or_else(read, decompress)?)
    }

    /// Returns the length of a term's inline list, and that list or its span.
    fn find_term(&self, hash: u32) -> io::Result<Option<(u8, Vec<u8>)>> {
        let [shard, wanted @ ..] = hash.to_be_bytes();
        let shard = slot(&self.storage, shard.into())?;
        let mut rest = &shard[..];
        while !rest.is_empty() {
            let (fingerprint, length, value) = next_term(&mut rest)?;
            if fingerprint == wanted {
                return Ok(Some((length, value.to_vec())));
            }
        }
        Ok(None)
    }

    fn stripes(&self) -> io::Result<Stripes> {
        supported(self.is_current())?;
        borsh::from_slice(&slot(&self.storage, WORDS)?)
    }

    /// Returns the bytes that [`crate::Builder::encode_with`] got.
    ///
    /// # Errors
    /// As [`Part::postings`].
    pub fn attachment(&self) -> io::Result<Vec<u8>> {
        slot(&self.storage, ATTACHMENT)
    }

    /// Returns what a filter over several summaries needs of this one: the hashes of its terms and
    /// keys, and the [`crate::word_term`] of each word. If some of its words are unknown, it has
    /// [`unindexed_hash`].
    ///
    /// # Errors
    /// As [`Part::postings`]. The summary must be from [`crate::Builder::for_object`].
    pub fn filter_hashes(&self) -> io::Result<PackedSet> {
        let is_partial = self.stripes()?.filters.iter().any(|reach| reach.is_partial);
        let words: Option<PackedSet> = borsh::from_slice(&slot(&self.storage, WORD_LIST)?)?;
        let words = words.ok_or_else(damaged)?.numbers()?;
        let mut hashes = Vec::new();
        for top in 0..=u8::MAX {
            let shard = slot(&self.storage, top.into())?;
            let mut rest = &shard[..];
            while !rest.is_empty() {
                let ([high, middle, low], ..) = next_term(&mut rest)?;
                hashes.push(u32::from_be_bytes([top, high, middle, low]));
            }
        }
        hashes.extend(words.into_iter().map(|word| word << UNLISTED_BITS));
        hashes.extend(is_partial.then(|| unindexed_hash(&self.extent.seed)));
        // The stable sort merges the runs that are sorted already.
        hashes.sort();
        hashes.dedup();
        Ok(PackedSet::new(&hashes))
    }
}

impl<S: ReadAt> Part for Summary<S> {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        let list = match self.find_term(hash)? {
            Some((0, span)) => block(&self.storage, borsh::from_slice(&span)?)?,
            Some((_, list)) => list,
            None => Vec::new(),
        };
        decode_positions(self.extent.start, &list, records)
    }

    fn has_term(&self, hash: u32) -> io::Result<bool> {
        Ok(self.find_term(hash)?.is_some())
    }

    fn is_current(&self) -> bool {
        self.version == VERSION
    }

    fn topics(&self) -> io::Result<BTreeSet<String>> {
        Ok(self.totals()?.into_iter().map(|((topic, _), ..)| topic).collect())
    }

    fn weights(&self, records: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>> {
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
        fields: RowFields,
        is_wanted: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>> {
        type Heads = Vec<(GroupHead, [Span; 3])>;
        let directory = slot(&self.storage, ROWS)?;
        let is_current = self.is_current();
        let (dictionaries, mut heads): ([Span; 2], Heads) = borsh::from_slice(&directory)?;
        heads.retain(|(head, _)| head.overlaps(records) && is_wanted(head));
        if heads.is_empty() {
            return Ok(Vec::new());
        }
        // The derived fields of another release are of no use.
        let is_needed = [true, fields.actors && is_current, fields.event_times && is_current];
        let section = |number: usize| -> Vec<Span> {
            heads.iter().filter(|_| is_needed[number]).map(|(_, spans)| spans[number]).collect()
        };
        // The kinds are always needed, and the actors only with their blocks.
        let dictionaries = &dictionaries[..=usize::from(is_needed[1])];
        self.storage.prefetch(|| {
            let sections = (0..3).filter_map(|number| hull(&section(number)));
            Ok(sections.chain(dictionaries.iter().map(|span| span.range())).collect())
        })?;
        let dictionary = |number: usize| {
            let span = dictionaries.get(number..=number).unwrap_or_default();
            let block = compressed_blocks(&self.storage, span)?.pop();
            Ok::<_, io::Error>(Dictionary::new(block.unwrap_or_default()))
        };
        let shared = Arc::new(Dictionaries { kinds: dictionary(0)?, actors: dictionary(1)? });
        let blocks =
            |number| compressed_blocks(&self.storage, &section(number)).map(Vec::into_iter);
        let (bases, mut actors, mut event_times) = (blocks(0)?, blocks(1)?, blocks(2)?);
        let group = |((head, _), base)| {
            let (actors, event_times) = (actors.next(), event_times.next());
            let dictionaries = Arc::clone(&shared);
            EncodedGroup { head, base, actors, event_times, dictionaries }
        };
        Ok(heads.into_iter().zip(bases).map(group).collect())
    }

    fn columns(
        &self,
        _: &RangeInclusive<u64>,
        names: &[String],
        has_topic: &dyn Fn(&str) -> bool,
    ) -> io::Result<Vec<TopicColumns>> {
        if !self.is_current() {
            return Ok(Vec::new());
        }
        let mut topics: Vec<TopicDirectory<Span>> =
            borsh::from_slice(&slot(&self.storage, COLUMNS)?)?;
        topics.retain(|directory| has_topic(&directory.topic));
        self.storage.prefetch(|| {
            let spans = |name: &String| -> Vec<Span> {
                let all = topics.iter().flat_map(|topic| &topic.columns);
                all.filter(|(own, _)| own == name.as_bytes()).map(|(_, span)| *span).collect()
            };
            Ok(names.iter().filter_map(|name| hull(&spans(name))).collect())
        })?;
        let mut columns = vec![Vec::new(); topics.len()];
        for name in names.iter().map(String::as_bytes) {
            let stored = topics.iter().zip(&mut columns).filter_map(|(topic, columns)| {
                Some((topic.columns.iter().find(|(own, _)| own == name)?.1, columns))
            });
            let (spans, lists): (Vec<Span>, Vec<_>) = stored.unzip();
            for (list, block) in lists.into_iter().zip(compressed_blocks(&self.storage, &spans)?) {
                list.push((name.to_vec(), block));
            }
        }
        let topics = topics.into_iter().zip(columns);
        Ok(topics.map(|(topic, columns)| TopicColumns::new(topic.with_columns(columns))).collect())
    }

    fn word_positions(&self, hashes: &[u64]) -> io::Result<Vec<RangeInclusive<Cursor>>> {
        let stripes = self.stripes()?;
        let mut has_words = vec![true; stripes.filters.len()];
        for &hash in hashes {
            if !has_words.contains(&true) {
                break;
            }
            let Range { start, end } = stripes.range(hash);
            let stripe = read(&self.storage, start, end - start)?;
            let (buckets, checksum) = stripe.split_last_chunk().ok_or_else(damaged)?;
            let buckets = checked(buckets, u32::from_le_bytes(*checksum))?.as_chunks().0;
            has_words.iter_mut().zip(buckets).for_each(|(own, one)| *own &= stored_has(one, hash));
        }
        Ok(passing(stripes.filters.into_iter().zip(has_words)))
    }

    fn prefetch(&self, terms: &[u32], words: &[u64]) -> io::Result<()> {
        self.storage.prefetch(|| {
            let shard = |hash: &u32| span_in(&self.storage, (hash >> 24) as usize).map(Span::range);
            let mut ranges = terms.iter().map(shard).collect::<io::Result<Vec<_>>>()?;
            if !words.is_empty() {
                let stripes = self.stripes()?;
                ranges.extend(words.iter().map(|hash| stripes.range(*hash)));
            }
            Ok(ranges)
        })
    }

    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()> {
        let is_whole = *records.start() <= self.extent.start
            && self.extent.end <= records.end().saturating_add(1);
        let mut sizes = self.sizes()?.into_iter();
        for (origin, total, span) in self.totals()? {
            let (bytes, size_span) = sizes.next().unzip();
            if is_whole && census.bucket(total.first_ms) == census.bucket(total.last_ms) {
                census.add(&origin, Count { bytes, ..total });
            } else if census.wants(&origin) {
                let size_list = size_span.map(|span| block(&self.storage, span)).transpose()?;
                let mut size_list = size_list.as_deref();
                let list = block(&self.storage, span)?;
                let (mut list, mut sequence, mut time_ms) = (&list[..], 0_u64, 0_u64);
                while !list.is_empty() {
                    sequence = sequence.saturating_add(varint(&mut list)?);
                    time_ms = time_ms.wrapping_add(varint(&mut list)?);
                    let bytes = size_list.as_mut().map(varint).transpose()?;
                    let count = Count::at(time_ms, varint(&mut list)?, bytes);
                    if records.contains(&sequence) {
                        census.add(&origin, count);
                    }
                }
            }
        }
        Ok(())
    }
}
