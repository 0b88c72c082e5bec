//! Copies a ledger to a new destination.
//!
//! Invariant: a manifest and its marker are written after all the records, so an interrupted copy
//! shows no backup that is not there, and can be repeated.

mod receive;
mod transfer;
mod unencrypted;

pub use receive::receive_history;

use crate::{
    BackupError,
    commands::{
        copy::receive::take_over,
        repair::orphans::{not_copied, unreplaced_orphans},
    },
    format::{COPY, Directory, document::parse_document_name},
    inventory::{Hole, Inventory, candidates::SourceBackup},
    listing::Paging,
    readahead::AHEAD,
    repository::Repository,
};
use cretoai_types::Hash;
use object_store::path::Path;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::warn;
use transfer::Transfer;

/// The number of small objects that are copied at a time.
const CONCURRENCY: usize = 32;
/// How often the anchor logs are listed within the time for which they must not grow.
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

/// Runs [`copy`], and lets `to` replace `from` if it then has all the records. Otherwise it also
/// returns the hole that prevents that. A hole of the source does not count if `to` has those
/// records already.
///
/// # Errors
/// Those of [`copy`].
pub async fn copy_and_replace(
    from: &Repository,
    to: &Repository,
) -> Result<(Copied, Option<Hole>), BackupError> {
    to.identity().check_differs_from(from.identity()).await?;
    from.indexes().forget_listings();
    let (copied, source) = copy_with(from, to).await?;

    let unfilled_hole = |target: &Inventory| {
        let mut open = source.holes.iter().filter(|hole| !hole.accepted);
        open.find(|hole| !target.supplies(hole.first..=hole.last)).cloned()
    };
    let mut target = Inventory::open(to).await?;
    if source.problem().is_some() && unfilled_hole(&target).is_none() {
        // The copy has not read those records.
        target = Box::pin(target.replay_all()).await?;
    }

    let hole = unfilled_hole(&target);
    if hole.is_none() {
        take_over(&target, &source).await?;
    }
    Ok((copied, hole))
}

/// Copies the anchor logs of a ledger, once they have not grown for `settle`. Until then an
/// archiver may still be appending to them.
///
/// # Errors
/// Those of [`copy`].
pub async fn copy_settled_anchor_logs(
    source: &Inventory,
    to: &Repository,
    settle: Duration,
) -> Result<(), BackupError> {
    let from = source.repository();
    let chains = source.chain_ids();

    let mut paths = anchor_paths(from, &chains).await?;
    let mut grown_at = Instant::now();
    while !paths.is_empty() && grown_at.elapsed() < settle {
        sleep(settle / LISTINGS).await;
        let listed = anchor_paths(from, &chains).await?;
        if listed != paths {
            paths = listed;
            grown_at = Instant::now();
        }
    }

    let present = anchor_paths(to, &chains).await?.into_iter().collect();
    let objects = paths.into_iter().map(|path| (path, None)).collect();
    let transfer = Transfer::new(from, to, present, BTreeSet::new());
    transfer.copy_all(objects, CONCURRENCY).await.map(drop)
}

/// Copies the ledger, and also returns the inventory of the source.
///
/// The order matters: erasure orders arrive before the records that they hide, and manifests last.
/// An unreadable object that may be a last copy fails the call only after the rest is copied.
pub(crate) async fn copy_with(
    from: &Repository,
    to: &Repository,
) -> Result<(Copied, Inventory), BackupError> {
    let (view, inventory) = Box::pin(unencrypted::open_source(from)).await?;
    let from = &view;
    let inventory = inventory.recheck().await?;
    let head = &inventory.head;
    let chains = inventory.chain_ids();
    let mut present = BTreeSet::from_iter(anchor_paths(to, &chains).await?);
    let verified = from.dir().names(Directory::Verified).await?;
    for chain in &chains {
        present.extend(to.of_chain(*chain).dir().paths().await?);
    }
    let transfer = Transfer::new(from, to, present, verified);

    let readable = inventory.spans.iter().filter(|span| span.fault.is_none());
    let mut records: Vec<_> =
        readable.filter_map(|span| Some((span.path()?, span.object()))).collect();
    let (orphans, mut unreadable) = Box::pin(unreplaced_orphans(&inventory)).await?;
    if crate::guard!(CopyTakesOrphans) {
        records.extend(orphans);
    }
    records.sort_by(|one, other| one.0.cmp(&other.0));
    records.dedup();

    let (held, skipped_holds) = held_backups(&inventory).await?;
    let mut held_objects = BTreeMap::new();
    for SourceBackup { directory, id } in &held {
        let manifest = directory.backups().view_with(id, Paging::Eager).await?;
        held_objects.extend(
            manifest.segments().map(|segment| {
                (directory.blobs().path(&segment.object.name()), Some(segment.object))
            }),
        );
    }
    for (path, _) in &records {
        held_objects.remove(path);
    }
    let held_objects = Vec::from_iter(held_objects);

    // These may have expired, or have a copy on the nodes.
    let expired = head.segments().take_while(|segment| segment.last < inventory.first());
    let expired: Vec<_> = expired
        .map(|segment| (from.blobs().path(&segment.object.name()), Some(segment.object)))
        .collect();
    let increments = from.increments().list_readable().await?;
    let later = increments.iter().filter(|name| name.last > head.sequence);
    let mut others: Vec<_> =
        later.map(|name| (from.increments().path(&name.to_string()), Some(name.object))).collect();

    copy_orders_to(&inventory, to).await?;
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
            match from.blobs().read_stored(&path, content.as_ref()).await {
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
        let content = parse_document_name(name).map(|(_, object)| object);
        let content = content.or_else(|| Some(crate::format::tail::TailName::parse(name)?.object));
        (path, content.filter(|object| from.keys().decrypts(object.key)))
    }));
    let (other_objects, has_all_others) = transfer.copy_readable(others).await?;
    objects += written + other_objects;
    // No inventory would miss the client list, and one that keeps failing may be intact.
    if !has_all_others
        && let Err(error) = from.documents().client_list().await
        && error.is_failing()
    {
        return Err(error);
    }
    Box::pin(unencrypted::encrypt_cutoffs(&inventory, to)).await?;

    let anchors = anchor_paths(from, &chains).await?.into_iter().map(|path| (path, None));
    objects += transfer.copy_all(anchors.collect(), CONCURRENCY).await?;

    let mut backups = inventory.backups();
    let others = Vec::from_iter(
        held.into_iter().filter(|held| backups.iter().all(|backup| backup.id != held.id)),
    );
    backups.splice(..0, others);
    let mut prepared = Vec::new();
    for backup in backups {
        prepared.push(Box::pin(transfer.prepare_backup(backup)).await?);
    }

    // A hold precedes its backup, so that pruning never sees that without it.
    for chain in &inventory.chains {
        objects += transfer.copy_holds(&chain.directory, &prepared).await?;
    }
    for backup in &prepared {
        objects += Box::pin(transfer.copy_backup(backup, &copied)).await?;
    }

    unreadable.map_or(Ok(()), Err)?;
    if !has_all_others {
        transfer.check_tails(&chains).await?;
    }

    let first = inventory.first();
    let sequence = inventory.last();
    let holes = inventory.holes.clone();
    Ok((Copied { first, sequence, objects, holes, skipped_holds }, inventory))
}

/// Returns the held backups of all chains that the key ring reads, and the IDs of the others.
pub(crate) async fn held_backups(
    inventory: &Inventory,
) -> Result<(Vec<SourceBackup>, Vec<String>), BackupError> {
    let mut held = Vec::new();
    let mut skipped = Vec::new();
    for chain in &inventory.chains {
        for id in chain.directory.markers().held().await? {
            match chain.directory.backups().view_with(&id, Paging::Eager).await {
                Ok(manifest) if chain.directory.keys().decrypts(manifest.lineage.key) => {
                    held.push(SourceBackup { directory: chain.directory.clone(), id })
                }
                Ok(_) => {
                    warn!(id, "a held backup needs another key, and is not copied");
                    skipped.push(id);
                }
                Err(error) if error.is_lost() => warn!(%error, id, "a held backup is lost"),
                Err(error) if error.is_failing() => {
                    let chain_id = chain.directory.dir().chain_id()?;
                    return Err(BackupError::Settings(format!(
                        "the held backup {id} cannot be read, but may be intact; recover it \
                         and copy again, or end its hold in the source with \
                         `cretoai-backup release {id} --chain-id {chain_id}` ({error})"
                    )));
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok((held, skipped))
}

/// Copies the erasure orders. They must arrive before the records that they hide.
pub(crate) async fn copy_orders_to(
    inventory: &Inventory,
    to: &Repository,
) -> Result<(), BackupError> {
    if !crate::guard!(CopyWritesOrders) {
        return Ok(());
    }
    to.orders().copy_from(inventory.repository().orders(), &inventory.orders().await?.lost).await
}

/// Returns the sorted paths of the anchor logs of `chains`.
async fn anchor_paths(repository: &Repository, chains: &[Hash]) -> Result<Vec<Path>, BackupError> {
    let mut paths = Vec::new();
    for chain in chains {
        paths.extend(repository.of_chain(*chain).anchors().paths().await?);
    }
    paths.sort();
    Ok(paths)
}
