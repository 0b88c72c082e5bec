//! Finds the first record that the nodes get, and the reason if that is later than expected.

use super::{earlier::last_expired, source::Source};
use crate::BackupError;
use cretoai_archive_rules::preflight::LateStart;
use std::ops::RangeInclusive;
use tracing::warn;

/// A source without the records that the nodes do not get.
pub(super) struct Trimmed {
    pub(super) source: Source,
    /// The requested records. A hole may make the source start later.
    pub(super) records: RangeInclusive<u64>,
    /// The number of payloads in the source before it was trimmed.
    pub(super) payloads: u64,
    /// The record just before `records`, if it has an entry that the nodes would not know to hide.
    hidden: Option<u64>,
    /// Whether the request itself leaves out the oldest segments.
    is_shortened: bool,
    /// Whether a hole has made the source start after the first requested record.
    has_hole: bool,
}

impl Trimmed {
    /// Drops the segments before `records`. It reads no record.
    pub(super) async fn new(
        mut source: Source,
        records: RangeInclusive<u64>,
        hidden: Option<u64>,
    ) -> Result<Self, BackupError> {
        source.load(records.clone()).await?;
        let skipped = source.index_of(*records.start());
        let payloads = source.timeline.manifest.payloads();
        source.timeline.manifest.skip(skipped);
        Ok(Self { source, records, payloads, hidden, is_shortened: skipped > 0, has_hole: false })
    }

    /// Returns the first record of the source.
    pub(super) fn first(&self) -> u64 {
        self.source.timeline.manifest.first()
    }

    /// Returns the record with the hidden entry, unless the source starts later anyway.
    fn hidden_at_start(&self) -> Option<u64> {
        self.hidden.filter(|_| self.first() <= *self.records.start())
    }

    /// Moves the start past the newest hole of `latest`, and past the hidden entry. The records
    /// before `own_first` are from other backups.
    pub(super) async fn read(&mut self, own_first: u64) -> Result<(), BackupError> {
        if crate::guard!(RestoreSkipsHoles, self.source.timeline.is_latest) {
            self.has_hole = skip_holes(&mut self.source, own_first, self.records.clone()).await?;
        }
        match self.hidden_at_start() {
            Some(hidden) => self.source.start_after(hidden).await,
            None => Ok(()),
        }
    }

    /// Returns the cause of a late start, and its description.
    pub(super) async fn late_start(&self) -> Result<Option<(LateStart, String)>, BackupError> {
        let first = self.first();
        let Source { repository, timeline, .. } = &self.source;

        if self.has_hole {
            let message = format!(
                "the restore starts at record {first}, because an object before it cannot be read; \
                 older records stay in the bucket, and `cretoai-backup repair` names the hole"
            );
            return Ok(Some((LateStart::AfterHole, message)));
        }

        if let Some(hidden) = self.hidden_at_start() {
            let message = format!(
                "the restore starts at record {}, because it leaves out the order that hides an \
                 entry of record {hidden}; the older records stay in the bucket, where only a \
                 history reader serves them",
                self.records.start()
            );
            return Ok(Some((LateStart::AfterHidden, message)));
        }

        // Retention and expiry were asked for, and need no warning.
        let is_late = !self.is_shortened
            && first > 1
            && (!timeline.is_listed || first - 1 > last_expired(repository, timeline).await?);
        Ok(is_late.then(|| {
            let message = format!(
                "the restore starts at record {first}, as its backup does; `cretoai-backup check` \
                 tells whether the bucket has the older records"
            );
            (LateStart::WithBackup, message)
        }))
    }
}

/// Drops the segments up to the newest one of `records` that has no intact copy. A node cannot
/// skip records once it has some, so this reads them all before any is sent. The records before
/// `own_first` are from other backups. Returns whether any of `records` were dropped.
async fn skip_holes(
    source: &mut Source,
    mut own_first: u64,
    records: RangeInclusive<u64>,
) -> Result<bool, BackupError> {
    let mut intact_from = *records.end();
    let mut cause = None;
    while let Some((index, error)) = source.newest_hole(0..source.index_of(intact_from)).await? {
        let after = source.sequence_before(index + 1).saturating_add(1);
        // An object in an archive storage class can be brought back, so it is no hole. But the
        // restore does not wait for another backup's object.
        if matches!(error, BackupError::Archived(_)) && after > own_first {
            return Err(error);
        }

        // An object that fails only some of its reads must not be taken again and again.
        if cause.replace(error).is_some() && after >= intact_from {
            source.timeline.manifest.skip(index + 1);
            break;
        }

        source.replace_through(index, *records.start()).await?;
        intact_from = after;
        own_first = own_first.max(after);
    }

    let first = source.timeline.manifest.first();
    let Some(error) = cause.filter(|_| first > *records.start()) else { return Ok(false) };
    warn!(%error, first, "the older records cannot be restored");
    Ok(true)
}
