//! The search summary of an object, as the bucket stores it: `summaries/FORMAT.LAYOUT.SPAN-OBJECT`.
//!
//! It is the time of the last record, then a summary as nodes write it, with keys for payloads,
//! topics and vertices. Pages are sealed one by one with the object's key, so that a lookup reads
//! two or three ranges. Each is bound to its number and to the span's chain hashes.

use super::{
    Archive, ReadError,
    catalog::{Catalog, Span},
    object::Replayed,
};
use crate::{
    BackupError,
    key::{ADDED, BackupKey},
};
use bytes::Bytes;
use cretoai_ledger::{decided, executed};
use cretoai_search::{Builder, FilterSize, ReadAt, Reassembly, SUMMARY_FORMAT};
use cretoai_types::{Hash, Height, NodeId, Topic, encode};
use std::{collections::BTreeSet, io};
use tokio::runtime::Handle;

pub(super) const DIRECTORY: &str = "summaries";
/// The version of what this module adds to a summary: its time, keys and pages.
const LAYOUT: u8 = 1;
const PAGE: usize = 4 << 10;
const SEALED_PAGE: usize = PAGE + ADDED as usize;
const TIME_BYTES: usize = 8;
/// Reads up to this size are of the header, which every query needs. Only their pages are cached,
/// so that one pass over the archive does not evict them.
const HEADER_READ: usize = 128;

/// Each format has its own name, so that readers of two releases can share a bucket.
pub(super) fn name(span: &Span) -> String {
    name_in(SUMMARY_FORMAT, span)
}

fn name_in(format: &[u8], span: &Span) -> String {
    let key = span.key().ok().flatten().map(|key| key.id().to_string());
    format!(
        "{}.{LAYOUT}.{:.16}-{}",
        format.escape_ascii(),
        Hash::of_bytes(&encode(&(span.id(), key))).to_string(),
        span.segment.object.name()
    )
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

/// The summary before it is sealed. The seed depends on every entry, so that no sender can choose
/// collisions, and all archivers write the same content.
pub(super) fn build(catalog: &Catalog, object: &Replayed) -> Result<Vec<u8>, ReadError> {
    let mut builder = Builder::new(object.span.first, object.span.id().0)
        .with_filters(FilterSize::of_object(object.stored_bytes()));
    let mut reassembly = Reassembly::default();
    for start in object.chunk_starts() {
        for record in object.chunk(catalog, start)? {
            let (mut indexed, mut keys) = (builder.record(), BTreeSet::new());
            executed(&record, None, &mut |payload| {
                if let Some((entry, event)) = reassembly.parse(payload) {
                    indexed.add_event(entry, event.as_deref());
                }
            })?;
            for leaf in decided(&record, None)?.outcomes {
                keys.insert(payload_key(leaf.payload));
                keys.extend(leaf.topic.as_ref().map(topic_key));
            }
            let headers = record.0.vertices.iter().map(|(vertex, _)| &vertex.header);
            keys.extend(headers.map(|header| vertex_key(header.author, header.height)));
            keys.iter().for_each(|key| indexed.add_key(key));
            builder.push(record.sequence(), Some(record.0.chain_hash), indexed);
        }
    }
    let time_ms = object.times.last().copied().unwrap_or_default();
    Ok([&time_ms.to_le_bytes()[..], &builder.encode()].concat())
}

fn page_id(span: Hash, number: u64) -> Hash {
    Hash::of_bytes(&encode(&("creto summary page v1", span, number)))
}

/// Takes the place of tag and nonce where there is no key.
fn checksum(id: Hash, page: &[u8]) -> Vec<u8> {
    blake3::keyed_hash(&id.0, page).as_bytes()[..ADDED as usize].to_vec()
}

pub(super) fn seal(span: &Span, key: Option<&BackupKey>, plain: &[u8]) -> Result<Vec<u8>, String> {
    let mut sealed = Vec::new();
    for (content, number) in plain.chunks(PAGE).zip(0..) {
        let (id, mut page) = (page_id(span.id(), number), content.to_vec());
        match key {
            Some(key) => key.seal(id, &mut page)?,
            None => page.extend(checksum(id, content)),
        }
        sealed.append(&mut page);
    }
    Ok(sealed)
}

fn open(id: Hash, key: Option<&BackupKey>, sealed: &[u8]) -> Option<Bytes> {
    if let Some(key) = key {
        return key.open(id, &mut sealed.to_vec()).ok().map(Bytes::copy_from_slice);
    }
    let (page, sum) = sealed.split_at(sealed.len().checked_sub(ADDED as usize)?);
    (checksum(id, page) == sum).then(|| Bytes::copy_from_slice(page))
}

/// The bytes of a summary. Reading blocks.
pub(super) enum Storage<'a> {
    /// The stored summary of a span, in a format.
    Bucket(&'a Archive, &'a Handle, &'a Span, &'static [u8]),
    Built(Bytes),
}

impl Storage<'_> {
    pub(super) fn last_time_ms(&self) -> io::Result<u64> {
        let mut time = [0; TIME_BYTES];
        self.read(0, &mut time)?;
        Ok(u64::from_le_bytes(time))
    }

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
        Err(error) if error.is_lost() => {
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        sealed => sealed.map_err(io::Error::other)?,
    };
    let mut plain = Vec::new();
    for (sealed, number) in sealed.chunks(SEALED_PAGE).zip(numbers) {
        let page = open(page_id(id, number), key, sealed).ok_or(io::ErrorKind::InvalidData)?;
        plain.extend_from_slice(&page);
        if length <= HEADER_READ {
            archive.pages.insert((cache_key, number), page, PAGE);
        }
    }
    Ok(plain.into())
}

impl ReadAt for Storage<'_> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(TIME_BYTES + offset as usize, buffer)
    }
}
