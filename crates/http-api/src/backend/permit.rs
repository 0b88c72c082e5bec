//! The admission of an intake request by a backend that has a queue.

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
    /// The number of its entries.
    pub entries: usize,
    /// Their approximate size in all.
    pub bytes: usize,
    /// The bytes of memory that the request holds while it waits.
    pub memory: usize,
    /// Whether an earlier attempt has stored a part of the request.
    pub is_resumed: bool,
    /// Whether its caller has named it. Its retry then submits the same ids, so nobody needs an
    /// outcome that comes after the request has ended.
    pub is_idempotent: bool,
    /// How long the request may wait to be admitted.
    pub timeout: Duration,
}

/// The right of an admitted request to submit all its windows. Dropping it ends the request.
pub trait Permit: Send + Sync {
    /// Submits one window, whose payloads have the same validity. They may wait for up to `linger`
    /// to share a decision with others.
    fn submit(&self, payloads: Vec<Payload>, linger: Duration) -> Submission;
}
