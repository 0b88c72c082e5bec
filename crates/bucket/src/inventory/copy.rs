//! Copies a ledger to a new destination.
//!
//! Objects keep their names and bytes. Invariant: a manifest and its marker are written after all
//! the records, so an interrupted copy shows no backup that is not there, and can be repeated.
//! What the target already has is read, because another tool may have copied it badly.

use super::{Hole, Inventory, candidates::SourceBackup, orphans::not_copied};
use crate::{
    BackupError,
    client_list::parse_revision,
    manifest::Object,
    readahead::AHEAD,
    repository::{COPY, Paging, REPLICAS, Repository, or_replica},
    tail::TAILS,
};
use bytes::Bytes;
use cretoai_archive_rules::ranges::covers;
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// Small objects that are copied at a time.
const CONCURRENCY: usize = 32;
/// Listings of the anchor logs within the time for which they must not grow.
const LISTINGS: u32 = 8;

/// The result of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Copied {
    /// The first sequence of the source.
    pub first: u64,
    /// The last sequence of its newest backup.
    pub sequence: u64,
    /// The number of objects that this run wrote.
    pub objects: usize,
    /// The ranges that the source could not supply.
    pub holes: Vec<Hole>,
    /// The held backups that were not copied, because they need another key.
    #[serde(skip)]
    pub skipped_holds: Vec<String>,
}

/// Whether unencrypted records may be copied into a destination that has a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Plaintext {
    Copied,
    Refused,
}

/// One source and one target.
struct Transfer<'a> {
    from: &'a Repository,
    to: &'a Repository,
    /// The paths that the target had at the start.
    present: BTreeSet<Path>,
    /// The backups of the source that were verified at the start.
    verified: BTreeSet<String>,
}

impl Transfer<'_> {
    fn target(&self, path: &Path) -> Path {
        let (source, target) = (self.from.shared().1, self.to.shared().1);
        target.parts().chain(path.parts().skip(source.parts().count())).collect()
    }

    /// Copies one object unless the target has it intact, and reads it back. With `content`, both
    /// sides are checked against that hash. Without, only a truncated target is overwritten.
    async fn copy(&self, path: &Path, content: Option<&Object>) -> Result<usize, BackupError> {
        let (target, mut existing) = (self.target(path), None);
        if self.present.contains(&target) {
            match self.to.read_stored(&target, content).await {
                _ if !crate::guard!(CopyReadsTarget) => return Ok(0),
                Ok(_) if content.is_some() => return Ok(0),
                Ok(stored) => existing = Some(stored),
                // Without a hash, only its content would tell whether it may be overwritten.
                Err(error) if error.is_failing() && content.is_none() => {
                    return if is_in(path, "leaves") { Err(error) } else { Ok(0) };
                }
                Err(error) if error.is_unreadable() => {
                    self.note_damage(self.to, &target, &error).await
                }
                Err(error) => return Err(error),
            }
        }
        let stored = self.read_source(path, content).await?;
        let object = self.to.shown(&target);
        match existing {
            Some(existing) if existing == stored => return Ok(0),
            Some(existing) if stored.starts_with(&existing) => {}
            Some(_) if is_in(path, "leaves") => {
                return Err(BackupError::Settings(format!(
                    "{object} belongs to another anchor log than the source's; stop the archiver, \
                     move the new destination's `anchors` directory aside, and copy again"
                )));
            }
            Some(_) => return Ok(0),
            None => {}
        }
        self.to.write_raw(&target, stored.to_vec()).await?;
        // A backup may write the same content meanwhile, under another nonce.
        let read_back = self.to.read_stored(&target, content).await;
        if let Err(error) = &read_back {
            self.note_damage(self.to, &target, error).await;
        }
        match read_back {
            Ok(copy) if content.is_some() || copy == stored => Ok(1),
            Err(error) if !error.is_lost() => Err(error),
            _ => {
                if content.is_none()
                    && let Err(error) = self.to.remove(&target).await
                {
                    warn!(%error, "a bad copy stays");
                }
                let why = "it differs from the source's".to_owned();
                Err(BackupError::Bucket { action: "reading back", object, why })
            }
        }
    }

    async fn read_source(
        &self,
        path: &Path,
        content: Option<&Object>,
    ) -> Result<Bytes, BackupError> {
        let read = self.from.read_stored(path, content).await;
        if let Err(error) = &read {
            self.note_damage(self.from, path, error).await;
        }
        let chain: Path = path.parts().take(path.parts().count().saturating_sub(2)).collect();
        let replica = chain.join(REPLICAS).join(path.filename().unwrap_or_default());
        or_replica(read, self.from.read_stored(&replica, content)).await
    }

    async fn note_damage(&self, side: &Repository, path: &Path, error: &BackupError) {
        if is_in(path, "objects") || is_in(path, "continuous") {
            side.mark_unreadable(path, error).await;
        }
    }

    /// Copies objects that the ledger can do without, or that have a second copy. Returns the
    /// number of writes, and whether all could be read.
    async fn copy_readable(
        &self,
        objects: Vec<(Path, Option<Object>)>,
    ) -> Result<(usize, bool), BackupError> {
        let (mut written, mut is_whole) = (0, true);
        for (path, content) in objects {
            match self.copy(&path, content.as_ref()).await {
                Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
                    warn!(%error, "this object is not copied");
                    is_whole = false;
                }
                count => written += count?,
            }
        }
        Ok((written, is_whole))
    }

    /// Copies a backup's certificates and manifest. It counts as verified only if all its records
    /// are among the `copied` paths. Otherwise it counts as damaged, and still names those that
    /// are.
    async fn copy_backup(
        &self,
        SourceBackup { directory: from, id }: &SourceBackup,
        copied: &BTreeSet<Path>,
    ) -> Result<usize, BackupError> {
        let manifest = from.view_with(id, Paging::Eager).await?;
        let (to, path) =
            (self.to.of_chain(manifest.chain_id), |it: &Object| from.object(&it.name()));
        let certificates = manifest.certificates().into_iter().map(|it| (path(&it), Some(it)));
        let (mut written, has_certificates) = self.copy_readable(certificates.collect()).await?;
        if crate::guard!(CopyWritesPages) {
            to.store_pages(&manifest, true).await?;
        }
        match to.manifest_bytes(id).await {
            Err(error) if error.is_unreadable() => {
                to.write_raw(&to.manifest_path(id), from.manifest_bytes(id).await?.into()).await?;
                written += 1;
            }
            read => drop(read?),
        }
        to.recheck_unreadable().await?;
        let listing = to.current_listing().await?;
        let is_whole = has_certificates
            && manifest.segments().all(|segment| copied.contains(&path(&segment.object)))
            && listing.first_fault(listing.suspects(&manifest)).await?.is_none();
        let listed = from.backups().await?.into_iter().find(|backup| backup.id == *id);
        // A merge may have replaced the backup during the copy.
        let is_verified = listed.map_or(self.verified.contains(id), |backup| backup.verified);
        let is_whole = !crate::guard!(CopyMarksOnlyWholeBackups, !is_whole);
        if is_verified && is_whole {
            to.mark_reread(id, to.now()).await?;
        } else {
            to.overwrite(&to.path_in("damaged", id), to.now().to_string().into()).await?;
            to.replicate_backup(id, &manifest).await?;
        }
        Ok(written)
    }

    /// Copies the markers of both kinds of hold. Each keeps its kind, because removing an
    /// annotation ends only its own.
    async fn copy_holds(&self, directory: &Repository) -> Result<usize, BackupError> {
        let mut written = 0;
        for kind in [cretoai_trash::HELD, cretoai_trash::ANNOTATED] {
            for (_, found) in directory.list(kind).await? {
                let target = self.target(&found.location);
                if !self.present.contains(&target) {
                    self.to.mark(&target).await?;
                    written += 1;
                }
            }
        }
        Ok(written)
    }

    /// Fails if neither copy of a tail has arrived. No inventory would miss it.
    async fn check_tails(&self, chains: &[Hash]) -> Result<(), BackupError> {
        for chain in chains {
            let (from, to) = (self.from.without_trash().of_chain(*chain), self.to.of_chain(*chain));
            let arrived = to.names(TAILS).await?;
            for (name, found) in from.list(TAILS).await? {
                if !arrived.contains(name.trim_start_matches(COPY)) {
                    let why = BackupError::Settings("it is a tail".to_owned());
                    return Err(not_copied(&found.location, &why));
                }
            }
        }
        Ok(())
    }

    async fn copy_all(
        &self,
        objects: Vec<(Path, Option<Object>)>,
        concurrency: usize,
    ) -> Result<usize, BackupError> {
        let copies = stream::iter(objects)
            .map(|(path, content)| async move { self.copy(&path, content.as_ref()).await });
        let counts: Vec<usize> = copies.buffer_unordered(concurrency).try_collect().await?;
        Ok(counts.into_iter().sum())
    }
}

impl Inventory {
    /// Whether it has a readable copy of each of these records.
    pub(super) fn supplies(&self, records: RangeInclusive<u64>) -> bool {
        let readable = self.spans.iter().filter(|span| span.fault.is_none());
        covers(readable.map(|span| span.first..=span.last), &records)
    }

    /// Returns the held backups of all chains that the key ring reads, and the IDs of the others.
    pub(super) async fn held_backups(
        &self,
    ) -> Result<(Vec<SourceBackup>, Vec<String>), BackupError> {
        let mut held = Vec::new();
        let mut skipped = Vec::new();
        for chain in &self.chains {
            for id in chain.directory.held().await? {
                match chain.directory.view_with(&id, Paging::Eager).await {
                    Ok(manifest) if chain.directory.decrypts(manifest.lineage.key) => {
                        held.push(SourceBackup { directory: chain.directory.clone(), id })
                    }
                    Ok(_) => {
                        warn!(id, "a held backup needs another key, and is not copied");
                        skipped.push(id);
                    }
                    Err(error) if error.is_lost() => warn!(%error, id, "a held backup is lost"),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok((held, skipped))
    }

    /// Copies the erasure orders. They must arrive before the records that they hide.
    pub(super) async fn copy_orders_to(&self, to: &Repository) -> Result<(), BackupError> {
        if !crate::guard!(CopyWritesOrders) {
            return Ok(());
        }
        to.copy_orders(self.repository(), &self.orders().await?.lost).await
    }
}

fn is_in(path: &Path, name: &str) -> bool {
    path.parts().rev().nth(1).is_some_and(|directory| directory.as_ref() == name)
}

async fn anchor_paths(repository: &Repository, chains: &[Hash]) -> Result<Vec<Path>, BackupError> {
    let mut paths = Vec::new();
    for chain in chains {
        paths.extend(repository.of_chain(*chain).anchor_paths().await?);
    }
    paths.sort();
    Ok(paths)
}

/// Copies the anchor logs of a ledger, once they have not grown for `settle`. Until then an
/// archiver may still be appending to them.
///
/// # Errors
/// As [`copy`].
pub async fn copy_settled_anchor_logs(
    source: &Inventory,
    to: &Repository,
    settle: Duration,
) -> Result<(), BackupError> {
    let (from, chains) = (source.repository(), source.chain_ids());
    let (mut paths, mut grown_at) = (anchor_paths(from, &chains).await?, Instant::now());
    while !paths.is_empty() && grown_at.elapsed() < settle {
        sleep(settle / LISTINGS).await;
        let listed = anchor_paths(from, &chains).await?;
        if listed != paths {
            (paths, grown_at) = (listed, Instant::now());
        }
    }
    let present = anchor_paths(to, &chains).await?.into_iter().collect();
    let objects = paths.into_iter().map(|path| (path, None)).collect();
    let transfer = Transfer { from, to, present, verified: BTreeSet::new() };
    transfer.copy_all(objects, CONCURRENCY).await.map(drop)
}

/// Copies the inventory of `from`, its newer increments, the orphans with further records, its
/// held backups and its anchor logs to `to`.
///
/// The key ring of `from` checks every object of records. Only damaged objects
/// are overwritten. Unless the source has an open hole, nodes that pruned against it then accept
/// the watermarks of `to`.
///
/// # Errors
/// A bucket failed, or an object is damaged. The same call continues the copy.
pub async fn copy(from: &Repository, to: &Repository) -> Result<Copied, BackupError> {
    Ok(copy_and_replace(from, to).await?.0)
}

/// As [`copy`]. Also returns the hole that keeps `to` from replacing `from`, if there is one. A
/// hole of the source does not count if `to` has those records already.
///
/// # Errors
/// Those of [`copy`].
pub async fn copy_and_replace(
    from: &Repository,
    to: &Repository,
) -> Result<(Copied, Option<Hole>), BackupError> {
    to.check_differs_from(from).await?;
    let (copied, source) = copy_with(from, to, Plaintext::Copied).await?;
    let open = |target: &Inventory| {
        let mut open = source.holes.iter().filter(|hole| !hole.accepted);
        open.find(|hole| !target.supplies(hole.first..=hole.last)).cloned()
    };
    let mut target = Inventory::open(to).await?;
    if source.problem().is_some() && open(&target).is_none() {
        // The copy has not read those records.
        target = Box::pin(target.replay_all()).await?;
    }
    let hole = open(&target);
    if hole.is_none() {
        target.take_over(&source).await?;
    }
    Ok((copied, hole))
}

/// Also returns the inventory of the source.
pub(super) async fn copy_with(
    from: &Repository,
    to: &Repository,
    plaintext: Plaintext,
) -> Result<(Copied, Inventory), BackupError> {
    let from = &from.with_trash().await?;
    let inventory = Inventory::open_source(from).await?.recheck().await?;
    let (head, chains) = (&inventory.head, inventory.chain_ids());
    let present = anchor_paths(to, &chains).await?.into_iter().collect();
    let mut transfer = Transfer { from, to, present, verified: from.names("verified").await? };
    for chain in &chains {
        transfer.present.extend(to.of_chain(*chain).paths().await?);
    }

    let readable = inventory.spans.iter().filter(|span| span.fault.is_none());
    let mut records: Vec<_> =
        readable.filter_map(|span| Some((span.path()?, span.object()))).collect();
    let (orphans, mut unreadable) = Box::pin(inventory.unreplaced_orphans()).await?;
    if crate::guard!(CopyTakesOrphans) {
        records.extend(orphans);
    }
    records.sort_by(|one, other| one.0.cmp(&other.0));
    records.dedup();
    let (held, skipped_holds) = inventory.held_backups().await?;
    let mut held_objects = BTreeMap::new();
    for SourceBackup { directory, id } in &held {
        let manifest = directory.view_with(id, Paging::Eager).await?;
        held_objects.extend(
            manifest.segments().map(|it| (directory.object(&it.object.name()), Some(it.object))),
        );
    }
    for (path, _) in &records {
        held_objects.remove(path);
    }
    let held_objects = Vec::from_iter(held_objects);
    // These may have expired, or have a copy on the nodes.
    let expired = head.segments().take_while(|segment| segment.last < inventory.first());
    let expired: Vec<_> =
        expired.map(|it| (from.object(&it.object.name()), Some(it.object))).collect();
    let increments = from.readable_increments().await?;
    let later = increments.iter().filter(|name| name.last > head.sequence);
    let mut others: Vec<_> =
        later.map(|name| (from.increment_path(&name.to_string()), Some(name.object))).collect();
    let exposes = |(path, object): &(Path, Option<Object>)| {
        object.is_some_and(|object| object.key.is_none())
            && !transfer.present.contains(&transfer.target(path))
    };
    if plaintext == Plaintext::Refused
        && to.key_id().is_some()
        && records.iter().chain(&expired).chain(&held_objects).chain(&others).any(exposes)
    {
        return Err(BackupError::Settings(
            "it is not encrypted; run `cretoai-backup copy` if this destination may hold \
             unencrypted records until they are merged"
                .to_owned(),
        ));
    }
    inventory.copy_orders_to(to).await?;
    let mut copied: BTreeSet<Path> = records.iter().map(|(path, _)| path.clone()).collect();
    records.retain(|_| crate::guard!(CopyWritesRecords));
    let mut objects = transfer.copy_all(records, AHEAD).await?;
    let (written, is_whole) = transfer.copy_readable(expired.clone()).await?;
    copied.extend(expired.into_iter().filter(|_| is_whole).map(|(path, _)| path));
    for object in held_objects {
        let (written, is_whole) = transfer.copy_readable(vec![object.clone()]).await?;
        objects += written;
        let (path, content) = object;
        if is_whole {
            copied.insert(path);
        } else if inventory.spans.iter().all(|span| span.path().as_ref() != Some(&path)) {
            // An object that the source has lost is not left behind.
            match from.read_stored(&path, content.as_ref()).await {
                Err(BackupError::Missing(_)) => {}
                Err(error) => unreadable = Some(not_copied(&path, &error)),
                Ok(_) => {
                    objects += transfer.copy(&path, content.as_ref()).await?;
                    copied.insert(path);
                }
            }
        }
    }

    others.extend(inventory.metadata_paths().await?.into_iter().map(|path| {
        let name = path.filename().unwrap_or_default().trim_start_matches(COPY);
        let content = parse_revision(name).map(|(_, object)| object);
        let content = content.or_else(|| Some(crate::tail::TailName::parse(name)?.object));
        (path, content.filter(|object| from.decrypts(object.key)))
    }));
    let (other_objects, has_all_others) = transfer.copy_readable(others).await?;
    objects += written + other_objects;
    // No inventory would miss the client list, and one that keeps failing may be intact.
    if !has_all_others
        && let Err(error) = from.client_list().await
        && error.is_failing()
    {
        return Err(error);
    }
    let anchors = anchor_paths(from, &chains).await?.into_iter().map(|path| (path, None));
    objects += transfer.copy_all(anchors.collect(), CONCURRENCY).await?;
    // A hold precedes its backup, so that pruning never sees that without it.
    for chain in &inventory.chains {
        objects += transfer.copy_holds(&chain.directory).await?;
    }
    let mut backups = inventory.backups();
    let others =
        Vec::from_iter(held.into_iter().filter(|held| backups.iter().all(|it| it.id != held.id)));
    backups.splice(..0, others);
    for backup in backups {
        objects += Box::pin(transfer.copy_backup(&backup, &copied)).await?;
    }
    unreadable.map_or(Ok(()), Err)?;
    if !has_all_others {
        transfer.check_tails(&chains).await?;
    }
    let (first, sequence, holes) = (inventory.first(), inventory.last(), inventory.holes.clone());
    Ok((Copied { first, sequence, objects, holes, skipped_holds }, inventory))
}
