//! Deletes the kept commit certificates that checkpoints have made redundant.
//!
//! A node keeps the certificate of each range of records that it fetches, because it cannot know
//! whether a checkpoint will follow. A node that follows the chain without voting, such as one that
//! is alone in a later view, fetches two records at a time. It would keep 14 KB for each pair.
//!
//! A certificate is deleted only if both of its readers have a substitute:
//!
//! 1. For receipts, it lies between two retained checkpoints that are at most [`MAX_INTERVAL`]
//!    records apart, and the later one is of its epoch.
//! 2. For peers, the records between the proof before it and the proof after it fit one response.
//!
//! For example, a node has the checkpoints 64 and 192, and a certificate for every second record
//! between them. Only that of record 128 stays, because a response has at most 64 records.

use crate::{
    chain::Chain,
    db::Database,
    error::{StorageError, undamaged},
    proofs::{MAX_RANGE, Proofs},
    read::History,
    schema::{
        CONSENSUS,
        keys::{
            CHECKPOINT, COMMIT, KEPT_PREFIX, NEW_VIEW, PREPARE, PREPARED, PROPOSED, RECENT_PREFIX,
            SNAPSHOT_PREFIX, STABLE, SUCCESSOR, VIEW_CHANGE, kept_certificate_key,
        },
    },
    sealed::{Segments, files::SegmentWriter},
    sync::lock,
};
use cretoai_consensus::MAX_RECORDS;
use cretoai_types::{MAX_FOLLOWING, Sequence, encode};
use rocksdb::{ReadOptions, WriteBatch};
use std::sync::{Arc, Mutex};

/// The longest interval between checkpoints that is thinned. The certificates that remain may all
/// be fast ones, which a peer accepts only up to 5/8 of [`MAX_FOLLOWING`] after a checkpoint.
const MAX_INTERVAL: u64 = MAX_FOLLOWING as u64 / 2;
/// The number of checkpoint intervals in one step. Sealing waits for each step.
const STEP_INTERVALS: usize = 32;

/// The keys and key prefixes of the rows in `consensus` that later decisions replace or delete.
const TRANSIENT: [&[u8]; 11] = [
    SUCCESSOR,
    VIEW_CHANGE,
    NEW_VIEW,
    PREPARED,
    PROPOSED,
    PREPARE,
    COMMIT,
    CHECKPOINT,
    STABLE,
    RECENT_PREFIX,
    SNAPSHOT_PREFIX,
];

/// The progress since the store was opened. Each start examines all certificates again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Thinning {
    /// The certificates up to this sequence have been examined.
    pub(super) done: Sequence,
    /// Whether so many rows were deleted that their space is worth a compaction.
    needs_compaction: bool,
}

/// Deletes redundant commit certificates, a bounded number at a time.
pub(crate) struct CertificateThinner {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    proofs: Arc<Proofs>,
    history: Arc<History>,
    thinning: Mutex<Thinning>,
}

impl CertificateThinner {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        proofs: &Arc<Proofs>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            proofs: Arc::clone(proofs),
            history: Arc::clone(history),
            thinning: Mutex::default(),
        }
    }

    /// Does one step of thinning, and returns whether there may be more to do. The caller holds the
    /// sealing lock, so that no checkpoint moves into a segment meanwhile.
    pub(crate) fn thin_certificates(&self) -> Result<bool, StorageError> {
        let Some(stable) = self.chain.stable()?.filter(|_| !planted!(CoveredCertificatesStay))
        else {
            return Ok(false);
        };

        let mut progress = *lock(&self.thinning);
        let mut batch = WriteBatch::default();
        let mut intervals = 0;
        while intervals < STEP_INTERVALS
            && let Some(end) = self.thin_next(&mut batch, progress.done, stable.state.sequence)?
        {
            progress.done = end;
            intervals += 1;
        }

        let has_more = intervals == STEP_INTERVALS;
        if !batch.is_empty() {
            self.db.commit_unsynced(batch)?;
            progress.needs_compaction |= has_more;
        }

        // The deleted rows are in old SST files, which automatic compaction may never reach.
        let should_compact = !has_more && std::mem::take(&mut progress.needs_compaction);
        *lock(&self.thinning) = progress;
        if should_compact {
            self.db.compact_family(CONSENSUS, self.segment_writer.settings().reserve)?;
        }
        Ok(has_more)
    }

    /// Thins the checkpoint interval of the first kept certificate after `done`. Returns the
    /// sequence up to which certificates are now examined, or `None` if there is no such
    /// certificate or its interval is still open.
    fn thin_next(
        &self,
        batch: &mut WriteBatch,
        done: Sequence,
        stable: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let Some(&first) = self.kept_sequences(done, stable, 1)?.first() else { return Ok(None) };
        let lowest = done.max(Sequence(first.0.saturating_sub(MAX_INTERVAL)));
        let highest = stable.min(Sequence(first.0.saturating_add(MAX_INTERVAL)));

        // The genesis needs no proof.
        let mut start = (lowest == Sequence(0)).then_some(lowest);
        let mut from = lowest.max(Sequence(1));
        let end = loop {
            match undamaged(self.next_retained_checkpoint(from, highest))? {
                Some(checkpoint) if checkpoint < first => {
                    start = Some(checkpoint);
                    from = checkpoint.next();
                }
                Some(checkpoint) => break checkpoint,
                None => return Ok((highest < stable).then_some(first)),
            }
        };

        if let Some(start) = start.filter(|start| end.0 - start.0 <= MAX_INTERVAL) {
            self.thin_between(batch, start, end)?;
        }
        Ok(Some(end))
    }

    /// Thins the certificates after the retained checkpoint `start`, up to the next one, `end`.
    fn thin_between(
        &self,
        batch: &mut WriteBatch,
        start: Sequence,
        end: Sequence,
    ) -> Result<(), StorageError> {
        // The epoch of each record, and the bytes of all records from `start` up to it.
        let mut records = Vec::new();
        let mut bytes = 0;
        for sequence in (start.next().0..=end.0).map(Sequence) {
            // Retention deletes the certificates of a pruned record.
            let Some(stored) = undamaged(self.history.record_at(sequence))? else { return Ok(()) };
            bytes += encode(&stored.record).len();
            records.push((stored.epoch, bytes));
        }

        let entry = |sequence: Sequence| records[(sequence.0 - start.next().0) as usize];
        let epoch_of = |sequence: Sequence| entry(sequence).0;
        let bytes_up_to = |sequence: Sequence| entry(sequence).1;

        let certificates = self.kept_sequences(start, end, usize::MAX)?;
        let following = certificates.iter().skip(1).chain([&end]);
        let mut previous = start;
        let mut previous_bytes = 0;
        for (&sequence, &next) in certificates.iter().zip(following) {
            let fits_response = next.0 - previous.0 <= MAX_RECORDS as u64
                && bytes_up_to(next) - previous_bytes <= MAX_RANGE;
            if sequence == end || (fits_response && epoch_of(sequence) == epoch_of(end)) {
                batch.delete_cf(&self.db.family(CONSENSUS)?, kept_certificate_key(sequence));
            } else {
                previous = sequence;
                previous_bytes = bytes_up_to(sequence);
            }
        }
        Ok(())
    }

    /// Returns the first checkpoint in `first..=last` that stays as long as its record. The stable
    /// checkpoint need not be one of those.
    fn next_retained_checkpoint(
        &self,
        first: Sequence,
        last: Sequence,
    ) -> Result<Option<Sequence>, StorageError> {
        let sealed = self
            .segments
            .sealed_checkpoint(first, last)?
            .map(|checkpoint| checkpoint.state.sequence);
        Ok(self.proofs.next_checkpoint_row(first, last)?.into_iter().chain(sealed).min())
    }

    /// Returns the sequences of the first `limit` kept certificates after `after` and up to `last`.
    fn kept_sequences(
        &self,
        after: Sequence,
        last: Sequence,
        limit: usize,
    ) -> Result<Vec<Sequence>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(kept_certificate_key(last.next()));
        options.fill_cache(false);
        let mut rows = self.db.rocks.raw_iterator_cf_opt(&self.db.family(CONSENSUS)?, options);

        let mut sequences = Vec::new();
        rows.seek(kept_certificate_key(after.next()));
        while sequences.len() < limit
            && let Some(key) = rows.key().and_then(<[u8]>::last_chunk)
        {
            sequences.push(Sequence(u64::from_be_bytes(*key)));
            rows.next();
        }

        rows.status().map_err(|e| self.db.failed(e))?;
        Ok(sequences)
    }

    /// Returns the size of the [`TRANSIENT`] rows and of the certificates that are not thinned yet.
    /// They consist mostly of signatures, which do not compress.
    pub(crate) fn transient_bytes(&self) -> Result<u64, StorageError> {
        let mut rows = self.db.rocks.raw_iterator_cf(&self.db.family(CONSENSUS)?);
        let mut bytes = 0;

        // The next checkpoint may make the kept certificates that are not thinned yet redundant.
        let unthinned = kept_certificate_key(lock(&self.thinning).done.next());
        let transient = TRANSIENT.into_iter().map(|start| (start, start));
        for (start, from) in transient.chain([(KEPT_PREFIX, unthinned.as_slice())]) {
            let is_match =
                |key: &[u8]| key == start || (start.ends_with(b"/") && key.starts_with(start));
            rows.seek(from);
            while let Some((key, value)) = rows.item().filter(|(key, _)| is_match(key)) {
                bytes += (key.len() + value.len()) as u64;
                rows.next();
            }
            rows.status().map_err(|e| self.db.failed(e))?;
        }
        Ok(bytes)
    }
}
