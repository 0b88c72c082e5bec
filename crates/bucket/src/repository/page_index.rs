//! The objects that pages name, as a listing shows them, in 28 bytes each.
//!
//! Invariant: a page counts as intact only while each of its objects is listed with its recorded
//! size and has not failed a read. Routine work then needs to read neither the page nor its objects.

use super::{Paging, Repository, Stored, pages::CONCURRENCY};
use crate::{
    BackupError,
    key::KeyId,
    manifest::{MAX_PAGED, Object, Page, Segment},
    view::ManifestView,
};
use cretoai_types::Hash;
use futures::{StreamExt, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// The value of [`Entry::modified`] for an object that is not listed.
const UNLISTED: u32 = u32::MAX;

/// The bytes that a fingerprint shares with its object's hash.
const PREFIX: usize = 8;

/// One object of one page.
#[derive(Debug)]
struct Entry {
    fingerprint: [u8; 16],
    /// A position in [`PageIndex::pages`].
    page: u32,
    /// The listed size, or else the recorded one.
    size: u32,
    /// In Unix seconds.
    modified: u32,
}

impl Entry {
    fn stored(&self) -> Option<Stored> {
        let stored = Stored { size: self.size.into(), modified: self.modified.into(), nanos: 0 };
        (self.modified != UNLISTED).then_some(stored)
    }
}

#[derive(Debug, Default)]
pub(super) struct PageIndex {
    /// Ordered by fingerprint. Pages of different backups may name the same object.
    entries: Vec<Entry>,
    pub(super) pages: Vec<Page>,
    /// The intact pages, each with the key of all its objects.
    intact: BTreeMap<Hash, (Page, Option<KeyId>)>,
}

/// Starts like the object's name, so that a part of a listing is a range of entries.
fn fingerprint(object: &Object) -> [u8; 16] {
    let hash =
        if object.key.is_some() { Hash::of_bytes(object.name().as_bytes()) } else { object.hash };
    std::array::from_fn(|index| if index < PREFIX { object.hash.0[index] } else { hash.0[index] })
}

fn saturated(size: u64) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}

impl PageIndex {
    /// Takes the pages of a verified backup for intact, without knowing their objects.
    pub(super) fn of_verified(manifest: &ManifestView) -> Self {
        let intact = manifest.pages.iter().map(|page| (page.hash, (*page, manifest.lineage.key)));
        Self { intact: intact.collect(), ..Self::default() }
    }

    /// Reads both copies of every backup's pages, and leaves out the pages with a lost copy. The
    /// caller passes each listed object to [`Self::set`], and then calls [`Self::finish`].
    pub(super) async fn read(repository: &Repository) -> Result<Self, BackupError> {
        let mut pages = BTreeMap::new();
        let look = |manifest: ManifestView, _| {
            pages.extend(manifest.pages.iter().map(|page| (page.hash, *page)))
        };
        repository.visit_manifests(Paging::Lazy, look).await?;
        let count = pages.values().map(|page| page.segments).fold(0, usize::saturating_add);
        let mut index =
            Self { entries: Vec::with_capacity(count.min(MAX_PAGED)), ..Self::default() };
        let reads = stream::iter(pages.into_values())
            .map(|page| async move { (page, repository.read_both_copies(page).await) });
        let mut reads = reads.buffered(CONCURRENCY);
        while let Some((page, segments)) = reads.next().await {
            match segments {
                Err(error) if error.is_unreadable() => {}
                segments => index.add(page, &segments?),
            }
        }

        index.entries.sort_unstable_by_key(|entry| entry.fingerprint);
        Ok(index)
    }

    fn add(&mut self, page: Page, segments: &[Segment]) {
        let key = segments.first().and_then(|segment| segment.object.key);
        if segments.iter().any(|Segment { object, .. }| object.key != key || object.stored == 0) {
            return;
        }
        self.entries.extend(segments.iter().map(|Segment { object, .. }| Entry {
            fingerprint: fingerprint(object),
            page: saturated(self.pages.len() as u64),
            size: saturated(object.stored),
            modified: UNLISTED,
        }));
        self.pages.push(page);
        self.intact.insert(page.hash, (page, key));
    }

    /// Ends the listing.
    pub(super) fn finish(&mut self) {
        for entry in &self.entries {
            if crate::guard!(PageChecksMissing, entry.modified == UNLISTED) {
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
        }
    }

    fn find(&self, object: &Object) -> Range<usize> {
        let wanted = fingerprint(object);
        let start = self.entries.partition_point(|entry| entry.fingerprint < wanted);
        let equal = self.entries[start..].iter().take_while(|entry| entry.fingerprint == wanted);
        start..start + equal.count()
    }

    pub(super) fn get(&self, object: &Object) -> Option<Stored> {
        let entry = self.entries[self.find(object)].first()?;
        entry.stored()
    }

    /// Returns the pages that name a listed object which `is_wanted` accepts.
    pub(super) fn pages_with(&self, is_wanted: impl Fn(Stored) -> bool) -> BTreeSet<Hash> {
        let wanted = self.entries.iter().filter(|entry| entry.stored().is_some_and(&is_wanted));
        wanted.map(|entry| self.pages[entry.page as usize].hash).collect()
    }

    /// Records what the bucket says of an object. Returns whether a page names it.
    pub(super) fn set(&mut self, object: &Object, stored: Option<Stored>) -> bool {
        let found = self.find(object);
        let (size, modified) = stored.map_or((0, UNLISTED), |Stored { size, modified, .. }| {
            (saturated(size), saturated(modified.max(0).unsigned_abs()).min(UNLISTED - 1))
        });
        for entry in &mut self.entries[found.clone()] {
            if crate::guard!(PageChecksSizes, entry.size != size) {
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
            (entry.size, entry.modified) = (size, modified);
        }
        !found.is_empty()
    }

    /// Compares the entries between two objects with a newer listing of that range. `None` is the
    /// start or the end of the directory.
    pub(super) fn audit(
        &mut self,
        after: Option<Object>,
        end: Option<Object>,
        listed: impl Iterator<Item = Object>,
    ) {
        let sizes: BTreeMap<_, _> =
            listed.map(|object| (fingerprint(&object), saturated(object.stored))).collect();
        let order = |entry: &Entry, object: Object| {
            entry.fingerprint[..PREFIX].cmp(&object.hash.0[..PREFIX])
        };
        let start = self
            .entries
            .partition_point(|entry| after.is_some_and(|after| order(entry, after).is_le()));
        for entry in &mut self.entries[start..] {
            if end.is_some_and(|end| order(entry, end).is_ge()) {
                break;
            }
            if sizes.get(&entry.fingerprint) != Some(&entry.size) {
                entry.modified = UNLISTED;
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
        }
    }

    /// Whether a page is intact, and all its objects have this key.
    pub(super) fn is_intact(&self, page: &Page, key: Option<KeyId>) -> bool {
        self.intact.get(&page.hash) == Some(&(*page, key))
    }

    /// Stops counting the pages that name an object as intact.
    pub(super) fn invalidate_object(&mut self, object: &Object) {
        for entry in &self.entries[self.find(object)] {
            self.intact.remove(&self.pages[entry.page as usize].hash);
        }
    }

    pub(super) fn invalidate_page(&mut self, page: &Page) {
        self.intact.remove(&page.hash);
    }
}
