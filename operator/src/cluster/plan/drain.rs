//! Assesses the drain that precedes hibernation: the cluster first refuses clients, and stops its
//! nodes once the archive (the continuous backup in the bucket) has all records.
//!
//! Hibernation stops all pods and keeps the volumes. It is the first half of a switchover, the
//! planned move of a ledger to another cluster, which restores the archive. The archiver is the pod
//! that writes the archive, and the gateway is the proxy through which clients reach the nodes.
//!
//! Records are numbered by their sequence. A quorum is `q` validators, the nodes that vote, and any
//! `w` validators include an honest one. The archiver needs a quorum to certify (sign) the records.
//!
//! Only validators that respond after clients were refused can establish where the chain ends.
//! `status.sequence` is merely a lower bound: if ten events are acknowledged while the operator is
//! down, and then the validators fail, it is ten records short.

use crate::cluster::view::{ClusterView, Report};
use cretoai_archive_rules::status::ROLLBACK;
use cretoai_control::api::NodeStatus;
use cretoai_crds::conditions::kind;
use cretoai_types::believed;

/// How long the quorum must be lost before the nodes stop without a confirmed last sequence. One
/// slow response thus does not cost a switchover that confirmation.
const QUORUM_TIMEOUT_MS: i64 = 60_000;

/// How far a draining cluster has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// A quorum refuses clients, and has no record that the archive lacks.
    Confirmed,
    /// The archive has all known records, but the silent validators may have more.
    Unconfirmed,
    /// The nodes must keep running.
    Waiting(DrainWaitReason),
}

/// What a draining cluster waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainWaitReason {
    /// A gateway or a node may still accept writes.
    Clients,
    /// The archive has another history than the validators.
    Rollback,
    /// The current client list, which says whose tokens the gateway admits, has not reached the
    /// bucket.
    ClientList,
    /// The archive lacks records, and a quorum can certify them.
    Archiver,
    /// Too few validators respond to certify the last records, or to confirm the end.
    Quorum,
}

/// Returns the state of the drain, if there is one. `voters` names the participating validators.
pub(super) fn assess<'a>(
    view: &ClusterView,
    voters: impl Iterator<Item = &'a str>,
    now_ms: u64,
) -> Option<Drain> {
    let cluster = &view.cluster;
    let quorum = view.quorum();
    if !cluster.drains() {
        return None;
    }
    if let Some(wait_reason) = unmet_precondition(view) {
        return Some(Drain::Waiting(wait_reason));
    }

    let archived = cluster.status.archive.as_ref().and_then(|archive| archive.sequence);
    let archived = archived.map_or(0, i64::unsigned_abs);
    // This is the highest sequence that `w` nodes have reached, so a faulty one cannot inflate it.
    let reported = believed(node_statuses(view).map(|node| node.sequence), quorum.w);
    // The archive lacks records if the nodes, or the last status, show a later sequence than it
    // has.
    let lacks_records =
        reported.max(cluster.status.sequence.map(i64::unsigned_abs)) > Some(archived);

    // A node is closed if it serves only the gateway's key. The gateway is gone by now, so such a
    // node accepts no more writes.
    let closed = voters
        .filter_map(|name| status_of(view.reports.get(&cluster.names.ordinal(name)?)?))
        .filter(|node| node.gateway.is_some());
    let closed = Vec::from_iter(closed);
    let confirming = closed.iter().filter(|node| node.sequence <= archived).count();
    let is_quorum_lost = cluster.condition(kind::QUORUM).is_some_and(|quorum| {
        let since_ms = quorum.last_transition_time.0.as_millisecond();
        quorum.status != "True" && now_ms.cast_signed() - since_ms >= QUORUM_TIMEOUT_MS
    });

    Some(if confirming >= quorum.q && !lacks_records {
        Drain::Confirmed
    } else if closed.len() >= quorum.q {
        Drain::Waiting(DrainWaitReason::Archiver)
    } else if is_quorum_lost && !lacks_records {
        Drain::Unconfirmed
    } else {
        Drain::Waiting(DrainWaitReason::Quorum)
    })
}

fn status_of(report: &Report) -> Option<&NodeStatus> {
    match report {
        Report::Status(status) => Some(status),
        _ => None,
    }
}

fn node_statuses(view: &ClusterView) -> impl Iterator<Item = &NodeStatus> {
    view.reports.values().filter_map(status_of)
}

/// Returns what must happen before the archive's sequence can be compared with the validators'.
fn unmet_precondition(view: &ClusterView) -> Option<DrainWaitReason> {
    let cluster = &view.cluster;
    // Pending writes get at least one reconcile to become final: this reason is in the status only
    // if an earlier reconcile was already draining.
    let has_waited = cluster.hibernation_reason() == Some("WaitingForArchive");
    // An open node serves every client. Fewer than `w` of them do not hold the drain up, because
    // they may all be faulty.
    let open = node_statuses(view).filter(|node| node.gateway.is_none()).count();
    if !has_waited || view.gateway_remains || open >= view.quorum().w {
        return Some(DrainWaitReason::Clients);
    }

    // The archiver reports a rollback if most validators lack a record that it has archived. The
    // archive's sequence then belongs to another history.
    let problems = cluster.status.archive.as_ref().map_or(&[][..], |archive| &archive.problems);
    if problems.iter().any(|code| code == ROLLBACK) {
        return Some(DrainWaitReason::Rollback);
    }

    // A revocation reaches the bucket only through a new archiver pod, so the drain waits for that
    // pod. Otherwise a client that was revoked just before a switchover would be admitted again
    // after it.
    view.awaits_client_list.then_some(DrainWaitReason::ClientList)
}
