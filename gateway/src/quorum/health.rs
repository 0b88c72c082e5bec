//! How far each node is, and whether it can vouch for the end of the chain. No I/O, no clock.
//!
//! An open stream says nothing of a node's health, because keep-alives continue while the node is
//! cut off from its peers or waits for its disk. The newest sequence that it has streamed shows all
//! such faults. That sequence is capped at the confirmed one, so a Byzantine node gains no rank
//! by running ahead.
//!
//! A silent stream may also mean an idle chain. Only the node can tell the two apart, so the
//! gateway polls its status too.

use cretoai_types::{NodeId, Quorum, believed};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// A node that failed a request is asked last for so long.
const AVOIDED: Duration = Duration::from_secs(5);
/// How long a status counts, and how long the sequence in it may stay unconfirmed.
const STATUS_LIFETIME: Duration = Duration::from_secs(5);
/// How long a status shows that its node has no later record. It equals the lag of a current node.
const RECENT_STATUS: Duration = Duration::from_secs(2);
/// A node that streams a record this soon after its decision follows a quorum, whatever its last
/// status said. That counts for the same time.
pub(super) const FRESH: Duration = Duration::from_secs(1);

/// A node in the order in which nodes are asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ranked {
    pub(crate) id: NodeId,
    /// Whether other nodes have a better rank.
    pub(crate) lags: bool,
    /// Whether it is down or follows no quorum. A healthy node also lags, for a moment.
    pub(crate) is_sick: bool,
}

/// How far a node is known to have come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) sequence: u64,
    pub(crate) is_current: bool,
}

/// The parts of a node's status that the gateway keeps.
#[derive(Clone, Copy, Default)]
pub(super) struct Status {
    pub(super) sequence: u64,
    pub(super) is_catching_up: bool,
    /// The time up to which the node had all records, in Unix milliseconds.
    pub(super) current_at_ms: u64,
    pub(super) lacks_space: bool,
}

/// The number of nodes without which no quorum can decide. Under the crash model, that is more than
/// a weak quorum.
pub(super) fn blocking_set(quorum: Quorum) -> usize {
    quorum.proves_absence().max(quorum.meets_every_quorum())
}

#[derive(Default)]
pub(super) struct NodeHealth {
    /// The last record before the node's stream.
    stream_start: u64,
    /// The newest record of that stream, or 0.
    streamed: u64,
    /// Its last status.
    status: Status,
    reported_at: Option<Instant>,
    /// The oldest sequence in a status that was not confirmed then, and when it came.
    ahead: Option<(u64, Instant)>,
    streamed_fresh_at: Option<Instant>,
    failed_at: Option<Instant>,
}

fn is_within(at: Option<Instant>, now: Instant, span: Duration) -> bool {
    at.is_some_and(|at| now - at < span)
}

impl NodeHealth {
    pub(super) const fn opened_stream(&mut self, from: u64) {
        (self.stream_start, self.streamed) = (from.saturating_sub(1), 0);
    }

    pub(super) const fn streamed(&mut self, now: Instant, sequence: u64, is_fresh: bool) {
        self.streamed = sequence;
        if is_fresh {
            self.streamed_fresh_at = Some(now);
        }
    }

    pub(super) fn reported(&mut self, now: Instant, status: Status, confirmed: u64) {
        self.status = status;
        self.reported_at = Some(now);

        let sequence = status.sequence;
        let earlier = self.ahead.filter(|(earlier, _)| *earlier > confirmed);
        self.ahead = (sequence > confirmed).then(|| earlier.unwrap_or((sequence, now)));
    }

    pub(super) const fn failed(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    /// The node's newest sequence. Its status stands in for the records before its stream.
    pub(super) fn sequence(&self, confirmed: u64) -> u64 {
        self.streamed.max(self.status.sequence.min(self.stream_start)).min(confirmed)
    }

    /// The newest sequence that the node claims. Unlike [`Self::sequence`], it gives no rank.
    fn claimed(&self) -> u64 {
        self.streamed.max(self.status.sequence)
    }

    pub(super) fn progress(&self, now: Instant, confirmed: u64) -> Progress {
        Progress { sequence: self.claimed(), is_current: self.is_current(now, confirmed) }
    }

    pub(super) const fn lacks_space(&self) -> bool {
        self.status.lacks_space
    }

    /// The time since the node last sent its status.
    pub(super) fn silence(&self, now: Instant) -> Option<Duration> {
        self.reported_at.map(|at| now - at)
    }

    fn follows_quorum(&self, now: Instant) -> bool {
        is_within(self.streamed_fresh_at, now, FRESH)
            || (!self.status.is_catching_up && is_within(self.reported_at, now, STATUS_LIFETIME))
    }

    /// Whether the node follows a quorum, and has no record that the gateway has long lacked.
    pub(super) fn is_current(&self, now: Instant, confirmed: u64) -> bool {
        let is_overdue = |(sequence, at)| sequence > confirmed && now - at >= STATUS_LIFETIME;
        self.follows_quorum(now) && !self.ahead.is_some_and(is_overdue)
    }
}

#[derive(Default)]
pub(super) struct Health(BTreeMap<NodeId, NodeHealth>);

impl Health {
    pub(super) fn of(&mut self, node: NodeId) -> &mut NodeHealth {
        self.0.entry(node).or_default()
    }

    /// Those of some nodes whose last status is not older than `age`.
    fn responding<'a>(
        &'a self,
        now: Instant,
        nodes: &'a BTreeSet<NodeId>,
        age: Duration,
    ) -> impl Iterator<Item = &'a NodeHealth> + Clone {
        let nodes = nodes.iter().filter_map(|id| self.0.get(id));
        nodes.filter(move |node| is_within(node.reported_at, now, age))
    }

    /// Whether so many nodes respond that no quorum can decide without them, none of them has a
    /// record after `confirmed`, and a weak quorum has that one.
    pub(super) fn excludes_later_records(
        &self,
        now: Instant,
        followed: &BTreeSet<NodeId>,
        quorum: Quorum,
        confirmed: u64,
    ) -> bool {
        let nodes = self.responding(now, followed, RECENT_STATUS);
        let sequences: Vec<u64> = nodes.map(NodeHealth::claimed).collect();
        sequences.len() >= blocking_set(quorum)
            && sequences.iter().all(|sequence| *sequence <= confirmed)
            && believed(sequences, quorum.w) == Some(confirmed)
    }

    /// Returns the last confirmed record that `w` responding nodes have. If some of them end there,
    /// it also returns the time up to which all of those had every record.
    pub(super) fn last_readable(
        &self,
        now: Instant,
        followed: &BTreeSet<NodeId>,
        w: usize,
        confirmed: u64,
    ) -> Option<(u64, Option<u64>)> {
        let nodes = self.responding(now, followed, RECENT_STATUS);
        let sequence = believed(nodes.clone().map(NodeHealth::claimed), w)?.min(confirmed);
        let ending_there = nodes.filter(|node| node.status.sequence == sequence);
        Some((sequence, ending_there.map(|node| node.status.current_at_ms).min()))
    }

    /// Sorts nodes, each given with whether its stream is open. Equal ones rotate with `turn`.
    pub(super) fn rank(
        &mut self,
        now: Instant,
        nodes: impl Iterator<Item = (NodeId, bool)>,
        confirmed: u64,
        turn: usize,
    ) -> Vec<Ranked> {
        let with_rank = |(id, is_followed): (NodeId, bool)| {
            let node = self.of(id);
            let is_down = !is_followed || is_within(node.failed_at, now, AVOIDED);
            ((is_down, Reverse(node.sequence(confirmed)), !node.follows_quorum(now)), id)
        };
        let mut nodes: Vec<_> = nodes.map(with_rank).collect();
        nodes.sort_unstable();
        for equals in nodes.chunk_by_mut(|one, next| one.0 == next.0) {
            equals.rotate_left(turn % equals.len());
        }
        nodes
            .iter()
            .map(|&(rank, id)| Ranked { id, lags: rank != nodes[0].0, is_sick: rank.0 || rank.2 })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::FaultModel::{Byzantine, Crash};

    fn status(sequence: u64, is_catching_up: bool) -> Status {
        Status { sequence, is_catching_up, current_at_ms: sequence * 1_000, lacks_space: false }
    }

    /// Returns nodes that hear no quorum and have just reported these sequences, and their ids.
    fn cut_off(now: Instant, sequences: &[u64]) -> (Health, BTreeSet<NodeId>) {
        let mut health = Health::default();
        for (id, sequence) in (0..).zip(sequences) {
            health.of(NodeId(id)).reported(now, status(*sequence, true), 10);
        }
        let ids = health.0.keys().copied().collect();
        (health, ids)
    }

    #[test]
    fn later_records_are_excluded_only_by_nodes_that_every_quorum_needs() {
        let now = Instant::now();
        for (n, model, sequences, is_excluded) in [
            (4, Byzantine, &[10, 10][..], true),
            (4, Byzantine, &[10, 20], false),
            (4, Byzantine, &[10, 9], false),
            (6, Byzantine, &[10, 10], false),
            (6, Byzantine, &[10, 10, 10], false),
            (6, Byzantine, &[10, 10, 3, 3], true),
            (6, Byzantine, &[10, 10, 10, 10, 11], false),
            (3, Crash, &[10], false),
            (3, Crash, &[10, 9], true),
        ] {
            let quorum = Quorum::of_protocol(n, model, 4);
            let (health, ids) = cut_off(now, sequences);
            let excludes = |now| health.excludes_later_records(now, &ids, quorum, 10);
            assert_eq!(excludes(now), is_excluded, "{sequences:?} of {n}");
            assert!(!excludes(now + RECENT_STATUS), "old statuses prove nothing");
        }
    }

    #[test]
    fn stale_read_ends_where_a_weak_quorum_does() {
        let now = Instant::now();
        for (sequences, expected) in [
            (&[4, 7, 10][..], Some((7, Some(7_000)))),
            (&[12, 12], Some((10, None))),
            (&[10], None),
        ] {
            let (health, ids) = cut_off(now, sequences);
            assert_eq!(health.last_readable(now, &ids, 2, 10), expected, "{sequences:?}");
        }
    }

    #[test]
    fn lagging_node_is_last_and_a_liar_only_gets_its_turn() {
        let (now, mut health) = (Instant::now(), Health::default());
        for (id, sequence) in [(0, 20), (1, 8), (2, u64::MAX), (3, 20)] {
            health.of(NodeId(id)).streamed(now, sequence, true);
        }
        let orders = [0, 1, 2].map(|turn| {
            let ranking = health.rank(now, (0..4).map(|id| (NodeId(id), true)), 20, turn);
            assert!(ranking.iter().all(|node| node.lags == (node.id == NodeId(1))));
            ranking.iter().map(|node| node.id.0).collect::<Vec<_>>()
        });
        assert_eq!(orders, [[0, 2, 3, 1], [2, 3, 0, 1], [3, 0, 2, 1]]);
    }

    #[test]
    fn status_counts_only_for_the_records_before_the_stream() {
        let mut node = NodeHealth::default();
        node.opened_stream(21);
        for (reported, shown) in [(8, 8), (20, 20), (30, 20)] {
            node.reported(Instant::now(), status(reported, false), 30);
            assert_eq!(node.sequence(30), shown);
        }
    }

    #[test]
    fn node_is_current_on_an_idle_chain_until_it_is_silent_behind_or_long_ahead() {
        let (start, mut node) = (Instant::now(), NodeHealth::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        node.reported(at(100), status(8, false), 8);
        assert!(node.is_current(at(101), 8) && !node.is_current(at(106), 8));
        node.reported(at(110), status(8, true), 8);
        assert!(!node.is_current(at(110), 8));
        node.streamed(at(110), 9, true);
        assert!(node.is_current(at(110), 9));
        for second in 120..130 {
            node.reported(at(second), status(second, false), 9);
            assert_eq!(node.is_current(at(second), 9), second < 125);
        }
        assert!(node.is_current(at(130), 129));
    }
}
