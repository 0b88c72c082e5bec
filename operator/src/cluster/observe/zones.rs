//! Reads the availability zones of the validators' Nodes, and whether the Kubernetes cluster has
//! several. From this part of the observe stage, the plan decides how to spread the pods.
//!
//! The validators are the pods that vote on the ledger's records. Besides each pod's zone, this
//! module sets two flags of the view:
//!
//! - `has_several_zones` allows the plan to require an even spread, instead of preferring it.
//! - `lacks_zones` stops the plan from making pods wait for the number of zones in `spec.zones`,
//!   because no Node has a zone at all.
//!
//! Both stay false if the answer is unknown.

use crate::{cluster::view::ClusterView, names::ZONE};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client, ResourceExt, api::ListParams};
use std::collections::{BTreeMap, BTreeSet};

/// The HTTP status for an invalid label selector or continue token.
const BAD_REQUEST: u16 = 400;

/// Reads the zones into the view. Without the permission to read Nodes, they stay unknown.
pub(super) async fn observe(client: &Client, view: &mut ClusterView) -> Result<(), kube::Error> {
    let nodes: &Api<Node> = &Api::all(client.clone());
    // Older versions of Kubernetes do not copy the zone label from the Node to the pod.
    let unknown = view.pods.values_mut().filter(|pod| pod.zone.is_none());
    let reads = unknown.map(|pod| async move {
        let Some(host) = &pod.host else { return Ok(()) };
        pod.zone = match nodes.get_metadata_opt(host).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => None,
            found => found?.and_then(|node| node.labels().get(ZONE).cloned()),
        };
        Ok::<_, kube::Error>(())
    });
    try_join_all(reads.collect::<Vec<_>>()).await?;

    let has_zone = view.pods.values().any(|pod| pod.zone.is_some());
    if view.cluster.spec.zones.is_some() && !has_zone {
        view.lacks_zones = lacks_zones(nodes).await?;
    }

    // The spread matters only if the ledger is meant to survive the loss of a zone, and the user
    // has set no spread constraints of their own.
    if view.is_sized_for_zones() {
        let scheduled = view.pods.values().filter(|pod| pod.host.is_some());
        let used: BTreeSet<_> = scheduled.map(|pod| &pod.zone).collect();
        let pool = &view.cluster.spec.pod_template.node_selector;
        // `None` stands for a pod on a Node without a zone, which rules a spread over zones out.
        view.has_several_zones =
            !used.contains(&None) && (used.len() > 1 || has_several_zones(nodes, pool).await?);
    }
    Ok(())
}

/// Returns true if the operator may list the Nodes, and none of them has a zone.
async fn lacks_zones(nodes: &Api<Node>) -> Result<bool, kube::Error> {
    // This request only tests the permission, because `any_zone` returns `None` without it too. The
    // bare label name `ZONE` then selects the Nodes that have that label.
    match nodes.list_metadata(&ListParams::default().limit(1)).await {
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(false),
        Err(error) => Err(error),
        Ok(_) => Ok(any_zone(nodes, ZONE).await?.is_none()),
    }
}

/// Returns true if the Nodes that have the labels of `pool` are in several zones.
async fn has_several_zones(
    nodes: &Api<Node>,
    pool: &BTreeMap<String, String>,
) -> Result<bool, kube::Error> {
    let terms = pool.iter().map(|(key, value)| format!("{key}={value}")).chain([ZONE.to_owned()]);
    let selector = Vec::from_iter(terms).join(",");

    // Find any zone, and then a Node in another one. That avoids listing all Nodes.
    let Some(first) = any_zone(nodes, &selector).await? else { return Ok(false) };
    Ok(any_zone(nodes, &format!("{selector},{ZONE}!={first}")).await?.is_some())
}

/// Returns the zone of one Node that matches `selector`.
async fn any_zone(nodes: &Api<Node>, selector: &str) -> Result<Option<String>, kube::Error> {
    let mut parameters = ListParams::default().labels(selector).limit(1);
    loop {
        let page = match nodes.list_metadata(&parameters).await {
            Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(None),
            // On the first page, only the selector can be invalid. That is reported when the
            // StatefulSet is applied.
            Err(kube::Error::Api(status))
                if status.code == BAD_REQUEST && parameters.continue_token.is_none() =>
            {
                return Ok(None);
            }
            page => page?,
        };

        let zone = page.items.iter().find_map(|node| node.labels().get(ZONE).cloned());
        // A page may be empty although a later one has a match.
        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if zone.is_some() || parameters.continue_token.is_none() {
            return Ok(zone);
        }
    }
}
