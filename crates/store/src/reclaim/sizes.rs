//! Reports the size of the store and of its column families.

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
    /// The part of `tables` that is in segments.
    pub segment_bytes: u64,
    /// Bytes that compactions still have to rewrite, by RocksDB's estimate.
    pub pending_compaction: u64,
    /// The number of running compactions.
    pub running_compactions: u64,
}

impl Reclaimer {
    /// Returns the size of the store. A property that RocksDB does not report counts as zero.
    pub fn sizes(&self) -> Sizes {
        let total = |name: &str| -> u64 {
            let families = FAMILIES.iter().filter_map(|family| self.db.family(family).ok());
            let values = families
                .map(|family| self.db.rocks.property_int_value_cf(&family, name).ok().flatten());
            values.flatten().sum()
        };

        // RocksDB deletes a blob file only once all of its vertices are deleted, so the garbage in
        // live files is subtracted.
        let vertices = total("rocksdb.live-blob-file-size")
            .saturating_sub(total("rocksdb.live-blob-file-garbage-size"));
        let (segments, segment_bytes) = {
            let catalog = self.segments.catalog();
            (catalog.count() as u64, catalog.bytes)
        };

        let files = self.tail.vertex_files.bytes() + segment_bytes + self.ids.catalog.bytes();
        Sizes {
            tables: total("rocksdb.total-sst-files-size") + vertices + files,
            live: total("rocksdb.live-sst-files-size") + vertices + files,
            segments,
            segment_bytes,
            pending_compaction: total("rocksdb.estimate-pending-compaction-bytes"),
            running_compactions: self
                .db
                .rocks
                .property_int_value("rocksdb.num-running-compactions")
                .ok()
                .flatten()
                .unwrap_or(0),
        }
    }

    /// Returns the size of each column family, including the store's own files that belong to it.
    #[must_use]
    pub fn family_sizes(&self) -> Vec<FamilySize> {
        let family_size = |name| {
            let family = self.db.family(name).ok();
            let number = |property: &str| {
                let value = family
                    .as_ref()
                    .map(|handle| self.db.rocks.property_int_value_cf(handle, property));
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
        FAMILIES.into_iter().map(family_size).collect()
    }
}
