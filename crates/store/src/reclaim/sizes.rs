//! The size of the database, and the space that is left for it.

use super::Reclaimer;
use crate::{
    db::space::FamilySize,
    schema::{FAMILIES, PAYLOADS, VERTICES},
};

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

impl Reclaimer {
    /// The size of the database, for the metrics. Figures that RocksDB does not give are zero.
    pub fn sizes(&self) -> Sizes {
        let of = |name: &str| -> u64 {
            let families = FAMILIES.iter().filter_map(|family| self.db.family(family).ok());
            let values = families
                .map(|family| self.db.rocks.property_int_value_cf(&family, name).ok().flatten());
            values.flatten().sum()
        };

        // RocksDB deletes a file of vertices only once all of its vertices are deleted, so leave
        // the deleted ones out.
        let vertices = of("rocksdb.live-blob-file-size")
            .saturating_sub(of("rocksdb.live-blob-file-garbage-size"));
        let (segments, segment_bytes) = {
            let catalog = self.segments.catalog();
            (catalog.count() as u64, catalog.bytes)
        };

        let files = self.tail.vertex_files.bytes() + segment_bytes + self.ids.catalog.bytes();
        Sizes {
            tables: of("rocksdb.total-sst-files-size") + vertices + files,
            live: of("rocksdb.live-sst-files-size") + vertices + files,
            segments,
            segment_bytes,
            pending_compaction: of("rocksdb.estimate-pending-compaction-bytes"),
            running_compactions: self
                .db
                .rocks
                .property_int_value("rocksdb.num-running-compactions")
                .ok()
                .flatten()
                .unwrap_or(0),
        }
    }

    /// The sizes of the column families.
    #[must_use]
    pub fn family_sizes(&self) -> Vec<FamilySize> {
        let of = |name| {
            let family = self.db.family(name).ok();
            let number = |property: &str| {
                let value =
                    family.as_ref().map(|f| self.db.rocks.property_int_value_cf(f, property));
                value.and_then(Result::ok).flatten().unwrap_or_default()
            };

            let rows = number("rocksdb.estimate-num-keys");
            let bytes =
                number("rocksdb.total-sst-files-size") + number("rocksdb.live-blob-file-size");
            let files = match name {
                VERTICES => self.tail.vertex_files.bytes(),
                PAYLOADS => self.ids.catalog.bytes(),
                _ => 0,
            };
            FamilySize { name, rows, bytes: bytes + files }
        };
        FAMILIES.into_iter().map(of).collect()
    }
}
