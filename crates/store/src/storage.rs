//! Opens a store, and connects its components.

use crate::{
    chain::{Chain, backfill::BackfillState, evidence::EvidenceLog, signer::Signer},
    consensus::ConsensusLog,
    db::{
        Database, background,
        options::{StorageOptions, cache, db_options, families, families_with, with_id_filter},
    },
    erasure::ErasureOrders,
    error::{StorageError, is_locked},
    format1::Format1Store,
    ids::{IdIndex, build::IdFileBuilder, catalog::IdCatalog},
    maintenance::{
        builder::SegmentBuilder, merge::SegmentMerger, orphans::Orphans, scrub::Scrubber,
        sealer::Sealer, thinning::CertificateThinner,
    },
    metrics::StoreMetrics,
    proofs::Proofs,
    read::History,
    reclaim::Reclaimer,
    recovery::{
        files::{self, SEGMENTS},
        power_loss::{self, LOCK_TIMEOUT, Recovery},
    },
    retention::{Pruner, delete::RecordDeleter, size_limit::SizeLimit, watermark::ArchiveGuard},
    sealed::{Segments, files::SegmentWriter, names::name},
    serve::{PeerServer, export::Exporter},
    tail::{Tail, recent::RecentPayloads, vertex_files::VertexFiles},
    topics::TopicIndex,
    verify::Verifier,
    write::{RecordWriter, restore::Restore},
};
use rocksdb::{Cache, DB, Options, checkpoint::Checkpoint};
use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// A frozen copy is read once and in order, so a small cache is enough.
const FROZEN_CACHE_BYTES: usize = 8 << 20;
/// The maximum number of open files of a frozen copy.
const FROZEN_OPEN_FILES: i32 = 64;

/// The store of one node. It opens the database and owns the components, and dereferences to its
/// [`History`].
pub struct Storage {
    pub(crate) db: Arc<Database>,
    pub(crate) chain: Arc<Chain>,
    pub(crate) backfill: Arc<BackfillState>,
    pub(crate) signer: Arc<Signer>,
    pub(crate) evidence: Arc<EvidenceLog>,
    pub(crate) tail: Arc<Tail>,
    pub(crate) recent: Arc<RecentPayloads>,
    pub(crate) segments: Arc<Segments>,
    pub(crate) segment_writer: Arc<SegmentWriter>,
    pub(crate) proofs: Arc<Proofs>,
    pub(crate) topics: Arc<TopicIndex>,
    pub(crate) ids: Arc<IdIndex>,
    pub(crate) id_builder: Arc<IdFileBuilder>,
    pub(crate) history: Arc<History>,
    pub(crate) records: Arc<RecordWriter>,
    pub(crate) restore: Arc<Restore>,
    pub(crate) exporter: Arc<Exporter>,
    pub(crate) peer_server: Arc<PeerServer>,
    pub(crate) reclaimer: Arc<Reclaimer>,
    pub(crate) log: Arc<ConsensusLog>,
    pub(crate) orphans: Arc<Orphans>,
    pub(crate) sealer: Arc<Sealer>,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) archive_guard: Arc<ArchiveGuard>,
    #[cfg(test)]
    pub(crate) size_limit: Arc<SizeLimit>,
    #[cfg(test)]
    pub(crate) deleter: Arc<RecordDeleter>,
    pub(crate) pruner: Arc<Pruner>,
    pub(crate) erasure: Arc<ErasureOrders>,
    pub(crate) verifier: Arc<Verifier>,
}

impl std::ops::Deref for Storage {
    type Target = History;

    fn deref(&self) -> &History {
        &self.history
    }
}

impl Storage {
    /// Opens the store, after truncating any writes that a power loss tore.
    ///
    /// A new database is created only if the directory has no database files, and never over the
    /// remains of one.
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

    /// Opens the new store of a repair, without preallocation.
    ///
    /// It shares the disk with the damaged store. RocksDB would preallocate a write buffer's worth
    /// of WAL, such as 44 MiB for a store of 2 MiB.
    ///
    /// # Errors
    /// The errors of [`Self::open`].
    pub fn open_for_repair(
        path: &Path,
        options: StorageOptions,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        let repair_options = db_options(options).get_options_from_string("allow_fallocate=false");
        let repair_options = repair_options.map_err(|source| StorageError::of(path, source))?;
        Self::open_with(path, repair_options, options, metrics)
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
        background::start();
        db_options.create_if_missing(found == files::Found::Nothing);
        db_options.create_missing_column_families(found.is_new());

        let cache = cache(options.cache_bytes);
        let began = Instant::now();
        let ids = IdCatalog::default();
        let db = loop {
            let families =
                if has_all_families { families_with(&cache, true) } else { families(&cache, path) };
            let families = with_id_filter(families, &cache, ids.clone());
            match DB::open_cf_descriptors(&db_options, path, families) {
                Ok(db) => break db,
                // A pod that was force-deleted may still hold the lock while its successor starts.
                Err(error)
                    if error.kind() == rocksdb::ErrorKind::IOError
                        && is_locked(&error)
                        && began.elapsed() < LOCK_TIMEOUT =>
                {
                    std::thread::sleep(Duration::from_millis(100));
                }
                Err(source) => return Err(StorageError::of(path, source)),
            }
        };

        let vertex_file_bytes = options.write_buffer_bytes as u64 / 4;
        let storage = Self::assemble(db, path, metrics, ids, vertex_file_bytes);
        storage.db.check_files()?;
        storage.tail.check_vertex_files()?;
        storage.db.create_recent(&cache)?;
        storage.db.check_format()?;

        storage.db.compress_quickly()?;
        storage.db.flush_places_early(options)?;
        storage.segments.size_cache(options.cache_bytes);

        storage.load_catalogs()?;
        storage.orphans.open_segments()?;
        storage.ids.open_id_files()?;
        storage.tail.open_vertex_files()?;
        storage.reclaimer.free_vertex_files(&storage.chain.lock_pruning())?;
        storage.topics.open_topics()?;
        storage.reclaimer.note_unfreed()?;
        Ok(storage)
    }

    /// Reads the base and the catalogs of id files and segments. Opens no file.
    pub(crate) fn load_catalogs(&self) -> Result<(), StorageError> {
        self.chain.load_base()?;
        self.ids.load_catalog()?;
        self.segments.load_catalog()
    }

    /// Hard-links all segments and id files into a frozen copy, or copies them to another file
    /// system. The caller holds the pruning lock. A missing file is missing in the copy, too.
    pub(crate) fn link_segments(&self, copy: &Path) -> io::Result<()> {
        let directory = copy.join(SEGMENTS);
        fs::create_dir(&directory)?;
        for name in self.segments.list().iter().map(name).chain(self.ids.catalog.names()) {
            match files::link(&self.segments.segment_path(&name), &directory.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        Ok(())
    }

    /// Creates a frozen copy of the store in a new directory, from a RocksDB checkpoint. It
    /// consists of hard links, so it is fast, and takes space only for the files that the live
    /// store replaces meanwhile.
    ///
    /// # Errors
    /// When the links cannot be made.
    pub fn freeze(&self, directory: &Path) -> Result<(), StorageError> {
        // The lock keeps a vertex file from being deleted between the checkpoint and its link.
        let _pruning = self.chain.lock_pruning();
        Checkpoint::new(&self.db.rocks)
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory))
            .map_err(|error| StorageError::of(directory, error))?;

        self.link_segments(directory).map_err(|e| self.db.io_failed(e))?;
        self.tail.link_vertex_files(directory).map_err(|e| self.db.io_failed(e))
    }

    /// Opens a frozen copy, for reading only.
    ///
    /// # Errors
    /// When RocksDB cannot open it.
    pub fn open_frozen(
        directory: &Path,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        let mut options = Options::default();
        options.set_max_open_files(FROZEN_OPEN_FILES);
        // Without this, RocksDB crashes if the MANIFEST of the copy still names a WAL.
        options.set_track_and_verify_wals_in_manifest(true);

        let cache = Cache::new_lru_cache(FROZEN_CACHE_BYTES);
        let families = families(&cache, directory);
        let db = DB::open_cf_descriptors_read_only(&options, directory, families, false)
            .map_err(|error| StorageError::of(directory, error))?;

        let storage = Self::assemble(db, directory, metrics, IdCatalog::default(), u64::MAX);
        storage.db.check_format()?;
        storage.load_catalogs()?;
        Ok(storage)
    }

    /// Connects the components, each after those that it uses. A vertex file is closed once it has
    /// `vertex_file_bytes`.
    pub(crate) fn assemble(
        rocks: DB,
        path: &Path,
        metrics: Arc<impl AsRef<StoreMetrics>>,
        id_catalog: IdCatalog,
        vertex_file_bytes: u64,
    ) -> Self {
        let metrics = (*metrics).as_ref().clone();
        let vertex_files = VertexFiles::of(path, vertex_file_bytes);
        let db = Arc::new(Database::new(rocks, metrics, path));

        let chain = Arc::new(Chain::new(&db));
        let backfill = Arc::new(BackfillState::new(&db, &chain));
        let signer = Arc::new(Signer::new(&db, &chain));
        let evidence = Arc::new(EvidenceLog::new(&db, &chain));

        let tail = Arc::new(Tail::new(&db, vertex_files));
        let recent = Arc::new(RecentPayloads::new(&db));
        let segments = Arc::new(Segments::new(&db, &chain));
        let segment_writer = Arc::new(SegmentWriter::new(&db, &chain, &segments));
        let proofs = Arc::new(Proofs::new(&db, &chain, &segments));
        let topics = Arc::new(TopicIndex::new(&db, &segments));
        let ids = Arc::new(IdIndex::new(&db, &chain, &segments, id_catalog));
        let id_builder =
            Arc::new(IdFileBuilder::new(&db, &chain, &segments, &segment_writer, &ids));

        let history = Arc::new(History::new(&db, &chain, &tail, &segments, &proofs, &topics, &ids));
        let records =
            Arc::new(RecordWriter::new(&db, &chain, &tail, &recent, &proofs, &topics, &ids));
        let restore = Arc::new(Restore::new(&db, &chain, &records));
        let exporter = Arc::new(Exporter::new(&db, &chain, &segments, &proofs, &history));
        let peer_server = Arc::new(PeerServer::new(
            &db, &chain, &evidence, &segments, &proofs, &history, &exporter,
        ));
        let reclaimer =
            Arc::new(Reclaimer::new(&db, &chain, &tail, &segments, &segment_writer, &ids));

        let log = Arc::new(ConsensusLog::new(
            &db, &chain, &backfill, &signer, &evidence, &tail, &recent, &segments, &proofs,
            &topics, &history, &records, &reclaimer,
        ));

        let orphans = Arc::new(Orphans::new(
            &db,
            &chain,
            &signer,
            &segments,
            &segment_writer,
            &history,
            &reclaimer,
        ));
        let thinner = Arc::new(CertificateThinner::new(
            &db,
            &chain,
            &segments,
            &segment_writer,
            &proofs,
            &history,
        ));
        let merger =
            Arc::new(SegmentMerger::new(&db, &chain, &segments, &segment_writer, &reclaimer));
        let segment_builder =
            Arc::new(SegmentBuilder::new(&db, &chain, &tail, &segment_writer, &proofs, &history));
        let sealer = Arc::new(Sealer::new(
            &db,
            &chain,
            &backfill,
            &signer,
            &tail,
            &segments,
            &segment_writer,
            &proofs,
            &ids,
            &id_builder,
            &history,
            &reclaimer,
            &orphans,
            &thinner,
            &merger,
            &segment_builder,
        ));
        let scrubber = Arc::new(Scrubber::new(&db, &segments, &ids));

        let archive_guard = Arc::new(ArchiveGuard::new(&db, &chain, &backfill, &history));
        let size_limit = Arc::new(SizeLimit::new(
            &db,
            &chain,
            &tail,
            &segments,
            &segment_writer,
            &ids,
            &reclaimer,
            &thinner,
            &sealer,
        ));
        let deleter = Arc::new(RecordDeleter::new(
            &db, &chain, &tail, &segments, &proofs, &topics, &ids, &history, &records, &reclaimer,
        ));
        let pruner = Arc::new(Pruner::new(
            &db,
            &chain,
            &history,
            &reclaimer,
            &archive_guard,
            &size_limit,
            &deleter,
        ));
        let erasure = Arc::new(ErasureOrders::new(&db, &chain, &topics, &history));
        let verifier =
            Arc::new(Verifier::new(&db, &chain, &tail, &segments, &topics, &ids, &history));

        Self {
            db,
            chain,
            backfill,
            signer,
            evidence,
            tail,
            recent,
            segments,
            segment_writer,
            proofs,
            topics,
            ids,
            id_builder,
            history,
            records,
            restore,
            exporter,
            peer_server,
            reclaimer,
            log,
            orphans,
            sealer,
            scrubber,
            archive_guard,
            #[cfg(test)]
            size_limit,
            #[cfg(test)]
            deleter,
            pruner,
            erasure,
            verifier,
        }
    }

    /// Returns the RocksDB instance, with its path, flags and damage.
    #[must_use]
    pub fn database(&self) -> &Database {
        &self.db
    }

    /// Returns the metadata of the chain.
    #[must_use]
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Returns the progress of the backfill.
    #[must_use]
    pub fn backfill(&self) -> &BackfillState {
        &self.backfill
    }

    /// Returns the component that binds this store's votes to one key.
    #[must_use]
    pub fn signer(&self) -> &Signer {
        &self.signer
    }

    /// Returns the log of executed evidence.
    #[must_use]
    pub fn evidence(&self) -> &EvidenceLog {
        &self.evidence
    }

    /// Returns the vertices that are not sealed yet.
    #[must_use]
    pub fn tail(&self) -> &Tail {
        &self.tail
    }

    /// Returns the reader of sealed records.
    #[must_use]
    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    /// Returns the reader of the records' certificates.
    #[must_use]
    pub fn proofs(&self) -> &Proofs {
        &self.proofs
    }

    /// Returns the index by topic.
    #[must_use]
    pub fn topics(&self) -> &TopicIndex {
        &self.topics
    }

    /// Returns the index by payload id.
    #[must_use]
    pub fn ids(&self) -> &IdIndex {
        &self.ids
    }

    /// Returns the writer of a restore.
    #[must_use]
    pub fn restore(&self) -> &Restore {
        &self.restore
    }

    /// Returns the reader for backups.
    #[must_use]
    pub fn exporter(&self) -> &Exporter {
        &self.exporter
    }

    /// Returns the component that responds to peers.
    #[must_use]
    pub fn peer_server(&self) -> &PeerServer {
        &self.peer_server
    }

    /// Returns the component that measures and frees disk space.
    #[must_use]
    pub fn reclaimer(&self) -> &Reclaimer {
        &self.reclaimer
    }

    /// Returns the consensus log.
    #[must_use]
    pub fn log(&self) -> &ConsensusLog {
        &self.log
    }

    /// Returns the component that handles segment files without a catalog row.
    #[must_use]
    pub fn orphans(&self) -> &Orphans {
        &self.orphans
    }

    /// Returns the component that drives sealing and compaction.
    #[must_use]
    pub fn sealer(&self) -> &Sealer {
        &self.sealer
    }

    /// Returns the component that checks segments in the background.
    #[must_use]
    pub fn scrubber(&self) -> &Scrubber {
        &self.scrubber
    }

    /// Returns the watermarks that limit pruning.
    #[must_use]
    pub fn archive_guard(&self) -> &ArchiveGuard {
        &self.archive_guard
    }

    /// Returns the component that drives retention.
    #[must_use]
    pub fn pruner(&self) -> &Pruner {
        &self.pruner
    }

    /// Returns the reader of the erasure orders in the records.
    #[must_use]
    pub fn erasure(&self) -> &ErasureOrders {
        &self.erasure
    }

    /// Returns the component that checks the whole store.
    #[must_use]
    pub fn verifier(&self) -> &Verifier {
        &self.verifier
    }
}
