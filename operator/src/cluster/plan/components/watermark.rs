//! Plans the watermark, which tells the nodes which records the newest verified CretoBackup holds,
//! so that they may prune them. It is one of a reconcile's components. The archiver, which backs up
//! continuously, sends a watermark of its own.
//!
//! To prune is to delete the oldest records from a node's volume. Records are numbered by their
//! sequence, and the chain hash covers all records up to one. The destination is the bucket, and
//! the archive is all that it holds of the ledger. Records may also expire, which deletes them from
//! the bucket. The cutoff is the last record that has expired.

use super::{Component, Planner, Write};
use crate::{
    cluster::{
        backups::{FAILED, newest_verified},
        destinations,
    },
    spec::Cluster,
};
use anyhow::Result;
use cretoai_archive_rules::watermark::is_renewed;
use cretoai_control::archiver::{ArchiveIdentity, Watermark};
use cretoai_crds::CretoBackup;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

/// Returns the watermark of the newest verified backup in the current destination.
///
/// `keys` holds the ids of the backup keys that the cluster has. There is no watermark if none of
/// them decrypts that backup, or if its verification is too old. Nor is there one if a later backup
/// failed, because backups share objects in the bucket, and it may have found damage in those.
fn select(
    cluster: &Cluster,
    backups: &[CretoBackup],
    keys: &[String],
    now: Timestamp,
) -> Option<Watermark> {
    let spec = cluster.spec.backup.as_ref()?;
    let last = newest_verified(Some(spec), cluster.status.chain_id.as_deref(), backups)?;
    let later = backups
        .iter()
        .filter(|backup| backup.creation_timestamp().is_some_and(|at| at > last.time));
    let has_failed = later
        .flat_map(|backup| &backup.status)
        .any(|status| status.phase.as_deref() == Some(FAILED));

    let status = backups.iter().find(|backup| backup.name_any() == last.name)?.status.as_ref()?;
    let is_readable = status.destination.as_ref()?.encryption_secret.is_none()
        || status.key_id.as_ref().is_some_and(|id| keys.contains(id));

    // If the backup starts right after the expired records, the watermark starts at sequence 1,
    // because the nodes need not wait for a backup of expired records.
    let first = status.first_sequence?;
    let follows_cutoff = status.expired_sequence >= Some(first.saturating_sub(1));
    let age = now.duration_since(status.verified_at.as_ref()?.0).try_into().unwrap_or_default();
    // A verification counts for 2 hours if there is an archiver, and otherwise for 35 days.
    let is_stale = !is_renewed(age, spec.continuous.is_some());
    // A node remembers the ids of the archive that it prunes against. Another archive may take its
    // place only if that has the whole ledger, or if the spec abandons the earlier destinations.
    let archive = status.archive_complete.map(|is_complete| ArchiveIdentity {
        ids: status.archive_ids.iter().cloned().collect(),
        replaces_others: is_complete || destinations::are_abandoned(cluster),
    });

    (is_readable && !has_failed && !is_stale).then_some(Watermark {
        first: if follows_cutoff { 1 } else { first.try_into().ok()? },
        sequence: last.sequence.try_into().ok()?,
        chain_hash: status.chain_hash.clone()?,
        archive,
    })
}

/// Returns true if pruning depends on backups: the running chain has a retention limit, and
/// `spec.storage.records.requireArchived` is not turned off.
pub(crate) fn is_required(cluster: &Cluster) -> bool {
    cluster.limits_records() && cluster.requires_archived() && cluster.status.bootstrapped
}

/// Plans to send the watermark to the nodes, or `None` if no backup qualifies.
pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    let cluster = planner.cluster;
    // Nothing is sent while a generated backup key exists only in this namespace, because its loss
    // would make the backups of pruned records unreadable. The nodes also have to run one supported
    // image.
    if is_required(cluster) && !cluster.has_unsaved_key() && cluster.runs_supported_image() {
        let watermark = select(
            cluster,
            planner.snapshot.backups()?,
            &planner.plan.assessment.key_ids,
            planner.snapshot.now,
        );
        planner.write(Component::Watermark, Write::SetWatermark(watermark));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{golden, testing};
    use serde_json::json;

    #[test]
    fn backup_counts_only_with_its_key_in_the_present_destination_and_until_a_failure() {
        let mut cluster = testing::cluster(golden::full());
        let destination = cluster.spec.backup.clone().unwrap().destination;
        let backup = |day: u8, status| -> CretoBackup {
            let time = format!("2026-01-0{day}T00:00:00Z");
            let metadata = json!({ "name": format!("day-{day}"), "creationTimestamp": time });
            let spec = json!({ "cluster": "prod" });
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec, "status": status }))
                .unwrap()
        };
        let verified = json!({
            "id": "a", "firstSequence": 3, "sequence": 9, "chainHash": "h", "keyId": "k1",
            "place": destination.location(), "destination": destination,
            "verifiedAt": "2026-01-01T01:00:00Z",
        });
        let backups = [backup(1, verified), backup(2, json!({ "phase": FAILED }))];
        let now: Timestamp = "2026-01-01T02:00:00Z".parse().unwrap();
        let select = |cluster: &Cluster, backups: &[CretoBackup], keys: &[String]| {
            select(cluster, backups, keys, now)
        };
        let ring = ["k1".to_owned(), "k2".to_owned()];

        let expected = Watermark { first: 3, sequence: 9, chain_hash: "h".into(), archive: None };
        assert_eq!(select(&cluster, &backups[..1], &ring), Some(expected));
        assert_eq!(select(&cluster, &backups[..1], &ring[1..]), None);
        assert_eq!(select(&cluster, &backups, &ring), None);

        for (expired, first) in [(1, 3), (2, 1)] {
            let mut backup = backups[0].clone();
            backup.status.as_mut().unwrap().expired_sequence = Some(expired);
            assert_eq!(select(&cluster, &[backup], &ring).unwrap().first, first);
        }

        let mut named = [backups[0].clone()];
        let status = named[0].status.as_mut().unwrap();
        status.archive_ids = vec!["a".into()];
        status.archive_complete = Some(false);
        for abandoned in [vec![], vec!["s3://old".to_owned()]] {
            let expected = ArchiveIdentity {
                ids: ["a".into()].into(),
                replaces_others: !abandoned.is_empty(),
            };
            cluster.spec.backup.as_mut().unwrap().abandoned_destinations = abandoned;
            assert_eq!(select(&cluster, &named, &ring).unwrap().archive, Some(expected));
        }

        for (continuous, hours, counts) in
            [(json!(null), 34 * 24, true), (json!(null), 35 * 24, false), (json!({}), 2, false)]
        {
            cluster.spec.backup.as_mut().unwrap().continuous =
                serde_json::from_value(continuous).unwrap();
            let later = now + std::time::Duration::from_hours(hours);
            assert_eq!(super::select(&cluster, &named, &ring, later).is_some(), counts);
        }

        cluster.spec.backup.as_mut().unwrap().destination.s3.as_mut().unwrap().prefix = None;
        assert_eq!(select(&cluster, &backups[..1], &ring), None);
    }
}
