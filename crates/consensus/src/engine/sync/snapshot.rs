//! Joining a long chain at a snapshot, in place of replaying all of it.
//!
//! A snapshot is believed because a quorum of its epoch certified the hash of its state. The
//! validators of that epoch are believed because those of the epoch before certified them, and so
//! on back to the epoch that this node is in.
//!
//! A snapshot does not say which payloads executed shortly before it. For a minute of the chain's
//! time after it this node therefore cannot judge payloads. It takes their outcomes from others,
//! and checks them against the root that the chain hash covers. No certificate covers those of the
//! newest record yet, so this node believes what a weak quorum tells of them. A chain that needs
//! this node's vote for the next decision would otherwise wait for that decision for ever.
//!
//! Members that began so cannot tell each other outcomes. If several of them are needed for a
//! quorum, too few are left that can, and all wait for ever. A node therefore begins at a state
//! that is too new to judge from only where the records that it lacks are pruned.
//!
//! A snapshot replaces all older records. A node that is to keep its history therefore takes none
//! until an operator allows it. An empty node has nothing to lose, and prefers a snapshot.
//!
//! The rule: a node that begins at a snapshot does what it would do after a restart on the store
//! that it then has. So it asks the others what it signed before it signs anything.

use crate::{
    engine::{
        Config, Engine, MAX_AHEAD_MS, Mark, Now, Recipient, Recovered, SigningState, ViolationKind,
        Write, lanes::lane::Lane, signing_state,
    },
    message::{MAX_RECORDS, Message},
};
use cretoai_types::{
    CheckedVertex, CheckpointCertificate, EpochStep, Hash, Height, NodeId, Opening, Outcome,
    PROTOCOL_2, REMEMBERED_MS, Sequence, Snapshot, Tip, Validators,
    mutants::{mutant, rule},
    outcome_leaves, outcomes_root, unpack_outcomes,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Once every member was asked for a snapshot in vain, the next request waits so many times as
/// long.
const REST: u32 = 32;

/// The state of a node that joins an old chain: its search for a snapshot, and the outcomes that it
/// cannot judge itself.
#[derive(Debug, Default)]
pub(in crate::engine) struct Joining {
    /// The latest epoch that is proven, if it is later than this node's own.
    way: Option<Arc<Way>>,
    snapshots: Asking,
    /// How many requests for a snapshot were made since one brought something.
    vain: usize,
    /// The first records that members keep, as they say.
    begins: BTreeMap<NodeId, Sequence>,
    outcomes: Asking,
    learnt: Option<Learnt>,
    reports: OutcomeReports,
    /// Whether a record was executed since the start or the last snapshot.
    has_executed: bool,
    /// Whether the store had records at the start, or this node has caught up since.
    has_history: bool,
    /// The executed sequence at which an operator allowed a snapshot.
    allowed_at: Option<Sequence>,
}

/// An epoch whose validators are proven, though this node did not execute the records before it.
#[derive(Debug)]
struct Way {
    previous: Arc<Validators>,
    validators: Arc<Validators>,
    opened_by: Arc<CheckpointCertificate>,
}

/// Members that are asked in turn.
#[derive(Debug, Default)]
struct Asking {
    at: Option<Duration>,
    last: NodeId,
    /// Every member that was asked since an answer was of use: a late answer is as good as one in
    /// time.
    answering: BTreeSet<NodeId>,
}

/// Packed outcomes of records in a row, and the member that sent them.
#[derive(Debug)]
struct Learnt {
    by: NodeId,
    from: Sequence,
    records: Vec<Vec<u8>>,
}

/// The outcomes of one record that members report while no certificate covers them, as hashes of
/// the answers.
#[derive(Debug, Default)]
struct OutcomeReports {
    sequence: Sequence,
    by: BTreeMap<NodeId, Hash>,
}

impl Joining {
    pub(in crate::engine) fn new(has_history: bool) -> Self {
        Self { has_history, ..Self::default() }
    }

    /// Whether a member says that it keeps later records only.
    pub(in crate::engine) fn has_deleted(&self, member: NodeId, sequence: Sequence) -> bool {
        self.begins.get(&member).is_some_and(|first| *first > sequence)
    }
}

impl OutcomeReports {
    /// Notes what a member reports. Returns how many members report the same.
    fn note(&mut self, sequence: Sequence, by: NodeId, packed: &[u8]) -> usize {
        if self.sequence != sequence {
            *self = Self { sequence, by: BTreeMap::new() };
        }
        let report = Hash::of_bytes(packed);
        self.by.insert(by, report);
        self.by.values().filter(|other| **other == report).count()
    }
}

impl Asking {
    /// The member to ask next, unless the last one still has time.
    fn next(&mut self, members: &[NodeId], now: Duration, wait: Duration) -> Option<NodeId> {
        if self.at.is_some_and(|at| now.saturating_sub(at) < wait) {
            return None;
        }
        let next = members.iter().find(|id| **id > self.last).or(members.first())?;
        (self.at, self.last) = (Some(now), *next);
        self.answering.insert(*next);
        Some(*next)
    }

    /// A member lied: the next one is asked at once, and the liar is not heard before its turn.
    fn leave(&mut self, liar: NodeId) {
        self.answering.remove(&liar);
        self.at = None;
    }
}

impl Learnt {
    fn of(&self, sequence: Sequence) -> Option<&Vec<u8>> {
        self.records.get(usize::try_from(sequence.0.checked_sub(self.from.0)?).ok()?)
    }
}

impl Engine {
    fn other_members(&self) -> Vec<NodeId> {
        let own = self.own_id();
        self.epoch.validators.ids().filter(|id| Some(*id) != own).collect()
    }

    /// Asks the members in turn for a snapshot, while one would spare this node many records or
    /// nobody has the next record any more.
    pub(in crate::engine) fn look_for_snapshot(&mut self, now: Now) {
        self.note_history(now);
        let others = self.other_members();
        let first_round = self.is_first_round();
        let is_allowed = self.replay_limit().is_some() && self.left_behind().is_some();
        // A learner's first requests may be lost, because the members have not admitted it yet.
        let is_new_learner = self.epoch.own.is_none() && self.initial_limit().is_some();
        if !self.is_far_behind() && !self.may_join() && !is_allowed && !is_new_learner {
            // Members may now and then claim to be far ahead. Start another search for a snapshot
            // only after this node was up to date. Otherwise such claims would always keep it from
            // asking for records.
            let is_behind = self.reported_by_enough() > self.chain.state.sequence;
            if self.epoch.own.is_some() && !is_behind {
                self.process.joining.vain = 0;
            }
            return;
        }
        let wait = 2 * self.timing.patience * if first_round { 1 } else { REST };
        let joining = &mut self.process.joining;
        let Some(peer) = joining.snapshots.next(&others, now.at, wait) else { return };
        joining.vain = joining.vain.saturating_add(1);
        if !first_round && !mutant!(WayNeverLeft) {
            // No member has a snapshot of the epoch that the way led to, or of a later one. The
            // newest snapshot may be of an epoch before it, so the way begins anew.
            joining.way = None;
        }
        let (epoch, above) = (self.trusted().epoch, self.chain.state.sequence);
        self.send(Recipient::One(peer), Message::FetchSnapshot { epoch, above });
    }

    /// Lets this node give up its records for one snapshot, as long as `executed` is its newest.
    pub fn allow_snapshot(&mut self, executed: Sequence) {
        let joining = &mut self.process.joining;
        if executed == self.chain.state.sequence && joining.allowed_at != Some(executed) {
            (joining.allowed_at, joining.vain) = (Some(executed), 0);
        }
    }

    /// The most records to replay, if an operator has set a limit or allowed a snapshot.
    fn replay_limit(&self) -> Option<u64> {
        let is_current = |at: Sequence| rule!(RejoinNeverExpires, at == self.chain.state.sequence);
        let is_allowed = self.process.joining.allowed_at.is_some_and(is_current);
        is_allowed.then_some(0).or(self.config.limits.replayed)
    }

    /// The limit that applies otherwise, while this node has no history.
    fn initial_limit(&self) -> Option<u64> {
        let is_empty = rule!(LaggardBootstraps, !self.process.joining.has_history);
        self.config.limits.initial_replay.filter(|_| is_empty && self.replay_limit().is_none())
    }

    /// Whether this node lacks more records than it is to replay, as far as it knows.
    fn is_far_behind(&self) -> bool {
        let Some(most) = self.replay_limit().or(self.initial_limit()) else { return false };
        // Nobody tells a learner how long the chain is, so it asks each member once.
        let is_untold = self.epoch.own.is_none() || self.peers.reported.is_empty();
        self.reported_by_enough().0.saturating_sub(self.chain.state.sequence.0) > most
            || (is_untold && self.is_first_round())
    }

    /// The highest sequence that so many nodes report that one of them is honest.
    fn reported_by_enough(&self) -> Sequence {
        let mut reported: Vec<Sequence> = self.peers.reported.values().copied().collect();
        reported.sort_unstable_by(|a, b| b.cmp(a));
        reported.get(self.one_is_honest() - 1).copied().unwrap_or_default()
    }

    /// The number of other members that are believed without a certificate.
    fn one_is_honest(&self) -> usize {
        self.quorum().w.min(self.other_members().len()).max(1)
    }

    fn is_first_round(&self) -> bool {
        let own = usize::from(self.epoch.own.is_some());
        self.process.joining.vain + own < self.epoch.validators.members.len()
    }

    /// Whether records are not asked for yet, because a snapshot may spare them. This lasts until
    /// every member was asked once.
    pub(in crate::engine) fn waits_for_snapshot(&self) -> bool {
        self.is_first_round() && self.is_far_behind()
    }

    /// The first records of the members that keep none which this node could execute next, as they
    /// say.
    fn later_beginnings(&self) -> impl Iterator<Item = Sequence> {
        let next = self.chain.state.sequence.next();
        let begins = self.process.joining.begins.iter();
        let of_members = begins.filter(|(id, _)| self.epoch.validators.member(**id).is_some());
        of_members.map(|(_, first)| *first).filter(move |first| *first > next)
    }

    /// Whether so many members keep no record that this node could execute next that one of them is
    /// honest.
    fn has_to_join(&self) -> bool {
        self.pruned_before().is_some()
    }

    /// The first record that w members keep at the earliest, if that is later than the next one
    /// here. At least one correct member has pruned everything before it.
    fn pruned_before(&self) -> Option<Sequence> {
        let mut firsts: Vec<Sequence> = self.later_beginnings().collect();
        firsts.sort_unstable_by(|a, b| b.cmp(a));
        firsts.get(self.one_is_honest() - 1).copied()
    }

    /// Whether this node has to join from a snapshot, and may give up its records for that.
    fn may_join(&self) -> bool {
        self.has_to_join() && !self.guards_history()
    }

    fn guards_history(&self) -> bool {
        self.config.limits.keeps_history
            && self.replay_limit().is_none()
            && self.process.joining.has_history
            && !mutant!(HistoryDeleted)
    }

    /// Records count as history once this node has caught up with them. A Byzantine member could
    /// otherwise keep an empty node out by serving it the first records of a pruned chain.
    fn note_history(&mut self, now: Now) {
        let is_empty = self.initial_limit().is_some() && !mutant!(BootstrapNotRetried);
        let joining = &mut self.process.joining;
        // The first record shows that the members respond by now, so each is asked once more.
        if is_empty && !joining.has_executed && !self.turn.executions.is_empty() {
            joining.vain = 0;
        }
        joining.has_executed |= !self.turn.executions.is_empty();
        if joining.has_history || !joining.has_executed {
            return;
        }
        let state = &self.chain.state;
        let is_recent = state.time_ms.saturating_add(REMEMBERED_MS) >= now.wall_ms;
        let level = self.peers.reported.values().filter(|other| **other <= state.sequence).count();
        let is_level = level >= (self.quorum().q - 1).max(1);
        self.process.joining.has_history = rule!(PartialHistoryKept, is_recent || is_level);
    }

    /// The first record that w members keep, if this node lacks older ones and takes no snapshot
    /// because that would delete its history. It still replays from any member that has them.
    #[must_use]
    pub fn join_blocked(&self) -> Option<Sequence> {
        self.pruned_before().filter(|_| self.guards_history())
    }

    /// Changes `Limits::keeps_history` while the engine runs.
    pub const fn keep_history(&mut self, keeps: bool) {
        self.config.limits.keeps_history = keeps;
    }

    /// The first record that members keep, if this node lacks older ones, and hears too few members
    /// of its epoch to believe that nobody has them.
    ///
    /// Most members of that epoch have left, or this node is cut off from them. Only a person can
    /// tell which, and allows the node with `Limits::replayed` to begin
    /// at a snapshot. A certificate proves the snapshot, whoever sends it, but the node gives up
    /// its older records.
    #[must_use]
    pub fn left_behind(&self) -> Option<Sequence> {
        // A learner hears no member.
        let is_alone = self.epoch.own.is_none() || self.process.alone_since.is_some();
        self.later_beginnings().min().filter(|_| is_alone && !self.has_to_join())
    }

    pub(in crate::engine) fn receive_beginning(&mut self, from: NodeId, first: Sequence) {
        let first_round = self.is_first_round();
        if self.position(from).is_some() {
            let joining = &mut self.process.joining;
            joining.begins.insert(from, first);
            if joining.snapshots.last == from && first_round {
                // The member has no snapshot. The next one is asked at once.
                joining.snapshots.at = None;
            }
        }
    }

    /// The validators of the latest epoch that is proven.
    fn trusted(&self) -> Arc<Validators> {
        let own = &self.epoch.validators;
        let way = self.way().map(|way| &way.validators);
        Arc::clone(way.unwrap_or(own))
    }

    fn way(&self) -> Option<&Arc<Way>> {
        let own = self.epoch.validators.epoch;
        self.process.joining.way.as_ref().filter(|way| way.validators.epoch > own)
    }

    /// Takes the end of the latest proven epoch, if its validators signed for the next ones.
    pub(in crate::engine) fn receive_epoch_end(&mut self, now: Now, from: NodeId, step: EpochStep) {
        let ended = self.trusted();
        if !self.process.joining.snapshots.answering.contains(&from)
            || step.certificate.state.epoch != ended.epoch
        {
            return;
        }
        if step.verify(self.config.chain_id, &ended, &*self.config.verifier).is_err() {
            self.process.joining.snapshots.leave(from);
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        self.persist(Write::EpochEnd(Box::new(step.clone())));
        let joining = &mut self.process.joining;
        // The rest of the answer is still coming, so do not ask again yet.
        (joining.vain, joining.snapshots.at) = (0, Some(now.at));
        joining.way = Some(Arc::new(Way {
            previous: ended,
            validators: Arc::new(step.validators),
            opened_by: Arc::new(step.certificate),
        }));
    }

    /// Takes a snapshot of the latest proven epoch, if a quorum certified it and it spares this
    /// node enough.
    pub(in crate::engine) fn receive_snapshot(
        &mut self,
        now: Now,
        from: NodeId,
        snapshot: Snapshot,
    ) {
        let validators = self.trusted();
        let state = &snapshot.certificate.state;
        let can_backfill = rule!(BootstrapWithoutBackfill, validators.protocol >= PROTOCOL_2);
        let least = match self.replay_limit().or(self.initial_limit().filter(|_| can_backfill)) {
            _ if self.may_join() => 0,
            Some(most) if is_old_enough(&snapshot, now) => most,
            _ => return,
        };
        if !self.process.joining.snapshots.answering.contains(&from)
            || state.epoch != validators.epoch
            || state.sequence.0 <= self.chain.state.sequence.0.saturating_add(least)
        {
            return;
        }
        // A snapshot whose next record is pruned leads nowhere, so the next member is asked. This
        // holds for one round only: the claims behind it need not leave any snapshot to take.
        let is_pruned = self.pruned_before().is_some_and(|first| first.0 - 1 > state.sequence.0);
        if is_pruned && self.is_first_round() && !mutant!(PrunedSnapshotTaken) {
            return self.process.joining.snapshots.leave(from);
        }
        if snapshot.verify(self.config.chain_id, &validators, &*self.config.verifier).is_err() {
            self.process.joining.snapshots.leave(from);
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        self.begin_at(snapshot);
    }

    /// Goes on from a verified snapshot, as after a restart.
    fn begin_at(&mut self, snapshot: Snapshot) {
        let state = snapshot.state.clone();
        let stable = Arc::new(snapshot.certificate.clone());
        let way = self.way().cloned();
        let later = way.is_some();
        let before = &self.epoch;
        let (validators, previous, opened_by, opening) = match &way {
            Some(way) => {
                let end = &way.opened_by.state;
                let opening = Opening { sequence: end.sequence, chain_hash: end.chain_hash };
                let (validators, previous) = (&way.validators, &way.previous);
                (
                    Arc::clone(validators),
                    Some(Arc::clone(previous)),
                    Some(Arc::clone(&way.opened_by)),
                    opening,
                )
            }
            None => (
                Arc::clone(&before.validators),
                before.previous.clone(),
                before.opened_by.clone(),
                before.opening,
            ),
        };
        let own = signing_state::own_key(&validators, &self.config.signers).map(|own| own.id);
        let height = |tips: &[Tip], set: &Validators| {
            let position = own.and_then(|own| set.position(own));
            position.and_then(|position| tips.get(position)).map_or(Height(0), |tip| tip.height)
        };
        // In an epoch that this node did not see begin it has signed nothing, as far as it knows.
        let mark = match &way {
            Some(way) => {
                let height = height(&way.opened_by.state.tips, &way.previous);
                Mark::unused(validators.epoch, height, opening.sequence)
            }
            None => self.signing.mark,
        };
        // The chain has vertices of its lane that it does not remember.
        let forgot = own.is_some() && height(&state.tips, &validators) > mark.height;
        let stale = forgot || matches!(self.signing.state, SigningState::Stale);
        let (undecided, left_behind) = if later {
            (Vec::new(), own_undecided(self.own_lane().map(|(_, lane)| lane)))
        } else {
            (above(&before.lanes, &state.tips), Vec::new())
        };
        let recovered = Recovered {
            validators: Arc::clone(&validators),
            previous,
            successor: None,
            opening,
            opened_by,
            certified: None,
            undecided,
            view_change: self.view.change.clone(),
            new_view: self.view.new_view.clone(),
            prepared: None,
            proposal: None,
            votes: Vec::new(),
            mark,
            stale,
            checkpoint: before.checkpoints.own.clone(),
            stable: Some(stable),
            recent: Vec::new(),
            left_behind,
            joined_ms: Some(state.time_ms),
            has_records: false,
            state,
        };
        self.persist(Write::Snapshot(Arc::new(snapshot)));
        if stale {
            self.persist(Write::Stale);
        }
        let asked = self.process.joining.snapshots.last;
        self.restart(recovered);
        // If this snapshot turns out to be too old, the next one comes from another member.
        if !mutant!(SnapshotSourceRepeated) {
            self.process.joining.snapshots.last = asked;
        }
        // The members were asked.
        self.process.joining.vain = self.epoch.validators.members.len();
        if later {
            self.turn.opened = Some(validators);
        }
    }

    /// Begins anew on a store that this turn writes. What came from clients and what is known of
    /// the network stays.
    fn restart(&mut self, recovered: Recovered) {
        let config = Config {
            signers: self.config.signers.clone(),
            verifier: Arc::clone(&self.config.verifier),
            seed: self.config.seed.wrapping_add(1),
            ..self.config
        };
        let before = std::mem::replace(self, Self::new(config, recovered));
        let turn = std::mem::replace(&mut self.turn, before.turn);
        self.turn.writes.extend(turn.writes);
        self.turn.sends.extend(turn.sends);
        self.turn.refused.extend(turn.refused);
        self.turn.sync |= turn.sync;
        if let Some(stop) = turn.stop {
            self.stop(stop);
        }
        self.signing.written = before.signing.written;
        self.peers.reported = before.peers.reported;
        self.round_trips = before.round_trips;
        self.follow_the_network();
        self.pool.items.extend(before.pool.items);
        for pooled in before.pool.payloads {
            if self.epoch.own.is_some() {
                self.pool.push(pooled.payload, pooled.since);
            } else {
                // This node will never seal it.
                self.turn.refused.push(pooled.payload.id(self.config.chain_id));
            }
        }
    }

    // ---- outcomes that this node cannot judge

    /// The outcomes of a record's payloads as others told them: one member if they have the
    /// certified `root`, or a weak quorum if no certificate covers them yet. Otherwise asks for
    /// them.
    pub(in crate::engine) fn learnt_outcomes(
        &mut self,
        now: Now,
        sequence: Sequence,
        vertices: &[Arc<CheckedVertex>],
        root: Option<Hash>,
    ) -> Option<Vec<Vec<Outcome>>> {
        if root.is_none() && mutant!(NewestOutcomesWait) {
            return None;
        }
        let enough = if mutant!(OneTellsOutcomes) { 1 } else { self.one_is_honest() };
        let joining = &mut self.process.joining;
        if let Some(learnt) = joining.learnt.take()
            && let Some(packed) = learnt.of(sequence)
        {
            let has_root = |outcomes: &Vec<Vec<Outcome>>| {
                let Some(root) = root else { return true };
                let each = outcomes.iter().map(Vec::as_slice);
                let leaves = outcome_leaves(vertices.iter().map(AsRef::as_ref).zip(each));
                rule!(OutcomesUnchecked, outcomes_root(&leaves) == root)
            };
            let outcomes = outcomes_by_vertex(sequence, packed, vertices).filter(has_root);
            if outcomes.is_none() {
                joining.outcomes.leave(learnt.by);
                self.violation(learnt.by, ViolationKind::Malformed);
            } else if root.is_some() || joining.reports.note(sequence, learnt.by, packed) >= enough
            {
                joining.learnt = Some(learnt);
                return outcomes;
            }
        }
        // A member that has not executed the record has no answer.
        let reported = &self.peers.reported;
        let may_know = |id: &NodeId| reported.get(id).is_none_or(|executed| *executed >= sequence);
        let others: Vec<NodeId> = self.other_members().into_iter().filter(may_know).collect();
        let wait = 2 * self.timing.patience;
        if let Some(peer) = self.process.joining.outcomes.next(&others, now.at, wait) {
            self.send(Recipient::One(peer), Message::FetchOutcomes { from: sequence });
        }
        None
    }

    pub(in crate::engine) fn receive_outcomes(
        &mut self,
        by: NodeId,
        from: Sequence,
        records: Vec<Vec<u8>>,
    ) {
        let next = self.chain.state.sequence.next();
        let joining = &mut self.process.joining;
        let learnt = Learnt { by, from, records };
        if !joining.outcomes.answering.contains(&by)
            || learnt.records.len() > MAX_RECORDS
            || learnt.of(next).is_none()
        {
            return;
        }
        joining.outcomes = Asking { last: by, ..Asking::default() };
        joining.learnt = Some(learnt);
    }
}

/// Whether a node that begins at a snapshot can judge the payloads of the next decision, as far as
/// its clock tells. The chain's time is at most [`MAX_AHEAD_MS`] ahead of the clocks, and no honest
/// member serves a newer snapshot. A node whose clock is behind replays records instead.
fn is_old_enough(snapshot: &Snapshot, now: Now) -> bool {
    let next_ms = now.wall_ms.saturating_add(MAX_AHEAD_MS);
    let remembered_until_ms = snapshot.state.time_ms.saturating_add(REMEMBERED_MS);
    rule!(FreshSnapshotTaken, remembered_until_ms < next_ms)
}

/// The held vertices above these tips, where they stand on them.
fn above(lanes: &[Lane], tips: &[Tip]) -> Vec<Arc<CheckedVertex>> {
    let lanes = lanes.iter().zip(tips).filter(|(lane, tip)| lane.holds(**tip));
    lanes.flat_map(|(lane, tip)| lane.above(tip.height).cloned()).collect()
}

fn own_undecided(lane: Option<&Lane>) -> Vec<Arc<CheckedVertex>> {
    lane.map(|lane| lane.above(lane.decided().height).cloned().collect()).unwrap_or_default()
}

fn outcomes_by_vertex(
    sequence: Sequence,
    packed: &[u8],
    vertices: &[Arc<CheckedVertex>],
) -> Option<Vec<Vec<Outcome>>> {
    let counts = vertices.iter().map(|vertex| vertex.vertex().payloads.len());
    let mut outcomes = unpack_outcomes(sequence, packed, counts.clone().sum())?.into_iter();
    Some(counts.map(|count| outcomes.by_ref().take(count).collect()).collect())
}
