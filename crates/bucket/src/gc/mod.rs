//! The garbage collector: the only module that deletes objects with records.
//!
//! Invariant: such an object goes only if its records have expired, or are in objects of
//! backups that this run has read back. That also holds for an orphan, which no manifest names. It
//! is usually the short last segment of a replaced backup, but after the loss of a manifest it may
//! be the only copy of its records. Each such delete takes a [`Permit`], whose rules are in
//! [`cretoai_archive_rules::evidence`].

mod references;

use crate::{
    BackupError,
    content::Content,
    increment::IncrementName,
    manifest::{Object, owner},
    repository::{COPY, CheckedListing, Listed, PAGES, REPLICAS, Repository, Stored, age},
    view::ManifestView,
};
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_archive_rules::{
    evidence::{self, Orphan, Permit, Read, Verdict},
    map::{Extent, Step, Walk},
    ranges::{covers, overlap},
};
use cretoai_types::{Snapshot, decode};
use jiff::Timestamp;
use object_store::path::Path;
use references::References;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};
use tokio::time::Instant;

/// Starts the warning about an object that may be the last copy of its records.
pub const LAST_COPY_WARNING: &str = "kept objects that no manifest names";

/// The time for which an object that nothing names may belong to an unfinished backup.
const MIN_OBJECT_AGE_SECONDS: i64 = 24 * 3600;

/// The reason why orphans were kept.
pub(crate) enum Kept {
    /// One may be the last copy of its records, so all stay. This describes it.
    LastCopy(String),
    /// No backup is known to replace the one with this name.
    Unreplaced(String),
}

/// The names of objects that can be deleted, each with its permit.
pub(crate) type Garbage = Vec<(String, Permit)>;

/// The objects that only one backup names. Those that another one is known to replace have a
/// permit.
pub(crate) type Replaced = Vec<(Object, Option<Permit>)>;

/// One run of the collector.
pub(crate) struct Collector<'a> {
    repository: &'a Repository,
    references: References,
    /// The copies that a listing does not show to be intact.
    unusable: BTreeSet<String>,
    /// The objects that this run has read intact, each with the time since `started`.
    confirmed: BTreeMap<String, Duration>,
    /// The permits for the objects of the backups that this run has removed.
    released: BTreeMap<String, Permit>,
    started: Instant,
    /// The number of deleted objects.
    pub(crate) removed: usize,
}

impl<'a> Collector<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        let (references, unusable) = (References::default(), BTreeSet::new());
        let (confirmed, released, started) = (BTreeMap::new(), BTreeMap::new(), Instant::now());
        Self { repository, references, unusable, confirmed, released, started, removed: 0 }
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

    fn is_referenced(&self, name: &str) -> bool {
        Object::parse_name(name.trim_start_matches(COPY)).is_some_and(|object| {
            self.count(&object) > Some(0)
                || crate::guard!(PruneKeepsSharedPages, self.references.has_page(object.hash))
        })
    }

    /// Reads an object, unless this run has recently done so. Returns the time of the read.
    async fn read_back(&mut self, object: &Object) -> Result<Duration, BackupError> {
        let (name, now) = (object.name(), self.started.elapsed());
        if let Some(at) = self.confirmed.get(&name).filter(|at| evidence::is_recent(**at, now)) {
            return Ok(*at);
        }
        if crate::guard!(PruneReadsBack) {
            self.repository.get(object).await?;
        }
        self.confirmed.insert(name, now);
        Ok(now)
    }

    /// Reads back the objects in which `successor` has these records, and returns the permit to
    /// delete another copy. The caller has checked that any before `successor` have expired.
    async fn read_back_in(
        &mut self,
        successor: &ManifestView,
        records: RangeInclusive<u64>,
    ) -> Result<Option<Permit>, BackupError> {
        let records = successor.first().max(*records.start())..=*records.end();
        let (mut next, mut reads) = (*records.start(), Vec::new());
        while next <= *records.end()
            && let Some(segment) = self.repository.segment_at(successor, next).await?
        {
            let at = self.read_back(&segment.object).await?;
            reads.push(Read { records: next..=segment.last, at });
            let Some(after) = segment.last.max(next).checked_add(1) else { break };
            next = after;
        }
        Ok(Permit::for_replaced(&records, &reads, self.started.elapsed()))
    }

    /// Reads back what `successor` has in the place of the objects that only `manifest` names.
    /// Those for which the key ring cannot do that get no permit.
    pub(crate) async fn check_replaced(
        &mut self,
        manifest: &ManifestView,
        successor: &ManifestView,
    ) -> Result<Replaced, BackupError> {
        let mut replaced = Replaced::new();
        for (records, object) in self.references.exclusive(self.repository, manifest).await? {
            match self.read_back_in(successor, records).await {
                Err(BackupError::Key { .. }) => replaced.push((object, None)),
                permit => replaced.push((object, permit?)),
            }
        }
        // The records that stay can be verified only with the backup's certificates.
        let keeps_records = replaced.iter().any(|(_, permit)| permit.is_none());
        for object in manifest.certificates() {
            if self.count(&object) <= Some(1) {
                let is_needed = keeps_records && object == manifest.lineage;
                replaced.push((
                    object,
                    (!is_needed).then(|| Permit::for_unneeded(self.started.elapsed())),
                ));
            }
        }
        Ok(replaced)
    }

    /// Releases the objects of a removed backup. Those without a permit become orphans.
    pub(crate) fn release(&mut self, manifest: &ManifestView, replaced: Replaced) {
        self.references.release(manifest);
        for (object, permit) in replaced {
            self.released.extend(permit.map(|permit| (object.name(), permit)));
        }
    }

    /// Deletes an increment whose records are in `successor`.
    pub(crate) async fn remove_increment(
        &mut self,
        name: &IncrementName,
        successor: &ManifestView,
    ) -> Result<(), BackupError> {
        if self.read_back_in(successor, name.first..=name.last).await?.is_some() {
            self.repository.remove(&self.repository.increment_path(&name.to_string())).await?;
            self.removed += 1;
        }
        Ok(())
    }

    /// Returns the listed objects that `is_old` accepts and that no manifest names.
    async fn unreferenced(
        &mut self,
        listing: &CheckedListing<'_>,
        is_old: impl Fn(Stored) -> bool,
    ) -> Result<Vec<Object>, BackupError> {
        let (repository, references, mut objects) =
            (self.repository, &mut self.references, Vec::new());
        for page in listing.pages() {
            if references.has_page(page.hash) {
                continue;
            }
            let segments = match repository.page(page).await {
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
    ) -> Result<(Garbage, Option<Kept>), BackupError> {
        let listing = self.repository.checked_listing().await?;
        let is_old = |found: Stored| now.as_second() - found.modified > MIN_OBJECT_AGE_SECONDS;
        let candidates = self.unreferenced(&listing, is_old).await?;
        let copies: Vec<_> = self.references.copies().map(|(_, object)| *object).collect();
        for object in copies {
            if listing.fault(&object).await?.is_some() {
                self.unusable.insert(object.name());
            }
        }
        let mut unused = Vec::new();
        for object in candidates {
            // A backup that takes an object over writes it again.
            let found = listing.current(&object).await?.filter(|found| is_old(*found));
            unused.extend(found.map(|found| (object, found)));
        }
        // Oldest first, because a retention policy releases them in that order.
        unused.sort_by_key(|(_, found)| found.modified);
        let orphans: Vec<_> = unused
            .iter()
            .filter(|(object, _)| !self.released.contains_key(&object.name()))
            .collect();
        let (mut permits, kept) = self.judge(verified, &orphans).await?;
        permits.append(&mut self.released);
        let garbage = unused.iter().filter_map(|(object, _)| permits.remove_entry(&object.name()));
        Ok((garbage.collect(), kept))
    }

    /// Deletes the result of [`Self::garbage`], and with `metadata` also the unused pages and
    /// second copies of certificates. A backup that was published after the `known` ones may have
    /// taken some of that over, and keeps it.
    pub(crate) async fn remove_objects(
        &mut self,
        mut garbage: Garbage,
        known: &[Listed],
        metadata: bool,
        now: Timestamp,
    ) -> Result<(), BackupError> {
        let (mut others, permit) = (Vec::new(), Permit::for_unneeded(self.started.elapsed()));
        if metadata {
            others = [self.repository.list(REPLICAS).await?, self.repository.list(PAGES).await?]
                .concat();
        }
        others.retain(|(name, found)| {
            !self.is_referenced(name) && age(found, now) > MIN_OBJECT_AGE_SECONDS
        });
        others.sort_by_key(|(_, found)| found.last_modified);
        if garbage.is_empty() && others.is_empty() {
            return Ok(());
        }
        let judged: BTreeSet<_> = self.references.unloaded().map(|named| named.page.hash).collect();
        for (name, _) in self.repository.list("backups").await? {
            let new = name.strip_suffix(".json").filter(|id| known.iter().all(|old| old.id != *id));
            if let Some(id) = new {
                self.retain(&self.repository.view(id).await?, false);
            }
        }
        self.references.load(self.repository, |named| !judged.contains(&named.page.hash)).await?;
        garbage.retain(|(name, _)| !self.is_referenced(name));
        others.retain(|(name, _)| !self.is_referenced(name));
        for (name, permit) in garbage {
            if permit.is_valid(self.started.elapsed()) {
                self.repository.remove_object(&name).await?;
                self.removed += 1;
            }
        }
        for (_, found) in others {
            if permit.is_valid(self.started.elapsed()) {
                self.repository.remove(&found.location).await?;
            }
        }
        Ok(())
    }

    /// Reads back the other objects that the map chooses for these records, up to the first gap.
    async fn read_copies(
        &mut self,
        records: RangeInclusive<u64>,
    ) -> Result<Vec<Read>, BackupError> {
        self.references.load(self.repository, |page| overlap(&page.records, &records)).await?;
        let usable = self.references.copies().filter(|(range, object)| {
            overlap(range, &records) && !self.unusable.contains(&object.name())
        });
        let copies = usable.map(|(range, object)| Extent::object(*object, range, 1)).collect();
        let (mut walk, mut reads) = (Walk::over(&records, copies), Vec::new());
        while let Some(Step::Supply(Extent { place: object, first, last, .. })) = walk.step() {
            match self.read_back(&object).await {
                Ok(at) => reads.push(Read { records: first..=last, at }),
                Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                    walk.reject();
                }
                Err(error) => return Err(error),
            }
        }
        Ok(reads)
    }

    /// Whether objects that the key ring decrypts hold all records up to `end`, by their manifests.
    fn lists_all_up_to(&self, end: u64) -> bool {
        let readable = self.references.copies().filter(|(_, object)| {
            self.repository.decrypts(object.key) && !self.unusable.contains(&object.name())
        });
        let intact = self.references.unloaded().filter(|page| page.is_copy);
        let ranges = readable.map(|(range, _)| range).chain(intact.map(|page| &page.records));
        covers(ranges.cloned(), &(1..=end))
    }

    /// Returns the `orphans` that may be deleted, and why others are kept. One last copy keeps them
    /// all, because its manifest needs its other objects once it is recovered.
    async fn judge(
        &mut self,
        verified: &[&Listed],
        orphans: &[&(Object, Stored)],
    ) -> Result<(BTreeMap<String, Permit>, Option<Kept>), BackupError> {
        let (repository, mut permits, mut kept) = (self.repository, BTreeMap::new(), None);
        if orphans.is_empty() {
            return Ok((permits, kept));
        }
        let start = cutoff(repository, verified).await?.saturating_add(1);
        let ends = verified.iter().flat_map(|backup| {
            backup.manifest.iter().map(|summary| (summary.sequence, &backup.id))
        });
        let (end, published_at) = match ends.max() {
            Some((end, id)) => (end, Some(repository.published_at(id).await?.as_second())),
            None => (0, None),
        };
        for (object, found) in orphans {
            let name = object.name();
            let has_successor = published_at >= Some(found.modified);
            let (mut held, reads) = (None, &mut Vec::new());
            let orphan = match repository.get_unsized(object).await {
                Ok(content) => {
                    held = records_in(&content);
                    match held {
                        Some((first, last)) if crate::guard!(OrphanNeedsCopy) => {
                            let records = first.max(start)..=last;
                            *reads = self.read_copies(records.clone()).await?;
                            Orphan::Records { records, reads }
                        }
                        None if is_certificate(&content) => Orphan::Certificates,
                        _ => Orphan::Other,
                    }
                }
                Err(error) if error.is_failing() => Orphan::Failing,
                // It may hold any earlier record, and belong to an owner whose records never
                // expire. Reading the whole ledger back for each such object would cost too much.
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                    Orphan::Lost { is_ledger_listed: self.lists_all_up_to(end) }
                }
                Err(error) => return Err(error),
            };
            match (evidence::judge(&orphan, has_successor, self.started.elapsed()), held) {
                (Verdict::Delete(permit), _) => _ = permits.insert(name, permit),
                (Verdict::LastCopy, Some((first, last))) => {
                    tracing::warn!(object = name, first, last, "this may be the last copy");
                    let warning = last_copy_warning(repository, first, last).await?;
                    return Ok((BTreeMap::new(), Some(Kept::LastCopy(warning))));
                }
                _ => kept = Some(Kept::Unreplaced(name)),
            }
        }
        Ok((permits, kept))
    }
}

async fn last_copy_warning(
    repository: &Repository,
    first: u64,
    last: u64,
) -> Result<String, BackupError> {
    // The marker of a lost backup keeps orphans from expiring, even after a rebuild.
    let lost = repository.markers_without_manifest().await?;
    let then = lost.first().map_or_else(String::new, |id| format!(", then `delete {id}`"));
    Ok(format!(
        "{LAST_COPY_WARNING}: no verified backup has all of records {first} to {last}; run \
         `cretoai-backup repair`{then}"
    ))
}

/// Deletes objects whose records are before a stored cutoff, until the permit expires. Returns
/// their number.
pub(crate) async fn remove_expired(
    repository: &Repository,
    paths: &[Path],
    permit: Permit,
) -> Result<usize, BackupError> {
    let mut removed = 0;
    for path in paths.iter().take_while(|_| permit.is_valid(repository.uptime())) {
        repository.remove(path).await?;
        removed += 1;
    }
    Ok(removed)
}

/// Returns the last sequence that has expired for every owner whose backups the key ring reads.
async fn cutoff(repository: &Repository, verified: &[&Listed]) -> Result<u64, BackupError> {
    // A marker without its manifest shows a lost backup, whose owner may have no cutoff.
    if !repository.markers_without_manifest().await?.is_empty() {
        return Ok(0);
    }
    let mut newest = BTreeMap::new();
    for backup in verified {
        let readable = backup.manifest.iter().filter(|summary| repository.decrypts(summary.key));
        newest.extend(readable.map(|summary| (owner(&summary.cluster), &backup.id)));
    }
    let mut sequences = Vec::new();
    for (cluster, id) in newest {
        let Some(cutoff) = repository.cutoff(cluster).await? else { return Ok(0) };
        let mut manifest = repository.view(id).await?;
        sequences.push(repository.expired_up_to(Some(&cutoff), &mut manifest).await?);
    }
    Ok(sequences.into_iter().min().unwrap_or(0))
}

/// Returns the first and the last sequence in an object, unless it holds something else.
fn records_in(bytes: &Bytes) -> Option<(u64, u64)> {
    Content::detect(bytes).map(|(_, first, last)| (first.sequence.0, last))
}

/// Whether an object holds certificates, without which no records of its backup can be verified.
fn is_certificate(content: &[u8]) -> bool {
    decode::<Lineage>(content).is_ok() || decode::<Snapshot>(content).is_ok()
}
