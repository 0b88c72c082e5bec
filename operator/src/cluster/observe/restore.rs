//! The observe stage of a restore, in which a Job writes a backup into the nodes' volumes before
//! the chain is bootstrapped.
//!
//! The nodes are the pods that will replicate the ledger (the chain), and the bootstrap starts it.
//! The Job authenticates to them with a key of its own, whose Secret has the same name as the Job.
//! The operator authenticates with the control key.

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

/// Reads the restore's Job and key, and asks each node what it has received.
///
/// Only attested nodes, whose key and pod are verified, are asked. A restore starts once all are.
pub(crate) async fn observe(
    client: &Client,
    connector: &dyn Connector,
    observation: &Observation,
    now: Timestamp,
) -> kube::Result<RestoreSnapshot> {
    let nodes = Vec::from_iter(observation.view.reports.iter().filter_map(|(ordinal, report)| {
        let Report::Attested(attested) = report else { return None };
        let pod = observation.view.pods.get(ordinal)?;
        let key = attested.key.fingerprint();
        let address = control_address(pod.ip?);
        Some((Source { pod: pod.name.clone(), address, key: key.to_string() }, key))
    }));

    // Each node has to prove its attested key again. Its response is `None` if the request fails or
    // there is no control key.
    let requests = Vec::from_iter(nodes.iter().map(|(node, key)| async {
        connector
            .archive(observation.control.clone()?, node.address, Some(*key))
            .restored()
            .await
            .ok()
    }));
    let responses = join_all(requests).await;

    let names = &observation.view.cluster.names;
    let name = restore_name(&names.cluster);
    let job = jobs::get(client, &names.namespace, &name, now).await?;
    let key = Api::namespaced(client.clone(), &names.namespace).get_opt(&name).await?;
    // The plan is pure, so it gets the random bytes for a new key of the Job from here.
    Ok(RestoreSnapshot { now, entropy: rand::random(), nodes, responses, job, key })
}
