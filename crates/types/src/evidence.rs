//! Evidence: two objects signed by one key that contradict each other. Evidence holds headers and
//! votes and never data, so that it stays small and verifies offline.

use crate::{
    crypto::{Signature, Verifier},
    domain::Domain,
    hash::{Hash, TaggedHasher},
    head::{ExtendedHead, Head, ViewChangeHead, Voted},
    header::VertexHeader,
    ids::{Epoch, Height, NodeId, Sequence, View},
    mutants::mutant,
    validators::Validators,
    vote::{Ballot, Phase, Vote},
};
use borsh::{BorshDeserialize, BorshSerialize};

/// A vertex's header as it was signed.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedHeader {
    /// The signed header.
    pub header: VertexHeader,
    /// The author's signature over the header.
    pub signature: Signature,
}

/// A proof that one validator broke a rule. Two objects contradict each other by their content and
/// never by their signature bytes, because signing is randomised.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Evidence {
    /// Two different vertices of one slot: the same author, epoch and height.
    Fork(Box<SignedHeader>, Box<SignedHeader>),
    /// Two votes of one step with different digests. A PRE-PREPARE counts as its leader's PREPARE.
    Votes(Vote, Vote),
    /// A COMMIT, and a VIEW-CHANGE of a later view that conceals it.
    Concealed(Vote, ViewChangeHead, Signature),
    /// Protocol 2: a vote of any phase, and a VIEW-CHANGE of a later view that conceals it.
    ConcealedVote(Vote, ExtendedHead, Signature),
}

/// An offence. Each counts once, however many pieces of evidence prove it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, BorshSerialize, BorshDeserialize,
)]
pub struct Offence {
    /// The epoch of both contradicting objects.
    pub epoch: Epoch,
    /// The validator that signed both.
    pub accused: NodeId,
    /// The kind, with its slot or step.
    pub kind: OffenceKind,
}

/// The kinds of offence. The fields tell offences of one kind apart.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, BorshSerialize, BorshDeserialize,
)]
pub enum OffenceKind {
    /// [`Evidence::Fork`] of this slot.
    Fork(Height),
    /// [`Evidence::Votes`]: PREPAREs (false) or COMMITs (true).
    Votes(bool, View, Sequence),
    /// [`Evidence::Concealed`]: the COMMIT's view and sequence.
    Concealed(View, Sequence),
    /// [`Evidence::ConcealedVote`] of a PREPARE or PRE-PREPARE: its view and sequence.
    ConcealedPrepare(View, Sequence),
}

impl OffenceKind {
    /// The fixed word that metrics and status use for the kind.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Fork(_) => "vertex_fork",
            Self::Votes(false, ..) => "conflicting_prepare",
            Self::Votes(true, ..) => "conflicting_commit",
            Self::Concealed(..) => "concealed_commit",
            Self::ConcealedPrepare(..) => "concealed_prepare",
        }
    }
}

/// The offence of a head that does not show an earlier vote of its node.
fn concealment(ballot: &Ballot, head: &impl Head) -> Option<Offence> {
    let Ballot { epoch, phase, view, sequence, digest, voter } = *ballot;
    let (head, voted) = (head.base(), head.voted());
    let (kind, is_reported) = match voted {
        _ if phase == Phase::Commit => {
            (OffenceKind::Concealed(view, sequence), head.prepared.is_some_and(|it| it.0 >= view))
        }
        Voted::Unreported if !mutant!(UnreportedIsHidden) => return None,
        _ => (
            OffenceKind::ConcealedPrepare(view, sequence),
            voted.last().is_some_and(|it| it.view > view || (it.view, it.digest) == (view, digest)),
        ),
    };
    let is_shown = head.executed >= sequence
        || (head.executed.0.checked_add(1) == Some(sequence.0) && is_reported);
    ((epoch, voter) == (head.epoch, head.node) && head.view > view && !is_shown)
        .then_some(Offence { epoch, accused: voter, kind })
}

impl Evidence {
    /// A vote and a head that may conceal it, in the form that the head's epoch reads.
    #[must_use]
    pub fn concealed(vote: Vote, head: ExtendedHead, signature: Signature) -> Self {
        match head.voted {
            Voted::Unreported => Self::Concealed(vote, head.base, signature),
            _ => Self::ConcealedVote(vote, head, signature),
        }
    }

    /// The offence that the two objects prove if they contradict each other. Signatures are not
    /// checked here.
    #[must_use]
    pub fn offence(&self) -> Option<Offence> {
        match self {
            Self::Fork(a, b) => {
                let (a, b) = (&a.header, &b.header);
                let same_slot = (a.author, a.height) == (b.author, b.height)
                    && (a.epoch == b.epoch || mutant!(EvidenceAcrossEpochs));
                (same_slot && a != b).then_some(Offence {
                    epoch: a.epoch,
                    accused: a.author,
                    kind: OffenceKind::Fork(a.height),
                })
            }
            Self::Votes(a, b) => {
                let (a, b) = (&a.ballot, &b.ballot);
                let commits = a.phase == Phase::Commit;
                let same = (a.voter, a.view, a.sequence) == (b.voter, b.view, b.sequence)
                    && (a.epoch == b.epoch || mutant!(EvidenceAcrossEpochs))
                    && commits == (b.phase == Phase::Commit);
                let kind = OffenceKind::Votes(commits, a.view, a.sequence);
                (same && a.digest != b.digest).then_some(Offence {
                    epoch: a.epoch,
                    accused: a.voter,
                    kind,
                })
            }
            Self::Concealed(vote, head, _) => concealment(&vote.ballot, head),
            // One offence has one encoding.
            Self::ConcealedVote(_, ExtendedHead { voted: Voted::Unreported, .. }, _) => None,
            Self::ConcealedVote(vote, head, _) => concealment(&vote.ballot, head),
        }
    }

    /// Extends `before`, the hash over all earlier evidence that counted, by this evidence, which
    /// counts at a sequence.
    #[must_use]
    pub fn counted_after(&self, before: Hash, sequence: Sequence) -> Hash {
        TaggedHasher::new("creto counted evidence v1")
            .with(&before)
            .with(&sequence)
            .with(self)
            .finish()
    }

    /// Whether the accused signed both objects with its key in the epoch of `validators`.
    #[must_use]
    pub fn is_signed(
        &self,
        chain_id: Hash,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> bool {
        let Some(offence) = self.offence().filter(|offence| offence.epoch == validators.epoch)
        else {
            return false;
        };
        let Some(member) = validators.member(offence.accused) else { return false };
        if mutant!(EvidenceUnsigned) {
            return true;
        }
        let header = |signed: &SignedHeader| {
            let domain = Domain { chain_id, epoch: signed.header.epoch };
            verifier.verify(&member.key, &signed.header.signing_message(&domain), &signed.signature)
        };
        let vote = |vote: &Vote| {
            verifier.verify(&member.key, &vote.ballot.signing_message(chain_id), &vote.signature)
        };
        match self {
            Self::Fork(a, b) => header(a) && header(b),
            Self::Votes(a, b) => vote(a) && vote(b),
            Self::Concealed(commit, head, signature) => {
                vote(commit)
                    && verifier.verify(&member.key, &head.signing_message(chain_id), signature)
            }
            Self::ConcealedVote(concealed, head, signature) => {
                vote(concealed)
                    && verifier.verify(&member.key, &head.signing_message(chain_id), signature)
            }
        }
    }
}
