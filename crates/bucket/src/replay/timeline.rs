//! Follows a backup through the increments that continue it, and reads the records of both.
//!
//! Invariant: an increment joins the timeline only after it was replayed from the timeline's end to
//! a certificate. Increments may overlap, because several archivers may run at once.

use super::{
    end::{unreadable_after, unverified_end},
    forks::{self, LATEST},
    lineage::read_lineage,
};
use crate::{
    BackupError,
    erasure::OrderFinder,
    format::{
        content::{Content, Fault},
        increment::{IncrementName, extend_lineage},
        manifest::{Object, Position, Segment},
        view::{ManifestView, Part},
    },
    listing::{Listed, Paging},
    readahead::read_ahead,
    repository::Repository,
};
use bytes::Bytes;
use cretoai_archive::{Increment, Lineage, Replay};
use cretoai_archive_rules::map::tail::Gaps;
use cretoai_control::keys::MlDsa87;
use cretoai_types::Hash;
use futures::{Stream, StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};
use tokio::sync::OnceCell;
use tracing::warn;

/// The bytes of increments that stay in memory, because a merge may delete them during a restore.
pub(crate) const BUFFERED: usize = 192 << 20;
/// The number of increments that are downloaded ahead. Most are small, so their latency dominates.
const INCREMENTS_AHEAD: usize = 4;

/// Limits that select the newest records, in the way that a node's retention does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// The age of the oldest record, counted from the newest one.
    pub max_age: Option<SignedDuration>,
    /// The size of the records on a node, in bytes.
    pub max_size: Option<u64>,
}

/// A backup and the increments that continue it, which is all that a restore or an extract reads.
#[derive(Clone, Debug)]
pub struct TimelineView {
    /// The ID of the backup.
    pub id: String,
    /// The backup's manifest, with one more part for each increment and each gap between them.
    pub manifest: ManifestView,
    /// The certificates up to the end of the last increment.
    pub lineage: Lineage,
    /// The increments, in order.
    pub increments: Vec<IncrementName>,
    /// The blocks of the oldest increments.
    buffered: Vec<(IncrementName, Bytes)>,
    /// An increment with later records that is damaged, or follows a missing one.
    pub unreachable: Option<IncrementName>,
    /// Describes later records that cannot be read.
    unreadable: Option<String>,
    /// The ends of the segments that a restore has cut from another backup's longer object.
    pub(crate) joints: BTreeSet<u64>,
    /// If set, this caches the newest object for the timeline and its clones once it has been read.
    pub(crate) newest_object: Option<Arc<OnceCell<(Object, Bytes)>>>,
    /// Whether it was opened as [`LATEST`].
    pub(crate) is_latest: bool,
    /// Whether the credentials allow listing the bucket.
    pub(crate) is_listed: bool,
    /// Whether a chain hash from outside the bucket confirms its end.
    pub(crate) is_confirmed: bool,
    /// Whether the backup is verified, and was not found damaged since.
    pub is_verified: bool,
}

impl TimelineView {
    /// Opens the backup `id`. [`LATEST`] is the verified backup with the most records, continued by
    /// increments unless a chain hash is confirmed. No increment stays in memory.
    ///
    /// # Errors
    /// [`BackupError`], also if the bucket holds conflicting histories.
    pub async fn load(
        repository: &Repository,
        id: &str,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        Self::load_with(repository, id, 0, false, paging).await
    }

    /// Opens the backup `id` for a caller that reads the records. Unlike [`Self::load`], it keeps
    /// the oldest increments in memory, and continues after lost ones.
    ///
    /// # Errors
    /// Those of [`Self::load`].
    pub async fn load_across_gaps(
        repository: &Repository,
        id: &str,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        Self::load_with(repository, id, BUFFERED, crate::guard!(RestoreCrossesGaps), paging).await
    }

    /// Opens the backup `id`, checks it for forks, and appends the increments if `id` is
    /// [`LATEST`].
    ///
    /// It keeps at most `capacity` bytes of increments in memory. With `crosses_gaps`, it continues
    /// after lost ones.
    pub(crate) async fn load_with(
        repository: &Repository,
        id: &str,
        capacity: usize,
        crosses_gaps: bool,
        paging: Paging,
    ) -> Result<Self, BackupError> {
        let is_latest = id == LATEST;
        let id = match id {
            LATEST => {
                let backups = repository.backups().list_with(paging).await?;
                forks::select(repository, &backups).await?.0
            }
            id => id.to_owned(),
        };
        let manifest = repository.backups().view_with(&id, paging).await?;

        let (backups, is_listed) = match repository.backups().list_with(paging).await {
            // Credentials for a restore may allow reading alone.
            Err(error) if error.is_forbidden() => {
                warn!(%error, "cannot list the bucket, so conflicting backups go unnoticed");
                (Vec::new(), false)
            }
            backups => (backups?, true),
        };
        forks::check(repository, &id, &manifest, &backups).await?;

        let lineage = read_lineage(repository, &id, &manifest.lineage).await?;
        let mut timeline = Self {
            is_latest,
            is_listed,
            is_confirmed: repository.trust().confirmed == Some(manifest.chain_hash),
            is_verified: backups.iter().any(|backup| backup.id == id && backup.verified),
            id,
            manifest,
            lineage,
            increments: Vec::new(),
            buffered: Vec::new(),
            unreachable: None,
            unreadable: None,
            joints: BTreeSet::new(),
            newest_object: None,
        };

        if is_latest
            && repository.trust().confirmed.is_none()
            && crate::guard!(RestoreReadsIncrements)
        {
            timeline.roll_forward(repository, &backups, capacity, crosses_gaps).await?;
        }
        Ok(timeline)
    }

    /// Appends each later increment that replays from the timeline's end, and skips the others. It
    /// then notes the evidence of records that it has not reached, for [`Self::check_complete`].
    pub(crate) async fn roll_forward(
        &mut self,
        repository: &Repository,
        backups: &[Listed],
        mut capacity: usize,
        crosses_gaps: bool,
    ) -> Result<(), BackupError> {
        let first = repository.backups().first_increment_after(self.manifest.sequence);
        let listed = repository.increments().list_from(first).await?;
        let later = listed.into_iter().filter(|name| name.last > self.manifest.sequence);
        let (names, encrypted): (Vec<_>, Vec<_>) =
            later.partition(|name| repository.keys().decrypts(name.object.key));

        let mut gaps = Gaps::new(encrypted.iter().map(|name| name.first..=name.last).collect());
        let reads = stream::iter(names.clone())
            .map(|name| async move { (name, repository.increments().get(&name).await) });
        let mut reads = std::pin::pin!(reads.buffered(INCREMENTS_AHEAD));
        while let Some((ref name, read)) = reads.next().await {
            let (time, increment) = match read {
                Err(error) if error.is_unreadable() => {
                    warn!(%error, "skipping an increment");
                    continue;
                }
                read => read?,
            };

            if crosses_gaps
                && gaps.crosses(self.manifest.sequence, name.first)
                && let Some(longer) = self.with_gap_before(&increment)
                && longer
                    .verify(repository, &name.to_string(), &increment)
                    .is_ok_and(|extension| extension.is_some())
            {
                *self = longer;
            }

            match self.verify(repository, &name.to_string(), &increment) {
                Ok(Some(extension)) => {
                    self.push(*name, time, extension);
                    if let Some(left) = capacity.checked_sub(increment.blocks.len()) {
                        capacity = left;
                        self.buffered.push((*name, increment.blocks.into()));
                    }
                }
                Ok(None) => {}
                Err(BackupError::Archive(reason)) => {
                    warn!(%name, why = reason, "skipping an increment");
                    gaps.note_invalid();
                }
                Err(error) => return Err(error),
            }
        }

        let end = (self.id.as_str(), &self.manifest.summary());
        self.unreadable = Box::pin(unreadable_after(repository, end, backups, &encrypted)).await?;
        self.unreachable = names.into_iter().find(|name| name.last > self.manifest.sequence);
        Ok(())
    }

    /// Returns the timeline with a gap up to an increment, whose replay confirms the chain hash.
    fn with_gap_before(&self, increment: &Increment) -> Option<Self> {
        let next = Content::of_blocks(increment.blocks.clone().into()).proposals().next()?;
        let last = next.sequence.0.checked_sub(1).filter(|last| *last > self.manifest.sequence)?;
        let payloads =
            self.manifest.before(self.manifest.parts.len()).map_or(0, |end| end.payloads);
        let chain_hash = next.prev;

        let mut longer = self.clone();
        longer.manifest.parts.push(Part::Gap(Position { sequence: last, chain_hash, payloads }));
        longer.manifest.sequence = last;
        longer.manifest.chain_hash = chain_hash;
        Some(longer)
    }

    /// Replays the new records of an increment from `source`. Returns the certificates and the
    /// position at its end for [`Self::push`], or `None` if it does not extend the timeline.
    ///
    /// `repository` remembers the erasure orders among those records.
    ///
    /// # Errors
    /// [`BackupError::Archive`] if it is invalid, and [`BackupError::Conflict`] if it is a fork.
    pub fn verify(
        &self,
        repository: &Repository,
        source: &str,
        increment: &Increment,
    ) -> Result<Option<(Lineage, Position)>, BackupError> {
        let invalid = |fault: Fault| BackupError::Archive(fault.to_string());
        let Some(lineage) = extend_lineage(&self.lineage, increment) else { return Ok(None) };
        let replay = Replay::begin(&lineage, self.manifest.chain_id, Arc::new(MlDsa87));
        let mut replay = replay.map_err(|error| invalid(error.into()))?;
        let pinned = repository.trust().check_pin(source, &lineage);
        pinned.map_err(|error| BackupError::Archive(error.to_string()))?;

        let chains = self.lineage.0.last().zip(lineage.0.last());
        if let Some(epoch) = chains.and_then(|(ours, theirs)| ours.conflict(theirs)) {
            let reason = format!("their certificates disagree in epoch {epoch}");
            return Err(BackupError::Conflict {
                one: self.id.clone(),
                other: source.into(),
                why: reason,
            });
        }

        let (sequence, chain_hash) = replay.end();
        if sequence.0 <= self.manifest.sequence {
            return Ok(None);
        }

        if let Some(end) = self.manifest.before(self.manifest.parts.len()) {
            replay = end.resume(replay);
        }
        let content = Content::of_blocks(increment.blocks.clone().into());
        let content = content.clip(self.manifest.sequence + 1..=sequence.0).map_err(invalid)?;
        let mut finder = OrderFinder::default();
        content.replay(&mut replay, |step| finder.visit(&step)).map_err(invalid)?;
        replay.finish().map_err(|error| invalid(error.into()))?;

        repository.orders().remember(finder.orders(&lineage));
        let end = Position { sequence: sequence.0, chain_hash, payloads: replay.payloads() };
        Ok(Some((lineage, end)))
    }

    /// Returns the last sequence of the chains that this one continues, or 0.
    pub fn opening(&self) -> u64 {
        self.lineage.0.last().map_or(0, |chain| chain.genesis.genesis.opening().0)
    }

    /// Appends an increment with the result of [`Self::verify`].
    pub fn push(
        &mut self,
        name: IncrementName,
        time: Timestamp,
        (lineage, end): (Lineage, Position),
    ) {
        let Position { sequence: last, chain_hash, payloads } = end;
        let segment = Segment { object: name.object, last, chain_hash, payloads, blocks: true };

        self.manifest.parts.push(Part::Object(segment));
        self.manifest.sequence = last;
        self.manifest.chain_hash = chain_hash;
        self.manifest.made_at = self.manifest.made_at.max(time);
        self.lineage = lineage;
        self.increments.push(name);
    }

    /// Describes the later records of backups that were interrupted or never verified.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn unverified_notice(
        &self,
        repository: &Repository,
    ) -> Result<Option<String>, BackupError> {
        let end = self.manifest.sequence;
        let last = Box::pin(unverified_end(repository)).await?;
        Ok((last > end).then(|| {
            format!(
                "records {} to {last} existed, but no verified backup has them; unless a node \
                 does, run `cretoai-backup repair`",
                end + 1
            )
        }))
    }

    /// Yields the records of the lost increments that it has crossed, oldest first.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let parts = self.manifest.parts.iter().enumerate();
        let gaps = parts.filter(|(_, part)| matches!(part, Part::Gap(_)));
        gaps.map(|(index, gap)| self.manifest.sequence_before(index) + 1..=gap.last())
    }

    /// Fails if the bucket lists records that the timeline does not reach.
    ///
    /// # Errors
    /// [`BackupError::Gap`] or [`BackupError::Unreadable`].
    pub fn check_complete(&self) -> Result<(), BackupError> {
        let sequence = self.manifest.sequence;
        if let Some(reason) = self.unreadable.clone() {
            return Err(BackupError::Unreadable { sequence, why: reason });
        }
        match self.unreachable {
            Some(next) => Err(BackupError::Gap { sequence, next: next.to_string() }),
            None => Ok(()),
        }
    }

    /// Drops the oldest segments that `retained` does not keep, counting back from the segment that
    /// holds the sequence `end`. That one always stays.
    ///
    /// # Errors
    /// The bucket's errors.
    pub async fn retain(
        &mut self,
        repository: &Repository,
        retained: Retained,
        end: u64,
    ) -> Result<(), BackupError> {
        let count = self.count_expired(repository, retained, end).await?;
        self.manifest.skip(count);
        Ok(())
    }

    /// Returns the number of segments that [`Self::retain`] drops. It loads the pages of the others
    /// up to `end`.
    pub(crate) async fn count_expired(
        &mut self,
        repository: &Repository,
        retained: Retained,
        end: u64,
    ) -> Result<usize, BackupError> {
        loop {
            let count = self.count_expired_as_loaded(repository, retained, end).await?;
            // The page before the first kept segment may have more that are kept.
            let first = self.manifest.sequence_before(count);
            if !repository.pages().load_records(&mut self.manifest, first..=end).await? {
                return Ok(count);
            }
        }
    }

    /// Counts the parts that `retained` does not keep. A page that is not loaded is one part.
    async fn count_expired_as_loaded(
        &self,
        repository: &Repository,
        retained: Retained,
        end: u64,
    ) -> Result<usize, BackupError> {
        let last = self.manifest.index_of(end);
        if last == self.manifest.parts.len() {
            return Ok(0);
        }

        let mut count = 0;
        if let Some(age) = retained.max_age {
            let age = u64::try_from(age.as_millis()).unwrap_or_default();
            // The segment before `last` ends before `end`, so this errs towards keeping more.
            let reference =
                if end == self.manifest.sequence { last } else { last.saturating_sub(1) };
            if let Some((_, time_ms)) = self.first_time(repository, (0..=reference).rev()).await? {
                count = self.count_before(repository, time_ms.saturating_sub(age)).await?;
            }
        }
        if let Some(size) = retained.max_size {
            let later = self.manifest.restore_size_from(last + 1);
            let indexes: Vec<usize> = (0..last).collect();
            let exceeds = |index: &usize| self.manifest.restore_size_from(*index) - later > size;
            count = count.max(indexes.partition_point(exceeds));
        }
        Ok(count.min(last))
    }

    /// Returns the number of segments that are known to end before a time. It reads a logarithmic
    /// number of them, and skips lost ones.
    pub async fn count_before(
        &self,
        repository: &Repository,
        time_ms: u64,
    ) -> Result<usize, BackupError> {
        let (mut low, mut high) = (0, self.manifest.parts.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.first_time(repository, middle..high).await? {
                Some((index, end_ms)) if end_ms < time_ms => low = index + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// Returns the first of these segments that can be read, with the time of its last record.
    pub(crate) async fn first_time(
        &self,
        repository: &Repository,
        indexes: impl Iterator<Item = usize>,
    ) -> Result<Option<(usize, u64)>, BackupError> {
        for index in indexes {
            match self.time_ms(repository, index).await {
                Err(error) if error.is_unreadable() => warn!(%error, "passing over an object"),
                time_ms => return Ok(Some((index, time_ms?))),
            }
        }
        Ok(None)
    }

    /// Returns the chain time of the last record.
    ///
    /// # Errors
    /// The bucket's errors.
    pub async fn end_time(&self, repository: &Repository) -> Result<Timestamp, BackupError> {
        let time_ms = self.time_ms(repository, self.manifest.parts.len().saturating_sub(1)).await?;
        Ok(Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX))
    }

    /// Returns the unverified time of a segment's first record, in Unix milliseconds.
    pub(crate) async fn start_ms(
        &self,
        repository: &Repository,
        index: usize,
    ) -> Result<Option<u64>, BackupError> {
        let Some(part) = self.manifest.parts.get(index) else { return Ok(None) };
        let (_, content) = self.content(repository, index, part).await?;
        Ok(content.proposals().next().map(|first| first.time_ms))
    }

    /// Returns the chain hash after one of this chain's own records, if the timeline reaches it.
    pub(crate) async fn chain_hash(
        &self,
        repository: &Repository,
        sequence: u64,
    ) -> Result<Option<Hash>, BackupError> {
        if sequence <= self.opening() || sequence.saturating_add(1) < self.manifest.first() {
            return Ok(None);
        }

        let index = self.manifest.count_through(sequence);
        let Some(part) = self.manifest.parts.get(index) else {
            return Ok((sequence == self.manifest.sequence).then_some(self.manifest.chain_hash));
        };

        // The next record has that hash, and may be in a page that is not loaded.
        let segment = repository.pages().segment_at(&self.manifest, sequence + 1).await?;
        let part = segment.map_or(*part, Part::Object);
        let (_, content) = self.content(repository, index, &part).await?;
        Ok(content.proposals().find(|next| next.sequence.0 > sequence).map(|next| next.prev))
    }

    /// Returns the unverified time of a segment's last record, in Unix milliseconds.
    async fn time_ms(&self, repository: &Repository, index: usize) -> Result<u64, BackupError> {
        let Some(part) = self.manifest.parts.get(index) else { return Ok(0) };
        let last = repository.pages().segment_at(&self.manifest, part.last()).await?;
        let (_, content) =
            self.content(repository, index, &last.map_or(*part, Part::Object)).await?;
        Ok(content.last().map_or(0, |(_, time_ms)| time_ms))
    }

    /// Streams the segments from `index` on, and reads ahead. They are not verified yet.
    pub fn contents<'a>(
        &'a self,
        repository: &'a Repository,
        index: usize,
    ) -> impl Stream<Item = Result<(Segment, Content), BackupError>> + 'a {
        let parts = self.manifest.parts.iter().copied().enumerate().skip(index);
        let contents = parts
            .map(move |(index, part)| async move { self.content(repository, index, &part).await });
        read_ahead(contents, |read| read.as_ref().is_err_and(BackupError::is_unreadable))
    }

    /// Reads the records of the part at `index`, which is `part`. They are not verified yet.
    pub(crate) async fn content(
        &self,
        repository: &Repository,
        index: usize,
        part: &Part,
    ) -> Result<(Segment, Content), BackupError> {
        let first = self.manifest.sequence_before(index) + 1;
        let last = part.last();
        match part {
            Part::Object(segment) => Ok((*segment, self.read(repository, first, segment).await?)),
            Part::Page(..) => {
                Err(BackupError::Settings(format!("the page with record {first} is not loaded")))
            }
            Part::Gap(_) => Err(BackupError::Missing(format!(
                "an intact increment with records {first} to {last}"
            ))),
        }
    }

    /// Reads the records from `first` to the end of `segment`.
    async fn read(
        &self,
        repository: &Repository,
        first: u64,
        segment: &Segment,
    ) -> Result<Content, BackupError> {
        let Some(name) = self.increments.iter().find(|name| name.object == segment.object) else {
            let content = Content::of(segment, self.download(repository, segment).await?);
            if self.joints.contains(&segment.last)
                && content.last().is_some_and(|(last, _)| last.0 > segment.last)
            {
                let damaged = |fault: Fault| BackupError::Damaged {
                    object: segment.object.name(),
                    why: fault.to_string(),
                };
                return content.clip(first..=segment.last).map_err(damaged);
            }
            return Ok(content);
        };

        let blocks = match self.buffered.iter().find(|(buffered, _)| buffered == name) {
            Some((_, blocks)) => blocks.clone(),
            None => repository.increments().get(name).await?.1.blocks.into(),
        };
        let content = Content::of_blocks(blocks);
        let damaged = |fault: Fault| BackupError::Damaged {
            object: name.to_string(),
            why: fault.to_string(),
        };
        content.clip(first..=segment.last).map_err(damaged)
    }

    /// Downloads the object of a segment. The newest one comes from the cache, if there is a cache.
    async fn download(
        &self,
        repository: &Repository,
        segment: &Segment,
    ) -> Result<Bytes, BackupError> {
        let download = || repository.blobs().get(&segment.object);
        let cache = self.newest_object.as_ref().filter(|_| segment.last == self.manifest.sequence);
        let Some(cache) = cache else { return download().await };

        let read = cache
            .get_or_try_init(|| async { download().await.map(|bytes| (segment.object, bytes)) });
        match read.await? {
            (object, bytes) if *object == segment.object => Ok(bytes.clone()),
            _ => download().await,
        }
    }
}
