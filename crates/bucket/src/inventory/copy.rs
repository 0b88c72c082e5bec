//! Copies a ledger to a new destination.
//!
//! Objects keep their names and bytes. Invariant: a manifest and its marker are written after all
//! the records, so an interrupted copy shows no backup that is not there, and can be repeated.

use super::{Hole, Inventory};
use crate::{BackupError, manifest::Object, repository::Repository, verify::AHEAD};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use serde::Serialize;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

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
}

impl Transfer<'_> {
    fn target(&self, path: &Path) -> Path {
        let (source, target) = (self.from.shared().1, self.to.shared().1);
        target.parts().chain(path.parts().skip(source.parts().count())).collect()
    }

    /// Copies one object unless the target has it, and reads it back. With `content`, the source's
    /// bytes are checked against that hash first.
    async fn copy(&self, path: &Path, content: Option<&Object>) -> Result<usize, BackupError> {
        let target = self.target(path);
        let is_present = self.present.contains(&target);
        // Only leaves of the anchor log can differ under one name.
        if is_present && !is_anchor_leaf(path) {
            return Ok(0);
        }
        let stored = self.from.read_stored(path, content).await?;
        if !is_present {
            self.to.write_raw(&target, stored.to_vec()).await?;
        }
        if self.to.read_stored(&target, None).await? == stored {
            return Ok(usize::from(!is_present));
        }
        let (object, why) = (self.to.shown(&target), "it differs from the source's".to_owned());
        if is_present {
            return Err(BackupError::Settings(format!(
                "{object} belongs to another anchor log than the source's; stop the archiver, move \
                 the new destination's `anchors` directory aside, and copy again"
            )));
        }
        self.to.remove(&target).await?;
        Err(BackupError::Damaged { object, why })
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

fn is_anchor_leaf(path: &Path) -> bool {
    path.parts().rev().nth(1).is_some_and(|directory| directory.as_ref() == "leaves")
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
    Transfer { from, to, present }.copy_all(objects, CONCURRENCY).await.map(drop)
}

/// Copies the inventory of `from`, its newer increments and its anchor logs to `to`. The key ring
/// of `from` checks every object of records. Nothing is overwritten or deleted.
///
/// # Errors
/// A bucket failed, or an object is damaged. The same call continues the copy.
pub async fn copy(from: &Repository, to: &Repository) -> Result<Copied, BackupError> {
    copy_with(from, to, Plaintext::Copied).await
}

pub(super) async fn copy_with(
    from: &Repository,
    to: &Repository,
    plaintext: Plaintext,
) -> Result<Copied, BackupError> {
    let id = super::head_id(from, &from.backups().await?).await?;
    let inventory = Inventory::open(from).await?;
    let (head, chains) = (&inventory.head, inventory.chain_ids());
    let present = anchor_paths(to, &chains).await?.into_iter().collect();
    let mut transfer = Transfer { from, to, present };
    for chain in &chains {
        transfer.present.extend(to.of_chain(*chain).paths().await?);
    }

    let readable = inventory.spans.iter().filter(|span| span.fault.is_none());
    let mut records: Vec<_> =
        readable.map(|span| (span.path(), Some(span.segment.object))).collect();
    let certificates = [head.lineage].into_iter().chain(head.snapshot);
    records.extend(certificates.map(|object| (from.object(&object.name()), Some(object))));
    for name in from.readable_increments().await?.iter().filter(|name| name.last > head.sequence) {
        records.push((from.increment_path(&name.to_string()), Some(name.object)));
    }
    let exposes = |(path, object): &(Path, Option<Object>)| {
        object.is_some_and(|object| object.key.is_none())
            && !transfer.present.contains(&transfer.target(path))
    };
    if plaintext == Plaintext::Refused && to.key_id().is_some() && records.iter().any(exposes) {
        return Err(BackupError::Settings(
            "it is not encrypted; run `cretoai-backup copy` if this destination may hold \
             unencrypted records until they are merged"
                .to_owned(),
        ));
    }
    let copied: BTreeSet<Path> = records.iter().map(|(path, _)| path.clone()).collect();
    records.retain(|_| !crate::planted!(CopySkipsRecords));
    let mut objects = transfer.copy_all(records, AHEAD).await?;

    let mut paths = inventory.other_paths().await?;
    paths.retain(|path| !copied.contains(path));
    paths.extend(anchor_paths(from, &chains).await?);
    let marker = if from.damaged().await?.contains(&id) { "damaged" } else { "verified" };
    paths.extend([from.manifest_path(&id), from.path_in(marker, &id)]);
    paths.sort();
    paths.dedup();
    for stage in 0..3 {
        let due = paths.iter().filter(|path| stage_of(path) == stage);
        let due = due.map(|path| (path.clone(), None)).collect();
        objects += transfer.copy_all(due, CONCURRENCY).await?;
    }
    let (first, sequence, holes) = (inventory.first(), inventory.last(), inventory.holes.clone());
    Ok(Copied { first, sequence, objects, holes })
}

/// Orders manifests after other objects, and their markers last.
fn stage_of(path: &Path) -> u8 {
    match path.parts().rev().nth(1).as_ref().map(AsRef::as_ref) {
        Some("backups") => 1,
        Some("verified" | "damaged") => 2,
        _ => 0,
    }
}
