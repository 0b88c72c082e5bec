//! Whether this node may sign.
//!
//! Only a member of the epoch signs, and only when it knows that it remembers all of its
//! signatures. Before its first signature after a start it therefore asks the other members for the
//! newest signatures that they hold of it. A signature above its mark shows that its volume was
//! restored from an older copy, and its key never signs again. A claim without its signature means
//! nothing.

use super::{Engine, Now, Recipient, Write};
use crate::message::{MAX_RECALLED_VOTES, Message, Recalled};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Checkpoint, Domain, Epoch, ExtendedHead, Height, NodeId, Phase, Sequence, Signature,
    SignedHeader, Signer, Validators, View, Vote,
    mutants::{mutant, rule},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The newest thing of each kind that a node signed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Mark {
    /// The epoch of all of them.
    pub epoch: Epoch,
    /// The view that it entered.
    pub view: View,
    /// Its last vote.
    pub vote: Option<(View, Sequence, Phase)>,
    /// The height of its last vertex.
    pub height: Height,
    /// Its last checkpoint.
    pub checkpoint: Sequence,
}

impl Mark {
    /// The mark of a key that has signed nothing in an epoch. The lane goes on at a height.
    pub(super) const fn unused(epoch: Epoch, height: Height, checkpoint: Sequence) -> Self {
        Self { epoch, view: View(0), vote: None, height, checkpoint }
    }
}

/// A node's part in the chain, as people see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A member that votes.
    Validator,
    /// A member that asks the others for its newest signatures, and does not sign before it knows
    /// them.
    Checking,
    /// A node that follows the chain and votes for nothing.
    Learner,
    /// A member whose volume was restored from an older copy. It never signs again with its key.
    Stale,
}

/// The answers so far to the question what this node signed.
#[derive(Debug, Default)]
pub(super) struct Answers {
    from: BTreeSet<NodeId>,
    /// The time since which there are enough answers.
    enough: Option<Duration>,
}

#[derive(Debug)]
pub(super) enum SigningState {
    Checking(Answers),
    Sound,
    Stale,
}

impl SigningState {
    pub(super) fn at_start(stale: bool) -> Self {
        if stale { Self::Stale } else { Self::Checking(Answers::default()) }
    }
}

/// This node's id and key as a member of an epoch.
#[derive(Clone)]
pub(super) struct OwnKey {
    pub(super) id: NodeId,
    pub(super) signer: Arc<dyn Signer>,
}

/// The member that one of the keys belongs to.
pub(super) fn own_key(validators: &Validators, signers: &[Arc<dyn Signer>]) -> Option<OwnKey> {
    signers.iter().find_map(|signer| {
        let id = validators.by_key(signer.public_key())?.id;
        Some(OwnKey { id, signer: Arc::clone(signer) })
    })
}

impl Engine {
    /// Whether this node may sign.
    pub(super) fn may_sign(&self) -> bool {
        let is_sound = matches!(self.signing.state, SigningState::Sound);
        self.epoch.own.is_some() && rule!(StaleVolumeSigns, is_sound)
    }

    /// This node's part in the chain.
    #[must_use]
    pub fn role(&self) -> Role {
        match (&self.epoch.own, &self.signing.state) {
            (None, _) => Role::Learner,
            (Some(_), SigningState::Stale) => Role::Stale,
            (Some(_), SigningState::Checking(_)) => Role::Checking,
            (Some(_), SigningState::Sound) => Role::Validator,
        }
    }

    /// Keeps this node from signing until it has executed `sequence`, which its store shows to be
    /// decided. Call it before the first turn.
    pub fn catch_up_before_signing(&mut self, sequence: Sequence) {
        self.process.lost = sequence;
    }

    /// That sequence, until this node has executed it.
    #[must_use]
    pub fn awaited_sequence(&self) -> Option<Sequence> {
        Some(self.process.lost).filter(|lost| *lost > self.chain.state.sequence)
    }

    /// Asks every member that has not answered. The question is repeated with the heartbeat.
    pub(super) fn ask_what_was_signed(&mut self) {
        let (SigningState::Checking(answers), Some(own)) = (&self.signing.state, self.own_id())
        else {
            return;
        };
        let silent: Vec<NodeId> = self
            .epoch
            .validators
            .ids()
            .filter(|id| *id != own && !answers.from.contains(id))
            .collect();
        for id in silent {
            self.send(Recipient::One(id), Message::Recall);
        }
    }

    /// Ends the check when all others have answered, or when q - 1 have and the rest had T0 to do
    /// so. The member that knows of a newer signature may be the slowest.
    pub(super) fn conclude_check(&mut self, now: Now) {
        let members = self.epoch.validators.members.len();
        let quorum = self.epoch.validators.quorum().q;
        let SigningState::Checking(answers) = &mut self.signing.state else { return };
        let known = answers.from.len() + 1;
        if self.epoch.own.is_none()
            || known < quorum
            || self.chain.state.sequence < self.process.lost
        {
            return;
        }
        let enough = *answers.enough.get_or_insert(now.at);
        if known >= members || now.at.saturating_sub(enough) >= self.timing.timeout {
            self.signing.state = SigningState::Sound;
            self.process.status_due = true;
        }
    }

    /// Sends a member the newest signatures that this node holds of it. This node answers even
    /// before its own check is done, because nodes that restart together must not wait for each
    /// other.
    pub(super) fn answer_recall(&mut self, now: Now, from: NodeId) {
        let Some((position, lane)) = self.lane_of(from) else { return };
        let Some(peer) = self.peers.members.get(position) else { return };
        if peer.told.is_some_and(|told| now.at.saturating_sub(told) < self.timing.status / 2) {
            return;
        }
        let in_new_view = self
            .view
            .new_view
            .iter()
            .flat_map(|new_view| &new_view.heads)
            .find(|(head, _)| head.node == from);
        let view_change = [peer.signed_view.as_ref(), in_new_view]
            .into_iter()
            .flatten()
            .max_by_key(|(head, _)| head.view)
            .cloned();
        let mut recalled =
            Recalled { epoch: self.epoch.validators.epoch, view_change, ..Recalled::default() };
        let mut votes = self.votes_of(from);
        votes.sort_by_key(|vote| {
            std::cmp::Reverse((vote.ballot.view, vote.ballot.sequence, vote.ballot.phase))
        });
        votes.truncate(MAX_RECALLED_VOTES);
        recalled.votes = votes;
        recalled.checkpoint = self.epoch.checkpoints.newest_of(from);
        recalled.vertex = lane.newest().map(|v| SignedHeader {
            header: v.header().clone(),
            signature: v.vertex().signature.clone(),
        });
        if let Some(peer) = self.peers.members.get_mut(position) {
            peer.told = Some(now.at);
        }
        self.send(Recipient::One(from), Message::Recalled(Box::new(recalled)));
    }

    /// All votes of a member that this node holds.
    pub(super) fn votes_of(&self, voter: NodeId) -> Vec<Vote> {
        let chosen = self.view.new_view.as_ref().and_then(|new_view| new_view.prepared.as_ref());
        let certificates = [
            self.epoch.prepared.as_ref().map(|p| &p.certificate),
            chosen.map(|p| &p.certificate),
            self.certified_by_votes()
                .filter(|it| it.phase == Phase::Commit || !mutant!(FastNotRecalled)),
        ];
        let in_certificates = certificates.into_iter().flatten().filter_map(|certificate| {
            let (_, signature) = certificate.votes.iter().find(|(id, _)| *id == voter)?;
            let leader = self.epoch.validators.leader(certificate.view);
            Some(Vote { ballot: certificate.ballot(voter, leader), signature: signature.clone() })
        });
        let rounds = [
            (&self.view.round, self.chain.state.sequence.next()),
            (&self.view.next_round, self.chain.state.sequence.next().next()),
        ];
        let in_rounds =
            rounds.into_iter().flat_map(|(round, sequence)| self.votes_in(round, sequence, voter));
        let given_up = self.peer(voter).and_then(|peer| peer.newest_vote.clone());
        in_certificates.chain(in_rounds).chain(given_up).collect()
    }

    pub(super) fn receive_recalled(&mut self, from: NodeId, recalled: Recalled) {
        if self.position(from).is_none()
            || !matches!(self.signing.state, SigningState::Checking(_))
            || recalled.votes.len() > MAX_RECALLED_VOTES
        {
            return;
        }
        if self.is_above_the_mark(&recalled) {
            self.signing.state = SigningState::Stale;
            self.persist(Write::Stale);
            return;
        }
        // Members of another epoch do not know this node's signatures in this one.
        if let SigningState::Checking(answers) = &mut self.signing.state
            && recalled.epoch == self.epoch.validators.epoch
        {
            answers.from.insert(from);
        }
    }

    /// Whether one of the objects is signed with a key of this node and newer than the node's mark.
    fn is_above_the_mark(&self, recalled: &Recalled) -> bool {
        let Some(own) = self.own_id() else { return false };
        let mark = &self.signing.mark;
        // Any key of this node counts, because the others may be in an epoch in which it already
        // had the next one.
        let verifies = |message: Vec<u8>, signature: &Signature| {
            self.config
                .signers
                .iter()
                .any(|signer| self.config.verifier.verify(signer.public_key(), &message, signature))
        };
        let view = |(head, signature): &(ExtendedHead, Signature)| {
            head.node == own
                && (head.epoch, head.view) > (mark.epoch, mark.view)
                && verifies(head.signing_message(self.config.chain_id), signature)
        };
        let vote = |vote: &Vote| {
            let ballot = &vote.ballot;
            ballot.voter == own
                && (ballot.epoch, Some((ballot.view, ballot.sequence, ballot.phase)))
                    > (mark.epoch, mark.vote)
                && verifies(ballot.signing_message(self.config.chain_id), &vote.signature)
        };
        let checkpoint = |checkpoint: &Checkpoint| {
            checkpoint.node == own
                && (checkpoint.state.epoch, checkpoint.state.sequence)
                    > (mark.epoch, mark.checkpoint)
                && verifies(
                    checkpoint.state.signing_message(self.config.chain_id),
                    &checkpoint.signature,
                )
        };
        let vertex = |signed: &SignedHeader| {
            let header = &signed.header;
            let domain = Domain { chain_id: self.config.chain_id, epoch: header.epoch };
            header.author == own
                && (header.epoch, header.height) > (mark.epoch, mark.height)
                && verifies(header.signing_message(&domain), &signed.signature)
        };
        recalled.view_change.as_ref().is_some_and(view)
            || recalled.votes.iter().any(vote)
            || recalled.checkpoint.as_ref().is_some_and(checkpoint)
            || recalled.vertex.as_ref().is_some_and(vertex)
    }

    /// Writes the mark in the batch of every signature.
    pub(super) fn write_mark(&mut self) {
        if self.signing.mark != self.signing.written {
            self.signing.written = self.signing.mark;
            self.persist(Write::Mark(self.signing.mark));
        }
    }
}
