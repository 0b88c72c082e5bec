//! The markers of verified, damaged and held backups.

use super::{ChainStore, Listed, Paging, Repository, catalog::CatalogEntry, io::is_immutable};
use crate::{BackupError, view::ManifestView};
use cretoai_archive_rules::backup::{BackupState, Markers};
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::path::Path;
use std::collections::BTreeSet;

/// What the marker of a verified backup says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verification {
    /// The time up to which all re-reads are done.
    pub(crate) cursor: Timestamp,
    /// Whether its objects were read at another destination, from which a tool has copied them.
    pub(crate) is_foreign: bool,
}

impl Repository {
    pub(super) fn verified_path(&self, id: &str) -> Path {
        self.root.clone().join("verified").join(id)
    }

    pub(super) fn damaged_path(&self, id: &str) -> Path {
        self.root.clone().join("damaged").join(id)
    }

    fn hold_path(&self, id: &str) -> Path {
        self.root.clone().join(cretoai_trash::HELD).join(id)
    }

    pub(crate) async fn mark(&self, path: &Path) -> Result<(), BackupError> {
        self.write_raw(path, self.now().to_string().into()).await
    }

    /// Notes that the caller has just replayed a backup itself, unless that was removed meanwhile.
    /// [`crate::verify::verify`] does both.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn mark_verified(&self, id: &str) -> Result<(), BackupError> {
        self.mark_reread(id, self.now()).await
    }

    /// Marks a backup as verified, with all re-reads done that were due up to `cursor`.
    pub(crate) async fn mark_reread(&self, id: &str, cursor: Timestamp) -> Result<(), BackupError> {
        Box::pin(self.replicate_backup(id, &self.view(id).await?)).await?;
        let content = format!("{cursor}{}", self.destination_annotation());
        match self.write_raw(&self.verified_path(id), content.into()).await {
            // The marker of an earlier verification stays.
            Err(error) if is_immutable(&error) => Ok(()),
            written => written,
        }
    }

    /// The cursor of a verified backup, unless its marker is missing or unreadable.
    pub async fn reread_cursor(&self, id: &str) -> Result<Option<Timestamp>, BackupError> {
        Ok(self.verification(id).await?.map(|verification| verification.cursor))
    }

    /// Reads the marker of a verified backup, unless it is missing or unreadable.
    pub(crate) async fn verification(&self, id: &str) -> Result<Option<Verification>, BackupError> {
        let bytes = match self.read(&self.verified_path(id), 64).await {
            Err(error) if error.is_unreadable() => return Ok(None),
            bytes => bytes?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let is_foreign = text.ends_with(']') && !text.ends_with(&self.destination_annotation());
        Ok(text.parse().ok().map(|cursor| Verification { cursor, is_foreign }))
    }

    /// Names this destination as an annotation of a timestamp (RFC 9557), which parsers skip.
    fn destination_annotation(&self) -> String {
        format!("[at={:.16}]", Hash::of_bytes(self.location().as_bytes()).to_string())
    }

    /// Records that a backup does not verify, because an object is lost or damaged.
    pub(crate) async fn mark_damaged(&self, id: &str) -> Result<(), BackupError> {
        // Without this mark, the next backup would trust what an older one shares with this one.
        let written = self.mark(&self.damaged_path(id)).await;
        self.remove(&self.verified_path(id)).await.and(written)
    }

    fn incomplete_path(&self) -> Path {
        self.path_in("incomplete", "newest")
    }

    /// Whether an inventory has found a bad object in this backup, or in a later one.
    pub(super) async fn is_incomplete(&self, manifest: &ManifestView) -> Result<bool, BackupError> {
        let time: Option<Timestamp> = match self.read(&self.incomplete_path(), 64).await {
            Err(BackupError::Missing(_)) => return Ok(false),
            Err(error) if error.is_unreadable() => None,
            text => String::from_utf8_lossy(&text?).parse().ok(),
        };
        if let Some(time) = time {
            return Ok(time >= manifest.made_at);
        }
        // The marker is damaged, but was written after the time that it had.
        let (listed, made_at) = (self.list("incomplete").await?, manifest.made_at.as_second());
        Ok(listed.iter().any(|(_, found)| found.last_modified.timestamp() >= made_at))
    }

    /// Keeps other programs from assuming that a large backup is intact. A missing object has no
    /// mark of its own. Without this one, the next verification fails, and the backup after it lists.
    pub(crate) async fn mark_incomplete(&self, manifest: &ManifestView) -> Result<(), BackupError> {
        let is_local = self.caches.damage().is_local;
        if !is_local
            && manifest.paged_segments() >= self.thresholds.sparse_segments
            && !self.is_incomplete(manifest).await?
        {
            self.overwrite(&self.incomplete_path(), manifest.made_at.to_string().into()).await?;
        }
        Ok(())
    }

    /// Adds the backups whose catalog entries stand in for a lost marker to the `verified` ones.
    pub(super) async fn add_cataloged(
        &self,
        verified: &mut BTreeSet<String>,
        catalog: &[CatalogEntry],
    ) -> Result<(), BackupError> {
        let unmarked = Vec::from_iter(catalog.iter().filter(|entry| !verified.contains(&entry.id)));
        let damaged = if unmarked.is_empty() { BTreeSet::new() } else { self.damaged().await? };
        for CatalogEntry { id, .. } in unmarked {
            let markers =
                Markers { verified: false, cataloged: true, damaged: damaged.contains(id) };
            if BackupState::of(markers) == BackupState::Verified {
                verified.insert(id.clone());
            }
        }
        Ok(())
    }

    /// Returns those of `backups` that count, each with its state. The damaged ones come first, and
    /// then the verified ones, both oldest first. If all are verified, it sends no request.
    pub(crate) async fn counted(
        &self,
        backups: &[Listed],
    ) -> Result<Vec<(Listed, BackupState)>, BackupError> {
        let (mut damaged, mut catalog) = (BTreeSet::new(), Vec::new());
        if crate::guard!(DamagedBackupCounts, backups.iter().any(|backup| !backup.verified)) {
            damaged = self.damaged().await?;
        }
        if backups.iter().any(|backup| !backup.verified && damaged.contains(&backup.id)) {
            catalog = self.catalog().await?;
        }
        let with_state = |backup: &Listed| {
            let cataloged = catalog.iter().any(|entry| entry.id == backup.id);
            let damaged = damaged.contains(&backup.id);
            let state = BackupState::of(Markers { verified: backup.verified, cataloged, damaged });
            state.counts().then(|| (backup.clone(), state))
        };
        let mut counted: Vec<_> = backups.iter().filter_map(with_state).collect();
        counted.sort_by_key(|(_, state)| *state == BackupState::Verified);
        Ok(counted)
    }

    /// Whether one of `backups` was found damaged, and has not been verified since.
    pub(crate) async fn has_damaged(&self, backups: &[Listed]) -> Result<bool, BackupError> {
        Ok(self.counted(backups).await?.iter().any(|(_, state)| *state != BackupState::Verified))
    }

    /// The IDs of the backups that a verification has ever found damaged.
    async fn damaged(&self) -> Result<BTreeSet<String>, BackupError> {
        Ok(self.list("damaged").await?.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns the IDs of the verified backups of which only the marker is left.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn markers_without_manifest(&self) -> Result<BTreeSet<String>, BackupError> {
        let mut ids = self.names("verified").await?;
        for (name, _) in self.list("backups").await? {
            ids.remove(name.trim_end_matches(".json"));
        }
        if !ids.is_empty() {
            for entry in self.catalog().await? {
                ids.remove(&entry.id);
            }
        }
        Ok(ids)
    }

    /// Exempts a backup from retention.
    ///
    /// # Errors
    /// Those of [`Self::manifest`].
    pub async fn hold(&self, id: &str) -> Result<(), BackupError> {
        self.view_with(id, Paging::Eager).await?;
        self.mark(&self.hold_path(id)).await
    }

    /// The IDs of the backups that are exempt from retention, by a command or by an annotation.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn held(&self) -> Result<BTreeSet<String>, BackupError> {
        cretoai_trash::holds(&ChainStore::new(self)).await
    }
}
