//! Derives the condition PruningBlocked, as part of a reconcile's check of the backups.
//!
//! Pruning deletes old records from the validators' volumes. With `requireArchived`, a node prunes
//! only up to the watermark, which the operator sends to tell it how far verified backups reach.
//! The condition comes from the nodes' responses to that.
//!
//! A backup is verified once it has been read back from its destination, a bucket. The archiver,
//! which uploads new records between backups, sends watermarks too. True is the unhealthy status:
//! nodes then keep more than `spec.storage.records` allows.

use crate::{
    cluster::{Finding, plan::components::watermark},
    spec::Cluster,
};
use cretoai_control::archiver::PruningStatus;
use cretoai_crds::conditions::KEY_NOT_SAVED;

/// Returns the condition, unless the cluster needs no watermark. `error` says why the watermark was
/// not sent, and `nodes` has the response of each node by name.
pub(in crate::cluster::status) fn finding(
    cluster: &Cluster,
    error: Option<String>,
    nodes: &[(String, PruningStatus)],
) -> Option<Finding> {
    if !watermark::is_required(cluster) {
        return None;
    }

    if cluster.spec.backup.is_none() {
        let message = "nothing is pruned, because no backup has the records; set spec.backup, or set \
                   spec.storage.records.requireArchived to false to delete them for good";
        return Some(("True", "NoBackups", message.to_owned()));
    }
    // In the next two cases the operator sends no watermark. A generated key that no person has
    // saved would be lost with the namespace, and the backups that it encrypts could not be read.
    if cluster.has_unsaved_key() {
        let message =
            "nothing is pruned until `kubectl creto recovery-file` has saved the backup key";
        return Some(("True", KEY_NOT_SAVED, message.to_owned()));
    }
    if !cluster.runs_supported_image() {
        let message = "nothing is pruned until all nodes run the same supported image, because \
                   spec.storage.records.requireArchived is in force";
        return Some(("True", "WaitingForImage", message.to_owned()));
    }

    Some(error.map_or_else(|| evaluate(nodes), |error| ("Unknown", "NodesUnreachable", error)))
}

/// Returns the condition for the nodes' responses. It is False only if all of them confirm that
/// they prune nothing but archived records, and none is blocked.
fn evaluate(nodes: &[(String, PruningStatus)]) -> Finding {
    let blocked: Vec<&str> =
        nodes.iter().filter(|(_, node)| node.blocked).map(|(name, _)| name.as_str()).collect();
    // A node that has pruned against one destination refuses a watermark from another, unless that
    // has received the first one's records. It may refuse the watermark of an older backup and
    // accept the archiver's, so only nodes without any watermark count here.
    let unarchived = nodes.iter().map(|(_, node)| node).filter(|node| node.archived.is_none());

    // `refusal` returns advice if any of these nodes has refused. Only that fact is used, because
    // the message here names the fix in terms of the spec.
    if PruningStatus::refusal(unarchived).is_some() {
        let message = "pruning waits, because the destination lacks the history of the earlier one; run \
                   `cretoai-backup copy` and make a backup, or list that one in \
                   spec.backup.abandonedDestinations";
        ("True", "OtherArchive", message.to_owned())
    } else if !blocked.is_empty() {
        let message = format!(
            "{} exceed spec.storage.records, but no recently verified backup has their oldest records; \
             check BackupHealthy and ContinuousArchiving, or create a backup",
            blocked.join(", ")
        );
        ("True", "NotArchived", message)
    } else if nodes.is_empty() {
        ("Unknown", "NodesUnreachable", "no node responded".to_owned())
    } else if nodes.iter().all(|(_, node)| node.required) {
        ("False", "AsExpected", "nodes prune only what a verified backup holds".to_owned())
    } else {
        ("Unknown", "RollingOut", "not all nodes have loaded requireArchived yet".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_false_only_if_every_response_confirms_the_guard() {
        let node = |required, blocked| {
            ("prod-0".to_owned(), PruningStatus { required, blocked, ..PruningStatus::default() })
        };

        assert_eq!(evaluate(&[node(true, false)]).0, "False");
        assert_eq!(evaluate(&[node(true, false), node(true, true)]).0, "True");
        assert_eq!(evaluate(&[node(true, false), node(false, false)]).0, "Unknown");

        let mut refusing = node(true, true);
        refusing.1.awaited_archives.insert("a".repeat(16));
        assert_eq!(evaluate(&[refusing]).1, "OtherArchive");
        assert_eq!(evaluate(&[]).0, "Unknown");
    }
}
