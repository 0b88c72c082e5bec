//! The engine's interface: its inputs, its outputs, and the state that it starts from.

use super::{Mark, Reason, Stop};
use crate::message::{MAX_RANGES, MAX_RECORDS, Message, NewView, ViewChange};
use cretoai_types::{
    ChainState, CheckedVertex, Checkpoint, CheckpointCertificate, Epoch, EpochStep, Evidence,
    Genesis, Hash, NodeId, Offence, Opening, Outcome, Payload, Prepared, Proof, Proposal, Record,
    Sequence, SignedReconfig, Signer, Snapshot, Validators, Verifier, View, Vote,
};
use std::{sync::Arc, time::Duration};

/// The two times that the driver gives to the engine. The engine knows no other time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time from any beginning, for intervals.
    pub at: Duration,
    /// Wall clock, Unix milliseconds, for the time of proposals.
    pub wall_ms: u64,
}

/// Local intervals. They may differ between nodes. On a slower network than they expect, they grow:
/// see [`Timing::over`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The least time between two proposals of a leader.
    pub pace: Duration,
    /// The least time between two vertices of this node while nothing is being decided.
    pub seal_floor: Duration,
    /// The longest that a payload waits to be sealed. A leader on busy processors adds its pace.
    pub seal_wait: Duration,
    /// The interval of the heartbeat while something is pending.
    pub status: Duration,
    /// The interval of the heartbeat while nothing is.
    pub quiet: Duration,
    /// How long data may be missing before it is requested or sent again.
    pub patience: Duration,
    /// How long a holder has to answer before the next one is asked.
    pub retry: Duration,
    /// T0: how long a leader may be silent, or leave work undone, before this node wants another
    /// one.
    pub timeout: Duration,
    /// How much longer a leader may leave work undone than it may be silent.
    pub deciding: Duration,
    /// The time without work after which the last sequence gets a checkpoint.
    pub idle: Duration,
    /// The decision budget: the average time between two decisions under sustained load. It applies
    /// under protocol 2, as far as a quorum has it, and only if it is longer than `pace`.
    pub decision_interval: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            pace: ms(6),
            seal_floor: ms(6),
            seal_wait: ms(20),
            status: ms(50),
            quiet: ms(300),
            patience: ms(100),
            retry: ms(50),
            timeout: ms(250),
            deciding: Duration::ZERO,
            idle: ms(1_000),
            decision_interval: ms(5),
        }
    }
}

/// The most that a node holds. Each limit bounds something that a peer or a client can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most undecided vertices of one lane.
    pub lane: usize,
    /// The most own vertices that no quorum has acknowledged yet.
    pub unacknowledged: u64,
    /// The most bytes of payloads that wait to be sealed.
    pub pool_bytes: usize,
    /// Payloads a second that are taken of one other lane before a cut names them.
    pub lane_payloads: u64,
    /// Bytes a second, by weight, that are taken of one other lane before a cut names them.
    pub lane_bytes: u64,
    /// Bytes, by weight, that a node below its reserve still stores of one lane while the ledger
    /// is full. The default is all that an author can have sealed before it learns of that.
    /// The decided vertices of all lanes together may take as much again.
    pub drain_bytes: usize,
    /// The most records that a node replays where a snapshot would spare it them. It then goes on
    /// from the snapshot and holds no older record. Without this limit a node replays everything
    /// that others still have.
    pub replayed: Option<u64>,
    /// The default of `replayed` for a node that started empty and has not caught up yet. It
    /// applies to snapshots from protocol 2 on, below which the driver can backfill.
    pub initial_replay: Option<u64>,
    /// The node deletes no record by itself: if the others have pruned the next one, it waits
    /// instead of joining from a snapshot. `replayed` overrides this.
    pub keeps_history: bool,
}

/// The rates of a lane are above what an honest author reaches. The specification asks for 10,000
/// payloads a second of all members together. An author with a third of the remembered payloads
/// (1,048,576) executes at most 34,953 a second that are valid for 30 s. And a link of 1 Gbit/s
/// brings 40 MB/s to each of three others.
impl Default for Limits {
    fn default() -> Self {
        Self {
            lane: 256,
            unacknowledged: 32,
            pool_bytes: 16 << 20,
            lane_payloads: 40_000,
            lane_bytes: 64 << 20,
            drain_bytes: 8 << 20,
            replayed: None,
            initial_replay: None,
            keeps_history: false,
        }
    }
}

/// The longest time between two proposals that a driver may ask for with
/// [`Engine::slow_down`](super::Engine::slow_down). A leader that decides less often counts as slow.
pub const LONGEST_PACE: Duration = Duration::from_millis(16);

/// The most records that wait for their vertices.
pub const MAX_LEARNT_RECORDS: usize = 3 * MAX_RANGES * MAX_RECORDS;

/// How far above the decided tip a cut may go in one lane.
pub const MAX_ADVANCE: u64 = 64;

/// The most vertices of a lane that a cut takes beyond those that a quorum acknowledged, so that
/// the other members have little to fetch.
pub const MAX_UNACKNOWLEDGED: u64 = 4;

/// How far ahead of this node's clock a proposal's time may be, in milliseconds.
pub const MAX_AHEAD_MS: u64 = 1_000;

/// How far behind this node's clock a fresh proposal's time may be, in milliseconds.
pub const MAX_BEHIND_MS: u64 = 10_000;

/// The configuration of an engine.
pub struct Config {
    /// The chain.
    pub chain_id: Hash,
    /// This node's keys: its own, and while it rotates the next one. The key that belongs to a
    /// member signs.
    pub signers: Vec<Arc<dyn Signer>>,
    /// The verifier of the others' signatures.
    pub verifier: Arc<dyn Verifier>,
    /// Local intervals.
    pub timing: Timing,
    /// Local bounds.
    pub limits: Limits,
    /// The seed of the randomness in the timeouts. Two nodes should not share one.
    pub seed: u64,
}

/// The state that a node's store gives back at a start. [`Recovered::at_genesis`] is the state of
/// an empty store.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The validators of the newest epoch that was opened here.
    pub validators: Arc<Validators>,
    /// The validators of the epoch before. Every epoch but the first needs them, because this node
    /// would otherwise judge evidence differently from the others.
    pub previous: Option<Arc<Validators>>,
    /// The validators of the next epoch, if the newest sequence ended this one and the next one is
    /// not open yet.
    pub successor: Option<Arc<Validators>>,
    /// Where the epoch began.
    pub opening: Opening,
    /// The certificate that opened the epoch. Epoch 0 has none.
    pub opened_by: Option<Arc<CheckpointCertificate>>,
    /// The state after the newest executed sequence.
    pub state: ChainState,
    /// The newest executed sequence of this epoch whose proof is kept.
    pub certified: Option<Certified>,
    /// Every stored vertex of this epoch at or above the decided tips, by height.
    pub undecided: Vec<Arc<CheckedVertex>>,
    /// The VIEW-CHANGE with which this node entered its view, unless that is the epoch's first.
    pub view_change: Option<Arc<ViewChange>>,
    /// The newest NEW-VIEW that was acted on.
    pub new_view: Option<Arc<NewView>>,
    /// The prepared certificate of the highest view.
    pub prepared: Option<Prepared>,
    /// The proposal that this node voted for last, with the leader's vote. On the fast path a
    /// VIEW-CHANGE reports it, so it must outlast its view.
    pub proposal: Option<(Proposal, Vote)>,
    /// This node's newest PREPARE (or PRE-PREPARE) and COMMIT.
    pub votes: Vec<Vote>,
    /// The newest thing of each kind that this node signed.
    pub mark: Mark,
    /// Whether another member showed a signature of this node that the node does not remember. The
    /// node never signs again with that key.
    pub stale: bool,
    /// This node's newest signed checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The stable checkpoint.
    pub stable: Option<Arc<CheckpointCertificate>>,
    /// Payloads that executed at most [`cretoai_types::REMEMBERED_MS`] before the newest record's
    /// time, even in earlier epochs, and whose `valid_until` is not in a second before that time.
    pub recent: Vec<Remembered>,
    /// This node's own vertices of older epochs that no sequence decided, by height. Their payloads
    /// and items are sealed again.
    pub left_behind: Vec<Arc<CheckedVertex>>,
    /// The time of the snapshot at which the records of this store begin, in Unix milliseconds, if
    /// they do not begin with the chain.
    pub joined_ms: Option<u64>,
    /// Whether the store holds a record, of this chain or of one that it continues.
    pub has_records: bool,
}

/// An executed sequence and its proof, as they are read back.
#[derive(Clone, Debug)]
pub struct Certified {
    /// The sequence.
    pub sequence: Sequence,
    /// The chain hash after this sequence.
    pub chain_hash: Hash,
    /// The proof that a quorum decided this sequence.
    pub proof: Proof,
}

/// An executed payload, as it is read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remembered {
    /// The validator whose lane carried the payload.
    pub author: NodeId,
    /// The payload's id.
    pub id: Hash,
    /// Its `valid_until`, Unix milliseconds.
    pub valid_until_ms: u64,
    /// The sequence in which the payload took effect.
    pub sequence: Sequence,
}

impl Recovered {
    /// The state before the first decision.
    #[must_use]
    pub fn at_genesis(genesis: &Genesis) -> Self {
        let state = ChainState::at_genesis(genesis);
        Self {
            validators: Arc::new(genesis.validators()),
            previous: None,
            successor: None,
            opening: Opening { sequence: state.sequence, chain_hash: state.chain_hash },
            opened_by: None,
            state,
            certified: None,
            undecided: Vec::new(),
            view_change: None,
            new_view: None,
            prepared: None,
            proposal: None,
            votes: Vec::new(),
            mark: Mark::default(),
            stale: false,
            checkpoint: None,
            stable: None,
            recent: Vec::new(),
            left_behind: Vec::new(),
            joined_ms: None,
            has_records: false,
        }
    }
}

/// An event that the driver reports to the engine.
#[derive(Clone, Debug)]
pub enum Input {
    /// A message from a validator of this or another epoch. The channel proved the sender.
    Message {
        /// The sender.
        from: NodeId,
        /// The message. Nothing in it is verified yet.
        message: Message,
    },
    /// The channel to a peer is new. Messages that were sent on the old one may be lost.
    Connected(NodeId),
    /// The driver measured the round trip to a peer.
    RoundTrip {
        /// The peer.
        peer: NodeId,
        /// The round trip.
        time: Duration,
    },
    /// A client's payload.
    Submit(Payload),
    /// The admin's order to change the validators.
    Reconfigure(Box<SignedReconfig>),
    /// Somebody waits for the chain's time, which stands still while nothing is decided.
    MoveTime,
    /// A receipt waits for a proof of this executed sequence. Unless the next decision supplies
    /// one, the node signs a checkpoint and its peers join in.
    Checkpoint(Sequence),
    /// This node is about to stop. If it leads, it hands the lead over.
    Resign,
}

/// A write that must be done before the turn's messages leave.
#[derive(Clone, Debug)]
pub enum Write {
    /// A vertex. This node's own vertex is durable before it is sent. A vertex of another author is
    /// durable before this node votes for a cut that names it, but an acknowledgement does not wait
    /// for that. A vertex without a signature directly precedes the execution that orders it.
    Vertex(Arc<CheckedVertex>),
    /// A vote, before it is sent. Unless it is a COMMIT, the proposal and the leader's vote for it
    /// are written too.
    Vote {
        /// This node's vote.
        vote: Vote,
        /// The proposal that the vote is for, and the leader's vote for it.
        proposed: Option<(Proposal, Vote)>,
    },
    /// The prepared certificate of the highest view, before the COMMIT.
    Prepared(Prepared),
    /// This node entered a view. From now on it signs nothing in a lower view.
    ViewChange(Arc<ViewChange>),
    /// A view begins, before anything is signed in it.
    NewView(Arc<NewView>),
    /// This node's signed checkpoint, before it is sent.
    Checkpoint(Checkpoint),
    /// A stable checkpoint whose sequence is executed. Votes, prepared and commit certificates up
    /// to it may go.
    Stable(Arc<CheckpointCertificate>),
    /// An executed decision. It needs no fsync of its own, because a quorum holds its certificate
    /// durably.
    Execution(Arc<Execution>),
    /// The proof of an executed sequence, learnt after its execution was written. It is written
    /// before this node votes on top of that sequence.
    Proof(Sequence, Proof),
    /// The proof of records that this node is about to execute, for ever. After a restart between
    /// them the rest may come with a later proof only. Without this one the store would then have
    /// more records in a row without a proof than fit one answer, and could not serve the first.
    RangeProof(Proof),
    /// The next epoch begins. Its views, votes and undecided vertices begin anew.
    Epoch {
        /// The certificate that opens the epoch: the forced checkpoint of the old epoch's last
        /// sequence.
        certificate: Arc<CheckpointCertificate>,
        /// Its validators.
        validators: Arc<Validators>,
        /// The state with which it begins.
        state: Box<ChainState>,
    },
    /// The validators of an epoch that this node did not reach by its own execution, proven by the
    /// end of the epoch before. They are kept for ever.
    EpochEnd(Box<EpochStep>),
    /// This node goes on from a snapshot. The state takes the place of the one before, and every
    /// record up to it may go. What was signed stays, unless the snapshot is of a later epoch.
    Snapshot(Arc<Snapshot>),
    /// The newest object of each kind that this node signed. It is in the batch of every signature,
    /// and is never deleted.
    Mark(Mark),
    /// This node's key must never sign again.
    Stale,
}

/// A decision carried out.
#[derive(Clone, Debug)]
pub struct Execution {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// Its proof, unless it was learnt from a later one.
    pub proof: Option<Proof>,
    /// The vertices that became final, in their order, each with the outcomes of its payloads.
    pub vertices: Vec<(Arc<CheckedVertex>, Vec<Outcome>)>,
    /// The state after it.
    pub state: ChainState,
    /// The evidence in the decision that counted.
    pub evidence: Vec<(Offence, Evidence)>,
    /// The validators of the next epoch, if it ended its own.
    pub successor: Option<Arc<Validators>>,
}

/// The validators that a message goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// Every other validator of the epoch.
    All,
    /// One.
    One(NodeId),
}

/// A rule that a validator was seen to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The validator that broke a rule.
    pub node: NodeId,
    /// The rule that it broke.
    pub kind: ViolationKind,
}

/// The rules that are watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViolationKind {
    /// Two signed objects that contradict each other.
    Equivocation,
    /// A signature or certificate that does not verify. It proves nothing against the named signer,
    /// so it is counted against the channel.
    InvalidSignature,
    /// A message that no honest node sends.
    Malformed,
}

/// The results of a turn. The driver carries out the writes first, then everything else.
#[derive(Debug, Default)]
pub struct Turn {
    /// The writes, to be made durable in this order.
    pub writes: Vec<Write>,
    /// Whether these writes and all earlier ones need an fsync before the sends. False when there
    /// are only executions and vertices of other nodes.
    pub sync: bool,
    /// This node's lane, if the turn signs only its vertices or a COMMIT. The fsync may then leave
    /// out the undecided vertices of other lanes, because no vote has named them.
    pub only_lane: Option<NodeId>,
    /// Messages, in order.
    pub sends: Vec<(Recipient, Message)>,
    /// Executed decisions, in order. The driver tells the clients that wait for them.
    pub executions: Vec<Arc<Execution>>,
    /// How many of them the PREPAREs of all members decided before this node sent a COMMIT.
    pub fast_decisions: u64,
    /// The validators of an epoch that this turn opened. The driver talks to them from now on.
    pub opened: Option<Arc<Validators>>,
    /// The view that this node left, and the reason. The new view is [`super::Engine::view`].
    pub left: Option<(View, Reason)>,
    /// Submitted payloads that found no room.
    pub refused: Vec<Hash>,
    /// Rules that peers broke.
    pub violations: Vec<Violation>,
    /// The reason why this node must stop, if it must. The driver then writes and sends nothing of
    /// the turn.
    pub stop: Option<Stop>,
    /// The latest time for the next call of [`super::Engine::end_turn`].
    pub wake: Duration,
}

/// The sizes of an engine's collections, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes of payloads that wait to be sealed.
    pub pool_bytes: usize,
    /// Undecided vertices of all lanes.
    pub undecided_vertices: usize,
    /// Other vertices: those that wait for parents, and those of branches that a proposal named.
    pub other_vertices: usize,
    /// Executed payloads that are still valid.
    pub recent_payloads: usize,
    /// System items that wait to be sealed.
    pub waiting_items: usize,
    /// Learnt records that wait for their data.
    pub learnt_records: usize,
    /// Votes of the next two sequences.
    pub votes: usize,
}
