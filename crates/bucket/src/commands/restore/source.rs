//! Reads the records of a restore, and finds where it can start and end.

use super::earlier::{open_earlier, prepend_earlier};
use crate::{
    BackupError,
    format::{
        content::{Content, Fault},
        manifest::Segment,
        point::Point,
    },
    inventory::Inventory,
    listing::Paging,
    readahead::read_ahead,
    replay::{
        check::Check,
        forks::LATEST,
        point::{Mark, Search},
        timeline::TimelineView,
    },
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_archive_rules::restore::closer_ends;
use cretoai_types::CheckpointCertificate;
use futures::{Stream, StreamExt};
use jiff::Timestamp;
use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    pin::pin,
};
use tokio::sync::Mutex;
use tracing::warn;

/// The copies of a segment's records that are tried after its own object.
const MAX_COPIES: usize = 3;

/// A segment and its records, which are not verified yet.
type Read = (Segment, Content);

/// Reads the segments of a timeline. For `latest`, other copies in the bucket replace its lost
/// objects.
pub(super) struct Source {
    pub(super) repository: Repository,
    pub(super) timeline: TimelineView,
    inventory: Mutex<Option<Inventory>>,
    /// The kept records of the segments whose start was cut off, by their last sequence.
    clipped: BTreeMap<u64, Read>,
}

impl Source {
    pub(super) fn new(repository: &Repository, timeline: TimelineView) -> Self {
        let repository = repository.clone();
        Self { repository, timeline, inventory: Mutex::default(), clipped: BTreeMap::new() }
    }

    /// Returns the index of the segment that holds `sequence`.
    pub(super) fn index_of(&self, sequence: u64) -> usize {
        self.timeline.manifest.index_of(sequence)
    }

    /// Returns the last sequence before the segment `index`.
    pub(super) fn sequence_before(&self, index: usize) -> u64 {
        self.timeline.manifest.sequence_before(index)
    }

    /// Loads the pages with these records, which shifts indexes. Returns whether it loaded any.
    pub(super) async fn load(&mut self, records: RangeInclusive<u64>) -> Result<bool, BackupError> {
        self.repository.pages().load_records(&mut self.timeline.manifest, records).await
    }

    /// Starts a replay at the segment `index`.
    pub(super) fn check_from(&self, index: usize) -> Result<Check<'_>, BackupError> {
        let TimelineView { id, manifest, lineage, .. } = &self.timeline;
        Ok(Check::of(id, manifest, lineage)?.skip(index))
    }

    /// Drops the records of the first segment up to `sequence`.
    pub(super) async fn start_after(&mut self, sequence: u64) -> Result<(), BackupError> {
        if sequence <= self.sequence_before(0) {
            return Ok(());
        }

        let invalid = |fault: Fault| BackupError::Damaged {
            object: format!("the object with record {sequence}"),
            why: fault.to_string(),
        };

        let (segment, content) = self.read(0).await?;
        let start =
            self.check_from(0)?.position_after(&content.clip(0..=sequence).map_err(invalid)?);
        self.timeline.manifest.start = Some(start.map_err(invalid)?);

        let kept = content.clip(sequence + 1..=u64::MAX).map_err(invalid)?;
        self.clipped.insert(segment.last, (segment, kept));
        Ok(())
    }

    /// Reads the segment `index`, or for `latest` another copy of its records if it is lost.
    async fn read(&self, index: usize) -> Result<Read, BackupError> {
        if let Some(read) = self.clipped.get(&self.sequence_before(index + 1)) {
            return Ok(read.clone());
        }

        let part = &self.timeline.manifest.parts[index];
        match self.timeline.content(&self.repository, index, part).await {
            Err(error) if error.is_unreadable() && self.timeline.is_latest => {
                Box::pin(self.other_copy(index)).await?.ok_or(error)
            }
            read => read,
        }
    }

    /// Reads segments in the given order.
    pub(super) fn read_all(
        &self,
        indexes: impl Iterator<Item = usize>,
    ) -> impl Stream<Item = (usize, Result<Read, BackupError>)> {
        let reads = indexes.map(move |index| async move { (index, self.read(index).await) });
        read_ahead(reads, |(_, read)| read.as_ref().is_err_and(BackupError::is_unreadable))
    }

    /// Reads the records of the segment `index` from other objects, which the inventory names.
    /// Returns `None` if it finds no intact copy in [`MAX_COPIES`] attempts.
    async fn other_copy(&self, index: usize) -> Result<Option<Read>, BackupError> {
        let first = self.sequence_before(index) + 1;
        let part = &self.timeline.manifest.parts[index];
        let mut cached = self.inventory.lock().await;
        for _ in 0..MAX_COPIES {
            let inventory = match cached.take() {
                Some(inventory) => inventory,
                None => Inventory::open(&self.repository.widened_for(first)).await?,
            };
            match inventory.read(first, part).await {
                // The object is marked now, so the next inventory avoids it.
                Err(error) if error.is_unreadable() => {}
                read => {
                    *cached = Some(inventory);
                    return read;
                }
            }
        }
        Ok(None)
    }

    /// Returns the last of these segments that has no intact copy, and its error.
    pub(super) async fn newest_hole(
        &self,
        indexes: Range<usize>,
    ) -> Result<Option<(usize, BackupError)>, BackupError> {
        let mut reads = pin!(self.read_all(indexes.rev()));
        while let Some((index, read)) = reads.next().await {
            match read {
                Err(error) if error.is_unreadable() => return Ok(Some((index, error))),
                read => drop(read?),
            }
        }
        Ok(None)
    }

    /// Drops the segments up to the lost one at `index`, and takes what other backups have of their
    /// records, back to the segment with `first`.
    pub(super) async fn replace_through(
        &mut self,
        index: usize,
        first: u64,
    ) -> Result<(), BackupError> {
        self.timeline.manifest.skip(index + 1);
        self.clipped = self.clipped.split_off(&self.timeline.manifest.first());
        Box::pin(prepend_earlier(&self.repository, &mut self.timeline)).await?;
        let skipped = self.index_of(first);
        self.timeline.manifest.skip(skipped);
        Ok(())
    }

    /// Finds the last checkpoint up to `point`, with [`Self::locate`]. For a point before the start
    /// of `latest`, a backup from before the hole becomes the timeline.
    pub(super) async fn locate_across_holes(&mut self, point: Point) -> Result<Mark, BackupError> {
        let found = self.locate(point).await;
        let latest = self.timeline.lineage.clone();
        while matches!(found, Err(BackupError::Outside { .. }))
            && let TimelineView {
                id, manifest, lineage, is_latest: true, is_confirmed: false, ..
            } = &self.timeline
            && Search::begin(id, manifest, lineage, point).is_ok()
            && let Some(earlier) = Box::pin(open_earlier(&self.repository, &self.timeline)).await?
        {
            *self = Self::new(&self.repository, earlier);
            let end = self.timeline.manifest.sequence;
            let made_at = self.timeline.manifest.made_at;
            let located = Box::pin(self.locate(point)).await;

            let may_lie_after_end = match (point, &located) {
                (Point::Time(_), Ok(mark)) => mark.checkpoint.state.sequence.0 == end,
                (Point::Time(time), Err(BackupError::Outside { .. })) => time > made_at,
                (Point::Sequence(target), Err(BackupError::Outside { .. })) => target > end,
                _ => false,
            };
            if may_lie_after_end {
                match Box::pin(self.locate_in_increments(point, &latest)).await {
                    Ok(mark) => return Ok(mark),
                    Err(error) if error.is_outage() => return Err(error),
                    Err(BackupError::Outside { .. }) => {}
                    Err(error) => warn!(%error, "not using the increments before the hole"),
                }
            }
            if !matches!(located, Err(BackupError::Outside { .. })) {
                return located;
            }
        }
        found
    }

    /// Continues a backup from before a hole with its increments, if `point` is found that way. For
    /// example, the backup ends at record 21, an increment has 22 and 23, and 24 to 31 are lost.
    ///
    /// Retired keys can sign increments, so those must agree with the certificates in `latest`.
    async fn locate_in_increments(
        &mut self,
        point: Point,
        latest: &Lineage,
    ) -> Result<Mark, BackupError> {
        let (mut continued, _) = self.end_of(&self.timeline.id, Some(u64::MAX)).await?;
        let chains = latest.0.last().zip(continued.timeline.lineage.0.last());
        if let Some(epoch) = chains.and_then(|(latest, continued)| latest.conflict(continued)) {
            let one = LATEST.to_owned();
            let other = format!("an increment of {}", self.timeline.id);
            let why = format!("their certificates disagree in epoch {epoch}");
            return Err(BackupError::Conflict { one, other, why });
        }

        let mark = continued.find(point).await?;
        let state = &mark.checkpoint.state;
        if state.sequence.0 > self.timeline.manifest.sequence && state.epoch < latest.next_epoch() {
            warn!("a hole follows the restore point, so a later epoch may not prove it");
        }
        *self = continued;
        Ok(mark)
    }

    /// Finds the last checkpoint up to `point`. Few objects hold one, so after a loss the end of an
    /// older backup may be the closest. If `point` names that end, that backup becomes the
    /// timeline.
    ///
    /// # Errors
    /// [`BackupError::Unreadable`] names an earlier checkpoint, if the last one may be in a lost
    /// object.
    pub(super) async fn locate(&mut self, point: Point) -> Result<Mark, BackupError> {
        let mut found = self.find(point).await;
        let Point::Sequence(target) = point else { return found };

        let (mut reached, cause) = match &found {
            Err(BackupError::Unreadable { sequence, why }) => (*sequence, why.clone()),
            Err(error) if error.is_unreadable() => (0, error.to_string()),
            Ok(mark) if mark.checkpoint.state.sequence.0 == target => return found,
            // Nothing is lost, so only a backup that ends at the point can do better.
            Ok(_) | Err(BackupError::Outside { .. }) => (target.saturating_sub(1), String::new()),
            Err(_) => return found,
        };
        if !self.timeline.is_latest || self.timeline.is_confirmed {
            return found;
        }

        let repository = self.repository.widened_for(reached.saturating_add(1));
        let backups = repository.backups().list_with(Paging::Lazy).await?;
        let backups = self.repository.backups().counted(&backups).await?;
        let ends = backups.iter().flat_map(|(backup, _)| {
            backup.manifest.iter().map(|summary| (summary.sequence, &backup.id))
        });

        // The increments that a backup has merged may outlast its object, or reach a replica first.
        let is_merged = self.timeline.increments.iter().all(|name| name.first > target);
        let base = ends.clone().filter(|(sequence, _)| *sequence <= reached).max();
        if let Some((_, id)) = base.filter(|_| is_merged && !cause.is_empty()) {
            match Box::pin(self.end_of(id, Some(target))).await {
                Ok((older, mark)) if mark.checkpoint.state.sequence.0 == target => {
                    *self = older;
                    return Ok(mark);
                }
                Ok((_, mark)) if mark.checkpoint.state.sequence.0 > reached => {
                    reached = mark.checkpoint.state.sequence.0;
                    found = Err(BackupError::Unreadable { sequence: reached, why: cause.clone() });
                }
                Err(error) if error.is_outage() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }

        for (sequence, id) in closer_ends(ends, reached, target) {
            match Box::pin(self.end_of(id, None)).await {
                Ok((older, mark)) if sequence == target => {
                    *self = older;
                    return Ok(mark);
                }
                Ok(_) => return Err(BackupError::Unreadable { sequence, why: cause }),
                Err(BackupError::Unreadable { .. } | BackupError::Key { .. }) => {}
                Err(error) if error.is_unreadable() => {}
                Err(error) => return Err(error),
            }
        }
        found
    }

    /// Opens the backup `id` in the place of `latest`, and reads its last checkpoint. With
    /// `continued_to`, that is the last one up to there in the increments after it.
    async fn end_of(
        &self,
        id: &str,
        continued_to: Option<u64>,
    ) -> Result<(Self, Mark), BackupError> {
        let timeline = TimelineView::load(&self.repository, id, Paging::Eager).await?;
        let mut older = Self::new(&self.repository, timeline);
        older.timeline.is_latest = true;
        if continued_to.is_some() {
            Box::pin(older.timeline.roll_forward(&self.repository, &[], 0, false)).await?;
        }

        // The earlier records are those of this ledger, even if the backup has another name.
        older.timeline.manifest.cluster.clone_from(&self.timeline.manifest.cluster);
        Box::pin(prepend_earlier(&self.repository, &mut older.timeline)).await?;

        let end = older.timeline.manifest.sequence.min(continued_to.unwrap_or(u64::MAX));
        let mark = older.find(Point::Sequence(end)).await?;
        Ok((older, mark))
    }

    /// Returns the last sequence of the first readable segment that ends after `time`, or else of
    /// the timeline.
    async fn sequence_after(&mut self, time: Timestamp) -> Result<u64, BackupError> {
        let after_ms = u64::try_from(time.as_millisecond() + 1).unwrap_or(0);
        loop {
            let timeline = &self.timeline;
            let count = self.timeline.manifest.parts.len();
            let before = timeline.count_before(&self.repository, after_ms).await?;
            let found = timeline.first_time(&self.repository, before..count).await?;
            let last = self.sequence_before(found.map_or(count, |(index, _)| index + 1));
            if !self.load(self.sequence_before(before).saturating_add(1)..=last).await? {
                return Ok(last);
            }
        }
    }

    /// Returns the last record after `sequence` that is not after a time in Unix milliseconds, or
    /// else `sequence`. It stops at an object that cannot be read.
    pub(super) async fn last_until(
        &mut self,
        mut sequence: u64,
        time_ms: u64,
    ) -> Result<u64, BackupError> {
        while sequence < self.timeline.manifest.sequence {
            let read = async {
                let index = self.load_segment(sequence + 1).await?;
                self.read(index).await
            };
            let (segment, content) = match read.await {
                Err(error) if error.is_unreadable() => break,
                read => read?,
            };

            let earlier = content.proposals().take_while(|proposal| proposal.time_ms <= time_ms);
            let last = earlier.last().map_or(0, |proposal| proposal.sequence.0);
            sequence = sequence.max(last.min(segment.last));
            if last < segment.last {
                break;
            }
        }
        Ok(sequence)
    }

    /// Finds the last checkpoint up to `point` in this timeline, without trying other backups. It
    /// reads the segments backwards from the point.
    async fn find(&mut self, point: Point) -> Result<Mark, BackupError> {
        let TimelineView { id, manifest, lineage, .. } = &self.timeline;
        let id = &id.clone();
        let last = &super::last_checkpoint(id, lineage)?;
        let search = Search::begin(id, manifest, lineage, point);
        let mut search =
            search.or_else(|outside| self.timeline.check_complete().and(Err(outside)))?;

        let before_own = self.timeline.opening().max(self.sequence_before(0));
        let end = self.sequence_before(manifest.parts.len());
        let start = match point {
            Point::Sequence(sequence) => sequence,
            Point::Time(time) => self.sequence_after(time).await?,
        };

        let mut sequence = start.min(end);
        let mut searched = before_own;
        let mut lost = None;
        while sequence > before_own && !search.has_found() {
            let index = self.load_segment(sequence).await?;
            match self.read(index).await {
                Err(error) if error.is_unreadable() => lost = lost.or(Some(error)),
                read => self.search_in(index, &read?, last, &mut search)?,
            }
            searched = searched.max(self.sequence_before(index + 1));
            sequence = self.sequence_before(index);
        }

        match lost {
            Some(error) if search.has_found() && self.timeline.is_latest => {
                let sequence = search.end(id)?.checkpoint.state.sequence.0;
                return Err(BackupError::Unreadable { sequence, why: error.to_string() });
            }
            Some(error) => return Err(error),
            None => {}
        }

        // The refusal of an early point names the first checkpoint.
        while searched < end && !search.has_found() && !search.has_later() {
            let index = self.load_segment(searched + 1).await?;
            self.search_in(index, &self.read(index).await?, last, &mut search)?;
            searched = self.sequence_before(index + 1);
        }
        search.end(id)
    }

    /// Loads the page with `sequence`, and returns the index of its segment.
    async fn load_segment(&mut self, sequence: u64) -> Result<usize, BackupError> {
        self.load(sequence..=sequence).await?;
        let index = self.index_of(sequence);
        if self.sequence_before(index) < sequence && sequence <= self.sequence_before(index + 1) {
            return Ok(index);
        }

        let object = format!("the manifest of backup {}", self.timeline.id);
        Err(BackupError::Damaged { object, why: "its segments are out of order".to_owned() })
    }

    /// Replays the segment `index`, and passes its checkpoints to `search`. After the timeline's
    /// last segment, it also passes the final checkpoint `last`.
    fn search_in(
        &self,
        index: usize,
        (segment, content): &Read,
        last: &CheckpointCertificate,
        search: &mut Search,
    ) -> Result<(), BackupError> {
        let mut check = self.check_from(index)?;
        check.take(segment, content, |mark| search.pass(mark))?;
        if index + 1 == self.timeline.manifest.parts.len() {
            let whole = check.finish()?;
            search.pass(Mark {
                checkpoint: last.clone(),
                payloads: whole.payloads,
                time: whole.time,
            });
        }
        Ok(())
    }

    /// Checks that `checkpoint` leads to the end of its epoch, if that has ended, because retired
    /// keys can sign another one. With an expected chain hash, it must lead to that.
    pub(super) async fn check_linked(
        &mut self,
        checkpoint: &CheckpointCertificate,
    ) -> Result<(), BackupError> {
        let TimelineView { manifest, lineage, is_confirmed, .. } = &self.timeline;
        let state = &checkpoint.state;
        let pin = self.repository.trust().pin;
        let epoch = lineage.0.last().and_then(|chain| chain.epochs.get(state.epoch.0 as usize));
        let epoch_end = epoch.map(|end| end.certificate.state.sequence.0);
        let Some(end) = epoch_end.or(is_confirmed.then_some(manifest.sequence)) else {
            return Ok(());
        };

        let is_required = *is_confirmed || pin.is_some_and(|pin| pin.epoch > state.epoch);
        self.load(state.sequence.0..=end).await?;
        let manifest = &self.timeline.manifest;
        let first = self.index_of(state.sequence.0);
        let last = self.index_of(end);

        let mut check = self.check_from(first)?;
        let mut reads = pin!(self.read_all(first..(last + 1).min(manifest.parts.len())));
        while let Some((_, read)) = reads.next().await {
            match read {
                Err(error) if error.is_unreadable() && !is_required => {
                    warn!(%error, "only the signatures of its own epoch prove the restore point");
                    return Ok(());
                }
                read => read.and_then(|(segment, content)| check.take(&segment, &content, drop))?,
            }
        }

        // A manifest may claim more than its segments have.
        if last + 1 >= manifest.parts.len() { check.finish().map(drop) } else { Ok(()) }
    }
}
