//! Decides which objects may be deleted although no manifest says what they hold.
//!
//! Such an orphan is usually the short last segment of a replaced backup. After the loss of a
//! manifest it may be the only copy of its records. Invariant: an orphan is deleted only if its
//! records have expired, or are in objects of verified backups that the bucket still lists.

use crate::{
    BackupError,
    content::Content,
    cutoff::expired,
    key::KeyId,
    manifest::{Manifest, Object, owner},
    repository::{Listed, Repository},
};
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_types::{Snapshot, decode};
use object_store::ObjectMeta;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// Starts the warning about an object that may be the last copy of its records.
pub const LAST_COPY_WARNING: &str = "kept objects that no manifest names";

/// The records that the verified backups hold.
#[derive(Default)]
pub(crate) struct Copies {
    /// The records and the key of each segment, by the name of its object.
    segments: BTreeMap<String, (RangeInclusive<u64>, Option<KeyId>)>,
}

/// The verdict on a set of orphans.
#[derive(Default)]
pub(crate) struct Verdict {
    /// The names of the objects that may be deleted.
    pub(crate) redundant: BTreeSet<String>,
    /// Why others are kept.
    pub(crate) warning: Option<String>,
}

impl Copies {
    /// Adds the segments of a verified backup.
    pub(crate) fn add(&mut self, manifest: &Manifest) {
        let mut first = manifest.first();
        for segment in &manifest.segments {
            self.segments.insert(segment.object.name(), (first..=segment.last, segment.object.key));
            first = segment.last.saturating_add(1);
        }
    }

    /// Forgets the objects that are missing or about to be deleted.
    pub(crate) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.segments.retain(|name, _| stays(name));
    }

    /// Whether segments under the accepted keys hold all of `records`.
    fn cover(&self, records: RangeInclusive<u64>, accepts: impl Fn(Option<KeyId>) -> bool) -> bool {
        let accepted = self.segments.values().filter(|(_, key)| accepts(*key));
        let mut ranges: Vec<_> = accepted.map(|(range, _)| range.clone().into_inner()).collect();
        ranges.sort_unstable();
        let next = ranges.into_iter().fold(*records.start(), |next, (first, last)| {
            if first <= next { next.max(last.saturating_add(1)) } else { next }
        });
        next > *records.end()
    }

    /// Judges `orphans`, given oldest first, against the `verified` backups that stay. One last copy
    /// keeps them all, because its manifest needs its other objects once it is recovered.
    pub(crate) async fn judge(
        &self,
        repository: &Repository,
        verified: &[&Listed],
        orphans: &[&(String, ObjectMeta)],
    ) -> Result<Verdict, BackupError> {
        let mut verdict = Verdict::default();
        if orphans.is_empty() {
            return Ok(verdict);
        }
        let start = cutoff(repository, verified).await?.saturating_add(1);
        let ends = verified.iter().flat_map(|backup| {
            backup.manifest.iter().map(|summary| (summary.sequence, &backup.id))
        });
        let (end, published_at) = match ends.max() {
            Some((end, id)) => (end, Some(repository.published_at(id).await?.as_second())),
            None => (0, None),
        };
        for (name, found) in orphans {
            let Some(object) = Object::parse_name(name) else { continue };
            let has_successor = published_at >= Some(found.last_modified.timestamp());
            let is_covered = |first: u64, last| {
                self.cover(first..=last, |key| key == object.key || repository.decrypts(key))
            };
            let is_redundant = match repository.get_unsized(&object).await {
                Ok(content) => match records_in(&content) {
                    Some((first, last))
                        if !is_covered(first.max(start), last)
                            && !crate::planted!(OrphansUnjudged) =>
                    {
                        verdict.warning = Some(format!(
                            "{LAST_COPY_WARNING}: no verified backup has all of records {first} to \
                             {last}; recover the manifest with `cretoai-backup undelete` or `rebuild`"
                        ));
                        verdict.redundant.clear();
                        break;
                    }
                    Some(_) => true,
                    None => has_successor || !is_certificate(&content),
                },
                // It may hold any earlier record, and belong to an owner whose records never expire.
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                    has_successor && is_covered(1, end)
                }
                Err(error) => return Err(error),
            };
            if is_redundant {
                verdict.redundant.insert(name.clone());
            } else {
                verdict.warning =
                    Some(format!("kept object {name}: no backup is known to replace it"));
            }
        }
        Ok(verdict)
    }
}

/// Returns the last sequence that has expired for every owner whose backups the key ring reads.
async fn cutoff(repository: &Repository, verified: &[&Listed]) -> Result<u64, BackupError> {
    // A marker without its manifest shows a lost backup, whose owner may have no cutoff.
    if repository.has_marker_without_manifest().await? {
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
        let manifest = repository.manifest(id).await?;
        sequences.push(expired(Some(&cutoff), manifest.start, &manifest.segments));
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
