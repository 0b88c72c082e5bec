//! The base is the position in the chain before the first retained record. Retention and snapshots
//! raise it, and a backfill lowers it.

use super::Chain;
use crate::{
    error::StorageError,
    schema::{CONSENSUS, keys::BASE},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_consensus::engine::MAX_BEHIND_MS;
use cretoai_types::{
    ChainState, Genesis, Hash, NodeId, Payload, REMEMBERED_MS, Sequence, Tip, VALIDITY_WINDOW_MS,
};
use std::sync::atomic::Ordering;

/// The position in the chain before the first retained record.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Base {
    /// The last sequence whose record is not in the store.
    pub sequence: Sequence,
    /// The chain hash after that record.
    pub chain_hash: Hash,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
    /// The decided tip of each lane after that record. Empty if an ancestor chain decided the
    /// record, because the lanes of this chain start anew.
    pub tips: Vec<(NodeId, Tip)>,
    /// The time of the snapshot at which the node joined, if any, Unix milliseconds.
    pub joined_ms: Option<u64>,
}

impl Base {
    /// Returns true if `payload` may have executed at or before the base.
    pub(crate) const fn may_have_executed(&self, payload: &Payload) -> bool {
        self.sequence.0 > 0
            && payload.valid_until_ms <= self.time_ms.saturating_add(VALIDITY_WINDOW_MS)
    }

    /// Returns true if this node can compute the outcomes of all later decisions without asking its
    /// peers.
    ///
    /// That requires every payload that executed before the node's snapshot to have expired by the
    /// next decision. That decision is later than `newest_ms`, the time of the newest stored
    /// record, and at most [`MAX_BEHIND_MS`] behind the clocks, or no quorum votes for it.
    #[must_use]
    pub fn can_judge(&self, newest_ms: u64, now_ms: u64) -> bool {
        let next_ms = newest_ms.max(now_ms.saturating_sub(MAX_BEHIND_MS));
        self.joined_ms.is_none_or(|joined| next_ms > joined.saturating_add(REMEMBERED_MS))
    }
}

impl Chain {
    /// Returns the base, or `None` if the store has not recorded one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn base(&self) -> Result<Option<Base>, StorageError> {
        self.db.get(CONSENSUS, BASE)
    }

    /// Returns the first retained record, if older ones are missing. Does no I/O.
    #[must_use]
    pub fn pruned(&self) -> Option<Sequence> {
        let base = Sequence(self.pruned.load(Ordering::Relaxed));
        (base > Sequence(0)).then(|| base.next())
    }

    /// Returns the sequence before the first retained record of this chain, ignoring ancestors.
    pub(crate) fn before_first(&self) -> Result<Sequence, StorageError> {
        let opening = self.opening()?;
        Ok(self.base()?.map_or(opening, |base| base.sequence.max(opening)))
    }

    /// Returns the sequence, the chain hash and the lane tips before the first retained record of
    /// this chain.
    pub(crate) fn beginning(
        &self,
        genesis: &Genesis,
    ) -> Result<(Sequence, Hash, Vec<Tip>), StorageError> {
        if let Some(base) = self.base()?.filter(|base| !base.tips.is_empty()) {
            let tips = base.tips.into_iter().map(|(_, tip)| tip).collect();
            return Ok((base.sequence, base.chain_hash, tips));
        }

        let opening = ChainState::at_genesis(genesis);
        Ok((opening.sequence, opening.chain_hash, Vec::new()))
    }

    /// Returns the error for a missing part of a record. It is damage, unless retention deleted the
    /// whole record after the reader had found it.
    pub(crate) fn missing(&self, sequence: Sequence, what: String) -> StorageError {
        if self.pruned().is_some_and(|first| sequence < first) {
            return StorageError::Deleted(sequence);
        }

        match self.base() {
            Ok(Some(base)) if sequence <= base.sequence => StorageError::Deleted(sequence),
            Ok(_) => self.db.damaged(format!("{what} is missing")),
            Err(error) => error,
        }
    }

    /// Reads the base, so that [`Self::pruned`] reports it.
    pub(crate) fn load_base(&self) -> Result<(), StorageError> {
        if let Some(base) = self.base()? {
            self.pruned.store(base.sequence.0, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(crate) fn is_pruned(&self, sequence: Sequence) -> bool {
        self.pruned().is_some_and(|first| sequence < first)
    }

    /// Returns the first retained record, which may belong to an ancestor chain.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn first(&self) -> Result<Sequence, StorageError> {
        if let Some(base) = self.base()? {
            return Ok(base.sequence.next());
        }
        if self.past()?.is_empty() { Ok(self.opening()?.next()) } else { Ok(Sequence(1)) }
    }

    /// Sets the base that [`Self::pruned`] reports. It may be ahead of the stored one.
    pub(crate) fn publish_base(&self, base: Sequence) {
        self.pruned.store(base.0, Ordering::Relaxed);
    }

    /// Raises the base that [`Self::pruned`] reports, unless it is higher already.
    pub(crate) fn publish_base_at_least(&self, base: Sequence) {
        self.pruned.fetch_max(base.0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_judges_later_decisions_a_minute_after_its_snapshot() {
        const JOINED: u64 = 1_000_000;
        let base = |joined_ms| Base {
            sequence: Sequence(64),
            chain_hash: Hash::ZERO,
            time_ms: JOINED,
            tips: Vec::new(),
            joined_ms,
        };

        let joined = base(Some(JOINED));
        let whole = base(None);
        let old_enough = JOINED + REMEMBERED_MS + 1;
        assert!(whole.can_judge(JOINED, JOINED), "it began at no snapshot");
        assert!(!joined.can_judge(JOINED, JOINED), "a liar gave it the newest state");
        assert!(joined.can_judge(old_enough, JOINED), "the records since then are old enough");
        assert!(!joined.can_judge(old_enough - 1, old_enough));

        // On an idle chain the next decision has about the time of the clocks.
        assert!(joined.can_judge(JOINED, old_enough + MAX_BEHIND_MS));
        assert!(!joined.can_judge(JOINED, old_enough + MAX_BEHIND_MS - 1));
    }
}
