//! The revisions of a cluster's client list, named `REVISION-BYTES-HASH[.KEY]`.
//!
//! A list starts with its revision and a space. The rest is opaque here: the operator authenticates
//! it, and `kubectl creto restore` verifies it.

use super::DocumentStore;
use crate::{
    BackupError,
    format::{Directory, document::parse_document_name},
};

impl<'a> DocumentStore<'a> {
    /// Stores a client list, unless the bucket has it.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if it has no revision, and [`BackupError::Bucket`].
    pub async fn write_client_list(self, list: &str) -> Result<(), BackupError> {
        let malformed = || BackupError::Settings("the client list has no revision".to_owned());
        let revision = revision(list).ok_or_else(malformed)?;
        let object = self.blobs.describe(list.as_bytes());
        let name = format!("{revision}-{}-{}", object.bytes, object.name());
        for path in self.dir.both_paths(Directory::Clients, &name) {
            if self.blobs.get_at(path.clone(), &object).await.is_err() {
                self.blobs.write_at(path, object, list.to_owned().into()).await?;
            }
        }
        Ok(())
    }

    /// Reads the client list with the highest revision. An older one never stands in for it.
    ///
    /// # Errors
    /// Those of `BlobStore::get`.
    pub async fn client_list(self) -> Result<Option<String>, BackupError> {
        let listed = self.dir.names(Directory::Clients).await?;
        let parsed = listed.iter().filter_map(|name| Some((parse_document_name(name)?, name)));
        let newest = parsed.max_by_key(|((revision, object), _)| {
            (*revision, self.dir.keys().decrypts(object.key))
        });
        let Some(((named_revision, object), name)) = newest else { return Ok(None) };

        let path = self.dir.path_in(Directory::Clients, name);
        let content = self.read(Directory::Clients, name, &object).await?;
        let list = String::from_utf8_lossy(&content).into_owned();
        if revision(&list) != Some(named_revision) {
            let why = "it has another revision than its name".to_owned();
            return Err(BackupError::Damaged { object: self.dir.display_path(&path), why });
        }
        Ok(Some(list))
    }
}

/// Parses the revision at the start of a list.
fn revision(list: &str) -> Option<u64> {
    list.split_once(' ')?.0.parse().ok()
}
