//! Derives the state of each backup from its markers and its entry in the catalog.

use super::{Backups, Listed};
use crate::{BackupError, format::Directory, stores::CatalogEntry};
use cretoai_archive_rules::backup::{BackupState, Markers};
use std::collections::BTreeSet;

impl<'a> Backups<'a> {
    /// Returns the IDs of the verified backups of which only the marker is left.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn markers_without_manifest(self) -> Result<BTreeSet<String>, BackupError> {
        let mut ids = self.dir.names(Directory::Verified).await?;
        for (name, _) in self.dir.list(Directory::Backups).await? {
            ids.remove(name.trim_end_matches(".json"));
        }

        if !ids.is_empty() {
            for entry in self.manifests.catalog().await? {
                ids.remove(&entry.id);
            }
        }
        Ok(ids)
    }

    /// Adds the backups whose catalog entries stand in for a lost marker to the `verified` ones.
    pub(crate) async fn add_cataloged(
        self,
        verified: &mut BTreeSet<String>,
        catalog: &[CatalogEntry],
    ) -> Result<(), BackupError> {
        let unmarked = Vec::from_iter(catalog.iter().filter(|entry| !verified.contains(&entry.id)));
        let damaged =
            if unmarked.is_empty() { BTreeSet::new() } else { self.markers.damaged().await? };

        for CatalogEntry { id, .. } in unmarked {
            let markers =
                Markers { verified: false, cataloged: true, damaged: damaged.contains(id) };
            if BackupState::of(markers) == BackupState::Verified {
                verified.insert(id.clone());
            }
        }
        Ok(())
    }

    /// Returns those of `backups` whose state [counts](BackupState::counts), each with that state.
    /// The damaged ones come first, and then the verified ones, both oldest first. If all are
    /// verified, it sends no request.
    pub(crate) async fn counted(
        self,
        backups: &[Listed],
    ) -> Result<Vec<(Listed, BackupState)>, BackupError> {
        let mut damaged = BTreeSet::new();
        if crate::guard!(DamagedBackupCounts, backups.iter().any(|backup| !backup.verified)) {
            damaged = self.markers.damaged().await?;
        }
        let mut catalog = Vec::new();
        if backups.iter().any(|backup| !backup.verified && damaged.contains(&backup.id)) {
            catalog = self.manifests.catalog().await?;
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

    /// Returns true if one of `backups` was found damaged, and has not been verified since.
    pub(crate) async fn has_damaged(self, backups: &[Listed]) -> Result<bool, BackupError> {
        let counted = self.counted(backups).await?;
        Ok(counted.iter().any(|(_, state)| *state != BackupState::Verified))
    }
}
