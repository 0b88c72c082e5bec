//! The programs beside the validators that may not support protocol 4 yet.
//!
//! Gateways and the archive's programs verify certificates. Those of 0.8 reject four signatures of
//! six, so reads and backups would stop for as long as one of them runs. A program therefore counts
//! as outdated until it has shown otherwise.

use super::labelled;
use crate::{
    cluster::{snapshot::running_ip, view::ClusterView},
    job::{CONTAINER, is_overdue},
    names::NODE_CONTAINER,
    nodes::Connector,
    resources::{self, backup},
};
use cretoai_control::gateway::{CONFIG_PATH, LoadedConfig};
use cretoai_types::{Change, PROTOCOL_4};
use futures::future::join_all;
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{Api, Client, ResourceExt};

/// Names the outdated programs. It asks none unless an owner waits for protocol 4.
pub(super) async fn outdated(
    client: &Client,
    connector: &dyn Connector,
    view: &ClusterView,
    validators: &[Pod],
    now: Timestamp,
) -> Result<Vec<String>, kube::Error> {
    if !is_requested(view) {
        return Ok(Vec::new());
    }
    let names = &view.cluster.names;
    let api: Api<Pod> = Api::namespaced(client.clone(), &names.namespace);
    let mut gateways =
        api.list(&labelled(&resources::gateway_managed_selector(names))).await?.items;
    let mut backups = api.list(&labelled(&backup::labels(names))).await?.items;
    // The pods of the CronJob share the labels, but only request a backup.
    for (pods, container) in [(&mut gateways, "api"), (&mut backups, CONTAINER)] {
        pods.retain(|pod| image(pod, container).is_some());
        // A pod on a lost Node never goes, and one that has ended verifies nothing more.
        pods.retain(|pod| !is_overdue(pod, now) && !has_ended(pod));
    }

    let supports = join_all(gateways.iter().map(|pod| gateway_supports(connector, pod))).await;
    let old_gateways = gateways.iter().zip(supports).filter(|(_, supports)| !supports);
    // The validators report their own version, and the archive's programs come from their image.
    let runs_other_image = |pod: &&Pod| {
        let own = image(pod, CONTAINER);
        !validators.iter().any(|validator| image(validator, NODE_CONTAINER) == own)
    };
    let pods = old_gateways.map(|(pod, _)| pod).chain(backups.iter().filter(runs_other_image));
    let mut outdated = Vec::from_iter(pods.map(ResourceExt::name_any));
    if view.cluster.spec.api.is_some() && gateways.is_empty() {
        outdated.push(format!("{} (no pod runs)", names.api()));
    }
    Ok(outdated)
}

/// Whether this owner or another one asks for protocol 4, and the chain does not run it yet.
fn is_requested(view: &ClusterView) -> bool {
    let mut changes = view.ceremony.orders.values().map(|order| &order.reconfig.change);
    let is_ordered = changes
        .any(|change| matches!(change, Change::Upgrade { protocol } if *protocol >= PROTOCOL_4));
    (is_ordered || view.cluster.protocol >= Some(PROTOCOL_4)) && view.protocol() < Some(PROTOCOL_4)
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

fn image<'a>(pod: &'a Pod, container: &str) -> Option<&'a str> {
    pod.spec.as_ref()?.containers.iter().find(|it| it.name == container)?.image.as_deref()
}

/// Whether a gateway reports that it supports protocol 4. One that does not respond is waited for.
async fn gateway_supports(connector: &dyn Connector, pod: &Pod) -> bool {
    let Some(ip) = running_ip(pod) else { return false };
    let Ok(Some(report)) = connector.pod_status(ip, CONFIG_PATH).await else { return false };
    serde_json::from_value(report).is_ok_and(|it: LoadedConfig| it.protocol >= Some(PROTOCOL_4))
}
