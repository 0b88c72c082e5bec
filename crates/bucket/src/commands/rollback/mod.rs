//! Relates the chains below one prefix of a bucket, so that a restore does not roll a ledger back
//! unnoticed. Each restore starts a new chain, so one ledger may have several.
//!
//! [`Family`] reads them, and gives each a relation by the rules of
//! [`cretoai_archive_rules::descent`]. A restore's preflight, the fence and the erasure orders of
//! [`Relatives`] all use those relations.

mod family;
mod relatives;

pub use family::Family;
pub use relatives::Relatives;

use cretoai_types::Hash;
use jiff::Timestamp;
use std::{fmt, ops::RangeInclusive};

/// A chain that continues another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// The ID of the chain.
    pub chain_id: Hash,
    /// The chain's cluster, as `NAMESPACE/NAME`.
    pub cluster: String,
    /// Whether a holder of the backup key wrote its genesis. Anybody who can write to the bucket
    /// can add an unencrypted successor.
    pub is_authentic: bool,
}

/// The end of a chain in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChainEnd {
    /// The chain.
    pub chain_id: Hash,
    /// The chain's last sequence.
    pub sequence: u64,
    /// The time of that record. If it cannot be read, this is the time of its backup.
    pub time: Timestamp,
}

/// Chains of one cluster that have each gone on by themselves, so that a person has to choose.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    /// The end of each competing chain.
    pub ends: Vec<ChainEnd>,
}

impl Fork {
    /// Returns true if `chain` is one of the competing chains.
    #[must_use]
    pub fn involves(&self, chain: Hash) -> bool {
        self.ends.iter().any(|end| end.chain_id == chain)
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends = self.ends.iter().map(|ChainEnd { chain_id, sequence, time }| {
            format!("chain {chain_id} ends with record {sequence} of {time}")
        });
        write!(f, "the ledger has forked: {}", Vec::from_iter(ends).join(", and "))
    }
}

/// The records of an ancestor after the point from which it was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Abandoned {
    /// The ancestor.
    pub chain_id: Hash,
    /// The ancestor's records that the restored chain lacks.
    pub records: RangeInclusive<u64>,
}

impl fmt::Display for Abandoned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chain_id = self.chain_id;
        let first = self.records.start();
        let last = self.records.end();
        write!(
            f,
            "records {first} to {last} of chain {chain_id} are left out; they stay in the bucket"
        )
    }
}

/// The chain that continues a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Descent {
    /// A chain that no other one continues. With a fork, it is only one of the choices.
    pub newest: Hash,
    /// The records of its ancestors that the newest chain leaves out.
    pub abandoned: Vec<Abandoned>,
    /// Set if other chains compete with the newest one.
    pub fork: Option<Fork>,
}
