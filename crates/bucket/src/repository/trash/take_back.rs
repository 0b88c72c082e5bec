//! Finds the entries of the trash that should not have been removed, and takes them back.
//!
//! A mistake here deletes nothing: pruning removes a needless object again, and an entry that is a
//! last copy stays in the trash.

use super::{ChainStore, DELETED, Entry};
use crate::{
    BackupError,
    client_list::parse_revision,
    increment::IncrementName,
    manifest::{Object, Summary},
    repository::{
        COPY, INCREMENTS, PAGES, Paging, Repository, catalog::CatalogEntry, io::is_immutable,
    },
    tail::{TAILS, TailName},
    view::ManifestView,
};
use cretoai_archive_rules::ranges::covers;
use cretoai_trash::{Decoder, Error};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use tracing::warn;

impl Repository {
    /// Reads the manifest in a catalog entry, which may be in the trash.
    async fn summary_at(&self, entry: &CatalogEntry) -> Result<Option<Summary>, BackupError> {
        let read = async {
            let bytes = self.manifest_bytes_at(&entry.path, &entry.id).await?;
            self.decoded(&entry.path, &entry.id, &bytes)
        };
        match read.await {
            Err(error) if error.is_unreadable() => Ok(None),
            manifest => Ok(Some(ManifestView::of_stored(&manifest?).summary())),
        }
    }

    /// Returns the IDs of the backups in the trash that are held or still marked as verified, or
    /// that name records which no other backup of their cluster names.
    pub(super) async fn needed_backups(
        &self,
        entries: &[Entry],
    ) -> Result<BTreeSet<String>, BackupError> {
        let mut ids =
            BTreeSet::from_iter(entries.iter().filter_map(Entry::backup_id).map(str::to_owned));
        if ids.is_empty() {
            return Ok(ids);
        }
        let catalog = self.catalog().await?;
        for (name, _) in self.list("backups").await? {
            ids.remove(name.trim_end_matches(".json"));
        }
        for entry in &catalog {
            ids.remove(&entry.id);
        }
        if ids.is_empty() {
            return Ok(ids);
        }
        let held = self.held().await?;
        let ids = &ids - &(&self.names(DELETED).await? - &held);
        let mut needed = &(&held | &self.names("verified").await?) & &ids;
        let mut owners = BTreeMap::<String, Vec<CatalogEntry>>::new();
        for entry in entries.iter().filter(|entry| entry.directory == "catalog") {
            if let Some(entry) = CatalogEntry::parse(&entry.name, &entry.found)
                && ids.contains(&entry.id)
            {
                owners.entry(entry.owner.clone()).or_default().push(entry);
            }
        }
        for (owner, mut removed) in owners {
            removed.sort_by_key(|entry| entry.sequence);
            let live = Vec::from_iter(catalog.iter().filter(|entry| entry.owner == owner));
            needed.extend(self.not_replaced(&removed, live).await?);
        }
        Ok(needed)
    }

    /// Returns the `removed` backups that add records to the `live` ones. Both are sorted by their
    /// ends. Usually this reads only the shortest of the former and the longest of the latter.
    async fn not_replaced(
        &self,
        removed: &[CatalogEntry],
        mut live: Vec<&CatalogEntry>,
    ) -> Result<Vec<String>, BackupError> {
        let (mut needed, mut shortest) = (Vec::new(), None);
        for entry in removed {
            if shortest.is_none() {
                shortest = self.summary_at(entry).await?;
            }
        }
        let Some(shortest) = shortest else { return Ok(needed) };
        let expired = self.cutoff(&shortest.cluster).await?.map_or(0, |cutoff| cutoff.sequence);
        let mut named = Vec::from_iter(Some(0..=expired));
        for entry in removed.iter().rev() {
            let records = shortest.first..=entry.sequence;
            while !covers(named.clone(), &records)
                && let Some(next) = live.pop()
            {
                match self.view_with(&next.id, Paging::Lazy).await {
                    Ok(manifest) => named.push(manifest.first()..=manifest.sequence),
                    Err(error) if error.is_unreadable() => {}
                    Err(error) => return Err(error),
                }
            }
            if covers(named.clone(), &records) {
                break;
            }
            // The archiver asks again and again while the ledger has a hole.
            let (cache, mut first) = (&self.caches.removed_starts, None);
            if cache.get(&entry.path).is_none() {
                let summary = self.summary_at(entry).await?;
                first = summary.filter(|summary| self.decrypts(summary.key)).map(|it| it.first);
                first.inspect(|first| {
                    cache.insert(entry.path.clone(), *first, entry.path.as_ref().len())
                });
            }
            if let Some(first) = first.or_else(|| cache.get(&entry.path))
                && !covers(named.clone(), &(first..=entry.sequence))
            {
                named.push(first..=entry.sequence);
                needed.push(entry.id.clone());
            }
        }
        Ok(needed)
    }

    /// Copies entries to their places, manifests last. Returns the paths that it has written.
    pub(super) async fn copy_back(&self, entries: &[Entry]) -> Result<Vec<String>, BackupError> {
        let (mut entries, mut written) = (Vec::from_iter(entries), Vec::new());
        entries.sort_by_key(|entry| entry.backup_id().is_some());
        for entry in entries {
            let (mut store, key) = self.locate(&entry.found.location);
            store.marks_damage = false;
            let path = store.repository.path_in(&entry.directory, &entry.name);
            match Box::pin(cretoai_trash::take_back(&store, &key)).await {
                Ok(true) => {
                    warn!(%path, "took an object back from the trash");
                    self.caches.indexes().clear();
                    written.push(path.into());
                }
                Ok(false) | Err(Error::Refused) => {}
                Err(Error::Store(error)) if is_immutable(&error) => {
                    warn!(%error, "a damaged object cannot be replaced from the trash");
                }
                Err(error) => return Err(self.explain("replacing", &path, error)),
            }
        }
        if !written.is_empty() {
            self.recheck_unreadable().await?;
        }
        Ok(written)
    }

    async fn needed_in_lineage(&self) -> Result<Vec<Entry>, BackupError> {
        let mut needed = Box::pin(ChainStore::new(self).needed_entries()).await?;
        let view = if needed.is_empty() { self.clone() } else { self.with_trash().await? };
        for store in view.ancestor_stores().await? {
            needed.extend(Box::pin(store.needed_entries()).await?);
        }
        Ok(needed)
    }

    /// Returns the number of entries that [`Self::take_back`] would copy.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn count_needed_in_trash(&self) -> Result<usize, BackupError> {
        Ok(Box::pin(self.needed_in_lineage()).await?.len())
    }

    /// Takes back from the trash what this chain's backups and those of its ancestors lack. Returns
    /// the paths of those objects.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn take_back(&self) -> Result<Vec<String>, BackupError> {
        let mut needed = Box::pin(self.needed_in_lineage()).await?;
        needed.retain(|_| crate::guard!(RepairTakesBack));
        Box::pin(self.copy_back(&needed)).await
    }

    /// As [`Self::take_back`], and also takes back all else that was removed at or after `since`,
    /// apart from outdated cutoffs.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn take_back_since(&self, since: Timestamp) -> Result<Vec<String>, BackupError> {
        let mut written = self.take_back_own(since).await?;
        for (ancestor, _) in self.ancestors().await? {
            written.extend(self.of_chain(ancestor).take_back_own(since).await?);
        }
        written.extend(self.take_back().await?);
        Ok(written)
    }

    async fn take_back_own(&self, since: Timestamp) -> Result<Vec<String>, BackupError> {
        let mut entries = self.trash().await?;
        entries.retain(|entry| {
            entry.found.last_modified.timestamp() >= since.as_second()
                && entry.directory != "cutoffs"
        });
        for (id, found) in self.list(DELETED).await? {
            if entries.iter().any(|entry| entry.backup_id() == Some(&id)) {
                self.remove(&found.location).await?;
            }
        }
        self.copy_back(&entries).await
    }
}

impl ChainStore {
    /// Returns the entries whose originals the directory needs, and lacks or has damaged.
    pub(super) async fn needed_entries(&self) -> Result<Vec<Entry>, BackupError> {
        let (live, entries) = (&self.repository, self.repository.trash().await?);
        if entries.is_empty() {
            return Ok(entries);
        }
        let backups = live.needed_backups(&entries).await?;
        let view = live.with_entries(&entries, backups.clone());
        let (mut named, mut pages, mut ranges) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
        // An ancestor's manifests go on naming the objects that have expired.
        let given_up = self.inherited_expiry.sequence;
        let look = |manifest: ManifestView, is_verified: bool| {
            let segments = manifest.segments().filter(|segment| segment.last > given_up);
            named.extend(segments.map(|segment| segment.object.name()));
            named.extend(manifest.certificates().iter().map(Object::name));
            pages.extend(
                manifest.pages.iter().map(|page| (page.hash, (*page, manifest.lineage.key))),
            );
            ranges.extend(is_verified.then(|| manifest.first()..=manifest.sequence));
        };
        view.visit_manifests(Paging::Lazy, look).await?;
        let listing = live.checked_listing().await?;
        for (page, key) in pages.into_values() {
            named.insert(page.hash.to_string());
            if page.last > given_up && !listing.is_page_intact(&page, key) {
                match view.page(page).await {
                    Err(error) if error.is_unreadable() => {}
                    segments => named.extend(
                        segments?.iter().filter(|it| it.last > given_up).map(|it| it.object.name()),
                    ),
                }
            }
        }
        let (expired, mut listed) = (self.expiry().await?.sequence.max(given_up), BTreeMap::new());
        ranges.push(0..=expired);
        let mut needed = Vec::new();
        for entry in entries {
            let (directory, name) = (entry.directory.as_str(), entry.name.trim_start_matches(COPY));
            let is_wanted = match directory {
                "objects" | PAGES => named.contains(name),
                INCREMENTS => IncrementName::parse(name, 0)
                    .is_some_and(|name| !covers(ranges.clone(), &(name.first..=name.last))),
                TAILS => TailName::parse(name)
                    .is_some_and(|tail| tail.records.last.max(tail.records.first) > expired),
                "cutoffs" => self.is_newest_cutoff(&entry, expired).await?,
                _ => entry.backup_id().is_some_and(|id| backups.contains(id)),
            };
            if !is_wanted {
                continue;
            }
            let size = match Object::parse_name(name).filter(|_| directory == "objects") {
                Some(object) if listing.unrecorded(&object).is_none() => None,
                Some(object) => listing.current(&object).await?.map(|found| found.size),
                None => {
                    if !listed.contains_key(directory) {
                        listed.insert(
                            directory.to_owned(),
                            BTreeMap::from_iter(live.list(directory).await?),
                        );
                    }
                    listed[directory].get(&entry.name).map(|found| found.size)
                }
            };
            if size < Some(entry.found.size) {
                needed.push(entry);
            }
        }
        Ok(needed)
    }

    /// Whether an entry is a cutoff that is neither withdrawn nor replaced by a later one.
    async fn is_newest_cutoff(&self, entry: &Entry, expired: u64) -> Result<bool, BackupError> {
        let (repository, name) = (&self.repository, entry.name.trim_start_matches(COPY));
        let Some((_, object)) = parse_revision(name).filter(|(sequence, _)| *sequence > expired)
        else {
            return Ok(false);
        };
        let cutoff: Option<cretoai_control::archiver::Cutoff> =
            match repository.get_at(entry.found.location.clone(), &object).await {
                Err(error) if error.is_outage() => return Err(error),
                read => read.ok().and_then(|content| serde_json::from_slice(&content).ok()),
            };
        let Some(cutoff) = cutoff else { return Ok(false) };
        let current = repository.cutoff(&cutoff.cluster).await?;
        Ok(current.is_none_or(|current| current.sequence < cutoff.sequence)
            && !repository.is_withdrawn(&cutoff).await?)
    }
}
