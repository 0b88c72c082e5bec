//! Withdraws a cutoff while the objects that it has expired are still in the bucket or its trash.
//!
//! A replica keeps deleted cutoffs, so the withdrawal is a new marker:
//! `inventory/withdrawn-SEQUENCE-TIME-OWNER`. It voids each cutoff of that owner which is after
//! the sequence, and was computed up to that time. It needs no key, because it can only keep more.

use super::Entry;
use crate::{
    BackupError,
    content::Content,
    cutoff::Document,
    increment::IncrementName,
    inventory::MARKERS,
    manifest::{Object, owner_tag},
    repository::{INCREMENTS, Repository},
    view::ManifestView,
};
use cretoai_control::archiver::Cutoff;
use cretoai_types::Proposal;
use serde::Serialize;
use std::collections::BTreeSet;

/// The prefix of a withdrawal's marker.
pub(crate) const WITHDRAWN: &str = "withdrawn-";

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
    /// Its entries in the trash.
    entries: Vec<Entry>,
}

/// Returns the time from which the archiver has counted the age for a cutoff.
const fn computed_ms(cutoff: &Cutoff) -> u64 {
    cutoff.before_ms.saturating_add(cutoff.max_age_seconds.saturating_mul(1000))
}

fn voids(marker: &str, cutoff: &Cutoff) -> Option<bool> {
    let mut parts = marker.strip_prefix(WITHDRAWN)?.split('-');
    let (sequence, time_ms): (u64, u64) =
        (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let is_own = parts.next()? == owner_tag(&cutoff.cluster);
    Some(is_own && cutoff.sequence > sequence && computed_ms(cutoff) <= time_ms)
}

impl Repository {
    pub(crate) async fn is_withdrawn(&self, cutoff: &Cutoff) -> Result<bool, BackupError> {
        Ok(self.names(MARKERS).await?.iter().any(|marker| voids(marker, cutoff) == Some(true)))
    }

    /// Reads the objects and increments of this directory that have records up to `end`.
    async fn remnants(&self, end: u64) -> Result<Vec<Remnant>, BackupError> {
        let (entries, mut later) = (self.trash().await?, BTreeSet::new());
        let view = self.with_entries(&entries, BTreeSet::new());
        let look = |manifest: ManifestView, _| {
            let segments = manifest.segments().filter(|segment| segment.last > end).skip(1);
            later.extend(segments.map(|segment| segment.object.name()));
        };
        self.look_through(look).await?;
        let (mut names, mut remnants) = (view.names("objects").await?, Vec::new());
        names.append(&mut view.names(INCREMENTS).await?);
        for name in names.difference(&later) {
            let read = match (Object::parse_name(name), IncrementName::parse(name, 0)) {
                (Some(object), _) => view.get_unsized(&object).await,
                (_, Some(name)) if name.first <= end => {
                    view.increment(&name).await.map(|(_, increment)| increment.blocks.into())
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

    /// Moves the cutoff of `cluster` back to the oldest record that the bucket or its trash still
    /// has, and takes their objects back. A repair then gives them a manifest.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if there is no cutoff or its records are gone, and the bucket's.
    pub async fn withdraw_cutoff(&self, cluster: &str) -> Result<Withdrawn, BackupError> {
        let Some(cutoff) = self.cutoff(cluster).await? else {
            return Err(BackupError::Settings(format!(
                "cluster {cluster:?} has no cutoff in {}; check --cluster and the backup key, or run \
                 `cretoai-backup repair` to finish an earlier withdrawal",
                self.location()
            )));
        };
        let (mut remnants, mut directories) = (self.remnants(cutoff.sequence).await?, Vec::new());
        for (ancestor, end) in self.ancestors().await? {
            remnants.extend(self.of_chain(ancestor).remnants(end.min(cutoff.sequence)).await?);
            directories.push(self.of_chain(ancestor));
        }
        remnants.sort_by_key(|remnant| remnant.last);
        let (mut earlier, mut entries) = (cutoff.clone(), Vec::new());
        // A lost object must not cost the records before it, so a gap becomes a hole.
        while let Some(remnant) = remnants.pop() {
            let Proposal { sequence, prev, time_ms, .. } = remnant.first;
            entries.extend(remnant.entries);
            if sequence.0 <= earlier.sequence {
                (earlier.sequence, earlier.chain_hash) =
                    (sequence.0.saturating_sub(1), prev.to_string());
                earlier.before_ms = time_ms.saturating_add(1);
                earlier.max_age_seconds =
                    computed_ms(&cutoff).saturating_sub(earlier.before_ms) / 1000;
            }
        }
        if earlier.sequence == cutoff.sequence {
            return Err(BackupError::Settings(format!(
                "no record up to {} is in the trash, so the cutoff stays; check the key ring, or \
                 run `cretoai-backup undelete` first in a versioned S3 bucket",
                cutoff.sequence
            )));
        }
        self.copy_back(&entries).await?;
        // A chain inherits the cutoffs of its ancestors.
        for directory in directories.iter().chain([self]) {
            for old in directory.cutoffs().await? {
                let is_inherited =
                    directory.root != self.root && old.chain_hash == cutoff.chain_hash;
                if old.sequence > earlier.sequence
                    && (old.cluster == cutoff.cluster || is_inherited)
                {
                    directory.move_cutoff_back(&old, &earlier).await?;
                }
            }
        }
        Ok(Withdrawn { first: earlier.sequence + 1, last: cutoff.sequence })
    }

    async fn cutoffs(&self) -> Result<Vec<Cutoff>, BackupError> {
        let mut cutoffs = Vec::new();
        for (name, object) in self.document_names("cutoffs").await? {
            cutoffs.extend(self.document::<Cutoff>("cutoffs", &name, &object).await?);
        }
        Ok(cutoffs)
    }

    async fn move_cutoff_back(&self, old: &Cutoff, earlier: &Cutoff) -> Result<(), BackupError> {
        if self.is_withdrawn(old).await? {
            return Ok(());
        }
        let (chain_id, cluster) = (old.chain_id.clone(), old.cluster.clone());
        if earlier.sequence > 0 {
            let earlier = Cutoff { chain_id, cluster, ..earlier.clone() };
            let document = Document::of(self, &earlier, Vec::new()).await?;
            self.put_document("cutoffs", earlier.sequence, &document).await?;
        }
        let (sequence, tag) = (earlier.sequence, owner_tag(&old.cluster));
        self.mark_twice(MARKERS, &format!("{WITHDRAWN}{sequence}-{}-{tag}", computed_ms(old))).await
    }
}
