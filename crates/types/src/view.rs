//! The objects of a view change: VIEW-CHANGE and NEW-VIEW.
//!
//! The rule: a NEW-VIEW is checked from its own content alone, so that every node comes to the same
//! choice and no liar can withhold a part of it.

use crate::{
    certificate::{Certificate, CertificateError},
    checkpoint::CheckpointCertificate,
    crypto::{Signature, Verifier},
    domain::Domain,
    hash::Hash,
    head::{self, Head, ViewChangeHead},
    ids::{Epoch, Sequence, View},
    mutants::{mutant, rule},
    proposal::Proposal,
    validators::Validators,
    vote::Phase,
};
use borsh::{BorshDeserialize, BorshSerialize};

/// A proof that a sequence was decided.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Proof {
    /// COMMITs of a quorum, or a fast certificate. They prove the digest of the sequence.
    Commit(Certificate),
    /// Checkpoints of a quorum. They prove the chain hash of the sequence.
    Checkpoint(CheckpointCertificate),
}

impl Proof {
    /// The sequence that the proof is about.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        match self {
            Self::Commit(certificate) => certificate.sequence,
            Self::Checkpoint(certificate) => certificate.state.sequence,
        }
    }

    /// Verifies the proof against the members of its epoch.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn verify(
        &self,
        chain_id: Hash,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> Result<(), CertificateError> {
        match self {
            Self::Commit(certificate) if !certificate.decides(validators) => {
                Err(CertificateError::Voters)
            }
            Self::Commit(certificate) => certificate.verify(chain_id, validators, verifier),
            Self::Checkpoint(certificate) => certificate.verify(chain_id, validators, verifier),
        }
    }
}

/// A prepared certificate with its proposal.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Prepared {
    /// PREPAREs of a quorum, the leader's PRE-PREPARE among them.
    pub certificate: Certificate,
    /// The prepared proposal.
    pub proposal: Proposal,
}

impl Prepared {
    /// Whether the certificate verifies and is for `claim`, a (view, digest), at the sequence after
    /// `executed`.
    #[must_use]
    pub fn proves(
        &self,
        claim: (View, Hash),
        executed: Sequence,
        chain_hash: Hash,
        chain_id: Hash,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> bool {
        let Self { certificate, proposal } = self;
        let domain = Domain { chain_id, epoch: validators.epoch };
        certificate.phase == Phase::Prepare
            && (certificate.view, certificate.digest) == claim
            && Some(certificate.sequence.0) == executed.0.checked_add(1)
            && proposal.sequence == certificate.sequence
            && proposal.prev == chain_hash
            && proposal.cut.len() == validators.members.len()
            && proposal.digest(&domain) == certificate.digest
            && certificate.verify(chain_id, validators, verifier).is_ok()
    }
}

/// A node's statement on entering a view: "From now on I sign nothing in a lower view, and this is
/// what I executed and prepared." The node sends it again with the same bytes as often as it is
/// needed.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ViewChange<H = ViewChangeHead> {
    /// The signed part.
    pub head: H,
    /// The node's signature over the head.
    pub signature: Signature,
    /// The proof of the executed sequence; none at the beginning of an epoch.
    pub proof: Option<Proof>,
    /// The proof of the prepared digest.
    pub prepared: Option<Prepared>,
}

/// The beginning of an epoch, which all its nodes know without a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    /// The last sequence of the previous epoch; 0 for the genesis.
    pub sequence: Sequence,
    /// The chain hash there.
    pub chain_hash: Hash,
}

/// Whether the head's executed sequence is proven: it is the opening of the epoch and there is no
/// `proof`, or `proof` is for it and verifies.
///
/// A leader passes the proof on in its NEW-VIEW. Every proof is therefore verified, because only
/// what verifies has a bounded size: a NEW-VIEW that is larger than a frame reaches nobody.
///
/// A commit certificate proves a digest and not a chain hash. That the two belong together is not
/// checked here. A node that executed the sequence knows its chain hash, and a node that did not
/// catches up first.
fn is_proven(
    head: &ViewChangeHead,
    proof: Option<&Proof>,
    opening: Opening,
    chain_id: Hash,
    validators: &Validators,
    verifier: &dyn Verifier,
) -> bool {
    if head.executed <= opening.sequence {
        let is_opening = (head.executed, head.chain_hash) == (opening.sequence, opening.chain_hash);
        return is_opening && proof.is_none();
    }
    let Some(proof) = proof else { return false };
    let same = match proof {
        Proof::Commit(certificate) => certificate.sequence == head.executed,
        Proof::Checkpoint(certificate) => {
            (certificate.state.sequence, certificate.state.chain_hash)
                == (head.executed, head.chain_hash)
        }
    };
    same && proof.verify(chain_id, validators, verifier).is_ok()
}

impl<H: Head> ViewChange<H> {
    /// Whether the signature, the proof and the prepared certificate verify.
    #[must_use]
    pub fn verify(
        &self,
        chain_id: Hash,
        validators: &Validators,
        opening: Opening,
        verifier: &dyn Verifier,
    ) -> bool {
        let Self { head, signature, proof, prepared } = self;
        let (signed, head) = (head, head.base());
        head.epoch == validators.epoch
            && head::is_valid(signed, signature, chain_id, validators, verifier)
            && is_proven(head, proof.as_ref(), opening, chain_id, validators, verifier)
            && match (head.prepared, prepared) {
                (None, None) => true,
                (Some(claim), Some(prepared)) => {
                    claim.0 < head.view
                        && prepared.proves(
                            claim,
                            head.executed,
                            head.chain_hash,
                            chain_id,
                            validators,
                            verifier,
                        )
                }
                _ => false,
            }
    }
}

/// The beginning of a new view: the highest executed sequence, and what must be proposed after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The highest executed sequence that was reported.
    pub executed: Sequence,
    /// The chain hash there.
    pub chain_hash: Hash,
    /// The (view, digest) of the prepared certificate or the candidate for the sequence after
    /// `executed`; nothing if the leader is free to propose.
    pub prepared: Option<(View, Hash)>,
}

impl Choice {
    /// [`Self::among`] heads of protocol 1.
    pub fn of<'a>(heads: impl IntoIterator<Item = &'a ViewChangeHead> + Clone) -> Option<Self> {
        Self::among(heads)
    }

    /// The choice that the heads of a quorum make: the highest executed sequence, and among the
    /// heads that report it the digest of the highest view, be it that of a prepared certificate or
    /// the candidate. The certificate wins a tie. No heads make no choice.
    pub fn among<'a, H: Head + 'a>(heads: impl IntoIterator<Item = &'a H>) -> Option<Self> {
        let mut heads: Vec<&H> = heads.into_iter().collect();
        let majority = heads.len() / 2 + 1;
        let executed = heads.iter().map(|head| head.base().executed).max()?;
        heads.retain(|head| head.base().executed == executed);
        let highest = heads.iter().map(|head| head.base());
        let best = highest.max_by_key(|head| (head.prepared.map(|(view, _)| view), head.node))?;
        let wins = |(view, _): &(View, Hash)| {
            best.prepared.is_none_or(|(certified, _)| {
                let is_higher =
                    *view > certified || (*view == certified && mutant!(CandidateWinsTies));
                rule!(CandidateAlwaysWins, is_higher) && !mutant!(CertificateAlwaysWins)
            })
        };
        let prepared = candidate(&heads, majority).filter(wins).or(best.prepared);
        Some(Self { executed, chain_hash: best.chain_hash, prepared })
    }
}

/// The digest that may have been decided on the fast path: the one that a majority of the quorum
/// reports as its last PREPARE. The correct members alone are such a majority, and the Byzantine
/// ones are not. Its view is the highest that a majority reaches, so a correct one vouches for it.
fn candidate<H: Head>(heads: &[&H], majority: usize) -> Option<(View, Hash)> {
    let reports = || heads.iter().filter_map(|head| head.voted().last());
    let needed = if mutant!(CandidateOfOne) { 1 } else { majority };
    reports().find_map(|report| {
        let alike = reports().filter(|other| {
            other.digest == report.digest
                && (other.view == report.view || !mutant!(CandidateOfOneView))
        });
        let mut views: Vec<View> = alike.map(|other| other.view).collect();
        views.sort_unstable_by(|a, b| b.cmp(a));
        let vouched = views.get(needed - 1)?;
        let view = if mutant!(CandidateAtHighestView) { views.first()? } else { vouched };
        Some((*view, report.digest))
    })
}

/// A leader's proof that its view may begin: the signed heads of a quorum's VIEW-CHANGEs, and the
/// proofs of the two claims that decide the choice.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct NewView<H = ViewChangeHead> {
    /// The epoch.
    pub epoch: Epoch,
    /// The view that begins.
    pub view: View,
    /// The heads of the VIEW-CHANGEs with their signatures, in ascending order of the nodes. The
    /// leader's own is among them.
    pub heads: Vec<(H, Signature)>,
    /// The proof of the highest executed sequence; none at the beginning of an epoch.
    pub proof: Option<Proof>,
    /// The proof of the chosen digest, if a prepared certificate is chosen. A candidate needs
    /// none, because the heads hold its reports and its proposal.
    pub prepared: Option<Prepared>,
    /// The leader's signature over the view and the heads.
    pub signature: Signature,
}

impl NewView {
    /// [`Self::bytes_to_sign`] for heads of protocol 1.
    #[must_use]
    pub fn signing_message(
        epoch: Epoch,
        view: View,
        heads: &[(ViewChangeHead, Signature)],
        chain_id: Hash,
    ) -> Vec<u8> {
        Self::bytes_to_sign(epoch, view, heads, chain_id)
    }
}

impl<H: Head> NewView<H> {
    /// The bytes that the leader signs.
    #[must_use]
    pub fn bytes_to_sign(
        epoch: Epoch,
        view: View,
        heads: &[(H, Signature)],
        chain_id: Hash,
    ) -> Vec<u8> {
        let heads: Vec<&H> = heads.iter().map(|(head, _)| head).collect();
        Domain { chain_id, epoch }.signing_message("creto new view v1", &(view, heads))
    }

    /// The choice that the heads make.
    #[must_use]
    pub fn choice(&self) -> Option<Choice> {
        Choice::among(self.heads.iter().map(|(head, _)| head))
    }

    /// The proposal that `choice`, the choice of this NEW-VIEW, makes the leader repeat.
    #[must_use]
    pub fn proposal(&self, choice: Choice) -> Option<&Proposal> {
        let (_, digest) = choice.prepared?;
        let certified = self.prepared.as_ref().filter(|it| it.certificate.digest == digest);
        certified.map(|prepared| &prepared.proposal).or_else(|| {
            let mut reports = self.heads.iter().filter_map(|(head, _)| head.voted().last());
            reports.find(|last| last.digest == digest).map(|last| &last.proposal)
        })
    }

    /// Verifies everything and recomputes the choice. The result is nothing if no honest leader
    /// would send this NEW-VIEW.
    #[must_use]
    pub fn verify(
        &self,
        chain_id: Hash,
        validators: &Validators,
        opening: Opening,
        verifier: &dyn Verifier,
    ) -> Option<Choice> {
        let leader = validators.leader(self.view);
        let heads = self.heads.iter().map(|(head, _)| head.base());
        let in_order = heads.clone().is_sorted_by(|a, b| a.node < b.node);
        let well_formed = self.epoch == validators.epoch
            && in_order
            && self.heads.len() == validators.quorum().q
            && heads.clone().any(|head| head.node == leader)
            && heads.clone().all(|head| (head.epoch, head.view) == (self.epoch, self.view));
        if !well_formed {
            return None;
        }
        let choice = self.choice()?;
        let highest = heads.filter(|head| head.executed == choice.executed);
        // A commit certificate does not prove a chain hash. Heads that disagree about it cannot all
        // be honest.
        if highest.clone().any(|head| head.chain_hash != choice.chain_hash) {
            return None;
        }
        let best = highest.clone().next()?;
        let message = Self::bytes_to_sign(self.epoch, self.view, &self.heads, chain_id);
        let signed = validators
            .member(leader)
            .is_some_and(|leader| verifier.verify(&leader.key, &message, &self.signature));
        // No head claims a certificate in the view of a candidate that won.
        let certified =
            choice.prepared.filter(|chosen| highest.clone().any(|it| it.prepared == Some(*chosen)));
        let prepared = || match (certified, &self.prepared) {
            (None, None) => true,
            (Some(claim), Some(prepared)) => {
                claim.0 < self.view
                    && prepared.proves(
                        claim,
                        choice.executed,
                        choice.chain_hash,
                        chain_id,
                        validators,
                        verifier,
                    )
            }
            _ => false,
        };
        let valid = signed
            && prepared()
            && is_proven(best, self.proof.as_ref(), opening, chain_id, validators, verifier)
            && self.heads.iter().all(|(head, signature)| {
                head::is_valid(head, signature, chain_id, validators, verifier)
            });
        valid.then_some(choice)
    }
}
