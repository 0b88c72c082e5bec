//! The chain as an archive, to be read for a backup.
//!
//! The rule: only chain data leaves the node. Its identity, votes, marks and views stay here,
//! because a backup must not hold anything that a node could go on signing with.

use crate::{CONSENSUS, History, Storage, StorageError, consensus::votes::FORMAT_KEY, families};
use crate::{WITH_SEGMENTS, metrics::StoreMetrics, sync::lock};
use cretoai_archive::{ChainProof, Frame, Lineage};
use cretoai_types::{PROTOCOL_2, Sequence, SignedGenesis, Snapshot};
use rocksdb::{Cache, DB, Options, checkpoint::Checkpoint};
use std::{path::Path, sync::Arc};

/// A frozen copy is read once and in order, so a small cache is enough.
const CACHE: usize = 8 << 20;
/// Files that a frozen copy may have open.
const FILES: i32 = 64;

/// Pauses retention until it is dropped.
pub struct RetentionHold {
    _holds: Arc<()>,
}

impl History {
    /// Whether the store may lack vertex signatures: it has the format for that, or its chain runs
    /// protocol 2.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_compact(&self) -> Result<bool, StorageError> {
        if self.get::<u32>(CONSENSUS, FORMAT_KEY)? >= Some(WITH_SEGMENTS) {
            return Ok(true);
        }
        let Some(SignedGenesis { genesis, .. }) = self.genesis()? else { return Ok(false) };
        Ok(self.validators_of(&genesis, self.state(&genesis)?.epoch)?.protocol >= PROTOCOL_2)
    }

    /// The newest snapshot, if there is one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn newest_snapshot(&self) -> Result<Option<Snapshot>, StorageError> {
        self.served_snapshot(u64::MAX)
    }

    /// The certificates that lead from the first genesis to the stable checkpoint.
    ///
    /// # Errors
    /// When the store cannot be read, or has no genesis yet.
    pub fn lineage(&self) -> Result<Lineage, StorageError> {
        let genesis = self.genesis()?.ok_or_else(|| self.damaged("there is no genesis"))?;
        let checkpoint = self.stable()?;
        let epochs = match &checkpoint {
            Some(checkpoint) => self.epochs_before(&genesis.genesis, checkpoint.state.epoch)?,
            None => Vec::new(),
        };
        let mut chains: Vec<_> = self.past()?.iter().map(|(_, chain)| chain.clone()).collect();
        chains.push(ChainProof { genesis, epochs, checkpoint });
        Ok(Lineage(chains))
    }

    /// Gives the frames of one record to `take`, until `take` returns false. Returns whether there
    /// is such a record.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn frames(
        &self,
        sequence: Sequence,
        mut take: impl FnMut(Frame) -> bool,
    ) -> Result<bool, StorageError> {
        let Some(finalized) = self.finalized(sequence)? else { return Ok(false) };
        self.visit_frames(finalized, |_| true, |frame| Ok(take(frame)))?;
        Ok(true)
    }
}

impl Storage {
    /// Keeps all records from [`History::first`] on, for a reader of the live store.
    #[must_use]
    pub fn hold_retention(&self) -> RetentionHold {
        // Waits for a deletion in progress.
        let _pruning = lock(&self.pruning);
        RetentionHold { _holds: Arc::clone(&self.retention_holds) }
    }

    pub(crate) fn is_retention_held(&self) -> bool {
        Arc::strong_count(&self.retention_holds) > 1
    }

    /// Makes a frozen copy of the database in a new folder. The copy has hard links, so it takes no
    /// time, and no room except for tables that compactions replace meanwhile.
    ///
    /// # Errors
    /// When the links cannot be made.
    pub fn freeze(&self, folder: &Path) -> Result<(), StorageError> {
        // No file of vertices goes between the copy of its rows and its link.
        let _pruning = lock(&self.pruning);
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(folder))
            .map_err(|error| StorageError::of(folder, error))?;
        self.link_segments(folder).map_err(|e| self.in_folder(e))?;
        self.link_vertex_files(folder).map_err(|e| self.in_folder(e))
    }

    /// Opens a frozen copy, for reading only.
    ///
    /// # Errors
    /// When RocksDB cannot open it.
    pub fn open_frozen(
        folder: &Path,
        metrics: Arc<impl AsRef<StoreMetrics>>,
    ) -> Result<Self, StorageError> {
        let mut options = Options::default();
        options.set_max_open_files(FILES);
        // Without this, RocksDB crashes if the MANIFEST of the copy still names a log.
        options.set_track_and_verify_wals_in_manifest(true);
        let cache = Cache::new_lru_cache(CACHE);
        let families = families(&cache, folder);
        let db = DB::open_cf_descriptors_read_only(&options, folder, families, false)
            .map_err(|error| StorageError::of(folder, error))?;
        let storage = Self::of(db, folder, metrics).of_this_format()?;
        storage.load_catalog()?;
        Ok(storage)
    }
}
