//! Derives `status.summary`, the columns that `kubectl get` prints.
//!
//! They are computed after the conditions, and follow QuorumAvailable (whether enough validators
//! participate to finalize records), so that no column contradicts another.

use super::{
    conditions::{find, sentence},
    reason::{Reason, condition},
};
use crate::cluster::members::Participation;
use cretoai_crds::{CretoClusterStatus, QuorumStatus, Summary};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Returns the columns for `status`, which has its new conditions and still its earlier summary.
pub(super) fn summary(
    status: &CretoClusterStatus,
    quorum: &QuorumStatus,
    participation: &Participation,
) -> Summary {
    let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);

    // A validator that is suspected of violating the protocol may stop at any moment, so it does
    // not count as spare.
    let suspected = participation
        .members
        .iter()
        .filter(|member| member.votes() && status.suspected.contains(&member.name));
    let spare = quorum.participating - count(suspected.count()) - quorum.required;
    let format_columns = |nodes: i32, spare: i32| {
        let faulty = spare.min(quorum.fault_tolerance).max(0);
        // Under protocol 4, more validators may be absent than may be Byzantine.
        let absent = if spare > faulty { format!(" or {spare} down") } else { String::new() };
        (format!("{nodes}/{}", quorum.size), format!("{faulty} faulty{absent}"))
    };

    let available = find(&status.conditions, condition::QUORUM).map(|found| found.status.as_str());
    let is_enough = quorum.participating >= quorum.required;
    let is_deleting = find(&status.conditions, condition::QUORUM)
        .is_some_and(|found| found.reason == Reason::WaitingForDeletion.as_str());
    let (nodes, tolerates) = match (available, &status.summary) {
        // Validators that are being deleted may still respond, but serve nobody.
        _ if is_deleting => format_columns(0, 0),
        // During the grace period, the columns describe the same reconcile as the condition.
        (Some("True"), Some(before)) if !is_enough => {
            (before.nodes.clone(), before.tolerates.clone())
        }
        (Some("True"), _) => format_columns(quorum.participating, spare),
        // These validators respond, but only those that are ready are connected to the others.
        (Some("False"), _) if is_enough => format_columns(count(participation.ready()), 0),
        _ => format_columns(quorum.participating, 0),
    };

    Summary {
        nodes,
        quorum: quorum_column(&status.conditions, quorum.required),
        tolerates,
        suspected: if status.suspected.is_empty() {
            "none".to_string()
        } else {
            status.suspected.join(", ")
        },
        status: sentence(&status.conditions),
    }
}

/// Returns the column QUORUM: the condition QuorumAvailable, and the size of a quorum.
pub(super) fn quorum_column(conditions: &[Condition], required: i32) -> String {
    let quorum = find(conditions, condition::QUORUM);
    // A cluster that is stopped on purpose must not look like an outage.
    if let Some(state @ ("Standby" | "Hibernating" | "Hibernated")) =
        quorum.map(|found| found.reason.as_str())
    {
        return state.to_lowercase();
    }

    let available = match quorum.map(|found| found.status.as_str()) {
        Some("True") => "yes",
        Some("False") => "no",
        _ => "unknown",
    };
    format!("{available} (needs {required})")
}
