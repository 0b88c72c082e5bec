//! Lets a test take the place of the callers of [`cretoai_trash`].

use crate::{BackupError, manifest::Object, repository::Repository};
use cretoai_trash::{Settings, Store};
use object_store::path::Path;

impl Repository {
    /// Asks for the removal of any object.
    pub async fn request_removal(&self, path: &Path) -> Result<(), BackupError> {
        self.remove(path).await
    }

    /// Asks for a write of any bytes.
    pub async fn request_write(&self, path: &Path, bytes: Vec<u8>) -> Result<(), BackupError> {
        if crate::guard!(WriteKeepsIntact) {
            return self.write_raw(path, bytes).await;
        }
        let (store, key) = self.locate(path);
        store.put(&key, bytes.into()).await
    }

    /// Asks to delete any object for good, and then all entries of its chain that are due. Unlike
    /// [`Self::empty_trash`], it takes nothing back first.
    pub async fn request_purge(&self, path: &Path) -> Result<(), BackupError> {
        let (store, key) = self.locate(path);
        let mut purge = store.purge(Settings::default()).await?;
        for key in [key].into_iter().chain(purge.due()) {
            purge.delete(&key).await?;
        }
        Ok(())
    }

    /// Deletes an object without the trash, as a lifecycle rule would.
    pub async fn lose_object(&self, name: &str) -> Result<(), BackupError> {
        Object::parse_name(name).iter().for_each(|object| self.forget(object));
        self.lose(&self.object(name)).await
    }

    pub(super) async fn lose(&self, path: &Path) -> Result<(), BackupError> {
        let (store, key) = self.locate(path);
        store.delete(&key).await
    }
}
