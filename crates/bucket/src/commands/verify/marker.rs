//! Records that a backup is verified, once all that it stores twice has two intact copies.

use crate::{
    BackupError, commands::repair::replicas::Replicator, dir::is_immutable, repository::Repository,
};
use jiff::Timestamp;

/// Notes that the caller has just replayed a backup itself, unless that was removed meanwhile.
/// [`crate::commands::verify::verify`] does both.
///
/// # Errors
/// The bucket failed, or the manifest is missing or cannot be read.
pub async fn mark_verified(repository: &Repository, id: &str) -> Result<(), BackupError> {
    mark_reread(repository, id, repository.now()).await
}

/// Marks a backup as verified, with all re-reads done that were due up to `cursor`.
pub(crate) async fn mark_reread(
    repository: &Repository,
    id: &str,
    cursor: Timestamp,
) -> Result<(), BackupError> {
    let manifest = repository.backups().view(id).await?;
    Box::pin(Replicator::new(repository).replicate_backup(id, &manifest)).await?;
    write_marker(repository, id, cursor).await
}

/// Marks a copied backup as verified, unless its certificates are gone. Returns whether it did.
///
/// A pruning that began before the manifest arrived may remove certificates that the copy has found
/// in place, because another backup with the same end had them.
pub(crate) async fn mark_copied(repository: &Repository, id: &str) -> Result<bool, BackupError> {
    let cursor = repository.now();
    let manifest = repository.backups().view(id).await?;
    let has_certificates =
        Box::pin(Replicator::new(repository).replicate_backup(id, &manifest)).await?;
    if crate::guard!(CopyRechecksCertificates, !has_certificates) {
        return Ok(false);
    }

    write_marker(repository, id, cursor).await?;
    Ok(true)
}

async fn write_marker(
    repository: &Repository,
    id: &str,
    cursor: Timestamp,
) -> Result<(), BackupError> {
    let content = format!("{cursor}{}", repository.markers().destination_annotation());
    let marker = repository.markers().verified_path(id);
    match repository.dir().write_raw(&marker, content.into()).await {
        // The marker of an earlier verification stays.
        Err(error) if is_immutable(&error) => Ok(()),
        written => written,
    }
}
