//! Plans the operator's part in `kubectl creto restore --lost-quorum`, which replaces a chain that
//! has too few validators (the nodes that vote) left to commit. That command is a kubectl plugin.
//! It backs up what the nodes have, deletes the chain, and restores the backup as a new chain in
//! the same CretoCluster. It records its progress in an annotation there, and each reconcile checks
//! that first.
//!
//! 1. While the annotation names the chain, the operator fences it: the gateways stop, the Service
//!    selects no node, the nodes refuse clients, and their NetworkPolicies admit no client.
//!    They admit no peer either, until a quorum of the validators responds with its keys.
//! 2. Once the annotation has a verified sequence, the plugin deletes the StatefulSet, the volumes
//!    and the genesis. The operator must not repair them, and takes no step at all.
//! 3. When they are gone, the operator clears the status. The plugin can then set `spec.bootstrap`,
//!    and the restore runs as in a new cluster. No other chain starts meanwhile.
//!
//! The gateways are the proxies for clients, the genesis is the chain's first document, and the
//! verified sequence is the number of the last record that the bucket is known to have. This file
//! decides stages 2 and 3. The fence is part of the rendered objects and of `gateway_access`.

use crate::cluster::view::{ClusterView, GenesisConfigMap};
use cretoai_crds::replacement::{ANNOTATION, Replacement};

/// Returns the replacement once the plugin has verified the backup in the bucket.
fn verified(view: &ClusterView) -> Option<&Replacement> {
    view.cluster.replacement.as_ref().filter(|replacement| replacement.verified.is_some())
}

/// Returns true if `spec.bootstrap` asks for the restore of the replaced chain.
fn is_restore_requested(view: &ClusterView, replacement: &Replacement) -> bool {
    let recovery = view.cluster.spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery);
    recovery.is_some_and(|recovery| recovery.chain_id.as_ref() == Some(&replacement.chain_id))
}

/// Returns why the operator takes no step, if it has to wait for the plugin.
pub(super) fn waits(view: &ClusterView) -> Option<String> {
    let cluster = &view.cluster;
    let replacement = verified(view)?;
    let chain = &replacement.chain_id;
    let name = &cluster.names.cluster;
    let command = format!("`kubectl creto restore {name} --lost-quorum`");

    // This is stage 2: the status still names the chain that the annotation names.
    if cluster.is_being_replaced() {
        return Some(format!(
            "{command} is deleting the volumes of chain {chain}; if it has stopped, run it again"
        ));
    }

    // This is stage 3: the status is cleared. Without the request for a restore, the operator would
    // take the cluster for a new one, and start an empty chain.
    let may_start_another =
        !cluster.status.bootstrapped && !is_restore_requested(view, replacement);
    may_start_another.then(|| {
        format!(
            "chain {chain} is deleted, and {command} has yet to request its restore; if it has \
             stopped, run it again, or remove the annotation {ANNOTATION} to start another chain"
        )
    })
}

/// Returns true if nothing is left of the replaced chain.
pub(super) fn is_discarded(view: &ClusterView) -> bool {
    view.cluster.is_being_replaced()
        && verified(view).is_some()
        && view.genesis == GenesisConfigMap::Missing
        && view.volumes.is_empty()
        && view.stateful_set().is_none()
}
