//! How fast a lane may grow on this node.
//!
//! A vertex costs its receivers hashing, memory and disk, whatever is in it. An author that seals
//! thousands of tiny payloads a hundred times a second would take all of that from the others. Each
//! node therefore takes a bounded number of payloads and bytes a second of every other lane, and
//! neither stores nor acknowledges what goes beyond it until there is room again.
//!
//! The rule: the bound is local, so it never applies to what a proposal or a decision names. What
//! all must agree on does not depend on how fast it came here.
//!
//! Only what extended a lane counts against the lane's rate. Copies, forks, and vertices that came
//! before their parents count against the member that sent them, even in an answer. An author could
//! otherwise use up the lane's rate on one node with vertices that are of no use. That node would
//! then lack what all others hold, and be blamed for it while it leads. While the lane's own rate
//! is used up, nothing of that lane is taken: what comes after a refused vertex no longer extends
//! the lane.
//!
//! An author can still use up the rate on a leader alone, because the others take for nothing what
//! the leader names. So a leader that lacks a part of a lane has the time in which the lane may
//! grow by that part (`election`).

use super::lane::Lane;
use crate::engine::{Engine, Limits, Now};
use cretoai_types::{CheckedVertex, Height, Tip, VertexHeader, mutants::rule};
use std::{sync::Arc, time::Duration};

/// A lane saves up the rate that it did not use, for so long. That is more than an author can seal
/// while it is cut off: 32 vertices of 2,048 payloads are 65,536, and two seconds are 80,000.
const SAVED: Duration = Duration::from_secs(2);

/// The use that was made lately of the rates of one member.
#[derive(Debug, Default)]
pub(in crate::engine) struct Intake {
    /// By vertices that extended the member's lane, whoever sent them.
    lane: Used,
    /// By vertices that the member sent and that extended no lane.
    aside: Used,
}

impl Intake {
    /// Whether the lane had no room for more at this time, by all that it has taken until now.
    pub(in crate::engine) fn was_full(&self, at: Duration) -> bool {
        !self.lane.has_room(at, Duration::ZERO)
    }
}

/// The use that was made of a rate, as the time after which it is made good.
#[derive(Debug, Default)]
struct Used {
    even: Duration,
}

impl Used {
    /// Whether the next vertex is taken, if `more` is to be taken before it. It may overdraw what
    /// was saved up.
    fn has_room(&self, now: Duration, more: Duration) -> bool {
        self.even.max(now) + more <= now + SAVED
    }

    fn take(&mut self, now: Duration, time: Duration) {
        self.even = self.even.max(now) + time;
    }
}

/// A rate as a divisor.
fn rate_of(rate: u64) -> u32 {
    u32::try_from(rate).unwrap_or(u32::MAX).max(1)
}

/// The time in which a lane may grow by a vertex.
fn time_of(vertex: &CheckedVertex, limits: &Limits) -> Duration {
    let time = |amount: usize, rate: u64| Duration::from_secs(amount as u64) / rate_of(rate);
    let payloads = time(vertex.vertex().payloads.len(), limits.lane_payloads);
    payloads.max(time(vertex.weight(), limits.lane_bytes))
}

impl Engine {
    /// The time in which a lane may grow by these vertices.
    pub(in crate::engine) fn time_to_take<'a>(
        &self,
        vertices: impl Iterator<Item = &'a Arc<CheckedVertex>>,
    ) -> Duration {
        vertices.map(|vertex| time_of(vertex, &self.config.limits)).sum()
    }

    /// Whether a lane may grow now.
    pub(in crate::engine) fn may_grow(&self, now: Now, position: usize) -> bool {
        let intake = self.peers.members.get(position).map(|peer| &peer.intake);
        rule!(LaneRateIgnored, intake.is_none_or(|intake| !intake.was_full(now.at)))
    }

    /// Whether this node takes a vertex of a lane now that no cut names.
    pub(in crate::engine) fn has_room_for(
        &self,
        now: Now,
        position: usize,
        lane: &Lane,
        sender: usize,
        header: &VertexHeader,
    ) -> bool {
        let parent = Tip { height: Height(header.height.0.saturating_sub(1)), id: header.parent };
        if rule!(LaneRateShared, lane.tip() == parent) {
            return self.may_grow(now, position);
        }
        // Vertices that wait for their parents may all extend the lane at once.
        let waiting = self.time_to_take(lane.waiting());
        let intake = |member: usize| self.peers.members.get(member).map(|peer| &peer.intake);
        let has_room = intake(position).is_none_or(|of| of.lane.has_room(now.at, waiting))
            && intake(sender).is_none_or(|of| of.aside.has_room(now.at, Duration::ZERO));
        rule!(LaneRateIgnored, has_room)
    }

    /// Whether a proposal or a decision names this height of a lane, or one above it.
    pub(in crate::engine) fn is_named(&self, position: usize, height: Height) -> bool {
        let mut named = self.named_tips().filter_map(|(cut, _)| cut.get(position));
        named.any(|tip| tip.height >= height)
    }

    /// Counts a vertex of another member's lane, with all that it added to the lane. What a cut
    /// names does not count.
    pub(in crate::engine) fn took_in(
        &mut self,
        now: Now,
        position: usize,
        sender: usize,
        vertex: &Arc<CheckedVertex>,
        added: &[Arc<CheckedVertex>],
    ) {
        let taken = if added.is_empty() { std::slice::from_ref(vertex) } else { added };
        let counts =
            |vertex: &&Arc<CheckedVertex>| !self.is_named(position, vertex.header().height);
        let time = self.time_to_take(taken.iter().filter(counts));
        let extends = rule!(LaneRateShared, !added.is_empty());
        let payer = if extends { position } else { sender };
        if let Some(peer) = self.peers.members.get_mut(payer) {
            let Intake { lane, aside } = &mut peer.intake;
            let used = if extends { lane } else { aside };
            used.take(now.at, time);
        }
    }
}
