//! Plans a segment, writes it, and verifies it by a replay against its certificates.

use super::pacer::Pacer;
use crate::{
    chain::Chain,
    db::{Database, background},
    error::StorageError,
    ids::replayed::ReplayedIds,
    proofs::Proofs,
    read::History,
    sealed::{
        files::{SegmentWriter, Staged},
        settings::Sealing,
    },
    tail::{
        Tail,
        keys::{Place, place},
    },
};
use cretoai_archive::{BlockVersion, Era, Frame, Replay};
use cretoai_consensus::MAX_RECORDS;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    CheckpointCertificate, Domain, Genesis, MAX_FRAME, Sequence, Validators, encode,
};
use std::sync::Arc;

/// A step ends at the first certificate after this many records. That bounds the batch that
/// deletes their rows, for which a turn may have to wait.
pub(super) const STEP_RECORDS: u64 = 4_096;

/// A vertex keeps its signature if the next checkpoint certificate is further above its record. A
/// peer that catches up could not verify it otherwise.
const MAX_UNSIGNED_DISTANCE: u64 = 512;

/// Sealing is paced while the tail is smaller than this many segments, and the disk has space for
/// them.
pub(super) const PACED_SEGMENTS: u64 = 3;

/// A run of tail records that can be sealed: those of one epoch from `first` on.
pub(super) struct Source {
    pub(super) first: Sequence,
    pub(super) domain: Domain,
    pub(super) validators: Validators,
    /// The epoch's end, or the stable checkpoint if the epoch is still open.
    pub(super) limit: CheckpointCertificate,
    /// Whether the limit is the end of the epoch or of its chain.
    pub(super) has_ended: bool,
}

/// A verified segment, and the rows that it replaces.
pub(super) struct Sealed {
    pub(super) staged: Staged,
    /// The keys of the vertices in the segment.
    pub(super) places: Vec<Place>,
    /// The size of those vertices in the tail.
    pub(super) bytes: u64,
    /// The ids of the segment's payloads, if it gets an id file.
    pub(super) ids: Option<ReplayedIds>,
}

/// Turns a run of certified records of the tail into a verified segment. It changes no row.
pub(crate) struct SegmentBuilder {
    db: Arc<Database>,
    chain: Arc<Chain>,
    tail: Arc<Tail>,
    segment_writer: Arc<SegmentWriter>,
    proofs: Arc<Proofs>,
    history: Arc<History>,
}

impl SegmentBuilder {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        tail: &Arc<Tail>,
        segment_writer: &Arc<SegmentWriter>,
        proofs: &Arc<Proofs>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            tail: Arc::clone(tail),
            segment_writer: Arc::clone(segment_writer),
            proofs: Arc::clone(proofs),
            history: Arc::clone(history),
        }
    }

    /// Returns the run that starts at the record `first`, which may belong to an ancestor chain.
    pub(super) fn source_at(
        &self,
        genesis: &Genesis,
        stable: &CheckpointCertificate,
        first: Sequence,
    ) -> Result<Source, StorageError> {
        let epoch = self.history.required_record(first)?.epoch;
        let domain = self.chain.domain_of(genesis.chain_id(), first, epoch)?;
        let (validators, end) = match self.chain.past_of(first)? {
            None => (self.chain.validators(genesis, epoch)?, self.chain.epoch_certificate(epoch)?),
            Some((_, chain)) => {
                let later = chain.epochs.iter().map(|step| step.validators.clone());
                let mut all = [chain.genesis.genesis.validators()].into_iter().chain(later);
                let ends = chain.epochs.iter().map(|step| &step.certificate);
                let end = ends.chain(&chain.checkpoint).find(|end| end.state.epoch == epoch);
                (all.find(|validators| validators.epoch == epoch), end.cloned())
            }
        };

        let missing = || self.db.damaged(format!("the validators of epoch {epoch} are missing"));
        let validators = validators.ok_or_else(missing)?;
        let end = end.filter(|end| end.state.sequence <= stable.state.sequence);
        let has_ended = end.is_some();
        let limit = end.unwrap_or_else(|| stable.clone());
        Ok(Source { first, domain, validators, limit, has_ended })
    }

    /// Writes and verifies the next segment of `source`. Returns `None` if no certificate can end
    /// one.
    ///
    /// Retention may run meanwhile. `backlog` returns the number of certified records in the tail.
    pub(super) fn stage_from(
        &self,
        source: &Source,
        sealing: &Sealing,
        is_forced: bool,
        backlog: impl Fn() -> u64 + Sync,
    ) -> Result<Option<Sealed>, StorageError> {
        let limit = source.limit.state.sequence;
        // A checkpoint between two intervals would cost a segment one more certificate.
        let may_end_at_limit = source.has_ended || is_forced;
        if !may_end_at_limit && self.proofs.next_checkpoint_row(source.first, limit)?.is_none() {
            return Ok(None);
        }

        let free = self.db.free_bytes().map_err(|e| self.db.io_failed(e))?;
        let available = free.saturating_sub(sealing.reserve / 2);
        let write = || {
            let budget = sealing.segment_bytes.min(available / 2);
            let (certified, bytes) = self.plan(source, may_end_at_limit, budget)?;
            if bytes > available {
                let what = format!("{bytes} bytes may be needed, and {available} are available");
                return Err(StorageError::Seal { path: self.db.path.clone(), what });
            }

            let Some(last) = certified.last() else { return Ok(None) };
            let max_tail = sealing.segment_bytes.saturating_mul(PACED_SEGMENTS);
            let is_urgent = is_forced
                || free / 2 < sealing.reserve.saturating_add(max_tail)
                || backlog() > STEP_RECORDS;
            let tail = || self.tail.vertex_files.bytes();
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
        background::run(write).map_err(|e| self.db.io_failed(e))?
    }

    /// Plans the next segment. Returns the sequences whose certificates it contains, the last of
    /// which ends it, and the size of its vertices in the tail.
    fn plan(
        &self,
        source: &Source,
        may_end_at_limit: bool,
        budget: u64,
    ) -> Result<(Vec<Sequence>, u64), StorageError> {
        let limit = source.limit.state.sequence;
        let mut certified = Vec::new();
        let mut bytes = 0;
        let mut next = source.first;

        // The records up to the newest certificate since the one before it, and their size.
        let mut range_records = 0;
        let mut range_bytes = 0;
        let checkpoint_interval = source.validators.parameters.checkpoint_interval;

        while next <= limit && next.0 - source.first.0 < STEP_RECORDS {
            let row = self.proofs.next_checkpoint_row(next, limit)?;
            let Some(end) = row.or(may_end_at_limit.then_some(limit)) else { break };

            let mut vertex_bytes = 0;
            let mut record_bytes = 0;
            for sequence in (next.0..=end.0).map(Sequence) {
                let row = self.tail.tail_decision(sequence)?;
                let Some(row) = row else { return Ok((certified, bytes)) };
                record_bytes += encode(&row.record).len();
                for (author, tip) in row.places() {
                    vertex_bytes += self.tail.stored_size(&place(author, tip))?;
                }
            }

            if bytes + vertex_bytes > budget && !certified.is_empty() {
                break;
            }

            let records = end.next().0 - next.0;
            range_records += records;
            range_bytes += record_bytes;
            let fits_response = range_records <= MAX_RECORDS as u64 && range_bytes <= MAX_FRAME / 2;
            let is_redundant = |sequence: &mut Sequence| {
                fits_response && !sequence.0.is_multiple_of(checkpoint_interval)
            };
            if certified.pop_if(is_redundant).is_none() {
                range_records = records;
                range_bytes = record_bytes;
            }

            certified.push(end);
            bytes += vertex_bytes;
            next = end.next();
        }
        Ok((certified, bytes))
    }

    /// Writes a segment, reads it back, and verifies it against its certificates.
    ///
    /// That replay proves every byte, so the encoder skips its own checks unless `is_checked` is
    /// set. `progress` receives the fraction of the work that is done.
    fn write_segment(
        &self,
        source: &Source,
        certified: &[Sequence],
        last: Sequence,
        is_checked: bool,
        mut progress: impl FnMut(f64),
    ) -> Result<Sealed, StorageError> {
        let records = (last.next().0 - source.first.0) as f64;
        let share = |sequence: Sequence| sequence.0.saturating_sub(source.first.0) as f64 / records;
        let failed = |error| self.segment_writer.segment_write_failed(error);
        let tips = self.history.required_record(last)?.record.proposal.cut;
        let previous = self.history.required_record(source.first)?.record.proposal.prev;

        let mut segment = self.segment_writer.create_segment()?;
        let mut places = Vec::new();
        if !is_checked {
            segment.writer.leave_checks_to_replay();
        }

        let mut ids =
            (segment.version == BlockVersion::V2).then(|| ReplayedIds::new(source.first, last));
        let mut push = |frame| segment.writer.push(source.domain, frame).map_err(failed);
        let mut next = source.first;
        for end in certified.iter().copied() {
            for sequence in (next.0..=end.0).map(Sequence) {
                progress(share(sequence) / 2.0);
                let finalized = self.history.record(sequence)?;
                push(Frame::Record(finalized.record.clone()))?;

                for ((author, tip), outcomes) in finalized.places().zip(&finalized.outcomes) {
                    let mut vertex = self.history.compact_of(sequence, author, tip)?;
                    if !tips.contains(&tip) && end.0 - sequence.0 < MAX_UNSIGNED_DISTANCE {
                        vertex = vertex.unsigned();
                    }
                    push(Frame::of_vertex(vertex, outcomes.clone()))?;
                    places.push(place(author, tip));
                }
            }

            let limit = (end == source.limit.state.sequence).then(|| source.limit.clone());
            let certificate = self.proofs.checkpoint_at(end)?.or(limit);
            let missing = || self.chain.missing(end, format!("the checkpoint of sequence {end}"));
            push(Frame::Checkpoint(Box::new(certificate.ok_or_else(missing)?)))?;
            next = end.next();
        }

        let opening = Sequence(source.first.0 - 1);
        let era = Era::open(source.domain, source.validators.clone(), opening, previous);
        let mut replay = Replay::of_eras(vec![era], Arc::new(MlDsa87));
        let staged = self.segment_writer.stage_segment(segment, |block| {
            progress(0.5 + share(block.info().first) / 2.0);
            let frames = replay.take_block(block)?;
            if let Some(ids) = &mut ids {
                frames.iter().for_each(|frame| ids.add(frame));
            }
            Ok(())
        })?;

        if replay.certified() != Some(last) {
            let what = format!("no certificate covers record {last}");
            return Err(StorageError::Seal { path: self.db.path.clone(), what });
        }
        Ok(Sealed { staged, places, bytes: 0, ids })
    }
}
