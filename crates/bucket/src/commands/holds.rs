//! Records in the bucket which backups are held by an annotation of their CretoBackup.
//!
//! `prune`, `discard` and `delete` run from a shell, often after the archiver has stopped. They do
//! not see the annotations, so the programs that do see them write a marker for each. A marker can
//! only keep more, so it needs no key. Each has the tag of its cluster, because several clusters
//! may share a directory.

use crate::{
    BackupError,
    commands::trash::ChainDecoder,
    format::{Directory, manifest::owner_tag},
    repository::Repository,
};
use cretoai_trash::release_annotated_hold;
use std::collections::BTreeSet;

/// Returns the IDs of the backups that any cluster holds by an annotation.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn annotated_holds(repository: &Repository) -> Result<BTreeSet<String>, BackupError> {
    let names = repository.dir().names(Directory::Annotated).await?;
    Ok(names.iter().filter_map(|name| Some(name.split_once('.')?.1.to_owned())).collect())
}

/// Returns true if `cretoai-backup hold` has held this backup. Its annotation does not count.
///
/// # Errors
/// [`BackupError::Bucket`].
#[doc(hidden)]
pub async fn is_held_by_command(repository: &Repository, id: &str) -> Result<bool, BackupError> {
    Ok(repository.dir().names(Directory::Held).await?.contains(id))
}

/// Notes that `cluster` holds the backups `ids` by annotations. If that list `is_complete`, the
/// cluster's other markers are removed.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn note_annotated_holds(
    repository: &Repository,
    cluster: &str,
    ids: &[String],
    is_complete: bool,
) -> Result<(), BackupError> {
    let tag = owner_tag(cluster);
    let stored = repository.dir().names(Directory::Annotated).await?;
    let ids = ids.iter().filter(|id| !id.is_empty());
    let desired = BTreeSet::from_iter(ids.map(|id| format!("{tag}.{id}")));

    for name in &desired - &stored {
        repository.dir().mark(&repository.dir().path_in(Directory::Annotated, &name)).await?;
    }
    for name in &stored - &desired {
        if is_complete && name.starts_with(&tag) {
            warn_on_failure(release_annotated_hold(&ChainDecoder::new(repository), &name).await);
        }
    }
    Ok(())
}

/// Removes the markers of a backup's annotation, because a person has released that backup.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn forget_annotated_hold(repository: &Repository, id: &str) -> Result<(), BackupError> {
    for name in repository.dir().names(Directory::Annotated).await? {
        if name.split_once('.').is_some_and(|(_, held)| held == id) {
            release_annotated_hold(&ChainDecoder::new(repository), &name).await?;
        }
    }
    Ok(())
}

/// A bucket that refuses deletes must not stop the archiver or a backup, so a failure only warns.
fn warn_on_failure(removed: Result<(), BackupError>) {
    if let Err(error) = removed {
        tracing::warn!(%error, "an outdated marker stays, and the trash still obeys it");
    }
}
