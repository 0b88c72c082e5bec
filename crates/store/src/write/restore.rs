//! Imports the archive of another chain into a store that has no chain yet.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `restored/lineage` | [`Lineage`]: the certificates of the archive |
//! | `restored/progress` | [`Progress`]: the end of the imported records |
//!
//! Invariant: every written record was verified by a replay, and the progress is written in the
//! same batch, so an interrupted restore continues where it stopped.

use super::{RecordWriter, import::Import};
use crate::{
    chain::{
        Chain,
        base::Base,
        lineage::{Progress, chain_hash_before, era_ends},
    },
    db::Database,
    error::StorageError,
    schema::{
        CONSENSUS,
        keys::{BASE, LINEAGE, PROGRESS},
    },
};
use cretoai_archive::{Lineage, Taken};
use cretoai_types::{Hash, Sequence, encode};
use rocksdb::WriteBatch;
use std::sync::Arc;

/// Writes the lineage, the records and the progress of a restore.
pub struct Restore {
    db: Arc<Database>,
    chain: Arc<Chain>,
    records: Arc<RecordWriter>,
}

impl Restore {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>, records: &Arc<RecordWriter>) -> Self {
        Self { db: Arc::clone(db), chain: Arc::clone(chain), records: Arc::clone(records) }
    }

    /// Begins a restore, or continues one for which there are newer certificates. A `progress` of
    /// sequence 0 also undoes [`Self::start_restore_at`].
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn begin_restore(
        &self,
        lineage: &Lineage,
        progress: &Progress,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, CONSENSUS, LINEAGE, &encode(lineage))?;
        self.db.put(&mut batch, CONSENSUS, PROGRESS, &encode(progress))?;
        if progress.sequence == Sequence(0) {
            batch.delete_cf(&self.db.family(CONSENSUS)?, BASE);
            self.chain.publish_base(Sequence(0));
        }
        self.db.commit(batch, true)
    }

    /// Makes an empty restore start at the record `first`, which names the chain hash `previous`
    /// and has the time `time_ms`. Earlier records count as pruned. Returns the progress before
    /// that record.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn start_restore_at(
        &self,
        lineage: &Lineage,
        first: Sequence,
        previous: Hash,
        time_ms: u64,
    ) -> Result<Progress, StorageError> {
        let sequence = Sequence(first.0.saturating_sub(1));
        let chain_hash = chain_hash_before(&era_ends(lineage), first, previous);
        let progress = Progress { sequence, chain_hash, payloads: 0, time_ms };
        let base = Base { sequence, chain_hash, time_ms, tips: Vec::new(), joined_ms: None };

        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, CONSENSUS, BASE, &encode(&base))?;
        self.db.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress))?;
        self.db.commit(batch, true)?;
        self.chain.publish_base(sequence);
        Ok(progress)
    }

    /// Adds the content of a replayed frame.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn import(&self, import: &mut Import, frame: Taken) -> Result<(), StorageError> {
        import.add_frame(&self.records, frame)
    }

    /// Commits the added records and the progress in one synced batch. The last record must be
    /// complete. Returns the progress, or `None` if no record was added.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn finish_import(
        &self,
        mut import: Import,
        payloads: u64,
    ) -> Result<Option<Progress>, StorageError> {
        let progress = import.newest.map(|(sequence, chain_hash, time_ms)| Progress {
            sequence,
            chain_hash,
            payloads,
            time_ms,
        });
        if let Some(progress) = &progress {
            self.db.put(&mut import.batch, CONSENSUS, PROGRESS, &encode(progress))?;
        }

        self.db.commit(import.batch, true)?;
        Ok(progress)
    }
}
