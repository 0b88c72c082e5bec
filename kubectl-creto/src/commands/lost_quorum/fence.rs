//! Decides whether the fence of `restore --lost-quorum` is complete, so that the chain can no
//! longer acknowledge a write.
//!
//! To fence a chain, the operator stops its gateways, which serve the clients, and sets the gateway
//! that each node accepts to the zero hash, which matches none.
//!
//! The command deletes the chain's volumes later, so a write that was acknowledged after their
//! backup would be lost. A chain is the replicated log, its validators are the nodes that vote on
//! it, and its genesis is the document that started it. The fence is complete once:
//!
//! 1. The operator reports the fence in the condition Ready.
//! 2. No gateway pod runs.
//! 3. Each responding validator reports the zero hash.

use super::volumes::{Content, Volume};
use crate::{snapshot::Snapshot, status::condition};
use cretoai_control::api::Role;
use cretoai_crds::{CretoCluster, conditions::kind, replacement::FENCED};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

fn is_unready_for(cluster: &CretoCluster, reason: &str) -> bool {
    let ready = cluster.status.as_ref().and_then(|status| condition(status, kind::READY));
    ready.is_some_and(|ready| ready.reason == reason)
}

/// Returns true if the operator reports that it keeps clients away from the chain.
pub(super) fn is_fenced(cluster: &CretoCluster) -> bool {
    is_unready_for(cluster, FENCED)
}

/// Returns true if a pod may still serve. A terminating pod has left the Service. On a lost Node it
/// never disappears, so it counts only until the end of its grace period.
fn is_running(snapshot: &Snapshot, pod: &Pod) -> bool {
    pod.status.iter().any(|status| status.phase.as_deref() == Some("Running"))
        && pod
            .metadata
            .deletion_timestamp
            .as_ref()
            .is_none_or(|deadline| deadline.0 >= snapshot.now)
}

/// Describes what still has to happen before the chain can acknowledge nothing more, in words that
/// follow "waiting until". Returns `None` if the fence is complete.
pub(super) fn pending_fence_step(snapshot: &Snapshot, volumes: &[Volume]) -> Option<String> {
    let pods = match &snapshot.pods {
        Ok(pods) => pods,
        Err(reason) => return Some(format!("the pods can be listed: {reason}")),
    };

    let may_run_chain = |(name, pod): (&String, &Pod)| match snapshot.node_statuses.get(name) {
        Some(Ok(node)) => node.chain_id.is_some(),
        _ => is_running(snapshot, pod),
    };
    // Without a genesis, the operator neither fences the chain nor starts a node. So once no pod
    // runs the chain, the fence counts as complete. An earlier run of the command leaves this state
    // behind if the annotation with which it requests the fence was removed while it was deleting
    // the chain.
    let lacks_genesis = is_unready_for(&snapshot.cluster, "GenesisMissing");
    if lacks_genesis && !pods.iter().any(may_run_chain) {
        return None;
    }

    if !is_fenced(&snapshot.cluster) {
        return Some("the operator fences the chain".into());
    }

    let gateway = snapshot.other_pods.iter().find(|pod| {
        pod.labels().get("app.kubernetes.io/name").is_some_and(|name| name == "cretoai-api")
            && is_running(snapshot, pod)
    });
    if let Some(gateway) = gateway {
        return Some(format!("the gateway {} has stopped", gateway.name_any()));
    }

    // Each validator has to accept no gateway, unless the user has given it up with --lost. One
    // that is `Checking` has just started, and is about to vote.
    let nobody = Hash::ZERO.to_string();
    let open = volumes.iter().filter(|volume| volume.content != Content::Lost).find(|volume| {
        snapshot.node_statuses.get(&volume.pod).into_iter().flatten().any(|node| {
            matches!(node.role, Role::Validator | Role::Checking)
                && node.gateway.as_ref() != Some(&nobody)
        })
    });
    open.map(|volume| format!("{} refuses clients", volume.pod))
}
