//! Names, seals and reads the search summary of an object, which the bucket stores as
//! `summaries/FORMAT.LAYOUT.SPAN-OBJECT`.
//!
//! It is the time of the last record, then a summary as nodes write it, with keys for payloads,
//! topics and vertices, and with the table of its object's blocks. Pages are sealed one by one with
//! the object's key, so that a lookup reads two or three ranges. Each is bound to its number and to
//! the span's chain hashes.

use crate::{
    Archive,
    ranges::{MAX_GAP, Waiter, coalesce},
};
use bytes::Bytes;
use cretoai_bucket::{
    BackupError,
    format::{
        Directory,
        key::{BackupKey, ENCRYPTION_OVERHEAD},
        manifest::Object,
    },
    inventory::Span,
    repository::Repository,
};
use cretoai_search::{MAX_COLUMN_BYTES, PackedSet, Part, ReadAt, SUMMARY_FORMAT, Summary};
use cretoai_types::{Hash, Height, NodeId, Topic, encode};
use std::{cell::RefCell, collections::BTreeMap, io, ops::Range};

/// The version of what this module adds to a summary: its time, keys and pages.
const LAYOUT: u8 = 1;
pub(crate) const PAGE: usize = 4 << 10;
pub(crate) const SEALED_PAGE: usize = PAGE + ENCRYPTION_OVERHEAD as usize;
const TIME_BYTES: usize = 8;
/// All summaries share one seed, so that a merged filter can find a term in each of them. A sender
/// can therefore choose terms that collide, which only costs downloads.
pub(crate) const SEED: [u8; 32] = [0; 32];
/// The page number under which a summary that the reader has built is cached.
pub(crate) const BUILT: u64 = u64::MAX;

/// Returns the name of a span's summary. Each format has its own name, so that readers of two
/// releases can share a bucket.
pub(crate) fn name(span: &Span) -> String {
    name_in(SUMMARY_FORMAT, span)
}

fn name_in(format: &[u8], span: &Span) -> String {
    name_under(format, span, span.key().ok().flatten(), span.object())
}

fn name_under(
    format: &[u8],
    span: &Span,
    key: Option<&BackupKey>,
    object: Option<Object>,
) -> String {
    let key = key.map(|key| key.id().to_string());
    format!(
        "{}.{LAYOUT}.{:.16}-{}",
        format.escape_ascii(),
        Hash::of_bytes(&encode(&(span.id(), key))).to_string(),
        object.map(|object| object.name()).unwrap_or_default()
    )
}

/// Returns the name that the summary had while its object was encrypted with another key.
pub(crate) fn earlier_name(span: &Span, key: &BackupKey) -> String {
    let object = span.object().map(|object| Object { key: Some(key.id()), ..object });
    name_under(SUMMARY_FORMAT, span, Some(key), object)
}

pub(crate) fn payload_key(id: Hash) -> Vec<u8> {
    encode(&(0_u8, id))
}

pub(crate) fn topic_key(topic: &Topic) -> Vec<u8> {
    encode(&(1_u8, topic))
}

pub(crate) fn vertex_key(lane: NodeId, height: Height) -> Vec<u8> {
    encode(&(2_u8, lane, height))
}

fn page_id(span: Hash, number: u64) -> Hash {
    Hash::of_bytes(&encode(&("creto summary page v1", span, number)))
}

/// Returns the checksum that replaces the tag and the nonce of a page if there is no key.
fn checksum(id: Hash, page: &[u8]) -> Vec<u8> {
    blake3::keyed_hash(&id.0, page).as_bytes()[..ENCRYPTION_OVERHEAD as usize].to_vec()
}

/// Seals each page of a summary or a filter, bound to its number and to `id`.
pub(crate) fn seal(id: Hash, key: Option<&BackupKey>, plain: &[u8]) -> Result<Vec<u8>, String> {
    let mut sealed = Vec::with_capacity(plain.len().div_ceil(PAGE) * SEALED_PAGE);
    for (content, number) in plain.chunks(PAGE).zip(0..) {
        let id = page_id(id, number);
        let mut page = content.to_vec();
        match key {
            Some(key) => key.seal(id, &mut page)?,
            None => page.extend(checksum(id, content)),
        }
        sealed.append(&mut page);
    }
    Ok(sealed)
}

/// Opens consecutive pages, from the one with the number `first`. Returns `None` if one is damaged.
pub(crate) fn open(
    id: Hash,
    key: Option<&BackupKey>,
    first: u64,
    sealed: &[u8],
) -> Option<Vec<u8>> {
    let mut plain = Vec::with_capacity(sealed.len());
    for (sealed, number) in sealed.chunks(SEALED_PAGE).zip(first..) {
        plain.extend_from_slice(&open_page(page_id(id, number), key, sealed)?);
    }
    Some(plain)
}

fn open_page(id: Hash, key: Option<&BackupKey>, sealed: &[u8]) -> Option<Bytes> {
    if let Some(key) = key {
        return key.open(id, &mut sealed.to_vec()).ok().map(Bytes::copy_from_slice);
    }
    let (page, sum) = sealed.split_at(sealed.len().checked_sub(ENCRYPTION_OVERHEAD as usize)?);
    (checksum(id, page) == sum).then(|| Bytes::copy_from_slice(page))
}

/// Returns the size above which the summary of an object counts as damaged. Columns have their own
/// share, because each topic stores values again that the object has compressed across topics.
const fn max_sealed_bytes(object_bytes: u64) -> u64 {
    object_bytes.saturating_mul(16).saturating_add((1 << 20) + MAX_COLUMN_BYTES as u64)
}

/// Reads and opens a whole summary. Returns `None` if it is missing or damaged.
pub(crate) async fn read(
    repository: &Repository,
    span: &Span,
    (name, key): (&str, Option<&BackupKey>),
) -> Result<Option<Bytes>, BackupError> {
    let max_bytes = max_sealed_bytes(span.object().map_or(0, |object| object.bytes));
    let path = repository.dir().path_in(Directory::Summaries, name);
    let sealed = match repository.dir().read_optional(&path, max_bytes).await {
        Err(error) if error.is_unreadable() => None,
        sealed => sealed?,
    };

    let plain = sealed.and_then(|sealed| open(span.id(), key, 0, &sealed)).map(Bytes::from);
    let is_whole = |plain: &Bytes| {
        Summary::open(Storage::Built(plain.clone()))
            .is_ok_and(|summary| *summary.extent().seed() == SEED)
    };
    Ok(plain.filter(is_whole))
}

/// Returns the hashes of the terms and words of a span's summary, or `None` if that is missing or
/// damaged.
pub(crate) async fn terms(
    repository: &Repository,
    span: &Span,
) -> Result<Option<PackedSet>, BackupError> {
    let Ok(key) = span.key() else { return Ok(None) };
    let plain = read(repository, span, (&name(span), key)).await?;
    Ok(plain.and_then(|plain| Summary::open(Storage::Built(plain)).ok()?.filter_hashes().ok()))
}

/// The facts about a span that a request can read without downloading its object.
pub(crate) trait SpanIndex: Part {
    /// Returns the time of its last record.
    fn last_time_ms(&self) -> io::Result<u64>;

    /// Returns the encoded table of its blocks, which may be empty.
    fn attachment(&self) -> io::Result<Vec<u8>>;
}

impl SpanIndex for Summary<Storage<'_>> {
    fn last_time_ms(&self) -> io::Result<u64> {
        let mut time = [0; TIME_BYTES];
        self.storage.read(0, &mut time)?;
        Ok(u64::from_le_bytes(time))
    }

    fn attachment(&self) -> io::Result<Vec<u8>> {
        Self::attachment(self)
    }
}

/// The bytes of a summary, in the bucket or in memory. A read blocks the thread.
pub(crate) enum Storage<'a> {
    Bucket(Stored<'a>),
    Built(Bytes),
}

/// Reads the summary of a span from the bucket, page by page, in one format.
pub(crate) struct Stored<'a> {
    archive: &'a Archive,
    waiter: &'a Waiter<'a>,
    span: &'a Span,
    format: &'static [u8],
    cache_key: Hash,
    /// The pages that this query has read. The shared caches may evict them at any time.
    held: RefCell<BTreeMap<u64, Bytes>>,
}

const fn pages_of(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PAGE as u64..bytes.end.div_ceil(PAGE as u64)
}

impl Stored<'_> {
    /// Returns a cached page. The header, page 0, is in the cache that passes do not evict.
    fn cached(&self, number: u64) -> Option<Bytes> {
        let key = (self.cache_key, number);
        if number == 0 { self.archive.pages.get(&key) } else { self.archive.cached_bytes(key) }
    }

    fn cache(&self, number: u64, page: &Bytes) {
        match (self.cache_key, number) {
            key @ (_, 0) => self.archive.pages.insert(key, page.clone(), PAGE),
            key => self.archive.cache_bytes(key, page),
        }
    }

    /// Loads the pages with these byte ranges into `held`. An outage is [`io::ErrorKind::Other`].
    fn load(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        let mut held = self.held.borrow_mut();
        let mut missing = Vec::new();
        for number in ranges.iter().filter(|range| !range.is_empty()).flat_map(pages_of) {
            match held.get(&number).cloned().or_else(|| self.cached(number)) {
                Some(page) => drop(held.insert(number, page)),
                None => missing.push(number..number + 1),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }

        let Self { archive, span, .. } = *self;
        let repository = &archive.repository;
        let key = span.key().map_err(io::Error::other)?;
        let path = repository.dir().path_in(Directory::Summaries, &name_in(self.format, span));
        let runs = coalesce(missing, MAX_GAP / PAGE as u64);
        let sealed =
            |run: &Range<u64>| run.start * SEALED_PAGE as u64..run.end * SEALED_PAGE as u64;
        let reads = archive.requests.read(repository, &path, runs.iter().map(sealed).collect());

        let responses = match self.waiter.wait(reads)? {
            Err(BackupError::Missing(_)) => return Err(io::ErrorKind::NotFound.into()),
            Err(error) if error.is_unreadable() => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            responses => responses.map_err(io::Error::other)?,
        };

        let id = span.id();
        for (run, response) in runs.into_iter().zip(responses) {
            for (number, sealed) in run.zip(response.chunks(SEALED_PAGE)) {
                let page = open_page(page_id(id, number), key, sealed);
                let page = page.ok_or(io::ErrorKind::InvalidData)?;
                self.cache(number, &page);
                held.insert(number, page);
            }
        }
        Ok(())
    }

    fn read(&self, offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        let bytes = offset..offset.saturating_add(buffer.len() as u64);
        self.load(std::slice::from_ref(&bytes))?;

        let held = self.held.borrow();
        let mut position = offset as usize;
        while !buffer.is_empty() {
            let start = position % PAGE;
            let length = buffer.len().min(PAGE - position % PAGE);
            let piece = held
                .get(&((position / PAGE) as u64))
                .and_then(|page| page.get(start..start + length));
            let target;
            (target, buffer) = buffer.split_at_mut(length);
            target.copy_from_slice(piece.ok_or(io::ErrorKind::InvalidData)?);
            position += length;
        }
        Ok(())
    }
}

impl<'a> Storage<'a> {
    pub(crate) fn stored(
        archive: &'a Archive,
        waiter: &'a Waiter<'a>,
        span: &'a Span,
        format: &'static [u8],
    ) -> Self {
        let cache_key =
            Hash::of_bytes(&[&span.id().0[..], name_in(format, span).as_bytes()].concat());
        Self::Bucket(Stored { archive, waiter, span, format, cache_key, held: RefCell::default() })
    }

    fn read(&self, offset: usize, buffer: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Bucket(stored) => stored.read(offset as u64, buffer),
            Self::Built(bytes) => {
                let source = bytes.get(offset..offset + buffer.len());
                buffer.copy_from_slice(source.ok_or(io::ErrorKind::InvalidData)?);
                Ok(())
            }
        }
    }
}

impl ReadAt for Storage<'_> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(TIME_BYTES + offset as usize, buffer)
    }

    fn prefetch(&self, ranges: impl FnOnce() -> io::Result<Vec<Range<u64>>>) -> io::Result<()> {
        let Self::Bucket(stored) = self else { return Ok(()) };
        let shift = |offset: u64| offset.saturating_add(TIME_BYTES as u64);
        // The ranges of a forged summary could be of any size. Its reads report that.
        let ranges = ranges()?
            .into_iter()
            .filter(|range| range.end.saturating_sub(range.start) <= MAX_COLUMN_BYTES as u64);
        stored.load(&Vec::from_iter(ranges.map(|range| shift(range.start)..shift(range.end))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_entry::EntryView;
    use cretoai_search::Builder;

    #[test]
    fn summary_with_the_columns_of_many_topics_does_not_count_as_damaged() {
        const TOPICS: u32 = 4_096;
        /// An object stores little more than the key and the topic of an event that repeats.
        const OBJECT_BYTES_PER_EVENT: u64 = 32;
        let member = |number: u8| format!(r#""m{number}":"{}""#, Hash::of_bytes(&[number]));
        let event = format!("{{{}}}", (0..20).map(member).collect::<Vec<_>>().join(","));

        let mut builder = Builder::new(1, SEED);
        let mut record = builder.record();
        for index in 0..TOPICS {
            let entry = EntryView { topic: format!("t{index}"), index, ..EntryView::default() };
            record.add_event(entry, Some(event.as_bytes()));
        }
        builder.push(1, Some(Hash::ZERO), record);

        let sealed = seal(Hash::ZERO, None, &builder.encode()).unwrap().len() as u64;
        let limit = max_sealed_bytes(OBJECT_BYTES_PER_EVENT * u64::from(TOPICS));
        assert!(sealed <= limit, "{sealed} bytes");
        assert!(sealed > limit - MAX_COLUMN_BYTES as u64, "{sealed} bytes need no share");
    }
}
