//! How far each node is, and whether it can vouch for the end of the chain. No I/O, no clock.
//!
//! An open stream says nothing of a node's health, because keep-alives continue while the node is
//! cut off from its peers or waits for its disk. The newest sequence that it has streamed shows all
//! such faults. That sequence is capped at the confirmed one, so a Byzantine node gains no rank
//! by running ahead.
//!
//! A silent stream may also mean an idle chain. Only the node can tell the two apart, so the
//! gateway polls its status too.

use cretoai_types::NodeId;
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A node that failed a request is asked last for so long.
const AVOIDED: Duration = Duration::from_secs(5);
/// How long a status counts, and how long the sequence in it may stay unconfirmed.
const STATUS_LIFETIME: Duration = Duration::from_secs(5);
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

#[derive(Default)]
pub(super) struct NodeHealth {
    /// The last record before the node's stream.
    stream_start: u64,
    /// The newest record of that stream, or 0.
    streamed: u64,
    /// The sequence in its last status.
    reported: u64,
    reported_at: Option<Instant>,
    is_catching_up: bool,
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

    pub(super) fn reported(
        &mut self,
        now: Instant,
        sequence: u64,
        is_behind: bool,
        confirmed: u64,
    ) {
        (self.reported, self.reported_at, self.is_catching_up) = (sequence, Some(now), is_behind);
        let earlier = self.ahead.filter(|(earlier, _)| *earlier > confirmed);
        self.ahead = (sequence > confirmed).then(|| earlier.unwrap_or((sequence, now)));
    }

    pub(super) const fn failed(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    /// The node's newest sequence. Its status stands in for the records before its stream.
    pub(super) fn sequence(&self, confirmed: u64) -> u64 {
        self.streamed.max(self.reported.min(self.stream_start)).min(confirmed)
    }

    /// The time since the node last sent its status.
    pub(super) fn silence(&self, now: Instant) -> Option<Duration> {
        self.reported_at.map(|at| now - at)
    }

    fn follows_quorum(&self, now: Instant) -> bool {
        is_within(self.streamed_fresh_at, now, FRESH)
            || (!self.is_catching_up && is_within(self.reported_at, now, STATUS_LIFETIME))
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
            node.reported(Instant::now(), reported, false, 30);
            assert_eq!(node.sequence(30), shown);
        }
    }

    #[test]
    fn node_is_current_on_an_idle_chain_until_it_is_silent_behind_or_long_ahead() {
        let (start, mut node) = (Instant::now(), NodeHealth::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        node.reported(at(100), 8, false, 8);
        assert!(node.is_current(at(101), 8) && !node.is_current(at(106), 8));
        node.reported(at(110), 8, true, 8);
        assert!(!node.is_current(at(110), 8));
        node.streamed(at(110), 9, true);
        assert!(node.is_current(at(110), 9));
        for second in 120..130 {
            node.reported(at(second), second, false, 9);
            assert_eq!(node.is_current(at(second), 9), second < 125);
        }
        assert!(node.is_current(at(130), 129));
    }
}
