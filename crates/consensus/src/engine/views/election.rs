//! Leader election: when a node wants another view, and when it enters one.
//!
//! A node is ready to leave its view exactly while a reason holds, and says so in its Status
//! (`want`). It keeps working until a quorum wants a higher view. It then enters the highest view
//! that a quorum wants. No liar can therefore push views up, and one `want` of each peer is all
//! that is kept (Bravo, Chockler, Gotsman, DISC'20).

use super::slow_leader::Turnaround;
use crate::engine::{Engine, Now, lanes::lane::Lane, mutants, peer::Peer};
use cretoai_types::{
    Height, NodeId, Sequence, View,
    mutants::{mutant, rule},
};
use std::time::Duration;

/// The timeout doubles with each view that ends early, at most this many times.
const MAX_DOUBLINGS: u32 = 6;
/// After so many executed sequences in one view, the next timeout is halved.
const CALM: u64 = 64;
/// How often reasons are looked for, as a part of the timeout.
const LOOKS: u32 = 16;
/// After this long in one view, the next timeout is halved.
const QUIET: Duration = Duration::from_secs(60);
/// A quorum counts as having been away once it was not heard for this many times T0.
const ALONE_TIMEOUTS: u32 = 4;
/// The number of timeouts that a leader has to fetch and decide data that a quorum holds.
const FETCHING_TIMEOUTS: u32 = 3;

/// The reason why a node is ready to leave its view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The leader was silent for T.
    Silent,
    /// The view was entered, and did not begin for T.
    NotBegun,
    /// A cut that a quorum acknowledged has stayed undecided for T.
    Undone,
    /// The leader takes several times as long for a decision as those before it did.
    Slow,
    /// The leader signed two digests for one sequence.
    Equivocated,
    /// The leader's term is over.
    TermOver,
    /// The leader resigns.
    Resigned,
    /// More members than can lie are ready to leave the view.
    Others,
}

/// A height of a lane that others hold and no sequence decided.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Undecided {
    pub(in crate::engine) height: Height,
    pub(in crate::engine) since: Duration,
    /// How much longer the leader may take, because it lacks that part of the lane.
    fetching: Duration,
    /// The longest decision interval that was allowed since then.
    budget: Duration,
}

/// The leader's record in one view, and the view that this node wants because of it.
#[derive(Debug)]
pub(in crate::engine) struct Election {
    /// The view that this node is in or ready to go to.
    pub(in crate::engine) want: View,
    /// The reason why it is ready to go, if it is.
    pub(in crate::engine) reason: Option<Reason>,
    entered: Duration,
    entered_at: Sequence,
    /// k: the number of views in a row that ended early, less one for each quiet time since.
    failures: u32,
    /// The random part of T, drawn when the view was entered.
    jitter: Duration,
    /// When the failures of the past counted for less the last time.
    calmed: Duration,
    leader_heard: Duration,
    /// The leader signed two digests for one sequence of this view.
    equivocated: bool,
    /// For each lane, the undecided part that a quorum acknowledged.
    undecided: Vec<Option<Undecided>>,
    /// For each lane, the undecided part that only a weak quorum acknowledged.
    weak: Vec<Option<Undecided>>,
    /// How long it took the leader to have decided what a quorum held.
    pub(in crate::engine) turnaround: Turnaround,
    /// When to look again.
    look: Duration,
}

impl Election {
    pub(in crate::engine) fn new(
        view: View,
        after: Sequence,
        now: Duration,
        failures: u32,
        jitter: Duration,
    ) -> Self {
        Self {
            want: view,
            reason: None,
            entered: now,
            entered_at: after,
            failures,
            jitter,
            calmed: now,
            leader_heard: now,
            equivocated: false,
            undecided: Vec::new(),
            weak: Vec::new(),
            turnaround: Turnaround::default(),
            look: Duration::ZERO,
        }
    }

    pub(in crate::engine) fn heard_leader(&mut self, now: Now) {
        self.leader_heard = now.at;
    }

    pub(in crate::engine) fn leader_equivocated(&mut self) {
        self.equivocated = true;
        self.look_again();
    }

    /// Looks for reasons again in this turn, because one may have appeared or gone.
    pub(in crate::engine) fn look_again(&mut self) {
        self.look = Duration::ZERO;
    }

    pub(in crate::engine) fn executed(&mut self, sequence: Sequence) {
        if sequence.0.saturating_sub(self.entered_at.0).is_multiple_of(CALM) {
            self.failures = self.failures.saturating_sub(1);
        }
    }

    /// Notes the decision interval that is allowed now. A shorter one takes no time from a wait
    /// that has begun, because the leader may learn of it later than this node.
    pub(in crate::engine) fn allow_for_budget(&mut self, allowed: Duration) {
        for undecided in self.undecided.iter_mut().flatten() {
            if allowed > undecided.budget || mutant!(AllowanceWithdrawn) {
                undecided.budget = allowed;
            }
        }
    }

    /// The part of a lane that a weak quorum holds beyond the part that a quorum holds.
    pub(in crate::engine) fn weakly_held(&self, lane: usize) -> Option<Undecided> {
        self.weak.get(lane).copied().flatten()
    }
}

impl Engine {
    /// Draws the random part of T: up to T0 / 4.
    pub(in crate::engine) fn draw_jitter(&mut self) -> Duration {
        self.random.below(self.timing.timeout / 4)
    }

    /// 2^k, by which a view's times are longer after k views that ended early.
    fn multiplier(&self) -> u32 {
        let failures = self.view.election.failures.min(MAX_DOUBLINGS);
        if mutant!(TimeoutConstant) { 1 } else { 2_u32.pow(failures) }
    }

    /// T = T0 * 2^k and the random part. T0 follows the network, even within a view.
    fn view_timeout(&self) -> Duration {
        self.timing.timeout * self.multiplier() + self.view.election.jitter
    }

    /// How long a leader may leave undone what it could decide. A decision that is under way comes
    /// first, and so does a wait for the `budget`.
    fn working_timeout(&self, budget: Duration) -> Duration {
        self.view_timeout() + (self.timing.deciding + budget) * self.multiplier()
    }

    /// The node is about to stop: if it leads, another one should.
    pub(in crate::engine) fn resign(&mut self) {
        self.process.resigning = true;
        self.view.election.look_again();
    }

    /// The next view whose leader is not skipped. The chain names leaders to skip. This node also
    /// skips members that have fallen silent, so that the end of a term does not hand the lead to a
    /// dead node, and then those with full disks. These are only hints for the view that it wants.
    fn view_after(&self, now: Now, view: View) -> View {
        let mut skipped = self.chain.state.skipped(&self.epoch.validators);
        let most = mutants::most_skipped(self.quorum().may_be_absent(), self.quorum());
        let started = self.process.started.unwrap_or(now.at);
        let is_silent = |id: &NodeId| {
            let heard = self.peer_status(*id).map_or(started, |(_, came)| *came);
            Some(*id) != self.own_id() && self.silence(now, heard) >= self.timing.timeout
        };
        for silent in self.epoch.validators.ids().filter(is_silent) {
            if skipped.len() < most {
                skipped.insert(silent);
            }
        }
        for full in self.full_members() {
            if skipped.len() < most {
                skipped.insert(full);
            }
        }
        let mut next = view.next();
        for _ in 0..self.epoch.validators.members.len() {
            if !skipped.contains(&self.epoch.validators.leader(next)) {
                break;
            }
            next = next.next();
        }
        next
    }

    /// Looks for reasons, sets the view that this node wants, and enters a view that a quorum
    /// wants. Returns whether it entered one.
    pub(in crate::engine) fn elect(&mut self, now: Now) -> bool {
        if self.election_due(now).is_none_or(|due| due > now.at) {
            return false;
        }
        let is_busy = self.process.is_busy;
        let soon = if is_busy { self.timing.timeout / LOOKS } else { self.timing.quiet };
        self.view.election.look = now.at + soon;
        self.calm_down(now);
        self.watch_lanes(now);
        self.watch_proposal(now);
        // Of a quorum that has entered a view, only w members may remain to lead the others there.
        let followed = mutants::members_followed(self.quorum().w.max(2), self.quorum());
        let pushed = self.wanted_by(followed, self.view.number);
        self.view.election.reason =
            self.own_reason(now).or((pushed > self.view.number).then_some(Reason::Others));
        let want = if self.view.election.reason.is_some() {
            self.view_after(now, self.view.number).max(pushed)
        } else {
            self.view.number
        };
        let want = mutants::want(want, self.view.election.want);
        if want != self.view.election.want {
            self.view.election.want = want;
            self.process.status_due = true;
        }
        let entered = self.wanted_by(self.quorum().q, want);
        if entered <= self.view.number || !self.may_sign() || self.epoch.successor.is_some() {
            return false;
        }
        self.enter_view(now, entered);
        true
    }

    /// Starts all timers at the first turn, because the monotonic clock may begin anywhere.
    pub(in crate::engine) fn begin_clocks(&mut self, now: Now) {
        if self.process.started.is_some() {
            return;
        }
        self.process.started = Some(now.at);
        self.chain.last_executed = now.at;
        self.view.round_since = now.at;
        let election = &mut self.view.election;
        (election.entered, election.calmed, election.leader_heard) = (now.at, now.at, now.at);
    }

    /// Forgets old failures, because they say little of the network now. Each quiet minute halves
    /// the timeout's multiplier. A quorum that was away and is back begins anew, whichever views
    /// failed before.
    fn calm_down(&mut self, now: Now) {
        let t0 = self.timing.timeout;
        let heard = self
            .others()
            .filter_map(|peer| peer.status.as_ref())
            .filter(|(_, came)| self.silence(now, *came) < t0)
            .count();
        let election = &mut self.view.election;
        let alone_since = &mut self.process.alone_since;
        let mut failures = election.failures;
        if heard + 1 < self.epoch.validators.quorum().q {
            alone_since.get_or_insert(now.at);
        } else if let Some(since) = alone_since.take()
            && now.at.saturating_sub(since) >= ALONE_TIMEOUTS * t0
        {
            failures = 0;
        }
        if now.at.saturating_sub(election.calmed) >= QUIET {
            election.calmed = now.at;
            failures = failures.saturating_sub(1);
        }
        if !mutant!(FailuresRemembered) {
            election.failures = failures;
        }
    }

    /// When to look again, while this node is a member.
    pub(in crate::engine) fn election_due(&self, now: Now) -> Option<Duration> {
        (self.epoch.own.is_some() && self.epoch.validators.members.len() > 1)
            .then(|| self.view.election.look.max(now.at))
    }

    /// The `count`-th largest view that members want, this node with `own` among them.
    fn wanted_by(&self, count: usize, own: View) -> View {
        let wants = self.others().filter_map(|peer| {
            peer.status.as_ref().map(|(status, _)| status.want.max(status.view))
        });
        let mut wants: Vec<View> = wants.chain([own]).collect();
        wants.sort_unstable_by(|a, b| b.cmp(a));
        // If fewer members want another view, the view stays.
        wants.get(count - 1).copied().unwrap_or(self.view.number)
    }

    /// Notes the time since which a quorum, or only a weak quorum, has held undecided data.
    fn watch_lanes(&mut self, now: Now) {
        let banned = self.banned_lanes();
        let (quorum, budget) = (self.quorum(), self.budget_allowance());
        let note = |known: Option<Undecided>, height: Height, above: Height| match known {
            _ if height <= above => None,
            Some(known) if known.height > above => Some(known),
            _ => Some(Undecided { height, since: now.at, fetching: Duration::ZERO, budget }),
        };
        let (mut undecided, mut weak, mut waits) = (Vec::new(), Vec::new(), Vec::new());
        for (position, lane) in self.epoch.lanes.iter().enumerate() {
            if banned.contains(&position) {
                undecided.push(None);
                weak.push(None);
                continue;
            }
            let decided = lane.decided().height;
            let certain = self.acknowledged_by(position, lane, quorum.q).height;
            let held = self.acknowledged_by(position, lane, quorum.w).height;
            let known = self.view.election.undecided.get(position).copied().flatten();
            if let Some(known) = known.filter(|known| known.height <= decided) {
                waits.push((position, now.at.saturating_sub(known.since), known.budget));
            }
            let noted = note(known, certain, decided);
            undecided.push(noted.map(|noted| self.with_time_to_fetch(now, position, lane, noted)));
            let known = self.view.election.weakly_held(position);
            weak.push(note(known, held, certain.max(decided)));
        }
        waits
            .into_iter()
            .for_each(|(lane, waited, budget)| self.turned_around(lane, waited, budget));
        self.view.election.undecided = undecided;
        self.view.election.weak = weak;
    }

    /// Gives the leader more time for a part of a lane that it still lacks after half of its time.
    ///
    /// A liar can keep its own lane from a leader for a while. The leader then fetches the lane
    /// from the other members, and is not to blame before it had time for that. It takes no more of
    /// the lane at a time than the lane's rate allows, which the author may have used up on the
    /// leader alone.
    fn with_time_to_fetch(
        &self,
        now: Now,
        position: usize,
        lane: &Lane,
        noted: Undecided,
    ) -> Undecided {
        let working = self.working_timeout(noted.budget);
        let leader = self.peer(self.leader()).filter(|_| !self.leads());
        let held = leader.and_then(|leader| leader.acknowledged.get(position));
        let Some(held) = held.filter(|held| held.height < noted.height) else { return noted };
        if !noted.fetching.is_zero() || now.at.saturating_sub(noted.since) < working / 2 {
            return noted;
        }
        let lacks = lane.above(held.height).take_while(|v| v.header().height <= noted.height);
        let fetching =
            working * (FETCHING_TIMEOUTS - 1) + mutants::time_to_take(self.time_to_take(lacks));
        Undecided { fetching, ..noted }
    }

    /// Whether a certificate, or more nodes than can lie or be absent, show that the cluster has
    /// moved on.
    ///
    /// A node that is behind blames no leader, so somebody must be left to supply the records. For
    /// example, the two members of a zone may execute a decision, report it, and lose power. The
    /// other four then have to decide it again in a new view.
    pub(in crate::engine) fn is_behind(&self) -> bool {
        let executed = self.chain.state.sequence;
        let is_ahead = |peer: &&Peer| {
            peer.status.as_ref().is_some_and(|(status, _)| status.executed > executed)
        };
        let ahead = self.others().filter(is_ahead).count();
        let needed = mutants::members_ahead(self.quorum().includes_available(), self.quorum());
        self.epoch.checkpoints.is_behind() || ahead >= needed.max(2)
    }

    /// The first of this node's own reasons to leave the view that holds.
    fn own_reason(&self, now: Now) -> Option<Reason> {
        let election = &self.view.election;
        let timeout = self.view_timeout();
        let lasted = |since: Duration, time: Duration| {
            now.at.saturating_sub(since.max(election.entered)) >= time
        };
        let leader = self.leader();
        let leads = self.leads();
        // A node that knows of a quorum's progress catches up instead.
        let behind =
            self.epoch.catch_up.has_records() || self.epoch.successor.is_some() || self.is_behind();
        let heard = election.leader_heard.max(election.entered);
        let silent = !leads && self.silence(now, heard) >= timeout;
        let working = self.working_timeout(self.budget_allowance());
        let not_begun = !self.view.active && lasted(election.entered, working);
        let undone = election.undecided.iter().flatten().any(|undecided| {
            lasted(undecided.since, self.working_timeout(undecided.budget) + undecided.fetching)
        });
        let decided = self.chain.state.sequence.0.saturating_sub(election.entered_at.0);
        let parameters = &self.epoch.validators.parameters;
        let served =
            u64::try_from(now.at.saturating_sub(election.entered).as_millis()).unwrap_or(u64::MAX);
        let over =
            decided >= parameters.term_sequences || (decided > 0 && served >= parameters.term_ms);
        let resigns = if leads {
            self.process.resigning || self.lacks_space_to_lead()
        } else {
            // The leader may also have left this view on its own: it still sends heartbeats but no
            // longer signs in it.
            let leaves = |status: &crate::Status| {
                let has_left = !rule!(LeaderGoneIgnored, status.view <= self.view.number);
                has_left || (status.view == self.view.number && status.want > self.view.number)
            };
            self.peer_status(leader).is_some_and(|(status, _)| leaves(status))
        };
        let reasons = [
            (election.equivocated, Reason::Equivocated),
            (over, Reason::TermOver),
            (resigns, Reason::Resigned),
            (!behind && silent, Reason::Silent),
            (!behind && not_begun, Reason::NotBegun),
            (!behind && undone, Reason::Undone),
            (!behind && !leads && self.leader_is_slow(), Reason::Slow),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }

    /// Whether the view lasted long enough not to count as failed. A mere decision is not enough: a
    /// liar and a slow node could push views for ever, and only a growing timeout ends that.
    fn served_half_a_term(&self, now: Now) -> bool {
        let parameters = &self.epoch.validators.parameters;
        let served = u64::try_from(now.at.saturating_sub(self.view.election.entered).as_millis())
            .unwrap_or(u64::MAX);
        let decided = self.chain.state.sequence.0.saturating_sub(self.view.election.entered_at.0);
        served >= parameters.term_ms / 2 || decided >= parameters.term_sequences / 2
    }

    /// How many views failed in a row, once this one is left: each doubles the timeout.
    pub(in crate::engine) fn failures_after(&self, now: Now) -> u32 {
        let before = self.view.election.failures;
        if self.served_half_a_term(now) {
            before.saturating_sub(1)
        } else {
            (before + 1).min(MAX_DOUBLINGS)
        }
    }
}
