//! The times that a node proposes and votes for. Chain time never goes back, so one record from the
//! future misdates all later ones until the clocks catch up.
//!
//! A prepared certificate shows that the clocks of a quorum reached its time. A candidate of the
//! fast path may rest on one correct vote, yet it can never be dropped, because it may have been
//! decided. So on the fast path each voter checks the clocks of a quorum itself, from their
//! heartbeats. Any choice of a NEW-VIEW is then as well attested as a certificate, and needs no
//! further check that could halt the chain.

use super::round::Proposed;
use crate::engine::{
    Engine, MAX_AHEAD_MS, MAX_BEHIND_MS, Now,
    clock::{LEAP_MS, millis},
    peer::Peer,
};
use cretoai_types::{
    Proposal,
    mutants::{mutant, rule},
};
use std::time::Duration;

/// How long a heartbeat attests its sender's clock.
const CLOCK_TTL: Duration = Duration::from_secs(10);

/// A peer's clock, extrapolated from its last heartbeat, and when that came. A clock that has just
/// leapt attests no more than the local one.
fn clock_of(peer: &Peer, now: Now) -> Option<(u64, Duration)> {
    let (status, heard) = peer.status.as_ref()?;
    let age = now.at.saturating_sub(*heard);
    let clock_ms = status.clock_ms.saturating_add(millis(age));
    let limit = if peer.clock.leap_ms().is_some() { now.wall_ms } else { u64::MAX };
    (age < CLOCK_TTL).then_some((clock_ms.min(limit), *heard))
}

impl Engine {
    /// Looks for a leap of the local clock. One that only catches up with the chain, or with the
    /// steady clock of a correct peer, is a correction.
    pub(in crate::engine) fn observe_clock(&mut self, now: Now) {
        self.process.clock.observe(now.at, now.wall_ms);
        if self.clock_leap_ms().is_none() {
            return;
        }
        let has_reached = |time_ms: u64| now.wall_ms <= time_ms.saturating_add(LEAP_MS);
        let steady = self.others().filter(|peer| peer.clock.leap_ms().is_none());
        let agreeing = steady.filter_map(|it| clock_of(it, now)).filter(|it| has_reached(it.0));
        let is_correction =
            agreeing.count() > self.quorum().f || has_reached(self.chain.state.time_ms);
        if rule!(LeapSigned, is_correction) {
            self.process.clock.accept();
        }
    }

    /// How far the local clock has leapt forward, in milliseconds, while this node refuses to sign
    /// the new time.
    #[must_use]
    pub fn clock_leap_ms(&self) -> Option<u64> {
        self.process.clock.leap_ms()
    }

    /// The local clock without such a leap.
    pub(in crate::engine) fn steady_ms(&self, now: Now) -> u64 {
        now.wall_ms.saturating_sub(self.clock_leap_ms().unwrap_or(0))
    }

    /// The local clock and those of the peers that `is_recent` admits, the latest first.
    fn clocks(&self, now: Now, is_recent: impl Fn(Duration) -> bool) -> Vec<u64> {
        let heard = self.others().filter_map(|it| clock_of(it, now)).filter(|it| is_recent(it.1));
        let mut clocks: Vec<u64> = heard.map(|it| it.0).chain([now.wall_ms]).collect();
        clocks.sort_unstable_by(|a, b| b.cmp(a));
        clocks
    }

    /// The latest time that the known clocks let a fresh proposal have, before the tolerance.
    /// `None` if too few are known.
    fn attested_ms(&self, now: Now) -> Option<u64> {
        if rule!(CandidateTimeTrusted, !self.epoch.validators.has_fast_path()) {
            return Some(u64::MAX);
        }
        self.clocks(now, |_| true).get(self.quorum().q - 1).copied()
    }

    /// Whether this node knows the time well enough to make a fresh proposal.
    pub(super) fn can_date_proposal(&self, now: Now) -> bool {
        self.clock_leap_ms().is_none() && self.attested_ms(now).is_some()
    }

    /// The time of the next proposal: this node's clock, but never before the previous decision,
    /// and within the range that the clocks of a quorum accept.
    pub(super) fn proposal_time(&self, now: Now) -> u64 {
        // A silent member will probably not vote.
        let clocks = self.clocks(now, |heard| self.silence(now, heard) < self.timing.timeout);
        // At least one honest clock is not before the q-th largest, and a quorum's clocks are not
        // far before it. A quorum votes for any time between these bounds, however wrong this
        // node's clock is.
        let of_quorum = clocks.get(self.quorum().q - 1).or(clocks.last()).copied();
        let of_quorum = of_quorum.min(self.attested_ms(now)).unwrap_or(0);
        let latest = of_quorum.saturating_add(MAX_AHEAD_MS / 2);
        let earliest = of_quorum.saturating_sub(MAX_BEHIND_MS / 2);
        let time = self.chain.state.time_ms.max(now.wall_ms.clamp(earliest, latest));
        self.time_or_another(now, time)
    }

    /// Whether a proposal's time is not too far ahead to vote for it.
    pub(super) fn time_has_come(&self, now: Now, proposal: &Proposal) -> bool {
        let has_reached = |clock_ms: u64| proposal.time_ms <= clock_ms.saturating_add(MAX_AHEAD_MS);
        (self.chosen().is_some() && !mutant!(CandidateAwaited))
            // A clock that was set back does not stop the chain.
            || proposal.time_ms == self.chain.state.time_ms
            || (has_reached(self.steady_ms(now)) && self.attested_ms(now).is_some_and(has_reached))
    }
}

impl Proposed {
    /// Whether the time was recent on arrival: a proposal that waits for its data is not late. If
    /// the clock has been set back since, the corrected time of arrival counts.
    pub(super) fn was_timely(&self, now: Now) -> bool {
        let corrected = now.wall_ms.saturating_sub(millis(now.at.saturating_sub(self.arrived.at)));
        self.proposal.time_ms >= self.arrived.wall_ms.min(corrected).saturating_sub(MAX_BEHIND_MS)
    }
}
