//! Reads the Job of a restore, and asks the nodes what they have received.

use super::{Observation, jobs};
use crate::{
    cluster::{snapshot::RestoreSnapshot, view::Report},
    nodes::Connector,
    resources::backup::jobs::{Source, restore_name},
    spec::control_address,
};
use futures::future::join_all;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};

/// A restore starts only once all nodes are attested.
pub(crate) async fn observe(
    client: &Client,
    connector: &dyn Connector,
    seen: &Observation,
    now: Timestamp,
) -> kube::Result<RestoreSnapshot> {
    let nodes = Vec::from_iter(seen.view.reports.iter().filter_map(|(ordinal, report)| {
        let Report::Attested(attested) = report else { return None };
        let (pod, key) = (seen.view.pods.get(ordinal)?, attested.key.fingerprint());
        let address = control_address(pod.ip?);
        Some((Source { pod: pod.name.clone(), address, key: key.to_string() }, key))
    }));
    let requests = Vec::from_iter(nodes.iter().map(|(node, key)| async {
        connector.archive(seen.control.clone()?, node.address, Some(*key)).restored().await.ok()
    }));
    let (names, responses) = (&seen.view.cluster.names, join_all(requests).await);
    let name = restore_name(&names.cluster);
    let job = jobs::get(client, &names.namespace, &name, now).await?;
    let key = Api::namespaced(client.clone(), &names.namespace).get_opt(&name).await?;
    Ok(RestoreSnapshot { now, entropy: rand::random(), nodes, responses, job, key })
}
