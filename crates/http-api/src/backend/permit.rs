//! Admission control for the intake, the routes that take events from log shippers.
//!
//! Each event becomes an *entry*, which is submitted to the ledger as a *payload*. A request states
//! its [`Demand`] to a backend that has a queue, and waits for a [`Permit`]. With that it submits
//! its payloads in bounded groups, called *windows*.
//!
//! Only a gateway, the proxy in front of the ledger's nodes, has such a queue. At a node, the
//! intake builds a permit of its own, which submits at once. A request is admitted as a whole, so
//! it asks only once for all its windows.

use crate::backend::submission::Submission;
use cretoai_types::{Hash, Payload, Topic};
use std::{sync::Arc, time::Duration};

/// The most payloads that an intake request submits at a time.
pub const WINDOW_PAYLOADS: usize = 1_024;
/// A window also ends with the payload that brings it to this many bytes.
pub const WINDOW_BYTES: usize = 2 << 20;

/// All that an intake request still has to submit.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The authenticated caller. Senders get equal shares.
    pub sender: Arc<str>,
    /// The topic of a client's entries.
    pub topic: Option<Topic>,
    /// A hash that each retry of the request has too.
    pub fingerprint: Hash,
    /// The number of entries to submit.
    pub entries: usize,
    /// The approximate total size of those entries.
    pub bytes: usize,
    /// The bytes of memory that the request holds while it waits.
    pub memory: usize,
    /// Whether an earlier attempt has stored a part of the request.
    pub is_resumed: bool,
    /// Whether the caller sent an idempotency key and an expiry time. A retry then submits the same
    /// payload ids, which the ledger stores only once, so nobody needs to learn whether a payload
    /// was stored after the request has ended.
    pub is_idempotent: bool,
    /// How long the request may wait to be admitted.
    pub timeout: Duration,
}

/// Lets an admitted request submit all its windows. Dropping the permit ends the request.
pub trait Permit: Send + Sync {
    /// Submits one window, whose payloads all expire at the same time. They may wait for up to
    /// `linger` to share a round of consensus with others. The result is the handle on which the
    /// request waits until they are stored.
    fn submit(&self, payloads: Vec<Payload>, linger: Duration) -> Submission;
}
