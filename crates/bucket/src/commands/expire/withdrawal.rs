//! Withdraws a cutoff while the objects that it has expired are still in the bucket or its trash.
//!
//! A replica keeps deleted cutoffs, so the withdrawal is a new marker:
//! `inventory/withdrawn-SEQUENCE-TIME-OWNER`. It voids each cutoff of that owner which is after
//! the sequence, and was computed up to that time. It needs no key, because it can only keep more.

use crate::{
    BackupError,
    commands::trash::copy_back,
    dir::Entry,
    format::{
        Directory, content::Content, increment::IncrementName, manifest::Object, view::ManifestView,
    },
    replay::lineage::ancestors,
    repository::Repository,
    stores::computed_ms,
};
use cretoai_types::Proposal;
use serde::Serialize;
use std::collections::BTreeSet;

/// The records that are no longer expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Withdrawn {
    /// The first sequence. All earlier records stay expired.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
}

/// An object with expired records.
struct Remnant {
    first: Proposal,
    last: u64,
    /// The entries of the object in the trash.
    entries: Vec<Entry>,
}

/// Moves the cutoff of `cluster` back to the oldest record that the bucket or its trash still
/// has, and takes their objects back. A repair then gives them a manifest.
///
/// # Errors
/// [`BackupError::Settings`] if there is no cutoff or its records are gone, and the bucket's.
pub async fn withdraw_cutoff(
    repository: &Repository,
    cluster: &str,
) -> Result<Withdrawn, BackupError> {
    let Some(cutoff) = repository.cutoffs().newest(cluster).await? else {
        return Err(BackupError::Settings(format!(
            "cluster {cluster:?} has no cutoff in {}; check --cluster and the backup key, or run \
             `cretoai-backup repair` to finish an earlier withdrawal",
            repository.dir().location()
        )));
    };

    let mut remnants = read_remnants(repository, cutoff.sequence).await?;
    let mut directories = Vec::new();
    for (ancestor, end) in ancestors(repository).await? {
        let directory = repository.of_chain(ancestor);
        remnants.extend(read_remnants(&directory, end.min(cutoff.sequence)).await?);
        directories.push(repository.of_chain(ancestor));
    }
    remnants.sort_by_key(|remnant| remnant.last);

    let mut earlier = cutoff.clone();
    let mut entries = Vec::new();
    // A lost object must not cost the records before it, so a gap becomes a hole.
    while let Some(remnant) = remnants.pop() {
        let Proposal { sequence, prev, time_ms, .. } = remnant.first;
        entries.extend(remnant.entries);
        if sequence.0 <= earlier.sequence {
            earlier.sequence = sequence.0.saturating_sub(1);
            earlier.chain_hash = prev.to_string();
            earlier.before_ms = time_ms.saturating_add(1);
            earlier.max_age_seconds = computed_ms(&cutoff).saturating_sub(earlier.before_ms) / 1000;
        }
    }
    if earlier.sequence == cutoff.sequence {
        return Err(BackupError::Settings(format!(
            "no record up to {} is in the trash, so the cutoff stays; check the key ring, or \
             run `cretoai-backup undelete` first in a versioned S3 bucket",
            cutoff.sequence
        )));
    }

    copy_back(repository, &entries).await?;
    // A chain inherits the cutoffs of its ancestors.
    for directory in directories.iter().chain([repository]) {
        for old in directory.cutoffs().all().await? {
            let is_inherited = directory.dir().root != repository.dir().root
                && old.chain_hash == cutoff.chain_hash;
            if old.sequence > earlier.sequence && (old.cluster == cutoff.cluster || is_inherited) {
                directory.cutoffs().move_back(&old, &earlier).await?;
            }
        }
    }
    Ok(Withdrawn { first: earlier.sequence + 1, last: cutoff.sequence })
}

/// Reads the objects and increments with records up to `end`, in one chain's directory and in its
/// trash.
async fn read_remnants(repository: &Repository, end: u64) -> Result<Vec<Remnant>, BackupError> {
    let entries = repository.dir().trash().await?;
    let view = repository.with_entries(&entries, BTreeSet::new());

    // The objects that a manifest shows to start after `end` need not be read.
    let mut later = BTreeSet::new();
    let note_later = |manifest: ManifestView, _| {
        let segments = manifest.segments().filter(|segment| segment.last > end).skip(1);
        later.extend(segments.map(|segment| segment.object.name()));
    };
    repository.backups().visit_eagerly(note_later).await?;

    let mut remnants = Vec::new();
    let mut names = view.dir().names(Directory::Objects).await?;
    names.append(&mut view.dir().names(Directory::Continuous).await?);
    for name in names.difference(&later) {
        let read = match (Object::parse_name(name), IncrementName::parse(name, 0)) {
            (Some(object), _) => view.blobs().get_unsized(&object).await,
            (_, Some(name)) if name.first <= end => {
                view.increments().get(&name).await.map(|(_, increment)| increment.blocks.into())
            }
            _ => continue,
        };
        match read.map(|bytes| Content::detect(&bytes)) {
            Ok(Some((_, first, last))) if first.sequence.0 <= end => {
                let entries =
                    Vec::from_iter(entries.iter().filter(|entry| entry.name == *name).cloned());
                remnants.push(Remnant { first, last: last.min(end), entries });
            }
            Ok(_) => {}
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => tracing::warn!(%error, "skipping an object"),
        }
    }
    Ok(remnants)
}
