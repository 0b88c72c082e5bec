//! Commits write batches.
//!
//! Invariant: a crash keeps a prefix of the batches. A write that uses the WAL therefore first
//! flushes the rows of earlier writes that bypassed it.

use super::Database;
use crate::{
    error::StorageError,
    schema::{CONSENSUS, FAMILIES, keys::FORMAT_KEY},
    sync::lock,
};
use cretoai_types::encode;
use rocksdb::{FlushOptions, WriteBatch, WriteOptions};
use std::{
    sync::MutexGuard,
    time::{Duration, Instant},
};

impl Database {
    /// Raises the format row to at least `format`. Call it before committing the batch that needs
    /// the format: a crash keeps a prefix of the batches.
    pub(crate) fn raise_format(&self, format: u32) -> Result<(), StorageError> {
        let mut cached = lock(&self.format);
        if *cached < format && self.get::<u32>(CONSENSUS, FORMAT_KEY)? < Some(format) {
            let mut batch = WriteBatch::default();
            self.put(&mut batch, CONSENSUS, FORMAT_KEY, &encode(&format))?;
            self.commit_unsynced(batch)?;
        }
        *cached = format.max(*cached);
        Ok(())
    }

    pub(crate) fn put_consensus_row(
        &self,
        batch: &mut WriteBatch,
        key: &'static [u8],
        value: &impl borsh::BorshSerialize,
    ) -> Result<(), StorageError> {
        self.put(batch, CONSENSUS, key, &encode(value))
    }

    pub(crate) fn put(
        &self,
        batch: &mut WriteBatch,
        family: &'static str,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        batch.put_cf(&self.family(family)?, key, value);
        Ok(())
    }

    /// Writes a batch through the WAL, and syncs the WAL if `sync` is set.
    pub(crate) fn commit(&self, batch: WriteBatch, sync: bool) -> Result<(), StorageError> {
        self.commit_after(Duration::ZERO, batch, sync)
    }

    /// Commits a batch whose vertex file was synced just before. The write latency metric includes
    /// `file_sync_duration`.
    pub(crate) fn commit_after(
        &self,
        file_sync_duration: Duration,
        mut batch: WriteBatch,
        sync: bool,
    ) -> Result<(), StorageError> {
        let mut unlogged = self.lock_writes();
        if *unlogged {
            // Without this flush, a crash could recover this batch from the WAL but lose earlier
            // ones.
            self.flush()?;
            *unlogged = false;
        }

        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.sync_marker.append_to(&mut batch);

        let began = Instant::now();
        self.rocks.write_opt(batch, &options).map_err(|e| self.failed(e))?;
        if sync {
            self.sync_marker.advance(self.rocks.latest_sequence_number());
            let duration = file_sync_duration + began.elapsed();
            self.metrics.rocksdb_write.observe(duration.as_secs_f64());
        }
        Ok(())
    }

    /// Writes a batch that needs no fsync. It bypasses the WAL if the previous write did.
    pub(crate) fn commit_unsynced(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.write_unsynced(batch, &self.lock_writes())
    }

    /// Writes a batch like [`Self::commit_unsynced`], for a caller that holds the write lock.
    pub(crate) fn write_unsynced(
        &self,
        mut batch: WriteBatch,
        unlogged: &MutexGuard<'_, bool>,
    ) -> Result<(), StorageError> {
        let mut options = WriteOptions::default();
        options.disable_wal(**unlogged);
        self.sync_marker.append_to(&mut batch);
        self.rocks.write_opt(batch, &options).map_err(|e| self.failed(e))
    }

    /// Flushes the memtables of all column families to SST files.
    pub(crate) fn flush(&self) -> Result<(), StorageError> {
        let families = FAMILIES.into_iter().map(|name| self.family(name));
        let families = families.collect::<Result<Vec<_>, _>>()?;
        let families: Vec<_> = families.iter().collect();
        self.rocks.flush_cfs_opt(&families, &FlushOptions::default()).map_err(|e| self.failed(e))
    }

    /// Commits a change of the catalog durably. During catch-up a commit flushes the memtables
    /// and blocks all writes meanwhile, so most of their contents are flushed before it.
    pub(crate) fn commit_catalog(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let is_unlogged = self.is_unlogged();
        if is_unlogged {
            self.flush()?;
        }
        self.commit(batch, true)
    }
}
