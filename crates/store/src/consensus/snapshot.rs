//! Keeps the snapshots at which other nodes can join, and installs the one at which this node
//! joins.
//!
//! | key in `consensus` | value | how long |
//! |---|---|---|
//! | `snapshot/` sequence | [`Snapshot`] | until a newer one is old enough to be served |
//! | `base` | [`Base`] | for ever, if records are missing at the beginning |
//!
//! Invariant: a snapshot is served only once none of the payloads that executed before it can be
//! ordered again, because its state does not list them. A node that joins at it learns of later
//! executions from the records that follow.

use super::ConsensusLog;
use crate::{
    chain::{base::Base, snapshots::is_served},
    error::StorageError,
    schema::{
        CONSENSUS, PAYLOADS,
        keys::{STATE, snapshot_key, validators_key},
    },
    sync::lock,
};
use cretoai_consensus::engine::{Execution, Turn};
use cretoai_types::{
    ChainState, CheckpointCertificate, Epoch, EpochStep, NodeId, Snapshot, encode,
};
use rocksdb::WriteBatch;
use std::collections::VecDeque;

/// The minimum chain time between two stored snapshots.
const INTERVAL_MS: u64 = 30_000;
/// The maximum number of states that wait for their checkpoint certificate.
const MAX_STATES: usize = 1_024;

/// The candidates for the next snapshot.
#[derive(Debug, Default)]
pub(crate) struct States {
    /// The states that wait for their checkpoint certificate, oldest first.
    newest: VecDeque<ChainState>,
    /// The chain time of the newest snapshot that was stored since the store was opened.
    kept_ms: Option<u64>,
}

impl ConsensusLog {
    /// Remembers the state after an execution, if it may become the next snapshot.
    pub(super) fn note_state(&self, execution: &Execution) -> Result<(), StorageError> {
        let state = &execution.state;
        let is_due = |states: &States| {
            states.kept_ms.is_none_or(|kept| state.time_ms >= kept.saturating_add(INTERVAL_MS))
        };
        if !is_due(&lock(&self.states)) || state.successor.is_some() {
            return Ok(());
        }

        let interval = self.parameters(execution.epoch)?.checkpoint_interval.max(1);
        let mut states = lock(&self.states);
        // A Byzantine validator can withhold the checkpoints on the interval while a correct one
        // lags. So once one of those is awaited, any later checkpoint will do.
        if state.sequence.0.is_multiple_of(interval) || !states.newest.is_empty() {
            if states.newest.len() >= MAX_STATES {
                states.newest.pop_front();
            }
            states.newest.push_back(state.clone());
        }
        Ok(())
    }

    /// Stores a snapshot if `certificate` certifies one of the waiting states. Deletes the
    /// snapshots that are older than the newest one that may be served.
    pub(super) fn put_snapshot(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let state = {
            let mut states = lock(&self.states);
            let certified = |state: &&ChainState| state.sequence == certificate.state.sequence;
            let Some(state) = states.newest.iter().find(certified).cloned() else {
                return Ok(());
            };
            states.newest.clear();
            states.kept_ms = Some(state.time_ms);
            state
        };

        let stored = self.chain.snapshots()?;
        let served = stored.iter().rev().find(|snapshot| is_served(snapshot, state.time_ms));
        let served = served.map(|served| served.state.sequence);
        let family = self.db.family(CONSENSUS)?;
        for old in stored.iter().filter(|old| Some(old.state.sequence) < served) {
            batch.delete_cf(&family, snapshot_key(old.state.sequence));
        }

        let snapshot = Snapshot { certificate: certificate.clone(), state };
        self.db.put(batch, CONSENSUS, &snapshot_key(snapshot.state.sequence), &encode(&snapshot))
    }

    /// Stores the end of an epoch and the validators of the next one, which this node has not
    /// reached by executing records.
    pub(super) fn put_epoch_end(
        &self,
        batch: &mut WriteBatch,
        step: &EpochStep,
    ) -> Result<(), StorageError> {
        self.put_epoch_certificate(batch, &step.certificate)?;
        let key = validators_key(step.validators.epoch);
        self.db.put(batch, CONSENSUS, &key, &encode(&step.validators))
    }

    /// Installs a snapshot, and deletes the records before it. Everything goes into one batch, so a
    /// crash leaves either the old state or the new one.
    pub(super) fn put_joined(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        let Snapshot { certificate, state } = snapshot;
        let before = self.db.get::<ChainState>(CONSENSUS, STATE)?;
        let epoch = before.map_or(Epoch(0), |before| before.epoch);
        if state.epoch > epoch {
            self.erase_epoch(batch)?;
        }

        self.db.put(batch, CONSENSUS, STATE, &encode(state))?;
        self.put_stable(batch, certificate)?;
        self.erase_votes(batch, turn, state.sequence)?;
        self.db.put(batch, CONSENSUS, &snapshot_key(state.sequence), &encode(snapshot))?;
        self.backfill.put_join(batch, snapshot)?;

        self.recent.forget_recent(batch)?;
        self.topics.forget_topics(batch)?;
        batch.delete_range_cf(&self.db.family(PAYLOADS)?, &[0; 32][..], &[u8::MAX; 33][..]);
        *lock(&self.range) = None;

        let members = state.conduct.iter().map(|conduct| conduct.id);
        let base = Base {
            sequence: state.sequence,
            chain_hash: state.chain_hash,
            time_ms: state.time_ms,
            tips: members.zip(state.tips.iter().copied()).collect(),
            joined_ms: Some(state.time_ms),
        };

        // The store has no vertex of a validator that joined after this node's epoch. Some of the
        // other lanes may be deleted already, which is acceptable because snapshots are rarely
        // installed.
        let genesis = self.chain.genesis()?;
        let validators =
            genesis.map(|signed| self.chain.validators(&signed.genesis, epoch)).transpose()?;
        let next_id = validators.flatten().map_or(0, |validators| validators.next_id.0);
        self.records.delete_below(batch, &base, (0..next_id).map(NodeId))?;
        self.delete_past(batch, turn, &base.tips, NodeId(next_id))
    }
}
