//! Finds the oldest records that a bucket still has, and what keeps them.
//!
//! The rules of expiry only make sure that nothing goes early. This module measures the result from
//! listings, so it also finds the records that no step has considered. It deletes nothing.
//!
//! Reading a record's time takes a download, so it reads only the first object of each place: the
//! ledger, the oldest backup of each kind, the increments and the tails. Objects that no manifest
//! names and entries of the trash tell nothing by their names, and are each read once.

mod keeper;
mod ledger;

pub use keeper::Keeper;

use crate::{
    BackupError,
    clock::timestamp,
    content::Content,
    gc::unnamed_objects,
    increment::IncrementName,
    inventory::Inventory,
    manifest::{Object, is_merged, owner},
    repository::{
        COPY, ExpirySettings, Held, INCREMENTS, Listed, Paging, Repository, TrashWatch,
        refuses_deletes_by_policy,
    },
    tail::{TAILS, TailName},
    view::ManifestView,
};
use cretoai_archive_rules::deadline::overdue_before;
use cretoai_trash::{Reason, delay_of};
use jiff::Timestamp;
use object_store::path::Path;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// The times of an object's first and last record, in Unix milliseconds.
type Times = RangeInclusive<u64>;

/// The oldest record that one cause keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Its time. If its object cannot be read, this is the time at which that was written.
    pub time: Timestamp,
    /// The cause. It is [`Keeper::Age`] unless the record is overdue.
    pub keeper: Keeper,
    /// The object, manifest or entry that has it, as a path below the prefix.
    pub path: String,
}

/// Looks for the oldest records repeatedly, and reads each object only once.
#[derive(Debug, Default)]
pub struct OldestWatch {
    /// The objects that the last survey has needed. One without records has no times.
    times: BTreeMap<Path, Option<Times>>,
}

/// The directory of the chain or of an ancestor.
struct Directory {
    repository: Repository,
    /// For an ancestor, its last record that belongs to the ledger.
    end: Option<u64>,
    /// What keeps all records in it that should otherwise be gone.
    blocker: Option<Keeper>,
    has_retention_policy: bool,
}

impl Directory {
    /// Returns what keeps an object that has expired.
    fn keeper_of_expired(&self) -> Keeper {
        let policy = self.has_retention_policy.then_some(Keeper::RetentionPolicy);
        self.blocker.or(policy).unwrap_or(Keeper::NotRemoved)
    }
}

/// One look at a bucket.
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
    known: BTreeMap<Path, Option<Times>>,
    needed: BTreeSet<Path>,
    found: BTreeMap<Keeper, (u64, String)>,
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
        let delay_ms = u64::try_from(repository.trash_delay().as_millis()).unwrap_or(u64::MAX);
        let cutoff = repository.cutoff(&inventory.head.cluster).await?;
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
    async fn directories(&self, inventory: &Inventory) -> Result<Vec<Directory>, BackupError> {
        let repository = self.repository;
        let hold = (!repository.held().await?.is_empty()).then_some(Keeper::Hold);
        let has_retention_policy = refuses_deletes_by_policy(repository).await?;
        let own = repository.clone();
        let mut directories =
            vec![Directory { repository: own, end: None, blocker: hold, has_retention_policy }];
        let geneses = inventory.lineage.0.iter().map(|chain| &chain.genesis.genesis);
        let origins = Vec::from_iter(geneses.filter_map(|genesis| genesis.origin.as_ref()));
        let mut do_expire = self.settings.expires_ancestors;
        if do_expire && !origins.is_empty() {
            do_expire = match inventory.check_ancestors_unused().await {
                Err(BackupError::Settings(_)) => false,
                // Expiry names such an error itself, and it must not hide the other records.
                Err(error) if error.is_forbidden() || error.is_unreadable() => false,
                checked => checked.and(Ok(true))?,
            };
        }
        let mut blocker = if do_expire { hold } else { Some(Keeper::Ancestor) };
        if self.settings.expires_ancestors && !do_expire {
            // A hold of any ancestor keeps the records of all.
            for origin in &origins {
                match repository.of_chain(origin.chain_id).held().await {
                    Err(error) if !error.is_forbidden() => return Err(error),
                    Ok(held) if !held.is_empty() => blocker = Some(Keeper::Hold),
                    _ => {}
                }
            }
        }
        directories.extend(origins.into_iter().map(|origin| Directory {
            repository: repository.of_chain(origin.chain_id),
            end: Some(origin.sequence().0),
            blocker,
            has_retention_policy,
        }));
        Ok(directories)
    }

    async fn add_directory(
        &mut self,
        directory: &Directory,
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

    fn add(&mut self, time_ms: u64, keeper: Keeper, path: &Path) {
        let keeper = if time_ms < self.overdue_ms { keeper } else { Keeper::Age };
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

    async fn times_of(
        &mut self,
        directory: &Repository,
        object: &Object,
    ) -> Result<Option<Times>, BackupError> {
        let read = async {
            let detected = Content::detect(&directory.get_unsized(object).await?);
            Ok(detected.map(|(content, ..)| content))
        };
        self.times(directory.object(&object.name()), read).await
    }

    /// Adds the backups that start before the ledger, and the objects that no backup names.
    async fn add_backups(
        &mut self,
        directory: &Directory,
        inventory: &Inventory,
    ) -> Result<(), BackupError> {
        let (repository, cluster) = (&directory.repository, owner(&inventory.head.cluster));
        let (unnamed, backups) = unnamed_objects(repository).await?;
        let (held, superseded) = (repository.held().await?, repository.hidden().await?);
        // The hold of another backup keeps none that pruning has tried to remove.
        let unpruned = if directory.has_retention_policy {
            Keeper::RetentionPolicy
        } else {
            Keeper::NotRemoved
        };
        let mut oldest = BTreeMap::new();
        for Listed { id, manifest, .. } in &backups {
            let Ok(summary) = manifest else { continue };
            // A backup that ends before the cutoff may be of a fork, so pruning waits until it is
            // as old as the records. For example, `repair` makes a new backup of old records.
            let is_too_young = summary.sequence < self.cutoff
                && summary.made_at.as_millisecond().unsigned_abs() >= self.cutoff_ms;
            let keeper = match () {
                () if held.contains(id) => Keeper::Hold,
                () if owner(&summary.cluster) != cluster => Keeper::OtherCluster,
                () if is_merged(&summary.cluster) && !is_too_young => unpruned,
                () => Keeper::Backup,
            };
            let is_ours = keeper != Keeper::OtherCluster || repository.decrypts(summary.key);
            if is_ours && summary.first < inventory.first() {
                let own = (summary.first, id);
                oldest.entry(keeper).and_modify(|other| *other = own.min(*other)).or_insert(own);
            }
        }
        let oldest = oldest.into_iter().map(|(keeper, (_, id))| (keeper, id));
        for (keeper, id) in
            Vec::from_iter(oldest.chain(superseded.first().map(|id| (unpruned, id))))
        {
            self.add_backup(repository, id, keeper).await?;
        }
        // Superseded backups are not read, and name the objects that would seem to have no name.
        if superseded.is_empty() && !unnamed.is_empty() {
            self.add_orphans(repository, &unnamed, unpruned).await?;
        }
        Ok(())
    }

    /// Adds the objects that no readable manifest names. `keeper` is for those that can be read.
    async fn add_orphans(
        &mut self,
        repository: &Repository,
        orphans: &[Object],
        keeper: Keeper,
    ) -> Result<(), BackupError> {
        let mut starts = Vec::new();
        for object in orphans {
            starts.push(self.times_of(repository, object).await?.map(|times| *times.start()));
        }
        // A read that has just failed has left a mark. Known times may be from before the damage.
        let listing = repository.listing().await?;
        for (object, start_ms) in orphans.iter().zip(starts) {
            let path = repository.object(&object.name());
            if listing.unreadable.contains_key(&path) {
                let written = listing.listed(object).map(|it| it.modified.max(0).unsigned_abs());
                if let Some(time_ms) = start_ms.or(written.map(|it| it.saturating_mul(1000))) {
                    self.add(time_ms, Keeper::UnreadableObject, &path);
                }
            } else if let Some(time_ms) = start_ms {
                self.add(time_ms, keeper, &path);
            }
        }
        Ok(())
    }

    async fn add_backup(
        &mut self,
        directory: &Repository,
        id: &str,
        keeper: Keeper,
    ) -> Result<(), BackupError> {
        let first = async {
            let manifest = directory.view_with(id, Paging::Lazy).await?;
            let segment = directory.segment_at(&manifest, manifest.first()).await?;
            Ok::<_, BackupError>(segment.map(|segment| (segment.object, manifest.made_at)))
        };
        let (object, made_at) = match first.await {
            Ok(Some(first)) => first,
            Err(error) if !error.is_unreadable() => return Err(error),
            _ => return Ok(()),
        };
        let times = self.times_of(directory, &object).await?;
        let time_ms = times.map_or(made_at.as_millisecond().unsigned_abs(), |times| *times.start());
        self.add(time_ms, keeper, &directory.manifest_path(id));
        Ok(())
    }

    /// Adds the oldest object of an ancestor. Its manifests also name those that have expired.
    async fn add_ancestor(&mut self, directory: &Directory) -> Result<(), BackupError> {
        let (repository, end) = (&directory.repository, directory.end.unwrap_or_default());
        let (listing, mut oldest) = (repository.listing().await?, None::<(u64, Object)>);
        let look = |manifest: ManifestView, _| {
            let mut segments = manifest.segments().filter(|it| repository.decrypts(it.object.key));
            let first = segments.find(|segment| listing.listed(&segment.object).is_some());
            let candidates = first.map(|it| (it.last, it.object)).into_iter().chain(oldest);
            oldest = candidates.min_by_key(|(last, _)| *last);
        };
        // A replica may have the manifests of many years, of which the oldest is enough.
        repository.with_superseded().narrowed().look_through(look).await?;
        let Some((last, object)) = oldest else { return Ok(()) };
        let keeper = match directory.blocker {
            Some(blocker) => blocker,
            // The records that a restore has discarded go after all others.
            None if last > end => Keeper::Ancestor,
            None if last <= self.cutoff => directory.keeper_of_expired(),
            // It belongs to the ledger, or repeats records of it.
            None => Keeper::LastOldObject,
        };
        if let Some(times) = self.times_of(repository, &object).await? {
            let path = repository.object(&object.name());
            let keeper = self.unless_unreadable(keeper, repository, &path).await?;
            self.add(*times.start(), keeper, &path);
        }
        Ok(())
    }

    /// Returns `keeper`, unless the object at `path` was not removed because it cannot be read. A
    /// move to the trash copies it. Its times may be known from before the damage.
    async fn unless_unreadable(
        &self,
        keeper: Keeper,
        directory: &Repository,
        path: &Path,
    ) -> Result<Keeper, BackupError> {
        let is_unreadable = keeper == Keeper::NotRemoved
            && (self.repository.unreadable().await?.contains_key(path)
                || directory.unreadable().await?.contains_key(path));
        Ok(if is_unreadable { Keeper::UnreadableObject } else { keeper })
    }

    /// Whether the records up to `last` in a directory have expired.
    fn has_expired(&self, directory: &Directory, last: u64) -> bool {
        last <= self.cutoff.min(directory.end.unwrap_or(u64::MAX))
    }

    async fn add_increments(&mut self, directory: &Directory) -> Result<(), BackupError> {
        let repository = &directory.repository;
        let listed = repository.list(INCREMENTS).await?;
        let names =
            listed.iter().filter_map(|(name, found)| IncrementName::parse(name, found.size));
        let readable = names.filter(|name| repository.decrypts(name.object.key));
        let Some(name) = readable.min_by_key(|name| name.first) else { return Ok(()) };
        let keeper = match directory.end {
            Some(_) if !self.has_expired(directory, name.last) => Keeper::Ancestor,
            // It belongs to the ledger, or repeats records of it.
            None if !self.has_expired(directory, name.last) => Keeper::LastOldObject,
            _ => directory.keeper_of_expired(),
        };
        let path = repository.increment_path(&name.to_string());
        let keeper = self.unless_unreadable(keeper, repository, &path).await?;
        self.add_increment(repository, &name, keeper, &path).await
    }

    /// Adds an increment that is at `path`, which may be in the trash.
    async fn add_increment(
        &mut self,
        view: &Repository,
        name: &IncrementName,
        keeper: Keeper,
        path: &Path,
    ) -> Result<(), BackupError> {
        let read =
            async { Ok(Some(Content::of_blocks(view.increment(name).await?.1.blocks.into()))) };
        if let Some(times) = self.times(path.clone(), read).await? {
            self.add(*times.start(), keeper, path);
        }
        Ok(())
    }

    async fn add_tails(&mut self, directory: &Directory) -> Result<(), BackupError> {
        for (name, found) in directory.repository.list(TAILS).await? {
            let Some(tail) = TailName::parse(name.trim_start_matches(COPY)) else { continue };
            let keeper = match directory.end {
                _ if self.has_expired(directory, tail.records.last.max(tail.records.first)) => {
                    directory.keeper_of_expired()
                }
                Some(_) => Keeper::Ancestor,
                None => Keeper::LastOldObject,
            };
            self.add(tail.time_ms, keeper, &found.location);
        }
        Ok(())
    }

    async fn add_trash(
        &mut self,
        directory: &Directory,
        watch: &TrashWatch,
    ) -> Result<(), BackupError> {
        let (repository, mut increments) = (&directory.repository, BTreeMap::new());
        for entry in repository.trash().await? {
            let path = entry.found.location;
            let written_ms = entry.found.last_modified.timestamp_millis().max(0).unsigned_abs();
            let delay = delay_of(path.as_ref(), repository.trash_delay());
            let is_due = repository.trash_delay().is_zero()
                || u128::from(self.now_ms.saturating_sub(written_ms)) >= delay.as_millis();
            let keeper = if is_due { directory.keeper_of_expired() } else { Keeper::Trash };
            match (&*entry.directory, watch.held_by(&path)) {
                (_, Some(Held::Records(_, times))) => {
                    let objection = self.settings.objection(*times.end(), false, self.now_ms);
                    let is_long = is_due && objection == Some(Reason::WithinAge);
                    let keeper = if is_long { Keeper::LongObject } else { keeper };
                    self.add(*times.start(), keeper, &path);
                }
                (_, Some(Held::Unknown)) => {
                    let is_kept = keeper == Keeper::NotRemoved;
                    self.add(
                        written_ms,
                        if is_kept { Keeper::UnreadableEntry } else { keeper },
                        &path,
                    );
                }
                (TAILS, _) => {
                    let tail = TailName::parse(entry.name.trim_start_matches(COPY));
                    tail.iter().for_each(|tail| self.add(tail.time_ms, keeper, &path));
                }
                (INCREMENTS, _) => {
                    let Some(name) = IncrementName::parse(&entry.name, entry.found.size) else {
                        continue;
                    };
                    let oldest = increments.entry(keeper).or_insert_with(|| (name, path.clone()));
                    if name.first < oldest.0.first {
                        *oldest = (name, path);
                    }
                }
                _ => {}
            }
        }
        for (keeper, (name, path)) in increments {
            let view = repository.with_trashed_objects().await?;
            self.add_increment(&view, &name, keeper, &path).await?;
        }
        Ok(())
    }
}
