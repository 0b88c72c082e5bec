//! Decides whether new entries may be submitted.
//!
//! An entry that is sent during an outage may execute after its request has failed, and a retry at
//! another gateway would then store it again. So nothing new is sent while the nodes report no
//! quorum, or while sent entries are overdue. Such copies are thus limited to the requests of an
//! outage's first moments, however long it lasts.
//!
//! Only the chain's time proves that an overdue entry has expired, and that time stands still while
//! nothing is written. A node that gets an expired payload makes a decision to find out, so the
//! relay sends one as a probe, and reopens without any write.

use std::time::Duration;
use tokio::time::Instant;

/// Entries are overdue after this time, unless other payloads were ordered meanwhile. It leaves
/// room for a retry at a second node.
pub(super) const OVERDUE: Duration = Duration::from_millis(1_500);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Outage {
    /// Whether a weak quorum of the nodes reports that it follows a quorum.
    pub(super) has_quorum: bool,
    /// When the oldest entries without an outcome were sent.
    pub(super) oldest_sent: Option<Instant>,
    /// When a payload of this gateway was last ordered.
    pub(super) last_progress: Option<Instant>,
    last_probe: Option<Instant>,
    probes: usize,
}

impl Outage {
    /// Whether new entries have to wait.
    pub(super) fn is_ongoing(&self, now: Instant) -> bool {
        let is_overdue = |at: Instant| now - at >= OVERDUE;
        self.last_progress.is_none_or(is_overdue)
            && (!self.has_quorum || self.oldest_sent.is_some_and(is_overdue))
    }

    /// Returns the number of the next probe, if one is due.
    pub(super) fn next_probe(&mut self, now: Instant) -> Option<usize> {
        if !self.has_quorum || self.last_probe.is_some_and(|at| now - at < PROBE_INTERVAL) {
            return None;
        }
        (self.last_probe, self.probes) = (Some(now), self.probes + 1);
        Some(self.probes)
    }
}
