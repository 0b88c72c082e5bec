//! Stores the ids of the executed payloads that are still valid, so that a start need not read
//! their vertices.
//!
//! | key in `recent` | value |
//! |---|---|
//! | the second of `valid_until`, sequence | author, id and `valid_until` of the payloads that the sequence executed |
//!
//! Invariant: the rows of a second are deleted once the chain's time has passed it. What is left is
//! exactly what the engine remembers.

use crate::{
    db::Database,
    error::StorageError,
    schema::{RECENT, rows::Finalized},
};
use cretoai_consensus::engine::Remembered;
use cretoai_types::{CheckedVertex, Hash, NodeId, Outcome, Sequence, decode, encode};
use rocksdb::{Direction, IteratorMode, WriteBatch};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Author, id and `valid_until` in Unix milliseconds.
type Executed = (NodeId, Hash, u64);

/// The executed payloads that the engine must remember in order to detect duplicates.
pub(crate) struct RecentPayloads {
    db: Arc<Database>,
    /// The second of the chain's time before which `recent` has no rows.
    forgotten: AtomicU64,
}

impl RecentPayloads {
    pub(crate) fn new(db: &Arc<Database>) -> Self {
        Self { db: Arc::clone(db), forgotten: AtomicU64::default() }
    }

    /// Deletes all rows. A node that joins at a snapshot learns what has executed since from the
    /// records.
    pub(crate) fn forget_recent(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let from = 0_u64.to_be_bytes();
        let to = u64::MAX.to_be_bytes();
        batch.delete_range_cf(&self.db.family(RECENT)?, from, to);
        Ok(())
    }

    /// Returns the executed payloads that are valid in the second of `time_ms` or later.
    pub(crate) fn recent(&self, time_ms: u64) -> Result<Vec<Remembered>, StorageError> {
        let mut recent = Vec::new();
        let first = (time_ms / 1_000).to_be_bytes();
        let from = IteratorMode::From(&first, Direction::Forward);
        for row in self.db.rocks.iterator_cf(&self.db.family(RECENT)?, from) {
            let (key, value) = row.map_err(|e| self.db.failed(e))?;
            let sequence = key.last_chunk().copied().map(u64::from_be_bytes).map(Sequence);
            let sequence =
                sequence.ok_or_else(|| self.db.damaged("a key in recent is too short"))?;
            let executed: Vec<Executed> = decode(&value).map_err(|e| self.db.unreadable(&e))?;
            recent.extend(executed.into_iter().map(|(author, id, valid_until_ms)| Remembered {
                author,
                id,
                valid_until_ms,
                sequence,
            }));
        }
        Ok(recent)
    }

    /// Stores the payloads that a decision executed, and deletes those that have expired by its
    /// time.
    pub(crate) fn put_recent<'v>(
        &self,
        batch: &mut WriteBatch,
        finalized: &Finalized,
        vertices: impl Iterator<Item = &'v CheckedVertex>,
    ) -> Result<(), StorageError> {
        let proposal = &finalized.record.proposal;
        let mut seconds: BTreeMap<u64, Vec<Executed>> = BTreeMap::new();
        for (vertex, outcomes) in vertices.zip(&finalized.outcomes) {
            for ((id, payload), outcome) in vertex.payloads().zip(outcomes) {
                if *outcome == Outcome::Executed {
                    let valid_until_ms = payload.valid_until_ms;
                    let second = seconds.entry(valid_until_ms / 1_000).or_default();
                    second.push((vertex.header().author, id, valid_until_ms));
                }
            }
        }

        let first_second = self.forget_expired(batch, proposal.time_ms)?;
        for (second, executed) in seconds.split_off(&first_second) {
            let key = [second.to_be_bytes(), proposal.sequence.0.to_be_bytes()].concat();
            self.db.put(batch, RECENT, &key, &encode(&executed))?;
        }
        Ok(())
    }

    /// Deletes the payloads that have expired at `time_ms`. Returns the first second that may have
    /// rows.
    pub(crate) fn forget_expired(
        &self,
        batch: &mut WriteBatch,
        time_ms: u64,
    ) -> Result<u64, StorageError> {
        let now = time_ms / 1_000;
        let before = self.forgotten.fetch_max(now, Ordering::Relaxed);
        if before < now {
            let family = self.db.family(RECENT)?;
            batch.delete_range_cf(&family, before.to_be_bytes(), now.to_be_bytes());
        }
        Ok(now.max(before))
    }
}
