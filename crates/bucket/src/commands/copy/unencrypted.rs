//! Carries the decisions of an unencrypted archive over to a destination with a key.
//!
//! Anybody who can write to a bucket can add an unencrypted cutoff or accepted loss, so a program
//! with a key ignores those. A copy opens its source with the destination's key, and would then
//! bring the expired records back from the trash.
//!
//! 1. A source without any encrypted backup is read as its own programs read it. Its documents are
//!    as trustworthy as its word that it has no other records.
//! 2. Its cutoff is stored under the key, but never beyond the start of a backup that the
//!    destination has already. No unauthenticated document thus gives up a record of that backup.
//!
//! For example, records 1 to 90 have expired in the source. The destination gets the cutoff 90, or
//! 70 if it has backed up the records from 71 on from a node.

use crate::{BackupError, inventory::Inventory, listing::Paging, repository::Repository};
use cretoai_control::archiver::Cutoff;
use std::collections::BTreeSet;

/// Returns the view of `from` that a copy reads, and its inventory (rule 1).
pub(super) async fn open_source(from: &Repository) -> Result<(Repository, Inventory), BackupError> {
    let view = from.with_trash().await?;
    let inventory = Inventory::open_source(&view).await?;
    if view.dir().trusts_unencrypted_documents()
        || inventory.head.lineage.key.is_some()
        || crate::guard!(CopyDistrustsMixedSource, has_encrypted_backup(&view).await?)
    {
        return Ok((view, inventory));
    }

    let view = from.trusting_unencrypted_documents().with_trash().await?;
    let inventory = Inventory::open_source(&view).await?;
    Ok((view, inventory))
}

/// Stores the cutoffs of all chains of an unencrypted `source` under the key of `to` (rule 2).
///
/// The backups of the source must not be in `to` yet, because they may start before the cutoff.
pub(super) async fn encrypt_cutoffs(
    source: &Inventory,
    to: &Repository,
) -> Result<(), BackupError> {
    if !source.repository().dir().trusts_unencrypted_documents() || to.keys().current_id().is_none()
    {
        return Ok(());
    }

    for chain in &source.chains {
        let cutoffs = chain.directory.cutoffs();
        let target = to.of_chain(chain.directory.dir().chain_id()?).with_superseded();
        let stored = cutoffs.all().await?;
        let clusters = BTreeSet::from_iter(stored.into_iter().map(|cutoff| cutoff.cluster));

        for cluster in clusters {
            let Some(cutoff) = cutoffs.newest(&cluster).await? else { continue };
            let Some(cutoff) = clip_to_backups(cutoff, &target).await? else { continue };
            let epoch_ends = cutoffs.kept_epoch_ends().await?;
            target.cutoffs().store(&cutoff, epoch_ends).await?;
        }
    }
    Ok(())
}

async fn has_encrypted_backup(repository: &Repository) -> Result<bool, BackupError> {
    let repository = repository.with_superseded();
    let backups = repository.backups().list_with(Paging::Lazy).await?;
    repository.backups().check_none_failing(&backups).await?;
    Ok(backups.iter().flat_map(|backup| &backup.manifest).any(|summary| summary.key.is_some()))
}

/// Moves `cutoff` back until no backup in `target` has a record that it gives up. Returns `None` if
/// one starts with the ledger.
async fn clip_to_backups(
    cutoff: Cutoff,
    target: &Repository,
) -> Result<Option<Cutoff>, BackupError> {
    let backups = target.backups().list_with(Paging::Lazy).await?;
    target.backups().check_none_failing(&backups).await?;

    let starts =
        backups.into_iter().filter_map(|backup| Some((backup.manifest.ok()?.first, backup.id)));
    let oldest = starts.min();
    let covered =
        oldest.filter(|(first, _)| crate::guard!(CopyClipsCutoff, *first <= cutoff.sequence));
    let Some((_, id)) = covered else { return Ok(Some(cutoff)) };

    let manifest = target.backups().view_with(&id, Paging::Lazy).await?;
    Ok(manifest.start.map(|start| Cutoff {
        sequence: start.sequence,
        chain_hash: start.chain_hash.to_string(),
        ..cutoff
    }))
}
