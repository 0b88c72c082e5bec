//! The peer, size and timeout of a request for certified vertices.

use crate::message::MAX_FETCHED_BYTES;
use cretoai_types::{NodeId, Sequence};
use std::{collections::BTreeSet, time::Duration};

/// The size of the first response, and the least one. The size doubles with each prompt response
/// and halves with each timeout.
const FIRST_BYTES: usize = 512 << 10;
const LEAST_BYTES: usize = 64 << 10;

/// The timeout doubles at most this many times.
const MAX_BACKOFF: u32 = 3;

#[derive(Debug)]
pub(super) struct BulkFetch {
    request: Option<Request>,
    /// The size of the next response.
    bytes: usize,
    backoff: u32,
    last_asked: NodeId,
    /// Peers that were slow or silent. They are asked again once all have been.
    failed: BTreeSet<NodeId>,
}

/// A request is judged by what was collected since, never by what arrived.
#[derive(Clone, Copy, Debug)]
struct Request {
    at: Duration,
    to: Sequence,
    /// The bytes that a full response still lacks.
    missing: usize,
}

impl Default for BulkFetch {
    fn default() -> Self {
        let (last_asked, failed) = (NodeId(0), BTreeSet::new());
        Self { request: None, bytes: FIRST_BYTES, backoff: 0, last_asked, failed }
    }
}

impl BulkFetch {
    /// Ends a request that is complete or timed out. Returns whether none is outstanding.
    pub(super) fn conclude(
        &mut self,
        now: Duration,
        next: Option<Sequence>,
        timeout: Duration,
    ) -> bool {
        let Some(Request { at, to, missing }) = self.request else { return true };
        let (waited, timeout) = (now.saturating_sub(at), timeout * (1 << self.backoff));
        let is_complete = missing == 0 || next.is_none_or(|next| next > to);
        if is_complete && waited <= timeout / 2 {
            self.bytes = (self.bytes * 2).min(MAX_FETCHED_BYTES);
            self.backoff = self.backoff.saturating_sub(1);
        } else if is_complete {
            self.failed.insert(self.last_asked);
        } else if waited >= timeout {
            self.failed.insert(self.last_asked);
            self.bytes = (self.bytes / 2).max(LEAST_BYTES);
            self.backoff = (self.backoff + 1).min(MAX_BACKOFF);
        } else {
            return false;
        }
        self.request = None;
        true
    }

    /// Notes that a vertex of this size was collected.
    pub(super) const fn collected(&mut self, bytes: usize) {
        if let Some(request) = &mut self.request {
            request.missing = request.missing.saturating_sub(bytes);
        }
    }

    /// Begins a request up to `to`. Returns the peer whose turn it is, and the size to ask for.
    /// Peers that are known to lack the vertices go last.
    pub(super) fn begin(
        &mut self,
        now: Duration,
        to: Sequence,
        peers: impl Iterator<Item = NodeId>,
        lacks: impl Fn(&NodeId) -> bool,
    ) -> Option<(NodeId, usize)> {
        let rank = |id: &NodeId| (self.failed.contains(id), lacks(id), *id <= self.last_asked, *id);
        let peer = peers.min_by_key(rank)?;
        if self.failed.contains(&peer) {
            self.failed.clear();
        }
        self.last_asked = peer;
        self.request = Some(Request { at: now, to, missing: self.bytes });
        Some((peer, self.bytes))
    }
}
