//! Proves that the bucket has the newest records of a chain, before their other copies are deleted.
//!
//! The certificate at the end of a timeline confirms every record that a replay passes on its way
//! there, wherever that replay starts. The work therefore depends on the records in question, and
//! not on the age of the ledger. For example, if the volumes hold records 257 to 384, the objects
//! before the one with record 257 are not read.

use super::{Selection, earlier::prepend_earlier, source::Source, start::Trimmed};
use crate::{BackupError, replay::check::Verified, stores::FoundTail};
use cretoai_archive::Tail;
use cretoai_types::decode;
use futures::StreamExt;
use jiff::Timestamp;
use std::{ops::RangeInclusive, pin::pin};

/// The records that the bucket has been proved to have.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proved {
    /// The sequences of the records, including those of the tail.
    pub records: RangeInclusive<u64>,
    /// The time of the last record.
    pub time: Option<Timestamp>,
}

/// Replays the selected timeline from the object with the record `first` to its end.
pub(super) async fn prove(
    Selection { source, own_first, .. }: Selection,
    tail: Option<FoundTail>,
    first: u64,
    on_progress: impl Fn(u64),
) -> Result<Proved, BackupError> {
    let Source { repository, mut timeline, .. } = source;
    let end = timeline.manifest.sequence;
    let first = first.min(end);

    // A restore leaves out the records that retention would drop, but a volume may still have them.
    if timeline.is_latest && first < timeline.manifest.first() {
        Box::pin(prepend_earlier(&repository, &mut timeline)).await?;
    }

    let mut trimmed = Trimmed::new(Source::new(&repository, timeline), first..=end, None).await?;
    let verified = match replay(&trimmed.source, &on_progress).await {
        // Other backups may have the records of a lost object. If not, the proof starts after it.
        Err(error) if error.is_unreadable() => {
            trimmed.read(own_first).await?;
            replay(&trimmed.source, &on_progress).await?
        }
        verified => verified?,
    };

    let (last, time) = match tail.filter(|tail| tail.encoded.is_some()) {
        Some(tail) => (tail.records.last, end_time(&tail)),
        None => (verified.sequence, verified.time),
    };
    Ok(Proved { records: trimmed.first()..=last, time })
}

/// Reads each object of `source` once, and verifies its records.
async fn replay(source: &Source, on_progress: &impl Fn(u64)) -> Result<Verified, BackupError> {
    let mut check = source.check_from(0)?;
    let mut reads = pin!(source.read_all(0..source.timeline.manifest.parts.len()));
    while let Some((_, read)) = reads.next().await {
        let (segment, content) = read?;
        check.take(&segment, &content, drop)?;
        on_progress(segment.last);
    }
    check.finish()
}

/// Returns the time of the last proved record of a tail.
fn end_time(tail: &FoundTail) -> Option<Timestamp> {
    let records = decode::<Tail>(tail.encoded.as_ref()?).ok()?.records;
    let last = records.iter().find(|record| record.proposal.sequence.0 == tail.records.last)?;
    Timestamp::from_millisecond(last.proposal.time_ms.try_into().ok()?).ok()
}
