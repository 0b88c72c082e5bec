//! A compact index of the objects that pages name, as a listing shows them, in 28 bytes each.
//!
//! Invariant: a page counts as intact only while each of its objects is listed with its recorded
//! size and has not failed a read. Routine work then needs to read neither the page nor its
//! objects.

use super::Stored;
use crate::format::{
    key::KeyId,
    manifest::{MAX_PAGED, Object, Page, Segment},
    view::ManifestView,
};
use cretoai_types::Hash;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// The value of [`Entry::modified`] for an object that is not listed.
const UNLISTED: u32 = u32::MAX;
/// The bytes that a fingerprint shares with its object's hash.
const PREFIX: usize = 8;

/// The objects of all pages, and the pages that are intact.
#[derive(Debug, Default)]
pub(crate) struct PageIndex {
    /// The objects, ordered by fingerprint. Pages of different backups may name the same one.
    entries: Vec<Entry>,
    pub(crate) pages: Vec<Page>,
    /// The intact pages, each with the key of all its objects.
    intact: BTreeMap<Hash, (Page, Option<KeyId>)>,
}

impl PageIndex {
    /// Returns an index that assumes the pages of a verified backup intact, without knowing their
    /// objects.
    pub(crate) fn of_verified(manifest: &ManifestView) -> Self {
        let intact = manifest.pages.iter().map(|page| (page.hash, (*page, manifest.lineage.key)));
        Self { intact: intact.collect(), ..Self::default() }
    }

    /// Returns an empty index with capacity for `count` objects. The caller passes each page to
    /// [`Self::add`], and then calls [`Self::sort`].
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self { entries: Vec::with_capacity(count.min(MAX_PAGED)), ..Self::default() }
    }

    /// Adds a page whose objects are not listed yet. It is ignored, and so never counts as intact,
    /// if they have different keys or one has no recorded size.
    pub(crate) fn add(&mut self, page: Page, segments: &[Segment]) {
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

    pub(crate) fn sort(&mut self) {
        self.entries.sort_unstable_by_key(|entry| entry.fingerprint);
    }

    /// Ends the listing: a page with an object that was not listed is not intact.
    pub(crate) fn finish(&mut self) {
        for entry in &self.entries {
            if crate::guard!(PageChecksMissing, entry.modified == UNLISTED) {
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
        }
    }

    pub(crate) fn get(&self, object: &Object) -> Option<Stored> {
        let entry = self.entries[self.find(object)].first()?;
        entry.stored()
    }

    /// Returns the pages that name a listed object which `is_selected` accepts.
    pub(crate) fn pages_with(&self, is_selected: impl Fn(Stored) -> bool) -> BTreeSet<Hash> {
        let selected = self.entries.iter().filter(|entry| entry.stored().is_some_and(&is_selected));
        selected.map(|entry| self.pages[entry.page as usize].hash).collect()
    }

    /// Records an object's size and time, or with `None` its absence. Returns whether a page names
    /// it.
    pub(crate) fn set(&mut self, object: &Object, stored: Option<Stored>) -> bool {
        let range = self.find(object);
        let (size, modified) = stored.map_or((0, UNLISTED), |Stored { size, modified, .. }| {
            (saturated(size), saturated(modified.max(0).unsigned_abs()).min(UNLISTED - 1))
        });

        for entry in &mut self.entries[range.clone()] {
            if crate::guard!(PageChecksSizes, entry.size != size) {
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
            entry.size = size;
            entry.modified = modified;
        }
        !range.is_empty()
    }

    /// Compares the entries between two objects with a newer listing of that range, and invalidates
    /// the pages of those that differ. `None` is the start or the end of the directory.
    pub(crate) fn audit(
        &mut self,
        after: Option<Object>,
        end: Option<Object>,
        listed: impl Iterator<Item = Object>,
    ) {
        let sizes: BTreeMap<_, _> =
            listed.map(|object| (fingerprint(&object), saturated(object.stored))).collect();

        let compare = |entry: &Entry, object: Object| {
            entry.fingerprint[..PREFIX].cmp(&object.hash.0[..PREFIX])
        };
        let start = self
            .entries
            .partition_point(|entry| after.is_some_and(|after| compare(entry, after).is_le()));

        for entry in &mut self.entries[start..] {
            if end.is_some_and(|end| compare(entry, end).is_ge()) {
                break;
            }
            if sizes.get(&entry.fingerprint) != Some(&entry.size) {
                entry.modified = UNLISTED;
                self.intact.remove(&self.pages[entry.page as usize].hash);
            }
        }
    }

    /// Returns true if a page is intact, and all its objects have this key.
    pub(crate) fn is_intact(&self, page: &Page, key: Option<KeyId>) -> bool {
        self.intact.get(&page.hash) == Some(&(*page, key))
    }

    /// Stops counting the pages that name an object as intact.
    pub(crate) fn invalidate_object(&mut self, object: &Object) {
        for entry in &self.entries[self.find(object)] {
            self.intact.remove(&self.pages[entry.page as usize].hash);
        }
    }

    pub(crate) fn invalidate_page(&mut self, page: &Page) {
        self.intact.remove(&page.hash);
    }

    /// Returns the indexes of an object's entries.
    fn find(&self, object: &Object) -> Range<usize> {
        let target = fingerprint(object);
        let start = self.entries.partition_point(|entry| entry.fingerprint < target);
        let equal = self.entries[start..].iter().take_while(|entry| entry.fingerprint == target);
        start..start + equal.count()
    }
}

/// One object of one page.
#[derive(Debug)]
struct Entry {
    fingerprint: [u8; 16],
    /// The index of its page in [`PageIndex::pages`].
    page: u32,
    /// The listed size, or else the recorded one.
    size: u32,
    /// The time of its last write in Unix seconds, or [`UNLISTED`].
    modified: u32,
}

impl Entry {
    fn stored(&self) -> Option<Stored> {
        let stored = Stored { size: self.size.into(), modified: self.modified.into(), nanos: 0 };
        (self.modified != UNLISTED).then_some(stored)
    }
}

/// Returns a short key for an object. It starts like the object's name, so that a part of a listing
/// is a range of entries.
fn fingerprint(object: &Object) -> [u8; 16] {
    let hash =
        if object.key.is_some() { Hash::of_bytes(object.name().as_bytes()) } else { object.hash };
    std::array::from_fn(|index| if index < PREFIX { object.hash.0[index] } else { hash.0[index] })
}

fn saturated(size: u64) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}
