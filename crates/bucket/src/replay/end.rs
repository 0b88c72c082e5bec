//! Finds evidence that the ledger reaches further than what can be read.
//!
//! Without that, a lost manifest or a missing key would look like an earlier end of the ledger.

use crate::{
    BackupError,
    format::{
        content::Content,
        increment::IncrementName,
        key::OLD_KEYS,
        manifest::{Object, Summary, owner, owner_tag},
        view::ManifestView,
    },
    listing::{Listed, Paging},
    repository::Repository,
    stores::Stored,
};
use cretoai_archive::Lineage;
use cretoai_types::{Snapshot, decode};
use std::collections::BTreeSet;

/// The number of objects that are read to find the end of a lost backup. They are the newest ones
/// that no backup names.
const MAX_UNNAMED: usize = 32;
const RECOVER: &str = "run `cretoai-backup repair`";

/// Describes the records after `end` that its cluster has stored, but that cannot be read. Returns
/// `None` if there is no evidence of any.
///
/// `end` is the end of the backup `id`, or of the increments that continue it. `encrypted` are the
/// increments whose keys the key ring lacks.
pub(crate) async fn unreadable_after(
    repository: &Repository,
    (id, end): (&str, &Summary),
    backups: &[Listed],
    encrypted: &[IncrementName],
) -> Result<Option<String>, BackupError> {
    let counted = repository.backups().counted(backups).await?;
    let mut backups = Vec::from_iter(counted.into_iter().map(|(backup, _)| backup));
    backups.sort_by(|one, other| one.id.cmp(&other.id));

    if let Some(reason) = encrypted_after(repository, end, &backups, encrypted) {
        return Ok(Some(reason));
    }
    if !crate::guard!(EndCountsLostBackups) {
        return Ok(None);
    }

    let describe_loss = |last: u64, reason: &str| {
        let first = end.sequence + 1;
        format!("the backup of records {first} to {last} is lost ({reason}); {RECOVER}")
    };
    let catalog = repository.manifests().catalog().await?;
    let tag = owner_tag(&end.cluster);

    // If a backup's manifest is lost, the catalog may have its end. If not, it is `unrecorded`.
    let mut unrecorded = Vec::new();
    for backup in backups.iter().rev() {
        let entry = catalog.iter().find(|entry| entry.id == backup.id);
        match (&backup.manifest, entry) {
            (Err(reason), None) => unrecorded.push((backup.id.clone(), reason.clone())),
            (Err(reason), Some(entry)) if entry.owner == tag && entry.sequence > end.sequence => {
                return Ok(Some(describe_loss(entry.sequence, reason)));
            }
            (Ok(summary), _)
                if owner_tag(&summary.cluster) == tag && summary.sequence > end.sequence =>
            {
                match repository.blobs().get(&summary.lineage).await {
                    // A pin has ruled it out.
                    Ok(_) => {}
                    Err(error) if error.is_outage() => return Err(error),
                    Err(error) => {
                        return Ok(Some(describe_loss(summary.sequence, &error.to_string())));
                    }
                }
            }
            _ => {}
        }
    }
    for id in repository.backups().markers_without_manifest().await? {
        let reason = format!("the manifest of the verified backup {id} is missing");
        unrecorded.push((id, reason));
    }

    // Only its objects can show how far an unrecorded backup has reached.
    let Some((newest, reason)) = unrecorded.into_iter().max() else { return Ok(None) };
    let last = unverified_end(repository).await?;
    if last > end.sequence {
        return Ok(Some(describe_loss(last, &reason)));
    }

    // IDs start with the date. One from a clock that was far ahead is ignored, because no later
    // backup would overtake it.
    let tomorrow = repository.now() + std::time::Duration::from_hours(24);
    let is_newer = *newest > *id && newest < tomorrow.strftime("%Y%m%du").to_string();
    Ok(is_newer.then(|| format!("{reason}; {RECOVER}")))
}

/// Describes the records after `end` whose key the key ring lacks, if there are any.
///
/// Other owners who share the bucket have keys of their own, which do not count as missing.
fn encrypted_after(
    repository: &Repository,
    end: &Summary,
    backups: &[Listed],
    encrypted: &[IncrementName],
) -> Option<String> {
    let summaries = backups.iter().flat_map(|backup| &backup.manifest);
    let (own, foreign): (Vec<_>, Vec<_>) =
        summaries.partition(|summary| owner(&summary.cluster) == owner(&end.cluster));
    let is_own = |key| {
        own.iter().any(|summary| summary.key == key)
            || foreign.iter().all(|summary| summary.key != key)
    };

    let backup_ends = own.iter().map(|summary| (summary.sequence, summary.key));
    let increment_ends = encrypted.iter().map(|name| (name.last, name.object.key));
    let later = backup_ends.chain(increment_ends).filter(|(last, key)| {
        *last > end.sequence && !repository.keys().decrypts(*key) && is_own(*key)
    });
    let (last, key) = later.max_by_key(|(last, _)| *last)?;
    Some(format!("records up to {last} are encrypted with key {}; add it to {OLD_KEYS}", key?))
}

/// Returns the highest sequence in the unverified backups, and in the newest objects that no backup
/// names, or 0. Those may be of an interrupted backup as well as of a lost one.
pub(crate) async fn unverified_end(repository: &Repository) -> Result<u64, BackupError> {
    let repository = &repository.assuming_verified(false);
    let mut named = BTreeSet::new();
    let mut end = 0;
    let note_backup = |manifest: ManifestView, is_verified: bool| {
        named.extend(manifest.objects().map(|object| object.hash));
        if !is_verified && repository.keys().decrypts(manifest.lineage.key) {
            end = end.max(manifest.sequence);
        }
    };
    repository.backups().visit(Paging::Sparse, note_backup).await?;

    // An object in the trash has no time, and belongs to no later backup.
    let is_unnamed = |object: &Object, stored: Stored| {
        stored.modified > 0
            && !named.contains(&object.hash)
            && repository.keys().decrypts(object.key)
    };
    // The objects of omitted backups look unnamed too, but those of a later backup are newer.
    let limit = if repository.backups().omitted_up_to().is_some() { 2 } else { MAX_UNNAMED };
    for object in
        repository.objects().listing().await?.select(is_unnamed).into_iter().rev().take(limit)
    {
        let bytes = match repository.blobs().get_unsized(&object).await {
            Err(error) if error.is_unreadable() => continue,
            bytes => bytes?,
        };

        let snapshot = || Some(decode::<Snapshot>(&bytes).ok()?.certificate.state.sequence.0);
        let last = Content::detect(&bytes).map(|(.., last)| last);
        let last = last.or_else(|| certified_end(&bytes)).or_else(snapshot);
        end = end.max(last.unwrap_or(0));
    }
    Ok(end)
}

/// Returns the sequence of the last checkpoint in an object, if that holds a backup's certificates.
pub(crate) fn certified_end(encoded: &[u8]) -> Option<u64> {
    Some(decode::<Lineage>(encoded).ok()?.0.pop()?.checkpoint?.state.sequence.0)
}
