//! Reports the disk space of column families, and compacts them.

use super::Database;
use crate::error::StorageError;
use rocksdb::{BottommostLevelCompaction, CompactOptions, WaitForCompactOptions};
use rustix::fs::{StatVfsMountFlags, statvfs};

/// The size of a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FamilySize {
    /// Its name.
    pub name: &'static str,
    /// Its rows, by RocksDB's estimate.
    pub rows: u64,
    /// Bytes of its tables.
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

    /// The bytes in the current tables of a column family.
    pub(crate) fn family_bytes(&self, name: &'static str) -> Result<u64, StorageError> {
        let bytes =
            self.rocks.property_int_value_cf(&self.family(name)?, "rocksdb.live-sst-files-size");
        Ok(bytes.map_err(|e| self.failed(e))?.unwrap_or_default())
    }

    /// Rewrites the tables of a column family without their deleted rows, unless the disk lacks
    /// room for a copy beside half of the `reserve`. Returns whether it did.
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

    /// The free space of the database's file system for this process.
    ///
    /// # Errors
    /// The system's error.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        Self::free_bytes_at(&self.path)
    }

    /// As [`Self::free_bytes`], for a database that is not open.
    #[doc(hidden)]
    pub fn free_bytes_at(directory: &std::path::Path) -> std::io::Result<u64> {
        let volume = statvfs(directory)?;
        Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    /// Whether that file system takes no write. Linux makes one read-only when it finds an error
    /// there.
    pub fn is_read_only(&self) -> bool {
        statvfs(&self.path).is_ok_and(|of| of.f_flag.contains(StatVfsMountFlags::RDONLY))
    }
}
