//! Moves certified records from the tail into segments, oldest first. The same steps convert the
//! history of an older store, and resume wherever a restart interrupted them.

use super::{files::Staged, pacer::Pacer, settings::Sealing};
use crate::sync::lock;
use crate::{
    FINALIZED, Storage, StorageError, db::background, ids::replayed::ReplayedIds,
    tail::lanes::Place, tail::lanes::place,
};
use cretoai_archive::{BlockVersion, Era, Frame, Replay};
use cretoai_consensus::MAX_RECORDS;
use cretoai_control::clock::unix_ms;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    CheckpointCertificate, Domain, Genesis, MAX_FRAME, PROTOCOL_2, Sequence, Validators, encode,
};
use rocksdb::WriteBatch;
use std::sync::{Arc, atomic::Ordering};

/// A step ends at the first certificate after this many records. That bounds the batch that
/// deletes their rows, for which a turn may have to wait.
const STEP_RECORDS: u64 = 4_096;
/// An ended epoch with this many records is sealed at once.
const ENDED_RECORDS: u64 = 64;
/// A vertex keeps its signature if the next checkpoint certificate is further above its record. A
/// peer that catches up could not verify it otherwise.
const MAX_UNSIGNED_DISTANCE: u64 = 512;
/// Sealing is paced while the tail is smaller than this many segments, and the disk has room for them.
const PACED_SEGMENTS: u64 = 3;
/// Upper bounds of the rows that sealing makes redundant: the small ones of a vertex, and that of
/// a payload.
const VERTEX_ROW_BYTES: u64 = 1_024;
const PAYLOAD_ROW_BYTES: u64 = 80;

/// The epoch in which a run of tail records begins.
struct Source {
    first: Sequence,
    domain: Domain,
    validators: Validators,
    /// The epoch's end, or the stable checkpoint if the epoch is still open.
    limit: CheckpointCertificate,
    /// Whether the limit is the end of the epoch or of its chain.
    has_ended: bool,
}

/// A verified segment, and the rows that it replaces.
struct Sealed {
    staged: Staged,
    places: Vec<Place>,
    bytes: u64,
    /// Its ids, if it gets an id file.
    ids: Option<ReplayedIds>,
}

impl Storage {
    /// Does one bounded step of sealing, merging, indexing and reclaiming space. Seals nothing
    /// before the chain runs protocol 2. Returns whether there may be more to do.
    ///
    /// # Errors
    /// When the store cannot be read or written. No record is lost.
    pub fn seal(&self, sealing: &Sealing) -> Result<bool, StorageError> {
        let _sealing = lock(&self.segments.sealing);
        *lock(&self.segments.settings) = *sealing;
        self.drop_unused_indexes()?;
        self.release_orphans()?;
        let thinned = self.thin_certificates();
        let Some((genesis, stable)) = self.sealable()? else { return thinned };
        let sealed = self.seal_next(&genesis, &stable, sealing, false);
        let is_converted = matches!(sealed, Ok(false))
            && self.segments.is_converting.swap(false, Ordering::Relaxed);
        let is_low = self.free_bytes().is_ok_and(|free| free / 2 < sealing.reserve);
        // A seal that failed may need the space that these steps free.
        let reclaimed = self.reclaim_sealed(is_converted || is_low || sealed.is_err());
        let merged = reclaimed.and_then(|()| self.merge_next(sealing, false));
        let is_deferred =
            matches!(sealed, Ok(true)) && self.is_behind(sealing) && !self.ids.has_gap();
        let indexed = if is_deferred { Ok(true) } else { self.index_sealed(sealing, false) };
        let swept = self.sweep_id_rows(matches!(indexed, Ok(true)), sealing.reserve);
        // The caller backs off after an error, and lookups fail for as long as a gap remains.
        if self.ids.has_gap() && matches!(indexed, Ok(true)) {
            return Ok(true);
        }
        Ok(sealed? | merged? | indexed? | swept? | thinned?)
    }

    /// Whether indexing should yield to sealing, which frees more space, or to catch-up: without a
    /// WAL, registering an id file flushes the memtables.
    fn is_behind(&self, sealing: &Sealing) -> bool {
        let max_tail = sealing.segment_bytes.saturating_mul(PACED_SEGMENTS);
        let is_unlogged = *lock(&self.unlogged);
        (is_unlogged || self.seal_backlog() > STEP_RECORDS || self.vertex_files.bytes() > max_tail)
            && !self.has_many_replayed_ids()
    }

    /// Seals every certified record, and compacts the database to its lasting size. `progress`
    /// gets the newest sealed sequence and the stable one. Returns the newest sealed sequence, or
    /// `None` without any change if the chain does not run protocol 2.
    ///
    /// # Errors
    /// As [`Self::seal`].
    pub fn compact(
        &self,
        sealing: &Sealing,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Option<Sequence>, StorageError> {
        let _sealing = lock(&self.segments.sealing);
        let Some((genesis, stable)) = self.sealable()? else { return Ok(None) };
        *lock(&self.segments.settings) = *sealing;
        self.drop_unused_indexes()?;
        let reclaim_and_fail =
            |error: StorageError| self.reclaim_sealed(true).and(Err::<bool, _>(error));
        while self.seal_next(&genesis, &stable, sealing, true).or_else(reclaim_and_fail)? {
            self.reclaim_sealed(self.free_bytes().is_ok_and(|free| free / 2 < sealing.reserve))?;
            while self.merge_next(sealing, false)? {}
            while self.has_many_replayed_ids() && self.index_sealed(sealing, false)? {}
            progress(self.sealed().0, stable.state.sequence.0);
        }
        self.trim_oldest_segment()?;
        while self.index_sealed(sealing, true)? {}
        while self.merge_next(sealing, true)? {}
        while self.thin_certificates()? {}
        self.free_vertex_files(&lock(&self.pruning))?;
        self.compact_tables()?;
        Ok(Some(self.sealed()))
    }

    /// Does one step of what [`Self::compact`] does to the records up to `until`, and to their
    /// files. Returns whether there may be more to do. The caller holds the sealing lock.
    pub(crate) fn shrink_history(&self, until: Sequence) -> Result<bool, StorageError> {
        let Some((genesis, stable)) = self.sealable()? else { return Ok(false) };
        let sealing = *lock(&self.segments.settings);
        let is_unsealed = self.sealed() < until && !planted!(LimitSkipsSealing);
        if is_unsealed && self.seal_next(&genesis, &stable, &sealing, true)? {
            // The rows of a long conversion must not pile up beside their segments.
            return self.reclaim_sealed(false).map(|()| true);
        }
        self.trim_oldest_segment()?;
        // The limit ends this on a busy chain, which has new segments all the time.
        let is_unindexed = self.unindexed()?.is_some_and(|(first, _)| first <= until);
        if self.index_sealed(&sealing, true)? && is_unindexed {
            return Ok(true);
        }
        while self.merge_next(&sealing, true)? {}
        Ok(false)
    }

    /// For tests: stages a segment of the oldest rows, calls `pause` with its last sequence, and
    /// commits it. Returns whether a segment was staged.
    ///
    /// # Errors
    /// As [`Self::seal`].
    #[doc(hidden)]
    pub fn seal_with_pause(
        &self,
        sealing: &Sealing,
        pause: impl FnOnce(Sequence),
    ) -> Result<bool, StorageError> {
        let _sealing = lock(&self.segments.sealing);
        let Some((genesis, stable)) = self.sealable()? else { return Ok(false) };
        let Some(first) = self.next_row(Sequence(0))? else { return Ok(false) };
        let source = self.source(&genesis, &stable, first)?;
        let Some(sealed) = self.stage_from(&source, sealing, true)? else { return Ok(false) };
        pause(sealed.staged.info.last);
        self.replace_rows(sealed).map(|()| true)
    }

    /// The number of certified records that were still in the tail at the last step of sealing.
    #[must_use]
    pub fn seal_backlog(&self) -> u64 {
        self.segments.backlog.load(Ordering::Relaxed)
    }

    /// The genesis and the stable checkpoint, if the chain runs protocol 2.
    pub(crate) fn sealable(
        &self,
    ) -> Result<Option<(Genesis, CheckpointCertificate)>, StorageError> {
        let Some((signed, stable)) = self.genesis()?.zip(self.stable()?) else { return Ok(None) };
        let genesis = signed.genesis;
        let validators = self.validators_of(&genesis, self.state(&genesis)?.epoch)?;
        Ok((validators.protocol >= PROTOCOL_2).then_some((genesis, stable)))
    }

    fn update_backlog(&self, stable: Sequence) -> Result<u64, StorageError> {
        let first = self.first()?;
        let catalog = lock(&self.segments.catalog);
        let hidden = catalog.containing(first).map_or(0, |info| first.0 - info.first.0);
        let certified = stable.next().0.saturating_sub(first.0);
        let backlog = certified.saturating_sub(catalog.records - hidden);
        self.segments.backlog.store(backlog, Ordering::Relaxed);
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
        let is_backfilling = self.backfill_base()?.is_some();
        let mut from = if is_backfilling { genesis.opening().next() } else { Sequence(0) };
        while let Some(first) = self.next_row(from)?.filter(|it| *it <= stable.state.sequence) {
            let sealed = self.source(genesis, stable, first).and_then(|source| {
                let end = source.limit.state.sequence;
                from = first.max(end).next();
                let is_due = is_forced
                    || backlog >= sealing.records
                    || (source.has_ended && from.0 - first.0 >= ENDED_RECORDS)
                    // Not all of these bytes are certified, and a small segment is merged later.
                    || self.vertex_files.bytes() / 3 >= sealing.segment_bytes / 2
                    || self.time_of(first)?.saturating_add(sealing.age_ms) < unix_ms();
                if !is_due {
                    from = stable.state.sequence.next();
                    return Ok(false);
                }
                let is_old = source.validators.protocol < PROTOCOL_2 || backlog > 2 * STEP_RECORDS;
                let has_sealed = self.seal_from(&source, sealing, is_forced)?;
                self.segments.is_converting.fetch_or(has_sealed && is_old, Ordering::Relaxed);
                Ok(has_sealed)
            });
            match sealed {
                Ok(false) => {}
                // Retention was faster.
                Ok(true) | Err(StorageError::Deleted(_)) => {
                    return self.update_backlog(stable.state.sequence).map(|_| true);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    fn time_of(&self, sequence: Sequence) -> Result<u64, StorageError> {
        Ok(self.required_record(sequence)?.record.proposal.time_ms)
    }

    /// The first record at or after `from` that is a row.
    pub(crate) fn next_row(&self, from: Sequence) -> Result<Option<Sequence>, StorageError> {
        let mut rows = self.db.raw_iterator_cf(&self.family(FINALIZED)?);
        rows.seek(from.0.to_be_bytes());
        rows.status().map_err(|e| self.failed(e))?;
        Ok(rows.key().and_then(<[u8]>::last_chunk).map(|key| Sequence(u64::from_be_bytes(*key))))
    }

    fn source(
        &self,
        genesis: &Genesis,
        stable: &CheckpointCertificate,
        first: Sequence,
    ) -> Result<Source, StorageError> {
        let epoch = self.required_record(first)?.epoch;
        let domain = self.domain_of(genesis.chain_id(), first, epoch)?;
        let (validators, end) = match self.past_of(first)? {
            None => (self.validators(genesis, epoch)?, self.epoch_certificate(epoch)?),
            Some((_, chain)) => {
                let later = chain.epochs.iter().map(|step| step.validators.clone());
                let mut all = [chain.genesis.genesis.validators()].into_iter().chain(later);
                let ends = chain.epochs.iter().map(|step| &step.certificate);
                let end = ends.chain(&chain.checkpoint).find(|end| end.state.epoch == epoch);
                (all.find(|validators| validators.epoch == epoch), end.cloned())
            }
        };
        let missing = || self.damaged(format!("the validators of epoch {epoch} are missing"));
        let validators = validators.ok_or_else(missing)?;
        let end = end.filter(|end| end.state.sequence <= stable.state.sequence);
        let has_ended = end.is_some();
        let limit = end.unwrap_or_else(|| stable.clone());
        Ok(Source { first, domain, validators, limit, has_ended })
    }

    /// Seals records of one epoch. Returns false if no certificate or no space allows that.
    fn seal_from(
        &self,
        source: &Source,
        sealing: &Sealing,
        is_forced: bool,
    ) -> Result<bool, StorageError> {
        let Some(sealed) = self.stage_from(source, sealing, is_forced)? else { return Ok(false) };
        self.replace_rows(sealed).map(|()| true)
    }

    /// Writes the segment that [`Self::seal_from`] commits. Retention may run meanwhile.
    fn stage_from(
        &self,
        source: &Source,
        sealing: &Sealing,
        is_forced: bool,
    ) -> Result<Option<Sealed>, StorageError> {
        let limit = source.limit.state.sequence;
        // A checkpoint between two intervals would cost a segment one more certificate.
        let takes_limit = source.has_ended || is_forced;
        if !takes_limit && self.next_checkpoint_row(source.first, limit)?.is_none() {
            return Ok(None);
        }
        let free = self.free_bytes().map_err(|e| self.in_folder(e))?;
        let room = free.saturating_sub(sealing.reserve / 2);
        let write = || {
            let budget = sealing.segment_bytes.min(room / 2);
            let (certified, bytes) = self.plan(source, takes_limit, budget)?;
            if bytes > room {
                let what = format!("{bytes} bytes may be needed, and {room} are available");
                return Err(StorageError::Seal { path: self.path.clone(), what });
            }
            let Some(last) = certified.last() else { return Ok(None) };
            let max_tail = sealing.segment_bytes.saturating_mul(PACED_SEGMENTS);
            let is_urgent = is_forced
                || free / 2 < sealing.reserve.saturating_add(max_tail)
                || self.seal_backlog() > STEP_RECORDS;
            let tail = || self.vertex_files.bytes();
            let mut pacer = Pacer::new(tail(), if is_urgent { 0 } else { max_tail });
            let mut pace = |share: f64| pacer.wait((bytes as f64 * share) as u64, tail);
            let mut write =
                |is_checked| self.write_segment(source, &certified, *last, is_checked, &mut pace);
            let sealed = match write(false) {
                // A payload may imitate an envelope with a wrong digest. Only the encoder's own
                // checks notice which one, and store it as it is.
                Err(StorageError::Seal { .. }) if !planted!(SealNeverChecks) => write(true),
                sealed => sealed,
            };
            Ok(Some(Sealed { bytes, ..sealed? }))
        };
        background::run(write).map_err(|e| self.in_folder(e))?
    }

    /// The certified sequences of the next segment, of which the last one ends it, and the size of
    /// its vertices in the tail.
    ///
    /// A node that follows the chain may have a certificate for every record. Those between two
    /// checkpoint intervals are left out, as far as each range still fits one response.
    fn plan(
        &self,
        source: &Source,
        takes_limit: bool,
        budget: u64,
    ) -> Result<(Vec<Sequence>, u64), StorageError> {
        let limit = source.limit.state.sequence;
        let (mut certified, mut bytes, mut next) = (Vec::new(), 0, source.first);
        // The records up to the newest certificate since the one before it, and their size.
        let (mut range_records, mut range_bytes) = (0, 0);
        let checkpoint_interval = source.validators.parameters.checkpoint_interval;
        while next <= limit && next.0 - source.first.0 < STEP_RECORDS {
            let row = self.next_checkpoint_row(next, limit)?;
            let Some(end) = row.or(takes_limit.then_some(limit)) else { break };
            let (mut interval, mut record_bytes) = (0, 0);
            for sequence in (next.0..=end.0).map(Sequence) {
                let row = self.tail_decision(sequence)?;
                let Some(row) = row else { return Ok((certified, bytes)) };
                record_bytes += encode(&row.record).len();
                for (author, tip) in row.places() {
                    interval += self.stored_size(&place(author, tip))?;
                }
            }
            if bytes + interval > budget && !certified.is_empty() {
                break;
            }
            let records = end.next().0 - next.0;
            (range_records, range_bytes) = (range_records + records, range_bytes + record_bytes);
            let fits = range_records <= MAX_RECORDS as u64 && range_bytes <= MAX_FRAME / 2;
            let is_spare = |it: &mut Sequence| fits && !it.0.is_multiple_of(checkpoint_interval);
            if certified.pop_if(is_spare).is_none() {
                (range_records, range_bytes) = (records, record_bytes);
            }
            certified.push(end);
            (bytes, next) = (bytes + interval, end.next());
        }
        Ok((certified, bytes))
    }

    /// Writes a segment, reads it back, and verifies it against its certificates. That replay
    /// proves every byte, so it is the only decoding unless `is_checked`. `progress` gets the share
    /// of the work that is done.
    fn write_segment(
        &self,
        source: &Source,
        certified: &[Sequence],
        last: Sequence,
        is_checked: bool,
        mut progress: impl FnMut(f64),
    ) -> Result<Sealed, StorageError> {
        let records = (last.next().0 - source.first.0) as f64;
        let share = |at: Sequence| at.0.saturating_sub(source.first.0) as f64 / records;
        let failed = |error| self.segment_write_failed(error);
        let tips = self.required_record(last)?.record.proposal.cut;
        let previous = self.required_record(source.first)?.record.proposal.prev;
        let (mut new, mut places) = (self.create_segment()?, Vec::new());
        if !is_checked {
            new.writer.leave_checks_to_replay();
        }
        let mut ids =
            (new.version == BlockVersion::V2).then(|| ReplayedIds::new(source.first, last));
        let mut push = |frame| new.writer.push(source.domain, frame).map_err(failed);
        let mut next = source.first;
        for end in certified.iter().copied() {
            for sequence in (next.0..=end.0).map(Sequence) {
                progress(share(sequence) / 2.0);
                let finalized = self.record(sequence)?;
                push(Frame::Record(finalized.record.clone()))?;
                for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
                    let mut vertex = self.compact_of(sequence, author, tip)?;
                    if !tips.contains(&tip) && end.0 - sequence.0 < MAX_UNSIGNED_DISTANCE {
                        vertex = vertex.unsigned();
                    }
                    push(Frame::of_vertex(vertex, outcomes.clone()))?;
                    places.push(place(author, tip));
                }
            }
            let limit = (end == source.limit.state.sequence).then(|| source.limit.clone());
            let certificate = self.checkpoint_at(end)?.or(limit);
            let missing = || self.missing(end, format!("the checkpoint of sequence {end}"));
            push(Frame::Checkpoint(Box::new(certificate.ok_or_else(missing)?)))?;
            next = end.next();
        }
        let opening = Sequence(source.first.0 - 1);
        let era = Era::open(source.domain, source.validators.clone(), opening, previous);
        let mut replay = Replay::of_eras(vec![era], Arc::new(MlDsa87));
        let staged = self.stage_segment(new, |block| {
            progress(0.5 + share(block.info().first) / 2.0);
            let taken = replay.take_block(block)?;
            if let Some(ids) = &mut ids {
                taken.iter().for_each(|frame| ids.add(frame));
            }
            Ok(())
        })?;
        if replay.certified() != Some(last) {
            let what = format!("no certificate covers record {last}");
            return Err(StorageError::Seal { path: self.path.clone(), what });
        }
        Ok(Sealed { staged, places, bytes: 0, ids })
    }

    /// Registers a segment and deletes its rows, in one batch.
    fn replace_rows(
        &self,
        Sealed { staged, places, bytes, ids }: Sealed,
    ) -> Result<(), StorageError> {
        let pruning = lock(&self.pruning);
        let (first, last) = (staged.info.first, staged.info.last);
        if self.base()?.is_some_and(|base| last <= base.sequence) {
            // Retention or a snapshot deleted these records while the segment was written.
            return Ok(());
        }
        let lanes: Vec<_> = staged.info.lanes.iter().map(|(_, lane)| *lane).collect();
        let mut batch = WriteBatch::default();
        let records = [first, last.next()].map(|sequence| sequence.0.to_be_bytes());
        batch.delete_range_cf(&self.family(FINALIZED)?, records[0], records[1]);
        self.delete_checkpoints(&mut batch, first, last)?;
        // The lanes of older chains share their key ranges with those of this chain.
        let opening = self.opening()?;
        if first <= opening || self.next_row(Sequence(0))?.is_some_and(|oldest| oldest <= opening) {
            places.iter().try_for_each(|place| self.delete_rows(&mut batch, place))?;
        } else {
            for lane in &lanes {
                self.delete_heights(&mut batch, lane.author, lane.first..lane.last.next())?;
            }
        }
        // A segment beyond the durable state would look like a lost WAL. Signing a checkpoint has
        // usually synced these records already.
        let is_unlogged = *lock(&self.unlogged);
        if !is_unlogged && self.own_checkpoint()?.is_none_or(|own| own.state.sequence < last) {
            self.commit(WriteBatch::default(), true)?;
        }
        // The segment's own size stands for the certificates.
        let rows =
            VERTEX_ROW_BYTES * places.len() as u64 + PAYLOAD_ROW_BYTES * staged.info.payloads;
        lock(&self.space).note_sealed(first, bytes + rows + staged.info.bytes);
        self.register(staged, batch, false, &pruning)?;
        if let Some(ids) = ids {
            self.keep_replayed_ids(ids);
        }
        {
            let mut unfreed = lock(&self.unfreed);
            lanes.iter().for_each(|lane| unfreed.add(lane.author, lane.last));
            unfreed.bytes += bytes;
        }
        self.free_segments(&pruning)?;
        self.free_vertex_files(&pruning)
    }
}
