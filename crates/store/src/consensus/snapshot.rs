//! Snapshots that others can begin at, and the place at which this store begins.
//!
//! | key in `consensus` | value | how long |
//! |---|---|---|
//! | `snapshot/` sequence | [`Snapshot`] | until a newer one is old enough to be served |
//! | `base` | [`Base`] | for ever, if records are missing at the beginning |
//!
//! The rule: a snapshot is served once none of the payloads that executed before it can come again,
//! because its state does not name them. Whoever begins at it learns what executed since from the
//! records that follow.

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

/// The least time of the chain between two snapshots that are kept.
const INTERVAL_MS: u64 = 30_000;
/// States that wait for the certificate of their checkpoint.
const MAX_STATES: usize = 1_024;

/// States of the newest checkpoints, from which the next snapshot is made.
#[derive(Debug, Default)]
pub(crate) struct States {
    newest: VecDeque<ChainState>,
    /// The time of the newest snapshot since the start.
    kept_ms: Option<u64>,
}

impl ConsensusLog {
    /// Notes the state after an execution, if it may become the next snapshot.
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

    /// Keeps a snapshot if its state waits for this certificate. Older ones go that nobody needs.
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

        let held = self.chain.snapshots()?;
        let served = held.iter().rev().find(|held| is_served(held, state.time_ms));
        let served = served.map(|served| served.state.sequence);
        let family = self.db.family(CONSENSUS)?;

        for old in held.iter().filter(|old| Some(old.state.sequence) < served) {
            batch.delete_cf(&family, snapshot_key(old.state.sequence));
        }

        let snapshot = Snapshot { certificate: certificate.clone(), state };
        self.db.put(batch, CONSENSUS, &snapshot_key(snapshot.state.sequence), &encode(&snapshot))
    }

    /// The validators of an epoch that this node did not reach by itself yet.
    pub(super) fn put_epoch_end(
        &self,
        batch: &mut WriteBatch,
        step: &EpochStep,
    ) -> Result<(), StorageError> {
        self.put_epoch_certificate(batch, &step.certificate)?;
        self.db.put(
            batch,
            CONSENSUS,
            &validators_key(step.validators.epoch),
            &encode(&step.validators),
        )
    }

    /// Goes on from a snapshot: all in one batch, so that a crash leaves the old state or the new
    /// one.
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

        // There is no vertex here of a validator that joined in a later epoch than this node's. A
        // few of these lanes may be deleted already: a node seldom begins at a snapshot.
        let genesis = self.chain.genesis()?;
        let validators =
            genesis.map(|signed| self.chain.validators(&signed.genesis, epoch)).transpose()?;
        let next_id = validators.flatten().map_or(0, |validators| validators.next_id.0);
        self.records.delete_below(batch, &base, (0..next_id).map(NodeId))?;
        self.delete_past(batch, turn, &base.tips, NodeId(next_id))
    }
}
