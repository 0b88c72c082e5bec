//! Whether a leader is slow.
//!
//! A leader that decides everything just before the timeout is never silent and leaves nothing
//! undone. Its turnaround shows it: the time from when a quorum holds a vertex until the vertex is
//! decided. A view is left when that takes several times as long as in the views before it (compare
//! Prime, DSN'08, and Aardvark, NSDI'09). The decision budget is deducted from each wait, so that
//! averages stay comparable when it changes.
//!
//! The rule: fewer members than can lie change no verdict. An author can keep its lane from a leader,
//! so the slowest f lanes of a view do not count. A liar can be as slow as it likes while it leads, so
//! the slowest f of the last n views do not count either.

use crate::engine::{Engine, Timing};
use cretoai_types::{Quorum, mutants::mutant};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// A turnaround is slow if it takes so many times as long as in the views before.
const SLOW: u32 = 4;
/// Each vertex changes the average of its lane by this part of the difference.
const WEIGHT: u32 = 8;

/// How long vertices of each lane waited in one view, from a quorum to the decision: moving averages
/// that begin at nothing. A view therefore decides several cuts before it can be called slow, and no
/// network is too slow to decide anything.
#[derive(Debug, Default)]
pub(in crate::engine) struct Turnaround(BTreeMap<usize, Duration>);

impl Turnaround {
    fn note(&mut self, lane: usize, waited: Duration) {
        let average = self.0.entry(lane).or_default();
        *average = *average - *average / WEIGHT + waited / WEIGHT;
    }

    fn of_view(&self, quorum: Quorum) -> Duration {
        longest_but(quorum.f, self.0.values().copied())
    }
}

/// The turnarounds of the last views that decided something, newest last.
#[derive(Debug, Default)]
pub(in crate::engine) struct LastViews(VecDeque<Duration>);

impl LastViews {
    /// Adds a view in which more than f lanes were measured. A turnaround of zero counts too: under
    /// a budget it is that of a correct leader, and without it only slow views would remain.
    fn remember(&mut self, view: &Turnaround, quorum: Quorum) {
        if view.0.len() > quorum.f {
            self.note(view.of_view(quorum), quorum);
        }
    }

    fn note(&mut self, view: Duration, quorum: Quorum) {
        self.0.push_back(view);
        while self.0.len() > quorum.n {
            self.0.pop_front();
        }
    }

    /// The turnaround from which on a view is slow.
    ///
    /// The floor is above what an honest leader needs at any distance: a vertex that a quorum holds
    /// waits for the end of the running decision and then for its own, which is five one-way delays.
    fn limit(&self, timing: &Timing, quorum: Quorum) -> Duration {
        let floor = timing.timeout / 4 + timing.deciding;
        floor.max(longest_but(quorum.f, self.0.iter().copied()) * SLOW)
    }
}

/// The longest of these times, without the `ignored` longest.
fn longest_but(ignored: usize, times: impl Iterator<Item = Duration>) -> Duration {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    times.get(ignored).copied().unwrap_or_default()
}

impl Engine {
    /// A vertex of a lane was decided, so long after a quorum held it. The decision budget
    /// accounts for up to `budget` of that time.
    pub(in crate::engine) fn turned_around(
        &mut self,
        lane: usize,
        waited: Duration,
        budget: Duration,
    ) {
        let waited =
            if mutant!(BudgetInTurnaround) { waited } else { waited.saturating_sub(budget) };
        // One stall, of this node or of all, makes no view slow.
        let most = self.slowest_allowed() * (WEIGHT / 2);
        self.view.election.turnaround.note(lane, waited.min(most));
    }

    fn slowest_allowed(&self) -> Duration {
        let limit = self.epoch.last_views.limit(&self.timing, self.quorum());
        if mutant!(BudgetInTurnaround) { limit + self.budget_allowance() } else { limit }
    }

    /// Whether the leader takes much longer than those before it did.
    pub(in crate::engine) fn leader_is_slow(&self) -> bool {
        let turnaround = self.view.election.turnaround.of_view(self.quorum());
        turnaround > self.slowest_allowed() && !mutant!(SlowLeaderStays)
    }

    /// The view ends: what it showed is what the next ones are compared with.
    pub(in crate::engine) fn remember_turnaround(&mut self) {
        let quorum = self.quorum();
        self.epoch.last_views.remember(&self.view.election.turnaround, quorum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::FaultModel;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn four() -> Quorum {
        Quorum::new(4, FaultModel::Byzantine)
    }

    #[test]
    fn one_lane_that_its_author_keeps_back_makes_no_view_slow() {
        let mut view = Turnaround::default();
        (0..50).for_each(|_| view.note(3, ms(400)));
        assert_eq!(view.of_view(four()), Duration::ZERO);
        (0..50).for_each(|_| view.note(1, ms(80)));
        assert!((ms(75)..=ms(80)).contains(&view.of_view(four())));
    }

    #[test]
    fn a_view_is_compared_with_what_the_others_showed_and_one_slow_leader_changes_nothing() {
        let timing = Timing::default();
        let mut last = LastViews::default();
        let floor = last.limit(&timing, four());
        assert_eq!(floor, ms(62) + ms(1) / 2);
        let mut pass = |views: &[u64]| {
            views.iter().for_each(|view| last.note(ms(*view), four()));
            last.limit(&timing, four())
        };
        assert_eq!(pass(&[5, 9, 7, 240]), floor);
        // Where all leaders need longer, the limit follows within f + 1 views.
        assert_eq!(pass(&[5, 6, 30, 32]), 4 * ms(30));
        // Only the last n count.
        assert_eq!(pass(&[5, 5, 5, 5]), floor);
    }

    /// A view in which each of `lanes` lanes waited this long beyond the budget.
    fn view_of(lanes: usize, waited: Duration) -> Turnaround {
        let mut view = Turnaround::default();
        (0..50 * lanes).for_each(|sample| view.note(sample % lanes, waited));
        view
    }

    #[test]
    fn slow_leader_cannot_raise_the_limit_while_the_others_stay_within_the_budget() {
        let (timing, mut last) = (Timing::default(), LastViews::default());
        let floor = last.limit(&timing, four());
        for waited in [floor, ms(0), ms(0), ms(0)].repeat(3) {
            last.remember(&view_of(4, waited), four());
            assert_eq!(last.limit(&timing, four()), floor);
        }
    }

    #[test]
    fn view_with_at_most_f_measured_lanes_is_not_remembered() {
        let mut last = LastViews::default();
        last.remember(&Turnaround::default(), four());
        last.remember(&view_of(1, ms(30)), four());
        assert!(last.0.is_empty());
        last.remember(&view_of(2, ms(30)), four());
        assert_eq!(last.0.len(), 1);
    }

    #[test]
    fn an_honest_leader_keeps_below_the_floor_at_any_distance() {
        for one_way in [1, 30, 60, 100, 150, 300, 500] {
            let timing = Timing::default().over(ms(2 * one_way));
            assert!(LastViews::default().limit(&timing, four()) >= ms(5 * one_way), "{one_way} ms");
        }
    }
}
