//! Finds the Nodes that have stopped responding while they have pods of a cluster.
//!
//! The status of such a pod stays as its kubelet last wrote it, and it never finishes terminating.
//! The Node may only be partitioned, so its pods may still run.

use crate::{
    cluster::{status::Reason, validate::Cluster},
    names::{CLUSTER, label_selector},
};
use cretoai_crds::conditions::out_of_service_command;
use k8s_openapi::{
    api::core::v1::{Node, Pod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Api, Client, ResourceExt, api::ListParams};
use std::collections::BTreeMap;

/// A kubelet removes a pod within this time after its grace period.
const TERMINATION_SLACK: SignedDuration = SignedDuration::from_mins(1);

/// The names of the cluster's pods on each lost Node.
pub(crate) type LostHosts = BTreeMap<String, Vec<String>>;

/// Whether a pod is still there long after its kubelet should have removed it.
pub(crate) fn is_overdue(pod: &Pod, now: Timestamp) -> bool {
    let due = pod.metadata.deletion_timestamp.as_ref();
    due.is_some_and(|due| now.duration_since(due.0) > TERMINATION_SLACK)
}

/// The Node of a pod that has not finished and is not ready. Kubernetes marks all pods of a lost
/// Node as not ready.
fn suspected_host(pod: &Pod) -> Option<&String> {
    let status = pod.status.as_ref()?;
    let is_finished = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let mut conditions = status.conditions.iter().flatten();
    let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
    let is_serving = is_ready && pod.metadata.deletion_timestamp.is_none();
    pod.spec.as_ref()?.node_name.as_ref().filter(|_| !is_finished && !is_serving)
}

fn is_unreachable(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

/// Reads the lost Nodes. Without the right to get Nodes, an overdue pod is the only sign of one.
pub(crate) async fn lost(client: &Client, cluster: &Cluster) -> Result<LostHosts, kube::Error> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let labels = [(CLUSTER.to_owned(), cluster.names.cluster.clone())].into();
    let pods = pods.list(&ListParams::default().labels(&label_selector(&labels))).await?;
    let mut suspects: BTreeMap<&String, Vec<&Pod>> = BTreeMap::new();
    for (host, pod) in pods.iter().filter_map(|pod| Some((suspected_host(pod)?, pod))) {
        suspects.entry(host).or_default().push(pod);
    }
    let (nodes, mut lost) = (Api::<Node>::all(client.clone()), LostHosts::new());
    for (host, pods) in suspects {
        let is_lost = match nodes.get_opt(host).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => {
                let now = Timestamp::now();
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

/// The condition HostsAvailable. It is present only while it is False.
pub(crate) fn finding(lost: &LostHosts) -> Option<(&'static str, &'static str, String)> {
    let sentences = lost.iter().map(|(host, pods)| {
        format!(
            "Node {host} does not respond; start it, or if it is surely powered off, run `{}` to \
             release {}",
            out_of_service_command(host),
            pods.join(", ")
        )
    });
    let message = sentences.collect::<Vec<_>>().join("; ");
    (!lost.is_empty()).then_some(("False", Reason::HostLost.as_str(), message))
}
