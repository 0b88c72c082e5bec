//! Retention: the oldest records go, a bounded number at a time.
//!
//! The rule: nothing goes that a node needs which begins at the newest snapshot that is served.
//! The certificate and the last header of each epoch stay for ever, and so does evidence. A backup
//! reads a frozen copy, which keeps its own files. Damaged records go like all others. They would
//! otherwise keep all later ones here, and no other node may have them any more for a repair.

use super::{
    CONSENSUS, Location, PAYLOADS, PruningWait, Storage, StorageError, StoredRecord,
    consensus::snapshot::Base, consensus::votes::STATE, tail::lanes::place,
};
use crate::{error::undamaged, size_limit::Reclaim, sync::lock};
use cretoai_types::{ChainState, Genesis, Hash, Outcome, Sequence, encode};
use rocksdb::WriteBatch;
use std::collections::BTreeSet;

/// The most records and payloads that go in one batch, where one record may exceed the second.
pub(crate) const RECORDS: u64 = 256;
const PAYLOADS_AT_ONCE: usize = 1 << 16;
/// The places that are looked at while a turn waits.
const PLACES: usize = 64;
/// Upper bounds of the bytes that a deletion frees: in the small rows of a vertex, in an id file
/// for a payload, and in a row for each byte of its tombstone.
const VERTEX_ROW_BYTES: u64 = 512;
const ID_ENTRY_BYTES: u64 = 12;
const ROW_PER_TOMBSTONE: u64 = 3;

/// What a look at the oldest records did.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Deleted,
    /// Nothing was deleted. There is a reason if records exceed a limit.
    Kept(Option<PruningWait>),
}

/// The part of the records that node.toml asks to keep. At the least, all that a joining node needs
/// stays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Records are kept for so many milliseconds of the chain's time.
    pub age_ms: Option<u64>,
    /// The store has at most so many bytes, not counting those that it can reclaim.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Whether anything ever goes.
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.age_ms.is_some() || self.bytes.is_some()
    }
}

impl Storage {
    /// Deletes the oldest records, as many as fit one batch, if retention does not ask for them.
    /// Returns whether there may be more to delete.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune(&self, retention: Retention) -> Result<bool, StorageError> {
        self.prune_at(retention, u64::MAX)
    }

    /// As [`Self::prune`], but a record must also have reached its age at the local time `wall_ms`.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune_at(&self, retention: Retention, wall_ms: u64) -> Result<bool, StorageError> {
        let mut step = self.delete_due(retention, wall_ms)?;
        if let Some(limit) = retention.bytes
            && step != Step::Deleted
            && !self.is_retention_held()
        {
            match self.reclaim_for_limit(limit)? {
                Reclaim::NotDue => {}
                Reclaim::Continues => step = Step::Kept(Some(PruningWait::Reclaiming)),
                Reclaim::Measured => step = self.delete_due(retention, wall_ms)?,
            }
        }
        self.set_pruning_wait(if let Step::Kept(wait) = step { wait } else { None });
        self.free_segments(&lock(&self.pruning))?;
        if let Some(limit) = retention.bytes {
            self.free_tables(limit)?;
        }
        self.free_vertex_files(&lock(&self.pruning))?;
        Ok(matches!(step, Step::Deleted | Step::Kept(Some(PruningWait::Reclaiming))))
    }

    fn delete_due(&self, retention: Retention, wall_ms: u64) -> Result<Step, StorageError> {
        // A node that begins at a snapshot waits for this, and not for tables to be written anew.
        let _pruning = lock(&self.pruning);
        let Some((genesis, newest)) =
            self.genesis()?.zip(self.get::<ChainState>(CONSENSUS, STATE)?)
        else {
            return Ok(Step::Kept(None));
        };
        let is_old = |stored: &StoredRecord, now_ms: u64| {
            let time_ms = stored.record.proposal.time_ms;
            retention.age_ms.is_some_and(|age_ms| time_ms.saturating_add(age_ms) < now_ms)
        };
        let is_large = match retention.bytes {
            Some(limit) => self.lasting_bytes()?.is_some_and(|lasting| lasting > limit),
            None => false,
        };
        let first = self.first()?;
        let wait = |reason| {
            let is_due = is_large
                || (retention.age_ms.is_some()
                    && undamaged(self.record_at(first))?.is_some_and(|it| is_old(&it, wall_ms)));
            Ok(Step::Kept(is_due.then_some(reason)))
        };
        if self.is_retention_held() {
            return wait(PruningWait::BackupRunning);
        }
        let needed = self.served_snapshot(newest.time_ms)?.map(|needed| needed.state.sequence);
        let mut last = Sequence(first.0.saturating_add(RECORDS - 1));
        // The last record that goes tells where the others begin.
        let newest_to_go = loop {
            if last > newest.sequence {
                return wait(PruningWait::PartialBatch(last));
            }
            if Some(last) > needed {
                return wait(PruningWait::NoSnapshot(last));
            }
            if let Some(readable) = undamaged(self.record_at(last))? {
                break readable;
            }
            last = self.skip_damage(last);
        };
        // Either clock alone may be ahead.
        if !is_large && !is_old(&newest_to_go, wall_ms) {
            return wait(PruningWait::PartialBatch(last));
        }
        if !is_large && !is_old(&newest_to_go, newest.time_ms) {
            return wait(PruningWait::ChainTime(last));
        }
        if !self.may_prune(last)? {
            return Ok(Step::Kept(Some(PruningWait::NotArchived(last))));
        }
        self.delete_oldest(&genesis.genesis, first, last)?;
        Ok(Step::Deleted)
    }

    /// The next sequence to try after an unreadable record. A segment that cannot be opened is
    /// skipped as a whole.
    fn skip_damage(&self, sequence: Sequence) -> Sequence {
        if !self.segment(sequence).is_err_and(|error| error.is_damage()) {
            return sequence.next();
        }
        let catalog = lock(&self.segments.catalog);
        catalog.containing(sequence).map_or(sequence, |info| info.last).next()
    }

    /// Deletes records from `first` on, at most up to `last`, with what leads to their payloads.
    fn delete_oldest(
        &self,
        genesis: &Genesis,
        first: Sequence,
        last: Sequence,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let mut unfreed = lock(&self.unfreed);
        let (mut authors, mut payloads) = (BTreeSet::new(), 0);
        let (mut open, mut freed) = (Vec::new(), 0);
        let chain_id = genesis.chain_id();
        let (mut newest, mut epochs) = (None, BTreeSet::new());
        let mut next = first;
        while next <= last {
            let sequence = next;
            let Some(finalized) = undamaged(self.finalized(sequence))? else {
                next = self.skip_damage(sequence);
                continue;
            };
            next = sequence.next();
            let decided_by = self.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
            epochs.insert((decided_by, finalized.epoch));
            if !self.is_sealed(sequence) {
                let certificate = undamaged(self.checkpoint_at(sequence))?;
                freed += (encode(&finalized).len() + encode(&certificate).len()) as u64
                    + VERTEX_ROW_BYTES * finalized.places.len() as u64;
            }
            for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
                unfreed.add(author, tip.height);
                if decided_by == chain_id {
                    authors.insert(author);
                }
                let vertex = self.compact_of(sequence, author, tip).map(Some);
                let Some(vertex) = undamaged(vertex)? else { continue };
                let bytes = self.stored_size(&place(author, tip))?;
                unfreed.bytes += bytes;
                freed += bytes + ID_ENTRY_BYTES * outcomes.len() as u64;
                payloads += outcomes.len();
                self.delete_topics(&mut batch, sequence, &vertex.payloads)?;
                for (payload, outcome) in vertex.payloads.iter().zip(outcomes) {
                    let id = payload.id(decided_by);
                    if outcome.is_final() {
                        self.delete_location(&mut batch, id, *outcome, sequence)?;
                    } else {
                        open.push(id);
                    }
                }
                // Delete the vertices of an older chain one by one. Deleting a range of heights
                // would also delete vertices of this chain.
                if decided_by != chain_id {
                    self.delete_rows(&mut batch, &place(author, tip))?;
                }
            }
            newest = Some(finalized);
            if payloads >= PAYLOADS_AT_ONCE {
                break;
            }
        }
        drop(unfreed);
        let Some(newest) = newest else { return Ok(()) };
        let proposal = &newest.record.proposal;
        let sequence = proposal.sequence;
        let tips = if self.past_of(sequence)?.is_some() {
            Vec::new()
        } else {
            let validators = self.validators_of(genesis, newest.epoch)?;
            validators.ids().zip(proposal.cut.iter().copied()).collect()
        };
        let base = Base {
            sequence,
            chain_hash: newest.chain_hash,
            time_ms: proposal.time_ms,
            tips,
            joined_ms: self.base()?.and_then(|before| before.joined_ms),
        };
        self.keep_epoch_ends(&mut batch, &epochs, sequence)?;
        self.delete_below(&mut batch, &base, authors)?;
        self.delete_open(&open, sequence)?;
        let tombstones = batch.size_in_bytes() + size_of_val(open.as_slice());
        freed += ROW_PER_TOMBSTONE * tombstones as u64;
        lock(&self.space).note_pruned(first, sequence, freed);
        self.commit_alike(batch)
    }

    /// Deletes the places up to `last` at which payloads may still be ordered again. A turn may do
    /// that at any moment, so none is written between the look at a place and its deletion.
    fn delete_open(&self, ids: &[Hash], last: Sequence) -> Result<(), StorageError> {
        let family = self.family(PAYLOADS)?;
        for ids in ids.chunks(PLACES) {
            let mut batch = WriteBatch::default();
            let unlogged = lock(&self.unlogged);
            for id in ids {
                let place: Option<Location> = undamaged(self.get(PAYLOADS, &id.0))?;
                if place.is_some_and(|place| place.sequence <= last && !place.outcome.is_final()) {
                    batch.delete_cf(&family, id.0);
                }
            }
            self.write_alike(batch, &unlogged)?;
        }
        Ok(())
    }

    /// A payload that had expired here may have executed before.
    fn delete_location(
        &self,
        batch: &mut WriteBatch,
        id: Hash,
        outcome: Outcome,
        sequence: Sequence,
    ) -> Result<(), StorageError> {
        let is_here = match outcome {
            // The row of a payload in an id file is usually gone, and a tombstone takes space.
            Outcome::Executed if self.ids.covers(sequence) => {
                !matches!(self.get::<Location>(PAYLOADS, &id.0), Ok(None))
            }
            Outcome::Executed => true,
            Outcome::Duplicate { .. } => false,
            _ => undamaged(self.location_row(&id))?.is_some_and(|place| place.sequence == sequence),
        };
        if is_here {
            batch.delete_cf(&self.family(PAYLOADS)?, id.0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{StorageOptions, metrics::StoreMetrics};
    use std::sync::Arc;

    #[test]
    fn a_payload_that_executes_while_its_early_copy_is_deleted_keeps_its_place() {
        let folder = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(folder.path(), options, metrics).unwrap();
        let order = |id: Hash, sequence: u64, outcome: Outcome| {
            let sequence = Sequence(sequence);
            let place = Location { sequence, index: 0, vertex: 0, position: 0, outcome };
            let mut batch = WriteBatch::default();
            storage.put(&mut batch, PAYLOADS, &id.0, &encode(&place)).unwrap();
            storage.commit(batch, false).unwrap();
        };
        let [early, executed] = [1, 2].map(|n| Hash([n; 32]));
        order(early, 3, Outcome::Early);
        order(executed, 3, Outcome::Early);
        // Retention has read record 3, and a turn orders one of its payloads again.
        order(executed, 9, Outcome::Executed);
        storage.delete_open(&[early, executed], Sequence(5)).unwrap();
        let place = |id: Hash| storage.location(&id).unwrap().map(|place| place.sequence);
        assert_eq!((place(early), place(executed)), (None, Some(Sequence(9))));
    }
}
