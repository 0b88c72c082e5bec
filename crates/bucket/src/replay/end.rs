//! Finds evidence that the ledger reaches further than what can be read.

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

/// The newest unnamed objects that are read to find the end of a lost backup.
const MAX_UNNAMED: usize = 32;
const RECOVER: &str = "run `cretoai-backup repair`";

/// Describes what a cluster stored after `end`, which continues the backup `id`, and what cannot be
/// read. `encrypted` are the increments whose keys the ring lacks.
pub(crate) async fn unreadable_after(
    repository: &Repository,
    (id, end): (&str, &Summary),
    backups: &[Listed],
    encrypted: &[IncrementName],
) -> Result<Option<String>, BackupError> {
    let counted = repository.backups().counted(backups).await?;
    let mut backups = Vec::from_iter(counted.into_iter().map(|(backup, _)| backup));
    backups.sort_by(|one, other| one.id.cmp(&other.id));
    if let Some(why) = encrypted_after(repository, end, &backups, encrypted) {
        return Ok(Some(why));
    }
    if !crate::guard!(EndCountsLostBackups) {
        return Ok(None);
    }
    let lost = |last: u64, why: &str| {
        format!("the backup of records {} to {last} is lost ({why}); {RECOVER}", end.sequence + 1)
    };
    let (catalog, tag) = (repository.manifests().catalog().await?, owner_tag(&end.cluster));
    let mut unrecorded = Vec::new();
    for backup in backups.iter().rev() {
        let entry = catalog.iter().find(|entry| entry.id == backup.id);
        match (&backup.manifest, entry) {
            (Err(why), None) => unrecorded.push((backup.id.clone(), why.clone())),
            (Err(why), Some(entry)) if entry.owner == tag && entry.sequence > end.sequence => {
                return Ok(Some(lost(entry.sequence, why)));
            }
            (Ok(summary), _)
                if owner_tag(&summary.cluster) == tag && summary.sequence > end.sequence =>
            {
                match repository.blobs().get(&summary.lineage).await {
                    // A pin has ruled it out.
                    Ok(_) => {}
                    Err(error) if error.is_outage() => return Err(error),
                    Err(error) => return Ok(Some(lost(summary.sequence, &error.to_string()))),
                }
            }
            _ => {}
        }
    }
    for id in repository.backups().markers_without_manifest().await? {
        let why = format!("the manifest of the verified backup {id} is missing");
        unrecorded.push((id, why));
    }
    let Some((newest, why)) = unrecorded.into_iter().max() else { return Ok(None) };
    let last = unverified_end(repository).await?;
    if last > end.sequence {
        return Ok(Some(lost(last, &why)));
    }
    // IDs start with the date. No later backup would overtake one from a clock that was far ahead.
    let tomorrow = repository.now() + std::time::Duration::from_hours(24);
    let is_newer = *newest > *id && newest < tomorrow.strftime("%Y%m%du").to_string();
    Ok(is_newer.then(|| format!("{why}; {RECOVER}")))
}

/// Other owners who share the bucket have keys of their own, which are not missed.
fn encrypted_after(
    repository: &Repository,
    end: &Summary,
    backups: &[Listed],
    encrypted: &[IncrementName],
) -> Option<String> {
    let summaries = backups.iter().flat_map(|backup| &backup.manifest);
    let (own, foreign): (Vec<_>, Vec<_>) =
        summaries.partition(|it| owner(&it.cluster) == owner(&end.cluster));
    let is_own = |key| own.iter().any(|it| it.key == key) || foreign.iter().all(|it| it.key != key);
    let increments = encrypted.iter().map(|name| (name.last, name.object.key));
    let later =
        own.iter().map(|it| (it.sequence, it.key)).chain(increments).filter(|(last, key)| {
            *last > end.sequence && !repository.keys().decrypts(*key) && is_own(*key)
        });
    let (last, key) = later.max_by_key(|(last, _)| *last)?;
    Some(format!("records up to {last} are encrypted with key {}; add it to {OLD_KEYS}", key?))
}

/// Returns the sequence of the last checkpoint in an object, if that holds a backup's certificates.
pub(crate) fn certified_end(encoded: &[u8]) -> Option<u64> {
    Some(decode::<Lineage>(encoded).ok()?.0.pop()?.checkpoint?.state.sequence.0)
}

/// Returns the highest sequence in the unverified backups, and in the newest objects that no backup
/// names, or 0. Those may be of an interrupted backup as well as of a lost one.
pub(crate) async fn unverified_end(repository: &Repository) -> Result<u64, BackupError> {
    let repository = &repository.assuming_verified(false);
    let (mut named, mut end) = (BTreeSet::new(), 0);
    let look = |manifest: ManifestView, is_verified: bool| {
        named.extend(manifest.objects().map(|object| object.hash));
        if !is_verified && repository.keys().decrypts(manifest.lineage.key) {
            end = end.max(manifest.sequence);
        }
    };
    repository.backups().visit(Paging::Sparse, look).await?;
    // An object in the trash has no time, and belongs to no later backup.
    let is_unnamed = |object: &Object, found: Stored| {
        found.modified > 0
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
