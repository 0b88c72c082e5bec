//! Polls the nodes' statuses, and answers which nodes are current and which to ask first.

use super::{AGAIN, ANSWER, Chain};
use crate::quorum::{
    health::{Health, Progress, Ranked, Status},
    members::Node,
};
use cretoai_control::{api::PeerStatus, report::NodeReport};
use cretoai_http_api::{ApiError, StaleRead};
use cretoai_types::NodeId;
use std::{
    convert::Infallible,
    sync::{MutexGuard, PoisonError, atomic::Ordering},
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

    pub(super) fn note_status(&self, node: NodeId, response: &NodeReport) {
        let (status, confirmed) = (&response.status, self.confirmed());
        let status = Status {
            sequence: status.sequence,
            is_catching_up: response.catching_up != Some(false),
            current_at_ms: response.stale_since_ms.unwrap_or(status.time_ms),
            lacks_space: status.storage_low,
        };
        self.health().of(node).reported(Instant::now(), status, confirmed);
    }

    /// Polls a node's status until the future is dropped.
    pub(super) async fn poll_status(&self, node: &Node) -> Infallible {
        let mut last_current = Instant::now();
        loop {
            let (now, confirmed) = (Instant::now(), self.confirmed());
            // Most faults are brief, and reads may fail until the gateway sees their end.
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

    /// Whether a weak quorum of nodes is current, which shows that the chain has a quorum.
    pub(crate) fn has_quorum(&self) -> bool {
        self.current_nodes() >= self.members().w()
    }

    /// Whether enough nodes have just shown that the chain ends with the gateway's newest record.
    pub(crate) fn excludes_later_records(&self) -> bool {
        let followed = self.followed();
        let quorum = self.members().validators.quorum();
        let confirmed = self.confirmed();
        self.health().excludes_later_records(Instant::now(), &followed, quorum, confirmed)
    }

    /// Whether the chain may have records after the gateway's newest, beyond the usual delay.
    pub(crate) fn is_catching_up(&self) -> bool {
        !self.has_quorum() && !self.excludes_later_records()
    }

    /// How far a node has come. That is unknown unless its stream is open.
    pub(crate) fn progress_of(&self, node: NodeId) -> Option<Progress> {
        let is_followed = self.state().as_ref()?.followed.contains(&node);
        let confirmed = self.confirmed();
        is_followed.then(|| self.health().of(node).progress(Instant::now(), confirmed))
    }

    /// Whether too few validators have disk space for a decision.
    pub(crate) fn is_full(&self) -> bool {
        let followed = self.followed();
        let may_be_absent = self.members().validators.quorum().may_be_absent();
        let mut health = self.health();
        followed.into_iter().filter(|id| health.of(*id).lacks_space()).count() > may_be_absent
    }

    /// The newest state that the responding nodes can serve.
    ///
    /// # Errors
    /// Too few nodes respond, or they may lack an erasure order that this gateway has seen.
    pub(crate) fn stale_read(&self) -> Result<StaleRead, ApiError> {
        let followed = self.followed();
        let w = self.members().w();
        let confirmed = self.confirmed();
        let readable = self.health().last_readable(Instant::now(), &followed, w, confirmed);
        let Some((sequence, current_at_ms)) = readable else {
            return Err(ApiError::not_ready(&format!(
                "fewer than {w} nodes respond to this gateway"
            )));
        };

        if self.may_have_order_after(sequence) {
            return Err(ApiError::not_ready(&format!(
                "the nodes that respond end at record {sequence}, and a later one may hide entries"
            )));
        }

        let record = self.state().as_ref().and_then(|state| state.belief.recent(sequence).cloned());
        let since_ms = current_at_ms.max(record.map(|record| record.time_ms)).unwrap_or(0);
        Ok(StaleRead { sequence, since_ms })
    }

    /// Whether a confirmed record after `sequence` may have an erasure order. The gateway has seen
    /// the records since its start, and knows earlier orders only if it has fetched them.
    fn may_have_order_after(&self, sequence: u64) -> bool {
        if self.last_order.load(Ordering::Relaxed) > sequence {
            return true;
        }
        let start = self.start.load(Ordering::Relaxed);
        let is_excluded = self.masks.borrow().as_ref().is_some_and(|(records, masks)| {
            let is_covered = records.contains(&(sequence + 1)) && records.contains(&start);
            is_covered && masks.orders().iter().all(|order| order.sequence <= sequence)
        });
        start > sequence && !is_excluded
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
