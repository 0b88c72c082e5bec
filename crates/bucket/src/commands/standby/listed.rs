//! Reads what manifests and listings show of a chain: how far its records reach, and when they
//! arrived. Neither needs the backup key.

use super::MAX_LAG;
use crate::{
    BackupError,
    format::{
        Directory,
        increment::IncrementName,
        manifest::{Object, Summary, owner},
    },
    listing::{Listing, Paging},
    repository::Repository,
};
use cretoai_archive_rules::{map::tail::reach, ranges::Records};
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::ObjectMeta;
use std::cmp::Reverse;

/// A chain that has backups of the cluster.
pub struct Ledger {
    /// The ID of the chain.
    pub chain_id: Hash,
    /// The time and the last sequence of its newest backup, unless no manifest can be read.
    pub newest: Option<(Timestamp, u64)>,
    /// Whether another chain is known to continue it.
    pub is_continued: bool,
    pub(super) directory: Repository,
    /// The backups that count, by ID, the longest first.
    backups: Vec<(String, Summary)>,
}

/// The records whose objects the bucket lists.
pub(super) struct ListedRecords {
    /// The first record that was checked.
    pub(super) first: u64,
    /// The last record up to which none is missing from there on.
    pub(super) complete_to: u64,
    /// The last record that a backup or an increment names.
    pub(super) last: u64,
}

fn modified_at(metadata: &ObjectMeta) -> Timestamp {
    Timestamp::from_millisecond(metadata.last_modified.timestamp_millis()).unwrap_or(Timestamp::MIN)
}

impl Ledger {
    /// Reads the backups of a chain's directory. Returns `None` if the chain is not one of
    /// `cluster`.
    pub(super) async fn read(
        directory: Repository,
        cluster: &str,
    ) -> Result<Option<Self>, BackupError> {
        let all = directory.backups().list_with(Paging::Lazy).await?;
        let is_own = |summary: &Summary| owner(&summary.cluster) == cluster;
        let own = all.iter().flat_map(|backup| &backup.manifest).filter(|summary| is_own(summary));
        let newest = own.map(|summary| (summary.made_at, summary.sequence)).max();
        // A chain without a readable manifest may belong to any cluster.
        if newest.is_none() && (all.is_empty() || all.iter().any(|backup| backup.manifest.is_ok()))
        {
            return Ok(None);
        }

        let counted = directory.backups().counted(&all).await?.into_iter();
        let mut backups = Vec::from_iter(
            counted
                .filter_map(|(backup, _)| Some((backup.id, backup.manifest.ok().filter(is_own)?))),
        );
        backups.sort_by_key(|(_, summary)| Reverse((summary.sequence, summary.made_at)));
        let chain_id = directory.dir().chain_id()?;
        Ok(Some(Self { chain_id, newest, is_continued: false, directory, backups }))
    }

    /// Returns the same chain in another view of its directory.
    pub(super) fn with_directory(&self, directory: Repository) -> Self {
        Self { directory, backups: self.backups.clone(), ..*self }
    }

    pub(super) const fn has_backup(&self) -> bool {
        !self.backups.is_empty()
    }

    /// Returns true if the key ring cannot decrypt the longest backup.
    pub(super) fn lacks_key(&self) -> bool {
        self.backups
            .first()
            .is_some_and(|(_, longest)| !self.directory.keys().decrypts(longest.key))
    }

    /// Returns the time of the chain's oldest backup or identity object. The latter outlives the
    /// first backup.
    pub(super) async fn started_at(&self) -> Result<Timestamp, BackupError> {
        let identities = self.directory.dir().list(Directory::Identity).await?;
        let times = identities.iter().map(|(_, metadata)| modified_at(metadata));
        let times = times.chain(self.backups.iter().map(|(_, summary)| summary.made_at));
        Ok(times.min().unwrap_or(Timestamp::MIN))
    }

    /// Lists at least the increments that end with `sequence` or later, each with its time.
    async fn increments(&self, sequence: u64) -> Result<Vec<(Records, Timestamp)>, BackupError> {
        let first = self.directory.backups().first_increment_after(sequence.saturating_sub(1));
        let offset = (first > 0).then(|| format!("{first:020}"));
        let listed =
            self.directory.dir().list_after(Directory::Continuous, offset).await?.into_iter();
        Ok(Vec::from_iter(listed.filter_map(|(name, metadata)| {
            let name = IncrementName::parse(&name, metadata.size)?;
            Some((name.first..=name.last, modified_at(&metadata)))
        })))
    }

    /// Returns the time at which the records up to `sequence` were archived.
    pub(super) async fn archived_at(
        &self,
        sequence: u64,
    ) -> Result<Option<Timestamp>, BackupError> {
        let increments = self.increments(sequence).await?.into_iter();
        let increments = increments.map(|(records, time)| (*records.end(), time));
        let backups = self.backups.iter().map(|(_, summary)| (summary.sequence, summary.made_at));
        let last = increments.chain(backups).filter(|(last, _)| *last <= sequence).max();
        Ok(last.map(|(_, time)| time))
    }

    /// Returns true if `time` is less than [`MAX_LAG`] ago.
    fn is_recent(&self, time: Timestamp) -> bool {
        let age = self.directory.now().duration_since(time);
        crate::guard!(StandbyAllowsLag) && !(crate::guard!(StandbyLimitsLag, age >= MAX_LAG))
    }

    /// Returns true if the bucket has only recently learned of the records after `sequence`, so
    /// that their absence may be replication lag.
    pub(super) async fn may_be_lag(&self, sequence: u64) -> Result<bool, BackupError> {
        let increments = self.increments(sequence).await?.into_iter();
        let mut times = Vec::from_iter(
            increments.filter(|(records, _)| *records.end() > sequence).map(|(_, time)| time),
        );

        // The name of a catalog entry starts with the last sequence of its backup.
        let offset = format!("{:020}", sequence.saturating_add(1));
        let entries =
            self.directory.dir().list_after(Directory::Catalog, Some(offset.clone())).await?;
        let later = entries.iter().filter(|(name, _)| *name > offset);
        times.extend(later.map(|(_, metadata)| modified_at(metadata)));
        times.extend(self.overtaken_at(sequence, u64::MAX).await?);

        match times.into_iter().min() {
            Some(oldest) => Ok(self.is_recent(oldest)),
            // Only a marker or an erasure order has arrived so far.
            None if self
                .has_recent(&[
                    Directory::Backups,
                    Directory::Catalog,
                    Directory::Verified,
                    Directory::Erasures,
                ])
                .await? =>
            {
                Ok(true)
            }
            None => self.has_only_recent_trash_after(sequence).await,
        }
    }

    /// Returns true if the trash has only recently learned of the records after `sequence`. A
    /// pruned backup can arrive there before any live one does, and a restore reads it.
    async fn has_only_recent_trash_after(&self, sequence: u64) -> Result<bool, BackupError> {
        let view = self.directory.with_trash().await?;
        if !crate::guard!(StandbyAllowsLagOfTrash, view.dir().shows_trash()) {
            return Ok(false);
        }

        let mut later = view.backups().list_with(Paging::Lazy).await?;
        later.retain(|backup| {
            backup.manifest.as_ref().is_ok_and(|summary| summary.sequence > sequence)
        });

        // The names of a manifest and of its catalog entry contain the backup's ID.
        let mut entries = self.directory.dir().list(Directory::Trash).await?;
        entries.retain(|(name, _)| later.iter().any(|backup| name.contains(&backup.id)));
        let oldest = entries.iter().map(|(_, metadata)| modified_at(metadata)).min();
        Ok(oldest.is_some_and(|time| self.is_recent(time)))
    }

    /// Returns the time of the oldest object that follows a missing one after `sequence`, and ends
    /// before `end`. Unlike catalog entries and increments, it outlives the pruning of its first
    /// backup.
    async fn overtaken_at(
        &self,
        sequence: u64,
        end: u64,
    ) -> Result<Option<Timestamp>, BackupError> {
        let Some((id, _)) = self.backups.first().filter(|(_, longest)| longest.sequence > sequence)
        else {
            return Ok(None);
        };

        let read = async {
            let mut manifest = self.directory.backups().view_with(id, Paging::Lazy).await?;
            let next = sequence + 1;
            self.directory.pages().load_records(&mut manifest, next..=next).await?;
            Ok::<_, BackupError>(manifest)
        };
        let manifest = match read.await {
            Err(error) if error.is_unreadable() => return Ok(None),
            manifest => manifest?,
        };

        let listing = self.directory.objects().listing().await?;
        let later =
            manifest.segments().filter(|segment| sequence < segment.last && segment.last < end);
        let listed = later.map(|segment| listing.listed(&segment.object));
        let oldest =
            listed.skip_while(Option::is_some).flatten().map(|stored| stored.modified).min();
        Ok(oldest.and_then(|seconds| Timestamp::from_second(seconds).ok()))
    }

    /// Returns true if an object or a manifest has arrived recently.
    pub(super) async fn is_receiving_backup(&self) -> Result<bool, BackupError> {
        if self.has_recent(&[Directory::Backups]).await? {
            return Ok(true);
        }
        let recent = self.directory.objects().listing().await?.select(|_, stored| {
            Timestamp::from_second(stored.modified).is_ok_and(|time| self.is_recent(time))
        });
        Ok(!recent.is_empty())
    }

    /// Returns true if anything has recently arrived in one of `directories`.
    async fn has_recent(&self, directories: &[Directory]) -> Result<bool, BackupError> {
        for &directory in directories {
            let listed = self.directory.dir().list(directory).await?;
            if listed.iter().any(|(_, metadata)| self.is_recent(modified_at(metadata))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the last sequence up to which the bucket lists every object that the longest backup
    /// needs or continues with, and the time at which that record was archived.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn listed_end(&self) -> Result<(u64, Option<Timestamp>), BackupError> {
        let sequence = self.listed_records().await?.complete_to;
        Ok((sequence, self.archived_at(sequence).await?))
    }

    /// Returns the record with which the backups started before the record after `sequence` was
    /// added to them, if that was recent. For example, a restored chain's first backup starts at
    /// record 30, and the next one takes 1 to 29 over from the ancestor. Those objects may still be
    /// on their way.
    pub(super) async fn previous_start(&self, sequence: u64) -> Result<Option<u64>, BackupError> {
        let (without, with): (Vec<_>, Vec<_>) = self
            .backups
            .iter()
            .partition(|(_, summary)| summary.first > sequence.saturating_add(1));
        let Some(start) = without.iter().map(|(_, summary)| summary.first).min() else {
            return Ok(None);
        };

        // A backup is known from its manifest or its catalog entry, whichever has arrived.
        let mut old = self.directory.dir().list(Directory::Backups).await?;
        old.extend(self.directory.dir().list(Directory::Catalog).await?);
        old.retain(|(_, metadata)| !self.is_recent(modified_at(metadata)));
        let is_old = |id: &str| old.iter().any(|(name, _)| name.contains(id));
        let is_lag = !with.iter().any(|(id, _)| is_old(id))
            && self.overtaken_at(sequence, start).await?.is_none_or(|time| self.is_recent(time));
        Ok(crate::guard!(StandbyAllowsLagOfOlderRecords, is_lag).then_some(start))
    }

    /// Checks the records from the start of the longest backup on.
    pub(super) async fn listed_records(&self) -> Result<ListedRecords, BackupError> {
        let first = self.backups.first().map_or(1, |(_, longest)| longest.first);
        self.listed_records_from(first).await
    }

    /// Finds how far the listed objects of the backups and the increments reach without a gap, from
    /// the record `first` on.
    pub(super) async fn listed_records_from(
        &self,
        first: u64,
    ) -> Result<ListedRecords, BackupError> {
        let Some((_, longest)) = self.backups.first() else {
            return Ok(ListedRecords { first, complete_to: 0, last: 0 });
        };

        let complete_to = |present: &mut Vec<Records>| {
            present.sort_unstable_by_key(|records| *records.start());
            reach(first - 1, present.iter().cloned())
        };

        let listing = self.directory.objects().listing().await?;
        let mut present = Vec::new();
        for (id, _) in &self.backups {
            match self.listed_parts(&listing, id).await {
                Err(error) if error.is_unreadable() => tracing::info!(%error, "skipping a backup"),
                parts => present.extend(parts?),
            }
            if complete_to(&mut present) >= longest.sequence {
                break;
            }
        }

        let increments = self.increments(complete_to(&mut present)).await?;
        let ends = increments.iter().map(|(records, _)| *records.end());
        let last = ends.fold(longest.sequence, u64::max);
        present.extend(increments.into_iter().map(|(records, _)| records));
        Ok(ListedRecords { first, complete_to: complete_to(&mut present), last })
    }

    /// Returns the records of a backup whose objects are listed, or none without its certificates.
    async fn listed_parts(
        &self,
        listing: &Listing<'_>,
        id: &str,
    ) -> Result<Vec<Records>, BackupError> {
        let is_listed =
            |object: &Object| listing.listed(object).is_some_and(|stored| stored.size > 0);
        let mut manifest = self.directory.backups().view_with(id, Paging::Lazy).await?;

        let lineage = manifest.lineage.name();
        let key = manifest.lineage.key;
        if !is_listed(&manifest.lineage) {
            let second_copies = self.directory.dir().list(Directory::Replicas).await?;
            if second_copies.iter().all(|(name, _)| *name != lineage) {
                return Ok(Vec::new());
            }
        }

        self.directory
            .pages()
            .load_if(&mut manifest, |page| !listing.is_page_listed(page, key))
            .await?;

        let parts = manifest.parts.iter().enumerate();
        let listed = parts
            .filter(|(_, part)| part.segment().is_none_or(|segment| is_listed(&segment.object)));
        Ok(listed
            .map(|(index, part)| manifest.sequence_before(index).saturating_add(1)..=part.last())
            .collect())
    }
}
