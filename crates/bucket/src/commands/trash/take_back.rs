//! Finds the entries of the trash that should not have been removed, and takes them back.
//!
//! A mistake here deletes nothing: pruning removes a needless object again, and an entry that is a
//! last copy stays in the trash.

use super::ChainDecoder;
use crate::{
    BackupError,
    commands::trash::ancestor_stores,
    dir::{Entry, is_immutable},
    format::{
        COPY, Directory, document::parse_document_name, increment::IncrementName, manifest::Object,
        tail::TailName, view::ManifestView,
    },
    listing::Paging,
    replay::lineage::ancestors,
    repository::Repository,
};
use cretoai_archive_rules::ranges::covers;
use cretoai_trash::{Decoder, Error};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet, btree_map};
use tracing::warn;

/// Returns the number of entries that `take_back` would copy.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn count_needed_in_trash(repository: &Repository) -> Result<usize, BackupError> {
    Ok(Box::pin(needed_in_lineage(repository)).await?.len())
}

/// Takes back from the trash what this chain's backups and those of its ancestors lack. Returns
/// the paths of those objects.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn take_back(repository: &Repository) -> Result<Vec<String>, BackupError> {
    let mut needed = Box::pin(needed_in_lineage(repository)).await?;
    needed.retain(|_| crate::guard!(RepairTakesBack));
    Box::pin(copy_back(repository, &needed)).await
}

/// Takes back all that was removed at or after `since`, apart from outdated cutoffs, and then runs
/// [`take_back`]. Returns the paths of those objects.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn take_back_since(
    repository: &Repository,
    since: Timestamp,
) -> Result<Vec<String>, BackupError> {
    let mut written = take_back_own(repository, since).await?;
    for (ancestor, _) in ancestors(repository).await? {
        written.extend(take_back_own(&repository.of_chain(ancestor), since).await?);
    }
    written.extend(take_back(repository).await?);
    Ok(written)
}

/// Copies entries to their original paths, manifests last. Returns the paths that it has written.
pub(crate) async fn copy_back(
    repository: &Repository,
    entries: &[Entry],
) -> Result<Vec<String>, BackupError> {
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|entry| entry.backup_id().is_some());

    let mut written = Vec::new();
    for entry in entries {
        let (mut store, key) = ChainDecoder::locate(repository, &entry.found.location);
        store.marks_damage = false;
        let path = store.repository.dir().path_in(entry.directory, &entry.name);
        match Box::pin(cretoai_trash::take_back(&store, &key)).await {
            Ok(true) => {
                warn!(%path, "took an object back from the trash");
                repository.indexes().all().clear();
                written.push(path.into());
            }
            Ok(false) | Err(Error::Refused) => {}
            Err(Error::Store(error)) if is_immutable(&error) => {
                warn!(%error, "a damaged object cannot be replaced from the trash");
            }
            Err(error) => return Err(repository.dir().explain("replacing", &path, error)),
        }
    }

    if !written.is_empty() {
        repository.blobs().recheck_unreadable().await?;
    }
    Ok(written)
}

/// Returns the entries that this chain and its ancestors need back.
async fn needed_in_lineage(repository: &Repository) -> Result<Vec<Entry>, BackupError> {
    let mut needed = Box::pin(ChainDecoder::new(repository).needed_entries()).await?;
    let view = if needed.is_empty() { repository.clone() } else { repository.with_trash().await? };
    for store in ancestor_stores(&view).await? {
        needed.extend(Box::pin(store.needed_entries()).await?);
    }
    Ok(needed)
}

/// Takes back what one chain's directory has removed since `since`. A backup that returns loses the
/// marker of its deletion.
async fn take_back_own(
    repository: &Repository,
    since: Timestamp,
) -> Result<Vec<String>, BackupError> {
    let mut entries = repository.dir().trash().await?;
    entries.retain(|entry| {
        entry.found.last_modified.timestamp() >= since.as_second()
            && entry.directory != Directory::Cutoffs
    });

    for (id, found) in repository.dir().list(Directory::Deleted).await? {
        if entries.iter().any(|entry| entry.backup_id() == Some(&id)) {
            repository.dir().remove(&found.location).await?;
        }
    }
    copy_back(repository, &entries).await
}

impl ChainDecoder {
    /// Returns the entries whose originals the directory needs, and lacks or has damaged.
    pub(crate) async fn needed_entries(&self) -> Result<Vec<Entry>, BackupError> {
        let live = &self.repository;
        let entries = live.dir().trash().await?;
        if entries.is_empty() {
            return Ok(entries);
        }

        let backups = live.removed_backups().needed(&entries).await?;
        let view = live.with_entries(&entries, backups.clone());
        let mut named = BTreeSet::new();
        let mut pages = BTreeMap::new();
        let mut ranges = Vec::new();
        // An ancestor's manifests go on naming the objects that have expired.
        let given_up = self.inherited_expiry.sequence;
        let note_names = |manifest: ManifestView, is_verified: bool| {
            let segments = manifest.segments().filter(|segment| segment.last > given_up);
            named.extend(segments.map(|segment| segment.object.name()));
            named.extend(manifest.certificates().iter().map(Object::name));
            pages.extend(
                manifest.pages.iter().map(|page| (page.hash, (*page, manifest.lineage.key))),
            );
            ranges.extend(is_verified.then(|| manifest.first()..=manifest.sequence));
        };
        view.backups().visit(Paging::Lazy, note_names).await?;

        let listing = live.objects().checked_listing().await?;
        for (page, key) in pages.into_values() {
            named.insert(page.hash.to_string());
            if page.last > given_up && !listing.is_page_intact(&page, key) {
                match view.pages().get(page).await {
                    Err(error) if error.is_unreadable() => {}
                    segments => named.extend(
                        segments?
                            .iter()
                            .filter(|segment| segment.last > given_up)
                            .map(|segment| segment.object.name()),
                    ),
                }
            }
        }

        let expired = self.expiry().await?.sequence.max(given_up);
        ranges.push(0..=expired);
        let mut listed = BTreeMap::new();
        let mut needed = Vec::new();
        for entry in entries {
            let directory = entry.directory;
            let name = entry.name.trim_start_matches(COPY);
            let is_needed = match directory {
                Directory::Objects | Directory::Pages => named.contains(name),
                Directory::Continuous => IncrementName::parse(name, 0)
                    .is_some_and(|name| !covers(ranges.clone(), &(name.first..=name.last))),
                Directory::Tails => TailName::parse(name)
                    .is_some_and(|tail| tail.records.last.max(tail.records.first) > expired),
                Directory::Cutoffs => self.is_newest_cutoff(&entry, expired).await?,
                _ => entry.backup_id().is_some_and(|id| backups.contains(id)),
            };
            if !is_needed {
                continue;
            }

            let size = match Object::parse_name(name).filter(|_| directory == Directory::Objects) {
                Some(object) if listing.unrecorded(&object).is_none() => None,
                Some(object) => listing.current(&object).await?.map(|found| found.size),
                None => {
                    let names = match listed.entry(directory) {
                        btree_map::Entry::Occupied(names) => names.into_mut(),
                        btree_map::Entry::Vacant(slot) => {
                            slot.insert(BTreeMap::from_iter(live.dir().list(directory).await?))
                        }
                    };
                    names.get(&entry.name).map(|found| found.size)
                }
            };
            if size < Some(entry.found.size) {
                needed.push(entry);
            }
        }
        Ok(needed)
    }

    /// Returns true if an entry is a cutoff that is neither withdrawn nor replaced by a later one.
    async fn is_newest_cutoff(&self, entry: &Entry, expired: u64) -> Result<bool, BackupError> {
        let repository = &self.repository;
        let name = entry.name.trim_start_matches(COPY);
        let Some((_, object)) =
            parse_document_name(name).filter(|(sequence, _)| *sequence > expired)
        else {
            return Ok(false);
        };

        let cutoff: Option<cretoai_control::archiver::Cutoff> =
            match repository.blobs().get_at(entry.found.location.clone(), &object).await {
                Err(error) if error.is_outage() => return Err(error),
                read => read.ok().and_then(|content| serde_json::from_slice(&content).ok()),
            };
        let Some(cutoff) = cutoff else { return Ok(false) };

        let current = repository.cutoffs().newest(&cutoff.cluster).await?;
        Ok(current.is_none_or(|current| current.sequence < cutoff.sequence)
            && !repository.cutoffs().is_withdrawn(&cutoff).await?)
    }
}
