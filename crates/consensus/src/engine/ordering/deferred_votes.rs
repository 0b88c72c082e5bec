//! Fewer copies of each vote while the decision budget binds.
//!
//! A member needs q votes of a phase, and gets n. While decisions wait for the budget anyway, a
//! voter serves only its successors in a ring, which gives each member exactly q. The other copies
//! follow after a delay, unless their recipient has reported the decision by then.
//!
//! To the protocol this is a slow link. A member that withholds its votes costs that delay twice.

use crate::{
    engine::{Engine, Now, Recipient, peer::Peer},
    message::Message,
};
use cretoai_types::{NodeId, Phase, Vote, mutants::mutant};
use std::time::Duration;

/// The time that a decision gets for its fsyncs and for processing, at least and at most.
const LEAST_MARGIN: Duration = Duration::from_millis(10);
const MOST_MARGIN: Duration = Duration::from_millis(40);

#[derive(Debug)]
pub(in crate::engine) struct DeferredVote {
    to: NodeId,
    vote: Vote,
    due: Duration,
}

impl Engine {
    /// Sends this node's new PREPARE or COMMIT to all members, to some of them perhaps later.
    pub(super) fn broadcast_vote(&mut self, now: Now, vote: Vote) {
        let Some(delay) = self.vote_delay(now) else {
            return self.send(Recipient::All, Message::Vote(vote));
        };
        let (own, needed) = (vote.ballot.voter, self.needs_vote(&vote));
        let others: Vec<NodeId> = self.epoch.validators.ids().filter(|id| *id != own).collect();
        for to in others {
            let vote = vote.clone();
            if needed.contains(&to) {
                self.send(Recipient::One(to), Message::Vote(vote));
            } else {
                self.view.deferred_votes.push(DeferredVote { to, vote, due: now.at + delay });
            }
        }
    }

    /// How long surplus copies wait. They do not if a member lags, or if the delay would be a large
    /// part of the interval.
    fn vote_delay(&self, now: Now) -> Option<Duration> {
        let interval = self.throttled_to(now)?;
        let margin = (interval / 3).clamp(LEAST_MARGIN, MOST_MARGIN);
        let delay = 2 * self.process.budget.round_trip + margin;
        let keeps_up = |peer: &Peer| {
            peer.status.as_ref().is_some_and(|(status, _)| {
                status.signs
                    && (status.view, status.executed) == (self.view.number, self.executed())
            })
        };
        (2 * delay <= interval && self.others().all(keeps_up)).then_some(delay)
    }

    /// The members that depend on this vote for their quorum.
    fn needs_vote(&self, vote: &Vote) -> Vec<NodeId> {
        let (own, leader, q) = (vote.ballot.voter, self.leader(), self.quorum().q);
        let is_commit = vote.ballot.phase == Phase::Commit;
        let ring: Vec<NodeId> =
            self.epoch.validators.ids().filter(|id| is_commit || *id != leader).collect();
        let position = ring.iter().position(|id| *id == own).unwrap_or_default();
        // Each member has its own vote, and a follower also has the PRE-PREPARE.
        let successors = q.saturating_sub(if is_commit { 1 } else { 2 });
        let successors = ring.iter().cycle().skip(position + 1).take(successors).copied();
        successors.chain((!is_commit && position + 1 < q).then_some(leader)).collect()
    }

    /// Sends the deferred votes that are due, and drops those that are no longer needed.
    pub(in crate::engine) fn send_deferred_votes(&mut self, now: Now) {
        for deferred in std::mem::take(&mut self.view.deferred_votes) {
            let executed = self.peer_status(deferred.to).map(|(status, _)| status.executed);
            if executed >= Some(deferred.vote.ballot.sequence) || mutant!(DeferredVotesLost) {
                continue;
            }
            if deferred.due <= now.at {
                self.send(Recipient::One(deferred.to), Message::Vote(deferred.vote));
            } else {
                self.view.deferred_votes.push(deferred);
            }
        }
    }

    pub(in crate::engine) fn deferred_votes_due(&self) -> Option<Duration> {
        self.view.deferred_votes.iter().map(|deferred| deferred.due).min()
    }
}
