//! Orders of the admins that change the validators. The first valid RECONFIG that a sequence
//! executes ends the epoch at that sequence.
//!
//! An order is signed in three steps, by people in several places over days if need be: the admins
//! sign the change, then the keys that the change concerns agree to it, and last a new validator
//! says that it is ready. Only the last step is short-lived, so it can be repeated alone.

use crate::{
    admins::{AdminPolicy, AdminSignatures, MAX_ADMINS, TooFewAdmins},
    crypto::{PublicKey, Signature, Signer},
    domain::Domain,
    hash::Hash,
    ids::{Epoch, NodeId, Sequence},
    quorum::MAX_MEMBERS,
    validators::{Parameters, Validators},
    version::Version,
};
use borsh::{BorshDeserialize, BorshSerialize};

/// The most milliseconds by which the end of an order may lie after the time of a decision: a week,
/// so that people can sign it one after the other.
pub const ORDER_VALID_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// One step from one set of validators to the next.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Change {
    /// Adds a validator with the next id.
    Add {
        /// The name of the new validator.
        name: String,
        /// The key of the new validator.
        key: PublicKey,
    },
    /// Removes a validator.
    Remove {
        /// The validator to remove.
        id: NodeId,
    },
    /// Gives a validator a new key while it still holds the old one.
    Rotate {
        /// The validator that rotates its key.
        id: NodeId,
        /// The new key.
        key: PublicKey,
    },
    /// Gives a validator that lost its volume a new key, which has never voted.
    Replace {
        /// The validator that is replaced.
        id: NodeId,
        /// The new key.
        key: PublicKey,
    },
    /// Replaces the admin policy. A key of the old one may stay.
    RotateAdmins(AdminPolicy),
    /// Replaces the shared intervals.
    SetParameters(Parameters),
    /// Raises the protocol version.
    Upgrade {
        /// The version from the next epoch on.
        protocol: u32,
    },
}

impl Change {
    /// The key of the validator that the change brings in, if there is one.
    #[must_use]
    pub const fn new_key(&self) -> Option<&PublicKey> {
        match self {
            Self::Add { key, .. } | Self::Rotate { key, .. } | Self::Replace { key, .. } => {
                Some(key)
            }
            Self::Remove { .. }
            | Self::RotateAdmins(_)
            | Self::SetParameters(_)
            | Self::Upgrade { .. } => None,
        }
    }

    /// Whether a node begins to vote that followed the chain until now.
    #[must_use]
    pub const fn joins(&self) -> bool {
        matches!(self, Self::Add { .. } | Self::Replace { .. })
    }

    /// The keys that have to agree to the change beside the admins, in the order of
    /// [`SignedReconfig::consents`]: a new key; in a rotation also the old one; new admins; and for
    /// a higher protocol version every validator.
    #[must_use]
    pub fn concerned<'a>(&'a self, validators: &'a Validators) -> Vec<&'a PublicKey> {
        match self {
            Self::Add { key, .. } | Self::Replace { key, .. } => vec![key],
            Self::Rotate { id, key } => {
                let old = validators.member(*id).map(|member| &member.key);
                std::iter::once(key).chain(old).collect()
            }
            Self::RotateAdmins(policy) => {
                policy.keys.iter().filter(|key| !validators.admins.holds(key)).collect()
            }
            Self::Upgrade { .. } => validators.members.iter().map(|member| &member.key).collect(),
            Self::Remove { .. } | Self::SetParameters(_) => Vec::new(),
        }
    }
}

/// The claim of a new key that its node follows the chain, shown by a recent chain hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Ready {
    /// One of the last 64 multiples of 64, or the sequence at which the chain began.
    pub sequence: Sequence,
    /// The chain hash after that sequence.
    pub chain_hash: Hash,
    /// The claim is void in decisions after this time and in those more than
    /// [`VALIDITY_WINDOW_MS`](crate::VALIDITY_WINDOW_MS) before it; Unix milliseconds.
    pub valid_until_ms: u64,
}

/// The content of an order, which the admins sign.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Reconfig {
    /// The version of the format.
    pub version: Version<1>,
    /// The epoch that the order ends.
    pub epoch: Epoch,
    /// The order is void in decisions after this time and in those more than [`ORDER_VALID_MS`]
    /// before it; Unix milliseconds.
    pub valid_until_ms: u64,
    /// The change of the validators.
    pub change: Change,
}

impl Reconfig {
    /// An order of this format.
    #[must_use]
    pub const fn new(epoch: Epoch, valid_until_ms: u64, change: Change) -> Self {
        Self { version: Version, epoch, valid_until_ms, change }
    }

    /// The bytes that the admins sign.
    #[must_use]
    pub fn signing_message(&self, chain_id: Hash) -> Vec<u8> {
        Domain { chain_id, epoch: self.epoch }.signing_message("creto reconfig v1", self)
    }

    /// The bytes that each key signs which has to agree to the change: the epoch, the change, and
    /// what a new validator's node knows. The admins alone say until when the order is valid.
    #[must_use]
    pub fn consent_message(&self, chain_id: Hash, ready: Option<Ready>) -> Vec<u8> {
        Domain { chain_id, epoch: self.epoch }
            .signing_message("creto consent v1", &(&self.change, ready))
    }
}

/// An order with its signatures.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedReconfig {
    /// The order.
    pub reconfig: Reconfig,
    /// Signatures of admins over [`Reconfig::signing_message`].
    pub admins: AdminSignatures,
    /// The proof that the new validator's node follows the chain. Adding and replacing need it.
    pub ready: Option<Ready>,
    /// The signature of each key of [`Change::concerned`] over [`Reconfig::consent_message`].
    pub consents: Vec<Signature>,
}

impl SignedReconfig {
    /// An order that the admins among `signers` signed. Nobody else has agreed to it yet.
    #[must_use]
    pub fn new(
        reconfig: Reconfig,
        chain_id: Hash,
        policy: &AdminPolicy,
        signers: &[&dyn Signer],
    ) -> Self {
        let admins = policy.sign(&reconfig.signing_message(chain_id), signers);
        Self { reconfig, admins, ready: None, consents: Vec::new() }
    }

    /// The key of the node that joins by the order, if that node has still to agree.
    #[must_use]
    pub fn awaits(&self) -> Option<&PublicKey> {
        let change = &self.reconfig.change;
        let is_open = change.joins() && self.ready.is_none() && self.consents.is_empty();
        change.new_key().filter(|_| is_open)
    }
}

/// An owner's answer to the order of another owner: a file that people exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Approval {
    /// Signatures of admins over [`Reconfig::signing_message`].
    pub admins: AdminSignatures,
    /// Signatures of keys of [`Change::concerned`] over [`Reconfig::consent_message`].
    pub consents: Vec<Signature>,
}

/// Why an order is void.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Void {
    /// The order is for another epoch, too late, or valid for more than a week.
    #[error(
        "the order is of another epoch, has expired, or is valid for more than a week; make a new \
         order for this epoch, and compare your clock with the validators' if that is refused, too"
    )]
    Late,
    /// Too few admins signed.
    #[error(transparent)]
    Admins(#[from] TooFewAdmins),
    /// A key that the change concerns did not agree.
    #[error(
        "a signature beside the admins' is missing or does not verify: a new key signs, the old \
         key of a rotation, and every validator for a higher protocol version"
    )]
    Consent,
    /// The new key is or was in use.
    #[error("the new key is or was in use on this chain; make a fresh one")]
    KeyUsed,
    /// There is no such validator, or the new name is empty, too long or taken.
    #[error(
        "no validator has this id, or the new name is empty, too long or taken; look at the members"
    )]
    Member,
    /// The protocol does not know the resulting number of validators.
    #[error(
        "it would leave no validator, or more than {MAX_MEMBERS}, or more than 3 under fault model \
         `crash`"
    )]
    Count,
    /// The new key's node does not know the chain, or said so too long ago.
    #[error(
        "READY is missing, is older than a minute, or names no recent chain hash of this chain; \
         ask the new node for it again"
    )]
    Ready,
    /// No cluster can run with the parameters.
    #[error(
        "its parameters are not sound: no interval may be 0, the window is at least two checkpoint \
         intervals, and recent_payloads at least {MAX_MEMBERS}"
    )]
    Parameters,
    /// The admins could never sign, or one of them could sign twice.
    #[error(
        "the new admin policy is not sound: a chain has 1 to {MAX_ADMINS} distinct admin keys, of \
         which 1 up to all have to sign"
    )]
    Policy,
    /// The protocol version would not rise.
    #[error("the chain runs protocol version {0}, and an upgrade names a higher one")]
    Protocol(u32),
}
