//! Whether the validators that are left are still a quorum, enough to decide on new records.
//!
//! `status` and `restore --lost-quorum` use this to tell whether a chain has to be replaced. The
//! size of a quorum depends on the chain's protocol, so it is read from the status or the nodes,
//! and never computed from the number of validators.
//!
//! A chain is the replicated log, and its validators are the nodes that vote on it. Each signs with
//! a key on its volume, so one that has lost its volume responds, but cannot vote. A `Snapshot` has
//! the CretoCluster and the status that each node reports about itself.

use crate::snapshot::Snapshot;
use cretoai_control::api::Role;

/// Returns the number of validators that a decision needs, if anybody reports it. The operator's
/// figure counts, or else the highest that a node of this chain reports.
pub fn quorum_size(snapshot: &Snapshot) -> Option<usize> {
    let status = snapshot.cluster.status.as_ref()?;
    let nodes =
        snapshot.node_statuses.values().flatten().filter(|node| node.chain_id == status.chain_id);
    match &status.quorum {
        Some(quorum) => usize::try_from(quorum.required).ok(),
        None => nodes.filter_map(|node| usize::try_from(node.quorum?.required).ok()).max(),
    }
}

/// Returns true if a quorum of the validators responds with its keys, so that the chain can go on.
///
/// They need not be ready. Where NetworkPolicies are enforced, the fence (with which a replacement
/// cuts off the old chain) keeps validators that return from reaching each other. A validator that
/// contradicts the other nodes is `Dissenting`, and does not count.
pub fn has_quorum_of_keys(snapshot: &Snapshot) -> bool {
    let Some(status) = &snapshot.cluster.status else { return false };
    let responding = (status.members.iter())
        .filter(|member| member.role != "Dissenting" && responds_with_key(snapshot, &member.name));
    quorum_size(snapshot).is_some_and(|size| responding.count() >= size)
}

/// Returns true if the validator of this name responds, and still has its key.
///
/// The node's role shows that: a `Validator` votes, and one that is `Checking` has just started and
/// asks the others what it signed before.
pub fn responds_with_key(snapshot: &Snapshot, name: &str) -> bool {
    let chain_id = snapshot.cluster.status.as_ref().and_then(|status| status.chain_id.as_ref());
    snapshot.node_statuses.get(name).into_iter().flatten().any(|node| {
        node.chain_id.as_ref() == chain_id && matches!(node.role, Role::Validator | Role::Checking)
    })
}
