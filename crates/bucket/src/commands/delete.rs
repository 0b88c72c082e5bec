//! Moves one backup to the trash, and leaves its objects.

use crate::{BackupError, commands::trash::discard, format::Directory, repository::Repository};
use cretoai_trash::Consent;

/// Deletes a backup on purpose, so that only `undelete` brings it back from the trash. Its
/// objects stay.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn delete_backup(repository: &Repository, id: &str) -> Result<(), BackupError> {
    let marker = repository.dir().path_in(Directory::Deleted, id);
    repository.dir().overwrite(&marker, repository.now().to_string().into()).await?;

    let removed = remove_backup(repository, id, true).await;
    if removed.is_err()
        && let Err(error) = repository.dir().remove(&marker).await
    {
        tracing::debug!(%error, "the marker of a failed delete stays");
    }
    removed
}

/// Moves a backup to the trash. Its catalog entry and its `verified` marker go first, so that an
/// interrupted call does not look like a lost manifest.
///
/// A copy of the manifest that cannot be read cannot be moved, so it is rewritten from the other
/// one. If both are unreadable, they are discarded only if a person has ordered the delete.
pub(crate) async fn remove_backup(
    repository: &Repository,
    id: &str,
    is_ordered: bool,
) -> Result<(), BackupError> {
    let intact = match repository.manifests().read_bytes(id).await {
        Err(error) if error.is_unreadable() => None,
        bytes => Some(bytes?),
    };

    let entries =
        repository.manifests().catalog().await?.into_iter().filter(|entry| entry.id == id);
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path));
    paths.extend([repository.markers().verified_path(id), repository.manifests().path(id)]);

    for path in paths {
        match (repository.dir().remove(&path).await, &intact) {
            (Err(error), Some(bytes)) if error.is_unreadable() => {
                repository.dir().write_bytes(&path, bytes.clone()).await?;
                repository.dir().remove(&path).await?;
            }
            (Err(error), None) if error.is_unreadable() && is_ordered => {
                discard(repository, path.as_ref(), &Consent::default()).await?
            }
            (removed, _) => removed?,
        }
    }

    repository.dir().remove(&repository.dir().path_in(Directory::Superseded, id)).await?;
    repository.dir().remove(&repository.markers().damaged_path(id)).await
}
