//! What the nodes' responses to a payload lookup establish. No I/O.
//!
//! `w` matching positions win over any number of other responses. A node that does not have a
//! payload speaks only for the records that it holds: pruned, never copied and not yet executed
//! records may all contain it.
//!
//! A denial counts only from a node that has the gateway's newest record, because the gateway may
//! have acknowledged the payload in it. `w` denials also need nodes that are current. Otherwise a
//! zone that is cut off could deny a payload that the other zones have acknowledged. Other nodes
//! count once they are a [`blocking_set`], and have the newest record of any node that responds.

use super::health::blocking_set;
use cretoai_client::api::Place;
use cretoai_types::{Hash, Quorum};
use std::ops::RangeInclusive;

/// One node's knowledge of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    Nothing,
    Pending,
    /// A copy was ordered and did not execute.
    Void(Place),
    /// The position, and the id that the returned bytes have in this chain, unless they are hidden.
    Executed(Place, Option<Hash>),
}

/// One node's response.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) known: Known,
    /// The sequences of the records that the node held when it was asked.
    pub(super) holds: RangeInclusive<u64>,
    /// Whether the node said that it hears a quorum and has caught up.
    pub(super) is_current: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Anything but [`Known::Nothing`].
    Found(Known),
    /// Enough nodes have no such payload in their records from this sequence on.
    Absent { since: u64 },
}

/// The responses of one round.
pub(super) struct Tally {
    pub(super) quorum: Quorum,
    /// The newest agreed sequence when the lookup began.
    pub(super) newest: u64,
    pub(super) reports: Vec<Report>,
}

impl Tally {
    fn count(&self, matches: impl Fn(&Report) -> bool) -> usize {
        self.reports.iter().filter(|report| matches(report)).count()
    }

    fn count_of(&self, known: Known) -> usize {
        self.count(|report| report.known == known)
    }

    fn missing(&self) -> usize {
        self.quorum.n.saturating_sub(self.reports.len())
    }

    fn agreed(&self, kind: impl Fn(&Known) -> bool) -> Option<Known> {
        let mut all = self.reports.iter().map(|report| report.known).filter(kind);
        all.find(|known| self.count_of(*known) >= self.quorum.w)
    }

    /// The first sequence from which on enough of the nodes that `deny` the payload hold the
    /// records, if they are enough at all.
    fn denied_since(&self, denies: impl Fn(&Report) -> bool) -> Option<u64> {
        let newest_of_any = self.reports.iter().map(|report| *report.holds.end()).max()?;
        let held_by = |count: usize, qualifies: &dyn Fn(&Report) -> bool| {
            let counts = |report: &&Report| {
                denies(report) && *report.holds.end() >= self.newest && qualifies(report)
            };
            let reports = self.reports.iter().filter(counts);
            let mut firsts: Vec<u64> = reports.map(|report| *report.holds.start()).collect();
            firsts.sort_unstable();
            firsts.get(count.saturating_sub(1)).copied()
        };

        let by_current = held_by(self.quorum.w, &|report| report.is_current);
        let has_newest = |report: &Report| *report.holds.end() == newest_of_any;
        by_current.into_iter().chain(held_by(blocking_set(self.quorum), &has_newest)).min()
    }

    /// The execution that `w` nodes report. No further response can change it.
    pub(super) fn executed(&self) -> Option<Known> {
        self.agreed(|known| matches!(known, Known::Executed(..)))
    }

    /// Whether any node names a position.
    pub(super) fn has_position(&self) -> bool {
        self.count(|report| matches!(report.known, Known::Void(_) | Known::Executed(..))) > 0
    }

    /// Whether a verdict needs no slow node: the payload is pending, or enough nodes with the whole
    /// history have not executed it.
    pub(super) fn is_settled(&self) -> bool {
        let denies_all = |report: &Report| {
            !matches!(report.known, Known::Executed(..)) && *report.holds.start() <= 1
        };
        (self.count_of(Known::Pending) > 0 && !self.has_position())
            || self.denied_since(denies_all).is_some()
    }

    /// Whether a reported execution is neither refuted by `w` nodes that hold its record, nor
    /// beyond confirmation by the nodes that are silent or behind.
    fn is_open(&self, known: Known) -> bool {
        let Known::Executed(Place { sequence, .. }, _) = known else { return false };
        let others = |test: &dyn Fn(&RangeInclusive<u64>) -> bool| {
            self.count(|report| report.known != known && test(&report.holds))
        };
        let refuting = others(&|holds| holds.contains(&sequence.0));
        let behind = others(&|holds| *holds.end() < sequence.0);
        sequence.0 <= self.newest
            && refuting < self.quorum.w
            && self.count_of(known) + behind + self.missing() >= self.quorum.w
    }

    /// Returns `None` if the responses establish nothing. Before the last round, one position is
    /// enough to ask again, because the other nodes may execute the payload in a moment.
    pub(super) fn verdict(&self, is_last_round: bool) -> Option<Verdict> {
        let w = self.quorum.w;
        if let Some(executed) = self.executed() {
            return Some(Verdict::Found(executed));
        }
        if self.reports.iter().any(|report| self.is_open(report.known)) {
            return None;
        }
        if let Some(void) = self.agreed(|known| matches!(known, Known::Void(_))) {
            return Some(Verdict::Found(void));
        }
        let (pending, unknown) = (self.count_of(Known::Pending), self.count_of(Known::Nothing));
        if self.has_position() && (!is_last_round || pending + unknown < w) {
            return None;
        }
        // Only the node that accepted a payload knows it before it is ordered.
        if pending > 0 {
            return Some(Verdict::Found(Known::Pending));
        }
        let since = self.denied_since(|report| report.known == Known::Nothing)?;
        // The silent nodes alone may be a weak quorum that holds the older records. As many as may
        // be absent hold up no response.
        let may_be_older = since > 1 && self.missing() >= self.quorum.includes_available();
        (!may_be_older).then_some(Verdict::Absent { since })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::{FaultModel, Outcome, Sequence};

    const fn place(sequence: u64, outcome: Outcome) -> Place {
        let sequence = Sequence(sequence);
        Place { sequence, index: 0, chain_hash: Hash::ZERO, time_ms: 0, outcome }
    }

    const EXECUTED: Known = Known::Executed(place(5, Outcome::Executed), Some(Hash::ZERO));
    const EXPIRED: Known = Known::Void(place(80, Outcome::Expired));

    /// One letter for each of four nodes that responds, on a chain of 100 records.
    fn tally(responses: &str) -> Tally {
        let report = |letter| {
            let (known, holds) = match letter {
                'E' => (EXECUTED, 1..=100),
                'F' => (Known::Executed(place(900, Outcome::Executed), Some(Hash::ZERO)), 1..=900),
                'x' => (EXPIRED, 50..=100),
                'w' => (Known::Pending, 1..=100),
                'u' => (Known::Nothing, 1..=100),
                'p' => (Known::Nothing, 50..=100),
                'c' => (Known::Nothing, 1..=100),
                'l' => (Known::Nothing, 1..=99),
                'a' => (Known::Nothing, 1..=120),
                _ => (Known::Nothing, 1..=4),
            };
            Report { known, holds, is_current: !matches!(letter, 'b' | 'c' | 'a') }
        };
        let reports = responses.chars().map(report).collect();
        Tally { quorum: Quorum::new(4, FaultModel::Byzantine), newest: 100, reports }
    }

    #[test]
    fn node_speaks_only_for_the_records_that_it_holds() {
        let (found, absent) =
            (|k| Some(Verdict::Found(k)), |since| Some(Verdict::Absent { since }));
        for (responses, expected, case) in [
            ("ppEE", found(EXECUTED), "two nodes have pruned it"),
            ("upEE", found(EXECUTED), "a Byzantine node denies it"),
            ("xxEE", found(EXECUTED), "two nodes know only a late copy"),
            ("ppE", None, "the silent node may confirm it"),
            ("xxE", None, "the silent node may confirm it against a late copy"),
            ("uEbb", None, "two nodes are behind"),
            ("pp", None, "both archive nodes are silent"),
            ("u", None, "one node is no quorum"),
            ("pppE", absent(50), "one archive node is no quorum"),
            ("uuE", absent(1), "two holders of the record refute it"),
            ("uuuF", absent(1), "a position in the future blocks nothing"),
            ("ppu", absent(50), "one node is down"),
            ("xxu", found(EXPIRED), "it expired"),
            ("uuw", found(Known::Pending), "one node has accepted it"),
        ] {
            assert_eq!(tally(responses).verdict(true), expected, "{case}");
        }
        assert_eq!(tally("uuuF").verdict(false), None, "the others may be about to execute it");
    }

    /// A `c` has the gateway's newest record, and is cut off from the quorum.
    #[test]
    fn zone_that_is_cut_off_proves_no_absence_among_six() {
        let six = |responses| Tally {
            quorum: Quorum::of_protocol(6, FaultModel::Byzantine, 4),
            ..tally(responses)
        };
        let absent = |since| Some(Verdict::Absent { since });
        for (responses, expected, case) in [
            ("cc", None, "the gateway reaches only the zone"),
            ("ccu", None, "a Byzantine node joins the zone"),
            ("cccc", absent(1), "every quorum has an honest one of them"),
            ("bbbb", None, "all of them lack the record that the gateway has acknowledged"),
            ("llll", None, "the zone that executed the last record has lost power"),
            ("ccca", None, "only one has searched the newest record"),
            ("uu", absent(1), "both hear a quorum"),
            ("pppp", absent(50), "a zone is down"),
            ("bbpp", absent(50), "only the zone holds older records, and it is behind"),
            ("ppp", None, "more are silent than may be absent"),
            ("ccEE", Some(Verdict::Found(EXECUTED)), "another zone has executed it"),
        ] {
            assert_eq!(six(responses).verdict(true), expected, "{case}");
        }
        assert!(!six("ccu").is_settled() && six("ccuu").is_settled());
        assert_eq!(tally("cc").verdict(true), absent(1), "four validators keep their count");
    }

    #[test]
    fn pruned_or_lagging_nodes_do_not_end_the_wait_for_slow_ones() {
        for (responses, settled) in
            [("pp", false), ("up", false), ("ub", false), ("uu", true), ("pw", true)]
        {
            assert_eq!(tally(responses).is_settled(), settled, "{responses}");
        }
    }
}
