//! Removes the expired records of the chains that a restored one continues.
//!
//! Invariant: an ancestor's object is deleted only if the inventory does not use it, and its
//! records are before the cutoff, or were discarded by the restore and are as old. Manifests and
//! certificates stay, because they name the remaining objects and prove the lineage.

use crate::{
    BackupError,
    commands::{gc::remove_expired, trash::ANCESTORS_EXPIRE},
    format::{
        Directory,
        content::Content,
        manifest::{Object, owner},
        view::ManifestView,
    },
    inventory::{Chain, Inventory, Span},
    replay::lineage::read_lineage,
};
use cretoai_archive_rules::expiry::Expired;
use jiff::SignedDuration;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// A chain counts as running for this long after its newest backup. That covers a weekly schedule.
const MAX_BACKUP_INTERVAL: SignedDuration = SignedDuration::from_hours(8 * 24);

/// Fails if anything but this ledger may need the records of its ancestors.
///
/// # Errors
/// [`BackupError::Settings`] names a hole, a held backup, another owner, or a running chain
/// that is or continues an ancestor.
pub async fn check_ancestors_unused(inventory: &Inventory) -> Result<(), BackupError> {
    let reject = |reason: String| Err(BackupError::Settings(reason));
    if let Some(problem) = inventory.problem() {
        return reject(problem);
    }

    let mut ancestors = inventory.chain_ids();
    let now = inventory.repository().now();
    ancestors.pop();
    for chain in inventory.repository().dir().all_chains().await? {
        if chain == inventory.head.chain_id {
            continue;
        }

        let directory = inventory.repository().of_chain(chain);
        let backups = directory.backups().list().await?;
        directory.backups().check_none_failing(&backups).await?;
        let readable = backups.iter().filter_map(|backup| {
            let summary = backup.manifest.as_ref().ok()?;
            directory.keys().decrypts(summary.key).then_some((&backup.id, summary))
        });

        let is_ancestor = ancestors.contains(&chain);
        if is_ancestor {
            if let Some(id) = directory.markers().held().await?.first() {
                return reject(format!(
                    "backup {id} of chain {chain} is held; `cretoai-backup release {id} \
                     --chain-id {chain}` ends that, also for an annotation"
                ));
            }
            let owners = readable.clone().map(|(_, summary)| owner(&summary.cluster));
            if owners.collect::<BTreeSet<_>>().len() > 1 {
                return reject(format!("several clusters have backups of chain {chain}"));
            }
        }

        let mut recent = readable
            .filter(|(_, summary)| now.duration_since(summary.made_at) < MAX_BACKUP_INTERVAL);
        let Some((id, summary)) = recent.next_back() else { continue };
        let lineage = read_lineage(&directory, id, &summary.lineage).await?;
        let mut continued = lineage.0.iter().map(|proof| proof.genesis.genesis.chain_id());
        if is_ancestor || continued.any(|chain| ancestors.contains(&chain)) {
            return reject(format!(
                "chain {chain} has the recent backup {id}, so it may still run and need them"
            ));
        }
    }
    Ok(())
}

/// Removes the ancestors' expired records with their summaries, and returns the number of
/// objects. The same call continues an interrupted one. Records that a restore discarded must also
/// be older than `before_ms`, because the retention may have grown since the cutoff.
///
/// # Errors
/// The bucket failed, and those of [`check_ancestors_unused`].
pub async fn remove_expired_ancestors(
    inventory: &Inventory,
    before_ms: u64,
) -> Result<usize, BackupError> {
    let cutoff = inventory.repository().cutoffs().newest(&inventory.head.cluster).await?;
    let Some(cutoff) = cutoff.filter(|_| inventory.is_expired) else { return Ok(0) };
    let sequence = cutoff.sequence.min(inventory.first() - 1);

    let used: BTreeSet<Path> = inventory.spans.iter().filter_map(Span::path).collect();
    let mut due = Vec::new();
    for chain in &inventory.chains[1..] {
        let expired = Expired::of_ancestor(chain.end, sequence, cutoff.before_ms.min(before_ms));
        due.extend(chain.expired_paths(expired, &used).await?);
        due.extend(chain.directory.tails().expired(expired).await?);
    }

    if !due.is_empty() {
        check_ancestors_unused(inventory).await?;
        let dir = inventory.repository().dir();
        if !dir.names(Directory::Inventory).await?.contains(ANCESTORS_EXPIRE) {
            dir.mark_twice(Directory::Inventory, ANCESTORS_EXPIRE).await?;
        }
    }
    remove_expired(inventory.repository(), &due).await
}

impl Chain {
    /// Lists the expired objects and increments that are not `used`, after the summaries that
    /// belong to no remaining object.
    async fn expired_paths(
        &self,
        expired: Expired,
        used: &BTreeSet<Path>,
    ) -> Result<Vec<Path>, BackupError> {
        let directory = &self.directory;
        let mut is_due = BTreeMap::<String, bool>::new();
        let note_expiry = |manifest: ManifestView, is_verified: bool| {
            let created_ms = manifest.made_at.as_millisecond().unsigned_abs();
            for segment in manifest.segments().filter(|_| is_verified) {
                *is_due.entry(segment.object.name()).or_default() |=
                    expired.includes(segment.last, created_ms);
            }
        };
        directory.backups().visit_eagerly(note_expiry).await?;

        let mut due = BTreeMap::new();
        let mut remaining = BTreeSet::new();
        for name in directory.blobs().list().await?.into_keys() {
            remaining.insert(name.clone());
            let object =
                Object::parse_name(&name).filter(|object| directory.keys().decrypts(object.key));
            let Some(object) = object else { continue };
            let is_expired = match is_due.get(&name) {
                Some(is_due) => *is_due,
                None => match directory.blobs().get_unsized(&object).await {
                    Err(error) if error.is_unreadable() => false,
                    bytes => Content::detect(&bytes?)
                        .is_some_and(|(content, ..)| has_expired(expired, &content)),
                },
            };
            if is_expired {
                due.insert(directory.blobs().path(&name), name);
            }
        }

        for name in directory.increments().list_readable().await? {
            remaining.insert(name.object.name());
            let is_expired = name.last <= expired.sequence
                || (expired.discarded_before_ms.is_some()
                    && match directory.increments().get(&name).await {
                        Err(error) if error.is_unreadable() => false,
                        read => has_expired(expired, &Content::of_blocks(read?.1.blocks.into())),
                    });
            if is_expired {
                due.insert(directory.increments().path(&name.to_string()), name.object.name());
            }
        }

        due.retain(|path, _| !used.contains(path));
        for name in due.values() {
            remaining.remove(name);
        }

        // No archiver removes a summary here, and it has the words of its events. For example, the
        // chain may have ended just after an object was pruned, or summarized its own ancestor's.
        let mut derived = directory.dir().list(Directory::Summaries).await?;
        derived.retain(|(name, _)| {
            // A cluster with another key may share the directory, and keeps its summaries.
            let object = name.rsplit('-').next().filter(|object| !remaining.contains(*object));
            object
                .and_then(Object::parse_name)
                .is_some_and(|object| directory.keys().decrypts(object.key))
        });

        // Only the newest chain's filters are read, and these have the terms of expired records.
        if !due.is_empty() || !derived.is_empty() {
            derived.extend(directory.dir().list(Directory::Filters).await?);
        }
        Ok(derived.into_iter().map(|(_, found)| found.location).chain(due.into_keys()).collect())
    }
}

/// Returns true if the last record of `content` has expired.
fn has_expired(expired: Expired, content: &Content) -> bool {
    content.last().is_some_and(|(last, time_ms)| expired.includes(last.0, time_ms))
}
