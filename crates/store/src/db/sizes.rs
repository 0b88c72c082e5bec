//! The size of the database, and the space that is left for it.

use crate::sync::lock;
use crate::{FAMILIES, Storage};
use rustix::fs::{StatVfsMountFlags, statvfs};

/// The sizes that RocksDB reports for its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes of all tables, vertex files, segments and id files.
    pub tables: u64,
    /// `tables` without the obsolete SST files that an iterator or a compaction still pins.
    pub live: u64,
    /// The number of segments.
    pub segments: u64,
    /// Their part of `tables`.
    pub segment_bytes: u64,
    /// Bytes that compactions still have to rewrite, by RocksDB's estimate.
    pub pending_compaction: u64,
    /// Compactions that run.
    pub running_compactions: u64,
}

impl Storage {
    /// The size of the database, for the metrics. Figures that RocksDB does not give are zero.
    pub fn sizes(&self) -> Sizes {
        let of = |name: &str| -> u64 {
            let families = FAMILIES.iter().filter_map(|family| self.family(family).ok());
            let values =
                families.map(|family| self.db.property_int_value_cf(&family, name).ok().flatten());
            values.flatten().sum()
        };
        // RocksDB deletes a file of vertices only once all of its vertices are deleted, so leave
        // the deleted ones out.
        let vertices = of("rocksdb.live-blob-file-size")
            .saturating_sub(of("rocksdb.live-blob-file-garbage-size"));
        let (segments, segment_bytes) = {
            let catalog = lock(&self.segments.catalog);
            (catalog.count() as u64, catalog.bytes)
        };
        let files = self.vertex_files.bytes() + segment_bytes + self.ids.bytes();
        Sizes {
            tables: of("rocksdb.total-sst-files-size") + vertices + files,
            live: of("rocksdb.live-sst-files-size") + vertices + files,
            segments,
            segment_bytes,
            pending_compaction: of("rocksdb.estimate-pending-compaction-bytes"),
            running_compactions: self
                .db
                .property_int_value("rocksdb.num-running-compactions")
                .ok()
                .flatten()
                .unwrap_or(0),
        }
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
