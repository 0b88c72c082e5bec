//! Reports the disk space of column families, and compacts them.

use super::Database;
use crate::error::StorageError;
use rocksdb::{BottommostLevelCompaction, CompactOptions, WaitForCompactOptions};
use rustix::fs::{StatVfsMountFlags, statvfs};

/// The size of a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FamilySize {
    /// The name of the column family.
    pub name: &'static str,
    /// The number of rows, by RocksDB's estimate.
    pub rows: u64,
    /// The size of the family's files, in bytes.
    pub bytes: u64,
}

impl Database {
    /// Blocks until no flush or compaction is running or queued. [`crate::Reclaimer::sizes`] is
    /// then stable until the next write.
    ///
    /// # Errors
    /// When a flush or compaction has failed.
    pub fn wait_for_compactions(&self) -> Result<(), StorageError> {
        self.rocks.wait_for_compact(&WaitForCompactOptions::default()).map_err(|e| self.failed(e))
    }

    /// Returns the size of the live SST files of a column family.
    pub(crate) fn family_bytes(&self, name: &'static str) -> Result<u64, StorageError> {
        let bytes =
            self.rocks.property_int_value_cf(&self.family(name)?, "rocksdb.live-sst-files-size");
        Ok(bytes.map_err(|e| self.failed(e))?.unwrap_or_default())
    }

    /// Compacts a whole column family, which drops its deleted rows. Returns false without
    /// compacting if the disk lacks space for a copy plus half of the `reserve`.
    pub(crate) fn compact_family(
        &self,
        name: &'static str,
        reserve: u64,
    ) -> Result<bool, StorageError> {
        let needed = self.family_bytes(name)?.saturating_add(reserve / 2);
        if self.free_bytes().map_err(|e| self.io_failed(e))? < needed {
            return Ok(false);
        }

        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.rocks.compact_range_cf_opt(
            &self.family(name)?,
            None::<&[u8]>,
            None::<&[u8]>,
            &options,
        );
        Ok(true)
    }

    /// Returns the space that is available to this process on the database's file system.
    ///
    /// # Errors
    /// The system's error.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        Self::free_bytes_at(&self.path)
    }

    /// Returns the space that is available to this process in `directory`, for a database that is
    /// not open.
    ///
    /// # Errors
    /// When the file system cannot be queried.
    pub fn free_bytes_at(directory: &std::path::Path) -> std::io::Result<u64> {
        let volume = statvfs(directory)?;
        Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    /// Returns true if the database's file system is read-only. Linux remounts a file system that
    /// way when it finds an error there.
    pub fn is_read_only(&self) -> bool {
        statvfs(&self.path).is_ok_and(|volume| volume.f_flag.contains(StatVfsMountFlags::RDONLY))
    }
}
