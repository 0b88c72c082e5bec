//! Fetching a lane from the leader when its author reaches no one else.
//!
//! The author may be Byzantine, or correct and partially partitioned. Either way the lane has to
//! cross the leader's uplink, which carries the proposals and votes too. So followers pull it in
//! the background, and the leader names it once they have acknowledged it.
//!
//! Invariant: a follower has at most one vertex of a lane in flight from the leader, no vote waits
//! for it, and its transfer takes at most an eighth of the time.

use crate::{
    engine::{Engine, Now, Recipient, Timing},
    message::Message,
};
use cretoai_types::{Height, NodeId, mutants::mutant};
use std::time::Duration;

/// The pause after a response, in multiples of the time that it took beyond a round trip.
const PAUSE: u32 = 7;
/// A request that did not extend the lane is repeated after this many times the patience.
const TIMEOUT: u32 = 20;

/// This node's requests to the leader for one lane.
#[derive(Debug, Default)]
pub(in crate::engine) struct Relay {
    /// A height that the leader acknowledged and this node lacks, and since when.
    lacks: Option<(Height, Duration)>,
    last: Option<Request>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    leader: NodeId,
    height: Height,
    at: Duration,
    /// The time until the response. `None` while the request is in flight.
    took: Option<Duration>,
}

impl Relay {
    /// Whether to request the vertex above `held` now, from a leader that holds up to `offered`.
    fn request(
        &mut self,
        now: Duration,
        leader: NodeId,
        (held, offered): (Height, Height),
        timing: &Timing,
    ) -> bool {
        let (patience, round_trip) = (timing.patience, timing.deciding / 2);
        let known = self.lacks.filter(|(height, _)| *height > held);
        self.lacks = (offered > held).then(|| known.unwrap_or((offered, now)));
        // The author's own copy is usually on its way.
        let is_late = self.lacks.is_some_and(|(_, since)| now.saturating_sub(since) >= patience);
        let is_due = self.last.filter(|last| last.leader == leader).is_none_or(|last| {
            let took = last.took.filter(|_| held >= last.height);
            let paced = took.map(|took| took + took.saturating_sub(round_trip) * PAUSE);
            now.saturating_sub(last.at) >= paced.unwrap_or(patience * TIMEOUT)
        });
        if is_late && is_due {
            self.last = Some(Request { leader, height: held.next(), at: now, took: None });
        }
        is_late && is_due
    }

    /// Whether a fetched vertex is the response to the request in flight.
    pub(super) fn responded(&mut self, now: Duration, from: NodeId, height: Height) -> bool {
        let matches = |last: &&mut Request| {
            last.took.is_none() && (last.leader, last.height) == (from, height)
        };
        let Some(last) = self.last.as_mut().filter(matches) else { return false };
        last.took = Some(now.saturating_sub(last.at));
        true
    }
}

impl Engine {
    /// Whether the leader is neither this node nor the lane's author, and may have to relay it.
    /// With f = 0 no decision does without the author's link to this node.
    fn may_relay(&self, author: NodeId) -> bool {
        let leader = self.leader();
        self.quorum().f > 0
            && author != leader
            && self.own_id().is_some_and(|own| own != leader && own != author)
    }

    /// The height up to which a lane can be fetched without the leader: f members besides the
    /// leader and the author acknowledge it, so one of them is correct if the author is not. `None`
    /// if there is no such limit.
    pub(super) fn held_by_followers(&self, author: NodeId, position: usize) -> Option<Height> {
        if !self.may_relay(author) || mutant!(RelayUnpaced) {
            return None;
        }
        let excluded = [Some(author), Some(self.leader()), self.own_id()];
        let members = self.epoch.validators.ids().zip(&self.peers.members);
        let mut heights: Vec<Height> = members
            .filter(|(id, _)| !excluded.contains(&Some(*id)))
            .filter_map(|(_, peer)| Some(peer.acknowledged.get(position)?.height))
            .collect();
        heights.sort_unstable_by(|a, b| b.cmp(a));
        heights.get(self.quorum().f - 1).copied()
    }

    /// Requests the next vertex of a lane from the leader, if that is due.
    pub(super) fn request_relay(&mut self, now: Now, author: NodeId) {
        let Some((position, lane)) = self.lane_of(author) else { return };
        let (leader, above) = (self.leader(), lane.tip().height);
        let offered = self.peer(leader).and_then(|leader| leader.acknowledged.get(position));
        let Some(offered) = offered.map(|tip| tip.height) else { return };
        let has_room = self.may_grow(now, position) && !lane.is_half_full(self.config.limits.lane);
        if has_room
            && self.may_relay(author)
            && !mutant!(RelayOff)
            && let Some(peer) = self.peers.members.get_mut(position)
            && peer.relay.request(now.at, leader, (above, offered), &self.timing)
        {
            let request = Message::FetchLane { author, above, up_to: above.next() };
            self.send(Recipient::One(leader), request);
        }
    }

    /// Whether this node has lately had to request the lane from the leader.
    pub(super) fn is_relayed(&self, now: Now, position: usize) -> bool {
        let last = self.peers.members.get(position).and_then(|peer| peer.relay.last);
        last.is_some_and(|last| now.at.saturating_sub(last.at) < self.timing.patience * TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId(0);

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn request(relay: &mut Relay, now: u64, held: u64) -> bool {
        relay.request(ms(now), LEADER, (Height(held), Height(9)), &Timing::default())
    }

    #[test]
    fn requests_are_spaced_by_eight_times_the_response_time() {
        let mut relay = Relay::default();
        assert!(!request(&mut relay, 0, 0));
        assert!(request(&mut relay, 100, 0));
        assert!(!request(&mut relay, 199, 1), "the lane grew, but the response is in flight");
        assert!(relay.responded(ms(200), LEADER, Height(1)));
        assert!(!request(&mut relay, 899, 1));
        assert!(request(&mut relay, 900, 1));
    }

    #[test]
    fn useless_responses_cost_one_verification_per_timeout() {
        let (mut relay, mut verified) = (Relay::default(), 0);
        for now in 0..10_000 {
            request(&mut relay, now, 0);
            assert!(!relay.responded(ms(now), NodeId(2), Height(1)));
            verified += (0..5).filter(|_| relay.responded(ms(now), LEADER, Height(1))).count();
        }
        assert_eq!(verified, 5);
    }
}
