//! When a vertex has to leave so that the next proposal names it.
//!
//! A leader on busy processors pauses between its decisions. A vertex sealed with the last vote
//! then lies at the leader through the pause, and payloads that come meanwhile wait for one more
//! decision. So an author seals as late as the next proposal allows. On busy processors it is often
//! a little late, and the leader waits for it.
//!
//! The rule: no other member can delay a follower's vertex beyond the follower's own pace. None can
//! delay a proposal, and the leader's vertex with it, by more than the leader was slowed down.

use crate::engine::{Engine, LONGEST_PACE, Now};
use cretoai_types::{CheckedVertex, NodeId, mutants::mutant};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Each decision changes the average by this part of the difference.
const WEIGHT: u32 = 4;
/// A lane that had so many payloads in a decision is busy: it almost surely has some for the next.
const BUSY: usize = 8;

/// The times of the last proposals, as this node saw them.
#[derive(Debug, Default)]
pub(in crate::engine) struct Rhythm {
    /// When this node proposed or prepared last.
    voted: Option<Duration>,
    /// The time between that vote and the one before.
    interval: Duration,
    /// The moving average of the time from such a vote to the decision.
    deciding: Duration,
    /// The payloads of each lane in the last decision.
    payloads: BTreeMap<NodeId, usize>,
}

impl Rhythm {
    /// This node proposed or prepared.
    pub(in crate::engine) fn voted(&mut self, now: Duration) {
        self.interval = self.voted.map_or(Duration::ZERO, |before| now.saturating_sub(before));
        self.voted = Some(now);
    }

    /// The proposal that it voted for is decided. A fast decision lacks the second round of votes,
    /// so the first one, which ended at `prepared`, counts twice.
    pub(in crate::engine) fn decided(&mut self, now: Duration, prepared: Option<Duration>) {
        let Some(voted) = self.voted else { return };
        let second_round = prepared.map_or(Duration::ZERO, |at| at.saturating_sub(voted));
        let took = (now.saturating_sub(voted) + second_round).min(LONGEST_PACE);
        self.deciding = self.deciding - self.deciding / WEIGHT + took / WEIGHT;
    }

    /// A decision ordered these vertices.
    pub(in crate::engine) fn ordered(&mut self, vertices: &[Arc<CheckedVertex>]) {
        self.payloads.clear();
        for vertex in vertices {
            *self.payloads.entry(vertex.header().author).or_default() +=
                vertex.vertex().payloads.len();
        }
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
    pub(in crate::engine) fn pace(&self) -> Duration {
        self.timing.pace.max(self.process.pace)
    }

    /// The time by which busy processors lengthen the pace.
    pub(in crate::engine) fn slowed_by(&self) -> Duration {
        self.process.pace.saturating_sub(self.timing.pace)
    }

    /// The earliest time of this node's next proposal. A vertex that misses it waits for a whole
    /// decision, so a busy lane gets more time where processors are busy.
    pub(in crate::engine) fn next_proposal(&self, now: Now) -> Duration {
        let is_late = |(author, payloads): (&NodeId, &usize)| {
            *payloads >= BUSY
                && Some(*author) != self.own_id()
                && self.lane_of(*author).is_some_and(|(_, lane)| lane.undecided() == 0)
        };
        let waits = self.process.rhythm.payloads.iter().any(is_late) && !mutant!(LateLaneLeftOut);
        let grace = if waits { self.slowed_by() } else { Duration::ZERO };
        let paced = self.process.last_proposed.map_or(now.at, |last| last + self.pace() + grace);
        paced.max(self.budget_allows())
    }

    /// Whether this node seals only with its proposals. It leads on busy processors, and each of
    /// its proposals names the vertex that leaves with it.
    pub(in crate::engine) fn seals_with_proposal(&self, now: Now) -> bool {
        self.leads()
            // A thread waits a little even on free processors.
            && self.slowed_by() > self.timing.pace / 2
            && self.own_id().is_some_and(|own| self.names_ahead(now, own))
            && !mutant!(LeaderSealsTwice)
    }

    /// When to seal for the next proposal, if that is after this node's last vote, cast now.
    pub(in crate::engine) fn later_than_vote(&self, now: Now) -> Option<Duration> {
        let rhythm = &self.process.rhythm;
        let last = rhythm.last_moment(self.pace())?;
        // The leader's own vertex leaves with its proposal.
        let at = if self.leads() { rhythm.voted? + self.pace() } else { last };
        let is_later = last > now.at || self.seals_with_proposal(now);
        (is_later && !mutant!(SealedBeforePause)).then_some(at)
    }
}
