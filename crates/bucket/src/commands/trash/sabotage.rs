//! Lets a test take the place of the callers of [`cretoai_trash`].

use super::ChainDecoder;
use crate::{BackupError, format::manifest::Object, repository::Repository};
use cretoai_trash::{Settings, Store};
use object_store::path::Path;

/// Asks for the removal of any object.
pub async fn request_removal(repository: &Repository, path: &Path) -> Result<(), BackupError> {
    repository.dir().remove(path).await
}

/// Asks for a write of any bytes.
pub async fn request_write(
    repository: &Repository,
    path: &Path,
    bytes: Vec<u8>,
) -> Result<(), BackupError> {
    if crate::guard!(WriteKeepsIntact) {
        return repository.dir().write_raw(path, bytes).await;
    }
    let (store, key) = ChainDecoder::locate(repository, path);
    store.put(&key, bytes.into()).await
}

/// Asks to delete any object for good, and then all entries of its chain that are due. Unlike
/// [`super::empty_trash`], it takes nothing back first.
pub async fn request_purge(repository: &Repository, path: &Path) -> Result<(), BackupError> {
    let (store, key) = ChainDecoder::locate(repository, path);
    let mut purge = store.purge(Settings::default()).await?;
    for key in [key].into_iter().chain(purge.due()) {
        purge.delete(&key).await?;
    }
    Ok(())
}

/// Deletes an object without the trash, as a lifecycle rule would.
pub async fn lose_object(repository: &Repository, name: &str) -> Result<(), BackupError> {
    Object::parse_name(name).iter().for_each(|object| repository.indexes().forget(object));
    repository.dir().lose(&repository.blobs().path(name)).await
}
