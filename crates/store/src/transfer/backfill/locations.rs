//! The final pass of a backfill, which indexes the payloads that did not execute. Whether such a
//! payload gets an index row depends on the records before it, so this pass goes forwards.

use crate::{error::StorageError, storage::Storage, write::indexer::Indexer};
use cretoai_types::{Genesis, Outcome, Sequence};
use rocksdb::WriteBatch;
use std::sync::MutexGuard;

/// The number of records in one step.
const STEP: u64 = 256;

pub(super) struct Locations {
    next: Sequence,
    last: Sequence,
    /// The number of payloads of ancestor chains that the pass has seen.
    pub(super) restored_payloads: u64,
}

impl Locations {
    pub(super) const fn up_to(last: Sequence) -> Self {
        Self { next: Sequence(1), last, restored_payloads: 0 }
    }

    /// Indexes the next records. Returns whether the pass is complete.
    pub(super) fn step(
        &mut self,
        storage: &Storage,
        genesis: &Genesis,
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<bool, StorageError> {
        self.next = self.next.max(storage.chain.first()?);
        for sequence in (self.next.0..=self.last.0.min(self.next.0 + STEP)).map(Sequence) {
            let finalized = storage.history.record(sequence)?;
            let outcomes = finalized.outcomes.iter().flatten();
            if outcomes.clone().any(|outcome| *outcome != Outcome::Executed) {
                let (_, vertices) =
                    storage.history.sound_decision(genesis.chain_id(), sequence, None)?;

                let mut batch = WriteBatch::default();
                let mut indexer = Indexer::default();

                // A turn must not execute a payload between the read of its row and the write.
                let unlogged = storage.db.lock_writes();
                for ((index, vertex), outcomes) in (0..).zip(&vertices).zip(&finalized.outcomes) {
                    indexer.add(&storage.ids, (sequence, index), vertex.payloads(), outcomes)?;
                }

                indexer.flush(&storage.ids, &mut batch)?;
                storage.db.write_unsynced(batch, &unlogged)?;
            }

            if sequence <= genesis.opening() {
                self.restored_payloads += outcomes.count() as u64;
            }
            self.next = sequence.next();
        }
        Ok(self.next > self.last)
    }
}
