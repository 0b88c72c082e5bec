//! Wraps RocksDB: its options, reads, ordered writes, background threads and disk space.
//!
//! This layer knows the column families, but nothing of records.

pub(crate) mod background;
mod check;
pub(crate) mod flags;
pub(crate) mod options;
pub(crate) mod page_cache;
pub(crate) mod space;
mod write;

use crate::{error::StorageError, metrics::StoreMetrics, recovery::wal::SyncMarker, sync::lock};
use borsh::BorshDeserialize;
use cretoai_types::{DecodeError, decode};
use rocksdb::{DB, WriteBatch};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};

/// An open RocksDB instance. It commits batches in order, and remembers the first damage that any
/// reader or writer reports.
pub struct Database {
    pub(crate) rocks: DB,
    pub(crate) path: PathBuf,
    pub(crate) metrics: StoreMetrics,
    /// The first damage that a read or a write has found.
    damage: Mutex<Option<String>>,
    /// A lower bound of the format row. The lock is held while the format is raised.
    format: Mutex<u32>,
    /// Whether the memtables may have rows that the WAL lacks. The lock is held during each write.
    unlogged: Mutex<bool>,
    pub(crate) sync_marker: SyncMarker,
}

impl Database {
    pub(crate) fn new(rocks: DB, metrics: StoreMetrics, path: &Path) -> Self {
        Self {
            rocks,
            path: path.to_owned(),
            metrics,
            damage: Mutex::default(),
            format: Mutex::default(),
            unlogged: Mutex::default(),
            sync_marker: SyncMarker::of(path),
        }
    }

    /// Takes the write lock, which blocks all other writes. The guarded flag is true if the
    /// memtables may have rows that the WAL lacks.
    pub(crate) fn lock_writes(&self) -> MutexGuard<'_, bool> {
        lock(&self.unlogged)
    }

    /// Returns true if the last write bypassed the WAL.
    pub(crate) fn is_unlogged(&self) -> bool {
        *lock(&self.unlogged)
    }

    /// Returns the first damage that any reader or compaction has found since the store was opened.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        self.check_background_errors();
        lock(&self.damage).clone()
    }

    /// Records the damage that made a flush or compaction fail. RocksDB rejects all writes from
    /// then on, which an idle node would not notice.
    fn check_background_errors(&self) {
        let error_count = self.rocks.property_int_value("rocksdb.background-errors").ok().flatten();
        // Writing an empty batch returns the error, and changes nothing.
        if error_count.is_some_and(|count| count > 0)
            && let Err(source) = self.rocks.write(WriteBatch::default())
        {
            let error = self.failed(source);
            tracing::debug!(%error, "the database rejects writes");
        }
    }

    /// Returns the directory of the database.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the handle of a column family.
    pub(crate) fn family(
        &self,
        name: &'static str,
    ) -> Result<Arc<rocksdb::BoundColumnFamily<'_>>, StorageError> {
        self.rocks
            .cf_handle(name)
            .ok_or_else(|| self.damaged(format!("column family {name} is missing")))
    }

    /// Returns an error for damaged data, and records it for [`Self::damage`].
    pub(crate) fn damaged(&self, what: impl Into<String>) -> StorageError {
        self.record_damage(StorageError::Damaged { path: self.path.clone(), what: what.into() })
    }

    /// Converts an error of RocksDB, and records it if it shows damage.
    pub(crate) fn failed(&self, source: rocksdb::Error) -> StorageError {
        self.record_damage(StorageError::of(&self.path, source))
    }

    /// Converts an error of the file system, which does not count as damage.
    pub(crate) fn io_failed(&self, source: std::io::Error) -> StorageError {
        StorageError::Folder { path: self.path.clone(), source }
    }

    fn record_damage(&self, error: StorageError) -> StorageError {
        if error.is_damage() {
            lock(&self.damage).get_or_insert_with(|| error.to_string());
        }
        error
    }

    /// Returns an error for a row that cannot be decoded, and records it as damage.
    pub(crate) fn unreadable(&self, error: &DecodeError) -> StorageError {
        self.damaged(error.to_string())
    }

    /// Reads and decodes one row.
    pub(crate) fn get<T: BorshDeserialize>(
        &self,
        family: &'static str,
        key: &[u8],
    ) -> Result<Option<T>, StorageError> {
        let bytes =
            self.rocks.get_pinned_cf(&self.family(family)?, key).map_err(|e| self.failed(e))?;
        bytes.map(|bytes| decode(&bytes).map_err(|e| self.unreadable(&e))).transpose()
    }
}
