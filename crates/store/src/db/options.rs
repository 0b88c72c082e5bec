//! The options of RocksDB and of its column families, each with its reason.

use super::Database;
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS, EXTENT_SIZE, FAMILIES, INDEX_HEIGHT, METADATA, PAYLOADS, RECENT, VERTICES,
    },
};
use cretoai_types::NodeId;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBCompressionType,
    DBRecoveryMode, LruCacheOptions, Options, compaction_filter_factory::CompactionFilterFactory,
};
use std::path::Path;

/// The sizes that node.toml sets.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// The size of the block cache, in bytes.
    pub cache_bytes: usize,
    /// The total size of the memtables of all column families, in bytes.
    pub write_buffer_bytes: usize,
}

/// Returns the write buffer size for the node with this name: between 5/8 and all of `bytes`.
///
/// All members store the same data. With equal buffers they would all flush at the same time, and
/// no quorum would have idle disks for the fsyncs of votes.
#[must_use]
pub fn own_write_buffer(node: &str, bytes: usize) -> usize {
    // Neighbouring names give neighbouring numbers, and their multiples of the golden ratio lie far
    // apart.
    let number = node.bytes().fold(0_u32, |n, byte| n.wrapping_mul(31).wrapping_add(byte.into()));
    let fraction = (f64::from(number) * 0.618_034).fract();
    bytes - (bytes as f64 * fraction * 0.375) as usize
}

pub(crate) fn db_options(options: StorageOptions) -> Options {
    let mut db_options = Options::default();
    db_options.set_paranoid_checks(true);
    // The MANIFEST lists the closed WALs with their synced lengths, and RocksDB does not open
    // without them. The newest WAL is not listed.
    db_options.set_track_and_verify_wals_in_manifest(true);

    // `power_loss` has truncated any torn tail, so an invalid record stops the start. RocksDB's
    // default would silently drop everything after it.
    db_options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    db_options.set_db_write_buffer_size(options.write_buffer_bytes);
    db_options.set_max_total_wal_size(options.write_buffer_bytes as u64);

    // A start reads the whole MANIFEST, which grows with each flush. RocksDB's default rewrites it
    // at 1 GiB. It never does so below six times its compacted size.
    db_options.set_max_manifest_file_size(options.write_buffer_bytes / 64);
    db_options.set_max_open_files(512);
    db_options.set_max_background_jobs(2);
    db_options.set_keep_log_file_num(4);
    db_options.set_max_log_file_size(16 << 20);

    // Sync an SST file incrementally while it is written. One large sync at its end would delay the
    // fsyncs of votes.
    db_options.set_bytes_per_sync(1 << 20);

    // All column families are flushed together, so that a prefix of the batches survives.
    db_options.set_atomic_flush(true);
    db_options
}

/// Returns options with memtable insert hints. An insert then searches from the previous key with
/// the same prefix: the last vertex of its lane, or the last row of `payloads`.
fn with_hints(name: &str) -> Result<Options, rocksdb::Error> {
    let bytes = match name {
        VERTICES | METADATA | INDEX_HEIGHT => size_of::<NodeId>(),
        PAYLOADS => 0,
        _ => return Ok(Options::default()),
    };
    let hints = format!("memtable_insert_with_hint_prefix_extractor=fixed:{bytes}");
    Options::default().get_options_from_string(hints)
}

pub(crate) fn family_options(cache: &Cache, name: &str) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_bloom_filter(10.0, false);
    table.set_cache_index_and_filter_blocks(true);
    if name == PAYLOADS {
        // Once the filters outgrow the cache, a lookup reads 4 KiB of one instead of all of it.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_pin_top_level_index_and_filter(true);
    }

    // The hints are only an optimisation.
    let mut family = with_hints(name).unwrap_or_default();
    // With RocksDB's default of 2, all writes stop if a flush is still under way at the next one.
    family.set_max_write_buffer_number(3);

    // A memtable counts against the write buffer in whole arena blocks. With the default of 1 MiB,
    // one row in each family would overflow the smallest buffer and force a flush.
    family.set_arena_block_size(64 << 10);
    family.set_block_based_table_factory(&table);
    family.set_compression_type(match name {
        // Most of their bytes are ids and signatures, which do not become smaller.
        PAYLOADS | CONSENSUS | RECENT => DBCompressionType::None,
        _ => DBCompressionType::Lz4,
    });

    if name == PAYLOADS {
        // Nearly all rows end up there, and a third of each is zeros.
        family.set_bottommost_compression_type(DBCompressionType::Lz4);
    } else if name != RECENT {
        // New rows lie all over the key range, so each compaction of level 0 rewrites the whole
        // next level. RocksDB's default is 256 MiB.
        family.set_max_bytes_for_level_base(16 << 20);
    }

    if matches!(name, PAYLOADS | RECENT) {
        // No client scans these families, so they may have more level-0 files than the default of
        // 4. Ids are random, so each compaction of level 0 rewrites the whole family. The slowdown
        // and stop triggers are raised by as many files.
        family.set_level_zero_file_num_compaction_trigger(32);
        family.set_level_zero_slowdown_writes_trigger(48);
        family.set_level_zero_stop_writes_trigger(64);
    }
    family
}

/// Creates a block cache of `bytes`, with eight shards.
///
/// RocksDB's default is up to 64 shards. The Bloom filter of a large SST file exceeds 1 MiB, so it
/// would not stay in such a small shard, and lookups would read it again and again.
pub(crate) fn cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(3);
    Cache::new_lru_cache_opts(&options)
}

/// Returns the options of `vertices`. Its values go into blob files, so that compactions do not
/// rewrite them (`storage-layout.md` in the decisions).
fn vertices_options(cache: &Cache) -> Options {
    let mut family = family_options(cache, VERTICES);
    family.set_enable_blob_files(true);
    family.set_min_blob_size(EXTENT_SIZE as u64 + 1);
    family.set_blob_compression_type(DBCompressionType::Lz4);
    family.set_blob_cache(cache);
    family
}

/// Returns the descriptors of the column families, which share one cache. `recent` is left out if
/// the database exists without it.
pub(crate) fn families(cache: &Cache, path: &Path) -> Vec<ColumnFamilyDescriptor> {
    // If the list is unreadable, opening the database fails too, and reports the reason.
    let existing = DB::list_cf(&Options::default(), path).unwrap_or_default();
    families_with(cache, existing.is_empty() || existing.iter().any(|name| name == RECENT))
}

/// Returns the descriptors of the column families, with `recent` only if `has_recent` is set.
pub(crate) fn families_with(cache: &Cache, has_recent: bool) -> Vec<ColumnFamilyDescriptor> {
    let options = |name| match name {
        VERTICES => vertices_options(cache),
        _ => family_options(cache, name),
    };
    let names = FAMILIES.into_iter().filter(|name| *name != RECENT || has_recent);
    names.map(|name| ColumnFamilyDescriptor::new(name, options(name))).collect()
}

/// Lets compactions drop the rows of `payloads` that id files cover.
pub(crate) fn with_id_filter(
    mut families: Vec<ColumnFamilyDescriptor>,
    cache: &Cache,
    filter: impl CompactionFilterFactory + 'static,
) -> Vec<ColumnFamilyDescriptor> {
    if let Some(family) = families.iter_mut().find(|family| family.name() == PAYLOADS) {
        let mut options = family_options(cache, PAYLOADS);
        options.set_compaction_filter_factory(filter);
        *family = ColumnFamilyDescriptor::new(PAYLOADS, options);
    }
    families
}

impl Database {
    /// Sets LZ4's acceleration to 8 for blob files. It then passes over random payloads in less
    /// than half the time, and texts take 3 % more space.
    pub(crate) fn compress_quickly(&self) -> Result<(), StorageError> {
        let options = [("blob_compression_opts", "{level=-8}")];
        self.rocks.set_options_cf(&self.family(VERTICES)?, &options).map_err(|e| self.failed(e))
    }

    /// Keeps the memtable of `payloads` small. Ids are random, so an insert into a large one misses
    /// the CPU cache at each level of its skip list.
    pub(crate) fn flush_places_early(&self, options: StorageOptions) -> Result<(), StorageError> {
        let bytes = (options.write_buffer_bytes / 6).clamp(4 << 20, 64 << 20).to_string();
        let options = [("write_buffer_size", bytes.as_str())];
        self.rocks.set_options_cf(&self.family(PAYLOADS)?, &options).map_err(|e| self.failed(e))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{metrics::StoreMetrics, storage::Storage};
    use rocksdb::WriteBatch;
    use std::{fs, sync::Arc};

    #[test]
    fn manifest_of_a_long_run_is_rewritten_and_its_torn_tail_is_recovered() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 1 << 20 };
        let open = || {
            Storage::open(
                directory.path(),
                options,
                Arc::new(StoreMetrics::unregistered().unwrap()),
            )
        };

        let current = || fs::read_to_string(directory.path().join("CURRENT")).unwrap();
        let storage = open().unwrap();
        let first = current();
        let mut flushes = 0_u32;
        while current() == first {
            flushes += 1;
            assert!(flushes < 500, "the MANIFEST only grows");
            let mut batch = WriteBatch::default();
            storage.db.put(&mut batch, CONSENSUS, b"count", &flushes.to_le_bytes()).unwrap();
            storage.db.commit(batch, false).unwrap();
            storage.db.flush().unwrap();
        }

        drop(storage);
        let manifest = directory.path().join(current().trim_end());
        fs::write(&manifest, [fs::read(&manifest).unwrap(), vec![7; 100]].concat()).unwrap();
        assert_eq!(open().unwrap().db.get(CONSENSUS, b"count").unwrap(), Some(flushes));
    }

    #[test]
    fn rocksdb_takes_the_hints_of_every_family() {
        assert_eq!(FAMILIES.into_iter().find_map(|name| with_hints(name).err()), None);
    }

    #[test]
    fn members_write_their_memory_tables_at_different_times() {
        let mut sizes: Vec<usize> =
            (0..7).map(|n| own_write_buffer(&format!("prod-{n}"), 1_000)).collect();
        sizes.sort_unstable();
        assert!(sizes[0] >= 625 && sizes[6] <= 1_000, "{sizes:?}");
        assert!(sizes.windows(2).all(|pair| pair[1] - pair[0] > 20), "{sizes:?}");
    }
}
