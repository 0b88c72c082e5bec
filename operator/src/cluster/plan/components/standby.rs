//! Turns the result of a standby's search Job into `status.standby` and the condition
//! EarlierLedger. A standby is a cluster without a chain, which waits to restore a replicated
//! bucket in a failover.
//!
//! The Job runs the checks that precede a restore, and decides. This module only repeats what it
//! says. A failover is that restore, after the cluster that writes the original bucket is lost.
//!
//! EarlierLedger says whether the bucket holds a ledger of this cluster, so True is the normal
//! state of a standby. A `Finding` is the condition's status, reason and message. A sequence is a
//! record's number.

use crate::cluster::Finding;
use cretoai_crds::{Backup, StandbyStatus};
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use serde::Deserialize;

/// The result of `cretoai-backup ledgers`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SearchOutput {
    restore: Option<Restore>,
    anchor_log: Option<AnchorLog>,
}

/// What a failover would restore.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Restore {
    chain_id: String,
    sequence: i64,
    archived_at: Option<String>,
    /// Whether later records are still on their way to the replicated bucket.
    lagging: bool,
    /// Whether the standby lacks the backup key, so that only the names of objects were checked.
    key_missing: bool,
    /// Says what the Job could not check.
    unchecked: Option<String>,
    /// What puts a failover at risk.
    problem: Option<String>,
    /// The reason why the check has no result.
    error: Option<String>,
}

/// The signing key of the anchor log, which publishes the chain's state to outside witnesses.
#[derive(Default, Deserialize)]
struct AnchorLog {
    key: Option<String>,
    error: Option<String>,
}

/// Returns the new `status.standby` and the condition, or `None` if the Job's result is gone. The
/// status is `None` if the check has failed.
pub(super) fn evaluate(backup: &Backup, result: &str) -> Option<(Option<StandbyStatus>, Finding)> {
    let SearchOutput { restore, anchor_log } = serde_json::from_str(result).ok()?;
    let location = backup.destination.location();
    let log = anchor_log.unwrap_or_default();
    let mut status = StandbyStatus { anchor_key: log.key, ..StandbyStatus::default() };

    let Some(restore) = restore else {
        let message = format!(
            "{location} has no readable backup of this namespace and name; check the replication \
             of the bucket, and spec.backup.destination"
        );
        return Some((Some(status), ("Unknown", "ReplicaEmpty", message)));
    };
    if let Some(reason) = restore.error {
        return Some((
            None,
            ("Unknown", "CheckFailed", format!("cannot check {location}: {reason}")),
        ));
    }

    // Kubernetes drops fractions of a second, so they are dropped here too. Otherwise the stored
    // status would never equal the computed one.
    let time = restore.archived_at.and_then(|time| time.parse::<Timestamp>().ok());
    let time = time.and_then(|time| Timestamp::from_second(time.as_second()).ok());
    let mut summary =
        format!("{location} has chain {} up to sequence {}", restore.chain_id, restore.sequence);
    summary.extend(time.map(|time| format!(", archived at {time}")));
    summary.extend(restore.lagging.then_some("; later records are on their way"));
    summary.extend(restore.unchecked.map(|what| format!("; {what}")));

    status.chain_id = Some(restore.chain_id);
    status.sequence = Some(restore.sequence);
    status.archived_at = time.map(Time);
    status.key_missing = restore.key_missing.then_some(true);

    // The origin is the name of the anchor log that this cluster starts after a failover. A spec
    // names one so that the witnesses can learn the log's key in advance, which needs that key.
    let has_origin = backup.anchoring().is_some_and(|anchoring| anchoring.origin.is_some());
    let (reason, message) = match restore.problem {
        Some(problem) => ("FailoverAtRisk", format!("a failover is at risk: {problem}; {summary}")),
        None if has_origin && status.anchor_key.is_none() => {
            let reason = log.error.as_deref().unwrap_or("the check has found no key of the log");
            let field = "spec.backup.continuous.anchoring.origin";
            ("OriginUnusable", format!("the witnesses cannot learn {field}: {reason}; {summary}"))
        }
        None => ("Standby", summary),
    };
    Some((Some(status), ("True", reason, message)))
}
