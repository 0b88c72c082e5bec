//! Helpers that read CretoBackup resources, for the plan and the status of a cluster.
//!
//! A CretoBackup copies a chain (the cluster's ledger) to a destination bucket. It counts only once
//! it is verified, which means that it was downloaded and replayed. The constants are the values of
//! its `status.phase`, in the order in which it passes them. It ends in one of the last two.

use cretoai_crds::{Backup, CretoBackup, HOLD_ANNOTATION, LastBackup};
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::ResourceExt;

/// The backup waits for its turn, or for a node.
pub const PENDING: &str = "Pending";
/// A Job reads the chain and uploads it.
pub const RUNNING: &str = "Running";
/// A Job downloads the backup and replays it.
pub const VERIFYING: &str = "Verifying";
/// The backup is verified.
pub const COMPLETED: &str = "Completed";
/// The backup has failed for good.
pub const FAILED: &str = "Failed";

pub(crate) fn created_at(backup: &CretoBackup) -> Option<Timestamp> {
    backup.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Returns `status.phase`, which is empty until the backup's controller has written one.
pub(crate) fn phase(backup: &CretoBackup) -> &str {
    backup.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Returns true if a backup is of another chain than `chain_id`. The CretoBackups of a deleted
/// cluster stay, and the next cluster of the same name may have a new chain. A backup whose status
/// names no chain yet is not foreign.
pub(crate) fn is_foreign(backup: &CretoBackup, chain_id: Option<&str>) -> bool {
    let backup_chain = backup.status.as_ref().and_then(|status| status.chain_id.as_deref());
    backup_chain.is_some() && backup_chain != chain_id
}

/// Returns the backup's summary for the cluster's status, if it is verified.
fn verified(backup: &CretoBackup) -> Option<LastBackup> {
    let status = backup.status.as_ref().filter(|status| status.verified_at.is_some())?;
    Some(LastBackup {
        name: backup.metadata.name.clone()?,
        id: status.id.clone()?,
        sequence: status.sequence?,
        time: Time(created_at(backup)?),
    })
}

/// Returns the newest verified backup of this chain in the destination that the spec names now. If
/// `spec` is `None`, a backup in any destination counts.
#[must_use]
pub fn newest_verified(
    spec: Option<&Backup>,
    chain_id: Option<&str>,
    backups: &[CretoBackup],
) -> Option<LastBackup> {
    let is_in_destination = |backup: &CretoBackup| {
        spec.zip(backup.status.as_ref())
            .is_none_or(|(spec, status)| status.is_in(&spec.destination))
    };
    let ours =
        backups.iter().filter(|backup| !is_foreign(backup, chain_id) && is_in_destination(backup));
    ours.filter_map(verified).max_by_key(|backup| backup.time.0)
}

/// Returns true if the hold annotation protects a backup from deletion. Any value but "false"
/// holds, because a typo must not delete a backup.
pub(crate) fn is_held(backup: &CretoBackup) -> bool {
    backup.annotations().get(HOLD_ANNOTATION).is_some_and(|value| value != "false")
}

/// Returns true if a backup has yet to complete or fail. One that is being deleted never will.
pub(crate) fn is_unfinished(backup: &CretoBackup) -> bool {
    backup.metadata.deletion_timestamp.is_none() && ![COMPLETED, FAILED].contains(&phase(backup))
}
