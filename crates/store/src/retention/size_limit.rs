//! Computes the size that is compared with the store's size limit.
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
    chain::Chain,
    db::Database,
    error::{StorageError, undamaged},
    ids::IdIndex,
    maintenance::{sealer::Sealer, thinning::CertificateThinner},
    reclaim::{
        FREE_WITHIN, Reclaimer, UNFREED,
        space::{Layout, Measurement, Position},
    },
    schema::{CONSENSUS, FINALIZED, INDEX_HEIGHT, METADATA, RECENT, keys::STATE},
    sealed::{Segments, files::SegmentWriter},
    sync::lock,
    tail::Tail,
};
use cretoai_types::{ChainState, Sequence, Signature};
use std::{sync::Arc, time::Instant};

/// While the chain advances, reclaiming pauses for this many times as long as it took.
const BACKOFF_FACTOR: u32 = 9;
/// An upper bound of the bytes that a segment has beside its blocks and their index.
const SEGMENT_OVERHEAD: u64 = 1_024;

/// The result of one step of [`SizeLimit::reclaim_for_limit`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaim {
    /// No measurement is needed now.
    NotDue,
    /// More steps are needed.
    Continues,
    /// The space is reclaimed, and there is a new measurement.
    Measured,
}

/// Computes a lower bound of the lasting bytes, and reclaims space in order to measure them.
pub(crate) struct SizeLimit {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    ids: Arc<IdIndex>,
    reclaimer: Arc<Reclaimer>,
    thinner: Arc<CertificateThinner>,
    sealer: Arc<Sealer>,
}

impl SizeLimit {
    #[expect(clippy::too_many_arguments, reason = "the arguments list all that it may touch")]
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        ids: &Arc<IdIndex>,
        reclaimer: &Arc<Reclaimer>,
        thinner: &Arc<CertificateThinner>,
        sealer: &Arc<Sealer>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            ids: Arc::clone(ids),
            reclaimer: Arc::clone(reclaimer),
            thinner: Arc::clone(thinner),
            sealer: Arc::clone(sealer),
        }
    }

    fn layout(&self) -> Result<Layout, StorageError> {
        Ok((self.chain.sealable()?.is_some(), self.chain.block_version()?))
    }

    fn position(&self) -> Result<Position, StorageError> {
        let stable = self.chain.stable()?.map_or(Sequence(0), |stable| stable.state.sequence);
        let newest =
            self.db.get::<ChainState>(CONSENSUS, STATE)?.map_or(stable, |state| state.sequence);
        Ok(Position { newest, stable })
    }

    /// Returns a lower bound of the lasting bytes, or `None` if the store must be measured first.
    /// That is the case after a start, a snapshot, or a new protocol that converts the records.
    pub(super) fn lasting_bytes(&self) -> Result<Option<u64>, StorageError> {
        let sizes = self.reclaimer.sizes();
        let first = self.chain.first()?;
        let layout = self.layout()?;
        if planted!(LimitCountsGarbage) {
            return Ok(Some(sizes.live));
        }

        let segments = sizes.segment_bytes.saturating_sub(self.segments.untrimmed_bytes()?);
        let outside_segments =
            (sizes.live - sizes.segment_bytes).saturating_sub(self.db.family_bytes(RECENT)?);
        let position = self.position()?;
        let (measured_bytes, sealed) = {
            let space = lock(&self.reclaimer.space);
            let is_valid =
                |measured: &&Measurement| first <= measured.first && layout == measured.layout;
            let Some(measured) = space.measurement.as_ref().filter(is_valid) else {
                return Ok(None);
            };

            let has_advanced = position != measured.position && !planted!(LimitCountsOldVotes);
            let superseded = if has_advanced { measured.transient } else { 0 };
            (measured.bytes.saturating_sub(superseded), measured.sealed)
        };

        let merged_segments = segments.saturating_sub(self.merge_savings(sealed));
        Ok(Some(merged_segments + measured_bytes.min(outside_segments)))
    }

    /// Returns an upper bound of the bytes that merging the segments after `sealed` frees: the
    /// header of each, and the signature that ends each of its lanes.
    fn merge_savings(&self, sealed: Sequence) -> u64 {
        let catalog = self.segments.catalog();
        let new = catalog.since(sealed.next());
        new.map(|info| SEGMENT_OVERHEAD + (info.lanes.len() * Signature::SIZE) as u64).sum()
    }

    /// Returns true if the store exceeds `limit` only by bytes that may be garbage, and these are
    /// numerous or old enough to justify a measurement. Without a valid measurement, any excess
    /// does.
    fn is_reclaim_due(&self, limit: u64) -> Result<bool, StorageError> {
        let live = self.reclaimer.sizes().live;
        let lasting = self.lasting_bytes()?;
        let mut space = lock(&self.reclaimer.space);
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
    pub(super) fn reclaim_for_limit(&self, limit: u64) -> Result<Reclaim, StorageError> {
        let running = lock(&self.reclaimer.space).reclaiming.take();
        if !self.is_reclaim_due(limit)? {
            return Ok(Reclaim::NotDue);
        }

        let _sealing = self.sealer.lock_sealing();
        let (until, began) = match running {
            Some(running) => running,
            None => (self.position()?.stable, Instant::now()),
        };

        let shrunk = self.sealer.shrink_history(until);
        match shrunk.and_then(|more| Ok(more || self.thinner.thin_certificates()?)) {
            Ok(true) => {
                lock(&self.reclaimer.space).reclaiming = Some((until, began));
                return Ok(Reclaim::Continues);
            }
            Ok(false) => {}
            // A full disk or a damaged record must not stop the deletions that would end it.
            Err(error) => tracing::warn!(%error, "cannot seal records before pruning by size"),
        }

        self.measure(until, began).map(|()| Reclaim::Measured)
    }

    /// Compacts the SST files, and records the size that remains. Reclaiming started at the time
    /// `began`, when the stable checkpoint was `stable`.
    fn measure(&self, stable: Sequence, began: Instant) -> Result<(), StorageError> {
        let first = self.chain.first()?;
        let layout = self.layout()?;
        let position = self.position()?;

        self.db.flush()?;
        let transient = self.thinner.transient_bytes()?;
        self.reclaimer.free_vertex_files(&self.chain.lock_pruning())?;
        self.reclaimer.reclaim(false)?;
        for family in [FINALIZED, METADATA, INDEX_HEIGHT, CONSENSUS, RECENT] {
            self.db.compact_family(family, self.segment_writer.settings().reserve)?;
        }

        let garbage = self.ids.compact_id_rows(self.segment_writer.settings().reserve)?
            + self.db.family_bytes(RECENT)?
            + undamaged(self.tail.dead_vertex_bytes().map(Some))?.unwrap_or_default();
        let sizes = self.reclaimer.sizes();
        let now = Instant::now();
        let outside = sizes.live - sizes.segment_bytes;
        let end = self.position()?;
        let is_busy = end.stable > stable;

        let measurement = Measurement {
            bytes: outside.saturating_sub(garbage),
            transient: transient.max(self.thinner.transient_bytes()?),
            position,
            residue: garbage.min(outside) + self.segments.untrimmed_bytes()?,
            first,
            newest: end.newest,
            sealed: self.segments.sealed(),
            layout,
            taken: now,
            backoff_until: now + (now - began) * if is_busy { BACKOFF_FACTOR } else { 0 },
        };

        lock(&self.reclaimer.space).measurement = Some(measurement);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{db::options::StorageOptions, metrics::StoreMetrics, storage::Storage};
    use rocksdb::WriteBatch;

    #[test]
    fn overwritten_rows_and_tables_that_an_iterator_pins_do_not_count() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();

        for byte in [6, 7] {
            let mut batch = WriteBatch::default();
            storage.db.put(&mut batch, CONSENSUS, b"row", &vec![byte; 100_000]).unwrap();
            storage.db.commit(batch, false).unwrap();
            storage.db.flush().unwrap();
        }

        let _reader = storage.db.rocks.raw_iterator_cf(&storage.db.family(CONSENSUS).unwrap());
        assert!(storage.size_limit.reclaim_for_limit(1).unwrap() == Reclaim::Measured);
        assert!(storage.reclaimer.sizes().tables > 300_000, "all copies are on disk");
        let lasting = storage.size_limit.lasting_bytes().unwrap().unwrap();
        assert!((100_000..150_000).contains(&lasting), "{lasting}");
    }
}
