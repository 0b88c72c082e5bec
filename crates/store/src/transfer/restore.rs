//! Imports the archive of another chain into a store that has no chain yet.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `restored/lineage` | [`Lineage`]: the certificates of the archive |
//! | `restored/progress` | [`Progress`]: the end of the imported records |
//!
//! The rule: all written records were replayed, and the progress is written with them, so that an
//! interrupted restore continues where it stopped.

use super::{range::era_ends, rows::Import};
use crate::{Base, CONSENSUS, History, Storage, StorageError, consensus::snapshot::BASE};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{ChainProof, Lineage, Taken};
use cretoai_types::{
    CheckpointCertificate, Domain, Epoch, Genesis, Hash, Origin, Sequence, encode,
};
use rocksdb::WriteBatch;
use std::sync::atomic::Ordering;

pub(crate) const LINEAGE: &[u8] = b"restored/lineage";
pub(crate) const PROGRESS: &[u8] = b"restored/progress";

/// The end of the imported records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Progress {
    /// The last whole record.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The payloads up to there.
    pub payloads: u64,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
}

/// The chain hash before the record `first`, which names `previous`. The first record of a restored
/// chain names its chain id instead, so the ends of the eras take precedence.
pub(super) fn chain_hash_before(
    ends: &[CheckpointCertificate],
    first: Sequence,
    previous: Hash,
) -> Hash {
    let end = ends.iter().find(|end| end.state.sequence.next() == first);
    end.map_or(previous, |end| end.state.chain_hash)
}

fn with_id(chain: ChainProof) -> (Hash, ChainProof) {
    (chain.genesis.genesis.chain_id(), chain)
}

impl History {
    /// The certificates and the progress of a restore, if there was one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn restored(&self) -> Result<Option<(Lineage, Progress)>, StorageError> {
        let lineage = self.get(CONSENSUS, LINEAGE)?;
        Ok(lineage.zip(self.get(CONSENSUS, PROGRESS)?))
    }

    /// The chains that this one continues and whose records are here, the oldest first, with their
    /// ids. This is read only once there is a genesis, because only a backfill changes it then.
    pub(crate) fn past(&self) -> Result<&[(Hash, ChainProof)], StorageError> {
        if let Some(past) = self.adopted_past.get().or(self.past.get()) {
            return Ok(past);
        }
        let past = self.restored()?.map(|(lineage, _)| lineage.0).unwrap_or_default();
        Ok(self.past.get_or_init(|| past.into_iter().map(with_id).collect()))
    }

    /// Whether the store is known to have the lineage of older chains. Never waits for the disk.
    pub fn has_past(&self) -> bool {
        self.adopted_past.get().or(self.past.get()).is_some_and(|past| !past.is_empty())
    }

    /// The histories that the chain of `genesis` continues, the oldest first. Older ones than the
    /// newest are known only if their records were restored here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn origins(&self, genesis: &Genesis) -> Result<Vec<Origin>, StorageError> {
        let past = self.past()?.iter().map(|(_, chain)| &chain.genesis.genesis);
        Ok(past.chain([genesis]).filter_map(|genesis| genesis.origin.clone()).collect())
    }

    /// The chain that decided a sequence, with its id, if it is not this one.
    pub(crate) fn past_of(
        &self,
        sequence: Sequence,
    ) -> Result<Option<&(Hash, ChainProof)>, StorageError> {
        let end = |chain: &ChainProof| {
            chain.checkpoint.as_ref().map_or(Sequence(0), |end| end.state.sequence)
        };
        Ok(self.past()?.iter().find(|(_, chain)| sequence <= end(chain)))
    }

    /// The chain and the epoch that decided a sequence. `chain_id` is the newest chain; it may
    /// continue an older one, whose records are here as well.
    pub(crate) fn domain_of(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        epoch: Epoch,
    ) -> Result<Domain, StorageError> {
        let chain_id = self.past_of(sequence)?.map_or(chain_id, |(id, _)| *id);
        Ok(Domain { chain_id, epoch })
    }

    /// The first record that is here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn first(&self) -> Result<Sequence, StorageError> {
        if let Some(base) = self.base()? {
            return Ok(base.sequence.next());
        }
        if self.past()?.is_empty() { Ok(self.opening()?.next()) } else { Ok(Sequence(1)) }
    }
}

impl Storage {
    /// Begins a restore, or continues one for which there are newer certificates. Progress without
    /// a record also undoes a late start.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn begin_restore(
        &self,
        lineage: &Lineage,
        progress: &Progress,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        self.put(&mut batch, CONSENSUS, LINEAGE, &encode(lineage))?;
        self.put(&mut batch, CONSENSUS, PROGRESS, &encode(progress))?;
        if progress.sequence == Sequence(0) {
            batch.delete_cf(&self.family(CONSENSUS)?, BASE);
            self.pruned.store(0, Ordering::Relaxed);
        }
        self.commit(batch, true)
    }

    /// Lets an empty restore start at the record `first`, which names `previous` and has this
    /// time. Earlier records count as pruned. Returns the progress before that record.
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
        self.put(&mut batch, CONSENSUS, BASE, &encode(&base))?;
        self.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress))?;
        self.commit(batch, true)?;
        self.pruned.store(sequence.0, Ordering::Relaxed);
        Ok(progress)
    }

    /// Makes the chains of a lineage that was just stored known to readers.
    pub(crate) fn adopt_past(&self, lineage: &Lineage) {
        self.adopted_past.get_or_init(|| lineage.0.iter().cloned().map(with_id).collect());
    }

    /// Adds the content of a replayed frame.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn import(&self, import: &mut Import, taken: Taken) -> Result<(), StorageError> {
        import.add_frame(self, taken)
    }

    /// Writes the added records durably, with the progress. The last record must be whole.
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
            self.put(&mut import.batch, CONSENSUS, PROGRESS, &encode(progress))?;
        }
        self.commit(import.batch, true)?;
        Ok(progress)
    }
}
