//! Turns the engine's writes into write batches.

use super::ConsensusLog;
use crate::{
    error::StorageError,
    schema::{
        keys::{CHECKPOINT, MARK, NEW_VIEW, PREPARED, STALE, STATE, SUCCESSOR, VIEW_CHANGE},
        rows::{Finalized, places_of},
    },
    write::indexer::Indexer,
};
use cretoai_consensus::engine::{Execution, Turn, Write};
use rocksdb::WriteBatch;

/// The initial capacity of a turn's batch. A batch is copied each time that it outgrows its
/// capacity.
const BATCH_CAPACITY: usize = 128 << 10;

impl ConsensusLog {
    /// Writes a turn of the engine in one batch, and syncs the WAL if `turn.sync` is set.
    ///
    /// # Errors
    /// When the write fails. The node must then stop, because it would vote on a state that it may
    /// forget.
    pub fn write(&self, turn: &Turn) -> Result<(), StorageError> {
        let installs_snapshot = turn.writes.iter().any(|write| matches!(write, Write::Snapshot(_)));
        if !installs_snapshot {
            return self.write_turn(turn);
        }

        let pruning = self.chain.lock_pruning();
        // A snapshot deletes vertices, so all rows before and after it keep their order.
        self.write_waiting()?;
        self.db.commit(self.batch(turn)?, turn.sync)?;
        self.backfill.publish_join()?;
        self.reclaimer.free_segments(&pruning)?;
        self.reclaimer.free_vertex_files(&pruning)
    }

    /// Writes a turn of a node that copies old records and signs nothing.
    ///
    /// Unless the turn needs a sync, it bypasses the WAL, so each byte goes to the disk once. A
    /// crash loses the newest of these turns, which peers still have.
    ///
    /// # Errors
    /// When the write fails. The node must then stop.
    pub fn copy(&self, turn: &Turn) -> Result<(), StorageError> {
        if turn.sync {
            return self.write(turn);
        }
        self.write_waiting()?;
        let batch = self.batch(turn)?;
        // The flag marks the memtables as ahead of the WAL, which unsynced writes then bypass.
        *self.db.lock_writes() = true;
        self.db.commit_unsynced(batch)
    }

    /// Returns a new batch for a turn. It begins with a sync marker, which survives the loss of the
    /// batch's end.
    pub(super) fn turn_batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::with_capacity_bytes(BATCH_CAPACITY);
        self.db.sync_marker.append_to(&mut batch);
        batch
    }

    /// Returns the batch for a whole turn, with its vertices in rows and not in a vertex file.
    pub(super) fn batch(&self, turn: &Turn) -> Result<WriteBatch, StorageError> {
        let mut batch = self.turn_batch();
        self.put_writes(&mut batch, turn, turn.writes.iter())?;
        Ok(batch)
    }

    /// Adds the rows of `writes`, which are some or all of the writes of `turn`, to `batch`.
    pub(super) fn put_writes<'t>(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        writes: impl Iterator<Item = &'t Write>,
    ) -> Result<(), StorageError> {
        let mut indexer = Indexer::default();

        // A node that catches up has many decisions in a turn. Only the state after the last is
        // stored.
        let last = turn.writes.iter().rev().find_map(|write| match write {
            Write::Execution(execution) => Some(&execution.record.proposal),
            _ => None,
        });
        if let Some(last) = last {
            self.recent.forget_expired(batch, last.time_ms)?;
        }

        for write in writes {
            match write {
                Write::Vertex(vertex) => self.tail.put_vertex(batch, vertex)?,
                Write::Vote { vote, proposed } => self.put_vote(batch, vote, proposed.as_ref())?,
                Write::Prepared(prepared) => {
                    self.db.put_consensus_row(batch, PREPARED, prepared)?
                }
                Write::ViewChange(change) => {
                    self.db.put_consensus_row(batch, VIEW_CHANGE, change.as_ref())?
                }
                Write::NewView(new_view) => {
                    self.db.put_consensus_row(batch, NEW_VIEW, new_view.as_ref())?
                }
                Write::Checkpoint(checkpoint) => {
                    self.db.put_consensus_row(batch, CHECKPOINT, checkpoint)?
                }
                Write::Mark(mark) => self.db.put_consensus_row(batch, MARK, mark)?,
                Write::Stale => self.db.put_consensus_row(batch, STALE, &())?,
                Write::Stable(certificate) => {
                    self.put_stable(batch, certificate)?;
                    self.erase_votes(batch, turn, certificate.state.sequence)?;
                }
                Write::Proof(sequence, proof) => self.put_late_proof(batch, *sequence, proof)?,
                Write::RangeProof(proof) => self.proofs.put_kept(batch, proof)?,
                Write::Execution(execution) => {
                    self.put_execution(batch, &mut indexer, turn, execution)?;

                    let sequence = execution.record.proposal.sequence;
                    if last.is_some_and(|last| last.sequence == sequence) {
                        self.db.put_consensus_row(batch, STATE, &execution.state)?;
                        self.topics.put_filed(batch, sequence)?;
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
    fn put_execution(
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
        self.records.put_finalized(batch, indexer, &finalized, vertices)?;
        if let Some(successor) = &execution.successor {
            self.db.put_consensus_row(batch, SUCCESSOR, successor.as_ref())?;
        }

        self.evidence.put_evidence(batch, execution)?;
        self.note_state(execution)?;
        self.put_proof(batch, turn, execution)
    }
}
