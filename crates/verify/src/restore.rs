//! Whether a record is part of a chain that was restored from a backup, once or several times.

use cretoai_types::{Genesis, Hash, Receipt, Sequence};
use std::fmt;

/// A restore that may have discarded entries of an extract's period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restore {
    /// The chain that was backed up.
    pub chain_id: Hash,
    /// Its last record that was kept.
    pub last_kept: Sequence,
    /// The time of that record or, if the extract lacks it, the start of the period.
    pub from_ms: u64,
    /// The time of the next record, in Unix milliseconds.
    pub to_ms: u64,
}

/// The relation of a verified receipt to the newest restored chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Restored {
    /// The chain continues a history that includes the record's sequence.
    Kept {
        /// The restored chain.
        chain: Hash,
    },
    /// The chain does not include the record.
    Lost {
        /// The restored chain.
        chain: Hash,
        /// The chain and the last sequence of the history that it continues.
        origin: Option<(Hash, Sequence)>,
    },
    /// The genesis of a chain in between is needed.
    Unknown {
        /// The restored chain.
        chain: Hash,
        /// The chain whose genesis is missing.
        missing: Hash,
    },
}

/// Follows origins from the newest of the `restored` geneses, which no other one continues, back to
/// the receipt's chain. Returns nothing if there is no such genesis.
#[must_use]
pub fn follow_restores(receipt: &Receipt, restored: &[Genesis]) -> Option<Restored> {
    let is_continued = |id: Hash| {
        restored.iter().any(|later| later.origin.as_ref().is_some_and(|o| o.chain_id == id))
    };
    let mut genesis = restored.iter().rfind(|genesis| !is_continued(genesis.chain_id()))?;
    let chain = genesis.chain_id();
    // Each genesis has the hash of the one before, so the walk has no cycle.
    loop {
        let Some(origin) = &genesis.origin else {
            return Some(Restored::Lost { chain, origin: None });
        };
        let lost = Restored::Lost { chain, origin: Some((origin.chain_id, origin.sequence())) };
        if receipt.sequence > origin.sequence() {
            return Some(lost);
        }
        if origin.chain_id == receipt.chain_id {
            let is_same = receipt.sequence < origin.sequence()
                || receipt.record.chain_hash(receipt.previous, receipt.sequence)
                    == origin.checkpoint.state.chain_hash;
            return Some(if is_same { Restored::Kept { chain } } else { lost });
        }
        match restored.iter().find(|earlier| earlier.chain_id() == origin.chain_id) {
            Some(earlier) => genesis = earlier,
            None => return Some(Restored::Unknown { chain, missing: origin.chain_id }),
        }
    }
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kept { chain } => write!(f, "chain {chain} continues that history"),
            Self::Lost { chain, origin: Some((origin, sequence)) } => write!(
                f,
                "it is not part of chain {chain}, which continues from sequence {sequence} of \
                 chain {origin}"
            ),
            Self::Lost { chain, origin: None } => write!(
                f,
                "it is not part of chain {chain}, which was not restored from the receipt's chain"
            ),
            Self::Unknown { chain, missing } => write!(
                f,
                "cannot tell whether it is part of chain {chain}, which descends from chain \
                 {missing}; add that chain's genesis with another --restored"
            ),
        }
    }
}
