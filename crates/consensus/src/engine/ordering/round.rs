//! The votes of one sequence in one view, as one node sees them: at most one for each member and
//! phase.

use crate::engine::Now;
use cretoai_types::{
    Certificate, Epoch, Hash, NodeId, Phase, Proposal, Sequence, Signature, View, Vote,
    mutants::mutant,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A proposal that its leader signed.
#[derive(Clone, Debug)]
pub(in crate::engine) struct Proposed {
    pub(in crate::engine) proposal: Proposal,
    pub(in crate::engine) digest: Hash,
    pub(in crate::engine) vote: Vote,
    /// This node's clocks when the proposal arrived.
    pub(in crate::engine) arrived: Now,
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Round {
    pub(in crate::engine) proposed: Option<Proposed>,
    /// The votes for PREPARE. PRE-PREPARE counts as the leader's PREPARE.
    prepares: BTreeMap<NodeId, (Hash, Signature)>,
    commits: BTreeMap<NodeId, (Hash, Signature)>,
    /// This node's own votes, oldest first.
    pub(in crate::engine) own: Vec<Vote>,
    /// When this node had prepared and held a quorum's PREPAREs, and when it voted COMMIT.
    pub(in crate::engine) quorum_at: Option<Duration>,
    pub(in crate::engine) committed_at: Option<Duration>,
    /// A verified fast certificate that a peer sent.
    pub(in crate::engine) certified: Option<Certificate>,
    /// Whether the proposal was found to break a rule.
    pub(in crate::engine) refused: bool,
    /// Members that sent an invalid or a second conflicting vote of a phase. All their further
    /// votes of that phase are ignored, because every one of them would cost a verification.
    muted: BTreeSet<(NodeId, Phase)>,
    conflicted: BTreeSet<(NodeId, Phase)>,
}

/// The result of checking a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum VoteCheck {
    /// The vote is new.
    New,
    /// The vote is known, comes from a muted voter, or comes after enough equal ones.
    Needless,
    /// The voter has voted another digest in this phase.
    Conflicts,
}

impl Round {
    /// The digest that this node prepared (or proposed).
    pub(in crate::engine) fn prepared(&self) -> Option<Hash> {
        self.own.iter().find(|v| v.ballot.phase != Phase::Commit).map(|v| v.ballot.digest)
    }

    pub(in crate::engine) fn committed(&self) -> bool {
        self.own.iter().any(|v| v.ballot.phase == Phase::Commit)
    }

    /// Whether any member's COMMIT is here.
    pub(in crate::engine) fn has_commits(&self) -> bool {
        !self.commits.is_empty()
    }

    fn votes(&self, phase: Phase) -> &BTreeMap<NodeId, (Hash, Signature)> {
        if phase == Phase::Commit { &self.commits } else { &self.prepares }
    }

    fn count(&self, phase: Phase, digest: Hash) -> usize {
        self.votes(phase).values().filter(|(d, _)| *d == digest).count()
    }

    /// Checks a vote before its signature is verified.
    pub(in crate::engine) fn check(
        &self,
        phase: Phase,
        voter: NodeId,
        digest: Hash,
        quorum: usize,
    ) -> VoteCheck {
        if self.is_muted(voter, phase) {
            return VoteCheck::Needless;
        }
        match self.votes(phase).get(&voter) {
            Some((known, _)) if *known == digest => VoteCheck::Needless,
            Some(_) => VoteCheck::Conflicts,
            None if self.count(phase, digest) >= quorum => VoteCheck::Needless,
            None => VoteCheck::New,
        }
    }

    pub(in crate::engine) fn is_muted(&self, voter: NodeId, phase: Phase) -> bool {
        self.muted.contains(&(voter, phase)) && !mutant!(ForgersHeard)
    }

    /// A vote of this phase that this member sent did not verify.
    pub(in crate::engine) fn mute(&mut self, sender: NodeId, phase: Phase) {
        self.muted.insert((sender, phase));
    }

    /// Notes that a verified vote contradicted an earlier one. The first time is evidence. The
    /// second time mutes the voter.
    pub(in crate::engine) fn conflicted(&mut self, voter: NodeId, phase: Phase) {
        if !self.conflicted.insert((voter, phase)) {
            self.muted.insert((voter, phase));
        }
    }

    /// Adds a verified vote.
    pub(in crate::engine) fn add(&mut self, vote: &Vote) {
        let votes =
            if vote.ballot.phase == Phase::Commit { &mut self.commits } else { &mut self.prepares };
        votes
            .entry(vote.ballot.voter)
            .or_insert_with(|| (vote.ballot.digest, vote.signature.clone()));
    }

    /// The digest that a quorum committed, if one did.
    pub(in crate::engine) fn decided(&self, quorum: usize) -> Option<Hash> {
        let digest = self
            .commits
            .values()
            .map(|(d, _)| *d)
            .find(|d| self.count(Phase::Commit, *d) >= quorum)?;
        Some(digest)
    }

    /// How many votes are held.
    pub(in crate::engine) fn len(&self) -> usize {
        self.prepares.len() + self.commits.len()
    }

    /// A member's signed votes. A leader's PREPARE is its PRE-PREPARE.
    pub(in crate::engine) fn votes_of(
        &self,
        voter: NodeId,
        leader: NodeId,
    ) -> impl Iterator<Item = (Phase, Hash, Signature)> + '_ {
        let first = if voter == leader { Phase::PrePrepare } else { Phase::Prepare };
        let held = [(first, &self.prepares), (Phase::Commit, &self.commits)];
        held.into_iter().filter_map(move |(phase, votes)| {
            let (digest, signature) = votes.get(&voter)?;
            Some((phase, *digest, signature.clone()))
        })
    }

    /// The certificate of `quorum` votes for `digest`, the leader's included where the phase needs
    /// it.
    #[allow(clippy::too_many_arguments, reason = "the parts of a certificate, each once")]
    pub(in crate::engine) fn certificate(
        &self,
        epoch: Epoch,
        phase: Phase,
        view: View,
        sequence: Sequence,
        digest: Hash,
        leader: NodeId,
        quorum: usize,
    ) -> Option<Certificate> {
        // The votes are counted before anything is copied, because every turn asks for this.
        if self.count(phase, digest) < quorum {
            return None;
        }
        let matching = || self.votes(phase).iter().filter(|(_, (d, _))| *d == digest);
        if phase == Phase::Prepare && !matching().any(|(voter, _)| *voter == leader) {
            return None;
        }
        // The leader's vote comes first, so that it is among the quorum that is kept.
        let mut votes: Vec<(NodeId, Signature)> = matching()
            .filter(|(voter, _)| **voter == leader)
            .chain(matching().filter(|(voter, _)| **voter != leader))
            .take(quorum)
            .map(|(voter, (_, signature))| (*voter, signature.clone()))
            .collect();
        votes.sort_by_key(|(voter, _)| *voter);
        (votes.len() == quorum).then_some(Certificate {
            epoch,
            phase,
            view,
            sequence,
            digest,
            votes,
        })
    }
}
