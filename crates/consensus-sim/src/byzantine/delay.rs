//! Attacks with nothing but true messages: too late, too slowly, or to too few.

use super::{Attacker, Situation, Strategy};
use cretoai_consensus::Message;
use cretoai_types::{NodeId, Proposal, View};

/// The pause between two vertices of a trickling lane, microseconds.
const TRICKLE: u64 = 20_000;
/// A message that would be delayed for longer is not sent at all.
const LONGEST: u64 = 2_000_000;
/// How late a slow leader proposes. What a quorum holds may have to wait for two proposals, and both
/// come within T0.
const SLOW: u64 = 100_000;

impl Attacker {
    /// How many microseconds later a message leaves, or that it does not.
    pub(super) fn delay(
        &mut self,
        situation: &Situation<'_>,
        to: NodeId,
        message: &Message,
    ) -> Option<u64> {
        match message {
            Message::Vertex(vertex) | Message::Fetched(vertex)
                if self.does(Strategy::Trickle)
                    && vertex.header.author == self.own
                    && self.is_starved(situation, to) =>
            {
                let next = self.trickles.entry(to).or_default();
                *next = situation.now.max(*next + TRICKLE);
                let late = *next - situation.now;
                if late > LONGEST {
                    *next -= TRICKLE;
                    return None;
                }
                Some(late)
            }
            Message::PrePrepare { .. } if self.does(Strategy::SlowLeader) => Some(SLOW),
            _ => Some(0),
        }
    }

    /// Whether a follower is denied a message, so that it depends on the leader for this lane.
    pub(super) fn bypasses(
        &self,
        situation: &Situation<'_>,
        to: NodeId,
        message: &Message,
    ) -> bool {
        let is_needed = match message {
            Message::Vertex(vertex) | Message::Fetched(vertex) => vertex.header.author == self.own,
            Message::Vote(_) => true,
            // Its engine seals nothing before a quorum has responded to this.
            Message::Recall => return false,
            _ => false,
        };
        (self.does(Strategy::AllToLeader) || (self.does(Strategy::LaneToLeader) && is_needed))
            && ![to, self.own].contains(&situation.leader())
    }

    /// Whether this member is starved: the leader, which then lacks the data for its proposal, and
    /// one more.
    fn is_starved(&self, situation: &Situation<'_>, to: NodeId) -> bool {
        to == situation.leader() || self.other_face.first() == Some(&to)
    }

    /// Replaces the time in the attacker's proposal by an older one.
    pub(super) fn freeze(&mut self, situation: &Situation<'_>, proposal: &mut Proposal) {
        let place = (situation.view, proposal.sequence);
        let frozen = self
            .frozen
            .filter(|(view, sequence, _)| (*view, *sequence) == place)
            .map_or(situation.chain_ms, |(.., time_ms)| time_ms);
        self.frozen = Some((place.0, place.1, frozen));
        proposal.time_ms = frozen;
    }

    /// While the attacker leads, it sends two members nothing but heartbeats, and tells one of them
    /// that it leaves.
    pub(super) fn exiles(
        &self,
        situation: &Situation<'_>,
        to: NodeId,
        message: Message,
    ) -> Option<Message> {
        if !self.does(Strategy::Exile) || situation.leader() != self.own {
            return Some(message);
        }
        let mut others = situation.validators.ids().filter(|id| *id != self.own);
        let victims = (others.next(), others.next());
        match message {
            Message::Status(mut status) if victims.0 == Some(to) => {
                status.want = View(status.view.0 + 1);
                Some(Message::Status(status))
            }
            Message::Status(_) => Some(message),
            _ if victims.0 == Some(to) || victims.1 == Some(to) => None,
            other => Some(other),
        }
    }
}
