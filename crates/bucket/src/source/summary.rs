//! The search summary of an object, as the bucket stores it: `summaries/FORMAT.LAYOUT.SPAN-OBJECT`.
//!
//! It is the time of the last record, then a summary as nodes write it, with keys for payloads,
//! topics and vertices. Pages are sealed one by one with the object's key, so that a lookup reads
//! two or three ranges. Each is bound to its number and to the span's chain hashes.

use super::Archive;
use crate::{
    BackupError,
    inventory::Span,
    key::{ADDED, BackupKey},
    manifest::Object,
    repository::Repository,
};
use bytes::Bytes;
use cretoai_search::{MAX_COLUMN_BYTES, Part, ReadAt, SUMMARY_FORMAT, Summary};
use cretoai_types::{Hash, Height, NodeId, Topic, encode};
use std::io;
use tokio::runtime::Handle;

pub(super) const DIRECTORY: &str = "summaries";
/// The version of what this module adds to a summary: its time, keys and pages.
const LAYOUT: u8 = 1;
pub(super) const PAGE: usize = 4 << 10;
pub(super) const SEALED_PAGE: usize = PAGE + ADDED as usize;
const TIME_BYTES: usize = 8;
/// All summaries share one seed, so that a merged filter can find a term in each of them. A sender
/// can therefore choose terms that collide, which only costs downloads.
pub(super) const SEED: [u8; 32] = [0; 32];
/// Reads up to this size are of the header, which every query needs. Only their pages are cached,
/// so that one pass over the archive does not evict them.
const HEADER_READ: usize = 128;

/// Each format has its own name, so that readers of two releases can share a bucket.
pub(super) fn name(span: &Span) -> String {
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
pub(super) fn earlier_name(span: &Span, key: &BackupKey) -> String {
    let object = span.object().map(|object| Object { key: Some(key.id()), ..object });
    name_under(SUMMARY_FORMAT, span, Some(key), object)
}

pub(super) fn payload_key(id: Hash) -> Vec<u8> {
    encode(&(0_u8, id))
}

pub(super) fn topic_key(topic: &Topic) -> Vec<u8> {
    encode(&(1_u8, topic))
}

pub(super) fn vertex_key(lane: NodeId, height: Height) -> Vec<u8> {
    encode(&(2_u8, lane, height))
}

fn page_id(span: Hash, number: u64) -> Hash {
    Hash::of_bytes(&encode(&("creto summary page v1", span, number)))
}

/// Takes the place of tag and nonce where there is no key.
fn checksum(id: Hash, page: &[u8]) -> Vec<u8> {
    blake3::keyed_hash(&id.0, page).as_bytes()[..ADDED as usize].to_vec()
}

/// Seals each page of a summary or a filter, bound to its number and to `id`.
pub(super) fn seal(id: Hash, key: Option<&BackupKey>, plain: &[u8]) -> Result<Vec<u8>, String> {
    let mut sealed = Vec::new();
    for (content, number) in plain.chunks(PAGE).zip(0..) {
        let (id, mut page) = (page_id(id, number), content.to_vec());
        match key {
            Some(key) => key.seal(id, &mut page)?,
            None => page.extend(checksum(id, content)),
        }
        sealed.append(&mut page);
    }
    Ok(sealed)
}

/// Opens consecutive pages, from the one with the number `first`. Returns `None` if one is damaged.
pub(super) fn open(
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
    let (page, sum) = sealed.split_at(sealed.len().checked_sub(ADDED as usize)?);
    (checksum(id, page) == sum).then(|| Bytes::copy_from_slice(page))
}

/// Returns the size above which the summary of an object counts as damaged. Columns have their own
/// share, because each topic stores values again that the object has compressed across topics.
const fn max_sealed_bytes(object_bytes: u64) -> u64 {
    object_bytes.saturating_mul(16).saturating_add((1 << 20) + MAX_COLUMN_BYTES as u64)
}

/// Reads and opens a whole summary. Returns `None` if it is missing or damaged.
pub(super) async fn read(
    repository: &Repository,
    span: &Span,
    (name, key): (&str, Option<&BackupKey>),
) -> Result<Option<Bytes>, BackupError> {
    let max_bytes = max_sealed_bytes(span.object().map_or(0, |object| object.bytes));
    let path = repository.path_in(DIRECTORY, name);
    let sealed = match repository.read_optional(&path, max_bytes).await {
        Err(error) if error.is_unreadable() => None,
        sealed => sealed?,
    };
    let plain = sealed.and_then(|sealed| open(span.id(), key, 0, &sealed)).map(Bytes::from);
    let is_whole = |plain: &Bytes| {
        Summary::open(Storage::Built(plain.clone())).is_ok_and(|own| *own.extent().seed() == SEED)
    };
    Ok(plain.filter(is_whole))
}

/// Returns the term hashes of a span's summary, or `None` if that is missing or damaged.
pub(super) async fn terms(
    repository: &Repository,
    span: &Span,
) -> Result<Option<Vec<u32>>, BackupError> {
    let Ok(key) = span.key() else { return Ok(None) };
    let plain = read(repository, span, (&name(span), key)).await?;
    Ok(plain.and_then(|plain| Summary::open(Storage::Built(plain)).ok()?.term_hashes().ok()))
}

/// What a request can learn about a span without downloading its object.
pub(super) trait SpanIndex: Part {
    /// Returns the time of its last record.
    fn last_time_ms(&self) -> io::Result<u64>;
}

impl SpanIndex for Summary<Storage<'_>> {
    fn last_time_ms(&self) -> io::Result<u64> {
        let mut time = [0; TIME_BYTES];
        self.storage.read(0, &mut time)?;
        Ok(u64::from_le_bytes(time))
    }
}

/// The bytes of a summary. Reading blocks.
pub(super) enum Storage<'a> {
    /// The stored summary of a span, in a format.
    Bucket(&'a Archive, &'a Handle, &'a Span, &'static [u8]),
    Built(Bytes),
}

impl Storage<'_> {
    fn read(&self, offset: usize, buffer: &mut [u8]) -> io::Result<()> {
        let (bytes, start) = match self {
            Self::Built(bytes) => (bytes.clone(), offset),
            Self::Bucket(archive, runtime, span, format) => (
                runtime.block_on(pages(archive, span, format, offset, buffer.len()))?,
                offset % PAGE,
            ),
        };
        buffer.copy_from_slice(
            bytes.get(start..start + buffer.len()).ok_or(io::ErrorKind::InvalidData)?,
        );
        Ok(())
    }
}

/// The pages that hold `length` bytes from `offset` on. An outage is [`io::ErrorKind::Other`].
async fn pages(
    archive: &Archive,
    span: &Span,
    format: &[u8],
    offset: usize,
    length: usize,
) -> io::Result<Bytes> {
    let (id, repository) = (span.id(), &archive.repository);
    let cache_key = Hash::of_bytes(&[&id.0[..], format].concat());
    let numbers = (offset / PAGE) as u64..(offset + length).div_ceil(PAGE) as u64;
    let cached: Option<Vec<Bytes>> =
        numbers.clone().map(|it| archive.pages.get(&(cache_key, it))).collect();
    if let Some(pages) = cached {
        return Ok(pages.concat().into());
    }
    let key = span.key().map_err(io::Error::other)?;
    let range = numbers.start * SEALED_PAGE as u64..numbers.end * SEALED_PAGE as u64;
    let sealed = match repository
        .read_range(&repository.path_in(DIRECTORY, &name_in(format, span)), range)
        .await
    {
        Err(BackupError::Missing(_)) => return Err(io::ErrorKind::NotFound.into()),
        Err(error) if error.is_unreadable() => {
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        sealed => sealed.map_err(io::Error::other)?,
    };
    let plain = open(id, key, numbers.start, &sealed).ok_or(io::ErrorKind::InvalidData)?;
    if length <= HEADER_READ {
        for (page, number) in plain.chunks(PAGE).zip(numbers) {
            archive.pages.insert((cache_key, number), Bytes::copy_from_slice(page), PAGE);
        }
    }
    Ok(plain.into())
}

impl ReadAt for Storage<'_> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(TIME_BYTES + offset as usize, buffer)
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
