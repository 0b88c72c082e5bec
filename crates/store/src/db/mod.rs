//! RocksDB itself: its options, reads, ordered writes, background threads and disk space.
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

    /// Blocks all other writes. The guard says whether the memtables may have rows that the WAL
    /// lacks.
    pub(crate) fn lock_writes(&self) -> MutexGuard<'_, bool> {
        lock(&self.unlogged)
    }

    /// Whether the last write bypassed the WAL.
    pub(crate) fn is_unlogged(&self) -> bool {
        *lock(&self.unlogged)
    }

    /// The first damage that any reader or compaction found since the start.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        self.check_background_errors();
        lock(&self.damage).clone()
    }

    /// Notes damage because of which a compaction failed. RocksDB takes no write from then on, and
    /// an idle node would not notice it.
    fn check_background_errors(&self) {
        let failed = self.rocks.property_int_value("rocksdb.background-errors").ok().flatten();
        // An empty batch changes nothing.
        if failed.is_some_and(|failed| failed > 0)
            && let Err(source) = self.rocks.write(WriteBatch::default())
        {
            let error = self.failed(source);
            tracing::debug!(%error, "the database rejects writes");
        }
    }

    /// The directory of the database.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn family(
        &self,
        name: &'static str,
    ) -> Result<Arc<rocksdb::BoundColumnFamily<'_>>, StorageError> {
        self.rocks
            .cf_handle(name)
            .ok_or_else(|| self.damaged(format!("column family {name} is missing")))
    }

    pub(crate) fn damaged(&self, what: impl Into<String>) -> StorageError {
        self.noted(StorageError::Damaged { path: self.path.clone(), what: what.into() })
    }

    pub(crate) fn failed(&self, source: rocksdb::Error) -> StorageError {
        self.noted(StorageError::of(&self.path, source))
    }

    pub(crate) fn io_failed(&self, source: std::io::Error) -> StorageError {
        StorageError::Folder { path: self.path.clone(), source }
    }

    fn noted(&self, error: StorageError) -> StorageError {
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
            self.rocks.get_pinned_cf(&self.family(family)?, key).map_err(|e| self.failed(e))?;
        bytes.map(|bytes| decode(&bytes).map_err(|e| self.unreadable(&e))).transpose()
    }
}
