//! Reads single rows, and tells damage from other errors.

use crate::{History, StorageError, sync::lock};
use borsh::BorshDeserialize;
use cretoai_types::{DecodeError, Sequence, decode};
use std::{path::Path, sync::Arc};

impl History {
    /// The folder of the database.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn family(
        &self,
        name: &'static str,
    ) -> Result<Arc<rocksdb::BoundColumnFamily<'_>>, StorageError> {
        self.db
            .cf_handle(name)
            .ok_or_else(|| self.damaged(format!("column family {name} is missing")))
    }

    pub(crate) fn damaged(&self, what: impl Into<String>) -> StorageError {
        self.noted(StorageError::Damaged { path: self.path.clone(), what: what.into() })
    }

    /// The error for a missing part of a record. It is damage, unless retention deleted the whole
    /// record after the reader had found it.
    pub(crate) fn missing(&self, sequence: Sequence, what: String) -> StorageError {
        if self.pruned().is_some_and(|first| sequence < first) {
            return StorageError::Deleted(sequence);
        }
        match self.base() {
            Ok(Some(base)) if sequence <= base.sequence => StorageError::Deleted(sequence),
            Ok(_) => self.damaged(format!("{what} is missing")),
            Err(error) => error,
        }
    }

    pub(crate) fn failed(&self, source: rocksdb::Error) -> StorageError {
        self.noted(StorageError::of(&self.path, source))
    }

    pub(crate) fn in_folder(&self, source: std::io::Error) -> StorageError {
        StorageError::Folder { path: self.path.clone(), source }
    }

    pub(crate) fn noted(&self, error: StorageError) -> StorageError {
        if error.is_damage() {
            lock(&self.damage).get_or_insert_with(|| error.to_string());
        }
        error
    }

    pub(crate) fn unreadable(&self, error: &DecodeError) -> StorageError {
        self.damaged(error.to_string())
    }

    pub(crate) fn get<T: BorshDeserialize>(
        &self,
        family: &'static str,
        key: &[u8],
    ) -> Result<Option<T>, StorageError> {
        let bytes =
            self.db.get_pinned_cf(&self.family(family)?, key).map_err(|e| self.failed(e))?;
        bytes.map(|bytes| decode(&bytes).map_err(|e| self.unreadable(&e))).transpose()
    }
}
