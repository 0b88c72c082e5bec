//! Finds the oldest records that a bucket still has, and what keeps them.
//!
//! The rules of expiry only make sure that nothing goes early. This module measures the result from
//! listings, so it also finds the records that no step has considered. It deletes nothing.
//!
//! Reading a record's time takes a download, so it reads only the first object of each place: the
//! ledger, the oldest backup of each kind, the increments and the tails. Objects that no manifest
//! names and entries of the trash tell nothing by their names, so each of them is read.

mod backups;
mod keeper;
mod ledger;
mod stored;

pub use keeper::RetentionReason;

use self::stored::Candidate;
use super::watch::{TrashWatch, refuses_deletes_by_policy};
use crate::{
    BackupError,
    clock::timestamp,
    commands::{expire::ancestors::check_ancestors_unused, trash::Held},
    format::{
        COPY, Directory, content::Content, increment::IncrementName, manifest::Object,
        tail::TailName, view::ManifestView,
    },
    inventory::Inventory,
    repository::Repository,
};
use cretoai_archive_rules::deadline::overdue_before;
use cretoai_trash::{Reason, Settings as ExpirySettings, delay_of};
use jiff::Timestamp;
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

/// The number of an ancestor's oldest objects among which one that can be read is sought.
const ANCESTOR_CANDIDATES: usize = 16;

/// The times of an object's first and last record, in Unix milliseconds.
type Times = RangeInclusive<u64>;

/// The oldest record that one cause keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The time of the record. If its object cannot be read, this is the time of that object's
    /// write.
    pub time: Timestamp,
    /// The cause. It is [`RetentionReason::Age`] unless the record is overdue.
    pub keeper: RetentionReason,
    /// The object, manifest or entry that has it, as a path below the prefix.
    pub path: String,
}

/// Looks for the oldest records repeatedly, and remembers the times of the objects.
#[derive(Debug, Default)]
pub struct OldestWatch {
    /// The objects that the last survey has needed. One without records has no times.
    times: BTreeMap<Path, Option<Times>>,
}

/// The directory of the chain or of an ancestor.
struct ChainContents {
    repository: Repository,
    /// For an ancestor, its last record that belongs to the ledger.
    end: Option<u64>,
    /// What keeps all records in it that should otherwise be gone.
    blocker: Option<RetentionReason>,
    has_retention_policy: bool,
}

impl ChainContents {
    /// Returns what keeps an object that has expired.
    fn keeper_of_expired(&self) -> RetentionReason {
        let policy = self.has_retention_policy.then_some(RetentionReason::RetentionPolicy);
        self.blocker.or(policy).unwrap_or(RetentionReason::NotRemoved)
    }
}

/// The state of one scan of a bucket.
struct Survey<'a> {
    repository: &'a Repository,
    settings: ExpirySettings,
    now_ms: u64,
    /// The time before which records are overdue.
    overdue_ms: u64,
    /// The last sequence that has expired.
    cutoff: u64,
    /// The time before which those records lie, in Unix milliseconds.
    cutoff_ms: u64,
    /// The times of the objects that this scan or an earlier one has read.
    known: BTreeMap<Path, Option<Times>>,
    /// The objects whose times this scan has used. Only these stay cached.
    needed: BTreeSet<Path>,
    /// The time and the path of the oldest record that each cause keeps.
    found: BTreeMap<RetentionReason, (u64, String)>,
}

impl OldestWatch {
    /// Returns the oldest record that each cause keeps, oldest first. `trash` must have just made
    /// its report. The result is empty if the bucket has no record that the key ring reads.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], or the bucket has no verified backup that can be read.
    pub async fn survey(
        &mut self,
        repository: &Repository,
        settings: ExpirySettings,
        trash: &TrashWatch,
    ) -> Result<Vec<Kept>, BackupError> {
        let inventory = Inventory::open_sparse(repository).await?;
        let now_ms = repository.now().as_millisecond().max(0).unsigned_abs();
        let delay = if repository.dir().is_emptying_now() {
            Duration::ZERO
        } else {
            repository.dir().trash_delay()
        };
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let cutoff = repository.cutoffs().newest(&inventory.head.cluster).await?;

        let mut survey = Survey {
            repository,
            settings,
            now_ms,
            overdue_ms: settings
                .max_age_days
                .map_or(0, |days| overdue_before(now_ms, days, delay_ms)),
            cutoff: cutoff.as_ref().map_or(0, |cutoff| cutoff.sequence),
            cutoff_ms: cutoff.map_or(0, |cutoff| cutoff.before_ms),
            known: std::mem::take(&mut self.times),
            needed: BTreeSet::new(),
            found: BTreeMap::new(),
        };
        let result = Box::pin(survey.run(&inventory, trash)).await;

        let Survey { mut known, needed, found, .. } = survey;
        known.retain(|path, _| result.is_err() || needed.contains(path));
        self.times = known;

        let describe = |(keeper, (time_ms, path))| Kept { time: timestamp(time_ms), keeper, path };
        let mut kept = Vec::from_iter(found.into_iter().map(describe));
        kept.sort_by_key(|kept| kept.time);
        result.and(Ok(kept))
    }
}

impl Survey<'_> {
    async fn run(&mut self, inventory: &Inventory, trash: &TrashWatch) -> Result<(), BackupError> {
        let directories = self.directories(inventory).await?;
        self.add_ledger(inventory, &directories).await?;
        for directory in &directories {
            match self.add_directory(directory, inventory, trash).await {
                // A restored cluster may lack permissions in its ancestors' directories.
                Err(error) if directory.end.is_some() && error.is_forbidden() => {
                    tracing::warn!(%error, "cannot tell which records an earlier chain still has");
                }
                added => added?,
            }
        }
        Ok(())
    }

    /// Returns the directory of the chain, and then those of its ancestors.
    async fn directories(&self, inventory: &Inventory) -> Result<Vec<ChainContents>, BackupError> {
        let repository = self.repository;
        let hold =
            (!repository.markers().held().await?.is_empty()).then_some(RetentionReason::Hold);
        let has_retention_policy = refuses_deletes_by_policy(repository).await?;
        let own = repository.clone();
        let mut directories =
            vec![ChainContents { repository: own, end: None, blocker: hold, has_retention_policy }];

        let geneses = inventory.lineage.0.iter().map(|chain| &chain.genesis.genesis);
        let origins = Vec::from_iter(geneses.filter_map(|genesis| genesis.origin.as_ref()));
        let mut do_expire = self.settings.expires_ancestors;
        if do_expire && !origins.is_empty() {
            do_expire = match check_ancestors_unused(inventory).await {
                Err(BackupError::Settings(_)) => false,
                // Expiry names such an error itself, and it must not hide the other records.
                Err(error) if error.is_forbidden() || error.is_unreadable() => false,
                checked => checked.and(Ok(true))?,
            };
        }

        let mut blocker = if do_expire { hold } else { Some(RetentionReason::Ancestor) };
        if self.settings.expires_ancestors && !do_expire {
            // A hold of any ancestor keeps the records of all.
            for origin in &origins {
                match repository.of_chain(origin.chain_id).markers().held().await {
                    Err(error) if !error.is_forbidden() => return Err(error),
                    Ok(held) if !held.is_empty() => blocker = Some(RetentionReason::Hold),
                    _ => {}
                }
            }
        }

        directories.extend(origins.into_iter().map(|origin| ChainContents {
            repository: repository.of_chain(origin.chain_id),
            end: Some(origin.sequence().0),
            blocker,
            has_retention_policy,
        }));
        Ok(directories)
    }

    /// Adds the records of one chain's directory that the ledger does not use.
    async fn add_directory(
        &mut self,
        directory: &ChainContents,
        inventory: &Inventory,
        trash: &TrashWatch,
    ) -> Result<(), BackupError> {
        if directory.end.is_some() {
            self.add_ancestor(directory).await?;
        } else if inventory.first() > 1 {
            self.add_backups(directory, inventory).await?;
        }
        // Until the first cutoff, nothing else has an older record than the ledger or an ancestor.
        if self.cutoff > 0 {
            self.add_increments(directory).await?;
            self.add_tails(directory).await?;
            self.add_trash(directory, trash).await?;
        }
        Ok(())
    }

    /// Notes a record, if it is the oldest one of its cause. The age keeps any that is not overdue.
    fn add(&mut self, time_ms: u64, keeper: RetentionReason, path: &Path) {
        let keeper = if time_ms < self.overdue_ms { keeper } else { RetentionReason::Age };
        if self.found.get(&keeper).is_none_or(|(oldest_ms, _)| time_ms < *oldest_ms) {
            let parts = Vec::from_iter(path.parts());
            let below_prefix = parts[parts.len().saturating_sub(3)..].iter().cloned();
            self.found.insert(keeper, (time_ms, Path::from_iter(below_prefix).into()));
        }
    }

    /// Returns the times of the records at `path`, unless it has none or cannot be read.
    async fn times(
        &mut self,
        path: Path,
        read: impl Future<Output = Result<Option<Content>, BackupError>>,
    ) -> Result<Option<Times>, BackupError> {
        self.needed.insert(path.clone());
        if let Some(times) = self.known.get(&path) {
            return Ok(times.clone());
        }

        let times = match Box::pin(read).await {
            Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                return Ok(None);
            }
            content => content?.and_then(|content| content.times()),
        };
        self.known.insert(path, times.clone());
        Ok(times)
    }

    /// Returns the times of the records in an object of `directory`.
    async fn times_of(
        &mut self,
        directory: &Repository,
        object: &Object,
    ) -> Result<Option<Times>, BackupError> {
        let read = async {
            let detected = Content::detect(&directory.blobs().get_unsized(object).await?);
            Ok(detected.map(|(content, ..)| content))
        };
        self.times(directory.blobs().path(&object.name()), read).await
    }

    /// Adds the oldest object of an ancestor. Its manifests also name those that have expired.
    async fn add_ancestor(&mut self, directory: &ChainContents) -> Result<(), BackupError> {
        let repository = &directory.repository;
        let end = directory.end.unwrap_or_default();
        let keeper_of = |last| match directory.blocker {
            Some(blocker) => blocker,
            // The records that a restore has discarded go after all others.
            None if last > end => RetentionReason::Ancestor,
            None if last <= self.cutoff => directory.keeper_of_expired(),
            // It belongs to the ledger, or repeats records of it.
            None => RetentionReason::LastOldObject,
        };

        let listing = repository.objects().listing().await?;
        let mut oldest = BTreeMap::new();
        let note_oldest = |manifest: ManifestView, _| {
            let segments = manifest
                .segments()
                .filter(|segment| repository.keys().decrypts(segment.object.key));
            let listed = segments.filter_map(|segment| {
                let keeper = keeper_of(segment.last);
                let candidate =
                    Candidate::of_object(repository, &listing, &segment.object, keeper)?;
                Some(((segment.last, segment.object.hash), candidate))
            });
            oldest.extend(listed.take(ANCESTOR_CANDIDATES));
        };
        // A replica may have the manifests of many years, of which the oldest is enough.
        repository.with_superseded().narrowed().backups().visit_eagerly(note_oldest).await?;

        let oldest = oldest.into_iter().map(|((last, _), candidate)| (last, candidate));
        self.add_first(repository, oldest.take(ANCESTOR_CANDIDATES).collect()).await
    }

    async fn add_increments(&mut self, directory: &ChainContents) -> Result<(), BackupError> {
        let repository = &directory.repository;
        let mut increments = Vec::new();
        for (name, found) in repository.dir().list(Directory::Continuous).await? {
            let Some(name) = readable_increment(repository, &name) else { continue };
            let keeper = self.keeper_outside_backups(directory, name.last);
            increments.push((name.first, Candidate::listed(found, keeper)));
        }
        self.add_first(repository, increments).await
    }

    async fn add_tails(&mut self, directory: &ChainContents) -> Result<(), BackupError> {
        for (name, found) in directory.repository.dir().list(Directory::Tails).await? {
            let Some(tail) = TailName::parse(name.trim_start_matches(COPY)) else { continue };
            let keeper =
                self.keeper_outside_backups(directory, tail.records.last.max(tail.records.first));
            self.add_known(&directory.repository, &found.location, tail.time_ms, keeper).await?;
        }
        Ok(())
    }

    /// Returns what keeps an increment or a tail whose records end with `last`.
    fn keeper_outside_backups(&self, directory: &ChainContents, last: u64) -> RetentionReason {
        match directory.end {
            end if last <= self.cutoff.min(end.unwrap_or(u64::MAX)) => {
                directory.keeper_of_expired()
            }
            Some(_) => RetentionReason::Ancestor,
            // It belongs to the ledger, or repeats records of it.
            None => RetentionReason::LastOldObject,
        }
    }

    /// Adds the entries of the trash. `watch` has read those of objects already.
    async fn add_trash(
        &mut self,
        directory: &ChainContents,
        watch: &TrashWatch,
    ) -> Result<(), BackupError> {
        let repository = &directory.repository;
        let mut increments = BTreeMap::<_, Vec<_>>::new();
        for entry in repository.dir().trash().await? {
            let path = entry.found.location;
            let written_ms = entry.found.last_modified.timestamp_millis().max(0).unsigned_abs();
            let delay = delay_of(path.as_ref(), repository.dir().trash_delay());
            let is_due = repository.dir().is_emptying_now()
                || u128::from(self.now_ms.saturating_sub(written_ms)) >= delay.as_millis();
            let keeper =
                if is_due { directory.keeper_of_expired() } else { RetentionReason::Trash };

            match (entry.directory, watch.contents_of(&path)) {
                (_, Some(Held::Records(_, times))) => {
                    let objection = self.settings.objection(*times.end(), false, self.now_ms);
                    let is_long = is_due && objection == Some(Reason::WithinAge);
                    let keeper = if is_long { RetentionReason::LongObject } else { keeper };
                    self.add_known(repository, &path, *times.start(), keeper).await?;
                }
                (_, Some(Held::Unknown)) => self.add_unreadable(written_ms, keeper, &path),
                (Directory::Tails, _) => {
                    if let Some(tail) = TailName::parse(entry.name.trim_start_matches(COPY)) {
                        self.add_known(repository, &path, tail.time_ms, keeper).await?;
                    }
                }
                (Directory::Continuous, _) => {
                    if let Some(name) = readable_increment(repository, &entry.name) {
                        let candidate = Candidate { path, written_ms, keeper };
                        increments.entry(keeper).or_default().push((name.first, candidate));
                    }
                }
                _ => {}
            }
        }

        for increments in increments.into_values() {
            self.add_first(repository, increments).await?;
        }
        Ok(())
    }
}

/// Parses the name of an increment, unless that needs a key which the key ring lacks.
fn readable_increment(directory: &Repository, name: &str) -> Option<IncrementName> {
    IncrementName::parse(name, 0).filter(|name| directory.keys().decrypts(name.object.key))
}
