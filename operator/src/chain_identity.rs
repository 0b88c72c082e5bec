//! The identity of a cluster's chain, and the errors that only a person can resolve.
//!
//! [`crate::cluster::identity`] decides these values, and the builders in [`crate::resources`] read
//! them.

use cretoai_types::{Hash, SignedGenesis};
use std::sync::Arc;

/// Which chain the pods belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainIdentity {
    /// UID of the CretoCluster that the chain was, or will be, born under.
    pub cluster_uid: String,
    /// Fingerprint of the control key, once it is made. It goes with its CretoCluster, and is made
    /// anew for the next one.
    pub control: Option<Hash>,
    /// The genesis, once the chain is born.
    pub genesis: Option<Arc<SignedGenesis>>,
    /// The admin key is gone or exchanged: the chain runs on, but nobody can change its members.
    pub admin_key_lost: Option<TerminalError>,
    /// No node has proven the newest epoch to this operator yet. That epoch may have other admins
    /// than the newest one that the operator knows.
    pub admins_unproven: bool,
    /// The admin key that is to replace the chain's present one, until the chain knows it.
    pub next_admin: Option<Hash>,
}

/// A problem that no retry fixes, so that a person has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminalError {
    /// For programs.
    pub reason: TerminalReason,
    /// For people: what is missing or left over, by name, and what to do.
    pub message: String,
}

/// Why a person has to decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminalReason {
    /// The spec is not one that makes a chain.
    InvalidSpec,
    /// An object of ours would have the name of somebody else's.
    NameTaken,
    /// Parts of an earlier chain are there, but not all.
    PartsMissing,
    /// Parts of an earlier CretoCluster are there that make no chain, or not the one that is asked
    /// for.
    LeftOver,
    /// The chain was born, but its genesis is gone.
    GenesisMissing,
    /// The genesis does not verify.
    GenesisInvalid,
    /// The admin key is gone.
    AdminKeyMissing,
    /// The admin key is not the one that the chain knows.
    AdminKeyWrong,
    /// The Secret of the control key holds none.
    ControlKeyInvalid,
    /// Volumes of a chain that is not ours.
    VolumesHoldChain,
}

impl TerminalReason {
    /// As a condition's reason.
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

    /// Whether it is about the keys, so that the condition KeysValid is false.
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
