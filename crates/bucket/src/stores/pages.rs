//! The pages of manifest version 3: `pages/HASH` and `pages/copy-HASH`, compressed and, like
//! manifests, never encrypted.
//!
//! The chain hashes decide where a page ends. Writers thus agree on the pages without coordination,
//! and expiry changes only the first ones.

use super::{BlobStore, Thresholds};
use crate::{
    BackupError,
    cache::Cache,
    dir::{ChainDir, or_second_copy},
    format::{
        Directory,
        manifest::{MAX_OBJECT, Manifest, Page, Segment, VERSION_3},
        pack::pack,
        view::{ManifestView, Part},
    },
};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};
use tracing::warn;

const MAX_PAGE_BYTES: u64 = 4 << 20;
/// The number of pages that are read at a time.
pub(crate) const CONCURRENCY: usize = 8;

/// Reads and writes pages, and loads them into the views of manifests.
#[derive(Clone, Copy)]
pub struct PageStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) blobs: BlobStore<'a>,
    pub(crate) cache: &'a Cache<Path, Arc<[Segment]>>,
    pub(crate) thresholds: &'a Thresholds,
}

impl<'a> PageStore<'a> {
    /// Loads the pages that have any of these records, which shifts the indexes of later parts.
    /// Returns whether there was one.
    ///
    /// # Errors
    /// The bucket failed, or both copies of a page are lost.
    pub async fn load_records(
        self,
        manifest: &mut ManifestView,
        records: RangeInclusive<u64>,
    ) -> Result<bool, BackupError> {
        let first = manifest.index_of(*records.start());
        let last = manifest.index_of(*records.end());
        let ends = *records.start()..=manifest.parts.get(last).map_or(u64::MAX, Part::last);

        // A search asks for one record after another, so it must not scan all parts each time.
        if manifest.parts.iter().take(last + 1).skip(first).all(|part| part.page().is_none()) {
            return Ok(false);
        }
        self.load_if(manifest, |page| ends.contains(&page.last)).await
    }

    /// Loads the pages that `is_selected` accepts, which shifts the indexes of later parts. Returns
    /// whether there was one.
    pub(crate) async fn load_if(
        self,
        manifest: &mut ManifestView,
        is_selected: impl Fn(&Page) -> bool,
    ) -> Result<bool, BackupError> {
        let selected: Vec<(usize, Page)> = (0..)
            .zip(&manifest.parts)
            .filter_map(|(index, part)| Some((index, part.page().copied().filter(&is_selected)?)))
            .collect();
        if selected.is_empty() {
            return Ok(false);
        }

        let pages = self.get_all(selected.iter().map(|(_, page)| *page).collect()).await?;
        let added: usize = pages.iter().map(|page| page.len()).sum();

        let mut parts = Vec::with_capacity(manifest.parts.len() + added);
        let mut next = 0;
        for ((index, page), segments) in selected.into_iter().zip(&pages) {
            let ends = segments.first().zip(manifest.parts[..index].last());
            if ends.is_some_and(|(first, before)| first.last <= before.last()) {
                return Err(self.mismatch(&page));
            }

            parts.extend_from_slice(&manifest.parts[next..index]);
            parts.extend(segments.iter().copied().map(Part::Object));
            next = index + 1;
        }
        parts.extend_from_slice(&manifest.parts[next..]);
        manifest.parts = parts;
        Ok(true)
    }

    /// Stores the pages of a new manifest, and returns it in the form that names them.
    pub(crate) async fn paginate(self, manifest: &ManifestView) -> Result<Manifest, BackupError> {
        let mut manifest = manifest.clone();
        manifest.pages.clear();
        if manifest.version < VERSION_3 {
            self.load_if(&mut manifest, |_| true).await?;
            return Ok(manifest.to_stored());
        }

        manifest.pages = loop {
            match split(&manifest.parts, self.thresholds.page_segments) {
                Ok(pages) => break pages,
                Err(needed) => self.load_if(&mut manifest, |page| *page == needed).await?,
            };
        };

        self.store(&manifest, false).await?;
        Ok(manifest.to_stored())
    }

    /// Writes the copies of a manifest's pages that the bucket lacks. Listed ones are read if their
    /// sizes differ. Loaded ones are also read if this process has not read them yet, or with
    /// `rereads`; the listing of the objects reads the others.
    pub(crate) async fn store(
        self,
        manifest: &ManifestView,
        rereads: bool,
    ) -> Result<(), BackupError> {
        if manifest.pages.is_empty() {
            return Ok(());
        }

        let listed = self.dir.list(Directory::Pages).await?.into_iter();
        let sizes: BTreeMap<_, _> = listed.map(|(_, found)| (found.location, found.size)).collect();

        let mut parts = &manifest.parts[..];
        for page in &manifest.pages {
            // A loaded page has a part for each segment, and an unloaded one is a single part.
            let is_loaded = !manifest.has_unloaded(page);
            let count = if is_loaded { page.segments.min(parts.len()) } else { 1 };
            let own = parts;
            parts = parts.get(count..).unwrap_or_default();
            let paths = self.paths(page);
            let [first, second] = paths.each_ref().map(|path| sizes.get(path).copied());
            let is_due = is_loaded && (rereads || self.cache.get(&paths[0]).is_none());
            if first > Some(0) && first == second && !is_due {
                continue;
            }

            let content = if is_loaded {
                encode(&Vec::from_iter(own[..count].iter().filter_map(Part::segment).copied()))
            } else {
                encode(&self.get(*page).await?)
            };
            for path in paths {
                if sizes.contains_key(&path) {
                    match self.blobs.get_at(path.clone(), &page.object()).await {
                        Err(error) if error.is_unreadable() => {
                            warn!(%error, "writing this page again")
                        }
                        Err(error) => return Err(error),
                        Ok(_) => continue,
                    }
                }
                self.dir.overwrite(&path, pack(&content).map_err(BackupError::Settings)?).await?;
            }
        }
        Ok(())
    }

    /// Loads the pages that only one of two backups has as a part, so that their parts can
    /// be compared one by one.
    pub(crate) async fn align(
        self,
        one: &mut ManifestView,
        other: &mut ManifestView,
    ) -> Result<(), BackupError> {
        self.load_if(one, |page| !other.has_unloaded(page)).await?;
        self.load_if(other, |page| page.last >= one.first() && !one.has_unloaded(page)).await?;
        Ok(())
    }

    /// Returns the segment that holds `sequence`, also from a page that is not loaded.
    pub(crate) async fn segment_at(
        self,
        manifest: &ManifestView,
        sequence: u64,
    ) -> Result<Option<Segment>, BackupError> {
        match manifest.parts.get(manifest.index_of(sequence)) {
            Some(Part::Page(page, _)) => {
                let segments = Box::pin(self.get(*page)).await?;
                let index = segments.partition_point(|segment| segment.last < sequence);
                Ok(segments.get(index).copied())
            }
            part => Ok(part.and_then(Part::segment).copied()),
        }
    }

    /// Returns the segments of each page.
    pub(crate) async fn get_all(
        self,
        pages: Vec<Page>,
    ) -> Result<Vec<Arc<[Segment]>>, BackupError> {
        let reads = stream::iter(pages).map(|page| Box::pin(self.get(page)));
        reads.buffered(CONCURRENCY).try_collect().await
    }

    /// Returns the segments of a page, and caches them.
    pub(crate) async fn get(self, page: Page) -> Result<Arc<[Segment]>, BackupError> {
        let [path, _] = self.paths(&page);
        if let Some(segments) = self.cache.get(&path) {
            return self.check_segments(page, &segments).map(|()| segments);
        }

        let segments: Arc<[_]> = self.read(page).await?.into();
        self.cache.insert(path, Arc::clone(&segments), size_of_val(&*segments));
        Ok(segments)
    }

    /// Reads a page from either copy, and bypasses the cache.
    pub(crate) async fn read(self, page: Page) -> Result<Vec<Segment>, BackupError> {
        let [first, second] = self.paths(&page);
        let read = self.read_copy(first, page).await;
        if read.as_ref().is_err_and(BackupError::is_unreadable)
            && let Some(index) = self.blobs.indexes.cached()
        {
            index.objects().paged.invalidate_page(&page);
        }
        or_second_copy(read, self.read_copy(second, page)).await
    }

    /// Reads a page without the cache, and fails unless both copies are intact.
    pub(crate) async fn read_both_copies(self, page: Page) -> Result<Vec<Segment>, BackupError> {
        let [first, second] = self.paths(&page);
        let segments = self.read_copy(first, page).await?;
        self.blobs.get_at(second, &page.object()).await.map(|_| segments)
    }

    pub(crate) fn paths(self, page: &Page) -> [Path; 2] {
        self.dir.both_paths(Directory::Pages, &page.hash.to_string())
    }

    async fn read_copy(self, path: Path, page: Page) -> Result<Vec<Segment>, BackupError> {
        let damaged =
            |why: String| BackupError::Damaged { object: self.dir.display_path(&path), why };
        if page.bytes > MAX_PAGE_BYTES {
            return Err(damaged(format!("no page has {} bytes", page.bytes)));
        }

        let content = self.blobs.get_at(path.clone(), &page.object()).await?;
        let segments: Vec<_> =
            serde_json::from_slice(&content).map_err(|error| damaged(error.to_string()))?;
        self.check_segments(page, &segments).map(|()| segments)
    }

    /// Fails unless the segments are in order, have possible sizes, and match what the manifest
    /// says of their page.
    fn check_segments(self, page: Page, segments: &[Segment]) -> Result<(), BackupError> {
        if Page::of(page.hash, page.bytes, segments) != Some(page)
            || !segments.is_sorted_by(|one, next| one.last < next.last)
            || segments.iter().any(|segment| segment.object.bytes > MAX_OBJECT)
        {
            return Err(self.mismatch(&page));
        }
        Ok(())
    }

    fn mismatch(self, page: &Page) -> BackupError {
        let object = self.dir.display_path(&self.paths(page)[0]);
        BackupError::Damaged { object, why: "it does not match its manifest".to_owned() }
    }
}

impl Page {
    /// Returns the page of the segments whose encoding has this hash and size, unless it is empty.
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
}

/// Returns the full pages at the start of `parts`. The last segment is never in one, because the
/// next backup may replace it. Fails with the first page that has to be loaded, because it does not
/// start at a boundary or ends the backup.
fn split(parts: &[Part], min: usize) -> Result<Vec<Page>, Page> {
    let mut pages = Vec::new();
    let Some((last, earlier)) = parts.split_last() else { return Ok(pages) };

    let mut open = Vec::new();
    for part in earlier {
        match *part {
            Part::Page(page, _) if open.is_empty() => pages.push(page),
            Part::Page(page, _) => return Err(page),
            _ => open.extend(part.segment()),
        }

        let [low, high, ..] = part.end().chain_hash.0;
        let is_boundary = usize::from(u16::from_le_bytes([low, high])).is_multiple_of(min);
        if (open.len() >= min && is_boundary) || open.len() >= 8 * min {
            let content = encode(&open);
            pages.extend(Page::of(Hash::of_bytes(&content), content.len() as u64, &open));
            open.clear();
        }
    }

    last.page().map_or(Ok(pages), |page| Err(*page))
}

fn encode(segments: &[Segment]) -> Vec<u8> {
    // A segment has only text and numbers, which always serialize.
    serde_json::to_vec(segments).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::format::manifest::Object;

    #[test]
    fn new_and_expired_segments_leave_the_pages_between_them_unchanged() {
        let segment = |last: u64| {
            let hash = Hash::of_bytes(&last.to_le_bytes());
            let object = Object { hash, bytes: 1, stored: 1, key: None };
            Part::Object(Segment { object, last, chain_hash: hash, payloads: last, blocks: true })
        };
        let segments: Vec<_> = (1..=1_000).map(segment).collect();
        let split = |segments, min| split(segments, min).unwrap();
        let all = split(&segments, 8);
        assert!(all.len() > 40 && all.iter().all(|page| (8..=64).contains(&page.segments)));
        for cut in (1..300).step_by(17) {
            assert!(all.starts_with(&split(&segments[..1_000 - cut], 8)));
            let new = split(&segments[cut..], 8).into_iter().filter(|page| !all.contains(page));
            assert!(new.count() <= 6, "after {cut} have expired");
        }
    }
}
