//! Small JSON documents that only a holder of the backup key can write, named
//! `NUMBER-BYTES-HASH[.KEY]`.

use super::{DOCUMENTS, Repository, io::or_replica};
use crate::{BackupError, client_list::parse_revision, manifest::Object};
use bytes::Bytes;
use object_store::path::Path;
use serde::{Serialize, de::DeserializeOwned};
use std::cmp::Reverse;
use tracing::warn;

impl Repository {
    /// Lists the documents of a directory that the key ring can authenticate, highest number first.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn document_names(
        &self,
        directory: &str,
    ) -> Result<Vec<(String, Object)>, BackupError> {
        let listed = self.names(directory).await?.into_iter();
        let mut names: Vec<_> =
            listed.filter_map(|name| Some((parse_revision(&name)?, name))).collect();
        // Anybody who can write to the bucket can add an unencrypted one.
        names.retain(|((_, object), _)| {
            self.decrypts(object.key) && (object.key.is_some() || self.key_id().is_none())
        });
        names.sort_by_key(|((number, object), _)| Reverse((*number, object.key == self.key_id())));
        Ok(names.into_iter().map(|((_, object), name)| (name, object)).collect())
    }

    /// Reads a document. One that is lost or of another type yields `None`, so callers must treat
    /// an absent document as the cautious case.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn document<T: DeserializeOwned>(
        &self,
        directory: &str,
        name: &str,
        object: &Object,
    ) -> Result<Option<T>, BackupError> {
        match self.read_document(directory, name, object).await {
            Err(error) if error.is_lost() => {
                warn!(%error, "ignoring a document");
                Ok(None)
            }
            content => Ok(serde_json::from_slice(&content?).ok()),
        }
    }

    /// Reads either copy of a document.
    pub(crate) async fn read_document(
        &self,
        directory: &str,
        name: &str,
        object: &Object,
    ) -> Result<Bytes, BackupError> {
        let [first, second] = self.both_paths(directory, name);
        or_replica(self.get_at(first, object).await, self.get_at(second, object)).await
    }

    /// Returns the paths of a document's copies.
    fn document_paths(&self, directory: &str, name: &str) -> Vec<Path> {
        let copies = if DOCUMENTS.contains(&directory) { 2 } else { 1 };
        self.both_paths(directory, name).into_iter().take(copies).collect()
    }

    /// Writes a document, and returns its name.
    pub(crate) async fn put_document(
        &self,
        directory: &str,
        number: u64,
        document: &impl Serialize,
    ) -> Result<String, BackupError> {
        let content = serde_json::to_vec(document);
        let content = content.map_err(|error| BackupError::Settings(error.to_string()))?;
        let object = self.describe(&content);
        let name = format!("{number}-{}-{}", object.bytes, object.name());
        for path in self.document_paths(directory, &name) {
            self.write_at(path, object, content.clone().into()).await?;
        }
        Ok(name)
    }

    /// Removes a document.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_document(&self, directory: &str, name: &str) -> Result<(), BackupError> {
        for path in self.document_paths(directory, name) {
            self.remove(&path).await?;
        }
        Ok(())
    }

    /// Writes a document, and then removes the `previous` ones as far as the bucket allows.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn replace_documents(
        &self,
        directory: &str,
        number: u64,
        document: &(impl Serialize + Sync),
        previous: &[(String, Object)],
    ) -> Result<(), BackupError> {
        let written = self.put_document(directory, number, document).await?;
        // A retention policy releases the oldest first.
        for (name, _) in previous.iter().rev().filter(|(name, _)| *name != written) {
            if let Err(error) = self.remove_document(directory, name).await {
                warn!(%error, "an outdated document was not removed");
                break;
            }
        }
        Ok(())
    }
}
