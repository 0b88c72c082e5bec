//! Lists the backups, and loads their manifests with as many pages as the caller needs.

use super::Backups;
use crate::{
    BackupError,
    dir::{or_second_copy, retry_if_damaged},
    format::{
        Directory,
        manifest::{Manifest, Summary},
        view::ManifestView,
    },
};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// A backup that is in the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The backup's ID.
    pub id: String,
    /// The summary of the manifest, or the reason why that cannot be read.
    pub manifest: Result<Summary, String>,
    /// Whether the backup was verified.
    pub verified: bool,
}

/// When the pages of a manifest are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Paging {
    /// All pages are read at once, so that the manifest counts as lost if one of them is.
    Eager,
    /// Pages are read at once, apart from those of a large backup that the last listing showed to
    /// be intact.
    Sparse,
    /// No page is read until the caller loads it, as with `PageStore::load_records`.
    Lazy,
}

impl<'a> Backups<'a> {
    /// Reads the manifest of a backup, with the segments of its pages before its own.
    ///
    /// # Errors
    /// [`BackupError::Missing`], [`BackupError::Damaged`] or [`BackupError::Bucket`].
    pub async fn manifest(self, id: &str) -> Result<Manifest, BackupError> {
        let view = self.view_with(id, Paging::Eager).await?;
        Ok(view.to_manifest(view.segments().copied().collect()))
    }

    /// Returns the [sparse](Paging::Sparse) view of a backup's manifest.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn view(self, id: &str) -> Result<ManifestView, BackupError> {
        self.view_with(id, Paging::Sparse).await
    }

    /// Reads the progress that an unfinished backup has saved under this name.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn noted_view(self, name: &str, paging: Paging) -> Result<ManifestView, BackupError> {
        let stored = retry_if_damaged(|| self.manifests.noted_once(name)).await?;
        self.load_pages(stored, paging).await
    }

    /// Lists the backups in this scope, oldest first.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list(self) -> Result<Vec<Listed>, BackupError> {
        self.list_with(Paging::Sparse).await
    }

    /// Lists the backups, oldest first, each with the name of its first object that is not intact.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list_with_faults(self) -> Result<Vec<(Listed, Option<String>)>, BackupError> {
        let listing = self.objects().listing().await?;
        let mut suspects = Vec::new();
        let backups =
            self.visit_eagerly(|manifest, _| suspects.push(listing.suspects(&manifest))).await?;

        // The readable manifests were visited in the same order.
        let mut suspects = suspects.into_iter();
        let mut all = Vec::new();
        for backup in backups {
            let own = backup.manifest.as_ref().ok().and_then(|_| suspects.next());
            let fault = listing.first_fault(own.unwrap_or_default()).await?;
            all.push((backup, fault.map(|(object, _)| object.name())));
        }
        Ok(all)
    }

    /// Exempts a backup from retention.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn hold(self, id: &str) -> Result<(), BackupError> {
        self.view_with(id, Paging::Eager).await?;
        self.dir.mark(&self.markers.hold_path(id)).await
    }

    /// Reads either copy of a backup's manifest, and loads its pages as `paging` says.
    pub(crate) async fn view_with(
        self,
        id: &str,
        paging: Paging,
    ) -> Result<ManifestView, BackupError> {
        let read = |path| async move {
            retry_if_damaged(|| self.manifests.read_once(Path::clone(&path), id)).await
        };
        let entry = async { read(self.manifests.find_entry(id).await?).await };
        let stored = or_second_copy(read(self.manifests.path(id)).await, entry).await?;
        self.load_pages(stored, paging).await
    }

    /// Lists the backups in this scope, oldest first, and reads their pages as `paging` says.
    pub(crate) async fn list_with(self, paging: Paging) -> Result<Vec<Listed>, BackupError> {
        self.visit(paging, |_, _| {}).await
    }

    /// Fails if the manifest of one of `backups` keeps failing. It may be intact, so a decision
    /// that depends on all backups cannot pass over it as over a lost one.
    pub(crate) async fn check_none_failing(self, backups: &[Listed]) -> Result<(), BackupError> {
        for backup in backups {
            if backup.manifest.is_err()
                && let Err(error) = self.view_with(&backup.id, Paging::Lazy).await
                && !error.is_lost()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Calls [`Self::visit`] with all pages loaded.
    pub(crate) async fn visit_eagerly(
        self,
        visitor: impl FnMut(ManifestView, bool),
    ) -> Result<Vec<Listed>, BackupError> {
        self.visit(Paging::Eager, visitor).await
    }

    /// Lists the backups in this scope, oldest first, and passes each readable manifest to
    /// `visitor`, with whether that backup was verified. One manifest is in memory at a time,
    /// unless `visitor` keeps it.
    pub(crate) async fn visit(
        self,
        paging: Paging,
        mut visitor: impl FnMut(ManifestView, bool),
    ) -> Result<Vec<Listed>, BackupError> {
        let mut verified_ids: BTreeSet<String> =
            self.dir.list(Directory::Verified).await?.into_iter().map(|(id, _)| id).collect();
        let catalog = self.manifests.catalog().await?;
        let listed = self.dir.list(Directory::Backups).await?;
        self.add_cataloged(&mut verified_ids, &catalog).await?;

        // Either copy of a manifest makes a backup. An ID begins with the time, so the map is
        // ordered by age.
        let e_tags = listed
            .iter()
            .filter_map(|(name, meta)| Some((name.strip_suffix(".json")?, meta.e_tag.as_deref())));
        let entries = catalog.iter().map(|entry| (entry.id.as_str(), None));
        let e_tags: BTreeMap<&str, Option<&str>> = entries.chain(e_tags).collect();
        let ids: Vec<&str> = e_tags.keys().copied().collect();

        // The newest verified backup is always shown: a superseded one is the only one left if its
        // successor was lost.
        let mut hidden = self.hidden().await?;
        let newest = ids.iter().rfind(|id| verified_ids.contains(**id));
        hidden.extend(self.omit(&catalog, &verified_ids));

        let mut backups = Vec::new();
        for &id in ids.iter().filter(|id| Some(*id) == newest || !hidden.contains(**id)) {
            let verified = verified_ids.contains(id);
            let manifest = match self.listed_manifest(id, e_tags[id], paging).await {
                Ok(manifest) => {
                    let summary = manifest.summary();
                    visitor(manifest, verified);
                    Ok(summary)
                }
                Err(error) if error.is_unreadable() => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            backups.push(Listed { id: id.to_owned(), manifest, verified });
        }
        Ok(backups)
    }

    /// Returns the view of a stored manifest, with its pages loaded as `paging` says.
    pub(crate) async fn load_pages(
        self,
        stored: Manifest,
        paging: Paging,
    ) -> Result<ManifestView, BackupError> {
        let key = stored.lineage.key;
        let mut manifest = ManifestView::of_stored(&stored);
        drop(stored);
        if paging == Paging::Sparse
            && manifest.paged_segments() >= self.manifests.pages.thresholds.sparse_segments
        {
            let index = self.objects().index_for_pages().await?;
            self.manifests
                .pages
                .load_if(&mut manifest, |page| !index.objects().paged.is_intact(page, key))
                .await?;
        } else if paging != Paging::Lazy {
            self.manifests.pages.load_if(&mut manifest, |_| true).await?;
        }
        Ok(manifest)
    }

    /// Returns the view of a listed manifest. The manifest is not requested if the listing's ETag
    /// is that of the cached one.
    async fn listed_manifest(
        self,
        id: &str,
        e_tag: Option<&str>,
        paging: Paging,
    ) -> Result<ManifestView, BackupError> {
        match self.manifests.cache.get(&self.manifests.path(id)).zip(e_tag) {
            // Azure quotes ETags only in headers.
            Some(((cached, manifest), listed))
                if cached.trim_matches('"') == listed.trim_matches('"') =>
            {
                // Many large manifests in a row would hold up the other futures of this task.
                tokio::task::yield_now().await;
                self.load_pages(manifest, paging).await
            }
            _ => self.view_with(id, paging).await,
        }
    }
}
