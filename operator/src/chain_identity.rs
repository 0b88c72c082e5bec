//! The identity of a cluster's chain, and the errors that only a person can resolve.
//!
//! A chain is a ledger that a set of validators, the nodes that vote, keep together. It is defined
//! by its genesis, the signed list of its first validators, and bootstrapping it means creating
//! that genesis. The admin key signs the genesis and each later change of the validators, which
//! starts a new epoch. The control key authenticates the operator to the nodes.
//!
//! In each reconcile, [`crate::cluster::identity`] derives these values from what was observed, and
//! the builders in [`crate::resources`] read them.

use cretoai_types::{Hash, SignedGenesis};
use std::sync::Arc;

/// The chain that a cluster's pods belong to, and the state of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainIdentity {
    /// The UID of the CretoCluster under which the chain was, or will be, bootstrapped.
    pub cluster_uid: String,
    /// The fingerprint of the control key, once that exists. The key is deleted with its
    /// CretoCluster, and the next one gets a new key.
    pub control: Option<Hash>,
    /// The genesis, once the chain is bootstrapped.
    pub genesis: Option<Arc<SignedGenesis>>,
    /// Set if the admin key is missing or was swapped. The chain keeps running, but nobody can
    /// change its members.
    pub admin_key_lost: Option<TerminalError>,
    /// True if no node has proven the newest epoch to this operator yet, by showing the signed
    /// changes that lead to it. That epoch may have other admin keys than the newest one that the
    /// operator knows.
    pub admins_unproven: bool,
    /// The fingerprint of the admin key that is to replace the chain's present one. It is set until
    /// the chain has accepted the new key.
    pub next_admin: Option<Hash>,
}

/// A problem that no retry fixes, so that a person has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminalError {
    /// The machine-readable cause.
    pub reason: TerminalReason,
    /// The message for the user, which names what is missing or left over, and what to do.
    pub message: String,
}

/// The cause of a [`TerminalError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminalReason {
    /// The spec is invalid.
    InvalidSpec,
    /// A foreign object has the name of one that the operator has to create.
    NameTaken,
    /// Some objects of an earlier chain exist, but not all.
    PartsMissing,
    /// An earlier CretoCluster left objects that form no chain, or not the requested one.
    LeftOver,
    /// The chain was bootstrapped, but its genesis is gone.
    GenesisMissing,
    /// The genesis does not verify.
    GenesisInvalid,
    /// The admin key is gone.
    AdminKeyMissing,
    /// The admin key is not the one that the chain knows.
    AdminKeyWrong,
    /// The Secret of the control key holds no valid key.
    ControlKeyInvalid,
    /// The volumes hold another chain.
    VolumesHoldChain,
}

impl TerminalReason {
    /// Returns the `reason` of the status condition.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InvalidSpec => "InvalidSpec",
            Self::NameTaken => "NameTaken",
            Self::PartsMissing => "PartsMissing",
            Self::LeftOver => "LeftOver",
            Self::GenesisMissing => "GenesisMissing",
            Self::GenesisInvalid => "GenesisInvalid",
            Self::AdminKeyMissing => "AdminKeyMissing",
            Self::AdminKeyWrong => "AdminKeyWrong",
            Self::ControlKeyInvalid => "ControlKeyInvalid",
            Self::VolumesHoldChain => "VolumesHoldChain",
        }
    }

    /// Returns true if the error makes the condition KeysValid false.
    #[must_use]
    pub const fn concerns_keys(self) -> bool {
        matches!(
            self,
            Self::GenesisMissing
                | Self::GenesisInvalid
                | Self::AdminKeyMissing
                | Self::AdminKeyWrong
                | Self::ControlKeyInvalid
        )
    }
}
