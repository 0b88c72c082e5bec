//! What the attempts for one payload establish.
//!
//! A client that gets a refusal may submit the same bytes under a new key. So a payload counts as
//! refused only if every node has refused it, no attempt is open, and none may have succeeded. For
//! example, if three nodes are full and the connection to the fourth broke, the outcome is unknown.

use cretoai_client::api::Place;
use cretoai_types::MAX_MEMBERS;
use std::sync::Arc;
use tokio::time::Instant;

/// Some of a batch's nodes, with one bit for each position in its list.
pub(super) type NodeSet = u64;
const _: () = assert!(MAX_MEMBERS < NodeSet::BITS as usize);

/// What a request writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Raw payloads. Their client learns of backpressure at once, and can retry without copies.
    Payloads,
    /// Entries. Busy nodes are asked again, because a retry elsewhere may store events twice.
    Entries,
}

/// Why a node did not accept a payload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    pub(crate) detail: String,
    /// Whether the node is only busy, and may accept the payload soon.
    pub(super) is_transient: bool,
    /// Whether the node is its own intake, and accepts entries from no gateway.
    pub(crate) is_own_intake: bool,
}

/// The result of one attempt for one payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Accepted,
    Refused(Arc<Refusal>),
    /// The node may or may not hold the payload.
    Unknown,
}

/// The result of all attempts for one payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// An agreed record has the payload.
    Ordered(Place),
    /// The wait ended while a node had accepted the payload, or none had responded.
    Pending,
    /// No node accepted it, but one may hold it.
    Unknown,
    /// Every node refused it. This is the last refusal.
    Refused(Arc<Refusal>),
    /// The queue was full, or the wait ended there.
    NotSent,
}

/// The attempts for one payload.
#[derive(Default)]
pub(super) struct Delivery {
    pub(super) verdict: Option<Verdict>,
    /// The start of the newest attempt.
    pub(super) sent_at: Option<Instant>,
    /// Whether an attempt has failed since then.
    pub(super) needs_failover: bool,
    pub(super) tried: NodeSet,
    pub(super) open: NodeSet,
    pub(super) accepted: NodeSet,
    /// The nodes whose last reply gives no reason to wait for them.
    failed: NodeSet,
    may_be_held: bool,
    refusal: Option<Arc<Refusal>>,
}

impl Delivery {
    pub(super) fn sent(&mut self, now: Instant, node: NodeSet) {
        (self.sent_at, self.needs_failover) = (Some(now), false);
        self.tried |= node;
        self.open |= node;
    }

    pub(super) fn replied(&mut self, node: NodeSet, reply: Reply, kind: Kind) {
        self.open &= !node;
        self.failed &= !node;
        let is_transient = match reply {
            Reply::Accepted => {
                self.accepted |= node;
                return;
            }
            Reply::Refused(refusal) => self.refusal.insert(refusal).is_transient,
            Reply::Unknown => {
                self.may_be_held = true;
                true
            }
        };
        self.needs_failover = true;
        // An entry that a node may hold is followed until it expires, whatever the others reply.
        if kind == Kind::Payloads || !(is_transient || self.may_be_held) {
            self.failed |= node;
        }
    }

    /// Whether all of these nodes have failed, so that no further attempt starts.
    pub(super) const fn is_exhausted(&self, all: NodeSet) -> bool {
        self.accepted == 0 && self.failed == all
    }

    /// Returns the verdict, if the replies so far establish one.
    pub(super) fn conclusion(&self, all: NodeSet, is_wait_over: bool) -> Option<Verdict> {
        if self.is_exhausted(all) && self.open == 0 {
            let refusal = self.refusal.clone().filter(|_| !self.may_be_held);
            return Some(refusal.map_or(Verdict::Unknown, Verdict::Refused));
        }
        (is_wait_over && self.accepted != 0).then_some(Verdict::Pending)
    }

    /// Returns the verdict for a request that ends now.
    pub(super) fn verdict_now(&self) -> Verdict {
        match self.verdict.clone() {
            Some(verdict) => verdict,
            None if self.tried == 0 => Verdict::NotSent,
            None if self.accepted != 0 || self.failed == 0 => Verdict::Pending,
            None => Verdict::Unknown,
        }
    }
}
