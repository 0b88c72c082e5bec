//! Small JSON documents that only a holder of the backup key can write, named
//! `NUMBER-BYTES-HASH[.KEY]`.

use super::BlobStore;
use crate::{
    BackupError,
    dir::{ChainDir, or_second_copy},
    format::{DOCUMENTS, Directory, document::parse_document_name, manifest::Object},
};
use bytes::Bytes;
use object_store::path::Path;
use serde::{Serialize, de::DeserializeOwned};
use std::cmp::Reverse;
use tracing::warn;

/// Reads and writes documents.
#[derive(Clone, Copy)]
pub struct DocumentStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) blobs: BlobStore<'a>,
}

impl<'a> DocumentStore<'a> {
    /// Lists the documents of a directory that the key ring can authenticate, highest number first.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list(self, directory: Directory) -> Result<Vec<(String, Object)>, BackupError> {
        let listed = self.dir.names(directory).await?.into_iter();
        let mut names: Vec<_> =
            listed.filter_map(|name| Some((parse_document_name(&name)?, name))).collect();

        // Anybody who can write to the bucket can add an unencrypted one.
        names.retain(|((_, object), _)| {
            self.dir.keys().decrypts(object.key)
                && (object.key.is_some() || self.dir.trusts_unencrypted_documents())
        });

        // Of two documents with the same number, the one under the current key comes first.
        names.sort_by_key(|((number, object), _)| {
            Reverse((*number, object.key == self.dir.keys().current_id()))
        });
        Ok(names.into_iter().map(|((_, object), name)| (name, object)).collect())
    }

    /// Reads a document. One that is lost or of another type yields `None`, so callers must treat
    /// an absent document as the cautious case.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn get<T: DeserializeOwned>(
        self,
        directory: Directory,
        name: &str,
        object: &Object,
    ) -> Result<Option<T>, BackupError> {
        match self.read(directory, name, object).await {
            Err(error) if error.is_lost() => {
                warn!(%error, "ignoring a document");
                Ok(None)
            }
            content => Ok(serde_json::from_slice(&content?).ok()),
        }
    }

    /// Writes a document, and then removes the `previous` ones as far as the bucket allows.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn replace(
        self,
        directory: Directory,
        number: u64,
        document: &(impl Serialize + Sync),
        previous: &[(String, Object)],
    ) -> Result<(), BackupError> {
        let written = self.write(directory, number, document).await?;

        // A retention policy releases the oldest first.
        for (name, _) in previous.iter().rev().filter(|(name, _)| *name != written) {
            if let Err(error) = self.remove(directory, name).await {
                warn!(%error, "an outdated document was not removed");
                break;
            }
        }
        Ok(())
    }

    /// Removes a document.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove(self, directory: Directory, name: &str) -> Result<(), BackupError> {
        for path in self.paths(directory, name) {
            self.dir.remove(&path).await?;
        }
        Ok(())
    }

    /// Reads either copy of a document.
    pub(crate) async fn read(
        self,
        directory: Directory,
        name: &str,
        object: &Object,
    ) -> Result<Bytes, BackupError> {
        let [first, second] = self.dir.both_paths(directory, name);
        or_second_copy(self.blobs.get_at(first, object).await, self.blobs.get_at(second, object))
            .await
    }

    /// Writes a document, and returns its name.
    pub(crate) async fn write(
        self,
        directory: Directory,
        number: u64,
        document: &impl Serialize,
    ) -> Result<String, BackupError> {
        let content = serde_json::to_vec(document);
        let content = content.map_err(|error| BackupError::Settings(error.to_string()))?;
        let object = self.blobs.describe(&content);
        let name = format!("{number}-{}-{}", object.bytes, object.name());

        for path in self.paths(directory, &name) {
            self.blobs.write_at(path, object, content.clone().into()).await?;
        }
        Ok(name)
    }

    /// Returns the paths of a document's copies.
    fn paths(self, directory: Directory, name: &str) -> Vec<Path> {
        let copies = if DOCUMENTS.contains(&directory) { 2 } else { 1 };
        self.dir.both_paths(directory, name).into_iter().take(copies).collect()
    }
}
