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

use crate::sync::lock;
use crate::{
    CONSENSUS, ConsensusLog, FINALIZED, History, PAYLOADS, Storage, StorageError,
    consensus::votes::{STATE, validators},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_consensus::{
    MAX_RECORDS, Message,
    engine::{Execution, MAX_BEHIND_MS, Turn},
};
use cretoai_types::{
    ChainState, CheckpointCertificate, Epoch, EpochStep, Genesis, Hash, Height, MAX_FRAME, NodeId,
    Payload, REMEMBERED_MS, Sequence, Snapshot, Tip, VALIDITY_WINDOW_MS, decode, encode,
    pack_outcomes,
};
use rocksdb::{Direction, IteratorMode, WriteBatch};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::atomic::Ordering,
};

pub(super) const PREFIX: &[u8] = b"snapshot/";
pub(crate) const BASE: &[u8] = b"base";

/// The least time of the chain between two snapshots that are kept.
const INTERVAL_MS: u64 = 30_000;
/// States that wait for the certificate of their checkpoint.
const MAX_STATES: usize = 1_024;
/// The most bytes of epochs' ends in one answer.
const MAX_WAY: usize = 4 << 20;
/// The bytes that an answer with outcomes has beside them.
const HEAD: usize = 64;

/// The place in the chain before the first record that is here.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Base {
    /// The last sequence whose record is not here.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// Its time, Unix milliseconds.
    pub time_ms: u64,
    /// The decided tip of each lane after it. This is empty if an older chain, which this one
    /// continues, decided that sequence: the lanes of this chain begin anew.
    pub tips: Vec<(NodeId, Tip)>,
    /// The time of the snapshot at which the node began, Unix milliseconds, if it began at one.
    pub joined_ms: Option<u64>,
}

impl Base {
    /// Whether a payload may have executed up to this place.
    pub(crate) const fn may_have_executed(&self, payload: &Payload) -> bool {
        self.sequence.0 > 0
            && payload.valid_until_ms <= self.time_ms.saturating_add(VALIDITY_WINDOW_MS)
    }

    /// Whether this node can judge the payloads of all later decisions on its own, without asking
    /// others for outcomes. `newest_ms` is the time of the newest record here. The time of the next
    /// decision is later, and at most [`MAX_BEHIND_MS`] behind the clocks, or no quorum votes for
    /// it.
    #[must_use]
    pub fn can_judge(&self, newest_ms: u64, now_ms: u64) -> bool {
        let next_ms = newest_ms.max(now_ms.saturating_sub(MAX_BEHIND_MS));
        self.joined_ms.is_none_or(|joined| next_ms > joined.saturating_add(REMEMBERED_MS))
    }
}

/// States of the newest checkpoints, from which the next snapshot is made.
#[derive(Debug, Default)]
pub(crate) struct States {
    newest: VecDeque<ChainState>,
    /// The time of the newest snapshot since the start.
    kept_ms: Option<u64>,
}

fn key(sequence: Sequence) -> Vec<u8> {
    [PREFIX, &sequence.0.to_be_bytes()].concat()
}

impl History {
    /// The place at which the records here begin, if older ones are missing.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn base(&self) -> Result<Option<Base>, StorageError> {
        self.get(CONSENSUS, BASE)
    }

    /// The first record that is here, if older ones are missing. This never waits for the disk.
    #[must_use]
    pub fn pruned(&self) -> Option<Sequence> {
        let base = Sequence(self.pruned.load(Ordering::Relaxed));
        (base > Sequence(0)).then(|| base.next())
    }

    /// The sequence before the first record of this chain that is here.
    pub(crate) fn before_first(&self) -> Result<Sequence, StorageError> {
        let opening = self.opening()?;
        Ok(self.base()?.map_or(opening, |base| base.sequence.max(opening)))
    }

    /// All snapshots, the oldest first.
    fn snapshots(&self) -> Result<Vec<Snapshot>, StorageError> {
        let mut found = Vec::new();
        let from = IteratorMode::From(PREFIX, Direction::Forward);
        for entry in self.db.iterator_cf(&self.family(CONSENSUS)?, from) {
            let (key, bytes) = entry.map_err(|e| self.failed(e))?;
            if !key.starts_with(PREFIX) {
                break;
            }
            found.push(decode(&bytes).map_err(|e| self.unreadable(&e))?);
        }
        Ok(found)
    }

    /// The newest snapshot that may be served when the chain's time is `time_ms`.
    pub(crate) fn served_snapshot(&self, time_ms: u64) -> Result<Option<Snapshot>, StorageError> {
        let mut held = self.snapshots()?;
        let served = held.iter().rposition(|snapshot| is_served(snapshot, time_ms));
        Ok(served.map(|served| held.swap_remove(served)))
    }

    /// The way from the validators of an epoch to the newest snapshot above a sequence, if there is
    /// one that may be served. Otherwise the first record that is here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn way_to_snapshot(
        &self,
        epoch: Epoch,
        above: Sequence,
    ) -> Result<Vec<Message>, StorageError> {
        let Some((genesis, newest)) =
            self.genesis()?.zip(self.get::<ChainState>(CONSENSUS, STATE)?)
        else {
            return Ok(Vec::new());
        };
        let begins = || Ok(vec![Message::Begins { first: self.first()? }]);
        let served = self.served_snapshot(newest.time_ms)?;
        let Some(snapshot) = served.filter(|served| served.state.sequence > above) else {
            return begins();
        };
        let mut reached = epoch;
        let mut way = Vec::new();
        if epoch < snapshot.state.epoch {
            for step in self.epoch_ends(&genesis.genesis, epoch, MAX_WAY)? {
                if reached < snapshot.state.epoch {
                    reached = step.validators.epoch;
                    way.push(Message::EpochEnd(Box::new(step)));
                }
            }
        }
        if reached == snapshot.state.epoch {
            way.push(Message::Snapshot(Box::new(snapshot)));
        }
        Ok(way)
    }

    /// The outcomes of records in a row from one on, as many as fit one frame.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn packed_outcomes(&self, from: Sequence) -> Result<Option<Message>, StorageError> {
        let (mut records, mut bytes) = (Vec::new(), HEAD);
        let last = from.0.saturating_add(MAX_RECORDS as u64);
        for sequence in (from.0..last).map(Sequence) {
            let Some(finalized) = self.finalized(sequence)? else { break };
            let packed = pack_outcomes(sequence, finalized.outcomes.iter().flatten());
            bytes += packed.len() + 4;
            if bytes > MAX_FRAME && !records.is_empty() {
                break;
            }
            records.push(packed);
        }
        Ok((!records.is_empty()).then_some(Message::Outcomes { from, records }))
    }
}

impl ConsensusLog<'_> {
    /// Notes the state after an execution, if it may become the next snapshot.
    pub(crate) fn note_state(&self, execution: &Execution) -> Result<(), StorageError> {
        let state = &execution.state;
        let is_due = |states: &States| {
            states.kept_ms.is_none_or(|kept| state.time_ms >= kept.saturating_add(INTERVAL_MS))
        };
        if !is_due(&lock(&self.store.states)) || state.successor.is_some() {
            return Ok(());
        }
        let interval = self.parameters(execution.epoch)?.checkpoint_interval.max(1);
        let mut states = lock(&self.store.states);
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
    pub(crate) fn put_snapshot(
        &self,
        batch: &mut WriteBatch,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let state = {
            let mut states = lock(&self.store.states);
            let certified = |state: &&ChainState| state.sequence == certificate.state.sequence;
            let Some(state) = states.newest.iter().find(certified).cloned() else {
                return Ok(());
            };
            states.newest.clear();
            states.kept_ms = Some(state.time_ms);
            state
        };
        let held = self.store.snapshots()?;
        let served = held.iter().rev().find(|held| is_served(held, state.time_ms));
        let served = served.map(|served| served.state.sequence);
        let family = self.store.family(CONSENSUS)?;
        for old in held.iter().filter(|old| Some(old.state.sequence) < served) {
            batch.delete_cf(&family, key(old.state.sequence));
        }
        let snapshot = Snapshot { certificate: certificate.clone(), state };
        self.store.put(batch, CONSENSUS, &key(snapshot.state.sequence), &encode(&snapshot))
    }

    /// The validators of an epoch that this node did not reach by itself yet.
    pub(crate) fn put_epoch_end(
        &self,
        batch: &mut WriteBatch,
        step: &EpochStep,
    ) -> Result<(), StorageError> {
        self.put_epoch_certificate(batch, &step.certificate)?;
        self.store.put(
            batch,
            CONSENSUS,
            &validators(step.validators.epoch),
            &encode(&step.validators),
        )
    }

    /// Goes on from a snapshot: all in one batch, so that a crash leaves the old state or the new
    /// one.
    pub(crate) fn put_joined(
        &self,
        batch: &mut WriteBatch,
        turn: &Turn,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        let Snapshot { certificate, state } = snapshot;
        let before = self.store.get::<ChainState>(CONSENSUS, STATE)?;
        let epoch = before.map_or(Epoch(0), |before| before.epoch);
        if state.epoch > epoch {
            self.erase_epoch(batch)?;
        }
        self.store.put(batch, CONSENSUS, STATE, &encode(state))?;
        self.put_stable(batch, certificate)?;
        self.erase_votes(batch, turn, state.sequence)?;
        self.store.put(batch, CONSENSUS, &key(state.sequence), &encode(snapshot))?;
        self.store.put_join(batch, snapshot)?;
        self.forget_recent(batch)?;
        self.forget_topics(batch)?;
        batch.delete_range_cf(&self.store.family(PAYLOADS)?, &[0; 32][..], &[u8::MAX; 33][..]);
        *lock(&self.store.range) = None;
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
        let genesis = self.store.genesis()?;
        let validators =
            genesis.map(|signed| self.store.validators(&signed.genesis, epoch)).transpose()?;
        let next_id = validators.flatten().map_or(0, |validators| validators.next_id.0);
        self.store.delete_below(batch, &base, (0..next_id).map(NodeId))?;
        self.delete_past(batch, turn, &base.tips, NodeId(next_id))
    }
}

impl Storage {
    /// The place before the first record of this chain that is here: sequence, chain hash, and the
    /// tips of the lanes.
    pub(crate) fn beginning(
        &self,
        genesis: &Genesis,
    ) -> Result<(Sequence, Hash, Vec<Tip>), StorageError> {
        if let Some(base) = self.base()?.filter(|base| !base.tips.is_empty()) {
            let tips = base.tips.into_iter().map(|(_, tip)| tip).collect();
            return Ok((base.sequence, base.chain_hash, tips));
        }
        let opening = ChainState::at_genesis(genesis);
        Ok((opening.sequence, opening.chain_hash, Vec::new()))
    }

    /// Deletes all records up to a place in the chain, and the vertices that they made final. What
    /// was deleted before is left out, because deletions of ranges are not to overlap. A validator
    /// that joined since then and left again has no tip in either place: `authors` has to name it.
    pub(crate) fn delete_below(
        &self,
        batch: &mut WriteBatch,
        base: &Base,
        authors: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), StorageError> {
        let before = self.base()?;
        let first = before.as_ref().map_or(Sequence(0), |before| before.sequence.next());
        let records = first.0.to_be_bytes()..base.sequence.next().0.to_be_bytes();
        batch.delete_range_cf(&self.family(FINALIZED)?, records.start, records.end);
        self.delete_proofs(batch, base.sequence)?;
        let tips: BTreeMap<NodeId, Height> = heights(&base.tips).collect();
        let ids = tips.last_key_value().into_iter().flat_map(|(last, _)| 0..=last.0);
        let gone: BTreeMap<NodeId, Height> = match &before {
            Some(before) if !before.tips.is_empty() => heights(&before.tips).collect(),
            _ => ids.map(|id| (NodeId(id), Height(0))).collect(),
        };
        let named = gone.keys().chain(tips.keys()).copied();
        let authors: BTreeSet<NodeId> = named.chain(authors).collect();
        for author in authors {
            let from = gone.get(&author).copied().unwrap_or_default().next();
            // Nothing more is decided in the lane of a validator that left.
            let end = tips.get(&author).map_or(Height(u64::MAX), |tip| tip.next());
            self.delete_heights(batch, author, from..end)?;
        }
        // This is told before the batch is written. Otherwise a reader that finds nothing could take
        // a deleted record for one that never was.
        self.pruned.store(base.sequence.0, Ordering::Relaxed);
        self.put(batch, CONSENSUS, BASE, &encode(base))
    }
}

fn heights(tips: &[(NodeId, Tip)]) -> impl Iterator<Item = (NodeId, Height)> + '_ {
    tips.iter().map(|(id, tip)| (*id, tip.height))
}

/// Whether no payload that executed before a snapshot can come again after `time_ms`.
const fn is_served(snapshot: &Snapshot, time_ms: u64) -> bool {
    snapshot.state.time_ms.saturating_add(REMEMBERED_MS) < time_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_judges_later_decisions_a_minute_after_its_snapshot() {
        const JOINED: u64 = 1_000_000;
        let base = |joined_ms| Base {
            sequence: Sequence(64),
            chain_hash: Hash::ZERO,
            time_ms: JOINED,
            tips: Vec::new(),
            joined_ms,
        };
        let (joined, whole) = (base(Some(JOINED)), base(None));
        let old_enough = JOINED + REMEMBERED_MS + 1;
        assert!(whole.can_judge(JOINED, JOINED), "it began at no snapshot");
        assert!(!joined.can_judge(JOINED, JOINED), "a liar gave it the newest state");
        assert!(joined.can_judge(old_enough, JOINED), "the records since then are old enough");
        assert!(!joined.can_judge(old_enough - 1, old_enough));
        // On an idle chain the next decision has about the time of the clocks.
        assert!(joined.can_judge(JOINED, old_enough + MAX_BEHIND_MS));
        assert!(!joined.can_judge(JOINED, old_enough + MAX_BEHIND_MS - 1));
    }
}
