//! Counts the references to objects: from manifests to pages, and from both to objects.
//!
//! Invariant: the count of an object is complete once the pages with its records are loaded. An
//! object is named by its content, so no other page can name it.

use crate::{
    BackupError,
    format::{
        key::KeyId,
        manifest::{Object, Page, Segment},
        view::ManifestView,
    },
    repository::Repository,
};
use cretoai_archive_rules::ranges::overlap;
use cretoai_types::Hash;
use std::{collections::BTreeMap, ops::RangeInclusive};

/// Identifies an object or a page in less memory than its name.
type ObjectId = (Hash, Option<KeyId>);
/// Records, and the object that has them.
pub(super) type Located = (RangeInclusive<u64>, Object);

/// A page that a manifest names.
pub(super) struct NamedPage {
    pub(super) page: Page,
    pub(super) records: RangeInclusive<u64>,
    /// The key of that manifest.
    pub(super) key: Option<KeyId>,
    /// Whether its objects may stand in for orphans.
    pub(super) is_copy: bool,
    /// The number of manifests that name it.
    count: u32,
    /// The objects of the page, once it is loaded. The page then has one reference to each.
    objects: Option<Vec<Located>>,
}

/// The reference counts of one run of the collector.
#[derive(Default)]
pub(super) struct References {
    /// The number of references to each object. It is 0 if this run has released the object.
    counts: BTreeMap<ObjectId, u32>,
    /// The pages by hash, first and last sequence. Two manifests state different records for one
    /// hash only if one of them is forged.
    pages: BTreeMap<(Hash, u64, u64), NamedPage>,
    /// The objects outside pages that may stand in for orphans.
    copies: BTreeMap<ObjectId, Located>,
}

impl References {
    /// Adds the references of a stored manifest, which may be sparse.
    pub(super) fn retain(&mut self, manifest: &ManifestView) {
        for object in named(manifest) {
            *self.counts.entry(id_of(&object)).or_default() += 1;
        }

        for (id @ (_, first, last), page) in pages_of(manifest) {
            let records = first..=last;
            let key = manifest.lineage.key;
            let new = NamedPage { page, records, key, is_copy: false, count: 0, objects: None };
            self.pages.entry(id).or_insert(new).count += 1;
        }
    }

    /// Lets the objects of a retained backup stand in for orphans.
    pub(super) fn add_copies(&mut self, manifest: &ManifestView) {
        for copy in unpaged(manifest) {
            self.copies.entry(id_of(&copy.1)).or_insert(copy);
        }
        for (id, _) in pages_of(manifest) {
            self.pages.entry(id).and_modify(|page| page.is_copy = true);
        }
    }

    /// Loads the pages that `should_load` accepts. Returns whether there was one to load.
    pub(super) async fn load(
        &mut self,
        repository: &Repository,
        should_load: impl Fn(&NamedPage) -> bool,
    ) -> Result<bool, BackupError> {
        let should_load = |page: &NamedPage| crate::guard!(PruneLoadsPages, should_load(page));
        let pending: Vec<_> = self
            .pages
            .values_mut()
            .filter(|page| page.objects.is_none() && should_load(page))
            .collect();

        let loaded =
            repository.pages().get_all(pending.iter().map(|named| named.page).collect()).await?;
        for (page, segments) in pending.into_iter().zip(&loaded) {
            let objects = locate(*page.records.start(), segments.iter()).collect();
            for (_, object) in page.objects.insert(objects) {
                *self.counts.entry(id_of(object)).or_default() += 1;
            }
        }
        Ok(!loaded.is_empty())
    }

    /// Returns the objects with records that only this backup names. It loads the pages that
    /// [`Self::release`] needs.
    pub(super) async fn exclusive(
        &mut self,
        repository: &Repository,
        manifest: &ManifestView,
    ) -> Result<Vec<Located>, BackupError> {
        let ids = pages_of(manifest).map(|(id, _)| id);
        let own: Vec<_> =
            ids.filter(|id| self.pages.get(id).is_some_and(|page| page.count == 1)).collect();
        let mut objects: Vec<_> = unpaged(manifest).collect();
        let mut ranges: Vec<_> = own.iter().map(|&(_, first, last)| first..=last).collect();
        let ends = objects.first().zip(objects.last());
        ranges.extend(ends.map(|(first, last)| *first.0.start()..=*last.0.end()));

        self.load(repository, |page| ranges.iter().any(|range| overlap(range, &page.records)))
            .await?;
        objects.extend(own.iter().flat_map(|id| &self.pages[id].objects).flatten().cloned());

        let is_shared =
            |object: &Object| crate::guard!(PruneKeepsSharedObjects, self.count(object) > Some(1));
        objects.retain(|(_, object)| !is_shared(object));
        Ok(objects)
    }

    /// Drops the references of a removed backup.
    pub(super) fn release(&mut self, manifest: &ManifestView) {
        let mut released: Vec<_> = named(manifest).collect();
        for (id, _) in pages_of(manifest) {
            self.pages.entry(id).and_modify(|page| page.count = page.count.saturating_sub(1));
        }
        for (_, page) in self.pages.extract_if(.., |_, page| page.count == 0) {
            released.extend(page.objects.into_iter().flatten().map(|(_, object)| object));
        }

        for object in released {
            self.counts.entry(id_of(&object)).and_modify(|count| {
                *count =
                    if crate::guard!(PruneKeepsSharedObjects, *count > 1) { *count - 1 } else { 0 }
            });
        }
    }

    /// Returns the number of manifests and loaded pages that name an object, or `None` if none did.
    pub(super) fn count(&self, object: &Object) -> Option<u32> {
        self.counts.get(&id_of(object)).copied()
    }

    /// Returns true if a manifest names the page with this hash.
    pub(super) fn has_page(&self, hash: Hash) -> bool {
        self.pages.range((hash, 0, 0)..=(hash, u64::MAX, u64::MAX)).next().is_some()
    }

    /// Returns the objects that stay and may stand in for orphans, except those of unloaded pages.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Located> {
        let pages = self.pages.values().filter(|page| page.is_copy);
        let all = pages.flat_map(|page| &page.objects).flatten().chain(self.copies.values());
        all.filter(|(_, object)| self.count(object) > Some(0))
    }

    /// Returns the pages whose objects are not counted yet.
    pub(super) fn unloaded(&self) -> impl Iterator<Item = &NamedPage> {
        self.pages.values().filter(|page| page.objects.is_none())
    }
}

const fn id_of(object: &Object) -> ObjectId {
    (object.hash, object.key)
}

/// Pairs each of some consecutive segments with its records, which begin at `first`.
fn locate<'a>(
    mut first: u64,
    segments: impl Iterator<Item = &'a Segment>,
) -> impl Iterator<Item = Located> {
    segments.map(move |segment| {
        let records = first..=segment.last;
        first = segment.last.saturating_add(1);
        (records, segment.object)
    })
}

/// Returns the segments that a manifest names without a page.
fn unpaged(manifest: &ManifestView) -> impl Iterator<Item = Located> {
    let first = manifest.pages.last().map_or(manifest.first(), |page| page.last.saturating_add(1));
    locate(first, manifest.unpaged())
}

/// Returns the objects that a manifest names without a page.
fn named(manifest: &ManifestView) -> impl Iterator<Item = Object> {
    unpaged(manifest).map(|(_, object)| object).chain(manifest.certificates())
}

/// Returns the pages of a manifest, each with its key in [`References::pages`].
fn pages_of(manifest: &ManifestView) -> impl Iterator<Item = ((Hash, u64, u64), Page)> {
    let mut first = manifest.first();
    manifest.pages.iter().map(move |page| {
        let id = (page.hash, first, page.last);
        first = page.last.saturating_add(1);
        (id, *page)
    })
}
