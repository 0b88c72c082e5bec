//! Decides which nodes count for a read that a later record can outdate.
//!
//! A weak quorum includes an honest node, but that node may be cut off or full while the chain goes
//! on. It would then deny acknowledged events, and return hidden ones. So a node counts only if it
//! has the gateway's newest record, and one of these holds:
//!
//! 1. The node is current, so it lacks no record that a weak quorum had two seconds ago.
//! 2. So many nodes respond that no quorum can decide without them, and none has a later record.
//!    This keeps reads working while the chain has lost its quorum.
//!
//! The gateway knows both from the streams and statuses that it follows anyway, so the rule costs
//! no request. A stale read waives both conditions. It still needs nodes that have executed every
//! erasure order that the gateway has seen.

use super::{backend::QuorumBackend, members::Node};
use axum::http::request::Builder;
use cretoai_http_api::{ACCEPT_BEHIND, ApiError, needs_current_server};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a read waits for a current node to reach the gateway's newest record.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What a node must have for its response to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Nothing, because no later record changes the result.
    Any,
    /// The rule of this module, for the record that was the newest when the read began.
    Since(u64),
}

impl QuorumBackend {
    /// The last record that this request reads.
    pub(crate) fn newest_sequence(&self) -> u64 {
        self.stale.map_or_else(|| self.chain.confirmed(), |stale| stale.sequence)
    }

    /// The freshness that a read needs if it begins now.
    pub(super) fn freshness(&self) -> Freshness {
        Freshness::Since(self.newest_sequence())
    }

    /// The freshness that a GET of this path needs.
    pub(super) fn freshness_of(&self, path: &str) -> Freshness {
        if needs_current_server(path) { self.freshness() } else { Freshness::Any }
    }

    /// Fails if the gateway may be behind, unless the caller has accepted that.
    pub(crate) fn require_current(&self) -> Result<(), ApiError> {
        if self.stale.is_none() && self.chain.is_catching_up() {
            return Err(ApiError::not_current());
        }
        Ok(())
    }

    /// Prepares a request for a node, or returns `None` if its response would not count.
    ///
    /// The node's progress is checked before the request, because a record that it reaches later
    /// may be missing from the response. Under load, a healthy node is often a record or two behind
    /// the fastest ones, so this waits for it.
    pub(super) async fn qualify(
        &self,
        node: &Node,
        freshness: Freshness,
        request: Builder,
    ) -> Option<Builder> {
        let Freshness::Since(sequence) = freshness else {
            return Some(request.header(ACCEPT_BEHIND, "true"));
        };

        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let progress = self.chain.progress_of(node.id)?;
            if progress.sequence >= sequence {
                if self.stale.is_some() || self.chain.excludes_later_records() {
                    return Some(request.header(ACCEPT_BEHIND, "true"));
                }
                // Without the header, the node also checks by itself that it is still current.
                return progress.is_current.then_some(request);
            }
            if !progress.is_current || Instant::now() >= deadline {
                return None;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
