//! Derives the condition Hibernated and `status.chainEnd`, and adjusts the other conditions: a
//! hibernating cluster is not ready, but nothing is wrong with it.
//!
//! `spec.hibernate` stops all pods and keeps the volumes. A cluster with continuous archiving
//! drains first: it refuses clients until the archiver has uploaded every record to the bucket. If
//! a quorum of the validators confirms the last record, that becomes the chain's end, which a
//! restore can require with `--end`.
//!
//! The reason of Hibernated is also state: the next reconcile reads from it how far the drain is.
//! The reasons follow each other in this order:
//!
//! 1. Running: the spec does not ask for hibernation, or it has not begun.
//! 2. WaitingForArchive: the cluster drains. If that takes too long, it is reported as stalled, but
//!    goes on waiting. A cluster without an archiver skips this step.
//! 3. Hibernating: the pods are stopping. The reason is HibernatingWithoutEnd instead if too few
//!    validators (voting nodes) responded to confirm the last record.
//! 4. Hibernated: all pods have stopped. Only now is the condition True.

use super::reason::{Finding, Reason, condition, condition_status};
use crate::{
    cluster::{
        apply::StepError,
        plan::{Assessment, Drain, DrainWaitReason},
    },
    spec::Cluster,
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};
use std::sync::Arc;

/// A drain is stalled once it has taken this much longer than the archiver may lag.
const DRAIN_TIMEOUT_SECONDS: i64 = 300;

/// Returns true if the pods were stopped without [`Drain::Confirmed`]. Stopped nodes cannot be
/// polled again, so the reason of the condition Hibernated carries that fact from one reconcile to
/// the next.
fn lacks_end(cluster: &Cluster) -> bool {
    // After WaitingForArchive, the pods stop only if the drain was given up. After Hibernated, the
    // previous status already has the end, if there is one.
    match cluster.hibernation_reason() {
        Some("WaitingForArchive" | "HibernatingWithoutEnd") => true,
        Some("Hibernated") => cluster.status.chain_end.is_none(),
        Some("Hibernating") => false,
        // There was no drain, so what an earlier archiver reported must not become the end.
        _ => cluster.status.archive.as_ref().is_some_and(|archive| archive.sequence.is_some()),
    }
}

/// Returns when the drain began, if an earlier reconcile has recorded that.
fn draining_since(cluster: &Cluster) -> Option<Timestamp> {
    let hibernated = cluster.condition(condition::HIBERNATED)?;
    (hibernated.reason == Reason::WaitingForArchive.as_str())
        .then_some(hibernated.last_transition_time.0)
}

/// Records the start of a drain as the transition time of Hibernated. That condition stays False
/// then, so its time would not change by itself.
pub(super) fn start_deadline(cluster: &Cluster, conditions: &mut [Condition], now: Timestamp) {
    if cluster.drains()
        && draining_since(cluster).is_none()
        && let Some(found) =
            conditions.iter_mut().find(|found| found.type_ == condition::HIBERNATED)
    {
        found.last_transition_time = Time(now);
    }
}

/// Returns true if the drain has exceeded its deadline.
fn is_overdue(cluster: &Cluster, now: Timestamp) -> bool {
    draining_since(cluster).zip(cluster.continuous()).is_some_and(|(since, continuous)| {
        now.duration_since(since).as_secs()
            > DRAIN_TIMEOUT_SECONDS + i64::from(continuous.max_lag_seconds)
    })
}

/// Returns a message that says what the drain waits for, with the command that shows why.
fn describe(cluster: &Cluster, wait_reason: DrainWaitReason) -> String {
    let name = &cluster.names.cluster;
    let namespace = &cluster.names.namespace;
    let status_command = format!("kubectl creto status {name}");
    let logs_command = format!("kubectl logs deployment/{}", cluster.names.archiver());

    let (cause, command) = match wait_reason {
        DrainWaitReason::Clients => {
            ("the gateways have stopped and the nodes refuse clients", status_command)
        }
        // Most validators lack a record that the archive has.
        DrainWaitReason::Rollback => {
            ("the archive and the validators have the same history", status_command)
        }
        // The list of API clients has changed, and a restore must not bring back a revoked one.
        DrainWaitReason::ClientList => ("a new archiver has stored the client list", logs_command),
        DrainWaitReason::Archiver => ("the archiver has stored the last records", logs_command),
        DrainWaitReason::Quorum => {
            ("a quorum of validators confirms the last record", status_command)
        }
    };
    format!(
        "hibernation waits until {cause}; see `{command} -n {namespace}`. Set spec.hibernate to \
         false to admit clients again, or spec.backup.continuous.disabled to true to stop without \
         a chainEnd"
    )
}

/// Returns the value of `status.chainEnd`: the chain's ID and the number of its last record. There
/// is one only if the chain has stopped for good, and a quorum has confirmed that the archive has
/// every record.
pub(super) fn chain_end(cluster: &Cluster, assessment: &Assessment) -> Option<String> {
    let spec = &cluster.spec;
    let status = &cluster.status;

    // `hibernation` counts the pods that have yet to stop.
    let has_no_pods = assessment.hibernation == Some(0);
    // `spec.members` names validators elsewhere, which may continue the chain.
    let runs_all_validators = spec.members.is_none();
    if !has_no_pods || !runs_all_validators || lacks_end(cluster) {
        return None;
    }

    // The archive must be in the present bucket, and reach the chain's newest known sequence.
    let backup = spec.backup.as_ref().filter(|backup| backup.continuous.is_some())?;
    let archive =
        status.archive.as_ref().filter(|archive| archive.place == backup.destination.location())?;
    let sequence = archive.sequence.filter(|archived| Some(*archived) >= status.sequence)?;
    Some(format!("{}:{sequence}", status.chain_id.as_ref()?))
}

/// Returns the condition Hibernated.
pub(super) fn finding(cluster: &Cluster, assessment: &Assessment) -> Finding {
    // `hibernation` is the number of pods that have yet to stop, and is absent during the drain.
    let (reason, message) = match (assessment.hibernation, assessment.drain) {
        (Some(0), _) => {
            let stopped = "hibernated: all pods are stopped and the volumes are kept; set \
                           spec.hibernate to false to resume";
            let message = match chain_end(cluster, assessment) {
                Some(end) => format!("{stopped}, or restore with --end {end}"),
                None if cluster.continuous().is_some() => format!(
                    "{stopped}. No quorum has confirmed the last record, so the volumes may hold \
                     records that the archive lacks"
                ),
                None => stopped.to_owned(),
            };
            (Reason::Hibernated, message)
        }
        (Some(pods), _) => (
            if lacks_end(cluster) { Reason::HibernatingWithoutEnd } else { Reason::Hibernating },
            format!("hibernating: waiting for {pods} pods to stop"),
        ),
        // These two reasons make the next reconcile stop the nodes.
        (None, Some(Drain::Confirmed)) => {
            (Reason::Hibernating, "hibernating: the archive has all records".to_owned())
        }
        (None, Some(Drain::Unconfirmed)) => (
            Reason::HibernatingWithoutEnd,
            "hibernating: too few validators respond to confirm the last record".to_owned(),
        ),
        (None, Some(Drain::Waiting(wait_reason))) => {
            (Reason::WaitingForArchive, describe(cluster, wait_reason))
        }
        (None, None) if cluster.spec.hibernate => (
            Reason::Running,
            "spec.hibernate takes effect once the chain exists and the operator can act".to_owned(),
        ),
        (None, None) => (Reason::Running, "spec.hibernate is false".to_owned()),
    };

    let status = condition_status(reason == Reason::Hibernated);
    Finding { kind: condition::HIBERNATED, status, reason, message }
}

/// Returns the condition `original` as it applies while the cluster drains or hibernates.
///
/// `None` keeps the previous condition, because only running nodes can change it.
pub(super) fn adjust(
    cluster: &Cluster,
    assessment: &Assessment,
    errors: &[Arc<StepError>],
    original: Finding,
    now: Timestamp,
) -> Option<Finding> {
    let with_hibernation_reason = |kind, status| {
        let Finding { reason, message, .. } = finding(cluster, assessment);
        // Tools match the reasons of the other conditions, and need no second one for this phase.
        let reason =
            if reason == Reason::HibernatingWithoutEnd { Reason::Hibernating } else { reason };
        Finding { kind, status, reason, message }
    };

    // While the cluster drains, its nodes still run, but clients are refused on purpose.
    if cluster.drains() && !cluster.spec.paused && errors.is_empty() {
        let is_stalled =
            matches!(assessment.drain, Some(Drain::Waiting(_))) && is_overdue(cluster, now);
        let status = match original.kind {
            condition::READY => "False",
            condition::STALLED => condition_status(is_stalled),
            // The drain itself has stopped the gateway, the pods that serve clients.
            condition::DEGRADED if original.reason == Reason::GatewayNotReady => "False",
            condition::PROGRESSING | condition::RECONCILING => condition_status(!is_stalled),
            _ => return Some(original),
        };
        return Some(with_hibernation_reason(original.kind, status));
    }

    // From here on, the pods are stopping or have stopped.
    let Some(pods) = assessment.hibernation else { return Some(original) };
    let status = match original.kind {
        // Proof against a validator, the spread over hosts and a match of the keys cannot be
        // observed without pods.
        condition::BYZANTINE | condition::FAILURE_DOMAINS => return None,
        condition::KEYS if original.status != "False" => return None,
        // While a step fails, the pods may still be serving.
        _ if !errors.is_empty() => return Some(original),
        condition::READY | condition::QUORUM | condition::DEGRADED | condition::STALLED => "False",
        condition::PROGRESSING | condition::RECONCILING => condition_status(pods > 0),
        _ => return Some(original),
    };
    Some(with_hibernation_reason(original.kind, status))
}
