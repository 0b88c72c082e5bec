//! When a vertex has to leave so that the next proposal names it.
//!
//! A leader on busy processors pauses between its decisions. A vertex that is sealed with the COMMIT
//! then lies at the leader through the pause, and payloads that come meanwhile wait for one more
//! decision. So an author seals as late as the next proposal allows.
//!
//! The rule: no other member can delay a vertex beyond this node's own pace.

use super::{Engine, LONGEST_PACE, Now};
use cretoai_types::mutants::mutant;
use std::time::Duration;

/// Each decision changes the average by this part of the difference.
const WEIGHT: u32 = 4;

/// The times of the last proposals, as this node saw them.
#[derive(Debug, Default)]
pub(super) struct Rhythm {
    /// When this node proposed or prepared last.
    voted: Option<Duration>,
    /// The time between that vote and the one before.
    interval: Duration,
    /// The moving average of the time from such a vote to the decision.
    deciding: Duration,
}

impl Rhythm {
    /// This node proposed or prepared.
    pub(super) fn voted(&mut self, now: Duration) {
        self.interval = self.voted.map_or(Duration::ZERO, |before| now.saturating_sub(before));
        self.voted = Some(now);
    }

    /// The proposal that it voted for is decided.
    pub(super) fn decided(&mut self, now: Duration) {
        let Some(voted) = self.voted else { return };
        let took = now.saturating_sub(voted).min(LONGEST_PACE);
        self.deciding = self.deciding - self.deciding / WEIGHT + took / WEIGHT;
    }

    /// The last moment at which a follower's vertex is in time for the next proposal. The last
    /// proposal needed a write and a message to come here, and the vertex needs the same to reach
    /// the leader. A decision takes as long, with its two votes. A third more allows for the spread
    /// of these times, because a vertex that is late waits for a whole pace.
    fn last_moment(&self, pace: Duration) -> Option<Duration> {
        Some(self.voted? + pace.min(self.interval).saturating_sub(self.deciding * 4 / 3))
    }
}

impl Engine {
    /// The time between two proposals of this node.
    pub(super) fn pace(&self) -> Duration {
        self.timing.pace.max(self.process.pace)
    }

    /// When to seal for the next proposal, if that is after the COMMIT that this node casts now.
    pub(super) fn later_than_commit(&self, now: Now) -> Option<Duration> {
        let rhythm = &self.process.rhythm;
        let last = rhythm.last_moment(self.pace()).filter(|last| *last > now.at)?;
        // The leader's own vertex leaves with its proposal.
        let at = if self.leads() { rhythm.voted? + self.pace() } else { last };
        Some(at).filter(|_| !mutant!(SealedBeforePause))
    }
}
