//! Finds the Kubernetes Nodes that have stopped responding while they host pods of a cluster. The
//! observe stage of the components calls this.
//!
//! The status of such a pod stays as its kubelet last wrote it, and it never finishes terminating.
//! The Node may only be partitioned, so its pods may still run.

use crate::{cluster::snapshot::LostHosts, job::is_overdue};
use k8s_openapi::{
    api::core::v1::{Node, Pod},
    jiff::Timestamp,
};
use kube::{Api, Client, ResourceExt};
use std::collections::BTreeMap;

/// Returns the Node of a pod that has not finished, and is terminating or not ready. Kubernetes
/// marks all pods of a lost Node as not ready, so a Node whose pods are all ready does not need to
/// be read.
fn suspected_host(pod: &Pod) -> Option<&String> {
    let status = pod.status.as_ref()?;
    let is_finished = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let mut conditions = status.conditions.iter().flatten();
    let is_ready =
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let is_serving = is_ready && pod.metadata.deletion_timestamp.is_none();

    if is_finished || is_serving {
        return None;
    }
    pod.spec.as_ref()?.node_name.as_ref()
}

/// Returns true if the Node's kubelet has stopped reporting. `Ready=False` does not count, because
/// the kubelet reports that itself.
fn is_unreachable(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

/// Returns the lost Nodes, each with its pods. Without permission to get Nodes, the only sign of
/// one is an overdue pod: one that still exists a minute after its grace period.
pub(crate) async fn lost(
    client: &Client,
    pods: &[Pod],
    now: Timestamp,
) -> Result<LostHosts, kube::Error> {
    let mut suspects: BTreeMap<&String, Vec<&Pod>> = BTreeMap::new();
    for (host, pod) in pods.iter().filter_map(|pod| Some((suspected_host(pod)?, pod))) {
        suspects.entry(host).or_default().push(pod);
    }

    let nodes = Api::<Node>::all(client.clone());
    let mut lost = LostHosts::new();
    for (host, pods) in suspects {
        let is_lost = match nodes.get_opt(host).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => {
                // A finalizer would explain an overdue pod without a lost Node.
                pods.iter().any(|pod| is_overdue(pod, now) && pod.finalizers().is_empty())
            }
            node => node?.as_ref().is_some_and(is_unreachable),
        };
        if is_lost {
            lost.insert(host.clone(), pods.iter().map(|pod| pod.name_any()).collect());
        }
    }
    Ok(lost)
}
