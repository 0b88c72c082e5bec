//! Derives `status.summary`, the columns that `kubectl get` prints.
//!
//! They are computed after the conditions, and follow QuorumAvailable (whether enough validators
//! participate to finalize records), so that no column contradicts another.
//!
//! The validators are the `size` nodes that vote, and a record needs `required` votes. A validator
//! participates if the operator finds that it follows the newest records. Those that participate
//! beyond `required` are spare: so many more may go down before the chain stops.
//!
//! A faulty validator may also lie, and the chain is safe against only `fault_tolerance` of those.
//! The column TOLERATES therefore shows the smaller of the two numbers as "faulty", and adds the
//! spare ones as "down" if they are more. That happens only from version 4 of the chain's protocol
//! on, in which six validators decide with four votes:
//!
//! ```text
//! size  required  fault_tolerance  participating   NODES  QUORUM         TOLERATES
//! 4     3         1                4               4/4    yes (needs 3)  1 faulty
//! 4     3         1                3               3/4    yes (needs 3)  0 faulty
//! 4     3         1                2               2/4    no (needs 3)   0 faulty
//! 6     4         1                6               6/6    yes (needs 4)  1 faulty or 2 down
//! 6     4         1                5               5/6    yes (needs 4)  1 faulty
//! ```

use super::{
    conditions::{find, sentence},
    reason::{Reason, condition},
};
use crate::cluster::members::Participation;
use cretoai_crds::{CretoClusterStatus, QuorumStatus, Summary};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Returns the columns for `status`, which has its new conditions and still its earlier summary.
///
/// `quorum` has the counts of this reconcile, and `participation` the state of each validator.
pub(super) fn summary(
    status: &CretoClusterStatus,
    quorum: &QuorumStatus,
    participation: &Participation,
) -> Summary {
    let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);

    // A validator is suspected if the chain holds proof that it violated the protocol. It may stop
    // at any moment, so it does not count as spare. Only those are subtracted that surely vote now,
    // by their own report and that of their peers.
    let suspected = participation
        .members
        .iter()
        .filter(|member| member.votes() && status.suspected.contains(&member.name));
    let spare = quorum.participating - count(suspected.count()) - quorum.required;
    // Returns NODES and TOLERATES. `spare` is negative if too few validators participate.
    let format_columns = |nodes: i32, spare: i32| {
        let faulty = spare.min(quorum.fault_tolerance).max(0);
        // Under protocol 4, more validators may be absent than may be Byzantine.
        let absent = if spare > faulty { format!(" or {spare} down") } else { String::new() };
        (format!("{nodes}/{}", quorum.size), format!("{faulty} faulty{absent}"))
    };

    let available = find(&status.conditions, condition::QUORUM).map(|found| found.status.as_str());
    let is_enough = quorum.participating >= quorum.required;
    // The pods of an earlier CretoCluster of this name are still being deleted.
    let is_deleting = find(&status.conditions, condition::QUORUM)
        .is_some_and(|found| found.reason == Reason::WaitingForDeletion.as_str());
    let (nodes, tolerates) = match (available, &status.summary) {
        // Validators that are being deleted may still respond, but serve nobody.
        _ if is_deleting => format_columns(0, 0),
        // The condition stays True for a grace period of some seconds when nodes merely miss a
        // poll. The new counts would then show a quorum of too few nodes, so the earlier columns
        // stay.
        (Some("True"), Some(before)) if !is_enough => {
            (before.nodes.clone(), before.tolerates.clone())
        }
        (Some("True"), _) => format_columns(quorum.participating, spare),
        // Enough validators respond to the operator, but they do not reach each other. NODES then
        // counts only the ready ones, which report that they are connected to a quorum.
        (Some("False"), _) if is_enough => format_columns(count(participation.ready()), 0),
        // Without a certain quorum, no further failure is tolerated.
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
        // This is the message of the most important condition.
        status: sentence(&status.conditions),
    }
}

/// Returns the column QUORUM: the condition QuorumAvailable, and the size of a quorum.
pub(super) fn quorum_column(conditions: &[Condition], required: i32) -> String {
    let quorum = find(conditions, condition::QUORUM);
    // A cluster that is stopped on purpose must not look like an outage. A standby has no chain
    // until it is restored from a backup, and hibernation stops all pods.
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
