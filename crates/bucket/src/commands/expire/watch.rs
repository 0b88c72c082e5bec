//! Finds the expired records that only the trash has, and whether the settings still agree with the
//! cutoff. It deletes nothing, and tells people while they can still act.
//!
//! A disagreement counts only while a withdrawal would bring records back. For example, an age that
//! is raised from 30 to 365 days is at odds with the cutoff for months, but it is reported only
//! until the cutoff has moved back to the oldest record in the trash.

use crate::{
    BackupError,
    commands::trash::{ChainDecoder, Held, ancestor_stores, read_contents},
    dir::Entry,
    format::{Directory, manifest::Object},
    listing::Paging,
    replay::lineage::ancestors,
    repository::Repository,
};
use cretoai_archive_rules::ranges::{count, covers};
use cretoai_trash::{Decoder, Reason, Records, Settings, Store, delay_of};
use jiff::Timestamp;
use object_store::path::Path;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

/// With more new entries than this, a listing of the objects is cheaper than reading them all.
/// After a change of the key, it shows that the whole archive in the trash has a copy.
const MAX_UNLISTED: usize = 256;
/// An ancestor's trash with more objects is a replica's. It is read only if its records expire.
const MAX_ANCESTOR_ENTRIES: usize = 1_000;

/// The expired records that only the trash has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OnlyInTrash {
    /// The number of these records.
    pub records: u64,
    /// The time at which the first of them entered the trash.
    pub since: Timestamp,
    /// The time from which the first of them are deleted for good, unless something keeps them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// What keeps them beyond the delay: `hold`, `settings` or `retentionPolicy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<&'static str>,
}

/// The state of a cluster's expired records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiryReport {
    /// The expired records that only the trash has.
    pub only_in_trash: Option<OnlyInTrash>,
    /// Why the settings would keep records that the cutoff has given up, and that can return.
    pub objection: Option<Reason>,
}

/// An entry with expired records.
struct Remnant {
    records: Records,
    written: Timestamp,
    due: Timestamp,
    objection: Option<Reason>,
}

/// Reports on the trash repeatedly, and reads each entry only once.
#[derive(Debug, Default)]
pub struct TrashWatch {
    /// The entries for objects, as of the last report.
    contents: BTreeMap<Path, Held>,
}

impl TrashWatch {
    /// Returns what an entry for an object holds, if the last report has covered it.
    pub(crate) fn contents_of(&self, entry: &Path) -> Option<&Held> {
        self.contents.get(entry)
    }

    /// Compares the cutoff of `cluster` with the trash and with `settings`. Returns `None` if there
    /// is no cutoff.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn report(
        &mut self,
        repository: &Repository,
        cluster: &str,
        settings: Settings,
        has_ancestors: bool,
    ) -> Result<Option<ExpiryReport>, BackupError> {
        let Some(cutoff) = repository.cutoffs().newest(cluster).await? else { return Ok(None) };
        let own = ChainDecoder::new(repository);
        let backed_up = backed_up(repository).await?;
        let now_ms = own.now_ms();

        // Each directory, with the last record that its own cutoff gives up, and that any does.
        let mut directories = vec![(own, cutoff.sequence, cutoff.sequence)];
        if has_ancestors {
            let whole = repository.with_superseded();
            let ends = BTreeMap::from_iter(ancestors(&whole).await?);
            for store in ancestor_stores(&whole).await? {
                let Some(end) = ends.get(&store.repository.dir().chain_id()?) else { continue };
                let own_end = store.expiry().await?.sequence;
                let end = own_end.max(store.inherited_expiry.sequence).min(*end);
                directories.push((store, own_end, end.min(cutoff.sequence)));
            }
        }

        let mut remnants = Vec::new();
        let mut listed = BTreeSet::new();
        for (store, own_end, end) in directories.into_iter().filter(|(.., end)| *end > 0) {
            let directory = &store.repository;
            let mut copies = backed_up.clone();
            let mut entries = directory.dir().trash().await?;
            entries.retain(|entry| entry.directory == Directory::Objects);
            // An ancestor's manifests go on naming the objects that have expired with this chain's.
            if directory.dir().root != repository.dir().root && store.inherited_expiry.sequence == 0
            {
                if entries.len() > MAX_ANCESTOR_ENTRIES {
                    continue;
                }
                copies.extend(self::backed_up(&directory.clone().narrowed()).await?);
            }

            self.read_new(&store, &entries).await?;
            for Entry { found, .. } in entries {
                if let Some(Held::Records(records, times_ms)) = self.contents.get(&found.location) {
                    let records = *records.start()..=end.min(*records.end());
                    let written = Timestamp::from_second(found.last_modified.timestamp());
                    let written = written.unwrap_or_default();
                    let delay = delay_of(found.location.as_ref(), directory.dir().trash_delay);
                    let due = written.checked_add(delay).unwrap_or(Timestamp::MAX);
                    let objection =
                        settings.objection(*times_ms.end(), *records.end() > own_end, now_ms);
                    if !covers(copies.iter().cloned(), &records) {
                        remnants.push(Remnant { records, written, due, objection });
                    }
                }
                listed.insert(found.location);
            }
        }
        self.contents.retain(|path, _| listed.contains(path));

        // Before they reach the trash, expired records wait for the last backup that names them.
        let waiting = backed_up.iter().any(|records| records.contains(&cutoff.sequence));
        let newest_ms = cutoff.before_ms.saturating_sub(1);
        let against_cutoff = settings.objection(newest_ms, false, now_ms);
        let objection = against_cutoff.filter(|_| waiting);
        let objection = objection.or_else(|| remnants.iter().find_map(|entry| entry.objection));

        let only_in_trash = summarize(repository, &remnants, &backed_up).await?;
        Ok(Some(ExpiryReport { only_in_trash, objection }))
    }

    /// Reads the entries that are new. One that cannot be read is left to the run that empties the
    /// trash, which names it.
    async fn read_new(
        &mut self,
        store: &ChainDecoder,
        entries: &[Entry],
    ) -> Result<(), BackupError> {
        let is_new = |entry: &&Entry| !self.contents.contains_key(&entry.found.location);
        let new = Vec::from_iter(entries.iter().filter(is_new));
        let hash_of = |name: &str| Object::parse_name(name).map(|object| object.hash);
        let mut live = BTreeSet::new();
        if new.len() > MAX_UNLISTED {
            live.extend(
                store.repository.blobs().list().await?.keys().filter_map(|name| hash_of(name)),
            );
        }

        for entry in new {
            let path = &entry.found.location;
            let mut held = Held::Nothing;
            if hash_of(&entry.name).is_some_and(|hash| !live.contains(&hash)) {
                held = read_contents(&store.repository, path).await?;
            }
            self.contents.insert(path.clone(), held);
        }
        Ok(())
    }
}

/// Returns true if a retention policy has refused a delete.
///
/// A process that has tried none yet goes by what the refused deletes of other programs have left
/// in the bucket. A lost permission leaves the same object, and must not pass for a policy, because
/// records that a policy keeps raise no alert.
pub(crate) async fn refuses_deletes_by_policy(
    repository: &Repository,
) -> Result<bool, BackupError> {
    if repository.dir().state.is_delete_denied.load(Ordering::Relaxed) {
        return Ok(false);
    }
    if repository.dir().state.has_retention_policy.load(Ordering::Relaxed) {
        return Ok(true);
    }

    let probes = repository.dir().list(Directory::Probes).await?;
    Ok(probes.iter().any(|(name, _)| name.starts_with("refused-")))
}

/// Returns true if [`refuses_deletes_by_policy`] does, or if a backup could not be removed.
async fn has_retention_policy(repository: &Repository) -> Result<bool, BackupError> {
    if repository.dir().state.is_delete_denied.load(Ordering::Relaxed) {
        return Ok(false);
    }
    Ok(refuses_deletes_by_policy(repository).await?
        || !repository.dir().list(Directory::Superseded).await?.is_empty())
}

/// Returns the records of the verified backups that the key ring reads.
async fn backed_up(directory: &Repository) -> Result<Vec<Records>, BackupError> {
    let backups = directory.backups().list_with(Paging::Lazy).await?.into_iter();
    let summaries = backups.filter(|backup| backup.verified).flat_map(|backup| backup.manifest);
    let readable = summaries.filter(|summary| directory.keys().decrypts(summary.key));
    Ok(readable.map(|summary| summary.first..=summary.sequence).collect())
}

/// Counts the records of `remnants` that no backup has, and finds when they go or what keeps them.
async fn summarize(
    repository: &Repository,
    remnants: &[Remnant],
    backed_up: &[Records],
) -> Result<Option<OnlyInTrash>, BackupError> {
    let Some(since) = remnants.iter().map(|entry| entry.written).min() else { return Ok(None) };
    let all = remnants.iter().map(|entry| &entry.records).chain(backed_up).cloned();
    let records = count(all) - count(backed_up.iter().cloned());

    let leaving = remnants.iter().filter(|entry| entry.objection.is_none());
    let until = leaving.map(|entry| entry.due).min();
    let kept_by = if !repository.markers().held().await?.is_empty() {
        Some("hold")
    } else if until.is_none() {
        Some("settings")
    } else {
        // No store tells the period of its policy, so the date is unknown.
        has_retention_policy(repository).await?.then_some("retentionPolicy")
    };
    Ok(Some(OnlyInTrash { records, since, until: until.filter(|_| kept_by.is_none()), kept_by }))
}
