//! Rules that are broken on purpose, where a breakage takes more than leaving out one condition.
//!
//! The simulator must notice each breakage. In a build without the feature `mutants` every function
//! here returns its argument, and the compiler removes the call. The engine calls these functions
//! at the place of the rule, so that the rule itself can be read without them.

use super::{Engine, Now, OwnKey, Recovered, Write, lanes::lane::Lane};
use crate::message::NewView;
use cretoai_types::{
    Ballot, CheckedVertex, Choice, FaultModel, Hash, Item, Link, NodeId, PROTOCOL_4, Quorum,
    TaggedHasher, Vertex, View, mutants::mutant,
};
use std::time::Duration;

pub(super) fn quorum(quorum: Quorum) -> Quorum {
    let mut broken = quorum;
    if mutant!(QuorumOffByOne) {
        broken.q -= 1;
    }
    if mutant!(WeakQuorumTooSmall) {
        broken.w = broken.f + 1;
    }
    if mutant!(WeakQuorumOfFaulty) {
        broken.w = broken.f;
    }
    if mutant!(AbsentAreFaulty) {
        broken.q = broken.n - broken.f;
    }
    if mutant!(QuorumBeforeRaise) {
        broken = Quorum::of_protocol(broken.n, FaultModel::Byzantine, PROTOCOL_4);
    }
    broken
}

/// `SkipsOnlyFaulty`.
pub(super) fn most_skipped(most: usize, quorum: Quorum) -> usize {
    if mutant!(SkipsOnlyFaulty) { quorum.f } else { most }
}

/// `AbsentProveProgress`.
pub(super) fn members_ahead(needed: usize, quorum: Quorum) -> usize {
    if mutant!(AbsentProveProgress) { quorum.w } else { needed }
}

/// `FollowsOnlyAvailable`.
pub(super) fn members_followed(needed: usize, quorum: Quorum) -> usize {
    if mutant!(FollowsOnlyAvailable) { quorum.includes_available() } else { needed }
}

/// `CheckpointOffByOne`.
pub(super) fn checkpoint_quorum(q: usize) -> usize {
    if mutant!(CheckpointOffByOne) { q - 1 } else { q }
}

/// `ShareIgnored`.
pub(super) fn payload_share(share: u64) -> u64 {
    if mutant!(ShareIgnored) { u64::MAX } else { share }
}

/// `AheadUnbounded`.
pub(super) fn unacknowledged(most: u64) -> u64 {
    if mutant!(AheadUnbounded) { u64::MAX } else { most }
}

/// `RoundTripIgnored`.
pub(super) fn round_trip(time: Duration) -> Duration {
    if mutant!(RoundTripIgnored) { Duration::ZERO } else { time }
}

/// `WantForever`: a reason that no longer holds still counts.
pub(super) fn want(want: View, before: View) -> View {
    if mutant!(WantForever) { want.max(before) } else { want }
}

/// `LaneRateBlamed`.
pub(super) fn time_to_take(time: Duration) -> Duration {
    if mutant!(LaneRateBlamed) { Duration::ZERO } else { time }
}

/// `CopiesFillLink`.
pub(super) fn time_on_a_slow_link(time: Duration) -> Duration {
    if mutant!(CopiesFillLink) { Duration::ZERO } else { time }
}

/// `ViewInRecord`.
pub(super) fn chain_hash(chain_hash: Hash, view: View) -> Hash {
    if mutant!(ViewInRecord) {
        TaggedHasher::new("mutant").with(&chain_hash).with(&view).finish()
    } else {
        chain_hash
    }
}

/// `LearnerVotes`: a node that is no longer a member keeps voting with its old key.
pub(super) fn own_key(own: Option<OwnKey>, old: Option<&OwnKey>) -> Option<OwnKey> {
    own.or_else(|| old.filter(|_| mutant!(LearnerVotes)).cloned())
}

/// `VotesLostOnRestart` and `LockLostOnRestart`.
pub(super) fn recovered(mut recovered: Recovered) -> Recovered {
    if mutant!(VotesLostOnRestart) {
        recovered.proposal = None;
        recovered.votes.clear();
    }
    if mutant!(LockLostOnRestart) {
        recovered.prepared = None;
    }
    recovered
}

/// `ViewNotDurable` and `NewViewNotStored`.
pub(super) fn forgets(write: &Write) -> bool {
    (mutant!(ViewNotDurable) && matches!(write, Write::ViewChange(_)))
        || (mutant!(NewViewNotStored) && matches!(write, Write::NewView(_)))
}

/// `VoteBeforeDurable`: a vote leaves before the fsync that covers the vote and the data that it
/// names.
pub(super) fn needs_no_sync(write: &Write) -> bool {
    mutant!(VoteBeforeDurable) && matches!(write, Write::Vote { .. } | Write::Mark(_))
}

/// `NewViewNotRecomputed`: the node believes the leader's claimed choice.
pub(super) fn claimed_choice(new_view: &NewView) -> Option<Choice> {
    let claimed = new_view.prepared.as_ref().map(|p| (p.certificate.view, p.certificate.digest));
    new_view
        .choice()
        .filter(|_| mutant!(NewViewNotRecomputed))
        .map(|choice| Choice { prepared: claimed, ..choice })
}

/// `ForkAcknowledged`: the second vertex of a slot replaces the first.
pub(super) fn acknowledge_fork(lane: &mut Lane, second: &CheckedVertex) {
    if mutant!(ForkAcknowledged) {
        lane.want(second.tip());
    }
}

impl Engine {
    /// `LeaderFromLocalBans`: a member that this node accuses does not lead.
    pub(super) fn leader_or_another(&self, leader: NodeId) -> NodeId {
        let accuses = |item: &Item| {
            matches!(item, Item::Evidence(evidence)
                if evidence.offence().is_some_and(|offence| offence.accused == leader))
        };
        if mutant!(LeaderFromLocalBans) && self.pool.items.iter().any(accuses) {
            self.epoch.validators.leader(self.view.number.next())
        } else {
            leader
        }
    }

    /// `TimeGoesBack` and `TimeStandsStill`: a leader with a bad clock proposes this time.
    pub(super) fn time_or_another(&self, now: Now, time_ms: u64) -> u64 {
        let state = &self.chain.state;
        if mutant!(TimeGoesBack) {
            now.wall_ms.saturating_sub(state.sequence.0 % 3 * 5_000)
        } else if mutant!(TimeStandsStill) {
            state.time_ms.max(now.wall_ms)
        } else {
            time_ms
        }
    }

    /// `StaleViewAccepted`: a proposal of an older view brings that view back.
    pub(super) fn return_to_view_of(&mut self, ballot: &Ballot) {
        if mutant!(StaleViewAccepted)
            && ballot.view < self.view.number
            && !self.view.active
            && ballot.epoch == self.epoch.validators.epoch
        {
            self.view.number = ballot.view;
            self.view.active = true;
            self.view.choice = None;
        }
    }

    /// `LinksRequired` and `ItemsJudgedOnArrival`: a vertex is refused before its links are held,
    /// or for an item that looks bad to this node now.
    pub(super) fn finds_fault_with(&self, vertex: &Vertex) -> bool {
        let held = |link: &Link| {
            self.lane_of(link.author).is_some_and(|(_, lane)| {
                link.tip.height <= lane.decided().height || lane.holds(link.tip)
            })
        };
        let is_good = |item: &Item| match item {
            Item::Evidence(evidence) => {
                self.chain.state.could_count(&self.epoch.validators, evidence).is_some()
            }
            Item::Reconfig(order) => self
                .chain
                .state
                .judge_reconfig(
                    order,
                    self.config.chain_id,
                    &self.epoch.validators,
                    self.chain.state.time_ms,
                    &*self.config.verifier,
                )
                .is_ok(),
        };
        (mutant!(LinksRequired) && !vertex.header.links.iter().all(held))
            || (mutant!(ItemsJudgedOnArrival) && !vertex.items.iter().all(is_good))
    }
}
