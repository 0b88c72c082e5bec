//! The engine's state, by lifetime.
//!
//! | state | lives as long as |
//! |---|---|
//! | [`Process`] | the process |
//! | [`Signing`] | the key: a restart gives it back |
//! | [`Chain`] | the chain |
//! | [`Pool`] | the payloads and items in it |
//! | [`EpochState`], [`Peers`] | the epoch |
//! | [`ViewState`] | the view |
//! | [`Round`] | the sequence, within its view |
//!
//! The rule: state ends with its owner. Opening an epoch, entering a view and executing a sequence
//! each *construct* the next state, field by field, so a new field that somebody forgets to reset
//! does not compile.

use super::{
    Certified, OwnKey,
    clock::LeapDetector,
    lanes::{lane::Lane, pacing::Rhythm},
    ordering::{
        budget::Budget, checkpoints::Checkpoints, dedup::RecentIds, fast_path::FastPath,
        round::Round,
    },
    peer::{Peer, Standstill},
    signing_state::{Mark, SigningState},
    space::SpaceState,
    sync::{catch_up::CatchUp, snapshot::Joining},
    token_bucket::TokenBucket,
    views::{election::Election, slow_leader::LastViews},
};
use crate::message::{Message, NewView, ViewChange};
use cretoai_types::{
    ChainState, CheckpointCertificate, Choice, Hash, Item, LastPrepare, NodeId, Offence, Opening,
    Payload, Phase, Prepared, Proof, REMEMBERED_MS, Sequence, Tip, Validators, View,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

/// The number of chain hashes that are kept in memory.
const HASHES_KEPT: usize = 256;

/// State that lasts as long as the process.
#[derive(Debug, Default)]
pub(super) struct Process {
    /// When the first turn was taken.
    pub(super) started: Option<Duration>,
    /// Whether there is work.
    pub(super) is_busy: bool,
    /// The time since which there has been work that the others know of, if there is any.
    pub(super) owed_since: Option<Duration>,
    /// The node is about to stop.
    pub(super) resigning: bool,
    /// The time since which fewer members than a quorum have been heard.
    pub(super) alone_since: Option<Duration>,
    /// The least time between two proposals, where that is longer than the configured one.
    pub(super) pace: Duration,
    pub(super) last_proposed: Option<Duration>,
    pub(super) rhythm: Rhythm,
    pub(super) clock: LeapDetector,
    pub(super) last_status: Option<Duration>,
    /// Whether the Status has a change that others wait for.
    pub(super) status_due: bool,
    /// The executed sequence in the last Status.
    pub(super) reported: Sequence,
    pub(super) joining: Joining,
    /// A certified sequence that this node executed once, and whose state its store lost.
    pub(super) lost: Sequence,
    pub(super) budget: Budget,
    pub(super) fast_path: FastPath,
    /// Limits the checkpoints that this node signs on request.
    pub(super) requested_checkpoints: TokenBucket,
    /// The validators of the latest epoch that was proven in search of protocol 2.
    pub(super) raise: Option<Arc<Validators>>,
    pub(super) space: SpaceState,
}

/// The newest signatures of this node, and whether it may sign.
#[derive(Debug)]
pub(super) struct Signing {
    pub(super) state: SigningState,
    pub(super) mark: Mark,
    /// The mark as it was written last.
    pub(super) written: Mark,
}

/// State that is equal on all honest nodes after the same sequence.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) state: ChainState,
    /// The newest chain hashes, oldest first.
    hashes: VecDeque<(Sequence, Hash)>,
    /// The executed payloads that are still valid.
    pub(super) recent: RecentIds,
    /// When the newest sequence was executed here.
    pub(super) last_executed: Duration,
    /// The time of the snapshot at which this node began, if it began at one.
    pub(super) joined_ms: Option<u64>,
}

impl Chain {
    pub(super) fn new(state: ChainState, recent: RecentIds, joined_ms: Option<u64>) -> Self {
        let hashes = VecDeque::from([(state.sequence, state.chain_hash)]);
        Self { state, hashes, recent, last_executed: Duration::ZERO, joined_ms }
    }

    /// Whether this node can judge the payloads of a decision at `time_ms`: it knows all that
    /// executed before and could come again.
    pub(super) fn can_judge(&self, time_ms: u64) -> bool {
        self.joined_ms.is_none_or(|joined| time_ms > joined.saturating_add(REMEMBERED_MS))
    }

    /// Notes the chain hash of the newest sequence.
    pub(super) fn note_hash(&mut self, sequence: Sequence, chain_hash: Hash) {
        if self.hashes.len() >= HASHES_KEPT {
            self.hashes.pop_front();
        }
        self.hashes.push_back((sequence, chain_hash));
    }

    /// The chain hash of a sequence, if this node still has it in memory.
    pub(super) fn hash_at(&self, sequence: Sequence) -> Option<Hash> {
        if sequence == self.state.sequence {
            return Some(self.state.chain_hash);
        }
        self.hashes.iter().rev().find(|(known, _)| *known == sequence).map(|(_, hash)| *hash)
    }
}

/// Payloads and items that wait to be sealed.
#[derive(Debug, Default)]
pub(super) struct Pool {
    pub(super) payloads: VecDeque<Pooled>,
    /// The encoded length of the payloads.
    pub(super) bytes: usize,
    pub(super) items: VecDeque<Item>,
    /// When late payloads were looked for last.
    looked: Duration,
}

/// A payload that waits to be sealed.
#[derive(Debug)]
pub(super) struct Pooled {
    pub(super) payload: Payload,
    pub(super) since: Duration,
}

impl Pool {
    pub(super) fn push(&mut self, payload: Payload, since: Duration) {
        self.bytes += payload.encoded_len();
        self.payloads.push_back(Pooled { payload, since });
    }

    /// Puts a payload back into its place.
    pub(super) fn put_back(&mut self, payload: Payload, since: Duration) {
        self.bytes += payload.encoded_len();
        self.payloads.push_front(Pooled { payload, since });
    }

    /// Takes out, at most once a second, the payloads that cannot execute at `time_ms` or later.
    pub(super) fn give_up(&mut self, now: Duration, time_ms: u64) -> Vec<Payload> {
        if now.saturating_sub(self.looked) < Duration::from_secs(1) {
            return Vec::new();
        }
        self.looked = now;
        let (late, kept): (VecDeque<Pooled>, VecDeque<Pooled>) = std::mem::take(&mut self.payloads)
            .into_iter()
            .partition(|pooled| pooled.payload.valid_until_ms < time_ms);
        self.payloads = kept;
        self.bytes -= late.iter().map(|pooled| pooled.payload.encoded_len()).sum::<usize>();
        late.into_iter().map(|pooled| pooled.payload).collect()
    }

    /// Removes the first `count` payloads, whose encoded length is `bytes`.
    pub(super) fn take(&mut self, count: usize, bytes: usize) {
        self.payloads.drain(..count);
        self.bytes -= bytes;
    }
}

/// The newest executed sequence of the epoch that a node can prove. The node votes only on top of
/// it.
#[derive(Clone, Debug)]
pub(super) struct Proven {
    pub(super) sequence: Sequence,
    pub(super) chain_hash: Hash,
    /// The proof. The opening of the epoch needs none.
    pub(super) proof: Option<Proof>,
}

impl Proven {
    pub(super) const fn opening(opening: Opening) -> Self {
        Self { sequence: opening.sequence, chain_hash: opening.chain_hash, proof: None }
    }

    /// The newer one, after a restart, of the sequences that votes and a stable checkpoint prove.
    pub(super) fn newest(
        validators: &Validators,
        opening: Opening,
        by_votes: Option<Certified>,
        stable: Option<&CheckpointCertificate>,
    ) -> Self {
        let by_votes = by_votes.map(|certified| Self {
            sequence: certified.sequence,
            chain_hash: certified.chain_hash,
            proof: Some(certified.proof),
        });
        let stable = stable.filter(|stable| stable.state.epoch == validators.epoch);
        let stable = stable.map(|stable| Self {
            sequence: stable.state.sequence,
            chain_hash: stable.state.chain_hash,
            proof: Some(Proof::Checkpoint(stable.clone())),
        });
        let proven = [by_votes, stable].into_iter().flatten();
        proven
            .filter(|proven| proven.sequence > opening.sequence)
            .max_by_key(|proven| proven.sequence)
            .unwrap_or_else(|| Self::opening(opening))
    }
}

/// State that belongs to one epoch.
pub(super) struct EpochState {
    pub(super) validators: Arc<Validators>,
    pub(super) previous: Option<Arc<Validators>>,
    /// The next epoch's validators, once this epoch has ended.
    pub(super) successor: Option<Arc<Validators>>,
    pub(super) opening: Opening,
    pub(super) opened_by: Option<Arc<CheckpointCertificate>>,
    /// This node's id and key, if it is a member.
    pub(super) own: Option<OwnKey>,
    pub(super) proven: Proven,
    /// The prepared certificate of the highest view, of the sequence after the proven one.
    pub(super) prepared: Option<Prepared>,
    /// This node's newest PREPARE or PRE-PREPARE, of whatever view.
    pub(super) last_prepare: Option<LastPrepare>,
    /// One of each member, in their order.
    pub(super) lanes: Vec<Lane>,
    pub(super) sealing: Sealing,
    pub(super) catch_up: CatchUp,
    pub(super) checkpoints: Checkpoints,
    pub(super) last_views: LastViews,
    /// Votes that came for a later view.
    pub(super) early: BTreeMap<EarlyVote, (View, Message)>,
}

/// The places for votes of later views. Each peer has one for each step of an even and of an odd
/// sequence, because a node that enters a view late may need the votes of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EarlyVote {
    pub(super) from: NodeId,
    pub(super) phase: Phase,
    pub(super) odd: bool,
}

/// This node's sealed vertices in an epoch.
#[derive(Debug)]
pub(super) struct Sealing {
    /// The offences in the evidence of this node's undecided vertices.
    pub(super) offences: BTreeSet<Offence>,
    /// When the last vertex was sealed.
    pub(super) last: Option<Duration>,
    /// When the vertex for the next proposal is due, if the last vote came too early for it.
    pub(super) deferred: Option<Duration>,
    /// Whether this turn cast this node's last vote for a decision.
    pub(super) with_vote: bool,
    /// Whether a vertex is due even if it is empty, because somebody waits for a decision.
    pub(super) even_empty: bool,
}

impl Sealing {
    pub(super) const fn new(even_empty: bool) -> Self {
        Self { offences: BTreeSet::new(), last: None, deferred: None, with_vote: false, even_empty }
    }
}

/// The state that this node keeps of other nodes in one epoch.
#[derive(Debug)]
pub(super) struct Peers {
    /// Every member in order, this node among them.
    pub(super) members: Vec<Peer>,
    /// The sequences that nodes report, even nodes of other epochs.
    pub(super) reported: BTreeMap<NodeId, Sequence>,
    /// When a node was shown the end of its epoch.
    pub(super) shown: BTreeMap<NodeId, Standstill>,
}

impl Peers {
    pub(super) fn new(members: usize, reported: BTreeMap<NodeId, Sequence>) -> Self {
        Self {
            members: (0..members).map(|_| Peer::new(members)).collect(),
            reported,
            shown: BTreeMap::new(),
        }
    }
}

/// State that belongs to one view.
#[derive(Debug)]
pub(super) struct ViewState {
    pub(super) number: View,
    /// Whether the view has begun: by its NEW-VIEW, by a decision of it, or because it is the
    /// epoch's first.
    pub(super) active: bool,
    /// The choice that the view's NEW-VIEW made.
    pub(super) choice: Option<Choice>,
    /// The VIEW-CHANGE with which this node entered it.
    pub(super) change: Option<Arc<ViewChange>>,
    pub(super) new_view: Option<Arc<NewView>>,
    /// When the members that were sent NEW-VIEW or VIEW-CHANGE again may get it once more.
    pub(super) resends: BTreeMap<NodeId, Duration>,
    /// The votes of the sequence after the executed one, and of the one after that.
    pub(super) round: Round,
    pub(super) next_round: Round,
    /// When this node last did something in the view.
    pub(super) round_since: Duration,
    /// The tips that this node acknowledged to the leader last.
    pub(super) told_leader: Vec<Tip>,
    pub(super) election: Election,
}

impl ViewState {
    pub(super) fn enter(number: View, now: Duration, election: Election) -> Self {
        Self {
            number,
            active: number == View(0),
            choice: None,
            change: None,
            new_view: None,
            resends: BTreeMap::new(),
            round: Round::default(),
            next_round: Round::default(),
            round_since: now,
            told_leader: Vec::new(),
            election,
        }
    }
}
