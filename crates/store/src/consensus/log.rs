//! Turns the engine's writes into write batches.

use super::votes::{CHECKPOINT, MARK, NEW_VIEW, PREPARED, STALE, STATE, SUCCESSOR, VIEW_CHANGE};
use crate::{
    ConsensusLog, Finalized, Storage, StorageError, index::Indexer, places_of, sync::lock,
};
use cretoai_consensus::engine::{Execution, Recovered, Turn, Write};
use cretoai_types::{Genesis, PublicKey};
use rocksdb::WriteBatch;

/// The first capacity of a turn's batch. A batch is copied each time that it outgrows its capacity.
const BATCH_CAPACITY: usize = 128 << 10;

impl Storage {
    /// The consensus log.
    #[must_use]
    pub const fn log(&self) -> ConsensusLog<'_> {
        ConsensusLog { store: self }
    }

    /// Shorthand for [`ConsensusLog::write`].
    ///
    /// # Errors
    /// As there.
    pub fn write(&self, turn: &Turn) -> Result<(), StorageError> {
        self.log().write(turn)
    }

    /// Shorthand for [`ConsensusLog::copy`].
    ///
    /// # Errors
    /// As there.
    pub fn copy(&self, turn: &Turn) -> Result<(), StorageError> {
        self.log().copy(turn)
    }

    /// Shorthand for [`ConsensusLog::recover`].
    ///
    /// # Errors
    /// As there.
    pub fn recover(&self, genesis: &Genesis, key: &PublicKey) -> Result<Recovered, StorageError> {
        self.log().recover(genesis, key)
    }
}

impl ConsensusLog<'_> {
    /// Writes a turn of the engine in one batch, durably if the turn asks for it.
    ///
    /// # Errors
    /// When the write fails. The node must then stop, because it would vote on a state that it may
    /// forget.
    pub fn write(&self, turn: &Turn) -> Result<(), StorageError> {
        let joins = turn.writes.iter().any(|write| matches!(write, Write::Snapshot(_)));
        if !joins {
            return self.write_turn(turn);
        }
        let pruning = lock(&self.store.pruning);
        // A snapshot deletes vertices, so all rows before and after it keep their order.
        self.write_waiting()?;
        self.store.commit(self.batch(turn)?, turn.sync)?;
        self.store.publish_join()?;
        self.store.free_segments(&pruning)?;
        self.store.free_vertex_files(&pruning)
    }

    /// Writes a turn of a node that copies old records and signs nothing. Without the log, each byte
    /// goes to the disk once. A crash takes back the newest of these turns, which others have.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn copy(&self, turn: &Turn) -> Result<(), StorageError> {
        if turn.sync {
            return self.write(turn);
        }
        self.write_waiting()?;
        let batch = self.batch(turn)?;
        *lock(&self.store.unlogged) = true;
        self.store.commit_alike(batch)
    }

    /// An empty batch for a turn. Its leading sync marker outlives the loss of the batch's end.
    pub(crate) fn turn_batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::with_capacity_bytes(BATCH_CAPACITY);
        self.store.sync_marker.append_to(&mut batch);
        batch
    }

    /// The rows of a turn, with its vertices in them.
    pub(crate) fn batch(&self, turn: &Turn) -> Result<WriteBatch, StorageError> {
        let mut batch = self.turn_batch();
        self.put_writes(&mut batch, turn, turn.writes.iter())?;
        Ok(batch)
    }

    /// Adds the rows of some writes of a turn to a batch.
    pub(crate) fn put_writes<'t>(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        writes: impl Iterator<Item = &'t Write>,
    ) -> Result<(), StorageError> {
        let mut indexer = Indexer::default();
        // A turn of a node that catches up has many decisions. Only the last one's state lasts.
        let last = turn.writes.iter().rev().find_map(|write| match write {
            Write::Execution(execution) => Some(&execution.record.proposal),
            _ => None,
        });
        if let Some(last) = last {
            self.store.forget_expired(batch, last.time_ms)?;
        }
        for write in writes {
            match write {
                Write::Vertex(vertex) => self.store.put_vertex(batch, vertex)?,
                Write::Vote { vote, proposed } => self.put_vote(batch, vote, proposed.as_ref())?,
                Write::Prepared(prepared) => self.store.put_signed(batch, PREPARED, prepared)?,
                Write::ViewChange(change) => {
                    self.store.put_signed(batch, VIEW_CHANGE, change.as_ref())?
                }
                Write::NewView(new_view) => {
                    self.store.put_signed(batch, NEW_VIEW, new_view.as_ref())?
                }
                Write::Checkpoint(checkpoint) => {
                    self.store.put_signed(batch, CHECKPOINT, checkpoint)?
                }
                Write::Mark(mark) => self.store.put_signed(batch, MARK, mark)?,
                Write::Stale => self.store.put_signed(batch, STALE, &())?,
                Write::Stable(certificate) => {
                    self.put_stable(batch, certificate)?;
                    self.erase_votes(batch, turn, certificate.state.sequence)?;
                }
                Write::Proof(sequence, proof) => self.put_late_proof(batch, *sequence, proof)?,
                Write::RangeProof(proof) => self.store.put_kept(batch, proof)?,
                Write::Execution(execution) => {
                    self.put_execution(batch, &mut indexer, turn, execution)?;
                    if last.is_some_and(|last| last.sequence == execution.record.proposal.sequence)
                    {
                        self.store.put_signed(batch, STATE, &execution.state)?;
                        self.store.put_filed(batch, execution.record.proposal.sequence)?;
                    }
                }
                Write::Epoch { certificate, validators, state } => {
                    self.put_epoch(batch, certificate, validators, state)?
                }
                Write::EpochEnd(step) => self.put_epoch_end(batch, step)?,
                Write::Snapshot(snapshot) => self.put_joined(batch, turn, snapshot)?,
            }
        }
        Ok(())
    }

    /// Writes a decision. All decisions of a batch share `indexer`, because outcomes must not
    /// depend on the number of decisions in one turn.
    pub(crate) fn put_execution(
        &self,
        batch: &mut WriteBatch,
        indexer: &mut Indexer,
        turn: &Turn,
        execution: &Execution,
    ) -> Result<(), StorageError> {
        let finalized = Finalized {
            epoch: execution.epoch,
            record: execution.record.clone(),
            chain_hash: execution.chain_hash,
            places: places_of(execution.vertices.iter().map(|(vertex, _)| vertex.as_ref())),
            outcomes: execution.vertices.iter().map(|(_, outcomes)| outcomes.clone()).collect(),
        };
        let vertices = execution.vertices.iter().map(|(vertex, _)| vertex.as_ref());
        self.store.put_finalized(batch, indexer, &finalized, vertices)?;
        if let Some(successor) = &execution.successor {
            self.store.put_signed(batch, SUCCESSOR, successor.as_ref())?;
        }
        self.put_evidence(batch, execution)?;
        self.note_state(execution)?;
        self.put_proof(batch, turn, execution)
    }
}
