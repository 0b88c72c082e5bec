//! The pages of manifest version 3: `pages/HASH` and `pages/copy-HASH`, compressed and, like
//! manifests, never encrypted.
//!
//! The chain hashes decide where a page ends. Writers thus agree on the pages without coordination,
//! and expiry changes only the first ones.
//!
//! A manifest that is read lazily has one placeholder segment for each page, with that page's end
//! and size. It serves to plan by sequence or size, and must never be stored or collected against.

use super::{Repository, io::or_replica};
use crate::{
    BackupError,
    manifest::{MAX_OBJECT, Manifest, Object, Page, Segment, VERSION_3},
    pack::pack,
};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};
use tracing::warn;

pub(crate) const PAGES: &str = "pages";
/// The least number of segments in a page. The average is about twice that, and the most 8 times.
pub(super) const MIN_PAGE_SEGMENTS: usize = 512;
const MAX_PAGE_BYTES: u64 = 4 << 20;
const CONCURRENCY: usize = 8;

impl Page {
    const fn object(&self) -> Object {
        Object { hash: self.hash, bytes: self.bytes, stored: self.stored, key: None }
    }

    /// Describes the segments whose encoding has this hash and size, unless there is none.
    fn of(hash: Hash, bytes: u64, segments: &[Segment]) -> Option<Self> {
        let Segment { last, chain_hash, payloads, .. } = *segments.last()?;
        let stored =
            segments.iter().map(|segment| segment.object.stored).fold(0, u64::saturating_add);
        let blocks = segments.iter().any(|segment| segment.blocks);
        Some(Self {
            hash,
            bytes,
            segments: segments.len(),
            last,
            chain_hash,
            payloads,
            stored,
            blocks,
        })
    }

    const fn placeholder(&self) -> Segment {
        let Self { last, chain_hash, payloads, blocks, .. } = *self;
        Segment { object: self.object(), last, chain_hash, payloads, blocks }
    }
}

/// When the pages of a manifest are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paging {
    /// At once, so that the manifest counts as lost if one of them is.
    Eager,
    /// By [`Repository::load_range`].
    Lazy,
}

impl Manifest {
    /// Returns the page for which `segment` is the placeholder.
    pub(crate) fn page_behind(&self, segment: &Segment) -> Option<Page> {
        let index = self.pages.binary_search_by_key(&segment.last, |page| page.last).ok()?;
        Some(self.pages[index]).filter(|page| page.placeholder() == *segment)
    }
}

fn encode(segments: &[Segment]) -> Vec<u8> {
    // A segment has only text and numbers, which always serialize.
    serde_json::to_vec(segments).unwrap_or_default()
}

/// Returns the full pages at the start of `segments`. The last segment is never in one, because the
/// next backup may replace it.
fn split(segments: &[Segment], min: usize) -> Vec<Page> {
    let (mut pages, mut start) = (Vec::new(), 0);
    for (end, segment) in (1..segments.len()).zip(segments) {
        let [low, high, ..] = segment.chain_hash.0;
        let is_boundary = usize::from(u16::from_le_bytes([low, high])).is_multiple_of(min);
        let count = end - start;
        if (count >= min && is_boundary) || count >= 8 * min {
            let content = encode(&segments[start..end]);
            let (hash, bytes) = (Hash::of_bytes(&content), content.len() as u64);
            pages.extend(Page::of(hash, bytes, &segments[start..end]));
            start = end;
        }
    }
    pages
}

impl Repository {
    pub(crate) fn page_paths(&self, page: &Page) -> [Path; 2] {
        self.both_paths(PAGES, &page.hash.to_string())
    }

    /// Stores the pages of a new manifest, and returns it in the form that names them.
    pub(super) async fn paginate(&self, manifest: &Manifest) -> Result<Manifest, BackupError> {
        let mut pages = Vec::new();
        if manifest.version >= VERSION_3 {
            pages = split(&manifest.segments, self.min_page_segments);
        }
        self.store_pages(&pages, &manifest.segments, false).await?;
        let paged: usize = pages.iter().map(|page| page.segments).sum();
        Ok(Manifest { pages, ..manifest.with_segments(manifest.segments[paged..].to_vec()) })
    }

    /// Writes the copies of `pages` that the bucket lacks. Listed ones are read if their sizes
    /// differ, if this process has not read them yet, or with `rereads`.
    pub(crate) async fn store_pages(
        &self,
        pages: &[Page],
        mut segments: &[Segment],
        rereads: bool,
    ) -> Result<(), BackupError> {
        if pages.is_empty() {
            return Ok(());
        }
        let listed = self.list(PAGES).await?.into_iter();
        let sizes: BTreeMap<_, _> = listed.map(|(_, found)| (found.location, found.size)).collect();
        for page in pages {
            let own;
            (own, segments) = segments.split_at(page.segments.min(segments.len()));
            let paths = self.page_paths(page);
            let [first, second] = paths.each_ref().map(|path| sizes.get(path).copied());
            let is_known = self.caches.pages.get(&paths[0]).is_some();
            if first > Some(0) && first == second && is_known && !rereads {
                continue;
            }
            for path in paths {
                if sizes.contains_key(&path) {
                    match self.get_at(path.clone(), &page.object()).await {
                        Err(error) if error.is_lost() => warn!(%error, "writing this page again"),
                        Err(error) => return Err(error),
                        Ok(_) => continue,
                    }
                }
                self.overwrite(&path, pack(&encode(own)).map_err(BackupError::Settings)?).await?;
            }
        }
        Ok(())
    }

    /// Puts the segments of a stored manifest's pages, or their placeholders, before its own.
    pub(super) async fn load_pages(
        &self,
        mut manifest: Manifest,
        paging: Paging,
    ) -> Result<Manifest, BackupError> {
        manifest.segments.splice(..0, manifest.pages.iter().map(Page::placeholder));
        if paging == Paging::Eager {
            self.load_range(&mut manifest, 0..=u64::MAX).await?;
        }
        Ok(manifest)
    }

    /// Replaces the placeholders that have any of these records. Returns whether there was one.
    pub(crate) async fn load_range(
        &self,
        manifest: &mut Manifest,
        records: RangeInclusive<u64>,
    ) -> Result<bool, BackupError> {
        let index_of =
            |sequence: &u64| manifest.segments.partition_point(|segment| segment.last < *sequence);
        let wanted: Vec<_> = (index_of(records.start())..=index_of(records.end()))
            .filter_map(|index| Some((index, manifest.page_behind(manifest.segments.get(index)?)?)))
            .collect();
        if wanted.is_empty() {
            return Ok(false);
        }
        let reads = stream::iter(wanted.clone()).map(|(_, page)| Box::pin(self.page(page)));
        let pages: Vec<_> = reads.buffered(CONCURRENCY).try_collect().await?;
        let (mut parts, mut next) = (Vec::new(), 0);
        for ((index, _), page) in wanted.into_iter().zip(&pages) {
            parts.extend([&manifest.segments[next..index], &page[..]]);
            next = index + 1;
        }
        parts.push(&manifest.segments[next..]);
        manifest.segments = parts.concat();
        Ok(true)
    }

    /// Returns the first segment that ends at or after `sequence`, also from behind a placeholder.
    pub(crate) async fn segment_at(
        &self,
        manifest: &Manifest,
        sequence: u64,
    ) -> Result<Option<Segment>, BackupError> {
        let find = |segments: &[Segment]| {
            segments.get(segments.partition_point(|segment| segment.last < sequence)).copied()
        };
        let found = find(&manifest.segments);
        match found.and_then(|segment| manifest.page_behind(&segment)) {
            Some(page) => Ok(find(&Box::pin(self.page(page)).await?)),
            None => Ok(found),
        }
    }

    async fn page(&self, page: Page) -> Result<Arc<[Segment]>, BackupError> {
        let [first, second] = self.page_paths(&page);
        let damaged = |why: String| BackupError::Damaged { object: self.shown(&first), why };
        if page.bytes > MAX_PAGE_BYTES {
            return Err(damaged(format!("no page has {} bytes", page.bytes)));
        }
        let segments = match self.caches.pages.get(&first) {
            Some(segments) => segments,
            None => {
                let object = page.object();
                let read = self.get_at(first.clone(), &object).await;
                let content = or_replica(read, self.get_at(second, &object)).await?;
                let segments = serde_json::from_slice::<Vec<Segment>>(&content);
                let segments: Arc<[_]> =
                    segments.map_err(|error| damaged(error.to_string()))?.into();
                self.caches.pages.insert(
                    first.clone(),
                    Arc::clone(&segments),
                    size_of_val(&*segments),
                );
                segments
            }
        };
        if Page::of(page.hash, page.bytes, &segments) != Some(page)
            || segments.iter().any(|segment| segment.object.bytes > MAX_OBJECT)
        {
            return Err(damaged("it does not match its manifest".to_owned()));
        }
        Ok(segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_expired_segments_leave_the_pages_between_them_unchanged() {
        let segment = |last: u64| {
            let hash = Hash::of_bytes(&last.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            Segment { object, last, chain_hash: hash, payloads: last, blocks: true }
        };
        let segments: Vec<_> = (1..=1_000).map(segment).collect();
        let all = split(&segments, 8);
        assert!(all.len() > 40 && all.iter().all(|page| (8..=64).contains(&page.segments)));
        for cut in (1..300).step_by(17) {
            assert!(all.starts_with(&split(&segments[..1_000 - cut], 8)));
            let new = split(&segments[cut..], 8).into_iter().filter(|page| !all.contains(page));
            assert!(new.count() <= 6, "after {cut} have expired");
        }
    }
}
