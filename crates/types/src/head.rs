//! The signed head of a VIEW-CHANGE. With the fast path it also reports the node's last PREPARE.
//!
//! A fast decision leaves no prepared certificate behind. What it leaves is the PREPARE of every
//! correct member, so these reports are what carries it into the next view.

use crate::{
    crypto::{Signature, Verifier},
    domain::Domain,
    hash::Hash,
    ids::{Epoch, NodeId, Sequence, View},
    proposal::Proposal,
    quorum::MAX_MEMBERS,
    validators::Validators,
};
use borsh::{BorshDeserialize, BorshSerialize, io};
use std::ops::Deref;

/// The part of a VIEW-CHANGE that its signature covers. A NEW-VIEW repeats only this part.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct ViewChangeHead {
    /// The epoch.
    pub epoch: Epoch,
    /// The view that the node enters.
    pub view: View,
    /// The node that enters it.
    pub node: NodeId,
    /// The newest sequence that the node executed and can prove.
    pub executed: Sequence,
    /// The chain hash there.
    pub chain_hash: Hash,
    /// The view and digest of the node's prepared certificate for the sequence after `executed`. Of
    /// several certificates it is the one of the highest view.
    pub prepared: Option<(View, Hash)>,
}

impl ViewChangeHead {
    /// The bytes that the node signs.
    #[must_use]
    pub fn signing_message(&self, chain_id: Hash) -> Vec<u8> {
        signing_message(self, chain_id)
    }

    /// Whether `signature` is the node's signature over this head.
    #[must_use]
    pub fn verifies(
        &self,
        signature: &Signature,
        chain_id: Hash,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> bool {
        is_valid(self, signature, chain_id, validators, verifier)
    }
}

/// A node's newest PREPARE, or its PRE-PREPARE as the leader.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LastPrepare {
    /// The view in which it voted.
    pub view: View,
    /// The digest of the proposal.
    pub digest: Hash,
    /// The proposal, which the next leader may have to repeat.
    pub proposal: Proposal,
}

/// What a head says about its node's votes for the sequence after the executed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Voted {
    /// The epoch has no fast path, so the head makes no statement.
    Unreported,
    /// The node has not voted.
    Nothing,
    /// Its vote of the highest view.
    For(Box<LastPrepare>),
}

impl Voted {
    /// The reported vote, if there is one.
    #[must_use]
    pub fn last(&self) -> Option<&LastPrepare> {
        if let Self::For(last) = self { Some(last) } else { None }
    }
}

/// A [`ViewChangeHead`] and its node's last PREPARE, under one signature. With
/// [`Voted::Unreported`] its bytes and its signature are those of `base`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtendedHead {
    /// What every VIEW-CHANGE says.
    pub base: ViewChangeHead,
    /// What the fast path adds.
    pub voted: Voted,
}

/// The signed part of a VIEW-CHANGE, in either form.
pub trait Head: BorshSerialize {
    /// What every VIEW-CHANGE says.
    fn base(&self) -> &ViewChangeHead;

    /// What the fast path adds.
    fn voted(&self) -> &Voted;
}

impl Head for ViewChangeHead {
    fn base(&self) -> &ViewChangeHead {
        self
    }

    fn voted(&self) -> &Voted {
        &Voted::Unreported
    }
}

impl Head for ExtendedHead {
    fn base(&self) -> &ViewChangeHead {
        &self.base
    }

    fn voted(&self) -> &Voted {
        &self.voted
    }
}

fn signing_message(head: &impl Head, chain_id: Hash) -> Vec<u8> {
    Domain { chain_id, epoch: head.base().epoch }.signing_message("creto view change v1", head)
}

/// Whether a head has the form of its epoch, and its node signed it.
pub(crate) fn is_valid(
    head: &impl Head,
    signature: &Signature,
    chain_id: Hash,
    validators: &Validators,
    verifier: &dyn Verifier,
) -> bool {
    let (base, voted) = (head.base(), head.voted());
    let continues = |LastPrepare { view, digest, proposal }: &LastPrepare| {
        *view < base.view
            && Some(proposal.sequence.0) == base.executed.0.checked_add(1)
            && proposal.prev == base.chain_hash
            && proposal.cut.len() == validators.members.len()
            && proposal.digest(&Domain { chain_id, epoch: base.epoch }) == *digest
    };
    let key = validators.member(base.node).map(|member| &member.key);
    (*voted != Voted::Unreported) == validators.has_fast_path()
        && voted.last().is_none_or(continues)
        && key.is_some_and(|key| verifier.verify(key, &signing_message(head, chain_id), signature))
}

impl ExtendedHead {
    /// The bytes that the node signs.
    #[must_use]
    pub fn signing_message(&self, chain_id: Hash) -> Vec<u8> {
        signing_message(self, chain_id)
    }

    /// Whether this head has the form of its epoch, and `signature` is the node's over it.
    #[must_use]
    pub fn verifies(
        &self,
        signature: &Signature,
        chain_id: Hash,
        validators: &Validators,
        verifier: &dyn Verifier,
    ) -> bool {
        is_valid(self, signature, chain_id, validators, verifier)
    }
}

impl From<ViewChangeHead> for ExtendedHead {
    fn from(base: ViewChangeHead) -> Self {
        Self { base, voted: Voted::Unreported }
    }
}

impl Deref for ExtendedHead {
    type Target = ViewChangeHead;

    fn deref(&self) -> &ViewChangeHead {
        &self.base
    }
}

/// The bits of the byte that is the tag of `prepared` in a [`ViewChangeHead`].
const PREPARED: u8 = 1;
const REPORTED: u8 = 2;

impl BorshSerialize for ExtendedHead {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        if self.voted == Voted::Unreported {
            return self.base.serialize(writer);
        }
        let ViewChangeHead { epoch, view, node, executed, chain_hash, prepared } = &self.base;
        let tag = if prepared.is_some() { REPORTED | PREPARED } else { REPORTED };
        (epoch, view, node, executed, chain_hash, tag).serialize(writer)?;
        prepared.iter().try_for_each(|prepared| prepared.serialize(writer))?;
        self.voted.last().serialize(writer)
    }
}

impl BorshDeserialize for ExtendedHead {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        let invalid = |what: &str| Err(io::Error::new(io::ErrorKind::InvalidData, what));
        let (epoch, view, node, executed, chain_hash) =
            BorshDeserialize::deserialize_reader(reader)?;
        let tag = u8::deserialize_reader(reader)?;
        if tag > REPORTED | PREPARED {
            return invalid("an unknown form of a VIEW-CHANGE");
        }
        let prepared = (tag & PREPARED != 0).then(|| BorshDeserialize::deserialize_reader(reader));
        let prepared = prepared.transpose()?;
        let base = ViewChangeHead { epoch, view, node, executed, chain_hash, prepared };
        if tag & REPORTED == 0 {
            return Ok(base.into());
        }
        let voted = match Option::<LastPrepare>::deserialize_reader(reader)? {
            Some(last) if last.proposal.cut.len() > MAX_MEMBERS => {
                return invalid("a cut with more lanes than a chain can have");
            }
            Some(last) => Voted::For(Box::new(last)),
            None => Voted::Nothing,
        };
        Ok(Self { base, voted })
    }
}
