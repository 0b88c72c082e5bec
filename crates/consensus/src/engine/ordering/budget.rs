//! The decision budget: under sustained load, payloads share decisions and vertices.
//!
//! Each member reports its interval in its heartbeat. A leader keeps the longest interval that q
//! members have. Followers allow for the longest that n - q + 1 members have. So many of the
//! leader's q are correct, and so is one of a follower's n - q + 1. Hence no correct leader is
//! blamed, and no Byzantine leader gets more time than a correct member reports.
//!
//! A member reports its configured interval, or a longer one while it is overloaded. Intervals thus
//! change, and each wait is judged by the longest one that was allowed while it lasted.

use crate::engine::{
    Engine, LONGEST_PACE, MAX_ADVANCE, Now, lanes::lane::Lane, token_bucket::TokenBucket,
};
use cretoai_types::{Height, mutants::mutant};
use std::time::Duration;

/// The longest interval that counts.
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::engine) struct Budget {
    /// The interval that the driver asks for because this node is overloaded.
    overload: Duration,
    /// The interval that this node keeps as the leader; zero if there is none.
    paced: Duration,
    /// The interval that it allows another leader.
    allowed: Duration,
    /// The round trip to a quorum.
    pub(in crate::engine) round_trip: Duration,
    proposals: TokenBucket,
    /// The end of the leader's latest wait for the budget.
    release: Option<Duration>,
}

impl Engine {
    /// Has this node report at least this decision interval, because it is overloaded. Zero
    /// restores the configured one. Like that one, it applies under protocol 2, as far as a quorum
    /// reports it. The next turn tells the peers.
    pub fn set_overload_interval(&mut self, interval: Duration) {
        let before = self.reported_interval();
        self.process.budget.overload = interval;
        if self.reported_interval() != before && self.runs_protocol_2() {
            self.follow_the_network();
            self.process.status_due = true;
        }
    }

    /// The interval that the decision budget now imposes on a leader, by the reports that this node
    /// has. Zero if there is none.
    #[must_use]
    pub const fn decision_interval(&self) -> Duration {
        self.process.budget.paced
    }

    /// The decision interval in this node's heartbeat.
    pub(in crate::engine) fn reported_interval(&self) -> Duration {
        self.config.timing.decision_interval.max(self.process.budget.overload)
    }

    /// Derives the intervals in force from those that the members report.
    pub(in crate::engine) fn agree_on_budget(&mut self, round_trip: Duration) {
        let own = self.reported_interval();
        let mut intervals: Vec<Duration> =
            self.others().map(|peer| peer.decision_interval).chain([own]).collect();
        intervals.sort_unstable_by(|a, b| b.cmp(a));
        let of = |members: usize| {
            let interval = members.checked_sub(1).and_then(|index| intervals.get(index));
            interval
                .filter(|interval| self.runs_protocol_2() && **interval > self.config.timing.pace)
                .map_or(Duration::ZERO, |interval| LONGEST_INTERVAL.min(*interval))
        };
        let quorum = self.quorum();
        let one_correct = if mutant!(BudgetOfOne) { 1 } else { quorum.meets_every_quorum() };
        let (paced, allowed) = (of(quorum.q), of(one_correct));
        let moves_release = paced != self.process.budget.paced && self.leads();
        let budget = &mut self.process.budget;
        if moves_release && budget.release.is_some() {
            budget.release = Some(budget.proposals.next(paced));
        }
        (budget.paced, budget.allowed, budget.round_trip) = (paced, allowed, round_trip);
        let allowance = self.budget_allowance();
        self.view.election.allow_for_budget(allowance);
    }

    /// How long the budget may now hold back a proposal without blame for the leader.
    pub(in crate::engine) fn budget_allowance(&self) -> Duration {
        if mutant!(BudgetBlamed) { Duration::ZERO } else { self.process.budget.allowed }
    }

    /// The earliest proposal that the budget allows. It yields to a backlog that one cut cannot
    /// take, so it limits no throughput of clients that keep enough payloads in flight.
    pub(in crate::engine) fn budget_allows(&self) -> Duration {
        let Budget { paced, proposals, .. } = &self.process.budget;
        let has_backlog = |(position, lane): (usize, &Lane)| {
            let reach = Height(lane.decided().height.0 + MAX_ADVANCE);
            let is_full = lane.is_half_full(self.config.limits.lane);
            (is_full || lane.highest_that_fits(reach) != lane.tip())
                && !self.banned_lanes().contains(&position)
        };
        if paced.is_zero()
            || self.epoch.lanes.iter().enumerate().any(has_backlog)
            || mutant!(BudgetIgnored)
        {
            return Duration::ZERO;
        }
        proposals.next(*paced)
    }

    /// Charges this node's proposal. If the next one has to wait, a heartbeat says for how long.
    pub(in crate::engine) fn charge_budget(&mut self, now: Now) {
        let budget = &mut self.process.budget;
        budget.proposals.take(now.at, budget.paced);
        let next = budget.proposals.next(budget.paced);
        if next > now.at {
            budget.release = Some(next);
            self.process.status_due = true;
        }
    }

    /// How long the budget still holds back this node's next proposal.
    pub(in crate::engine) fn budget_hold(&self, now: Now) -> Duration {
        let release = self.process.budget.release.filter(|_| self.leads());
        release.unwrap_or_default().saturating_sub(now.at)
    }

    /// Notes how long the leader says that its next proposal waits.
    pub(in crate::engine) fn leader_holds(&mut self, now: Now, hold: Duration) {
        let budget = &mut self.process.budget;
        let hold = hold.min(budget.allowed);
        if !hold.is_zero() {
            budget.release = Some(now.at + hold);
        }
    }

    /// The interval between proposals, if the budget held back this one or holds back the next.
    pub(in crate::engine) fn throttled_to(&self, now: Now) -> Option<Duration> {
        let budget = &self.process.budget;
        let interval = if self.leads() { budget.paced } else { budget.allowed };
        // A wait that was announced under a budget ends with that budget.
        let release = budget.release.filter(|_| !interval.is_zero())?;
        (now.at < release + interval).then_some(interval)
    }

    /// When to seal the pooled payloads while throttled: once for each proposal, just in time for
    /// it. Whatever the leader claims, a payload waits for one interval at most.
    pub(in crate::engine) fn seal_slot(&self, now: Now) -> Option<Duration> {
        let interval = self.throttled_to(now).filter(|_| !mutant!(BudgetUnshared))?;
        let oldest = self.pool.payloads.front().filter(|_| self.pool.items.is_empty())?;
        let budget = &self.process.budget;
        // The leader's heartbeat took one delay, and the vertex takes an fsync and another. The
        // leader's own vertex leaves early too: followers fetch a copy of one that its proposal
        // overtakes.
        let margin = LONGEST_PACE.min(interval / 4);
        let lead = if self.leads() { margin / 4 } else { budget.round_trip + margin };
        let slot = budget.release?.saturating_sub(lead);
        let is_used = self.epoch.sealing.last.is_some_and(|last| last + margin >= slot);
        Some(if is_used { slot + interval } else { slot }.min(oldest.since + interval))
    }
}
