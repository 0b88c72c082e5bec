//! Finds the backups in the trash whose removal was a mistake.

use super::{Backups, Paging};
use crate::{
    BackupError,
    cache::Cache,
    dir::{ChainDir, Entry},
    format::Directory,
    stores::{CatalogEntry, CutoffStore},
};
use cretoai_archive_rules::ranges::covers;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// Compares the backups in the trash with those outside it.
#[derive(Clone, Copy)]
pub(crate) struct RemovedBackups<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) backups: Backups<'a>,
    pub(crate) cutoffs: CutoffStore<'a>,
    /// The first sequence of each manifest in the trash that was read.
    pub(crate) first_sequences: &'a Cache<Path, u64>,
}

impl<'a> RemovedBackups<'a> {
    /// Returns the IDs of the backups in the trash that are held or still marked as verified, or
    /// that name records which no other backup of their cluster names.
    pub(crate) async fn needed(self, entries: &[Entry]) -> Result<BTreeSet<String>, BackupError> {
        let mut ids =
            BTreeSet::from_iter(entries.iter().filter_map(Entry::backup_id).map(str::to_owned));
        if ids.is_empty() {
            return Ok(ids);
        }

        // A backup of which either copy is outside the trash still exists.
        let catalog = self.backups.manifests.catalog().await?;
        for (name, _) in self.dir.list(Directory::Backups).await? {
            ids.remove(name.trim_end_matches(".json"));
        }
        for entry in &catalog {
            ids.remove(&entry.id);
        }
        if ids.is_empty() {
            return Ok(ids);
        }

        // A backup that was deleted on purpose stays gone, unless it is held.
        let held = self.backups.markers.held().await?;
        let deleted = &self.dir.names(Directory::Deleted).await? - &held;
        let ids = &ids - &deleted;
        let verified = self.dir.names(Directory::Verified).await?;
        let mut needed = &(&held | &verified) & &ids;

        let mut owners = BTreeMap::<String, Vec<CatalogEntry>>::new();
        for entry in entries.iter().filter(|entry| entry.directory == Directory::Catalog) {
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
        self,
        removed: &[CatalogEntry],
        mut live: Vec<&CatalogEntry>,
    ) -> Result<Vec<String>, BackupError> {
        let mut needed = Vec::new();
        let mut shortest = None;
        for entry in removed {
            if shortest.is_none() {
                shortest = self.backups.manifests.summary_at(entry).await?;
            }
        }
        let Some(shortest) = shortest else { return Ok(needed) };

        // The expired records need no backup, so they count as covered.
        let cutoff = self.cutoffs.newest(&shortest.cluster).await?;
        let expired = cutoff.map_or(0, |cutoff| cutoff.sequence);
        let mut covered = Vec::from_iter(Some(0..=expired));
        for entry in removed.iter().rev() {
            let records = shortest.first..=entry.sequence;
            while !covers(covered.clone(), &records)
                && let Some(next) = live.pop()
            {
                match self.backups.view_with(&next.id, Paging::Lazy).await {
                    Ok(manifest) => covered.push(manifest.first()..=manifest.sequence),
                    Err(error) if error.is_unreadable() => {}
                    Err(error) => return Err(error),
                }
            }
            if covers(covered.clone(), &records) {
                break;
            }

            // The start is cached, because the archiver repeats this while the ledger has a hole.
            let cache = self.first_sequences;
            let mut first = None;
            if cache.get(&entry.path).is_none() {
                let summary = self.backups.manifests.summary_at(entry).await?;
                first = summary
                    .filter(|summary| self.dir.keys().decrypts(summary.key))
                    .map(|summary| summary.first);
                first.inspect(|first| {
                    cache.insert(entry.path.clone(), *first, entry.path.as_ref().len())
                });
            }

            if let Some(first) = first.or_else(|| cache.get(&entry.path))
                && !covers(covered.clone(), &(first..=entry.sequence))
            {
                covered.push(first..=entry.sequence);
                needed.push(entry.id.clone());
            }
        }
        Ok(needed)
    }
}
