//! Repairs the second copies in all directories that supply records to a ledger.

use super::replicas::{BadCopy, Rewrite};
use crate::{
    BackupError,
    commands::repair::replicas::Replicator,
    format::Directory,
    inventory::{Chain, Inventory, candidates::SourceBackup, stored_tails::if_allowed},
};
use std::sync::Arc;

/// Reads both copies of all that is stored twice, in the chain's directory and in those of the
/// ancestors that supply records. Returns the bad copies, after it has rewritten some of them.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn bad_copies(
    inventory: &Inventory,
    rewrite: Rewrite,
) -> Result<Vec<BadCopy>, BackupError> {
    let mut bad = Vec::new();
    for (depth, chain) in inventory.chains.iter().enumerate() {
        let supplies = |backup: &SourceBackup| Arc::ptr_eq(&backup.directory, &chain.directory);
        if depth == 0 || inventory.older.iter().any(supplies) {
            bad.extend(Box::pin(Replicator::new(&chain.directory).bad_copies(rewrite)).await?);
        }
    }
    Ok(bad)
}

/// Gives the pages, older manifests, certificates, markers and documents that the ledger needs
/// two intact copies. A verification does that for its own backup. Tails are also copied to
/// the current key.
///
/// # Errors
/// The bucket failed, or refuses writes.
pub async fn replicate(inventory: &Inventory) -> Result<(), BackupError> {
    inventory.repository().orders().invalidate_stored();
    inventory.repository().orders().store().await?;

    Replicator::new(inventory.repository())
        .replicate_metadata([Directory::Inventory, Directory::Identity])
        .await?;
    inventory.repository().pages().store(&inventory.head, true).await?;

    for SourceBackup { directory, id } in &inventory.older {
        match directory.backups().view_with(id, inventory.paging).await {
            // Pruning has removed it, because a newer backup contains it.
            Err(BackupError::Missing(_)) => {}
            Err(error) => return Err(error),
            Ok(manifest) => {
                directory.pages().store(&manifest, true).await?;
                Replicator::new(directory).replicate_backup(id, &manifest).await?;
            }
        }
    }

    Box::pin(reencrypt_tails(inventory)).await
}

/// Copies the tails of all chains to the current key.
pub(crate) async fn reencrypt_tails(inventory: &Inventory) -> Result<(), BackupError> {
    for (depth, Chain { directory, end }) in inventory.chains.iter().enumerate() {
        if_allowed(directory.tails().reencrypt(*end).await, depth)?;
    }
    Ok(())
}
