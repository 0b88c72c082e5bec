//! The pages of manifest version 3: `pages/HASH` and `pages/copy-HASH`, compressed and, like
//! manifests, never encrypted.
//!
//! The chain hashes decide where a page ends. Writers thus agree on the pages without coordination,
//! and expiry changes only the first ones.
//!
//! In memory, a page that is not loaded is one placeholder segment with that page's end and size.
//! Such a manifest can be compared, extended and published; reading records needs their page.

use super::{Repository, io::or_replica};
use crate::{
    BackupError,
    key::KeyId,
    manifest::{MAX_OBJECT, Manifest, Object, Page, Segment, VERSION_3},
    pack::pack,
};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};
use tracing::warn;

pub(crate) const PAGES: &str = "pages";
const MAX_PAGE_BYTES: u64 = 4 << 20;
pub(super) const CONCURRENCY: usize = 8;

impl Page {
    pub(super) const fn object(&self) -> Object {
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

    const fn placeholder(&self, key: Option<KeyId>) -> Segment {
        let Self { last, chain_hash, payloads, blocks, .. } = *self;
        Segment { object: Object { key, ..self.object() }, last, chain_hash, payloads, blocks }
    }
}

/// When the pages of a manifest are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paging {
    /// At once, so that the manifest counts as lost if one of them is.
    Eager,
    /// At once, apart from those of a large backup that the last listing showed to be intact.
    Sparse,
    /// By [`Repository::load_range`].
    Lazy,
}

impl Segment {
    /// Returns the one of `pages` for which this is the placeholder.
    pub(crate) fn page_in(&self, pages: &[Page]) -> Option<Page> {
        let index = pages.binary_search_by_key(&self.last, |page| page.last).ok()?;
        Some(pages[index]).filter(|page| page.placeholder(self.object.key) == *self)
    }
}

impl Manifest {
    /// Returns the page for which `segment` is the placeholder.
    pub(crate) fn page_behind(&self, segment: &Segment) -> Option<Page> {
        segment.page_in(&self.pages)
    }

    /// Whether it has the placeholder of this page.
    pub(crate) fn has_placeholder(&self, page: &Page) -> bool {
        let index = self.segments.partition_point(|segment| segment.last < page.last);
        self.segments.get(index).is_some_and(|segment| self.page_behind(segment) == Some(*page))
    }

    /// The number of segments in its pages.
    pub(crate) fn paged_segments(&self) -> usize {
        self.pages.iter().map(|page| page.segments).fold(0, usize::saturating_add)
    }

    /// The index of the first segment after its pages.
    pub(crate) fn first_unpaged(&self) -> usize {
        self.pages
            .last()
            .map_or(0, |page| self.segments.partition_point(|segment| segment.last <= page.last))
    }
}

fn encode(segments: &[Segment]) -> Vec<u8> {
    // A segment has only text and numbers, which always serialize.
    serde_json::to_vec(segments).unwrap_or_default()
}

/// Returns the full pages at the start of `segments`. The last segment is never in one, because the
/// next backup may replace it. Fails with the first of the `unloaded` pages that has to be loaded,
/// because it does not start at a boundary or ends the backup.
fn split(segments: &[Segment], unloaded: &[Page], min: usize) -> Result<Vec<Page>, Page> {
    let (mut pages, mut start) = (Vec::new(), 0);
    for (end, segment) in (1..segments.len()).zip(segments) {
        if let Some(page) = segment.page_in(unloaded) {
            if end - start > 1 {
                return Err(page);
            }
            pages.push(page);
            start = end;
            continue;
        }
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
    segments.last().and_then(|last| last.page_in(unloaded)).map_or(Ok(pages), Err)
}

impl Repository {
    pub(crate) fn page_paths(&self, page: &Page) -> [Path; 2] {
        self.both_paths(PAGES, &page.hash.to_string())
    }

    /// Stores the pages of a new manifest, and returns it in the form that names them.
    pub(super) async fn paginate(&self, manifest: &Manifest) -> Result<Manifest, BackupError> {
        let mut manifest = manifest.clone();
        if manifest.version < VERSION_3 {
            self.load_range(&mut manifest, 0..=u64::MAX).await?;
            return Ok(Manifest { pages: Vec::new(), ..manifest });
        }
        manifest.pages = loop {
            match split(&manifest.segments, &manifest.pages, self.thresholds.page_segments) {
                Ok(pages) => break pages,
                Err(needed) => self.load_if(&mut manifest, |page| *page == needed).await?,
            };
        };
        self.store_pages(&manifest, false).await?;
        manifest.segments.drain(..manifest.first_unpaged());
        Ok(manifest)
    }

    /// Writes the copies of a manifest's pages that the bucket lacks. Listed ones are read if their
    /// sizes differ. Loaded ones are also read if this process has not read them yet, or with
    /// `rereads`; the listing of the objects reads the others.
    pub(crate) async fn store_pages(
        &self,
        manifest: &Manifest,
        rereads: bool,
    ) -> Result<(), BackupError> {
        if manifest.pages.is_empty() {
            return Ok(());
        }
        let listed = self.list(PAGES).await?.into_iter();
        let sizes: BTreeMap<_, _> = listed.map(|(_, found)| (found.location, found.size)).collect();
        let mut segments = &manifest.segments[..];
        for page in &manifest.pages {
            let (is_loaded, own) = (!manifest.has_placeholder(page), segments);
            let count = if is_loaded { page.segments.min(segments.len()) } else { 1 };
            segments = segments.get(count..).unwrap_or_default();
            let paths = self.page_paths(page);
            let [first, second] = paths.each_ref().map(|path| sizes.get(path).copied());
            let is_due = is_loaded && (rereads || self.caches.pages.get(&paths[0]).is_none());
            if first > Some(0) && first == second && !is_due {
                continue;
            }
            let content =
                if is_loaded { encode(&own[..count]) } else { encode(&self.page(*page).await?) };
            for path in paths {
                if sizes.contains_key(&path) {
                    match self.get_at(path.clone(), &page.object()).await {
                        Err(error) if error.is_unreadable() => {
                            warn!(%error, "writing this page again")
                        }
                        Err(error) => return Err(error),
                        Ok(_) => continue,
                    }
                }
                self.overwrite(&path, pack(&content).map_err(BackupError::Settings)?).await?;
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
        let key = manifest.lineage.key;
        manifest.segments.splice(..0, manifest.pages.iter().map(|page| page.placeholder(key)));
        if paging == Paging::Sparse && manifest.paged_segments() >= self.thresholds.sparse_segments
        {
            let index = self.index_for_pages().await?;
            self.load_if(&mut manifest, |page| !index.objects().paged.is_intact(page, key)).await?;
        } else if paging != Paging::Lazy {
            self.load_if(&mut manifest, |_| true).await?;
        }
        Ok(manifest)
    }

    /// Replaces the placeholders that have any of these records, which shifts the indexes of later
    /// segments. Returns whether there was one.
    ///
    /// # Errors
    /// The bucket failed, or both copies of a page are lost.
    pub async fn load_range(
        &self,
        manifest: &mut Manifest,
        records: RangeInclusive<u64>,
    ) -> Result<bool, BackupError> {
        let end = manifest.segments.partition_point(|segment| segment.last < *records.end());
        let ends = *records.start()..=manifest.segments.get(end).map_or(u64::MAX, |end| end.last);
        // A search asks for one record after another, so it must not scan all segments each time.
        let pages =
            &manifest.pages[manifest.pages.partition_point(|page| page.last < *ends.start())..];
        let mut pages = pages.iter().take_while(|page| page.last <= *ends.end());
        if !pages.any(|page| manifest.has_placeholder(page)) {
            return Ok(false);
        }
        self.load_if(manifest, |page| ends.contains(&page.last)).await
    }

    /// Loads the pages for which only one of two backups has a placeholder, so that their segments
    /// can be compared one by one.
    pub(crate) async fn align(
        &self,
        one: &mut Manifest,
        other: &mut Manifest,
    ) -> Result<(), BackupError> {
        self.load_if(one, |page| !other.has_placeholder(page)).await?;
        self.load_if(other, |page| page.last >= one.first() && !one.has_placeholder(page)).await?;
        Ok(())
    }

    /// As [`Self::load_range`], for the pages that `is_wanted` accepts.
    pub(crate) async fn load_if(
        &self,
        manifest: &mut Manifest,
        is_wanted: impl Fn(&Page) -> bool,
    ) -> Result<bool, BackupError> {
        let wanted: Vec<_> = (0..)
            .zip(&manifest.segments)
            .filter_map(|(index, segment)| {
                Some((index, manifest.page_behind(segment).filter(&is_wanted)?))
            })
            .collect();
        if wanted.is_empty() {
            return Ok(false);
        }
        let pages = self.pages(wanted.iter().map(|(_, page)| *page).collect()).await?;
        let (mut parts, mut next) = (Vec::new(), 0);
        for ((index, named), page) in wanted.into_iter().zip(&pages) {
            // Otherwise a forged page could name others, and expand without bound.
            let before = manifest.pages
                [..manifest.pages.partition_point(|other| other.last < named.last)]
                .last();
            if page.first().zip(before).is_some_and(|(first, before)| first.last <= before.last) {
                return Err(self.mismatch(&named));
            }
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

    /// Returns the segments of each page.
    pub(crate) async fn pages(&self, pages: Vec<Page>) -> Result<Vec<Arc<[Segment]>>, BackupError> {
        let reads = stream::iter(pages).map(|page| Box::pin(self.page(page)));
        reads.buffered(CONCURRENCY).try_collect().await
    }

    /// Returns the segments of a page, and caches them.
    pub(crate) async fn page(&self, page: Page) -> Result<Arc<[Segment]>, BackupError> {
        let [path, _] = self.page_paths(&page);
        if let Some(segments) = self.caches.pages.get(&path) {
            return self.check_segments(page, &segments).map(|()| segments);
        }
        let segments: Arc<[_]> = self.read_page(page).await?.into();
        self.caches.pages.insert(path, Arc::clone(&segments), size_of_val(&*segments));
        Ok(segments)
    }

    /// Reads a page from either copy, and bypasses the cache.
    pub(crate) async fn read_page(&self, page: Page) -> Result<Vec<Segment>, BackupError> {
        let [first, second] = self.page_paths(&page);
        let read = self.read_copy(first, page).await;
        if read.as_ref().is_err_and(BackupError::is_unreadable)
            && let Some(index) = self.cached_index()
        {
            index.objects().paged.invalidate_page(&page);
        }
        or_replica(read, self.read_copy(second, page)).await
    }

    /// As [`Self::read_page`], and fails unless both copies are intact.
    pub(super) async fn read_both_copies(&self, page: Page) -> Result<Vec<Segment>, BackupError> {
        let [first, second] = self.page_paths(&page);
        let segments = self.read_copy(first, page).await?;
        self.get_at(second, &page.object()).await.map(|_| segments)
    }

    async fn read_copy(&self, path: Path, page: Page) -> Result<Vec<Segment>, BackupError> {
        let damaged = |why: String| BackupError::Damaged { object: self.shown(&path), why };
        if page.bytes > MAX_PAGE_BYTES {
            return Err(damaged(format!("no page has {} bytes", page.bytes)));
        }
        let content = self.get_at(path.clone(), &page.object()).await?;
        let segments: Vec<_> =
            serde_json::from_slice(&content).map_err(|error| damaged(error.to_string()))?;
        self.check_segments(page, &segments).map(|()| segments)
    }

    fn check_segments(&self, page: Page, segments: &[Segment]) -> Result<(), BackupError> {
        if Page::of(page.hash, page.bytes, segments) != Some(page)
            || !segments.is_sorted_by(|one, next| one.last < next.last)
            || segments.iter().any(|segment| segment.object.bytes > MAX_OBJECT)
        {
            return Err(self.mismatch(&page));
        }
        Ok(())
    }

    fn mismatch(&self, page: &Page) -> BackupError {
        let object = self.shown(&self.page_paths(page)[0]);
        BackupError::Damaged { object, why: "it does not match its manifest".to_owned() }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn new_and_expired_segments_leave_the_pages_between_them_unchanged() {
        let segment = |last: u64| {
            let hash = Hash::of_bytes(&last.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            Segment { object, last, chain_hash: hash, payloads: last, blocks: true }
        };
        let segments: Vec<_> = (1..=1_000).map(segment).collect();
        let split = |segments, min| split(segments, &[], min).unwrap();
        let all = split(&segments, 8);
        assert!(all.len() > 40 && all.iter().all(|page| (8..=64).contains(&page.segments)));
        for cut in (1..300).step_by(17) {
            assert!(all.starts_with(&split(&segments[..1_000 - cut], 8)));
            let new = split(&segments[cut..], 8).into_iter().filter(|page| !all.contains(page));
            assert!(new.count() <= 6, "after {cut} have expired");
        }
    }
}
