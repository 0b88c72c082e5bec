//! Extends Object Locks and recovers deleted objects in versioned S3 buckets. Both cover all that
//! the ledger needs, including the directories of the chains that it continues.

use crate::{
    BackupError,
    format::view::ManifestView,
    inventory::Inventory,
    listing::Paging,
    replay::lineage::{ancestors, read_lineage},
    repository::Repository,
};
use jiff::Timestamp;
use object_store::path::Path;

/// Starts the warning about a refused extension.
pub const LOCK_WARNING: &str = "Object Lock was not extended";

/// Under S3 Object Lock, locks all that the ledger needs for as long as a backup's manifest:
/// its objects, the older records, the cutoff, the client lists and the anchor logs.
pub async fn extend_locks_of(repository: &Repository, id: &str) -> Result<(), String> {
    let Some(s3) = &repository.s3 else { return Ok(()) };
    let permission_warning = |reason| {
        format!(
            "{LOCK_WARNING} on reused objects; allow s3:GetObjectRetention and \
             s3:PutObjectRetention ({reason})"
        )
    };

    let manifest_path = repository.manifests().path(id);
    let Some(retention) = s3.retention(&manifest_path).await.map_err(permission_warning)? else {
        return Ok(());
    };

    let stored = repository.backups().view_with(id, Paging::Eager).await;
    let stored = stored.map_err(|error| format!("{LOCK_WARNING}: {error}"))?;
    let mut own: Vec<_> =
        stored.objects().map(|object| repository.blobs().path(&object.name())).collect();
    own.extend(stored.pages.iter().flat_map(|page| repository.pages().paths(page)));
    s3.extend(own, &retention).await.map_err(permission_warning)?;

    let others = other_paths(repository, id, stored).await;
    let others = others.map_err(|error| format!("{LOCK_WARNING} on older objects: {error}"))?;
    s3.extend(others, &retention).await.map_err(permission_warning)
}

/// Recovers what was deleted from a versioned S3 bucket at or after `since`: this chain's
/// backups and anchor log, and those of the chains that it continues. Returns the number of
/// delete markers that it removed.
///
/// # Errors
/// [`BackupError::Bucket`], and [`BackupError::Settings`] for other stores.
pub async fn undelete(repository: &Repository, since: Timestamp) -> Result<usize, BackupError> {
    let mut removed = undelete_chain(repository, since).await?;
    for (ancestor, _) in ancestors(repository).await? {
        removed += undelete_chain(&repository.of_chain(ancestor), since).await?;
    }
    Ok(removed)
}

/// Returns true if a versioned S3 bucket hides the object at `path` behind a delete marker, so that
/// [`undelete`] would recover it. Other stores do not report that.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn is_deleted(repository: &Repository, path: &Path) -> Result<bool, BackupError> {
    let Some(s3) = &repository.s3 else { return Ok(false) };
    s3.has_delete_marker(path).await.map_err(|reason| {
        BackupError::outage("looking for", repository.dir().display_path(path), reason)
    })
}

/// Returns the paths that the ledger needs beyond the objects of the backup `id`.
async fn other_paths(
    repository: &Repository,
    id: &str,
    manifest: ManifestView,
) -> Result<Vec<Path>, BackupError> {
    let lineage = read_lineage(repository, id, &manifest.lineage).await?;
    let inventory = Inventory::up_to(repository, manifest, lineage, Paging::Eager).await?;

    let mut paths = inventory.other_paths().await?;
    for chain in inventory.chain_ids() {
        paths.extend(repository.of_chain(chain).anchors().paths().await?);
    }
    Ok(paths)
}

/// Removes the delete markers since `since` from one chain's anchor log and directory.
async fn undelete_chain(repository: &Repository, since: Timestamp) -> Result<usize, BackupError> {
    let reason =
        "undelete supports only S3 versions; on Azure and Google, restore soft-deleted objects";
    let s3 = repository.s3.as_ref().ok_or_else(|| BackupError::Settings(reason.to_owned()))?;

    let mut removed = 0;
    for directory in [repository.anchors().directory(), repository.dir().root.clone()] {
        removed += s3.undelete(&directory, since).await.map_err(|reason| {
            BackupError::outage(
                "undeleting",
                repository.dir().display_path(&directory),
                format!("{reason}; this needs s3:ListBucketVersions and s3:DeleteObjectVersion"),
            )
        })?;
    }
    Ok(removed)
}
