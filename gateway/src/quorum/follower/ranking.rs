//! Polls the nodes' statuses, and answers which nodes are current and which to ask first.

use super::{AGAIN, ANSWER, Chain};
use crate::quorum::{
    health::{Health, Ranked},
    members::Node,
};
use cretoai_control::api::PeerStatus;
use cretoai_http_api::ServerStatus;
use cretoai_types::NodeId;
use std::{
    convert::Infallible,
    sync::{MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Chain {
    pub(super) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest agreed sequence, also while the gateway stops.
    pub(crate) fn confirmed(&self) -> u64 {
        self.state().as_ref().map_or(0, |state| state.belief.next().saturating_sub(1))
    }

    pub(super) fn note_status(&self, node: NodeId, response: &ServerStatus) {
        let (status, confirmed) = (&response.report.status, self.confirmed());
        // A node of 0.6 reports only whether it is ready.
        let is_behind = response.catching_up.unwrap_or(!status.ready && !status.storage_low);
        self.health().of(node).reported(Instant::now(), status.sequence, is_behind, confirmed);
    }

    /// Polls a node's status until the future is dropped.
    pub(super) async fn poll_status(&self, node: &Node) -> Infallible {
        let mut last_current = Instant::now();
        loop {
            let (now, confirmed) = (Instant::now(), self.confirmed());
            // Most faults are brief, and reads carry a warning until the gateway sees their end.
            let pause = if self.health().of(node.id).is_current(now, confirmed) {
                last_current = now;
                POLL_INTERVAL
            } else {
                ((now - last_current) / 16).clamp(AGAIN, POLL_INTERVAL)
            };
            sleep(pause).await;
            match node.upstream.get("/v1/status", ANSWER).await.and_then(|status| status.json()) {
                Ok(status) => self.note_status(node.id, &status),
                Err(error) => tracing::debug!(node = %node.name, %error, "a status poll failed"),
            }
        }
    }

    /// Notes that a node did not respond.
    pub(crate) fn failed(&self, node: NodeId) {
        self.health().of(node).failed(Instant::now());
    }

    /// The nodes in the order in which a request should ask them. Equal ones rotate with `turn`.
    pub(crate) fn ranking(&self, turn: usize) -> Vec<Ranked> {
        let (members, followed, confirmed) = (self.members(), self.followed(), self.confirmed());
        let forked = self.forked().clone();
        let ids = members.nodes.iter().map(|node| node.id).filter(|id| !forked.contains(id));
        let nodes = ids.map(|id| (id, followed.contains(&id)));
        self.health().rank(Instant::now(), nodes, confirmed, turn)
    }

    /// The nodes of [`Self::ranking`].
    pub(crate) fn nodes(&self, turn: usize) -> Vec<Node> {
        let (ranking, members) = (self.ranking(turn), self.members());
        let node = |ranked: &Ranked| members.nodes.iter().find(|node| node.id == ranked.id);
        ranking.iter().filter_map(node).cloned().collect()
    }

    /// The number of nodes that vouch for the gateway's newest record being the chain's.
    pub(crate) fn current_nodes(&self) -> usize {
        let (now, followed, confirmed) = (Instant::now(), self.followed(), self.confirmed());
        let mut health = self.health();
        followed.into_iter().filter(|id| health.of(*id).is_current(now, confirmed)).count()
    }

    /// Whether the chain may have records after the gateway's newest, beyond the usual delay.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.current_nodes() < self.members().w()
    }

    /// Each node as the gateway sees it.
    pub(crate) fn peers(&self) -> Vec<PeerStatus> {
        let (members, followed, confirmed) = (self.members(), self.followed(), self.confirmed());
        let (now, mut health) = (Instant::now(), self.health());
        let peer = |node: &Node| PeerStatus {
            name: node.name.clone(),
            connected: followed.contains(&node.id),
            sequence: health.of(node.id).sequence(confirmed),
            last_seen_ms: health.of(node.id).silence(now).map(|time| time.as_millis() as u64),
        };
        members.nodes.iter().map(peer).collect()
    }
}
