//! The engine: what one validator does, as a pure state machine.
//!
//! It has no clock, thread, socket, disk or randomness. A driver feeds it with [`Engine::handle`],
//! any number of times, and then takes the [`Turn`] that follows with [`Engine::end_turn`]. The
//! rule that makes it safe:
//!
//! > **Everything in [`Turn::writes`] is written before anything in [`Turn::sends`] leaves, and if
//! > [`Turn::sync`] says so, it is durable, with all that was written before.**
//! > Only the vertices that [`Turn::only_lane`] leaves out need not be, and fetch requests, which
//! > claim nothing, may leave first.
//!
//! | module | responsibility |
//! |---|---|
//! | `interface`, `stop` | inputs and outputs |
//! | `state`, `peer` | the engine's state, by lifetime |
//! | `lanes` | sealing, receiving, acknowledging and fetching vertices |
//! | `ordering` | PRE-PREPARE, PREPARE, COMMIT, execution and checkpoints |
//! | `views` | timeouts, leader election and view change |
//! | `sync` | retransmission, catch-up and snapshots |
//! | `epochs` | the end of an epoch and the start of the next |
//! | `signing_state` | whether this node may sign: members, learners, stale volumes |
//! | `space` | full disks: what the ledger accepts, and what a node still stores |
//! | `evidence` | proofs of equivocation, until they are sealed |
//! | `mutants` | rules that only a test breaks |

mod clock;
mod epochs;
mod evidence;
mod interface;
mod lanes;
mod mutants;
mod ordering;
mod peer;
mod random;
mod signing_state;
mod space;
mod state;
mod stop;
mod sync;
mod token_bucket;
mod views;

use crate::message::{COMPACTED, Message, Range, Status};
use cretoai_types::{
    ChainState, Domain, Epoch, Hash, Height, NodeId, PROTOCOL_2, Phase, Quorum, Sequence,
    Validators, View,
    mutants::{mutant, rule},
};
pub use interface::{
    Certified, Config, Execution, Input, LONGEST_PACE, Limits, MAX_ADVANCE, MAX_AHEAD_MS,
    MAX_BEHIND_MS, MAX_LEARNT_RECORDS, MAX_UNACKNOWLEDGED, Now, Recipient, Recovered, Remembered,
    Sizes, Timing, Turn, Violation, ViolationKind, Write,
};
use lanes::lane::Lane;
use ordering::checkpoints::Checkpoints;
use ordering::dedup::RecentIds;
use peer::Peer;
use random::Random;
pub use signing_state::{Mark, Role};
use signing_state::{OwnKey, SigningState};
pub use space::{Admission, Space, is_priority};
use state::{Chain, EpochState, Peers, Pool, Process, Proven, Sealing, Signing, ViewState};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
pub use stop::Stop;
use sync::{catch_up::CatchUp, snapshot::Joining};
use views::election::Election;
pub use views::election::Reason;
use views::rtt::RoundTrips;
use views::slow_leader::LastViews;

/// The most system items that wait to be sealed. That is more evidence than can count against all
/// members.
const MAX_ITEMS_WAITING: usize = 64;

/// One node: a validator, or a learner that follows the chain.
///
/// Its state is grouped by lifetime: see `state`.
pub struct Engine {
    /// The driver's configuration. It never changes.
    config: Config,
    /// The intervals in force: the configured ones, stretched by the network.
    timing: Timing,
    round_trips: RoundTrips,
    random: Random,
    process: Process,
    signing: Signing,
    chain: Chain,
    pool: Pool,
    epoch: EpochState,
    peers: Peers,
    view: ViewState,
    /// The results of the current turn so far.
    turn: Turn,
}

impl Engine {
    /// Starts from the state of the store.
    #[must_use]
    pub fn new(config: Config, recovered: Recovered) -> Self {
        let recovered = mutants::recovered(recovered);
        let n = recovered.validators.members.len();
        let state = recovered.state;
        let mut recent = RecentIds::default();
        for Remembered { author, id, valid_until_ms, sequence } in recovered.recent {
            recent.remember(author, id, valid_until_ms, sequence);
        }
        recent.forget_before(state.time_ms);
        let proven = Proven::newest(
            &recovered.validators,
            recovered.opening,
            recovered.certified,
            recovered.stable.as_deref(),
        );
        let own = signing_state::own_key(&recovered.validators, &config.signers);
        // A node that takes another key erases the mark, which is of the key before.
        let is_of_epoch = recovered.mark.epoch == recovered.validators.epoch;
        let mark = if rule!(RenewedKeyUnmarked, is_of_epoch) {
            recovered.mark
        } else {
            // The lane goes on from its tip at the end of the epoch before. If it has grown since,
            // the other key has signed already, and this volume is an older copy.
            let id = own.as_ref().map(|own| own.id);
            let ended = recovered.opened_by.as_deref().zip(recovered.previous.as_deref());
            let tip = ended.and_then(|(end, members)| end.state.tips.get(members.position(id?)?));
            let height = tip.map_or(Height(0), |tip| tip.height);
            Mark::unused(recovered.validators.epoch, height, recovered.opening.sequence)
        };
        let mut engine = Self {
            timing: config.timing,
            round_trips: RoundTrips::default(),
            random: Random::new(config.seed),
            process: Process { joining: Joining::new(recovered.has_records), ..Process::default() },
            signing: Signing {
                state: SigningState::at_start(recovered.stale),
                mark,
                written: recovered.mark,
            },
            pool: Pool::default(),
            epoch: EpochState {
                own,
                validators: recovered.validators,
                previous: recovered.previous,
                successor: recovered.successor,
                opening: recovered.opening,
                opened_by: recovered.opened_by,
                proven,
                prepared: None,
                last_prepare: None,
                lanes: state.tips.iter().map(|tip| Lane::new(*tip)).collect(),
                sealing: Sealing::new(false),
                catch_up: CatchUp::new(n),
                checkpoints: Checkpoints::new(n, recovered.checkpoint, recovered.stable),
                last_views: LastViews::default(),
                early: BTreeMap::new(),
            },
            peers: Peers::new(n, BTreeMap::new()),
            view: ViewState::enter(
                View(0),
                Duration::ZERO,
                Election::new(View(0), state.sequence, Duration::ZERO, 0, Duration::ZERO),
            ),
            chain: Chain::new(state, recent, recovered.joined_ms),
            turn: Turn::default(),
            config,
        };
        engine.check_shape();
        engine.follow_the_network();
        engine.count_own_checkpoint();
        engine.recall_view(recovered.view_change, recovered.new_view, recovered.prepared);
        // The votes come first, so that the branch that this node voted for is held again even if
        // the lane forked.
        engine.recall_votes(recovered.proposal, recovered.votes);
        engine.want_named();
        engine.recall_named_branches(&recovered.undecided);
        engine.recall_lanes(recovered.undecided);
        engine.take_back(Duration::ZERO, &recovered.left_behind);
        engine.ask_what_was_signed();
        engine
    }

    /// Everything that looks up a member's lane by its position relies on this.
    fn check_shape(&mut self) {
        let members = self.epoch.validators.members.len();
        if members == 0 {
            self.stop(Stop::Impossible("the epoch has no members"));
        } else if self.epoch.lanes.len() != members {
            self.stop(Stop::Impossible("the epoch has another number of lanes than of members"));
        }
    }

    /// Takes in an event. [`Self::end_turn`] returns the results.
    pub fn handle(&mut self, now: Now, input: Input) {
        if self.ignores(&input) {
            return;
        }
        match input {
            Input::Message { from, message } if Some(from) != self.own_id() => {
                self.receive(now, from, message)
            }
            Input::Message { from, .. } => self.violation(from, ViolationKind::Malformed),
            Input::Connected(peer) => self.reconnected(peer),
            Input::RoundTrip { peer, time } => self.measured(peer, time),
            Input::Submit(payload) => self.submit(now, payload),
            Input::Reconfigure(order) => self.take_order(order),
            Input::MoveTime => self.move_time(),
            Input::Checkpoint(sequence) => self.epoch.checkpoints.request(sequence),
            Input::Resign => self.resign(),
        }
    }

    /// Does all due work, and returns its results.
    pub fn end_turn(&mut self, now: Now) -> Turn {
        self.epoch.sealing.with_vote = false;
        self.observe_clock(now);
        self.begin_clocks(now);
        self.conclude_check(now);
        if self.is_exhausted() {
            self.observe_space(now);
            return self.end_exhausted_turn(now);
        }
        self.settle(now);
        self.give_up_late(now);
        self.observe_space(now);
        self.seal(now);
        // With one validator a proposal is decided by the vote that makes it.
        while self.propose(now) {
            self.settle(now);
        }
        self.acknowledge();
        if self.fetches_certified() {
            self.fetch_certified(now);
        } else {
            self.fetch_missing(now);
        }
        self.learn(now);
        self.look_for_snapshot(now);
        self.notice_work(now);
        self.heartbeat(now);
        self.write_mark();
        let is_alone = self.turn.sync && !self.turn.writes.iter().any(needs_other_lanes);
        self.turn.only_lane = self.own_id().filter(|_| is_alone);
        self.turn.wake = self.next_wake(now);
        std::mem::take(&mut self.turn)
    }

    /// Goes as far as possible: decides, changes views, makes checkpoints stable, opens epochs.
    fn settle(&mut self, now: Now) {
        self.want_named();
        while self.advance(now) {
            self.want_named();
        }
    }

    /// Takes the first step that is possible, and returns whether there was one.
    ///
    /// After each step all are tried again, so the order decides which step goes first when several
    /// are possible. The rule: decisions come before votes, and both come before the judgement of
    /// the leader.
    ///
    /// 1. *Execute.* Votes are for the sequence after the executed one, so a decision that waits
    ///    would make every vote one for the past. Own votes that decide prove more than a record
    ///    that was learnt, so they go first.
    /// 2. *Vote.* COMMIT goes before PREPARE, because it brings a decision closer and needs no look
    ///    at the data.
    /// 3. *Checkpoint.* The state after an executed sequence is signed before the state moves on. A
    ///    checkpoint that becomes stable may be the certificate that opens the next epoch.
    /// 4. *Elect.* A leader is blamed for undone work only after all that arrived was carried out.
    ///    The new view can then begin.
    fn advance(&mut self, now: Now) -> bool {
        self.execute_decided(now)
            || self.execute_learnt(now)
            || self.commit(now)
            || self.prepare(now)
            || self.checkpoint(now)
            || self.stabilise()
            || self.open_epoch(now)
            || self.elect(now)
            || self.begin_view(now)
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message) {
        if self.receive_space(now, from, &message) {
            return;
        }
        match message {
            // Vertices and records that prove themselves may come from any node.
            Message::Fetched(vertex) => {
                self.receive_vertex(now, from, Arc::unwrap_or_clone(vertex), true)
            }
            Message::Records { epoch, records, proof } => {
                self.receive_ranges(now, from, epoch, vec![Range { records, proof }])
            }
            Message::Ranges { epoch, ranges } if self.is_raised() => {
                self.receive_ranges(now, from, epoch, ranges)
            }
            Message::Vertices(vertices) => self.receive_certified(from, vertices),
            Message::Heartbeat(heartbeat) => self.receive_heartbeat(now, from, heartbeat),
            Message::Stable(certificate) => self.receive_stable(now, from, certificate),
            Message::Status(status) => self.receive_status(now, from, status),
            Message::Recalled(recalled) => self.receive_recalled(from, *recalled),
            Message::EpochEnd(step) => {
                let is_genuine = self.follow_raise(from, &step);
                if is_genuine {
                    self.receive_epoch_end(now, from, *step);
                }
            }
            Message::Snapshot(snapshot) => self.receive_snapshot(now, from, *snapshot),
            Message::Outcomes { from: first, records } => {
                self.receive_outcomes(from, first, records)
            }
            Message::Begins { first: COMPACTED } => self.peer_compacted(from),
            Message::Begins { first } => self.receive_beginning(from, first),
            // All other messages are between members of one epoch. A member of another epoch learns
            // from Status that it is in the wrong one.
            message if self.position(from).is_some() => {
                self.receive_from_member(now, from, message)
            }
            _ => {}
        }
    }

    fn receive_from_member(&mut self, now: Now, from: NodeId, message: Message) {
        if self.epoch.validators.leader(self.view.number) == from {
            self.view.election.heard_leader(now);
        }
        match message {
            Message::Vertex(vertex) => {
                self.receive_vertex(now, from, Arc::unwrap_or_clone(vertex), false)
            }
            Message::Acknowledge { epoch, tips } => self.receive_acknowledgement(from, epoch, tips),
            Message::AcknowledgeChanges { epoch, tips } => self.receive_changes(from, epoch, tips),
            Message::PrePrepare { proposal, vote } => {
                self.receive_proposal(now, from, proposal, vote)
            }
            Message::Vote(vote) => self.receive_vote(now, from, &vote),
            Message::FastCertificate(certificate) => {
                self.receive_fast_certificate(from, certificate)
            }
            Message::ViewChange(change) => self.receive_view_change(from, change),
            Message::NewView(new_view) => self.receive_new_view(now, from, new_view),
            Message::Checkpoint(checkpoint) => self.receive_checkpoint(from, checkpoint),
            Message::Recall => self.answer_recall(now, from),
            // The driver deals with these by the store. The other messages were handled above.
            Message::FetchRecords { .. }
            | Message::FetchLane { .. }
            | Message::FetchBranch { .. }
            | Message::FetchSnapshot { .. }
            | Message::FetchOutcomes { .. }
            | Message::FetchRanges { .. }
            | Message::FetchVertices { .. }
            | Message::Order(_) => self.violation(from, ViolationKind::Malformed),
            Message::Status(_)
            | Message::Heartbeat(_)
            | Message::Ranges { .. }
            | Message::Vertices(_)
            | Message::Fetched(_)
            | Message::Records { .. }
            | Message::Stable(_)
            | Message::EpochEnd(_)
            | Message::Snapshot(_)
            | Message::Outcomes { .. }
            | Message::Begins { .. }
            | Message::Recalled(_) => {}
        }
    }

    fn violation(&mut self, node: NodeId, kind: ViolationKind) {
        self.turn.violations.push(Violation { node, kind });
    }

    /// Keeps the first reason to stop, because later ones may be mere consequences of it.
    fn stop(&mut self, stop: Stop) {
        self.turn.stop.get_or_insert(stop);
    }

    fn send(&mut self, to: Recipient, message: Message) {
        self.turn.sends.push((to, message));
    }

    fn persist(&mut self, write: Write) {
        if mutants::forgets(&write) {
            return;
        }
        self.turn.sync |= !self.is_kept_by_others(&write);
        self.turn.writes.push(write);
    }

    /// Whether a write needs no fsync of its own. A quorum holds a decision durably, and the author
    /// holds a vertex durably. The fsync of anything signed on top of them covers them, too.
    fn is_kept_by_others(&self, write: &Write) -> bool {
        match write {
            Write::Execution(_) | Write::RangeProof(_) => true,
            Write::Stable(stable) if self.epoch.checkpoints.is_replayed(stable.state.sequence) => {
                true
            }
            Write::Vertex(vertex) => Some(vertex.header().author) != self.own_id(),
            _ => mutants::needs_no_sync(write),
        }
    }

    /// When something is due without any input.
    fn next_wake(&self, now: Now) -> Duration {
        if self.leaves_records() {
            return now.at;
        }
        let interval = self.heartbeat_interval(now);
        let heartbeat = self.process.last_status.map_or(now.at, |last| last + interval);
        let due = [
            self.seal_due(now),
            self.proposal_due(now),
            self.election_due(now),
            self.checkpoint_due(),
            self.commit_due(),
        ];
        due.into_iter().flatten().fold(heartbeat, Duration::min)
    }

    // ---- members

    fn domain(&self) -> Domain {
        Domain { chain_id: self.config.chain_id, epoch: self.epoch.validators.epoch }
    }

    fn runs_protocol_2(&self) -> bool {
        self.epoch.validators.protocol >= PROTOCOL_2
    }

    fn quorum(&self) -> Quorum {
        mutants::quorum(self.epoch.validators.quorum())
    }

    /// The number of executed payloads of one lane that are remembered while they are still valid.
    fn payload_share(&self) -> u64 {
        mutants::payload_share(self.epoch.validators.payload_share())
    }

    /// The position of a member's lane, and of this node's state about that member. Nothing for a
    /// stranger.
    fn position(&self, id: NodeId) -> Option<usize> {
        self.epoch.validators.position(id)
    }

    /// A member's lane and its position.
    fn lane_of(&self, author: NodeId) -> Option<(usize, &Lane)> {
        let position = self.position(author)?;
        Some((position, self.epoch.lanes.get(position)?))
    }

    /// The state that this node keeps of a member.
    fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.members.get(self.position(id)?)
    }

    fn own_id(&self) -> Option<NodeId> {
        self.epoch.own.as_ref().map(|own| own.id)
    }

    fn own_position(&self) -> Option<usize> {
        self.position(self.own_id()?)
    }

    fn own_lane(&self) -> Option<(usize, &Lane)> {
        self.lane_of(self.own_id()?)
    }

    /// The state that this node keeps of the other members.
    fn others(&self) -> impl Iterator<Item = &Peer> {
        let own = self.own_position();
        let members = self.peers.members.iter().enumerate();
        members.filter(move |(position, _)| Some(*position) != own).map(|(_, peer)| peer)
    }

    /// The leader of the current view.
    #[must_use]
    pub fn leader(&self) -> NodeId {
        self.leader_or_another(self.epoch.validators.leader(self.view.number))
    }

    fn leads(&self) -> bool {
        self.own_id() == Some(self.leader())
    }

    // ---- for the driver

    /// Has this node propose less often than it is configured to. Each decision then takes in more.
    /// At most [`LONGEST_PACE`] counts.
    pub fn slow_down(&mut self, pace: Duration) {
        self.process.pace = pace.min(LONGEST_PACE);
    }

    /// The validators of the current epoch.
    #[must_use]
    pub const fn validators(&self) -> &Arc<Validators> {
        &self.epoch.validators
    }

    /// The current epoch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch.validators.epoch
    }

    /// The view that this node entered last.
    #[must_use]
    pub const fn view(&self) -> View {
        self.view.number
    }

    /// Whether that view has begun.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.view.active
    }

    /// The view that this node is in or ready to go to.
    #[must_use]
    pub const fn want(&self) -> View {
        self.view.election.want
    }

    /// The newest executed sequence.
    #[must_use]
    pub const fn executed(&self) -> Sequence {
        self.chain.state.sequence
    }

    /// The chain hash at [`Self::executed`].
    #[must_use]
    pub const fn chain_hash(&self) -> Hash {
        self.chain.state.chain_hash
    }

    /// The newest decision's time, Unix milliseconds.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.chain.state.time_ms
    }

    /// The state after the newest executed sequence: reputation, bans and everything else that
    /// follows from the chain.
    #[must_use]
    pub const fn state(&self) -> &ChainState {
        &self.chain.state
    }

    /// The sequence of the stable checkpoint, or the one before the chain's first decision.
    #[must_use]
    pub fn stable(&self) -> Sequence {
        self.stable_or_opening()
    }

    /// The newest status that a peer sent, and when it came.
    #[must_use]
    pub fn peer_status(&self, peer: NodeId) -> Option<&(Status, Duration)> {
        self.peer(peer)?.status.as_ref()
    }

    /// The sizes of the engine's collections.
    #[must_use]
    pub fn sizes(&self) -> Sizes {
        Sizes {
            pool_bytes: self.pool.bytes,
            undecided_vertices: self.epoch.lanes.iter().map(Lane::undecided).sum(),
            other_vertices: self.epoch.lanes.iter().map(Lane::beside).sum(),
            recent_payloads: self.chain.recent.len(),
            waiting_items: self.pool.items.len(),
            learnt_records: self.epoch.catch_up.len(),
            votes: self.view.round.len() + self.view.next_round.len(),
        }
    }
}

/// Whether a write must not be durable without the undecided vertices of other lanes. A COMMIT
/// follows a vote that made its data durable.
fn needs_other_lanes(write: &Write) -> bool {
    match write {
        Write::Vertex(_) | Write::Execution(_) | Write::Prepared(_) | Write::Mark(_) => false,
        Write::Vote { vote, .. } => {
            vote.ballot.phase != Phase::Commit && !mutant!(NamedDataUnsynced)
        }
        _ => true,
    }
}
