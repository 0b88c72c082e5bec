//! Decides whether a retained chain is the result of the restore that `spec.bootstrap` requests.
//! Only then may a new CretoCluster adopt it. A chain is the cluster's ledger, and it is retained
//! if its volumes and genesis have outlived a deleted CretoCluster of the same name.
//!
//! The genesis of a restored chain (the signed document that starts it) names its origin: the old
//! chain and the checkpoint (a signed state) from which it continues, but no backup. So the request
//! is recorded in an annotation of the genesis ConfigMap, and a later CretoCluster must request the
//! same.

use crate::cluster::view::ClusterView;
use cretoai_crds::Recovery;
use cretoai_types::{Genesis, REMEMBERED_MS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// A restore request, as the annotation records it. The fields are those of
/// `spec.bootstrap.recovery`.
///
/// `backup` names a CretoBackup, and `id` a backup in the bucket, or is `latest`. `sequence` (a
/// record's number) or `time` is the point at which the restore stops. `chain_hash` is the hash of
/// the history at which the backup must end.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    chain_hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requested_at: Option<Time>,
}

impl Request {
    /// Builds the request of the spec. If that names a CretoBackup, the id comes from its status.
    fn of(view: &ClusterView, recovery: &Recovery) -> Self {
        Self {
            backup: recovery.backup.clone(),
            id: recovery.id.clone().or_else(|| view.recovery_backup.as_ref()?.id.clone()),
            sequence: recovery.sequence,
            time: recovery.time.clone(),
            chain_hash: recovery.chain_hash.clone(),
            requested_at: recovery.requested_at.clone(),
        }
    }

    /// Returns true if both requests name the same backup and the same point in it.
    fn is_same(&self, other: &Self) -> bool {
        // The name of a CretoBackup can be reused, so it decides only if the id is unknown.
        let same_backup = match (&self.id, &other.id) {
            // What `latest` means depends on when it is requested.
            (Some(left), Some(right)) => {
                left == right && (left != "latest" || self.requested_at == other.requested_at)
            }
            _ => self.backup.is_some() && self.backup == other.backup,
        };

        // The hash is optional, so it is compared only if both requests have one.
        let hashes = self.chain_hash.as_ref().zip(other.chain_hash.as_ref());
        same_backup
            && hashes.is_none_or(|(left, right)| left.eq_ignore_ascii_case(right))
            && (self.sequence, &self.time) == (other.sequence, &other.time)
    }
}

/// Returns the annotation for the genesis of a chain that is restored now.
pub(crate) fn annotation(view: &ClusterView) -> Option<String> {
    let recovery = &view.cluster.spec.bootstrap.as_ref()?.recovery;
    serde_json::to_string(&Request::of(view, recovery)).ok()
}

/// Returns true if `retained` is the chain that the spec requests. Without `spec.bootstrap`, any
/// is.
pub(super) fn is_requested(view: &ClusterView, retained: &Genesis) -> bool {
    let Some(bootstrap) = &view.cluster.spec.bootstrap else { return true };
    // A genesis without an origin started an empty chain, and so is the result of no restore.
    let Some(origin) = &retained.origin else { return false };

    let recovery = &bootstrap.recovery;
    let backup = view.recovery_backup.as_ref();
    let chain_id = recovery.chain_id.as_ref().or_else(|| backup?.chain_id.as_ref());
    if chain_id.is_some_and(|id| !id.eq_ignore_ascii_case(&origin.chain_id.to_string())) {
        return false;
    }

    let recorded = view.restored_from.as_deref().and_then(|text| serde_json::from_str(text).ok());
    if let Some(recorded) = recorded {
        return Request::of(view, recovery).is_same(&recorded);
    }

    // Operators before 0.2.0 recorded nothing, so the chain is accepted unless its origin
    // contradicts the request. A restore stops at the last checkpoint that is not after the
    // requested point. The origin may thus lie before that point, but not after it or after the
    // `end` of the backup.
    let sequence = i128::from(origin.sequence().0);
    let end = backup.and_then(|status| status.sequence);
    let within = |bound: Option<i64>| bound.is_none_or(|bound| sequence <= i128::from(bound));
    // The origin's time is that of the last restored record plus `REMEMBERED_MS`, a margin that
    // keeps old writes from executing again. The margin is removed for the comparison.
    let time_ms = i128::from(origin.time_ms.saturating_sub(REMEMBERED_MS));
    match (recovery.sequence, &recovery.time) {
        // Without a point, the whole backup is requested, so the origin must be its last record.
        (None, None) => end.is_none_or(|end| sequence == i128::from(end)),
        (point, time) => {
            within(point)
                && within(end)
                && time.as_ref().is_none_or(|time| time_ms <= i128::from(time.0.as_millisecond()))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn latest_at_another_time_is_another_request() {
        let request = |id: &str, day: u8| -> Request {
            let time = format!("2026-01-0{day}T00:00:00Z");
            serde_json::from_value(serde_json::json!({ "id": id, "requestedAt": time })).unwrap()
        };
        assert!(request("latest", 1).is_same(&request("latest", 1)));
        assert!(!request("latest", 1).is_same(&request("latest", 2)));
        assert!(request("monday", 1).is_same(&request("monday", 2)));
    }
}
