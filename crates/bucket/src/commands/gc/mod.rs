//! The garbage collector: moves the objects that no backup needs to the trash.
//!
//! An object with records goes only if those have expired, or verified backups have them. That also
//! holds for an orphan, which no manifest names. It is usually the short last segment of a replaced
//! backup, but after the loss of a manifest it may be the only copy of its records. The rules for
//! orphans are in [`cretoai_archive_rules::orphans`].

mod references;

use crate::{
    BackupError,
    dir::age,
    format::{
        COPY, Directory,
        content::Content,
        manifest::{Object, owner},
        view::ManifestView,
    },
    inventory::has_accepted_loss,
    listing::{CheckedListing, Listed, Paging},
    repository::Repository,
    stores::Stored,
};
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_archive_rules::{
    orphans::{self, Orphan, Verdict},
    ranges::{covers, overlap},
};
use cretoai_types::{Snapshot, decode};
use jiff::Timestamp;
use object_store::path::Path;
use references::References;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// Starts the warning about an object that may be the last copy of its records.
pub const LAST_COPY_WARNING: &str = "kept objects that no manifest names";

/// Starts the warning about an object that cannot be read, and therefore not be moved.
pub(crate) const NOT_MOVED: &str =
    "kept an unreadable object, which `cretoai-backup discard PATH --unchecked` gives up";

/// The time for which an object that nothing names may belong to an unfinished backup.
const MIN_OBJECT_AGE_SECONDS: i64 = 24 * 3600;

/// The reason why orphans were kept.
pub(crate) enum Kept {
    /// One may be the last copy of its records, so all stay. The string is the warning.
    LastCopy(String),
    /// No backup is known to replace the one with this name.
    Unreplaced(String),
}

/// One run of the collector.
pub(crate) struct Collector<'a> {
    repository: &'a Repository,
    references: References,
    /// The copies that a listing does not show to be intact.
    unusable: BTreeSet<String>,
    /// The objects that were named only by backups which this run has removed.
    released: BTreeSet<String>,
    /// The number of removed objects.
    pub(crate) removed: usize,
    /// The reason why the first object could not be moved.
    pub(crate) not_moved: Option<BackupError>,
}

/// Returns the objects that no readable manifest names, and all backups.
pub(crate) async fn unnamed_objects(
    repository: &Repository,
) -> Result<(Vec<Object>, Vec<Listed>), BackupError> {
    let mut collector = Collector::new(repository);
    let retain = |manifest, _| collector.retain(&manifest, false);
    let backups = repository.backups().visit(Paging::Sparse, retain).await?;

    let listing = repository.objects().checked_listing().await?;
    Ok((collector.unreferenced(&listing, |_| true).await?, backups))
}

/// Removes objects whose records are before a stored cutoff, and returns their number.
pub(crate) async fn remove_expired(
    repository: &Repository,
    paths: &[Path],
) -> Result<usize, BackupError> {
    let mut collector = Collector::new(repository);
    for path in paths {
        collector.note_removal(repository.dir().remove(path).await, 1)?;
    }
    Ok(collector.removed)
}

impl<'a> Collector<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        Self {
            repository,
            references: References::default(),
            unusable: BTreeSet::new(),
            released: BTreeSet::new(),
            removed: 0,
            not_moved: None,
        }
    }

    /// Returns the age in seconds up to which an unreferenced object stays. An order to empty the
    /// trash now requires that all backups are stopped, so no object has to wait then.
    fn min_age(&self) -> i64 {
        if self.repository.dir().is_emptying_now() { i64::MIN } else { MIN_OBJECT_AGE_SECONDS }
    }

    /// Keeps the objects of a backup.
    pub(crate) fn retain(&mut self, manifest: &ManifestView, is_verified: bool) {
        self.references.retain(manifest);
        if is_verified {
            self.add_copies(manifest);
        }
    }

    /// Lets the intact objects of a backup stand in for orphans.
    pub(crate) fn add_copies(&mut self, manifest: &ManifestView) {
        self.references.add_copies(manifest);
    }

    fn count(&self, object: &Object) -> Option<u32> {
        self.references.count(object)
    }

    /// Returns true if a retained manifest names this object or page, or the original of this copy.
    fn is_referenced(&self, name: &str) -> bool {
        Object::parse_name(name.trim_start_matches(COPY)).is_some_and(|object| {
            self.count(&object) > Some(0)
                || crate::guard!(PruneKeepsSharedPages, self.references.has_page(object.hash))
        })
    }

    /// Returns the objects that only `manifest` names. Without the key of `successor`, its records
    /// and their certificates are left out, and so become orphans.
    pub(crate) async fn replaced(
        &mut self,
        manifest: &ManifestView,
        successor: &ManifestView,
    ) -> Result<Vec<Object>, BackupError> {
        let exclusive = self.references.exclusive(self.repository, manifest).await?;

        let mut replaced = manifest.certificates();
        replaced.retain(|object| self.count(object) <= Some(1));
        if exclusive.is_empty() || self.repository.keys().decrypts(successor.lineage.key) {
            replaced.extend(exclusive.into_iter().map(|(_, object)| object));
        } else {
            replaced.retain(|object| *object != manifest.lineage);
        }
        Ok(replaced)
    }

    /// Releases the objects of a removed backup.
    pub(crate) fn release(&mut self, manifest: &ManifestView, replaced: &[Object]) {
        self.references.release(manifest);
        self.released.extend(replaced.iter().map(Object::name));
    }

    /// Returns the listed objects that `is_old` accepts and that no manifest names.
    ///
    /// An object's count is complete only once the pages with its records are loaded, so this loads
    /// those that could name a candidate.
    async fn unreferenced(
        &mut self,
        listing: &CheckedListing<'_>,
        is_old: impl Fn(Stored) -> bool,
    ) -> Result<Vec<Object>, BackupError> {
        let repository = self.repository;
        let references = &mut self.references;
        let mut objects = Vec::new();
        for page in listing.pages() {
            if references.has_page(page.hash) {
                continue;
            }
            let segments = match repository.pages().get(page).await {
                // Another run has deleted it. The next listing shows what is left of its objects.
                Err(error) if error.is_unreadable() => continue,
                segments => segments?,
            };
            let records = segments.first().map_or(0, |first| first.last)..=page.last;
            references.load(repository, |named| overlap(&named.records, &records)).await?;
            objects.extend(segments.iter().map(|segment| segment.object));
        }
        objects.retain(|object| listing.listed(object).is_some_and(&is_old));

        // The selection may include the objects of any page that is not intact.
        while references
            .load(repository, |named| !listing.is_page_intact(&named.page, named.key))
            .await?
        {}
        objects
            .extend(listing.select(|object, found| is_old(found) && self.count(object) <= Some(0)));

        objects.retain(|object| self.count(object) <= Some(0));
        objects.sort_by_key(|object| (object.hash, object.key));
        objects.dedup_by_key(|object| (object.hash, object.key));
        Ok(objects)
    }

    /// Returns the objects that no backup needs, and why others are kept. `verified` are the
    /// backups that stay.
    pub(crate) async fn garbage(
        &mut self,
        verified: &[&Listed],
        now: Timestamp,
    ) -> Result<(Vec<String>, Option<Kept>), BackupError> {
        let listing = self.repository.objects().checked_listing().await?;
        let min_age = self.min_age();
        let is_old = |found: Stored| now.as_second() - found.modified > min_age;
        let candidates = self.unreferenced(&listing, is_old).await?;

        let copies: Vec<_> = self.references.copies().map(|(_, object)| *object).collect();
        for object in copies {
            if listing.fault(&object).await?.is_some() {
                self.unusable.insert(object.name());
            }
        }

        let mut unused = Vec::new();
        for object in candidates {
            // The listing may be older than a backup that has replaced the object.
            let found = listing.current(&object).await?.filter(|found| is_old(*found));
            unused.extend(found.map(|found| (object, found)));
        }
        // Oldest first, because a retention policy releases them in that order.
        unused.sort_by_key(|(_, found)| found.modified);

        let orphans: Vec<_> =
            unused.iter().filter(|(object, _)| !self.released.contains(&object.name())).collect();
        let (mut unneeded, kept) = self.evaluate_orphans(verified, &orphans).await?;
        unneeded.append(&mut self.released);
        let garbage = unused.iter().filter_map(|(object, _)| unneeded.take(&object.name()));
        Ok((garbage.collect(), kept))
    }

    /// Removes the result of [`Self::garbage`], and with `metadata` also the unused pages and
    /// second copies of certificates. A backup that was published after the `known` ones may have
    /// taken some of that over, and keeps it.
    pub(crate) async fn remove_objects(
        &mut self,
        mut garbage: Vec<String>,
        known: &[Listed],
        metadata: bool,
        now: Timestamp,
    ) -> Result<(), BackupError> {
        let mut others = Vec::new();
        if metadata {
            others = [
                self.repository.dir().list(Directory::Replicas).await?,
                self.repository.dir().list(Directory::Pages).await?,
            ]
            .concat();
        }
        others
            .retain(|(name, found)| !self.is_referenced(name) && age(found, now) > self.min_age());
        others.sort_by_key(|(_, found)| found.last_modified);

        if garbage.is_empty() && others.is_empty() {
            return Ok(());
        }

        let already_checked: BTreeSet<_> =
            self.references.unloaded().map(|named| named.page.hash).collect();
        for (name, _) in self.repository.dir().list(Directory::Backups).await? {
            let id = name.strip_suffix(".json");
            if let Some(id) = id.filter(|id| known.iter().all(|old| old.id != *id)) {
                self.retain(&self.repository.backups().view(id).await?, false);
            }
        }
        self.references
            .load(self.repository, |named| !already_checked.contains(&named.page.hash))
            .await?;
        garbage.retain(|name| !self.is_referenced(name));
        others.retain(|(name, _)| !self.is_referenced(name));

        for name in garbage {
            let result = self.repository.blobs().remove(&name).await;
            self.note_removal(result, 1)?;
        }
        for (_, found) in others {
            let result = self.repository.dir().remove(&found.location).await;
            self.note_removal(result, 0)?;
        }
        Ok(())
    }

    /// Counts a removal. An object that cannot be read must not keep the others from going.
    pub(crate) fn note_removal(
        &mut self,
        result: Result<(), BackupError>,
        count: usize,
    ) -> Result<(), BackupError> {
        match result {
            Ok(()) => self.removed += count,
            Err(error) if error.is_unreadable() => {
                tracing::warn!(%error, "{NOT_MOVED}");
                self.not_moved.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns true if the manifests name copies of all these records that the key ring decrypts,
    /// and that the listing shows to be intact.
    fn lists_all(&self, records: &RangeInclusive<u64>) -> bool {
        let readable = self.references.copies().filter(|(_, object)| {
            self.repository.keys().decrypts(object.key) && !self.unusable.contains(&object.name())
        });
        let intact = self.references.unloaded().filter(|page| page.is_copy);
        let ranges = readable.map(|(range, _)| range).chain(intact.map(|page| &page.records));
        covers(ranges.cloned(), records)
    }

    /// Returns the `orphans` that may go, and why others are kept. One last copy keeps them
    /// all, because its manifest needs its other objects once it is recovered.
    async fn evaluate_orphans(
        &mut self,
        verified: &[&Listed],
        orphans: &[&(Object, Stored)],
    ) -> Result<(BTreeSet<String>, Option<Kept>), BackupError> {
        let repository = self.repository;
        let mut unneeded = BTreeSet::new();
        let mut kept = None;
        if orphans.is_empty() {
            return Ok((unneeded, kept));
        }

        let start = cutoff(repository, verified).await?.saturating_add(1);
        let ends = verified.iter().flat_map(|backup| {
            backup.manifest.iter().map(|summary| (summary.sequence, &backup.id))
        });
        let (end, published_at) = match ends.max() {
            Some((end, id)) => {
                (end, Some(repository.manifests().published_at(id).await?.as_second()))
            }
            None => (0, None),
        };

        for (object, found) in orphans {
            let name = object.name();
            let has_successor = published_at >= Some(found.modified);
            let mut sequences = None;
            let orphan = match repository.blobs().get_unsized(object).await {
                Ok(content) => {
                    sequences = records_in(&content);
                    match sequences {
                        Some((first, last)) if crate::guard!(OrphanNeedsCopy) => {
                            let records = first.max(start)..=last;
                            self.references
                                .load(repository, |page| overlap(&page.records, &records))
                                .await?;
                            Orphan::Records { is_replaced: self.lists_all(&records) }
                        }
                        None if is_certificate(&content) => Orphan::Certificates,
                        _ => Orphan::Other,
                    }
                }
                Err(error) if error.is_failing() => Orphan::Failing,
                // It may hold any earlier record, and belong to an owner whose records never
                // expire.
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                    Orphan::Lost { is_ledger_listed: self.lists_all(&(1..=end)) }
                }
                Err(error) => return Err(error),
            };

            match (orphans::judge(orphan, has_successor), sequences) {
                (Verdict::Remove, _) => _ = unneeded.insert(name),
                (Verdict::LastCopy, Some((first, last))) => {
                    tracing::warn!(object = name, first, last, "this may be the last copy");
                    let warning = last_copy_warning(repository, first, last).await?;
                    return Ok((BTreeSet::new(), Some(Kept::LastCopy(warning))));
                }
                _ => kept = Some(Kept::Unreplaced(name)),
            }
        }
        Ok((unneeded, kept))
    }
}

/// Returns the last sequence that has expired for every owner whose backups the key ring reads.
async fn cutoff(repository: &Repository, verified: &[&Listed]) -> Result<u64, BackupError> {
    // A marker without its manifest shows a lost backup, whose owner may have no cutoff.
    if !repository.backups().markers_without_manifest().await?.is_empty() {
        return Ok(0);
    }

    let mut newest = BTreeMap::new();
    for backup in verified {
        let readable =
            backup.manifest.iter().filter(|summary| repository.keys().decrypts(summary.key));
        newest.extend(readable.map(|summary| (owner(&summary.cluster), &backup.id)));
    }

    let mut sequences = Vec::new();
    for (cluster, id) in newest {
        let Some(cutoff) = repository.cutoffs().newest(cluster).await? else { return Ok(0) };
        let mut manifest = repository.backups().view(id).await?;

        // A backup that starts after an accepted loss no longer has the cutoff's chain hash.
        let between = cutoff.sequence.saturating_add(1)..manifest.first();
        let starts_after_loss = has_accepted_loss(repository, between).await?;
        if crate::guard!(CutoffCountsBeforeLoss, starts_after_loss) {
            sequences.push(cutoff.sequence);
        } else {
            sequences.push(repository.cutoffs().expired_up_to(Some(&cutoff), &mut manifest).await?);
        }
    }
    Ok(sequences.into_iter().min().unwrap_or(0))
}

/// Returns the warning about an orphan with the records `first` to `last`, and what to run.
async fn last_copy_warning(
    repository: &Repository,
    first: u64,
    last: u64,
) -> Result<String, BackupError> {
    // The marker of a lost backup keeps orphans from expiring, even after a rebuild.
    let lost = repository.backups().markers_without_manifest().await?;
    let next_step = lost.first().map_or_else(String::new, |id| format!(", then `delete {id}`"));
    Ok(format!(
        "{LAST_COPY_WARNING}: no verified backup has all of records {first} to {last}; run \
         `cretoai-backup repair`{next_step}"
    ))
}

/// Returns the first and the last sequence in an object, unless it holds something else.
fn records_in(bytes: &Bytes) -> Option<(u64, u64)> {
    Content::detect(bytes).map(|(_, first, last)| (first.sequence.0, last))
}

/// Returns true if an object holds certificates, without which no records of its backup can be
/// verified.
fn is_certificate(content: &[u8]) -> bool {
    decode::<Lineage>(content).is_ok() || decode::<Snapshot>(content).is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::format::manifest::{Manifest, Position, Segment, VERSION_2};
    use cretoai_control::archiver::{Cutoff, Loss};
    use cretoai_types::Hash;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    /// Publishes a backup of the records 21 to 30.
    async fn late_backup(repository: &Repository) -> Listed {
        let object = Object { hash: Hash::ZERO, bytes: 1, stored: 1, key: None };
        let segment =
            Segment { object, last: 30, chain_hash: Hash::ZERO, payloads: 30, blocks: false };
        let manifest = Manifest {
            version: VERSION_2,
            chain_id: Hash::ZERO,
            cluster: "prod".into(),
            node: String::new(),
            made_at: Timestamp::UNIX_EPOCH,
            sequence: 30,
            chain_hash: Hash::ZERO,
            lineage: object,
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: Some(Position { sequence: 20, chain_hash: Hash::ZERO, payloads: 20 }),
            segments: vec![segment],
        };

        let id = repository.manifests().publish(&manifest).await.unwrap();
        Listed { id, manifest: Ok(manifest.summary()), verified: true }
    }

    async fn accept(repository: &Repository, first: u64, last: u64) {
        let loss = Loss { chain_id: Hash::ZERO.to_string(), first, last, accepted_ms: 0 };
        repository.documents().write(Directory::Losses, first, &loss).await.unwrap();
    }

    #[tokio::test]
    async fn cutoff_before_a_backup_counts_only_if_an_accepted_loss_lies_between_them() {
        let repository = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let backup = late_backup(&repository).await;
        let stored = Cutoff {
            chain_id: Hash::ZERO.to_string(),
            cluster: "prod".into(),
            sequence: 10,
            chain_hash: Hash::ZERO.to_string(),
            before_ms: 1,
            max_age_seconds: 1,
        };
        repository.cutoffs().store(&stored, Vec::new()).await.unwrap();
        assert_eq!(cutoff(&repository, &[&backup]).await.unwrap(), 0);

        accept(&repository, 5, 10).await;
        accept(&repository, 21, 22).await;
        assert_eq!(cutoff(&repository, &[&backup]).await.unwrap(), 0);

        accept(&repository, 11, 20).await;
        assert_eq!(cutoff(&repository, &[&backup]).await.unwrap(), 10);
    }
}
