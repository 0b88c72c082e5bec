//! The log of the evidence of misbehaviour that the chain has executed, in chain order. It is equal
//! on all nodes, and never pruned.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `evidence/` sequence, index | [`Counted`] |
//!
//! The protocol bounds the number of offences of one key, so the length of the list is bounded by
//! the number of keys.

use super::Chain;
use crate::{
    db::Database,
    error::StorageError,
    schema::{CONSENSUS, keys::STATE},
    sync::lock,
};
use anyhow::{Context, ensure};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_consensus::engine::Execution;
use cretoai_types::{ChainState, Evidence, Hash, Offence, Sequence, decode, encode};
use rocksdb::{Direction, IteratorMode, WriteBatch};
use std::sync::{Arc, Mutex, MutexGuard};

const PREFIX: &[u8] = b"evidence/";

/// One piece of evidence that the chain has executed and counted against a validator.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Counted {
    /// The sequence that executed it.
    pub sequence: Sequence,
    /// The offence that the evidence proves.
    pub offence: Offence,
    /// The two signed objects.
    pub evidence: Evidence,
}

/// The entry of one piece of evidence in the in-memory index.
#[derive(Debug)]
pub(crate) struct IndexEntry {
    key: Vec<u8>,
    sequence: Sequence,
    /// The hash over all evidence up to this piece.
    running_hash: Hash,
}

fn key(sequence: Sequence, index: u32) -> Vec<u8> {
    [PREFIX, &sequence.0.to_be_bytes(), &index.to_be_bytes()].concat()
}

/// The evidence of misbehaviour that the chain has executed, in order.
pub struct EvidenceLog {
    db: Arc<Database>,
    chain: Arc<Chain>,
    /// The index of the evidence rows. Readers extend it on demand.
    entries: Mutex<Vec<IndexEntry>>,
}

impl EvidenceLog {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>) -> Self {
        Self { db: Arc::clone(db), chain: Arc::clone(chain), entries: Mutex::default() }
    }

    /// Returns at most `count` pieces of evidence from number `first` on, in chain order, and the
    /// total number of pieces.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn page(&self, first: usize, count: usize) -> Result<(Vec<Counted>, usize), StorageError> {
        let (keys, total) = {
            let entries = self.lock_index()?;
            let page = entries.iter().skip(first).take(count);
            (page.map(|piece| piece.key.clone()).collect::<Vec<_>>(), entries.len())
        };

        let mut page = Vec::with_capacity(keys.len());
        for key in &keys {
            let counted = self.db.get(CONSENSUS, key)?;
            page.push(counted.ok_or_else(|| self.db.damaged("evidence is missing"))?);
        }
        Ok((page, total))
    }

    /// Locks the index, and extends it by the rows that were written since the last call. Each row
    /// is thus read once after a start.
    fn lock_index(&self) -> Result<MutexGuard<'_, Vec<IndexEntry>>, StorageError> {
        let mut entries = lock(&self.entries);

        // New evidence always has a greater key.
        let after = entries.last().map(|last| [last.key.as_slice(), &[0]].concat());
        let after = after.unwrap_or_else(|| PREFIX.to_vec());
        let from = IteratorMode::From(&after, Direction::Forward);
        for entry in self.db.rocks.iterator_cf(&self.db.family(CONSENSUS)?, from) {
            let (key, bytes) = entry.map_err(|e| self.db.failed(e))?;
            if !key.starts_with(PREFIX) {
                break;
            }

            let Counted { sequence, evidence, .. } =
                decode(&bytes).map_err(|e| self.db.unreadable(&e))?;
            let before = entries.last().map_or(Hash::ZERO, |last| last.running_hash);
            let running_hash = evidence.counted_after(before, sequence);
            entries.push(IndexEntry { key: key.into_vec(), sequence, running_hash });
        }
        Ok(entries)
    }

    /// Returns true if evidence is missing because this node joined at a later snapshot. The stored
    /// evidence then has other numbers than on other nodes.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn lacks_evidence(&self) -> Result<bool, StorageError> {
        if self.chain.base()?.is_none_or(|base| base.joined_ms.is_none()) {
            return Ok(false);
        }

        let Some(state) = self.db.get::<ChainState>(CONSENSUS, STATE)? else { return Ok(false) };
        let entries = self.lock_index()?;
        // More evidence may have counted since the state was read.
        let counted = entries.iter().rfind(|piece| piece.sequence <= state.sequence);
        Ok(counted.map_or(Hash::ZERO, |last| last.running_hash) != state.evidence)
    }

    /// Returns the evidence up to `last` for a peer's backfill, or `None` if this node lacks some.
    pub(crate) fn export_evidence(
        &self,
        last: Sequence,
    ) -> Result<Option<Vec<(Sequence, Evidence)>>, StorageError> {
        if self.lacks_evidence()? {
            return Ok(None);
        }

        let (pieces, _) = self.page(0, usize::MAX)?;
        let all = pieces.into_iter().map(|counted| (counted.sequence, counted.evidence));
        Ok(Some(all.take_while(|(sequence, _)| *sequence <= last).collect()))
    }

    /// Stores the evidence before a snapshot, if it has the hash that the snapshot certifies.
    pub(crate) fn import_evidence(
        &self,
        list: Vec<(Sequence, Evidence)>,
        certified: Hash,
    ) -> anyhow::Result<()> {
        let hash =
            list.iter().fold(Hash::ZERO, |hash, (at, evidence)| evidence.counted_after(hash, *at));
        ensure!(hash == certified, "the evidence does not match the snapshot");

        let mut batch = WriteBatch::default();
        for of_record in list.chunk_by(|a, b| a.0 == b.0) {
            for (index, (sequence, evidence)) in (0..).zip(of_record.iter().cloned()) {
                let offence = evidence.offence().context("the evidence proves no offence")?;
                let counted = Counted { sequence, offence, evidence };
                self.db.put(&mut batch, CONSENSUS, &key(sequence, index), &encode(&counted))?;
            }
        }

        let mut entries = lock(&self.entries);
        entries.clear();
        Ok(self.db.commit_unsynced(batch)?)
    }

    /// Adds the evidence that a decision has executed to `batch`.
    pub(crate) fn put_evidence(
        &self,
        batch: &mut WriteBatch,
        execution: &Execution,
    ) -> Result<(), StorageError> {
        let sequence = execution.record.proposal.sequence;
        for (index, (offence, evidence)) in (0..).zip(&execution.evidence) {
            let counted = Counted { sequence, offence: *offence, evidence: evidence.clone() };
            self.db.put(batch, CONSENSUS, &key(sequence, index), &encode(&counted))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{db::options::StorageOptions, metrics::StoreMetrics, storage::Storage};
    use cretoai_types::{Ballot, Epoch, NodeId, OffenceKind, Phase, Signature, View, Vote};

    #[test]
    fn a_page_of_evidence_is_read_without_the_pages_before_it() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();
        let vote = Vote {
            ballot: Ballot {
                epoch: Epoch(0),
                phase: Phase::Commit,
                view: View(1),
                sequence: Sequence(2),
                digest: Hash::ZERO,
                voter: NodeId(3),
            },
            signature: Signature::from([4; Signature::SIZE]),
        };

        let kind = OffenceKind::Votes(true, View(1), Sequence(2));
        let counted = |sequence: u64| Counted {
            sequence: Sequence(sequence),
            offence: Offence { epoch: Epoch(0), accused: NodeId(3), kind },
            evidence: Evidence::Votes(vote.clone(), vote.clone()),
        };

        let write = |sequence: u64| {
            let mut batch = WriteBatch::default();
            let row = encode(&counted(sequence));
            storage.db.put(&mut batch, CONSENSUS, &key(Sequence(sequence), 0), &row).unwrap();
            storage.db.commit(batch, false).unwrap();
        };

        (5..8).for_each(write);
        assert_eq!(storage.evidence.page(1, 1).unwrap(), (vec![counted(6)], 3));
        // A reader of the rows before would count one less.
        let family = storage.db.family(CONSENSUS).unwrap();
        storage.db.rocks.delete_cf(&family, key(Sequence(5), 0)).unwrap();
        write(8);
        assert_eq!(storage.evidence.page(2, 9).unwrap(), (vec![counted(7), counted(8)], 4));
        assert_eq!(storage.evidence.page(4, 9).unwrap(), (vec![], 4));
    }
}
