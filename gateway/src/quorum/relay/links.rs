//! The open requests at each node, and the nodes that new batches avoid.
//!
//! A node responds as soon as it has queued a batch, so a few connections carry any load.

use super::{hedging::MIN_HEDGE_DELAY, queue::Client};
use crate::quorum::health::Ranked;
use cretoai_types::NodeId;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The most open requests at one node. Each takes a connection.
pub(super) const CONNECTIONS: usize = 8;
/// The most of them that one client has.
const CLIENT_CONNECTIONS: usize = 2;
/// How long a node is avoided after it has delayed a batch.
const PENALTY: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Link {
    /// The client and the start of each open request, oldest first.
    open: Vec<(Client, Instant)>,
    avoided_until: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Links(BTreeMap<NodeId, Link>);

impl Links {
    /// Whether a node has a free connection for any client.
    pub(super) fn has_room(&self, node: NodeId) -> bool {
        self.0.get(&node).is_none_or(|link| link.open.len() < CONNECTIONS)
    }

    pub(super) fn has_room_for(&self, node: NodeId, client: Client) -> bool {
        let open = self.0.get(&node).into_iter().flat_map(|link| &link.open);
        self.has_room(node) && open.filter(|(own, _)| *own == client).count() < CLIENT_CONNECTIONS
    }

    pub(super) fn open(&mut self, node: NodeId, client: Client, now: Instant) {
        self.0.entry(node).or_default().open.push((client, now));
    }

    pub(super) fn close(&mut self, node: NodeId, client: Client, started: Instant) {
        if let Some(link) = self.0.get_mut(&node)
            && let Some(at) = link.open.iter().position(|open| *open == (client, started))
        {
            link.open.remove(at);
        }
    }

    /// Avoids a node that has delayed a batch. Its rank does not show that if it streams records
    /// but drops payloads.
    pub(super) fn penalize(&mut self, node: NodeId, now: Instant) {
        self.0.entry(node).or_default().avoided_until = Some(now + PENALTY);
    }

    /// Returns the nodes in the order of preference, and how many of them may get a new batch.
    /// Those are at least `faults + 1`, so Byzantine nodes cannot hold all usable connections.
    pub(super) fn preference(
        &self,
        now: Instant,
        ranking: &[Ranked],
        faults: usize,
    ) -> (Vec<NodeId>, usize) {
        let is_slow = |link: &Link| {
            link.avoided_until.is_some_and(|until| now < until)
                || link.open.first().is_some_and(|(_, at)| now - *at >= MIN_HEDGE_DELAY)
        };
        let class =
            |node: &Ranked| (node.is_sick, self.0.get(&node.id).is_some_and(is_slow), node.lags);
        let mut nodes = ranking.to_vec();
        nodes.sort_by_key(class);
        let best =
            nodes.chunk_by(|one, next| class(one) == class(next)).next().map_or(0, <[_]>::len);
        (nodes.iter().map(|node| node.id).collect(), best.max(faults + 1).min(nodes.len()))
    }
}
