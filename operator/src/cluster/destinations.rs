//! Tracks the buckets that hold a cluster's archived records, in `status.archive.destinations`.
//!
//! The archiver continuously copies the ledger to the destination in the spec. When that changes,
//! the earlier destinations still hold history. Both the plan and the status use these functions.
//!
//! The list is ordered from the oldest destination to the current one. The archiver copies the
//! history of the earlier ones into the current one, one at a time. The one that it copies now is
//! called the source. A user gives one up by naming it in `spec.backup.abandonedDestinations`.
//! Invariant: a destination leaves the list only once an archiver reports its history as copied, or
//! the spec abandons it.

use crate::spec::Cluster;
use cretoai_crds::{ArchiveStatus, Backup, Destination, MAX_DESTINATIONS};

fn is_at(destination: &Destination, location: &str) -> bool {
    destination.location().trim_end_matches('/') == location.trim_end_matches('/')
}

/// Returns true if `destination` is neither the current one nor abandoned.
fn is_earlier(destination: &Destination, backup: &Backup) -> bool {
    !is_at(destination, &backup.destination.location())
        && !backup.abandoned_destinations.iter().any(|location| is_at(destination, location))
}

/// Returns the oldest of the `known` destinations whose history is yet to be copied.
pub(crate) fn source<'a>(known: &'a [Destination], backup: &Backup) -> Option<&'a Destination> {
    known.iter().find(|destination| is_earlier(destination, backup))
}

/// Returns true if the spec abandons the earlier destinations, so that pruning need not wait for
/// them. Pruning is the nodes' deletion of old records that a bucket holds.
pub(crate) fn are_abandoned(cluster: &Cluster) -> bool {
    let known = cluster.status.archive.as_ref().map_or(&[][..], |archive| &archive.destinations);
    cluster.spec.backup.as_ref().is_some_and(|backup| {
        !backup.abandoned_destinations.is_empty() && source(known, backup).is_none()
    })
}

/// Returns true if another earlier destination follows the [`source`].
///
/// The archiver appends anchors, which are signed hashes of the ledger, to a log for outside
/// witnesses. The later destination may hold a longer version of that log. An anchor that is signed
/// before it is copied would fork the log, so the plan suspends anchoring meanwhile.
pub(crate) fn has_later_source(known: &[Destination], backup: &Backup) -> bool {
    known.iter().filter(|destination| is_earlier(destination, backup)).count() > 1
}

/// Returns the list after a check of the archiver. `is_archived` says that the current destination
/// has records, and `has_history` that it has received those of [`source`].
pub(crate) fn updated(
    known: &[Destination],
    backup: &Backup,
    is_archived: bool,
    has_history: bool,
) -> Vec<Destination> {
    let earlier = known.iter().filter(|destination| is_earlier(destination, backup));
    // The source is the first earlier destination, and is dropped once it is copied.
    let copied = usize::from(has_history);
    let mut list: Vec<_> = earlier.skip(copied).cloned().collect();

    // The current destination is listed only once it has had records, so that a mistyped bucket
    // never becomes a source.
    let location = backup.destination.location();
    if is_archived || known.iter().any(|destination| is_at(destination, &location)) {
        list.push(backup.destination.clone());
    }
    list.truncate(MAX_DESTINATIONS);
    list
}

/// Returns what stays of the status without continuous archiving: the destinations that a later
/// archiver may have to copy from.
pub(crate) fn remembered(
    ArchiveStatus { destinations, .. }: ArchiveStatus,
) -> Option<ArchiveStatus> {
    (!destinations.is_empty()).then(|| ArchiveStatus { destinations, ..ArchiveStatus::default() })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    fn backup(bucket: &str, abandoned: &[&str]) -> Backup {
        let destination = json!({ "s3": { "bucket": bucket } });
        let backup = json!({ "destination": destination, "abandonedDestinations": abandoned });
        serde_json::from_value(backup).unwrap()
    }

    #[test]
    fn destination_with_records_is_listed_until_it_is_copied_or_abandoned() {
        let mut known = Vec::new();
        // The spec, the archiver's report, and then the source and the length of the list.
        for (step, (spec, is_archived, has_history, next, count)) in [
            (backup("a", &[]), true, false, None, 1),
            (backup("typo", &[]), false, false, Some("a"), 1),
            (backup("b", &[]), true, false, Some("a"), 2),
            (backup("a", &[]), false, false, Some("b"), 2),
            (backup("c", &[]), true, false, Some("b"), 3),
            (backup("c", &[]), true, true, Some("a"), 2),
            (backup("c", &["s3://a/"]), true, false, None, 1),
        ]
        .into_iter()
        .enumerate()
        {
            let destinations = updated(&known, &spec, is_archived, has_history);
            let stored = json!(ArchiveStatus { destinations, ..ArchiveStatus::default() });
            known = serde_json::from_value::<ArchiveStatus>(stored).unwrap().destinations;

            let status = ArchiveStatus { destinations: known.clone(), ..ArchiveStatus::default() };
            assert_eq!(remembered(status).map(|kept| kept.destinations.len()), Some(count));
            let found = source(&known, &spec).map(|source| source.store().bucket);
            assert_eq!((found.as_deref(), known.len()), (next, count), "step {step}");
            assert_eq!(has_later_source(&known, &spec), step == 4, "step {step}");
        }
    }
}
