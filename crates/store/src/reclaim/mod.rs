//! Frees the disk space of deleted rows. RocksDB frees it only when a compaction reaches them,
//! which may never happen in old key ranges.

pub(crate) mod sizes;
pub(crate) mod space;

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    ids::IdIndex,
    schema::{
        CONSENSUS, EDGES, FAMILIES, FINALIZED, INDEX_HEIGHT, INDEX_TIMESTAMP, METADATA, VERTICES,
        keys::checkpoint_key,
    },
    sealed::{Segments, files::SegmentWriter},
    sync::lock,
    tail::{Tail, keys::slot_of},
};
use cretoai_types::{Height, NodeId, Sequence};
use rocksdb::{BottommostLevelCompaction, CompactOptions, IteratorMode, WriteBatch};
use space::Space;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// Deleted vertices may take the size limit divided by this. Their space is not freed sooner,
/// because RocksDB rewrites the keys of most other vertices to do so.
pub(crate) const UNFREED: u64 = 32;
/// The time after which the space of deleted vertices is freed, however little it is.
pub(crate) const FREE_WITHIN: Duration = Duration::from_secs(600);
/// Sealed vertices are compacted away once their blob files have this many bytes and a sixteenth
/// of all. Under steady load, most die in the memtable and the rest in ordinary compactions.
const SEALED_BYTES: u64 = 128 << 20;

/// The deleted vertices that still take space.
#[derive(Debug, Default)]
pub(crate) struct Unfreed {
    /// The highest height in each lane.
    heights: BTreeMap<NodeId, Height>,
    pub(crate) bytes: u64,
    since: Option<Instant>,
}

impl Unfreed {
    pub(crate) fn add(&mut self, author: NodeId, height: Height) {
        let highest = self.heights.entry(author).or_default();
        *highest = height.max(*highest);
        self.since.get_or_insert_with(Instant::now);
    }

    fn is_old(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= FREE_WITHIN)
    }
}

/// Measures the store's disk space, and frees that of sealed and pruned records.
pub struct Reclaimer {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    ids: Arc<IdIndex>,
    pub(crate) unfreed: Mutex<Unfreed>,
    pub(crate) space: Mutex<Space>,
    has_dropped_indexes: AtomicBool,
}

impl Reclaimer {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        ids: &Arc<IdIndex>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            ids: Arc::clone(ids),
            unfreed: Mutex::default(),
            space: Mutex::default(),
            has_dropped_indexes: AtomicBool::default(),
        }
    }

    /// Frees the space of pruned records under a size limit, once they are numerous or old enough.
    pub(crate) fn free_tables(&self, limit: u64) -> Result<(), StorageError> {
        let is_due = |unfreed: &Unfreed| unfreed.bytes >= limit / UNFREED || unfreed.is_old();
        if is_due(&lock(&self.unfreed)) {
            self.reclaim(true)
        } else if self.segments.untrimmed_bytes()? >= limit / UNFREED {
            self.segment_writer.trim_oldest_segment()
        } else {
            Ok(())
        }
    }

    /// Frees the space of sealed rows, once that is due or urgent.
    pub(crate) fn reclaim_sealed(&self, is_urgent: bool) -> Result<(), StorageError> {
        let family = self.db.family(VERTICES)?;
        let blobs = self.db.rocks.property_int_value_cf(&family, "rocksdb.live-blob-file-size");
        let blobs = blobs.map_err(|e| self.db.failed(e))?.unwrap_or_default();
        let unfreed = lock(&self.unfreed);
        let is_due = unfreed.bytes.min(blobs) >= SEALED_BYTES.max(blobs / 16) || unfreed.is_old();
        let has_unfreed = unfreed.since.is_some();
        drop(unfreed);
        // Urgency alone trims no segment: on a full disk, each step would copy one.
        if is_due || (is_urgent && has_unfreed) { self.reclaim(is_due) } else { Ok(()) }
    }

    /// Notes the rows that were deleted before this start, since they may still take space.
    pub(crate) fn note_unfreed(&self) -> Result<(), StorageError> {
        let mut unfreed = lock(&self.unfreed);
        for (author, tip) in self.chain.base()?.into_iter().flat_map(|base| base.tips) {
            unfreed.add(author, tip.height);
        }
        for (_, lane) in self.segments.list().iter().flat_map(|info| &info.lanes) {
            unfreed.add(lane.author, lane.last);
        }
        Ok(())
    }

    /// Compacts the key ranges of sealed and pruned records. With `should_trim`, also rewrites the
    /// oldest segment without its pruned records.
    pub(crate) fn reclaim(&self, should_trim: bool) -> Result<(), StorageError> {
        let unfreed = std::mem::take(&mut *lock(&self.unfreed));
        let sealed = self.segments.sealed();
        let has_segments = sealed > Sequence(0);
        let lane_families = [VERTICES, METADATA, INDEX_HEIGHT];
        for name in lane_families.into_iter().filter(|name| has_segments || *name == VERTICES) {
            let family = self.db.family(name)?;
            for (author, highest) in &unfreed.heights {
                let from = slot_of(*author, Height(0));
                let to = slot_of(*author, highest.next());
                self.db.rocks.compact_range_cf(&family, Some(from), Some(to));
            }
        }

        if !has_segments {
            return Ok(());
        }

        let from = 0_u64.to_be_bytes();
        let to = sealed.0.to_be_bytes();
        self.db.rocks.compact_range_cf(&self.db.family(FINALIZED)?, Some(from), Some(to));

        let from = checkpoint_key(Sequence(0));
        let to = checkpoint_key(sealed);
        self.db.rocks.compact_range_cf(&self.db.family(CONSENSUS)?, Some(from), Some(to));
        if should_trim { self.segment_writer.trim_oldest_segment() } else { Ok(()) }
    }

    /// Empties `edges` and `index_timestamp`, once after each start. Release 0.1 writes them, and
    /// no release reads them.
    pub(crate) fn drop_unused_indexes(&self) -> Result<(), StorageError> {
        if self.has_dropped_indexes.swap(true, Ordering::Relaxed) {
            return Ok(());
        }

        let from = [].as_slice();
        let to = [u8::MAX; 128].as_slice();
        for name in [EDGES, INDEX_TIMESTAMP] {
            let family = self.db.family(name)?;
            if self.db.rocks.iterator_cf(&family, IteratorMode::Start).next().is_some() {
                self.db
                    .rocks
                    .delete_file_in_range_cf(&family, from, to)
                    .map_err(|e| self.db.failed(e))?;
                let mut batch = WriteBatch::default();
                batch.delete_range_cf(&family, from, to);
                self.db.commit_unsynced(batch)?;
                self.db.rocks.compact_range_cf(&family, Some(from), Some(to));
            }
        }
        Ok(())
    }

    /// Rewrites all SST and blob files without their deleted rows, and empties the WAL.
    pub(crate) fn compact_tables(&self) -> Result<(), StorageError> {
        self.db.flush()?;
        let vertices = self.db.family(VERTICES)?;
        let collect_blobs = |enabled: &str| {
            let options = [
                ("enable_blob_garbage_collection", enabled),
                ("blob_garbage_collection_age_cutoff", "1.0"),
            ];
            self.db.rocks.set_options_cf(&vertices, &options).map_err(|e| self.db.failed(e))
        };

        collect_blobs("true")?;
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        for name in FAMILIES {
            let all = None::<&[u8]>;
            self.db.rocks.compact_range_cf_opt(&self.db.family(name)?, all, all, &options);
        }

        collect_blobs("false")?;
        *lock(&self.unfreed) = Unfreed::default();
        // A compaction reports its failure only by rejecting the next write.
        self.db.rocks.write(WriteBatch::default()).map_err(|e| self.db.failed(e))
    }

    /// Deletes the segments and id files all of whose records are pruned.
    pub(crate) fn free_segments(&self, pruning: &MutexGuard<'_, ()>) -> Result<(), StorageError> {
        let Some(base) = self.chain.base()? else { return Ok(()) };
        self.ids.free_id_files(base.sequence, pruning)?;
        self.segment_writer.delete_segments_up_to(base.sequence, pruning)
    }

    /// Deletes the vertex files that are older than all records in the tail. A damaged file is
    /// reported and kept.
    pub(crate) fn free_vertex_files(
        &self,
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let sealed = Some(self.segments.sealed()).filter(|sealed| *sealed > Sequence(0));
        let Some(base) = self.chain.base()?.map(|base| base.sequence).max(sealed) else {
            return Ok(());
        };
        self.tail.free_vertex_files_up_to(base)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        chain::base::Base, db::options::StorageOptions, metrics::StoreMetrics, storage::Storage,
    };
    use cretoai_types::{Hash, Tip};

    #[test]
    fn unused_indexes_of_an_older_release_are_emptied() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();

        for (key, is_flushed) in [([0; 88], true), ([u8::MAX; 88], false)] {
            let mut batch = WriteBatch::default();
            storage.db.put(&mut batch, EDGES, &key, &[]).unwrap();
            storage.db.put(&mut batch, INDEX_TIMESTAMP, &key[..52], &[]).unwrap();
            storage.db.commit(batch, false).unwrap();
            if is_flushed {
                storage.db.flush().unwrap();
            }
        }

        storage.reclaimer.drop_unused_indexes().unwrap();
        for name in [EDGES, INDEX_TIMESTAMP] {
            let rows = storage
                .db
                .rocks
                .iterator_cf(&storage.db.family(name).unwrap(), IteratorMode::Start);
            assert_eq!(rows.count(), 0, "{name}");
        }
    }

    #[test]
    fn a_restart_forgets_no_deleted_vertex_that_still_takes_space() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        // Each start writes the rows from before into tables.
        let open = || {
            let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
            Storage::open(directory.path(), options, metrics).unwrap()
        };

        let tip = Tip { height: Height(1), id: Hash([7; 32]) };
        let storage = open();
        let mut batch = WriteBatch::default();
        let key = [slot_of(NodeId(3), tip.height).as_slice(), &tip.id.0].concat();
        let data: Vec<u8> = (0..100_000).map(|_| rand::random()).collect();
        storage.db.put(&mut batch, VERTICES, &key, &data).unwrap();
        storage.db.commit(batch, false).unwrap();
        drop(storage);

        let storage = open();
        let mut batch = WriteBatch::default();
        let base = Base {
            sequence: Sequence(1),
            chain_hash: Hash::ZERO,
            time_ms: 0,
            tips: vec![(NodeId(3), tip)],
            joined_ms: None,
        };

        storage.records.delete_below(&mut batch, &base, []).unwrap();
        storage.db.commit(batch, false).unwrap();
        drop(storage);

        let storage = open();
        assert!(storage.reclaimer.sizes().tables > 50_000);
        lock(&storage.reclaimer.unfreed).since = Instant::now().checked_sub(FREE_WITHIN);
        storage.reclaimer.free_tables(1 << 40).unwrap();
        assert!(storage.reclaimer.sizes().tables < 50_000);
    }
}
