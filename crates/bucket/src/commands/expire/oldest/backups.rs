//! Finds the expired records that older backups still name, and the objects that no backup names.

use super::{Candidate, ChainContents, RetentionReason, Survey};
use crate::{
    BackupError,
    commands::gc::unnamed_objects,
    format::{
        manifest::{Summary, is_merged, owner},
        view::ManifestView,
    },
    inventory::Inventory,
    listing::{Listed, Paging},
    replay::forks::has_backup_expired,
    repository::Repository,
};
use std::collections::BTreeMap;

impl Survey<'_> {
    /// Adds the backups that start before the ledger, and the objects that no backup names.
    pub(super) async fn add_backups(
        &mut self,
        directory: &ChainContents,
        inventory: &Inventory,
    ) -> Result<(), BackupError> {
        let repository = &directory.repository;
        let cluster = owner(&inventory.head.cluster);
        let (unnamed, backups) = unnamed_objects(repository).await?;
        let held = repository.markers().held().await?;
        let superseded = repository.backups().hidden().await?;

        // The hold of another backup keeps none that pruning has tried to remove.
        let unpruned = if directory.has_retention_policy {
            RetentionReason::RetentionPolicy
        } else {
            RetentionReason::NotRemoved
        };
        let cutoff = self.cutoff;
        let cutoff_ms = self.cutoff_ms;
        let keeper_of = |id: &String, summary: &Summary| {
            let created_ms = summary.made_at.as_millisecond().unsigned_abs();
            let is_too_young = summary.sequence < cutoff
                && !has_backup_expired(summary.sequence, created_ms, cutoff, cutoff_ms);
            let keeper = match () {
                () if held.contains(id) => RetentionReason::Hold,
                () if owner(&summary.cluster) != cluster => RetentionReason::OtherCluster,
                () if is_merged(&summary.cluster) && !is_too_young => unpruned,
                () => RetentionReason::Backup,
            };
            let is_ours =
                keeper != RetentionReason::OtherCluster || repository.keys().decrypts(summary.key);
            (is_ours && summary.first < inventory.first()).then_some(keeper)
        };

        let mut oldest = BTreeMap::new();
        for Listed { id, manifest, .. } in &backups {
            let Ok(summary) = manifest else { continue };
            let Some(keeper) = keeper_of(id, summary) else { continue };
            let own = (summary.first, id);
            oldest.entry(keeper).and_modify(|other| *other = own.min(*other)).or_insert(own);
        }
        for (keeper, (_, id)) in oldest {
            if let Some(manifest) = manifest(repository, id).await? {
                self.add_backup(repository, id, &manifest, keeper).await?;
            }
        }

        // There may be thousands, so the search ends with the first one that pruning should have
        // removed, or that has no expired records. The archiver prunes no scheduled backup.
        for id in &superseded {
            let Some(manifest) = manifest(repository, id).await? else { continue };
            let summary = manifest.summary();
            if repository.keys().decrypts(summary.key) && summary.first >= inventory.first() {
                break;
            }
            let Some(keeper) = keeper_of(id, &summary) else { continue };
            let keeper = if directory.has_retention_policy { unpruned } else { keeper };
            self.add_backup(repository, id, &manifest, keeper).await?;
            if keeper == unpruned {
                break;
            }
        }

        // Superseded backups name the objects that would seem to have no name.
        if superseded.is_empty() && !unnamed.is_empty() {
            let listing = repository.objects().listing().await?;
            for object in unnamed.iter().filter(|object| repository.keys().decrypts(object.key)) {
                if let Some(orphan) = Candidate::of_object(repository, &listing, object, unpruned) {
                    self.add_stored(repository, &orphan).await?;
                }
            }
        }
        Ok(())
    }

    /// Adds the first record of a backup. If its time cannot be read, that of the backup counts.
    async fn add_backup(
        &mut self,
        directory: &Repository,
        id: &str,
        manifest: &ManifestView,
        keeper: RetentionReason,
    ) -> Result<(), BackupError> {
        let first = match directory.pages().segment_at(manifest, manifest.first()).await {
            Err(error) if error.is_unreadable() => None,
            first => first?,
        };
        let Some(first) = first else { return Ok(()) };

        let times = self.times_of(directory, &first.object).await?;
        let created_ms = manifest.made_at.as_millisecond().unsigned_abs();
        self.add(
            times.map_or(created_ms, |times| *times.start()),
            keeper,
            &directory.manifests().path(id),
        );
        Ok(())
    }
}

/// Returns the manifest of a backup, unless it cannot be read.
async fn manifest(directory: &Repository, id: &str) -> Result<Option<ManifestView>, BackupError> {
    match directory.backups().view_with(id, Paging::Lazy).await {
        Err(error) if error.is_unreadable() => Ok(None),
        manifest => manifest.map(Some),
    }
}
