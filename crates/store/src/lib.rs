//! The durable state of a node, in RocksDB.
//!
//! | column family | key | value |
//! |---|---|---|
//! | `vertices`, `metadata`, `index_height` | see `lanes` | the vertices of each lane |
//! | `edges`, `index_timestamp` | | empty; release 0.1 needs the families |
//! | `metadata`, too | see `sealed`, `ids` | the catalogs of segments and id files |
//! | `index_height`, too | see `topics` | the records of each topic |
//! | `finalized` | sequence | [`Finalized`] |
//! | `payloads` | payload id | [`Location`], unless an id file has it |
//! | `recent` | see `recent` | the executed payloads that are still valid |
//! | `consensus` | see `votes`, `proofs`, `evidence` | genesis, state, votes, certificates, evidence |
//!
//! The first six are the specification's. Numbers in keys are big-endian, values are canonical
//! borsh. One turn of the engine is one write batch, and batches are written in the order of turns,
//! so a prefix of them survives a crash. Large vertices lie in files of their own, and their rows
//! may come with a later turn: see `vertex_files`. From protocol 2 on, certified records move from
//! this tail into segment files: see `sealed`.

/// Whether a test has removed this guard.
#[cfg(feature = "mutants")]
macro_rules! planted {
    ($mutant:ident) => {
        $crate::mutants::is_planted($crate::mutants::Mutant::$mutant)
    };
}

/// Without the feature `mutants`, no guard can be removed.
#[cfg(not(feature = "mutants"))]
macro_rules! planted {
    ($mutant:ident) => {
        false
    };
}

mod consensus;
mod db;
mod erasure;
mod error;
mod flags;
mod ids;
mod index;
mod metrics;
#[cfg(feature = "mutants")]
pub mod mutants;
mod pruning_wait;
mod read;
mod recovery;
mod retention;
mod retention_clock;
mod sealed;
mod size_limit;
#[doc(hidden)]
pub mod sync;
mod tail;
mod tools;
mod transfer;
mod watermark;

use crate::sync::lock;
use borsh::{BorshDeserialize, BorshSerialize};
pub use consensus::evidence::Counted;
use consensus::evidence::Listed;
use consensus::proofs::{Range, Sweep};
pub use consensus::snapshot::Base;
use consensus::thinning::Thinning;
use cretoai_archive::ChainProof;
pub use cretoai_ledger::{Decided, OrderedVertex, Receipted};
use cretoai_types::{
    CheckedVertex, Epoch, Hash, Height, NodeId, Outcome, OutcomeLeaf, Record, Sequence, Tip,
    encode, outcome_leaves,
};
pub use db::background::run_nicer;
pub use db::options::{StorageOptions, own_write_buffer};
use db::options::{cache, db_options, families, families_with, family_options, with_id_filter};
pub use db::page_cache::Released;
use db::reclaim::Unfreed;
pub use db::sizes::Sizes;
pub use error::StorageError;
use error::is_locked;
pub use flags::Flag;
use ids::{catalog::IdCatalog, replayed::ReplayedIds, sweep::IdSweep};
use index::Indexer;
pub use metrics::StoreMetrics;
pub use pruning_wait::PruningWait;
pub use read::fetch::{MAX_BLOCK_BYTES, fits_frame};
use recovery::files;
pub use recovery::files::{length_of, numbered};
pub use recovery::power_loss::TornTail;
use recovery::power_loss::{self, Recovery};
use recovery::wal::SyncMarker;
pub use retention::Retention;
pub use retention_clock::RetentionClock;
use rocksdb::{DB, FlushOptions, WriteBatch, WriteOptions};
use sealed::catalog::Segments;
pub use sealed::{catalog::OpenSegment, settings::Sealing};
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
    time::{Duration, Instant},
};
pub use tail::lanes::VertexMetadata;
use tail::vertex_files::{Extent, VertexFiles};
pub use tools::format1::{Decision, Format1Store};
pub use tools::offline::{FamilySize, MAX_FAULTS, Stopped, Verified};
pub use tools::rebuild::{Others, Rebuilt};
pub use transfer::archive::RetentionHold;
pub use transfer::backfill::Backfill;
pub use transfer::blocks::Signatures;
pub use transfer::heal::Healing;
pub use transfer::importer::ImportError;
pub use transfer::range::{CertificateGap, PeerLacksRecords};
pub use transfer::restore::Progress;
pub use transfer::rows::Import;
pub use transfer::segment_import::SegmentImport;
pub use watermark::Watermark;

const VERTICES: &str = "vertices";
const EDGES: &str = "edges";
const METADATA: &str = "metadata";
const INDEX_HEIGHT: &str = "index_height";
const INDEX_TIMESTAMP: &str = "index_timestamp";
const FINALIZED: &str = "finalized";
const PAYLOADS: &str = "payloads";
const CONSENSUS: &str = "consensus";
const RECENT: &str = "recent";
/// An earlier release opens no store that has another family. With a new one, nobody could go back
/// to the release before.
const FAMILIES: [&str; 9] = [
    VERTICES,
    EDGES,
    METADATA,
    INDEX_HEIGHT,
    INDEX_TIMESTAMP,
    FINALIZED,
    PAYLOADS,
    CONSENSUS,
    RECENT,
];

/// A decision as it is kept. Most of it are the outcomes, so readers that need none read it with
/// nothing in their place.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Finalized<O = Vec<Vec<Outcome>>> {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The author and height of each vertex of the record.
    pub places: Vec<(NodeId, Height)>,
    /// For each vertex of the record the outcomes of its payloads.
    pub outcomes: O,
}

/// A record without its vertices and outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
}

/// The authors and heights of vertices.
fn places_of<'v>(vertices: impl IntoIterator<Item = &'v CheckedVertex>) -> Vec<(NodeId, Height)> {
    vertices.into_iter().map(|vertex| (vertex.header().author, vertex.header().height)).collect()
}

impl<O> Finalized<O> {
    /// The place of a vertex of the record, by its position.
    #[must_use]
    pub fn place(&self, index: usize) -> Option<(NodeId, Tip)> {
        let ((author, height), id) = self.places.get(index).zip(self.record.vertices.get(index))?;
        Some((*author, Tip { height: *height, id: *id }))
    }

    /// The places of all its vertices, in their order.
    pub fn places(&self) -> impl Iterator<Item = (NodeId, Tip)> + '_ {
        (0..self.places.len()).filter_map(|index| self.place(index))
    }
}

impl Finalized {
    /// The outcomes of its payloads, in order. `vertices` are those of the record.
    fn leaves(&self, vertices: &[CheckedVertex]) -> Vec<OutcomeLeaf> {
        outcome_leaves(vertices.iter().zip(self.outcomes.iter().map(Vec::as_slice)))
    }
}

/// The place of a payload in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Location {
    /// The sequence that ordered it.
    pub sequence: Sequence,
    /// Its position among all payloads of that sequence.
    pub index: u32,
    /// The position of its vertex among those of the sequence.
    pub vertex: u32,
    /// Its position in that vertex.
    pub position: u32,
    /// The payload's outcome there.
    pub outcome: Outcome,
}

/// The newest format of rows and of the objects in them. A store gets it with its first id file or
/// block of version 2, and release 0.4 refuses it from then on. Opening upgrades a store of format
/// 3 to format 4. Any other format is refused by its number.
pub const FORMAT: u32 = 7;
/// The format of a store with a segment or an unsigned vertex. Release 0.1 refuses it.
const WITH_SEGMENTS: u32 = 6;
/// The format of a store with files of large vertices.
const WITH_VERTEX_FILES: u32 = 5;
/// The format of a new store.
const WITHOUT_VERTEX_FILES: u32 = 4;

/// How long a start waits for another process to release the database.
const LOCK_PATIENCE: Duration = Duration::from_secs(10);

/// The read-only side of a store: records, payloads, certificates and receipts, from the tail or
/// from segments. Code that takes a `&History` cannot change the store.
pub struct History {
    db: DB,
    path: PathBuf,
    metrics: StoreMetrics,
    vertex_files: VertexFiles,
    segments: Segments,
    ids: IdCatalog,
    /// The id of the chain, once its genesis was read.
    chain_id: OnceLock<Hash>,
    /// No record after this sequence has a payload with a topic.
    last_with_topic: AtomicU64,
    /// The sequence of that place, or 0 if no record is missing.
    pruned: AtomicU64,
    /// The newest record that a backfill copies, or 0 if none is pending.
    backfill_end: AtomicU64,
    /// The newest record that the last backfill found on no peer, or 0.
    backfill_missing: AtomicU64,
    /// Whether the records of older chains are missing although there is no base yet.
    awaits_lineage: AtomicBool,
    /// The first damage that anything which reads or writes here came upon.
    damage: Mutex<Option<String>>,
    /// The chains whose records a restore brought, the oldest first, with their ids; nothing until
    /// they are read.
    past: OnceLock<Vec<(Hash, ChainProof)>>,
    /// Replaces an empty `past` when a backfill begins.
    adopted_past: OnceLock<Vec<(Hash, ChainProof)>>,
    /// The evidence that counted, as far as a reader has asked.
    evidence: Mutex<Vec<Listed>>,
}

/// The engine's side of a store: it makes turns durable, and recovers their state after a restart.
#[derive(Clone, Copy)]
pub struct ConsensusLog<'s> {
    store: &'s Storage,
}

/// The store of one node. It opens, seals and prunes the database, and dereferences to its
/// [`History`]. The engine writes through [`Self::log`]. Older records come in through
/// [`SegmentImport`], [`Backfill`] and [`Healing`].
pub struct Storage {
    history: History,
    /// A lower bound of the format row. It is held while the format is raised.
    format: Mutex<u32>,
    has_dropped_indexes: AtomicBool,
    /// Whether rows may be in memory alone, and not in the log. It is held during each write.
    unlogged: Mutex<bool>,
    sync_marker: SyncMarker,
    /// The records since the newest kept proof; nothing until they are counted.
    range: Mutex<Option<Range>>,
    sweep: Mutex<Sweep>,
    thinning: Mutex<Thinning>,
    id_sweep: Mutex<IdSweep>,
    replayed_ids: Mutex<Option<ReplayedIds>>,
    states: Mutex<consensus::snapshot::States>,
    /// The second of the chain's time before which `recent` has no rows.
    forgotten: AtomicU64,
    /// Held by whoever moves the place at which the records begin.
    pruning: Mutex<()>,
    watermarks: Mutex<watermark::Watermarks>,
    /// Each [`RetentionHold`] has a clone.
    retention_holds: Arc<()>,
    unfreed: Mutex<Unfreed>,
    space: Mutex<size_limit::Space>,
    pruning_wait: Mutex<Option<PruningWait>>,
    erasure: Mutex<Option<erasure::ScannedOrders>>,
    /// No record after this sequence has a payload in the topic of erasure orders.
    last_with_order: AtomicU64,
}

impl std::ops::Deref for Storage {
    type Target = History;

    fn deref(&self) -> &History {
        &self.history
    }
}

impl Storage {
    /// Opens the database. In a folder without any file of a database it makes one. Over the
    /// remains of one it makes nothing. Writes that a power loss tore are truncated first.
    ///
    /// # Errors
    /// When RocksDB cannot open the database: another process holds it, a permission is missing, or
    /// there is damage. Damage that is found before the database is opened leaves every file as it
    /// is.
    pub fn open(
        path: &Path,
        options: StorageOptions,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        Self::open_with(path, db_options(options), options, metrics)
    }

    /// Opens the new store of a repair, which needs room beside the damaged one.
    ///
    /// RocksDB would preallocate a write buffer's worth of WAL, such as 44 MiB for a store of 2.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_for_repair(
        path: &Path,
        options: StorageOptions,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        let frugal = db_options(options).get_options_from_string("allow_fallocate=false");
        let frugal = frugal.map_err(|source| StorageError::of(path, source))?;
        Self::open_with(path, frugal, options, metrics)
    }

    fn open_with(
        path: &Path,
        mut db_options: rocksdb::Options,
        options: StorageOptions,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        // One pass over the MANIFEST suffices for an intact database with all column families.
        let plan = Recovery::plan(path).ok();
        let has_all_families = plan.as_ref().is_some_and(|plan| plan.has_all_families);
        if !has_all_families {
            Format1Store::refuse(path)?;
        }
        if !plan.is_some_and(|plan| plan.is_empty() && plan.corrupt_wal.is_none()) {
            power_loss::recover(path)?;
        }
        let found = files::look(path)?;
        db::background::start();
        db_options.create_if_missing(found == files::Found::Nothing);
        db_options.create_missing_column_families(found.is_new());
        let cache = cache(options.cache_bytes);
        let began = Instant::now();
        let ids = IdCatalog::default();
        let db = loop {
            let families =
                if has_all_families { families_with(&cache, true) } else { families(&cache, path) };
            let families = with_id_filter(families, &cache, &ids);
            match DB::open_cf_descriptors(&db_options, path, families) {
                Ok(db) => break db,
                // A pod that was deleted by force may still be ending while its successor starts.
                Err(error)
                    if error.kind() == rocksdb::ErrorKind::IOError
                        && is_locked(&error)
                        && began.elapsed() < LOCK_PATIENCE =>
                {
                    std::thread::sleep(Duration::from_millis(100));
                }
                Err(source) => return Err(StorageError::of(path, source)),
            }
        };
        let mut storage = Self::of(db, path, metrics);
        storage.history.vertex_files.full = options.write_buffer_bytes as u64 / 4;
        storage.history.ids = ids;
        storage.check_files()?;
        storage.create_recent(&cache)?;
        let storage = storage.of_this_format()?;
        storage.compress_quickly()?;
        storage.flush_places_early(options)?;
        storage.segments.size_cache(options.cache_bytes);
        storage.load_catalog()?;
        storage.open_segments()?;
        storage.open_id_files()?;
        storage.open_vertex_files()?;
        storage.open_topics()?;
        storage.note_unfreed()?;
        Ok(storage)
    }

    fn of(db: DB, path: &Path, metrics: Arc<impl AsRef<StoreMetrics>>) -> Self {
        Self {
            history: History {
                db,
                path: path.to_owned(),
                metrics: (*metrics).as_ref().clone(),
                vertex_files: VertexFiles::of(path),
                segments: Segments::default(),
                ids: IdCatalog::default(),
                chain_id: OnceLock::new(),
                last_with_topic: AtomicU64::new(u64::MAX),
                pruned: AtomicU64::default(),
                backfill_end: AtomicU64::default(),
                backfill_missing: AtomicU64::default(),
                awaits_lineage: AtomicBool::default(),
                damage: Mutex::default(),
                past: OnceLock::new(),
                adopted_past: OnceLock::new(),
                evidence: Mutex::default(),
            },
            format: Mutex::default(),
            has_dropped_indexes: AtomicBool::default(),
            unlogged: Mutex::default(),
            sync_marker: SyncMarker::of(path),
            range: Mutex::new(None),
            sweep: Mutex::default(),
            thinning: Mutex::default(),
            id_sweep: Mutex::default(),
            replayed_ids: Mutex::default(),
            states: Mutex::default(),
            forgotten: AtomicU64::default(),
            pruning: Mutex::default(),
            watermarks: Mutex::default(),
            retention_holds: Arc::default(),
            unfreed: Mutex::default(),
            space: Mutex::default(),
            pruning_wait: Mutex::default(),
            erasure: Mutex::default(),
            last_with_order: AtomicU64::new(u64::MAX),
        }
    }

    /// The first damage that any reader or compaction found since the start.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        self.ask_compactions();
        lock(&self.damage).clone()
    }

    /// Notes damage because of which a compaction failed. RocksDB takes no write from then on, and
    /// an idle node would not notice it.
    fn ask_compactions(&self) {
        let failed = self.db.property_int_value("rocksdb.background-errors").ok().flatten();
        // An empty batch changes nothing.
        if failed.is_some_and(|failed| failed > 0)
            && let Err(source) = self.db.write(WriteBatch::default())
        {
            let error = self.failed(source);
            tracing::debug!(%error, "the database rejects writes");
        }
    }

    fn put(
        &self,
        batch: &mut WriteBatch,
        family: &'static str,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        batch.put_cf(&self.family(family)?, key, value);
        Ok(())
    }

    fn commit(&self, batch: WriteBatch, sync: bool) -> Result<(), StorageError> {
        self.commit_after(Duration::ZERO, batch, sync)
    }

    /// Writes a batch whose vertices took so long to become durable. The metrics count both.
    fn commit_after(
        &self,
        synced: Duration,
        mut batch: WriteBatch,
        sync: bool,
    ) -> Result<(), StorageError> {
        let mut unlogged = lock(&self.unlogged);
        if *unlogged {
            // After a crash the log would otherwise bring this batch back without those before it.
            self.flush()?;
            *unlogged = false;
        }
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.sync_marker.append_to(&mut batch);
        let began = Instant::now();
        self.db.write_opt(batch, &options).map_err(|e| self.failed(e))?;
        if sync {
            self.sync_marker.advance(self.db.latest_sequence_number());
            self.metrics.rocksdb_write.observe((synced + began.elapsed()).as_secs_f64());
        }
        Ok(())
    }

    /// Writes a batch that needs no fsync, with the log or without it, as those before it.
    fn commit_alike(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.write_alike(batch, &lock(&self.unlogged))
    }

    /// The same for a caller that keeps other writes from beginning.
    fn write_alike(
        &self,
        mut batch: WriteBatch,
        unlogged: &MutexGuard<'_, bool>,
    ) -> Result<(), StorageError> {
        let mut options = WriteOptions::default();
        options.disable_wal(**unlogged);
        self.sync_marker.append_to(&mut batch);
        self.db.write_opt(batch, &options).map_err(|e| self.failed(e))
    }

    /// Writes everything that is in memory alone to the tables.
    fn flush(&self) -> Result<(), StorageError> {
        let families = FAMILIES.into_iter().map(|name| self.family(name));
        let families = families.collect::<Result<Vec<_>, _>>()?;
        let families: Vec<_> = families.iter().collect();
        self.db.flush_cfs_opt(&families, &FlushOptions::default()).map_err(|e| self.failed(e))
    }

    /// Writes the record of a decision, and the new places of its vertices and payloads.
    fn put_finalized<'v>(
        &self,
        batch: &mut WriteBatch,
        indexer: &mut Indexer,
        finalized: &Finalized,
        vertices: impl Iterator<Item = &'v CheckedVertex> + Clone,
    ) -> Result<(), StorageError> {
        self.put_recent(batch, finalized, vertices.clone())?;
        let sequence = finalized.record.proposal.sequence;
        let payloads = vertices.clone().flat_map(|vertex| &vertex.vertex().payloads);
        self.put_topics(batch, sequence, payloads)?;
        for (index, (vertex, outcomes)) in (0..).zip(vertices.zip(&finalized.outcomes)) {
            self.put_decided(batch, vertex, VertexMetadata { finalized: sequence, index })?;
            indexer.add(self, (sequence, index), vertex.payloads(), outcomes)?;
        }
        indexer.flush(self, batch)?;
        self.put(batch, FINALIZED, &sequence.0.to_be_bytes(), &encode(finalized))
    }
}
