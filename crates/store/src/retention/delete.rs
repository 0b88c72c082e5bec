//! Builds and commits the batch that deletes the oldest records.

use crate::{
    chain::{Chain, base::Base},
    db::Database,
    error::{StorageError, undamaged},
    ids::IdIndex,
    proofs::Proofs,
    read::History,
    reclaim::Reclaimer,
    schema::{CONSENSUS, PAYLOADS, keys::epoch_end_key, rows::Location},
    sealed::Segments,
    sync::lock,
    tail::{Tail, keys::place},
    topics::TopicIndex,
    write::RecordWriter,
};
use cretoai_types::{Epoch, Genesis, Hash, Outcome, Sequence, encode};
use rocksdb::WriteBatch;
use std::{collections::BTreeSet, sync::Arc};

/// A batch ends after the record with which it reaches this many payloads.
const MAX_BATCH_PAYLOADS: usize = 1 << 16;
/// The number of index rows that are checked while the write lock blocks the engine's turns.
const ROWS_PER_WRITE_LOCK: usize = 64;
/// An upper bound of the bytes in the small rows of one vertex.
const VERTEX_ROW_BYTES: u64 = 512;
/// An upper bound of the bytes for one payload in an id file.
const ID_ENTRY_BYTES: u64 = 12;
/// An upper bound of the bytes that a row frees for each byte of its tombstone.
const ROW_PER_TOMBSTONE: u64 = 3;

/// Deletes one batch of the oldest records with their index rows, and moves the base.
pub(crate) struct RecordDeleter {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    proofs: Arc<Proofs>,
    topics: Arc<TopicIndex>,
    ids: Arc<IdIndex>,
    history: Arc<History>,
    records: Arc<RecordWriter>,
    reclaimer: Arc<Reclaimer>,
}

impl RecordDeleter {
    #[expect(clippy::too_many_arguments, reason = "the arguments list all that it may touch")]
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        proofs: &Arc<Proofs>,
        topics: &Arc<TopicIndex>,
        ids: &Arc<IdIndex>,
        history: &Arc<History>,
        records: &Arc<RecordWriter>,
        reclaimer: &Arc<Reclaimer>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            proofs: Arc::clone(proofs),
            topics: Arc::clone(topics),
            ids: Arc::clone(ids),
            history: Arc::clone(history),
            records: Arc::clone(records),
            reclaimer: Arc::clone(reclaimer),
        }
    }

    /// Keeps the headers of those `epochs` that end at or before the record `last`, which the same
    /// batch deletes. Each epoch comes with the id of its chain.
    fn keep_epoch_ends(
        &self,
        batch: &mut WriteBatch,
        epochs: &BTreeSet<(Hash, Epoch)>,
        last: Sequence,
    ) -> Result<(), StorageError> {
        for &(chain_id, epoch) in epochs {
            let certificate = match self.chain.older_epochs(chain_id)? {
                Some(steps) => steps.get(epoch.0 as usize).map(|step| step.certificate.clone()),
                None => undamaged(self.chain.epoch_certificate(epoch))?,
            };

            let end = certificate.map(|certificate| certificate.state);
            if let Some(end) = end.filter(|end| end.sequence <= last)
                && let Some(header) = undamaged(self.history.epoch_end_record(chain_id, &end))?
            {
                self.db.put(batch, CONSENSUS, &epoch_end_key(&end), &encode(&header))?;
            }
        }
        Ok(())
    }

    /// Deletes the records from `first` on, at most up to `last`, with the index rows of their
    /// payloads. The last deleted record becomes the base.
    pub(super) fn delete_oldest(
        &self,
        genesis: &Genesis,
        first: Sequence,
        last: Sequence,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let mut unfreed = lock(&self.reclaimer.unfreed);
        let mut authors = BTreeSet::new();
        let mut payloads = 0;
        let mut non_final_ids = Vec::new();
        let mut freed_bytes = 0;
        let chain_id = genesis.chain_id();
        let mut newest = None;
        let mut epochs = BTreeSet::new();

        let mut next = first;
        while next <= last {
            let sequence = next;
            let Some(finalized) = undamaged(self.history.finalized(sequence))? else {
                next = self.history.skip_damage(sequence);
                continue;
            };

            next = sequence.next();
            let decided_by = self.chain.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
            epochs.insert((decided_by, finalized.epoch));
            if !self.segments.is_sealed(sequence) {
                let certificate = undamaged(self.proofs.checkpoint_at(sequence))?;
                freed_bytes += (encode(&finalized).len() + encode(&certificate).len()) as u64
                    + VERTEX_ROW_BYTES * finalized.places.len() as u64;
            }

            for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
                unfreed.add(author, tip.height);
                if decided_by == chain_id {
                    authors.insert(author);
                }

                let vertex = self.history.compact_of(sequence, author, tip).map(Some);
                let Some(vertex) = undamaged(vertex)? else { continue };
                let bytes = self.tail.stored_size(&place(author, tip))?;
                unfreed.bytes += bytes;
                freed_bytes += bytes + ID_ENTRY_BYTES * outcomes.len() as u64;
                payloads += outcomes.len();
                self.topics.delete_topics(&mut batch, sequence, &vertex.payloads)?;

                for (payload, outcome) in vertex.payloads.iter().zip(outcomes) {
                    let id = payload.id(decided_by);
                    if outcome.is_final() {
                        self.delete_location(&mut batch, id, *outcome, sequence)?;
                    } else {
                        non_final_ids.push(id);
                    }
                }

                // Delete the vertices of an older chain one by one. Deleting a range of heights
                // would also delete vertices of this chain.
                if decided_by != chain_id {
                    self.tail.delete_rows(&mut batch, &place(author, tip))?;
                }
            }

            newest = Some(finalized);
            if payloads >= MAX_BATCH_PAYLOADS {
                break;
            }
        }

        drop(unfreed);
        let Some(newest) = newest else { return Ok(()) };
        let proposal = &newest.record.proposal;
        let sequence = proposal.sequence;
        let tips = if self.chain.past_of(sequence)?.is_some() {
            Vec::new()
        } else {
            let validators = self.chain.validators_of(genesis, newest.epoch)?;
            validators.ids().zip(proposal.cut.iter().copied()).collect()
        };

        let base = Base {
            sequence,
            chain_hash: newest.chain_hash,
            time_ms: proposal.time_ms,
            tips,
            joined_ms: self.chain.base()?.and_then(|before| before.joined_ms),
        };

        self.keep_epoch_ends(&mut batch, &epochs, sequence)?;
        self.records.delete_below(&mut batch, &base, authors)?;
        self.delete_open(&non_final_ids, sequence)?;

        let tombstones = batch.size_in_bytes() + size_of_val(non_final_ids.as_slice());
        freed_bytes += ROW_PER_TOMBSTONE * tombstones as u64;
        lock(&self.reclaimer.space).note_pruned(first, sequence, freed_bytes);
        self.db.commit_unsynced(batch)
    }

    /// Deletes the index rows up to `last` of payloads whose outcome is not final.
    ///
    /// A turn may order such a payload again at any moment, so the write lock is held from the read
    /// of a row to its deletion.
    fn delete_open(&self, ids: &[Hash], last: Sequence) -> Result<(), StorageError> {
        let family = self.db.family(PAYLOADS)?;
        for ids in ids.chunks(ROWS_PER_WRITE_LOCK) {
            let mut batch = WriteBatch::default();
            let unlogged = self.db.lock_writes();
            for id in ids {
                let location: Option<Location> = undamaged(self.db.get(PAYLOADS, &id.0))?;
                if location.is_some_and(|location| {
                    location.sequence <= last && !location.outcome.is_final()
                }) {
                    batch.delete_cf(&family, id.0);
                }
            }
            self.db.write_unsynced(batch, &unlogged)?;
        }
        Ok(())
    }

    /// Deletes the index row of a payload with a final outcome, if the row points to `sequence`. It
    /// may point elsewhere: a payload that expired in this record may have executed in an earlier
    /// one.
    fn delete_location(
        &self,
        batch: &mut WriteBatch,
        id: Hash,
        outcome: Outcome,
        sequence: Sequence,
    ) -> Result<(), StorageError> {
        let has_row = match outcome {
            // The row of a payload in an id file is usually gone, and a tombstone takes space.
            Outcome::Executed if self.ids.catalog.covers(sequence) => {
                !matches!(self.db.get::<Location>(PAYLOADS, &id.0), Ok(None))
            }
            Outcome::Executed => true,
            Outcome::Duplicate { .. } => false,
            _ => undamaged(self.ids.location_row(&id))?
                .is_some_and(|location| location.sequence == sequence),
        };
        if has_row {
            batch.delete_cf(&self.db.family(PAYLOADS)?, id.0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{db::options::StorageOptions, metrics::StoreMetrics, storage::Storage};

    #[test]
    fn a_payload_that_executes_while_its_early_copy_is_deleted_keeps_its_place() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();
        let order = |id: Hash, sequence: u64, outcome: Outcome| {
            let sequence = Sequence(sequence);
            let place = Location { sequence, index: 0, vertex: 0, position: 0, outcome };
            let mut batch = WriteBatch::default();
            storage.db.put(&mut batch, PAYLOADS, &id.0, &encode(&place)).unwrap();
            storage.db.commit(batch, false).unwrap();
        };

        let [early, executed] = [1, 2].map(|n| Hash([n; 32]));
        order(early, 3, Outcome::Early);
        order(executed, 3, Outcome::Early);

        // Retention has read record 3, and a turn orders one of its payloads again.
        order(executed, 9, Outcome::Executed);
        storage.deleter.delete_open(&[early, executed], Sequence(5)).unwrap();
        let place = |id: Hash| storage.history.location(&id).unwrap().map(|place| place.sequence);
        assert_eq!((place(early), place(executed)), (None, Some(Sequence(9))));
    }
}
