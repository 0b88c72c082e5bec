//! The views of a repository: clones that list fewer backups, or also find objects in the trash.
//!
//! A view differs from its original in its scope or in its directory, and shares the caches.

use super::Repository;
use crate::{
    BackupError,
    dir::{ChainDir, Entry},
};
use std::{collections::BTreeSet, sync::Arc};

impl Repository {
    /// Returns a view without the superseded backups, and without the increments that
    /// `Backups::skip_increments_before` excludes.
    #[must_use]
    pub fn without_superseded(mut self) -> Self {
        self.scope.skipped = Some(Arc::default());
        self
    }

    /// Returns the view of all backups.
    #[must_use]
    pub fn with_superseded(&self) -> Self {
        self.widened().detached()
    }

    /// Returns a view that reads a bounded number of each cluster's manifests. It lists a long
    /// directory of backups only once, and must therefore not outlive one task.
    #[must_use]
    pub fn narrowed(mut self) -> Self {
        self.scope.narrowed = Some(Arc::default());
        self.dir.cached_listings = Some(Arc::default());
        self.with_manifest_cache()
    }

    /// Returns a view in which a recent verification may stand in for a listing of the objects.
    /// No marker, watermark or delete rests on such a listing.
    #[must_use]
    pub fn assuming_verified(&self, assumes_verified: bool) -> Self {
        let mut view = self.clone();
        view.scope.assumes_verified = assumes_verified;
        view
    }

    /// Returns a view whose reads also find what is in the trash.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn with_trash(&self) -> Result<Self, BackupError> {
        if self.dir.shows_trash() || self.ignores_trash || !crate::guard!(ReadsFindTrash) {
            return Ok(self.clone());
        }

        let entries = match self.dir.trash().await {
            // Credentials that cannot list can still restore a backup by its ID.
            Err(error) if error.is_forbidden() => return Ok(self.clone()),
            entries => entries?,
        };
        let backups = Box::pin(self.removed_backups().needed(&entries)).await?;
        Ok(self.with_entries(&entries, backups))
    }

    /// Returns a view that shows the superseded backups. Its listings no longer report to the
    /// original view what they have left out.
    pub(crate) fn detached(mut self) -> Self {
        self.scope.skipped = None;
        self
    }

    /// Narrows the view of an ancestor, whose backups nobody prunes any more. The view [of all
    /// backups](Self::with_superseded) is returned unchanged.
    pub(crate) fn narrowed_ancestor(&self) -> Self {
        if self.scope.skipped.is_none() || self.scope.narrowed.is_some() {
            return self.clone();
        }
        self.clone().narrowed()
    }

    /// Returns a view that, wherever it is narrowed, also shows the shortest omitted backup that
    /// reaches each of these records.
    pub(crate) fn seeking(&self, sought: Vec<u64>) -> Self {
        let mut view = self.clone();
        view.scope.sought = sought;
        view
    }

    /// Undoes [`Self::narrowed`].
    pub(crate) fn widened(&self) -> Self {
        let mut view = self.clone();
        view.scope.narrowed = None;
        view.dir.cached_listings = None;
        view
    }

    /// Returns a view of all backups that reach the record `sequence`.
    ///
    /// It stays narrowed if no omitted backup does. A merge that is still on its way to a replica
    /// is common, and must not cause a read of every manifest.
    pub(crate) fn widened_for(&self, sequence: u64) -> Self {
        if self.backups().omits_only_before(sequence) { self.clone() } else { self.widened() }
    }

    /// Returns a view that finds the objects in the trash. No manifest appears, so it needs no
    /// backup key.
    pub(crate) async fn with_trashed_objects(&self) -> Result<Self, BackupError> {
        let entries = self.dir.trash().await?;
        Ok(self.with_entries(&entries, BTreeSet::new()))
    }

    /// Returns a view that finds these entries of the trash, and the manifests of `backups`.
    pub(crate) fn with_entries(&self, entries: &[Entry], backups: BTreeSet<String>) -> Self {
        self.with_overlay(self.dir.overlaid(entries, backups, true))
    }

    /// Undoes [`Self::with_trash`].
    pub(crate) fn without_trash(&self) -> Self {
        Self { dir: self.dir.without_trash(), ..self.clone() }
    }

    /// Returns a view on which [`Self::with_trash`] has no effect.
    pub(crate) fn ignoring_trash(&self) -> Self {
        Self { ignores_trash: true, ..self.without_trash() }
    }

    /// Returns a view in which unencrypted cutoffs and accepted losses count despite the key.
    /// Nothing may be deleted through it.
    pub(crate) fn trusting_unencrypted_documents(&self) -> Self {
        let mut view = self.clone();
        view.dir.is_unencrypted_source = true;
        view
    }

    /// Returns a view that reads through `dir`, and drops the cached listing with the trash.
    fn with_overlay(&self, dir: ChainDir) -> Self {
        let view = Self { dir, ..self.clone() };

        // An earlier view's listing has other entries of the trash.
        let indexes = view.indexes();
        indexes.all().remove(&indexes.key());
        view
    }
}

/// Returns a view that finds in the trash only what is removed from now on. A check reads through
/// it, because an earlier removal may be the hole that it has to report.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn with_later_removals(repository: &Repository) -> Result<Repository, BackupError> {
    let live = repository.ignoring_trash();
    match live.dir.trash().await {
        Err(error) if error.is_forbidden() => Ok(live),
        entries => {
            let overlaid = live.dir.overlaid(&entries?, BTreeSet::new(), false);
            Ok(live.with_overlay(overlaid))
        }
    }
}
