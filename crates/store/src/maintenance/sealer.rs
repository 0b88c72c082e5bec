//! Moves certified records from the tail into segments, oldest first. The same steps convert the
//! history of an older store, and resume wherever a restart interrupted them.

use super::{
    builder::{PACED_SEGMENTS, STEP_RECORDS, Sealed, SegmentBuilder, Source},
    merge::SegmentMerger,
    orphans::Orphans,
    thinning::CertificateThinner,
};
use crate::{
    chain::{Chain, backfill::BackfillState, signer::Signer},
    db::Database,
    error::StorageError,
    ids::{IdIndex, build::IdFileBuilder},
    proofs::Proofs,
    read::History,
    reclaim::Reclaimer,
    schema::FINALIZED,
    sealed::{Segments, files::SegmentWriter, settings::Sealing},
    sync::lock,
    tail::Tail,
};
use cretoai_control::clock::unix_ms;
use cretoai_types::{CheckpointCertificate, Genesis, PROTOCOL_2, Sequence};
use rocksdb::WriteBatch;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

/// An ended epoch with this many records is sealed at once.
const ENDED_RECORDS: u64 = 64;

/// An upper bound of the bytes in the small rows of a vertex, which sealing makes redundant.
const VERTEX_ROW_BYTES: u64 = 1_024;
/// An upper bound of the bytes in the index row of a payload.
const PAYLOAD_ROW_BYTES: u64 = 80;

/// Decides when records are sealed, replaces their rows, and drives the steps that follow.
pub struct Sealer {
    db: Arc<Database>,
    chain: Arc<Chain>,
    backfill: Arc<BackfillState>,
    signer: Arc<Signer>,
    tail: Arc<Tail>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    proofs: Arc<Proofs>,
    ids: Arc<IdIndex>,
    id_builder: Arc<IdFileBuilder>,
    history: Arc<History>,
    reclaimer: Arc<Reclaimer>,
    orphans: Arc<Orphans>,
    thinner: Arc<CertificateThinner>,
    merger: Arc<SegmentMerger>,
    segment_builder: Arc<SegmentBuilder>,
    /// The sealing lock. It is held through each step of sealing.
    sealing: Mutex<()>,
    /// The certified records that were in the tail at the last step.
    backlog: AtomicU64,
    /// Whether old history was sealed since its space was last reclaimed.
    is_converting: AtomicBool,
}

impl Sealer {
    #[expect(clippy::too_many_arguments, reason = "the arguments list all that it may touch")]
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        backfill: &Arc<BackfillState>,
        signer: &Arc<Signer>,
        tail: &Arc<Tail>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        proofs: &Arc<Proofs>,
        ids: &Arc<IdIndex>,
        id_builder: &Arc<IdFileBuilder>,
        history: &Arc<History>,
        reclaimer: &Arc<Reclaimer>,
        orphans: &Arc<Orphans>,
        thinner: &Arc<CertificateThinner>,
        merger: &Arc<SegmentMerger>,
        segment_builder: &Arc<SegmentBuilder>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            backfill: Arc::clone(backfill),
            signer: Arc::clone(signer),
            tail: Arc::clone(tail),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            proofs: Arc::clone(proofs),
            ids: Arc::clone(ids),
            id_builder: Arc::clone(id_builder),
            history: Arc::clone(history),
            reclaimer: Arc::clone(reclaimer),
            orphans: Arc::clone(orphans),
            thinner: Arc::clone(thinner),
            merger: Arc::clone(merger),
            segment_builder: Arc::clone(segment_builder),
            sealing: Mutex::default(),
            backlog: AtomicU64::default(),
            is_converting: AtomicBool::default(),
        }
    }

    /// Does one bounded step of sealing, merging, indexing and reclaiming space. Seals nothing
    /// before the chain runs protocol 2. Returns whether there may be more to do.
    ///
    /// # Errors
    /// When the store cannot be read or written. No record is lost.
    pub fn seal(&self, sealing: &Sealing) -> Result<bool, StorageError> {
        let _sealing = lock(&self.sealing);
        self.segment_writer.set_settings(*sealing);
        self.reclaimer.drop_unused_indexes()?;
        self.orphans.release_orphans()?;

        let thinned = self.thinner.thin_certificates();
        let Some((genesis, stable)) = self.chain.sealable()? else { return thinned };

        let sealed = self.seal_next(&genesis, &stable, sealing, false);
        let is_converted =
            matches!(sealed, Ok(false)) && self.is_converting.swap(false, Ordering::Relaxed);
        let is_space_low = self.db.free_bytes().is_ok_and(|free| free / 2 < sealing.reserve);

        // A seal that failed may need the space that these steps free.
        let reclaimed =
            self.reclaimer.reclaim_sealed(is_converted || is_space_low || sealed.is_err());
        let merged = reclaimed.and_then(|()| self.merger.merge_next(sealing, false));

        let is_deferred =
            matches!(sealed, Ok(true)) && self.is_behind(sealing) && !self.ids.catalog.has_gap();
        let indexed =
            if is_deferred { Ok(true) } else { self.id_builder.index_sealed(sealing, false) };
        let swept = self.ids.sweep_id_rows(matches!(indexed, Ok(true)), sealing.reserve);

        // The caller backs off after an error, and lookups fail for as long as a gap remains.
        if self.ids.catalog.has_gap() && matches!(indexed, Ok(true)) {
            return Ok(true);
        }
        Ok(sealed? | merged? | indexed? | swept? | thinned?)
    }

    /// Returns true if indexing should yield to sealing, which frees more space, or to catch-up:
    /// without a WAL, registering an id file flushes the memtables.
    fn is_behind(&self, sealing: &Sealing) -> bool {
        let max_tail = sealing.segment_bytes.saturating_mul(PACED_SEGMENTS);
        let is_unlogged = self.db.is_unlogged();
        (is_unlogged
            || self.seal_backlog() > STEP_RECORDS
            || self.tail.vertex_files.bytes() > max_tail)
            && !self.id_builder.replayed_ids.is_full()
    }

    /// Seals every certified record, and compacts the database to its lasting size. `progress`
    /// gets the newest sealed sequence and the stable one. Returns the newest sealed sequence, or
    /// `None` without any change if the chain does not run protocol 2.
    ///
    /// # Errors
    /// When the store cannot be read or written. No record is lost.
    pub fn compact(
        &self,
        sealing: &Sealing,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Option<Sequence>, StorageError> {
        let _sealing = lock(&self.sealing);
        let Some((genesis, stable)) = self.chain.sealable()? else { return Ok(None) };
        self.segment_writer.set_settings(*sealing);
        self.reclaimer.drop_unused_indexes()?;
        let reclaim_and_fail =
            |error: StorageError| self.reclaimer.reclaim_sealed(true).and(Err::<bool, _>(error));

        while self.seal_next(&genesis, &stable, sealing, true).or_else(reclaim_and_fail)? {
            let is_space_low = self.db.free_bytes().is_ok_and(|free| free / 2 < sealing.reserve);
            self.reclaimer.reclaim_sealed(is_space_low)?;

            while self.merger.merge_next(sealing, false)? {}
            while self.id_builder.replayed_ids.is_full()
                && self.id_builder.index_sealed(sealing, false)?
            {}
            progress(self.segments.sealed().0, stable.state.sequence.0);
        }

        self.segment_writer.trim_oldest_segment()?;
        while self.id_builder.index_sealed(sealing, true)? {}
        while self.merger.merge_next(sealing, true)? {}
        while self.thinner.thin_certificates()? {}
        self.reclaimer.free_vertex_files(&self.chain.lock_pruning())?;
        self.reclaimer.compact_tables()?;
        Ok(Some(self.segments.sealed()))
    }

    /// Does one step of what [`Self::compact`] does to the records up to `until`, and to their
    /// files. Returns whether there may be more to do. The caller holds the sealing lock.
    pub(crate) fn shrink_history(&self, until: Sequence) -> Result<bool, StorageError> {
        let Some((genesis, stable)) = self.chain.sealable()? else { return Ok(false) };
        let sealing = self.segment_writer.settings();
        let is_unsealed = self.segments.sealed() < until && !planted!(LimitSkipsSealing);
        if is_unsealed && self.seal_next(&genesis, &stable, &sealing, true)? {
            // The rows of a long conversion must not pile up beside their segments.
            return self.reclaimer.reclaim_sealed(false).map(|()| true);
        }

        self.segment_writer.trim_oldest_segment()?;
        // Without the bound `until`, this would never end on a busy chain, which has new segments
        // all the time.
        let is_unindexed = self.id_builder.unindexed()?.is_some_and(|(first, _)| first <= until);
        if self.id_builder.index_sealed(&sealing, true)? && is_unindexed {
            return Ok(true);
        }

        while self.merger.merge_next(&sealing, true)? {}
        Ok(false)
    }

    /// For tests: stages a segment of the oldest rows, calls `pause` with its last sequence, and
    /// commits it. Returns whether a segment was staged.
    ///
    /// # Errors
    /// When the store cannot be read or written. No record is lost.
    #[doc(hidden)]
    pub fn seal_with_pause(
        &self,
        sealing: &Sealing,
        pause: impl FnOnce(Sequence),
    ) -> Result<bool, StorageError> {
        let _sealing = lock(&self.sealing);
        let Some((genesis, stable)) = self.chain.sealable()? else { return Ok(false) };
        let Some(first) = self.tail.next_row(Sequence(0))? else { return Ok(false) };

        let source = self.segment_builder.source_at(&genesis, &stable, first)?;
        let Some(sealed) =
            self.segment_builder.stage_from(&source, sealing, true, || self.seal_backlog())?
        else {
            return Ok(false);
        };

        pause(sealed.staged.info.last);
        self.replace_rows(sealed).map(|()| true)
    }

    /// Returns the number of certified records that were still in the tail at the last step of
    /// sealing.
    #[must_use]
    pub fn seal_backlog(&self) -> u64 {
        self.backlog.load(Ordering::Relaxed)
    }

    /// Counts the retained records up to `stable` that are in no segment, and publishes that
    /// number.
    fn update_backlog(&self, stable: Sequence) -> Result<u64, StorageError> {
        let first = self.chain.first()?;
        let catalog = self.segments.catalog();
        let pruned_in_segment = catalog.containing(first).map_or(0, |info| first.0 - info.first.0);
        let certified = stable.next().0.saturating_sub(first.0);
        let backlog = certified.saturating_sub(catalog.records - pruned_in_segment);
        self.backlog.store(backlog, Ordering::Relaxed);
        Ok(backlog)
    }

    /// Seals one segment, if one is due. With `is_forced`, every certified record is due.
    fn seal_next(
        &self,
        genesis: &Genesis,
        stable: &CheckpointCertificate,
        sealing: &Sealing,
        is_forced: bool,
    ) -> Result<bool, StorageError> {
        let backlog = self.update_backlog(stable.state.sequence)?;

        // A backfill still writes the records of older chains.
        let is_backfilling = self.backfill.backfill_base()?.is_some();
        let mut from = if is_backfilling { genesis.opening().next() } else { Sequence(0) };
        while let Some(first) =
            self.tail.next_row(from)?.filter(|first| *first <= stable.state.sequence)
        {
            let sealed =
                self.segment_builder.source_at(genesis, stable, first).and_then(|source| {
                    let end = source.limit.state.sequence;
                    from = first.max(end).next();

                    // Not all bytes in the vertex files are certified, but a segment that turns
                    // out small is merged later.
                    let is_due = is_forced
                        || backlog >= sealing.records
                        || (source.has_ended && from.0 - first.0 >= ENDED_RECORDS)
                        || self.tail.vertex_files.bytes() / 3 >= sealing.segment_bytes / 2
                        || self.time_of(first)?.saturating_add(sealing.age_ms) < unix_ms();
                    if !is_due {
                        from = stable.state.sequence.next();
                        return Ok(false);
                    }

                    let is_old =
                        source.validators.protocol < PROTOCOL_2 || backlog > 2 * STEP_RECORDS;
                    let has_sealed = self.seal_from(&source, sealing, is_forced)?;
                    self.is_converting.fetch_or(has_sealed && is_old, Ordering::Relaxed);
                    Ok(has_sealed)
                });

            match sealed {
                Ok(false) => {}
                // `Deleted` means that retention pruned the records meanwhile.
                Ok(true) | Err(StorageError::Deleted(_)) => {
                    return self.update_backlog(stable.state.sequence).map(|_| true);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    fn time_of(&self, sequence: Sequence) -> Result<u64, StorageError> {
        Ok(self.history.required_record(sequence)?.record.proposal.time_ms)
    }

    /// Seals records of one epoch. Returns false if no certificate can end a segment.
    fn seal_from(
        &self,
        source: &Source,
        sealing: &Sealing,
        is_forced: bool,
    ) -> Result<bool, StorageError> {
        let Some(sealed) =
            self.segment_builder.stage_from(source, sealing, is_forced, || self.seal_backlog())?
        else {
            return Ok(false);
        };
        self.replace_rows(sealed).map(|()| true)
    }

    /// Registers a segment and deletes its rows, in one batch.
    fn replace_rows(
        &self,
        Sealed { staged, places, bytes, ids }: Sealed,
    ) -> Result<(), StorageError> {
        let pruning = self.chain.lock_pruning();
        let first = staged.info.first;
        let last = staged.info.last;
        if self.chain.base()?.is_some_and(|base| last <= base.sequence) {
            // Retention or a snapshot deleted these records while the segment was written.
            return Ok(());
        }

        let lanes: Vec<_> = staged.info.lanes.iter().map(|(_, lane)| *lane).collect();
        let mut batch = WriteBatch::default();
        let records = [first, last.next()].map(|sequence| sequence.0.to_be_bytes());
        batch.delete_range_cf(&self.db.family(FINALIZED)?, records[0], records[1]);
        self.proofs.delete_checkpoints(&mut batch, first, last)?;

        // The lanes of older chains share their key ranges with those of this chain.
        let opening = self.chain.opening()?;
        if first <= opening
            || self.tail.next_row(Sequence(0))?.is_some_and(|oldest| oldest <= opening)
        {
            places.iter().try_for_each(|place| self.tail.delete_rows(&mut batch, place))?;
        } else {
            for lane in &lanes {
                self.tail.delete_heights(&mut batch, lane.author, lane.first..lane.last.next())?;
            }
        }

        // A segment beyond the durable state would look like a lost WAL. Signing a checkpoint has
        // usually synced these records already.
        let is_unlogged = self.db.is_unlogged();
        if !is_unlogged && self.signer.own_checkpoint()?.is_none_or(|own| own.state.sequence < last)
        {
            self.db.commit(WriteBatch::default(), true)?;
        }

        // The size of the segment serves as the estimate for the deleted certificates.
        let rows =
            VERTEX_ROW_BYTES * places.len() as u64 + PAYLOAD_ROW_BYTES * staged.info.payloads;
        lock(&self.reclaimer.space).note_sealed(first, bytes + rows + staged.info.bytes);

        self.segment_writer.register(staged, batch, false, &pruning)?;
        if let Some(ids) = ids {
            self.id_builder.replayed_ids.keep(ids);
        }
        {
            let mut unfreed = lock(&self.reclaimer.unfreed);
            lanes.iter().for_each(|lane| unfreed.add(lane.author, lane.last));
            unfreed.bytes += bytes;
        }

        self.reclaimer.free_segments(&pruning)?;
        self.reclaimer.free_vertex_files(&pruning)
    }

    /// Takes the sealing lock, which waits for the running step of sealing and blocks the next one.
    pub(crate) fn lock_sealing(&self) -> MutexGuard<'_, ()> {
        lock(&self.sealing)
    }
}
