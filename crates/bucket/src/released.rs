//! The functions of earlier releases that take or return a [`Manifest`] in the place of a
//! [`ManifestView`]. No other code of the product calls them.
//!
//! A manifest has only segments. In one that a deprecated function returns, a page that is not
//! loaded and a gap are therefore each a *placeholder*: a segment whose object cannot be read.

use crate::{
    BackupError,
    inventory::Inventory,
    key::KeyId,
    manifest::{Manifest, Object, Page, Segment, Summary},
    repository::{Paging, Repository},
    timeline::Timeline,
    verify::Check,
    view::{ManifestView, Part},
};
use cretoai_archive::Lineage;
use cretoai_control::archiver::{ArchiveIdentity, Cutoff};
use cretoai_types::Hash;
use std::{borrow::Cow, ops::RangeInclusive};

/// The object in the placeholder of a gap.
const GAP: Object = Object { hash: Hash::ZERO, bytes: 0, stored: 0, key: None };

const fn placeholder(page: &Page, key: Option<KeyId>) -> Segment {
    let Page { last, chain_hash, payloads, blocks, .. } = *page;
    Segment { object: Object { key, ..page.object() }, last, chain_hash, payloads, blocks }
}

/// Returns the part that a segment of a manifest with these pages stands for.
fn part_of(segment: &Segment, pages: &[Page]) -> Part {
    let key = segment.object.key;
    match pages.binary_search_by_key(&segment.last, |page| page.last) {
        Ok(index) if placeholder(&pages[index], key) == *segment => Part::Page(pages[index], key),
        _ if segment.object == GAP => Part::Gap(segment.end()),
        _ => Part::Object(*segment),
    }
}

/// Returns the segment of a part, or its placeholder.
const fn segment_of(part: &Part) -> Segment {
    match *part {
        Part::Object(segment) => segment,
        Part::Page(ref page, key) => placeholder(page, key),
        Part::Gap(end) => Segment {
            object: GAP,
            last: end.sequence,
            chain_hash: end.chain_hash,
            payloads: end.payloads,
            blocks: true,
        },
    }
}

impl ManifestView {
    /// Returns a manifest that has a placeholder for each part that is no object.
    pub(crate) fn with_placeholders(&self) -> Manifest {
        self.to_manifest(self.parts.iter().map(segment_of).collect())
    }
}

impl Manifest {
    /// Returns the view of a manifest that may have placeholders.
    pub(crate) fn to_view(&self) -> ManifestView {
        let parts = self.segments.iter().map(|segment| part_of(segment, &self.pages));
        ManifestView::new(self, parts.collect())
    }

    /// The facts that a list shows.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.to_view().summary()
    }

    /// The number of payloads.
    #[must_use]
    pub fn payloads(&self) -> u64 {
        self.to_view().payloads()
    }

    /// The first sequence.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.start.map_or(1, |start| start.sequence.saturating_add(1))
    }

    /// The bytes that a node needs at least to restore the backup.
    #[must_use]
    pub fn restore_size(&self) -> u64 {
        self.to_view().restore_size()
    }

    /// The bytes that it takes in the bucket, shared with others or not.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.to_view().stored()
    }

    /// The objects that it names, apart from those behind placeholders.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        let loaded = self.segments.iter().filter(|it| part_of(it, &self.pages).page().is_none());
        let segments = loaded.map(|segment| &segment.object);
        std::iter::once(&self.lineage).chain(&self.snapshot).chain(segments)
    }
}

impl Repository {
    /// As [`Self::view`], with one placeholder for each page that is not loaded.
    #[deprecated(note = "placeholders pose as segments; use `view`")]
    pub async fn sparse_manifest(&self, id: &str) -> Result<Manifest, BackupError> {
        Ok(self.view(id).await?.with_placeholders())
    }

    /// As [`Self::load_records`], for the placeholders of a manifest.
    #[deprecated(note = "placeholders pose as segments; use `load_records`")]
    pub async fn load_range(
        &self,
        manifest: &mut Manifest,
        records: RangeInclusive<u64>,
    ) -> Result<bool, BackupError> {
        let mut view = manifest.to_view();
        let has_loaded = self.load_records(&mut view, records).await?;
        *manifest = view.with_placeholders();
        Ok(has_loaded)
    }

    /// As [`Self::expired_up_to`], for a manifest.
    #[deprecated(note = "placeholders pose as segments; use `expired_up_to`")]
    pub async fn expired_in(
        &self,
        cutoff: Option<&Cutoff>,
        manifest: &mut Manifest,
    ) -> Result<u64, BackupError> {
        let mut view = manifest.to_view();
        let expired = self.expired_up_to(cutoff, &mut view).await?;
        *manifest = view.with_placeholders();
        Ok(expired)
    }

    /// Writes the manifest, with which the backup exists. Returns its ID.
    pub async fn publish(&self, manifest: &Manifest) -> Result<String, BackupError> {
        self.publish_view(&manifest.to_view()).await
    }

    /// Notes what an unfinished backup has, in the place of what its cluster noted before.
    pub async fn note(&self, unfinished: &Manifest) -> Result<(), BackupError> {
        self.note_view(&unfinished.to_view()).await
    }

    /// Returns the note of an unfinished backup under this name, with all its segments.
    pub async fn noted(&self, name: &str) -> Result<Manifest, BackupError> {
        Ok(self.noted_view(name, Paging::Eager).await?.with_placeholders())
    }

    /// As [`Self::check_listed`], for a manifest.
    pub async fn check_present(&self, manifest: &Manifest) -> Result<(), BackupError> {
        self.check_listed(&manifest.to_view()).await
    }

    /// As [`Self::check_listed_after`], for a manifest.
    pub async fn check_page(
        &self,
        manifest: &Manifest,
        after: &str,
    ) -> Result<String, BackupError> {
        self.check_listed_after(&manifest.to_view(), after).await
    }

    /// As [`Self::has_met_damage`], for a manifest.
    pub async fn has_new_damage(&self, manifest: &Manifest) -> Result<bool, BackupError> {
        self.has_met_damage(&manifest.to_view()).await
    }

    /// As [`Self::identity_for`], for a manifest.
    pub async fn identity(
        &self,
        backup: &Manifest,
        is_complete: bool,
    ) -> Result<ArchiveIdentity, BackupError> {
        self.identity_for(&backup.to_view(), is_complete).await
    }

    /// As [`Self::extend_locks_of`], which reads the manifest itself.
    pub async fn extend_locks(&self, id: &str, _manifest: &Manifest) -> Result<(), String> {
        self.extend_locks_of(id).await
    }
}

impl Inventory {
    /// As [`Self::problems`]. Also returns the timeline of `latest`, if that is complete.
    pub async fn problems_and_timeline(
        &self,
    ) -> Result<(Vec<String>, Option<Timeline>), BackupError> {
        let (problems, tail) = self.problems_and_tail(None).await?;
        let complete = tail.filter(|tail| tail.holes.is_empty() && tail.check().is_ok());
        Ok((problems, complete.map(|tail| Timeline::of(tail.timeline))))
    }

    /// As [`Self::up_to`], with all pages loaded.
    pub async fn of_backup(
        repository: &Repository,
        head: Manifest,
        lineage: Lineage,
    ) -> Result<Self, BackupError> {
        Self::up_to(repository, head.to_view(), lineage, Paging::Eager).await
    }

    /// As [`Self::up_to`], with the limits of [`Self::open_sparse`].
    pub async fn of_backup_sparse(
        repository: &Repository,
        head: Manifest,
        lineage: Lineage,
    ) -> Result<Self, BackupError> {
        Self::up_to(repository, head.to_view(), lineage, Paging::Sparse).await
    }
}

impl<'a> Check<'a> {
    /// As [`Self::of`], for a manifest.
    pub fn begin(
        id: &'a str,
        manifest: &'a Manifest,
        lineage: &Lineage,
    ) -> Result<Self, BackupError> {
        Self::new(id, Cow::Owned(manifest.to_view()), lineage)
    }
}
