//! Publishes, lists and removes backups. A backup exists while either copy of its manifest does.

use super::{
    Listed, Paging, Repository, Stored,
    io::{or_replica, whole},
    superseded,
    trash::DELETED,
};
use crate::{BackupError, manifest::Manifest, view::ManifestView};
use bytes::Bytes;

use jiff::Timestamp;
use object_store::{GetOptions, path::Path};
use std::collections::{BTreeMap, BTreeSet};

/// The most that a manifest may have.
pub(super) const MAX_MANIFEST: u64 = 256 << 20;

impl Repository {
    pub(crate) fn manifest_path(&self, id: &str) -> Path {
        self.root.clone().join("backups").join(format!("{id}.json"))
    }

    /// Writes the manifest, with which the backup exists. Returns its id.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and those of [`Self::manifest`].
    pub(crate) async fn publish_view(
        &self,
        manifest: &ManifestView,
    ) -> Result<String, BackupError> {
        let manifest = Box::pin(self.paginate(manifest)).await?;
        let (id, encoded) = (manifest.id(), Bytes::from(manifest.encode()));
        if encoded.len() as u64 > MAX_MANIFEST {
            return Err(BackupError::Settings(format!(
                "a manifest of version {} cannot name {} objects; raise the chain to protocol 3",
                manifest.version,
                manifest.segments.len()
            )));
        }
        self.write_bytes(&self.manifest_path(&id), encoded).await?;
        Ok(id)
    }

    /// The time at which a manifest was written, by the bucket's clock.
    pub async fn published_at(&self, id: &str) -> Result<Timestamp, BackupError> {
        Ok(Timestamp::from_second(self.stat_manifest(id).await?.modified).unwrap_or_default())
    }

    /// Asks the bucket about a manifest, or about its catalog entry if the manifest is lost.
    pub(crate) async fn stat_manifest(&self, id: &str) -> Result<Stored, BackupError> {
        let head = |path: Path| async move {
            let found = self.get_object(&path, GetOptions::new().with_head(true)).await;
            found.map(|found| found.meta).map_err(|error| self.failed("reading", &path, &error))
        };
        let entry = async { head(self.find_entry(id).await?).await };
        let found = or_replica(head(self.manifest_path(id)).await, entry).await?;
        Ok(Stored::from(&found))
    }

    /// The manifest of a backup, with the segments of its pages before its own.
    ///
    /// # Errors
    /// [`BackupError::Missing`], [`BackupError::Damaged`] or [`BackupError::Bucket`].
    pub async fn manifest(&self, id: &str) -> Result<Manifest, BackupError> {
        let view = self.view_with(id, Paging::Eager).await?;
        Ok(view.to_manifest(view.segments().copied().collect()))
    }

    /// Writes a manifest that has all its segments, and returns the backup's ID.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and those of [`Self::manifest`].
    pub async fn publish(&self, manifest: &Manifest) -> Result<String, BackupError> {
        self.publish_view(&manifest.to_view()).await
    }

    /// Returns the [sparse](Paging::Sparse) view of a backup's manifest.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn view(&self, id: &str) -> Result<ManifestView, BackupError> {
        self.view_with(id, Paging::Sparse).await
    }

    pub(crate) async fn view_with(
        &self,
        id: &str,
        paging: Paging,
    ) -> Result<ManifestView, BackupError> {
        let read = |path| async move { whole(|| self.manifest_once(Path::clone(&path), id)).await };
        let entry = async { read(self.find_entry(id).await?).await };
        self.load_pages(or_replica(read(self.manifest_path(id)).await, entry).await?, paging).await
    }

    /// Returns a manifest as it is stored, from either copy.
    pub(crate) async fn manifest_bytes(&self, id: &str) -> Result<Bytes, BackupError> {
        let entry = async { self.manifest_bytes_at(&self.find_entry(id).await?, id).await };
        or_replica(self.manifest_bytes_at(&self.manifest_path(id), id).await, entry).await
    }

    pub(super) async fn manifest_bytes_at(
        &self,
        path: &Path,
        id: &str,
    ) -> Result<Bytes, BackupError> {
        let bytes = self.read(path, MAX_MANIFEST).await?;
        let checked = Manifest::check_id(id, &bytes);
        checked.map_err(|why| BackupError::Damaged { object: self.shown(path), why })?;
        Ok(bytes)
    }

    async fn manifest_once(&self, path: Path, id: &str) -> Result<Manifest, BackupError> {
        let cached = self.caches.manifests.get(&path);
        let known = cached.as_ref().map(|(e_tag, _)| e_tag.clone());
        let Some((bytes, e_tag)) = self.read_if_changed(&path, MAX_MANIFEST, known).await? else {
            let unchanged = cached.map(|(_, manifest)| manifest);
            return unchanged.ok_or_else(|| self.unexpected_not_modified(&path));
        };
        let manifest = self.decoded(&path, id, &bytes)?;
        if let Some(e_tag) = e_tag.filter(|_| self.keeps_manifests) {
            self.caches.manifests.insert(path, e_tag, &manifest);
        }
        Ok(manifest)
    }

    /// As [`Self::view_with`], without a request if the listing's ETag is that of the cached one.
    async fn listed_manifest(
        &self,
        id: &str,
        e_tag: Option<&str>,
        paging: Paging,
    ) -> Result<ManifestView, BackupError> {
        match self.caches.manifests.get(&self.manifest_path(id)).zip(e_tag) {
            // Azure quotes ETags only in headers.
            Some(((known, manifest), listed))
                if known.trim_matches('"') == listed.trim_matches('"') =>
            {
                // Many large manifests in a row would hold up the other futures of this task.
                tokio::task::yield_now().await;
                self.load_pages(manifest, paging).await
            }
            _ => self.view_with(id, paging).await,
        }
    }

    /// The manifest of the backup `id` of this chain, as it was read from `path`.
    pub(super) fn decoded(
        &self,
        path: &Path,
        id: &str,
        bytes: &[u8],
    ) -> Result<Manifest, BackupError> {
        let damaged = |why| BackupError::Damaged { object: self.shown(path), why };
        let manifest = Manifest::read(id, bytes).map_err(damaged)?;
        let chain = manifest.chain_id.to_string();
        if !self.is_of_chain(&chain) {
            return Err(damaged(format!("it is of chain {chain}")));
        }
        Ok(manifest)
    }

    /// All backups, the oldest first.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn backups(&self) -> Result<Vec<Listed>, BackupError> {
        self.backups_with(Paging::Sparse).await
    }

    pub(crate) async fn backups_with(&self, paging: Paging) -> Result<Vec<Listed>, BackupError> {
        self.visit_manifests(paging, |_, _| {}).await
    }

    /// Fails if the manifest of one of `backups` keeps failing. It may be intact, so a decision
    /// that depends on all backups cannot pass over it as over a lost one.
    pub(crate) async fn check_none_failing(&self, backups: &[Listed]) -> Result<(), BackupError> {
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

    /// All backups, oldest first, each with the name of its first object that is not intact.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn inventory(&self) -> Result<Vec<(Listed, Option<String>)>, BackupError> {
        let (listing, mut suspects) = (self.listing().await?, Vec::new());
        let backups =
            self.look_through(|manifest, _| suspects.push(listing.suspects(&manifest))).await?;
        // The readable manifests were visited in the same order.
        let (mut suspects, mut all) = (suspects.into_iter(), Vec::new());
        for backup in backups {
            let own = backup.manifest.as_ref().ok().and_then(|_| suspects.next());
            let fault = listing.first_fault(own.unwrap_or_default()).await?;
            all.push((backup, fault.map(|(object, _)| object.name())));
        }
        Ok(all)
    }

    /// Like [`Self::backups`], and gives each manifest to `look`, with whether that backup was
    /// verified. There is one in memory at a time, unless `look` keeps it.
    pub(crate) async fn look_through(
        &self,
        look: impl FnMut(ManifestView, bool),
    ) -> Result<Vec<Listed>, BackupError> {
        self.visit_manifests(Paging::Eager, look).await
    }

    pub(crate) async fn visit_manifests(
        &self,
        paging: Paging,
        mut look: impl FnMut(ManifestView, bool),
    ) -> Result<Vec<Listed>, BackupError> {
        let mut marks: BTreeSet<String> =
            self.list("verified").await?.into_iter().map(|(id, _)| id).collect();
        let (catalog, listed) = (self.catalog().await?, self.list("backups").await?);
        self.add_cataloged(&mut marks, &catalog).await?;
        // An id begins with the time.
        let e_tags = listed.iter().filter_map(|(name, found)| {
            Some((name.strip_suffix(".json")?, found.e_tag.as_deref()))
        });
        let entries = catalog.iter().map(|entry| (entry.id.as_str(), None));
        let e_tags: BTreeMap<&str, Option<&str>> = entries.chain(e_tags).collect();
        let ids: Vec<&str> = e_tags.keys().copied().collect();
        let mut backups = Vec::new();
        // A superseded backup is the only one left if its successor was lost.
        let (mut hidden, newest) =
            (self.hidden().await?, ids.iter().rfind(|id| marks.contains(**id)));
        hidden.extend(self.omit(&catalog, &marks));
        for &id in ids.iter().filter(|id| Some(*id) == newest || !hidden.contains(**id)) {
            let verified = marks.contains(id);
            let manifest = match self.listed_manifest(id, e_tags[id], paging).await {
                Ok(manifest) => {
                    let summary = manifest.summary();
                    look(manifest, verified);
                    Ok(summary)
                }
                Err(error) if error.is_unreadable() => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            backups.push(Listed { id: id.to_owned(), manifest, verified });
        }
        Ok(backups)
    }

    /// Deletes a backup on purpose, so that only `undelete` brings it back from the trash. Its
    /// objects stay.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn withdraw(&self, id: &str) -> Result<(), BackupError> {
        self.overwrite(&self.path_in(DELETED, id), self.now().to_string().into()).await?;
        let removed = self.remove_backup(id, true).await;
        if removed.is_err()
            && let Err(error) = self.remove(&self.path_in(DELETED, id)).await
        {
            tracing::debug!(%error, "the marker of a failed delete stays");
        }
        removed
    }

    /// Moves a backup to the trash: its entry and its marker go first, so that an interrupted call
    /// does not look like a lost manifest. A copy that cannot be read cannot be moved, so it is
    /// rewritten from the other one. If both are unreadable, only `is_ordered` gives them up.
    pub(crate) async fn remove_backup(
        &self,
        id: &str,
        is_ordered: bool,
    ) -> Result<(), BackupError> {
        let intact = match self.manifest_bytes(id).await {
            Err(error) if error.is_unreadable() => None,
            bytes => Some(bytes?),
        };
        let entries = self.catalog().await?.into_iter().filter(|entry| entry.id == id);
        let mut paths = Vec::from_iter(entries.map(|entry| entry.path));
        paths.extend([self.verified_path(id), self.manifest_path(id)]);
        for path in paths {
            match (self.remove(&path).await, &intact) {
                (Err(error), Some(bytes)) if error.is_unreadable() => {
                    self.write_bytes(&path, bytes.clone()).await?;
                    self.remove(&path).await?;
                }
                (Err(error), None) if error.is_unreadable() && is_ordered => {
                    self.discard(path.as_ref()).await?
                }
                (removed, _) => removed?,
            }
        }
        self.remove(&self.path_in(superseded::DIRECTORY, id)).await?;
        self.remove(&self.damaged_path(id)).await
    }
}
