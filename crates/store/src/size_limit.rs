//! The size of a store as its size limit counts it.
//!
//! A deletion cannot be undone, so it is decided by a lower bound of the *lasting* bytes: those
//! that would remain after sealing and compacting everything. Garbage has many sources, such as
//! tombstones, overwritten votes, and rows that a segment has replaced. Instead of estimating each,
//! the store reclaims its space and measures the rest. Until the next measurement, it takes all
//! growth outside the segments for garbage, and subtracts an upper bound of what it deletes. Votes,
//! snapshots and the newest proofs count only until the chain advances, which may delete them.
//!
//! For example, a store of 110 MB has a limit of 100 MB, and 90 MB are known to last. It deletes
//! nothing, reclaims, and measures 104 MB. It then deletes batches until the bound meets the limit.

use crate::{
    CONSENSUS, FINALIZED, INDEX_HEIGHT, METADATA, RECENT, Storage, StorageError,
    consensus::votes::STATE,
    db::reclaim::{FREE_WITHIN, UNFREED},
    error::undamaged,
    sync::lock,
};
use cretoai_archive::BlockVersion;
use cretoai_types::{ChainState, Sequence, Signature};
use std::time::Instant;

/// While the chain advances, reclaiming pauses for this many times as long as it took.
const BACKOFF_FACTOR: u32 = 9;
/// An upper bound of the bytes that a segment has beside its blocks and their index.
const SEGMENT_OVERHEAD: u64 = 1_024;

/// The form in which records last: whether they are sealed, and in which block version.
type Layout = (bool, BlockVersion);

/// The newest record, and the stable checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Position {
    newest: Sequence,
    stable: Sequence,
}

struct Measurement {
    /// The lasting bytes outside the segments, less an upper bound of those that have left since.
    bytes: u64,
    /// The part of `bytes` that is gone or replaced once the chain has left `position`, at which
    /// the measurement began.
    transient: u64,
    position: Position,
    /// The bytes that neither last nor could be reclaimed, such as the ids of the last minute.
    residue: u64,
    /// The records that `bytes` stands for.
    first: Sequence,
    newest: Sequence,
    /// The end of the segments, which were merged as far as possible.
    sealed: Sequence,
    layout: Layout,
    taken: Instant,
    /// The earliest start of the next measurement.
    backoff_until: Instant,
}

/// What a store knows about its lasting size.
#[derive(Default)]
pub(crate) struct Space {
    measurement: Option<Measurement>,
    /// While space is being reclaimed: the record up to which that seals, and when it began.
    reclaiming: Option<(Sequence, Instant)>,
}

impl Space {
    /// Notes that at most `bytes` outside the segments became garbage, because the records from
    /// `first` on were sealed.
    pub(crate) fn note_sealed(&mut self, first: Sequence, bytes: u64) {
        if let Some(measured) = self.measurement.as_mut().filter(|it| first <= it.newest) {
            measured.bytes = measured.bytes.saturating_sub(bytes);
        }
    }

    /// The same for the records from `first` up to `last`, which were pruned.
    pub(crate) fn note_pruned(&mut self, first: Sequence, last: Sequence, bytes: u64) {
        if let Some(measured) = self.measurement.as_mut().filter(|it| first <= it.first) {
            (measured.bytes, measured.first) = (measured.bytes.saturating_sub(bytes), last.next());
        }
    }
}

/// The result of a step of [`Storage::reclaim_for_limit`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaim {
    NotDue,
    Continues,
    Measured,
}

impl Storage {
    fn layout(&self) -> Result<Layout, StorageError> {
        Ok((self.sealable()?.is_some(), self.block_version()?))
    }

    fn position(&self) -> Result<Position, StorageError> {
        let stable = self.stable()?.map_or(Sequence(0), |stable| stable.state.sequence);
        let newest = self.get::<ChainState>(CONSENSUS, STATE)?.map_or(stable, |it| it.sequence);
        Ok(Position { newest, stable })
    }

    /// A lower bound of the lasting bytes, unless the store has to be measured first. That is so
    /// after a start, a snapshot, or a new protocol that converts the records.
    pub(crate) fn lasting_bytes(&self) -> Result<Option<u64>, StorageError> {
        let (sizes, first, layout) = (self.sizes(), self.first()?, self.layout()?);
        if planted!(LimitCountsGarbage) {
            return Ok(Some(sizes.live));
        }
        let segments = sizes.segment_bytes.saturating_sub(self.untrimmed_bytes()?);
        let outside = (sizes.live - sizes.segment_bytes).saturating_sub(self.family_bytes(RECENT)?);
        let position = self.position()?;
        let (kept, sealed) = {
            let space = lock(&self.space);
            let is_valid = |it: &&Measurement| first <= it.first && layout == it.layout;
            let Some(measured) = space.measurement.as_ref().filter(is_valid) else {
                return Ok(None);
            };
            let has_advanced = position != measured.position && !planted!(LimitCountsOldVotes);
            let gone = if has_advanced { measured.transient } else { 0 };
            (measured.bytes.saturating_sub(gone), measured.sealed)
        };
        Ok(Some(segments.saturating_sub(self.merge_savings(sealed)) + kept.min(outside)))
    }

    /// An upper bound of what merging the segments after `sealed` frees: for each, its header
    /// and the signature that ends each lane.
    fn merge_savings(&self, sealed: Sequence) -> u64 {
        let catalog = lock(&self.segments.catalog);
        let new = catalog.since(sealed.next());
        new.map(|info| SEGMENT_OVERHEAD + (info.lanes.len() * Signature::SIZE) as u64).sum()
    }

    /// Whether the store exceeds the limit by bytes that may be garbage, and enough of them.
    fn is_reclaim_due(&self, limit: u64) -> Result<bool, StorageError> {
        let (live, lasting) = (self.sizes().live, self.lasting_bytes()?);
        let mut space = lock(&self.space);
        let Some((lasting, measured)) = lasting.zip(space.measurement.as_mut()) else {
            return Ok(live > limit);
        };
        let uncounted = live.saturating_sub(lasting);
        measured.residue = measured.residue.min(uncounted);
        let unknown = uncounted - measured.residue;
        let is_old = unknown > 0 && measured.taken.elapsed() >= FREE_WITHIN;
        Ok((lasting..live).contains(&limit)
            && (unknown > limit / UNFREED || is_old)
            && Instant::now() >= measured.backoff_until)
    }

    /// Does one step of reclaiming space, if only that can tell whether records must be deleted.
    pub(crate) fn reclaim_for_limit(&self, limit: u64) -> Result<Reclaim, StorageError> {
        let running = lock(&self.space).reclaiming.take();
        if !self.is_reclaim_due(limit)? {
            return Ok(Reclaim::NotDue);
        }
        let _sealing = lock(&self.segments.sealing);
        let (until, began) = match running {
            Some(running) => running,
            None => (self.position()?.stable, Instant::now()),
        };
        match self.shrink_history(until).and_then(|more| Ok(more || self.thin_certificates()?)) {
            Ok(true) => {
                lock(&self.space).reclaiming = Some((until, began));
                return Ok(Reclaim::Continues);
            }
            Ok(false) => {}
            // A full disk or a damaged record must not stop the deletions that would end it.
            Err(error) => tracing::warn!(%error, "cannot seal records before pruning by size"),
        }
        self.measure(until, began).map(|()| Reclaim::Measured)
    }

    /// Compacts the tables, and notes what remains. Reclaiming began at the checkpoint `stable`.
    fn measure(&self, stable: Sequence, began: Instant) -> Result<(), StorageError> {
        let (first, layout, position) = (self.first()?, self.layout()?, self.position()?);
        self.flush()?;
        let transient = self.transient_bytes()?;
        self.free_vertex_files(&lock(&self.pruning))?;
        self.reclaim(false)?;
        for family in [FINALIZED, METADATA, INDEX_HEIGHT, CONSENSUS, RECENT] {
            self.compact_family(family)?;
        }
        let garbage = self.compact_id_rows()?
            + self.family_bytes(RECENT)?
            + undamaged(self.dead_vertex_bytes().map(Some))?.unwrap_or_default();
        let (sizes, now) = (self.sizes(), Instant::now());
        let outside = sizes.live - sizes.segment_bytes;
        let end = self.position()?;
        let is_busy = end.stable > stable;
        let measurement = Measurement {
            bytes: outside.saturating_sub(garbage),
            transient: transient.max(self.transient_bytes()?),
            position,
            residue: garbage.min(outside) + self.untrimmed_bytes()?,
            first,
            newest: end.newest,
            sealed: self.sealed(),
            layout,
            taken: now,
            backoff_until: now + (now - began) * if is_busy { BACKOFF_FACTOR } else { 0 },
        };
        lock(&self.space).measurement = Some(measurement);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{StorageOptions, metrics::StoreMetrics};
    use rocksdb::WriteBatch;
    use std::sync::Arc;

    #[test]
    fn overwritten_rows_and_tables_that_an_iterator_pins_do_not_count() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();
        for byte in [6, 7] {
            let mut batch = WriteBatch::default();
            storage.put(&mut batch, CONSENSUS, b"row", &vec![byte; 100_000]).unwrap();
            storage.commit(batch, false).unwrap();
            storage.flush().unwrap();
        }
        let _reader = storage.db.raw_iterator_cf(&storage.family(CONSENSUS).unwrap());
        assert!(storage.reclaim_for_limit(1).unwrap() == Reclaim::Measured);
        assert!(storage.sizes().tables > 300_000, "all copies are on disk");
        let lasting = storage.lasting_bytes().unwrap().unwrap();
        assert!((100_000..150_000).contains(&lasting), "{lasting}");
    }
}
