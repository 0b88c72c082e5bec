//! Catching up with records that prove themselves.
//!
//! The proof of the last record proves the whole range, because its proposal names the chain hash
//! of all records before it. A node that is behind asks, in turn, the nodes that report a higher
//! sequence. A node that hears no report (a learner) asks the members in turn.
//!
//! A node with a long way to go learns the next range while it fetches the vertices of one. All
//! lanes would otherwise stand still between two ranges.

use super::{
    bulk_fetch::BulkFetch,
    link_speed::{LinkSpeed, Measure},
};
use crate::{
    engine::{Engine, MAX_ADVANCE, MAX_LEARNT_RECORDS, Now, Recipient, Stop, Write},
    message::{MAX_FETCHED_BYTES, MAX_RANGES, MAX_RECORDS, Message, VERTEX_BYTES},
};
use cretoai_types::{
    CheckedVertex, Hash, Height, MAX_MEMBERS, MAX_PAYLOADS, NodeId, Proof, Record, Sequence, Tip,
    mutants::{mutant, rule},
};
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// After this many unanswered requests in a row, the wait for an answer doubles, up to a limit.
const MANY_TRIES: u32 = 8;
const MAX_BACK_OFF: u32 = 5;

/// While this node learns records, a holder keeps its turn as long as the lane grows by so many
/// bytes a second. A busy machine takes a large answer slower than a holder has time for, and would
/// ask the next holder for copies of what is on its way.
const LEAST_RATE: u32 = 8 << 20;

/// Learnt records are given up after this many times the patience in which none was executed. The
/// others may have deleted their vertices since.
const GIVEN_UP: u32 = 100;

/// A turn that executed so many payloads leaves further learnt records to the next turn. A whole
/// range may take the time of a leader's timeout, and this node would hear and say nothing
/// meanwhile.
const MAX_EXECUTED: usize = 8 * MAX_PAYLOADS;

/// The number of nodes whose reported sequence is kept. Members of other epochs count too.
const MAX_REPORTS: usize = 64;
const _: () = assert!(MAX_REPORTS >= 2 * MAX_MEMBERS, "the members of two epochs");

/// The records and vertices that this node is fetching.
#[derive(Debug)]
pub(in crate::engine) struct CatchUp {
    pub(super) records: VecDeque<Learnt>,
    /// The newest of them that a checkpoint certificate covers.
    pub(in crate::engine) certified: Sequence,
    /// How many records the newest response added.
    pub(super) range: usize,
    /// When the first of them came, or the next one to execute last gained a vertex.
    pub(super) learnt: Duration,
    /// Whether that record gained a vertex since the timeout was last checked.
    pub(super) has_progressed: bool,
    pub(super) asked: Option<Duration>,
    /// Peers that let a request time out since the last short response.
    pub(super) unresponsive: BTreeSet<NodeId>,
    pub(super) compaction: Compaction,
    pub(super) bulk: BulkFetch,
    /// The node that was asked for records last. The next request goes to the node after it, so
    /// that a liar cannot keep a node that is behind to itself.
    last_asked: NodeId,
    /// Every node that was asked since the last records came. A late answer is as good as one in
    /// time.
    pub(super) answering: BTreeSet<NodeId>,
    behind_since: Option<Duration>,
    lanes: Vec<LaneFetch>,
    link: LinkSpeed,
}

/// A record that waits for its vertices.
#[derive(Debug)]
pub(super) struct Learnt {
    pub(super) record: Record,
    pub(super) proof: Option<Proof>,
    /// The first of its vertices, collected only once the record is certified.
    pub(super) vertices: Vec<Arc<CheckedVertex>>,
}

impl Learnt {
    pub(super) const fn sequence(&self) -> Sequence {
        self.record.proposal.sequence
    }
}

/// Whether peers have dropped signatures that the learnt records need for lack of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compaction {
    Unreported,
    Reported,
    /// The records were requested again.
    Requested,
}

/// The missing part of one lane, and the node that was asked for it.
///
/// The rule: a request is judged by whether its goal was reached, never by whether something came.
/// A holder that sends a little at a time could otherwise keep this node from asking another one.
#[derive(Clone, Debug, Default)]
struct LaneFetch {
    /// The height that this node lacks, and the time since which it has lacked it.
    lacks: Option<(Height, Duration)>,
    asked: Option<Asked>,
    /// Holders that did not answer in time, or needed long. They are asked again once every holder has
    /// failed.
    failed: BTreeSet<NodeId>,
    /// How many requests in a row ran out of time.
    tries: u32,
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    peer: NodeId,
    goal: Goal,
    /// Whether a cut named the missing part, or members only claimed to hold it.
    named: bool,
    at: Duration,
    /// Whether a vertex of its answer came in time.
    answers: bool,
    /// The bytes by which the lane has grown since, as an answer counts them.
    grown: usize,
    /// The bytes by which other lanes have grown since with what the same peer sent.
    beside: usize,
}

/// The vertices that a request to a holder of a lane has to bring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Goal {
    /// The lane up to a height.
    Height(Height),
    /// The named vertex, and its ancestors down to this height.
    Branch(Tip, Height),
}

impl CatchUp {
    pub(in crate::engine) fn new(lanes: usize) -> Self {
        Self {
            records: VecDeque::new(),
            certified: Sequence(0),
            unresponsive: BTreeSet::new(),
            compaction: Compaction::Unreported,
            bulk: BulkFetch::default(),
            range: 0,
            learnt: Duration::ZERO,
            has_progressed: false,
            asked: None,
            last_asked: NodeId(0),
            answering: BTreeSet::new(),
            behind_since: None,
            lanes: vec![LaneFetch::default(); lanes],
            link: LinkSpeed::unknown(),
        }
    }

    pub(in crate::engine) fn len(&self) -> usize {
        self.records.len()
    }

    pub(in crate::engine) fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// Whether a range may be learnt: the first one, or the next one if the newest was long. If a
    /// node is only a little behind, the next one has hardly begun. If the newest record has no
    /// proof, the one after it was left out, and waits for later ones.
    pub(super) fn takes_records(&self, is_raised: bool) -> bool {
        let Some(newest) = self.records.back() else { return true };
        let most =
            if is_raised { MAX_LEARNT_RECORDS - MAX_RANGES * MAX_RECORDS } else { MAX_RECORDS };
        let follows_long_range = newest.proof.is_some() && self.range >= MAX_RECORDS / 2;
        (follows_long_range || self.compaction != Compaction::Unreported)
            && self.records.len() <= most
    }

    /// The candidate after the one that was asked last, except for unresponsive ones.
    fn next_source(&self, candidates: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        candidates.min_by_key(|id| (self.unresponsive.contains(id), *id <= self.last_asked, *id))
    }

    /// Gives the learnt records up, if none of them could be executed for so long. Collected
    /// vertices are dropped with their records, so each one of the next record restarts the timer.
    fn give_up(&mut self, since: Duration, patience: Duration, now: Duration) {
        if std::mem::take(&mut self.has_progressed) {
            self.learnt = now;
        }
        let since = since.max(self.learnt);
        if now.saturating_sub(since) >= GIVEN_UP * patience && !mutant!(RecordsKept) {
            self.drop_records();
        }
    }

    pub(super) fn drop_records(&mut self) {
        self.records.clear();
        self.certified = Sequence(0);
    }

    /// Notes an executed decision. If this node is still behind, its wait begins anew.
    pub(in crate::engine) fn moved_on(&mut self) {
        self.behind_since = None;
        self.compaction = Compaction::Unreported;
    }

    /// The time since which this node has lacked a part of a lane. Reaching the noted height ends
    /// the wait, and a higher one begins a new wait.
    pub(in crate::engine) fn lacks(
        &mut self,
        lane: usize,
        lacks: Option<Height>,
        held: Height,
        now: Duration,
    ) -> Option<Duration> {
        let lane = self.lanes.get_mut(lane)?;
        lane.lacks = match lane.lacks {
            Some((height, since)) if height > held && lacks.is_some() => Some((height, since)),
            _ => lacks.map(|height| (height, now)),
        };
        lane.lacks.map(|(_, since)| since)
    }

    /// Whether this node lacks a part of a lane, as far as it knows.
    pub(in crate::engine) fn lacks_some(&self, lane: usize) -> bool {
        self.lanes.get(lane).is_some_and(|lane| lane.lacks.is_some() || lane.asked.is_some())
    }

    /// The number of unanswered requests for a lane since one succeeded.
    pub(in crate::engine) fn tries(&self, lane: usize) -> u32 {
        self.lanes.get(lane).map_or(0, |lane| lane.tries)
    }

    /// The most vertices of a lane to ask one holder for.
    pub(in crate::engine) const fn request(&self) -> u64 {
        self.link.request()
    }

    /// Notes that a vertex of a lane came as an answer of this member.
    ///
    /// Once every member was asked in vain, nobody can tell which request is answered. Such an
    /// answer counts as late.
    pub(in crate::engine) fn answers(&mut self, lane: usize, holder: NodeId) {
        let others = self.lanes.len().saturating_sub(1).max(1);
        let Some(lane) = self.lanes.get_mut(lane) else { return };
        let is_first = (lane.tries as usize) < others;
        match &mut lane.asked {
            Some(asked) if is_first && asked.peer == holder => asked.answers = true,
            Some(_) => self.link.late(holder),
            None => {}
        }
    }

    /// Notes that a lane grew by these vertices when this node sent one of them.
    pub(in crate::engine) fn grew(
        &mut self,
        lane: usize,
        from: NodeId,
        added: &[Arc<CheckedVertex>],
    ) {
        let bytes: usize = added.iter().map(|vertex| vertex.body_bytes() + VERTEX_BYTES).sum();
        for (position, fetch) in self.lanes.iter_mut().enumerate() {
            match &mut fetch.asked {
                Some(asked) if position == lane => asked.grown += bytes,
                Some(asked) if asked.peer == from => asked.beside += bytes,
                _ => {}
            }
        }
    }

    /// Whether a request for a lane may still be answered. `reached` tells whether a goal is met. A
    /// full answer meets a height as well, because no holder sends more at once. A holder that did
    /// not meet its goal in time has failed, unless more holders are late than can lie: this node's
    /// link is then slow, and further copies would make it slower.
    ///
    /// Vertices that a cut names do not wait for vertices that members only claim to hold, because
    /// such a claim may be false. No holder has to bring more than this node takes: `was_full`
    /// tells whether the lane has grown as fast as it may since a time.
    pub(in crate::engine) fn lane_is_asked(
        &mut self,
        lane: usize,
        is_named: bool,
        reached: impl Fn(Goal) -> bool,
        was_full: impl Fn(Duration) -> bool,
        now: Duration,
        measure: Measure,
    ) -> bool {
        let Some(lane) = self.lanes.get_mut(lane) else { return false };
        let Some(Asked { peer, goal, named, at, answers, grown, beside }) = lane.asked else {
            return false;
        };
        let waited = now.saturating_sub(at);
        let is_full = matches!(goal, Goal::Height(_)) && grown > MAX_FETCHED_BYTES;
        let is_met = is_full || reached(goal);
        if is_met && !self.records.is_empty() && waited > self.link.time(measure) {
            // The others have their turn first, so that no liar keeps a lane at the least rate.
            lane.failed.insert(peer);
        }
        if is_met && answers {
            self.link.in_time(peer, waited, measure);
        }
        if is_met || (is_named && !named) {
            (lane.asked, lane.tries) = (None, 0);
            return false;
        }
        // Tips that no holder has, such as a liar's invention, are asked for less and less often.
        let back_off = measure.retry * (1 << (lane.tries / MANY_TRIES).min(MAX_BACK_OFF));
        // A holder answers one request after the other, so the answer before this one counts, too.
        let brought = grown + beside.min(MAX_FETCHED_BYTES);
        let earned = if self.records.is_empty() { 0 } else { brought as u64 };
        let earned = Duration::from_secs(earned) / LEAST_RATE;
        if waited < back_off.max(self.link.time(measure)) + earned {
            return true;
        }
        if !named && was_full(at) {
            (lane.asked, lane.tries) = (None, 0);
            return false;
        }
        if self.link.ran_out(measure) {
            return true;
        }
        lane.asked = None;
        lane.tries = lane.tries.saturating_add(1);
        if !mutant!(HolderNeverFails) {
            lane.failed.insert(peer);
        }
        false
    }

    /// The holder to ask next: the first that has not failed.
    pub(in crate::engine) fn ask_for_lane(
        &mut self,
        lane: usize,
        goal: Goal,
        named: bool,
        holders: &[NodeId],
        now: Duration,
    ) -> Option<NodeId> {
        let lane = self.lanes.get_mut(lane)?;
        if holders.iter().all(|holder| lane.failed.contains(holder)) {
            holders.iter().for_each(|holder| {
                lane.failed.remove(holder);
            });
        }
        let peer = *holders.iter().find(|holder| !lane.failed.contains(holder))?;
        lane.asked =
            Some(Asked { peer, goal, named, at: now, answers: false, grown: 0, beside: 0 });
        Some(peer)
    }
}

impl Engine {
    /// Notes the sequence that a node reports as executed.
    pub(in crate::engine) fn heard_of(&mut self, node: NodeId, executed: Sequence) {
        if self.peers.reported.len() < MAX_REPORTS || self.peers.reported.contains_key(&node) {
            self.peers.reported.insert(node, executed);
        }
    }

    /// The newest sequence whose record was executed or learnt.
    pub(super) fn newest_record(&self) -> Sequence {
        let learnt = self.epoch.catch_up.records.back();
        learnt.map_or(self.chain.state.sequence, Learnt::sequence)
    }

    /// Asks the nodes that report a higher sequence for records, in turn. If this node is two or
    /// more sequences behind, it asks at once. Otherwise it first gives the votes time to come.
    pub(in crate::engine) fn fetch_records(&mut self, now: Now) {
        let newest = self.newest_record();
        let own = self.own_id();
        let reported = &self.peers.reported;
        let ahead = reported.iter().filter(|(id, at)| Some(**id) != own && **at > newest);
        let next = self.epoch.catch_up.next_source(ahead.map(|(id, _)| *id));
        let Some((peer, sequence)) = next.and_then(|id| Some((id, *reported.get(&id)?))) else {
            return;
        };
        let since = *self.epoch.catch_up.behind_since.get_or_insert(now.at);
        let patient = now.at.saturating_sub(since) < self.timing.patience;
        let outstanding = self
            .epoch
            .catch_up
            .asked
            .is_some_and(|at| now.at.saturating_sub(at) < 2 * self.timing.patience);
        if !self.epoch.catch_up.takes_records(self.is_raised())
            || outstanding
            || self.is_exhausted()
            || self.waits_for_snapshot()
            || (sequence == newest.next() && patient)
        {
            return;
        }
        self.ask_for_records(now, peer);
    }

    fn ask_for_records(&mut self, now: Now, peer: NodeId) {
        let (epoch, is_raised) = (self.epoch.validators.epoch, self.is_raised());
        let request = |from| match is_raised {
            true => Message::FetchRanges { epoch, from },
            false => Message::FetchRecords { epoch, from },
        };
        let catch_up = &mut self.epoch.catch_up;
        catch_up.asked = Some(now.at);
        catch_up.last_asked = peer;
        catch_up.answering.insert(peer);
        // The peer counts as unresponsive until its response arrives. Once all do, they take turns.
        if is_raised && !catch_up.unresponsive.insert(peer) {
            catch_up.unresponsive = BTreeSet::from([peer]);
        }
        if catch_up.compaction == Compaction::Reported {
            // The checkpoint may lie among the learnt records, or beyond them.
            catch_up.compaction = Compaction::Requested;
            self.send(Recipient::One(peer), request(self.chain.state.sequence.next()));
            self.request_raise(peer);
        }
        let newest = self.newest_record();
        // A member that deleted the newest record here may still have the next one, which proves it.
        let lacks_proof = self.lacks_proof() && !self.process.joining.has_deleted(peer, newest);
        self.send(Recipient::One(peer), request(if lacks_proof { newest } else { newest.next() }));
    }

    /// Notes a member's report that it has dropped the signature of a requested vertex.
    pub(in crate::engine) fn peer_compacted(&mut self, from: NodeId) {
        let is_stuck = self.epoch.catch_up.has_records() && !self.fetches_certified();
        if is_stuck && self.position(from).is_some() && !mutant!(CompactionIgnored) {
            self.epoch.catch_up.compaction = Compaction::Reported;
            // A full queue of records blocks `ask_for_records` until the raise is proven.
            self.request_raise(from);
        }
    }

    pub(super) fn lacks_proof(&self) -> bool {
        self.epoch.proven.sequence < self.chain.state.sequence && !self.epoch.catch_up.has_records()
    }

    /// Asks the members in turn when no report would make this node ask. There are five such cases:
    /// - The node is not a member.
    /// - Its epoch has ended, and it lacks the certificate of the end.
    /// - It cannot prove its newest executed sequence, because it stopped within a range.
    /// - No node of its epoch is left to report.
    /// - Its learnt records need a checkpoint, because peers have compacted their vertices.
    pub(in crate::engine) fn learn(&mut self, now: Now) {
        let (executed, patience) = (self.chain.last_executed, self.timing.patience);
        self.epoch.catch_up.give_up(executed, patience, now.at);
        if self.fetches_certified() {
            // The next ranges arrive while these execute.
            self.fetch_records(now);
        }
        let heard = self
            .peers
            .members
            .iter()
            .filter_map(|peer| peer.status.as_ref())
            .map(|(_, came)| *came)
            .max()
            .unwrap_or_default();
        let forgotten = now.at.saturating_sub(heard) >= 10 * self.timing.patience
            && self.epoch.validators.members.len() > 1;
        let alone = self.epoch.own.is_none()
            || self.epoch.successor.is_some()
            || self.lacks_proof()
            || forgotten
            || self.epoch.catch_up.compaction == Compaction::Reported;
        let asked = self
            .epoch
            .catch_up
            .asked
            .is_some_and(|at| now.at.saturating_sub(at) < 2 * self.timing.patience);
        let takes_records = self.epoch.catch_up.takes_records(self.is_raised());
        if !alone || asked || !takes_records || self.waits_for_snapshot() {
            return;
        }
        let own = self.own_id();
        let others = self.epoch.validators.ids().filter(|id| Some(*id) != own);
        if let Some(peer) = self.epoch.catch_up.next_source(others) {
            self.ask_for_records(now, peer);
        }
    }

    /// Executes the next learnt record, once its data is here. Returns whether it did.
    pub(in crate::engine) fn execute_learnt(&mut self, now: Now) -> bool {
        while self
            .epoch
            .catch_up
            .records
            .front()
            .is_some_and(|learnt| learnt.sequence() <= self.chain.state.sequence)
        {
            self.epoch.catch_up.records.pop_front();
        }
        if self.leaves_records() {
            return false;
        }
        let collected = self.certified_vertices();
        if collected.as_ref().is_some_and(|vertices| !self.has_space_for_record(vertices)) {
            return false;
        }
        let Some(Learnt { record, proof, .. }) = self.epoch.catch_up.records.front() else {
            return false;
        };
        if self.epoch.successor.is_some() {
            self.stop(Stop::PastTheEnd(record.proposal.sequence));
            return false;
        }
        let (proposal, proof) = (record.proposal.clone(), proof.clone());
        if proposal.prev != self.chain.state.chain_hash {
            self.stop_for_history(proposal.sequence, proposal.prev);
            return false;
        }
        // The vertices and outcomes of a record are proven by the chain hash in the next record or
        // in a checkpoint. A commit certificate does not prove them: they are then only the
        // sender's claim. In that case this node computes them from the certified cut, or hears the
        // outcomes from a weak quorum, and a lie must not stop it.
        let proven = (!matches!(proof, Some(Proof::Commit(_))))
            .then(|| (record.vertices.clone(), record.outcomes));
        let is_collected = collected.is_some();
        let Some(vertices) = collected.or_else(|| self.order(&proposal)) else { return false };
        if proven.as_ref().is_some_and(|(proven, _)| {
            !vertices.iter().map(|vertex| vertex.id()).eq(proven.iter().copied())
        }) {
            self.stop(Stop::OtherVertices(proposal.sequence));
            return false;
        }
        let mut learnt = None;
        if !self.chain.can_judge(proposal.time_ms) {
            let root = proven.as_ref().map(|(_, root)| *root);
            learnt = self.learnt_outcomes(now, proposal.sequence, &vertices, root);
            if learnt.is_none() {
                return false;
            }
        }
        self.epoch.catch_up.records.pop_front();
        let certified = if let Some(Proof::Checkpoint(certificate)) = &proof {
            Some(Arc::new(certificate.clone()))
        } else {
            None
        };
        if certified.is_some() && self.is_raised() {
            self.epoch.checkpoints.replayed.clone_from(&certified);
        }
        if is_collected {
            self.decide_certified(&vertices);
        }
        let execution = self.execute(now, proposal, vertices, learnt, proof);
        if is_collected {
            self.resume_lanes();
        }
        if proven.is_some_and(|(_, proven)| proven != execution.record.outcomes) {
            self.stop(Stop::OtherOutcomes(self.chain.state.sequence));
            return false;
        }
        if certified.is_some_and(|certified| certified.state != self.checkpoint_state()) {
            self.stop(Stop::OtherState(self.chain.state.sequence));
            return false;
        }
        if self.epoch.catch_up.records.is_empty() {
            // Ask the next node that is ahead at once.
            self.epoch.catch_up.asked = None;
            self.epoch.catch_up.behind_since = None;
            self.fetch_records(now);
        }
        true
    }

    /// Whether this turn executed enough, and the next one should go on with the learnt records at
    /// once.
    pub(in crate::engine) fn leaves_records(&self) -> bool {
        let vertices = self.turn.executions.iter().flat_map(|execution| &execution.vertices);
        let payloads = vertices.map(|(_, outcomes)| outcomes.len());
        self.epoch.catch_up.has_records()
            && (self.turn.executions.len() >= MAX_RANGES * MAX_RECORDS
                || payloads.sum::<usize>() >= MAX_EXECUTED)
    }

    /// Has every lane look for the tip that is needed next. The next learnt record names it, else
    /// the current proposal, else the choice of NEW-VIEW.
    pub(in crate::engine) fn want_named(&mut self) {
        if self.fetches_certified() {
            return;
        }
        let learnt =
            self.epoch.catch_up.records.front().map(|it| (&it.record.proposal.cut, u64::MAX));
        let proposed = || self.view.round.proposed.as_ref().map(|p| (&p.proposal.cut, MAX_ADVANCE));
        let chosen = || self.chosen().map(|chosen| (&chosen.cut, MAX_ADVANCE));
        let Some((cut, reach)) = learnt.or_else(proposed).or_else(chosen) else { return };
        let cut = cut.clone();
        let mut found = Vec::new();
        for (tip, lane) in cut.iter().zip(&mut self.epoch.lanes) {
            if tip.height.0 <= lane.decided().height.0.saturating_add(reach) {
                found.extend(lane.want(*tip));
            }
        }
        for vertex in found {
            self.persist(Write::Vertex(vertex));
        }
    }

    /// Restores the lanes after a restart.
    pub(in crate::engine) fn recall_lanes(&mut self, stored: Vec<Arc<CheckedVertex>>) {
        for vertex in stored {
            if !rule!(UnsignedRecalled, vertex.signature().is_some()) {
                continue;
            }
            let position = self.position(vertex.header().author);
            let Some(lane) = position.and_then(|position| self.epoch.lanes.get_mut(position))
            else {
                continue;
            };
            if vertex.tip() == lane.decided() {
                lane.recall_decided(vertex);
            } else {
                lane.offer(vertex, usize::MAX);
            }
        }
    }

    /// Restores, after a restart, the named branch of each lane that forked, before another stored
    /// branch takes its place.
    pub(in crate::engine) fn recall_named_branches(&mut self, stored: &[Arc<CheckedVertex>]) {
        let by_id: HashMap<Hash, &Arc<CheckedVertex>> = stored
            .iter()
            .filter(|it| it.signature().is_some())
            .map(|vertex| (vertex.id(), vertex))
            .collect();
        for lane in &mut self.epoch.lanes {
            let mut before = None;
            while let Some(needed) = lane.needed().filter(|needed| before != Some(*needed)) {
                let Some(vertex) = by_id.get(&needed.id) else { break };
                lane.offer(Arc::clone(vertex), usize::MAX);
                before = Some(needed);
            }
        }
    }

    /// The cuts that name data which this node may have to fetch, each with whether a quorum
    /// decided it.
    pub(in crate::engine) fn named_tips(&self) -> impl Iterator<Item = (&Vec<Tip>, bool)> {
        let proposed = [&self.view.round, &self.view.next_round]
            .into_iter()
            .filter_map(|round| round.proposed.as_ref());
        let learnt = self.epoch.catch_up.records.back().map(|it| (&it.record.proposal.cut, true));
        let chosen = self.chosen().map(|chosen| (&chosen.cut, false));
        proposed.map(|p| (&p.proposal.cut, false)).chain(chosen).chain(learnt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn give_up_after_a_collected_vertex_waits_a_full_timeout() {
        let patience = Duration::from_millis(100);
        let timeout = GIVEN_UP * patience;
        let mut catch_up = CatchUp::new(4);
        catch_up.certified = Sequence(64);
        catch_up.has_progressed = true;
        catch_up.give_up(Duration::ZERO, patience, timeout);
        catch_up.give_up(Duration::ZERO, patience, timeout + patience);
        assert_eq!(catch_up.certified, Sequence(64));
        catch_up.give_up(Duration::ZERO, patience, 2 * timeout);
        assert_eq!(catch_up.certified, Sequence(0));
    }
}
