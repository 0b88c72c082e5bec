//! Copies a ledger to a new destination.
//!
//! Objects keep their names and bytes. Invariant: a manifest and its marker are written after all
//! the records, so an interrupted copy shows no backup that is not there, and can be repeated.

use super::{Hole, Inventory};
use crate::{BackupError, manifest::Object, repository::Repository, verify::AHEAD};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use serde::Serialize;
use std::collections::BTreeSet;

/// Small objects that are copied at a time.
const CONCURRENCY: usize = 32;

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

/// Copies the inventory of `from`, its newer increments and its anchor logs to `to`. The key ring
/// of `from` checks every object of records. Nothing is overwritten or deleted.
///
/// # Errors
/// A bucket failed, or an object is damaged. The same call continues the copy.
pub async fn copy(from: &Repository, to: &Repository) -> Result<Copied, BackupError> {
    let id = super::head_id(from, &from.backups().await?).await?;
    let inventory = Inventory::open(from).await?;
    let (head, chains) = (&inventory.head, inventory.chain_ids());
    let mut transfer = Transfer { from, to, present: BTreeSet::new() };
    for chain in &chains {
        let directory = to.of_chain(*chain);
        transfer.present.extend(directory.paths().await?);
        transfer.present.extend(directory.anchor_paths().await?);
    }

    let readable = inventory.spans.iter().filter(|span| span.fault.is_none());
    let mut records: Vec<_> =
        readable.map(|span| (span.path(), Some(span.segment.object))).collect();
    let certificates = [head.lineage].into_iter().chain(head.snapshot);
    records.extend(certificates.map(|object| (from.object(&object.name()), Some(object))));
    for name in from.readable_increments().await?.iter().filter(|name| name.last > head.sequence) {
        records.push((from.increment_path(&name.to_string()), Some(name.object)));
    }
    let copied: BTreeSet<Path> = records.iter().map(|(path, _)| path.clone()).collect();
    let mut objects = transfer.copy_all(records, AHEAD).await?;

    let mut paths = inventory.other_paths().await?;
    paths.retain(|path| !copied.contains(path));
    for chain in &chains {
        paths.extend(from.of_chain(*chain).anchor_paths().await?);
    }
    let marker = if from.damaged().await?.contains(&id) { "damaged" } else { "verified" };
    paths.extend([from.manifest_path(&id), from.path_in(marker, &id)]);
    paths.sort();
    paths.dedup();
    for stage in 0..3 {
        let due = paths.iter().filter(|path| stage_of(path) == stage);
        let due = due.map(|path| (path.clone(), None)).collect();
        objects += transfer.copy_all(due, CONCURRENCY).await?;
    }
    let (first, sequence, holes) = (inventory.first(), inventory.last(), inventory.holes());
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
