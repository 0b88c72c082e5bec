//! Finds what `prune --empty-trash` has left of the two things that it exists to remove: content
//! under an old key, and expired records.
//!
//! It looks at listings, and not at what the run has done, so it also finds what no step has
//! considered. It covers the chains that this one continues, because their objects have records of
//! the same ledger. The only objects that it removes are summaries and filters, which the archiver
//! can write again.

use super::{
    oldest::{self, Kept, OldestWatch},
    watch::TrashWatch,
};
use crate::{
    BackupError,
    backend::local::staged_files,
    commands::trash::ChainDecoder,
    format::{
        COPY, Directory,
        increment::IncrementName,
        key::KeyId,
        manifest::{Object, owner},
        tail::TailName,
    },
    listing::Paging,
    repository::Repository,
};
use cretoai_trash::{Decoder, Settings as ExpirySettings, original};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The directories whose objects keep their key, each with the reason.
const KEEP_THEIR_KEY: [(Directory, &str); 3] = [
    (Directory::Erasures, "erasure orders are never removed"),
    (Directory::Clients, "client lists are never removed"),
    (Directory::Tails, "a tail stays until its records expire"),
];

/// The reason why an object should be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Cause {
    /// It is not encrypted with the current key.
    OldKey,
    /// It has records up to the cutoff.
    Expired,
    /// It is a manifest that cannot be read, and may name objects with such records.
    Unreadable,
    /// It has records that are well past the age.
    Overdue,
    /// An interrupted write has left it in a directory. It may hold any records, under any key.
    Staged,
}

/// Objects that stay for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    code: Cause,
    kept_by: String,
    /// The paths of the objects below the prefix.
    paths: Vec<String>,
}

/// The objects outside the trash that are under an old key, or have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leftovers {
    /// The objects that should be gone.
    pub remaining: Vec<Group>,
    /// The objects that keep their key by design: erasure orders, client lists, tails and held
    /// backups.
    pub by_design: Vec<Group>,
    /// The chains under the same prefix that this one does not continue, such as an abandoned
    /// restore. Nothing is deleted there, and they may have copies of any record.
    #[doc(hidden)]
    pub other_chains: Vec<String>,
    /// Whether the credentials may not list the prefix, so that such chains were not looked for.
    #[doc(hidden)]
    pub may_have_other_chains: bool,
}

/// The backup that keeps an object.
struct RetentionReason {
    id: String,
    is_held: bool,
    is_expired: bool,
}

/// The state of one [`sweep`].
struct Search<'a> {
    repository: &'a Repository,
    /// The keys of the other clusters under this prefix, whose objects are left alone.
    foreign_keys: BTreeSet<Option<KeyId>>,
    /// The paths by whether they stay by design, their cause, and what keeps them.
    found: BTreeMap<(bool, Cause, String), Vec<String>>,
    /// The objects and increments that exist, with the cause of those that should be gone and
    /// whether they stay by design.
    objects: BTreeMap<String, Option<(bool, Cause)>>,
}

/// Removes the summaries and filters of what is gone, and returns what else is left. All writers
/// must have been stopped.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn sweep(repository: &Repository) -> Result<Leftovers, BackupError> {
    let cutoff = ChainDecoder::new(repository).expiry().await?.sequence;
    let mut directories = vec![(repository.clone(), cutoff)];
    for (chain_id, end) in crate::replay::lineage::ancestors(repository).await? {
        directories.push((repository.of_chain(chain_id), cutoff.min(end)));
    }

    let foreign_keys = foreign_keys(repository).await?;
    let mut search =
        Search { repository, foreign_keys, found: BTreeMap::new(), objects: BTreeMap::new() };
    for (directory, expired) in &directories {
        Box::pin(search.add_records(directory, *expired)).await?;
        search.add_documents(directory, *expired).await?;
    }
    // The running chain also has the summaries of its ancestors' objects.
    for (directory, expired) in &directories {
        search.sweep_summaries(directory, *expired).await?;
    }

    let mut leftovers = Leftovers::default();
    let chains = repository.dir().all_chains().await;
    leftovers.may_have_other_chains = chains.as_ref().is_err_and(BackupError::is_forbidden);
    let chains = if leftovers.may_have_other_chains { None } else { Some(chains?) };
    for chain_id in chains.into_iter().flatten() {
        let directory = repository.of_chain(chain_id);
        let chain_id = chain_id.to_string();
        if directories.iter().all(|(own, _)| !own.dir().is_of_chain(&chain_id)) {
            search.add_other_chain(&directory).await?;
            leftovers.other_chains.push(chain_id);
        }
    }
    for (directory, _) in &directories {
        search.add_staged(directory)?;
    }

    for ((is_by_design, code, kept_by), paths) in search.found {
        let list = if is_by_design { &mut leftovers.by_design } else { &mut leftovers.remaining };
        list.push(Group { code, kept_by, paths });
    }
    Ok(leftovers)
}

/// Returns the oldest record that each cause keeps well past the age of `settings`.
///
/// # Errors
/// [`BackupError::Bucket`], or the bucket has no verified backup that can be read.
#[doc(hidden)]
pub async fn overdue(
    repository: &Repository,
    settings: ExpirySettings,
) -> Result<Vec<Group>, BackupError> {
    let backups = repository.backups().list_with(Paging::Lazy).await?;
    let mut summaries = backups.iter().flat_map(|backup| &backup.manifest);
    let newest = summaries.rfind(|summary| repository.keys().decrypts(summary.key));
    let Some(newest) = newest.filter(|_| settings.max_age_days.is_some()) else {
        return Ok(Vec::new());
    };

    let mut trash = TrashWatch::default();
    Box::pin(trash.report(repository, &newest.cluster, settings, true)).await?;
    let kept = Box::pin(OldestWatch::default().survey(repository, settings, &trash)).await?;

    let overdue = kept.into_iter().filter(|kept| kept.keeper != oldest::RetentionReason::Age);
    Ok(Vec::from_iter(overdue.map(|Kept { time, keeper, path }| Group {
        code: Cause::Overdue,
        kept_by: format!("records from {time:.0} on stay, because {}", keeper.explanation()),
        paths: vec![path],
    })))
}

impl Search<'_> {
    /// Adds what an old key of the ring reads in the directory of a chain that is no ancestor.
    async fn add_other_chain(&mut self, directory: &Repository) -> Result<(), BackupError> {
        let chain_id = directory.dir().chain_id()?;
        let current = directory.keys().current_id();
        let is_old = |name: &str| {
            key_in(name)
                .is_some_and(|key| Some(key) != current && directory.keys().decrypts(Some(key)))
        };
        let paths = match directory.dir().paths().await {
            Err(error) if error.is_forbidden() => return Ok(()),
            paths => paths?,
        };

        for path in paths {
            let parts = Vec::from_iter(path.parts());
            let [.., kind, name] = &parts[..] else { continue };
            let key = format!("{}/{}", kind.as_ref(), name.as_ref());
            if is_old(&original(&key).unwrap_or_else(|| key.clone())) {
                let kept_by = "another chain under this prefix, such as an abandoned restore; run \
                               this command with its --chain-id, or delete its directory";
                self.add((false, Cause::OldKey), kept_by.to_owned(), format!("{chain_id}/{key}"));
            }
        }
        Ok(())
    }

    /// Adds the files that interrupted writes have left in a local directory.
    fn add_staged(&mut self, directory: &Repository) -> Result<(), BackupError> {
        let chain_id = directory.dir().chain_id()?;
        for file in staged_files(&directory.dir().location())? {
            let kept_by = "an interrupted write; delete the file".to_owned();
            self.add((false, Cause::Staged), kept_by, format!("{chain_id}/{file}"));
        }
        Ok(())
    }

    /// Returns why the object `name` should be gone, if it should. Expiry takes precedence over an
    /// old key, and the objects of other clusters have no cause.
    fn cause(&self, name: &str, is_expired: bool) -> Option<Cause> {
        let key = key_in(name);
        if self.foreign_keys.contains(&key) {
            return None;
        }
        let is_old = key != self.repository.keys().current_id();
        is_expired.then_some(Cause::Expired).or(is_old.then_some(Cause::OldKey))
    }

    fn add(&mut self, (is_by_design, cause): (bool, Cause), kept_by: String, path: String) {
        self.found.entry((is_by_design, cause, kept_by)).or_default().push(path);
    }

    /// Adds the objects and increments that have an old key, or records up to `expired`.
    async fn add_records(
        &mut self,
        directory: &Repository,
        expired: u64,
    ) -> Result<(), BackupError> {
        let chain_id = directory.dir().chain_id()?;
        let keepers = self.keepers(directory, expired).await?;
        let is_ancestor = chain_id != self.repository.dir().chain_id()?;

        for name in directory.blobs().list().await?.into_keys() {
            let keeper = keepers.get(&name);
            let cause = self.cause(&name, keeper.is_some_and(|keeper| keeper.is_expired));
            let is_held = keeper.is_some_and(|keeper| keeper.is_held);
            let verdict = cause.map(|cause| (is_held && cause == Cause::OldKey, cause));
            if let Some(verdict) = verdict {
                let kept_by = match keeper {
                    Some(RetentionReason { id, is_held: true, .. }) => {
                        format!("the hold of backup {id}")
                    }
                    _ if is_ancestor => of_ancestor(verdict.1),
                    Some(RetentionReason { id, .. }) => format!(
                        "backup {id}; make and verify a new backup, and prune with --keep 1; if \
                         it still stays, it may be of a fork, and only `cretoai-backup delete` \
                         removes it"
                    ),
                    None => "no backup is known to replace it; run `cretoai-backup repair` with \
                             all keys"
                        .to_owned(),
                };
                self.add(verdict, kept_by, format!("{chain_id}/{}", Directory::Objects.key(&name)));
            }
            self.note_object(name, verdict);
        }

        for (name, found) in directory.dir().list(Directory::Continuous).await? {
            let Some(increment) = IncrementName::parse(&name, found.size) else { continue };
            let verdict = self.cause(&name, increment.first <= expired).map(|cause| (false, cause));
            if let Some(verdict) = verdict {
                let kept_by = if is_ancestor {
                    of_ancestor(verdict.1)
                } else {
                    "no verified backup under the current key has its records".to_owned()
                };
                self.add(verdict, kept_by, format!("{chain_id}/{}/{name}", Directory::Continuous));
            }
            self.note_object(increment.object.name(), verdict);
        }
        Ok(())
    }

    /// Returns a backup that names each object. One that is held takes precedence.
    async fn keepers(
        &mut self,
        directory: &Repository,
        expired: u64,
    ) -> Result<BTreeMap<String, RetentionReason>, BackupError> {
        let held = &directory.markers().held().await? | &self.repository.markers().held().await?;
        let mut keepers = BTreeMap::<String, RetentionReason>::new();
        for backup in directory.backups().list_with(Paging::Lazy).await? {
            let manifest = match directory.backups().view_with(&backup.id, Paging::Eager).await {
                // An object's name shows its key, but only a manifest shows that it has expired.
                Err(error) if !error.is_outage() => {
                    if backup.manifest.as_ref().map_or(1, |summary| summary.first) <= expired {
                        let kept_by = format!("it may name expired records, but {error}");
                        let path = format!(
                            "{}/{}/{}.json",
                            directory.dir().chain_id()?,
                            Directory::Backups,
                            backup.id
                        );
                        self.add((false, Cause::Unreadable), kept_by, path);
                    }
                    continue;
                }
                manifest => manifest?,
            };

            let id = &backup.id;
            let is_held = held.contains(id);
            let mut first = manifest.first();
            let records = manifest.segments().map(|segment| {
                let is_expired = first <= expired;
                first = segment.last.saturating_add(1);
                (segment.object, is_expired)
            });
            let certificates = manifest.certificates().into_iter().map(|object| (object, false));
            for (object, is_expired) in records.chain(certificates) {
                if keepers.get(&object.name()).is_none_or(|keeper| !keeper.is_held) {
                    keepers.insert(
                        object.name(),
                        RetentionReason { id: id.clone(), is_held, is_expired },
                    );
                }
            }
        }
        Ok(keepers)
    }

    /// Notes the verdict on an object. The running chain comes first, so its verdict stands.
    fn note_object(&mut self, name: String, verdict: Option<(bool, Cause)>) {
        self.objects.entry(name).or_insert(verdict);
    }

    /// Adds the erasure orders, client lists and tails that have an old key or have expired.
    async fn add_documents(
        &mut self,
        directory: &Repository,
        expired: u64,
    ) -> Result<(), BackupError> {
        let chain_id = directory.dir().chain_id()?;
        for (kind, kept_by) in KEEP_THEIR_KEY {
            for (name, _) in directory.dir().list(kind).await? {
                let tail = TailName::parse(name.trim_start_matches(COPY))
                    .filter(|_| kind == Directory::Tails);
                let is_expired =
                    tail.is_some_and(|tail| tail.records.last.max(tail.records.first) <= expired);
                let has_content = name.rsplit('-').next().and_then(Object::parse_name).is_some();
                let path = format!("{chain_id}/{kind}/{name}");
                match self.cause(&name, is_expired).filter(|_| has_content) {
                    Some(Cause::OldKey) => {
                        self.add((true, Cause::OldKey), kept_by.to_owned(), path)
                    }
                    Some(Cause::Expired) => {
                        let kept_by = "the archiver removes a tail with its next cutoff".to_owned();
                        self.add((false, Cause::Expired), kept_by, path);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Removes the summaries of objects that are gone, and the filters that have an old key or
    /// expired records. Adds the summaries of the objects that should be gone.
    async fn sweep_summaries(
        &mut self,
        directory: &Repository,
        expired: u64,
    ) -> Result<(), BackupError> {
        let chain_id = directory.dir().chain_id()?;
        for (name, found) in directory.dir().list(Directory::Summaries).await? {
            let object = name.rsplit('-').next().filter(|name| Object::parse_name(name).is_some());
            match object.map(|object| self.objects.get(object).copied()) {
                Some(Some(Some(verdict))) => {
                    let kept_by = "a summary stays as long as its object".to_owned();
                    self.add(
                        verdict,
                        kept_by,
                        format!("{chain_id}/{}/{name}", Directory::Summaries),
                    );
                }
                Some(Some(None)) if crate::guard!(SweepKeepsUsedSummaries) => {}
                Some(_) if !self.foreign_keys.contains(&key_in(&name)) => {
                    directory.dir().remove(&found.location).await?;
                }
                _ => {}
            }
        }

        for (name, found) in directory.dir().list(Directory::Filters).await? {
            let first = name.split('-').next().and_then(|first| first.parse::<u64>().ok());
            let is_current =
                first.is_none_or(|first| self.cause(&name, first <= expired).is_none());
            if !crate::guard!(SweepKeepsCurrentFilters, is_current) {
                directory.dir().remove(&found.location).await?;
            }
        }
        Ok(())
    }
}

/// Returns the keys of the clusters of which the ring reads no backup, provided that it reads those
/// of another one.
async fn foreign_keys(repository: &Repository) -> Result<BTreeSet<Option<KeyId>>, BackupError> {
    let backups = repository.backups().list_with(Paging::Lazy).await?;
    let summaries = backups.iter().flat_map(|backup| &backup.manifest);
    let readable = summaries.clone().filter(|summary| repository.keys().decrypts(summary.key));
    let own = BTreeSet::from_iter(readable.map(|summary| owner(&summary.cluster)));
    let others =
        summaries.filter(|summary| !own.is_empty() && !own.contains(owner(&summary.cluster)));
    Ok(others.map(|summary| summary.key).collect())
}

/// Returns what keeps an object in an ancestor's directory, and how to remove it.
fn of_ancestor(cause: Cause) -> String {
    let remedy = match cause {
        Cause::OldKey => {
            "its objects keep their key until its records expire with --expire-ancestors, or you \
             delete its directory"
        }
        _ => "run the archiver with --expire-ancestors",
    };
    format!("an earlier chain; {remedy}")
}

/// Returns the key in a name that ends with `.KEY`, or `None` if the object is not encrypted.
fn key_in(name: &str) -> Option<KeyId> {
    KeyId::try_from(name.rsplit_once('.')?.1.to_owned()).ok()
}
