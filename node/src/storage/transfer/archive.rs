//! The chain as an archive, to be read for a backup.
//!
//! The rule: only chain data leaves the node. Its identity, votes, marks and views stay here,
//! because a backup must not hold anything that a node could go on signing with.

use crate::storage::{Finalized, Storage, StorageError, families};
use crate::{metrics::Metrics, sync::lock};
use cretoai_archive::{ChainProof, Frame, Lineage, OrderedVertex};
use cretoai_types::Sequence;
use rocksdb::{Cache, DB, Options, checkpoint::Checkpoint};
use std::{path::Path, sync::Arc};

/// A frozen copy is read once and in order, so a small cache is enough.
const CACHE: usize = 8 << 20;
/// Files that a frozen copy may have open.
const FILES: i32 = 64;

impl Storage {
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
    pub fn open_frozen(folder: &Path, metrics: Arc<Metrics>) -> Result<Self, StorageError> {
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
        let places: Vec<_> = finalized.places().collect();
        let Finalized { record, outcomes, .. } = finalized;
        if !take(Frame::Record(record)) {
            return Ok(true);
        }
        for ((author, tip), outcomes) in places.into_iter().zip(outcomes) {
            let vertex = self.vertex_of(sequence, author, tip)?;
            if !take(Frame::Vertex(Box::new(OrderedVertex { vertex, outcomes }))) {
                return Ok(true);
            }
        }
        if let Some(certificate) = self.checkpoint_at(sequence)? {
            take(Frame::Checkpoint(Box::new(certificate)));
        }
        Ok(true)
    }
}
