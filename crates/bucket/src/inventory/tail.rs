//! Finds the holes among the records after the newest backup, which only increments have.
//!
//! No manifest names an increment, so its loss shows only in the names of those that are left, or
//! in an anchor. The archiver anchors only what it has stored.
//!
//! 1. The records before an increment that can be replayed are a hole if no other one has them.
//! 2. So are the records that the names or an anchor promise after the last such increment.
//! 3. There are no holes while later records lack only their key or their manifest, because they
//!    may not be lost.
//!
//! For example, a backup ends at record 8, and there is an increment for each of 9 to 12. If those
//! with 9 and 12 are damaged, the tail ends at 11, and has the holes 9 to 9 and 12 to 12.

use super::{Cause, Hole, Inventory};
use crate::{
    BackupError,
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
};
use cretoai_archive_rules::ranges::{Records, overlap};
use tracing::warn;

/// The newest backup with its increments, and the holes among those.
#[non_exhaustive]
pub struct Tail {
    /// The timeline of `latest`. It continues after each hole, if any increment does.
    pub timeline: TimelineView,
    /// The holes, oldest first.
    pub holes: Vec<Hole>,
}

impl Tail {
    /// Fails if the bucket shows records that cannot be read, and whose loss is not accepted.
    ///
    /// # Errors
    /// [`BackupError::Unreadable`], or [`BackupError::Settings`] with the oldest such hole.
    pub fn check(&self) -> Result<(), BackupError> {
        let open = self.holes.iter().find(|hole| !hole.accepted);
        match (self.timeline.check_complete(), open) {
            (Err(error @ BackupError::Unreadable { .. }), _) => Err(error),
            (_, Some(hole)) if crate::guard!(CheckReadsIncrements) => {
                Err(BackupError::Settings(hole.to_string()))
            }
            _ => Ok(()),
        }
    }
}

impl Inventory {
    /// Replays the increments after the newest backup, and finds their holes by the rules in the
    /// module's comment. `anchored` is the sequence of the chain's newest anchor.
    pub(crate) async fn tail(&self, anchored: Option<u64>) -> Result<Tail, BackupError> {
        let repository = self.repository();
        let timeline = TimelineView::load_with(repository, LATEST, 0, true, Paging::Eager).await?;
        let end = timeline.manifest.sequence;

        // Rule 1: the gaps that the timeline has crossed.
        let mut lost = Vec::from_iter(timeline.gaps());
        let mut names = Vec::new();
        if !lost.is_empty() || timeline.unreachable.is_some() {
            names = repository.increments().list_readable().await?;
        }

        // Rule 2: the records after its end.
        let ends = names.iter().map(|name| name.last);
        let named = timeline.unreachable.map(|next| ends.fold(next.last, u64::max));
        // With a confirmed chain hash, the timeline leaves all increments out.
        let anchored = anchored.filter(|_| repository.trust().confirmed.is_none());
        if let Some(last) = named.max(anchored).filter(|last| *last > end) {
            lost.push(end + 1..=last);
        }

        // Rule 3: later records lack only their key or their manifest.
        if matches!(timeline.check_complete(), Err(BackupError::Unreadable { .. })) {
            lost.clear();
        }

        let holes = lost.iter().map(|records| {
            let damaged = names.iter().find(|name| overlap(&(name.first..=name.last), records));
            let damaged = damaged.filter(|name| !timeline.increments.contains(name));
            let object = damaged.map(|name| repository.increments().path(&name.to_string()).into());
            let cause = if object.is_some() { Cause::Unreadable } else { Cause::NoBackup };
            Hole { cause, object, ..self.hole(records) }
        });
        let holes = holes.collect();

        let intact = timeline.increments.iter().map(|name| (name.first, name.last)).collect();
        if let Err(error) = self.end_acceptance(intact).await {
            warn!(%error, "the loss of records that have returned still counts as accepted");
        }
        Ok(Tail { timeline, holes })
    }

    /// Returns the records that a timeline lacks after the end of this inventory.
    pub(crate) fn gaps_of(&self, timeline: &TimelineView) -> Vec<Hole> {
        let next = self.last() + 1;
        let later = timeline.gaps().filter(|gap| *gap.end() >= next);
        let mut gaps = Vec::from_iter(later.map(|gap| next.max(*gap.start())..=*gap.end()));

        // If a page of the timeline's backup is lost, the inventory ends with an older backup.
        if let Some(increment) = timeline.increments.first().filter(|name| name.first > next)
            && !gaps.iter().any(|gap| gap.contains(&next))
        {
            gaps.retain(|gap| *gap.start() >= increment.first);
            gaps.insert(0, next..=increment.first - 1);
        }
        gaps.iter().map(|gap| self.hole(gap)).collect()
    }

    /// Returns the hole for records that no object has.
    fn hole(&self, records: &Records) -> Hole {
        let first = *records.start();
        let last = *records.end();
        let accepted = self.duty.accepts(first, last);
        Hole { first, last, cause: Cause::NoBackup, object: None, accepted }
    }
}
