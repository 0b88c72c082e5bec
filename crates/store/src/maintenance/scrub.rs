//! Reads sealed segments back, to find damage while peers can still replace them.
//!
//! The row `scrub` in `consensus` holds the [`Cursor`], so that a restart continues the pass. Only
//! a store with segments has it.

use crate::{
    db::Database,
    error::StorageError,
    ids::IdIndex,
    schema::CONSENSUS,
    sealed::{Segments, names::name, reader::has_same_records},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_archive::{Segment, SegmentError, SegmentInfo};
use cretoai_types::{Sequence, encode};
use rocksdb::WriteBatch;
use std::{collections::BTreeSet, fs::File, io, sync::Arc};

const SCRUB: &[u8] = b"scrub";

/// The stored progress of the scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct Cursor {
    /// The first record that the running pass has not read. `None` between passes.
    next: Option<Sequence>,
    /// When the newest pass started, in Unix milliseconds.
    started_ms: Option<u64>,
    /// When a pass last completed, in Unix milliseconds.
    completed_ms: Option<u64>,
    /// The last records of the segments that were damaged, to be checked again after a restart.
    damaged: BTreeSet<Sequence>,
}

fn evict(file: &File) {
    if let Err(error) = crate::db::page_cache::evict(file) {
        tracing::debug!(%error, "cannot evict a segment from the page cache");
    }
}

/// Reads segments and id files back from the disk, one segment in each step.
pub struct Scrubber {
    db: Arc<Database>,
    segments: Arc<Segments>,
    ids: Arc<IdIndex>,
}

impl Scrubber {
    pub(crate) fn new(db: &Arc<Database>, segments: &Arc<Segments>, ids: &Arc<IdIndex>) -> Self {
        Self { db: Arc::clone(db), segments: Arc::clone(segments), ids: Arc::clone(ids) }
    }

    /// Checks the next segment, if a pass is running or the last one started `interval_ms` ago.
    /// Damage is reported as a read would report it. Returns whether there is more to do.
    ///
    /// `pace` gets the size of each block that was read, and returns false to interrupt.
    ///
    /// # Errors
    /// When the cursor cannot be read or written.
    pub fn scrub(
        &self,
        now_ms: u64,
        interval_ms: u64,
        mut pace: impl FnMut(usize) -> bool,
    ) -> Result<bool, StorageError> {
        let stored: Cursor = self.db.get(CONSENSUS, SCRUB)?.unwrap_or_default();
        let mut cursor = stored.clone();
        let reported = || self.segments.damaged_segments().into_iter().map(|segment| segment.last);
        let suspect = cursor.damaged.difference(&reported().collect()).next().copied();
        let is_due =
            cursor.started_ms.is_none_or(|started_ms| now_ms.abs_diff(started_ms) >= interval_ms);

        // A segment that was damaged before a restart is checked first.
        let start = suspect.or(cursor.next).or(is_due.then_some(Sequence(0)));
        let segment = start.and_then(|from| self.segments.catalog().since(from).next().cloned());
        if segment.as_ref().is_some_and(|segment| !self.scrub_segment(segment, &mut pace)) {
            return Ok(true);
        }

        if let Some(suspect) = suspect {
            cursor.damaged.remove(&suspect);
        } else if let Some(segment) = segment {
            if cursor.next.replace(segment.last.next()).is_none() {
                cursor.started_ms = Some(now_ms);
            }
        } else if cursor.next.take().is_some() {
            cursor.completed_ms = Some(now_ms);
            tracing::info!(damaged = reported().count(), "scrub completed");
        }

        cursor.damaged.extend(reported());
        if cursor != stored {
            let mut batch = WriteBatch::default();
            self.db.put(&mut batch, CONSENSUS, SCRUB, &encode(&cursor))?;
            self.db.commit_unsynced(batch)?;
        }

        self.db.metrics.show_scrub_completed(cursor.completed_ms);
        Ok(suspect.is_some() || cursor.next.is_some())
    }

    /// Checks a segment and reports its damage. Returns false if the check must be repeated.
    fn scrub_segment(&self, info: &SegmentInfo, mut pace: impl FnMut(usize) -> bool) -> bool {
        let mut is_interrupted = false;
        let was_damaged = self.segments.catalog().damaged.contains(&info.last);
        let mut on_read = |bytes| {
            self.db.metrics.scrub_bytes.inc_by(bytes as u64);
            is_interrupted = !pace(bytes);
            !is_interrupted
        };

        let Err(error) = self.check_segment(info, was_damaged, &mut on_read) else {
            for error in self.ids.check_id_files(info.first, info.last, on_read) {
                tracing::debug!(%error, "the scrub cannot read an id file");
            }
            // A read failed only once, or an intact copy has taken the file's place.
            if was_damaged && self.segments.catalog().damaged.remove(&info.last) {
                tracing::info!(file = name(info), "a damaged segment is intact again");
            }
            return !is_interrupted;
        };

        // Retention or a merge may have removed the file meanwhile.
        if is_interrupted || !self.segments.is_registered(info) {
            return false;
        }

        let error = self.segments.segment_failed(info, error);
        if !error.is_damage() {
            tracing::warn!(%error, "the scrub cannot read a segment");
        }
        true
    }

    /// Checks every byte of a segment. Its records were verified when it was written, so checksums
    /// and the catalog row suffice, unless a read has failed.
    fn check_segment(
        &self,
        info: &SegmentInfo,
        should_decode: bool,
        mut pace: impl FnMut(usize) -> bool,
    ) -> Result<(), SegmentError> {
        let damaged = |reason: &str| SegmentError::Damaged { offset: 0, reason: reason.to_owned() };
        // Open the file by its path, because a cached descriptor would hide that it was deleted.
        let segment = match File::open(self.segments.segment_path(&name(info))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged("the file is missing"));
            }
            file => Segment::open(file?)?,
        };

        // After a crash in healing, the new file has the row of the old one.
        if !has_same_records(segment.info(), info) {
            return Err(damaged("it contains other records"));
        }

        // Read the disk rather than the page cache, and leave the cache to other data.
        evict(segment.source());
        let interrupted = || io::Error::from(io::ErrorKind::Interrupted).into();
        let checked = segment.verify(|block| {
            should_decode.then(|| block.frames()).transpose()?;
            pace(block.as_bytes().len()).then_some(()).ok_or_else(interrupted)
        });

        evict(segment.source());
        checked
    }
}
