//! Finds the programs besides the validators that may not support protocol version 4 yet. The plan
//! delays the chain's upgrade to that version until there are none.
//!
//! The protocol version selects the rules of the chain (the ledger), whose validators are the nodes
//! that vote. A certificate is the set of their signatures that proves a record. Gateways, which
//! serve the HTTP API, and the archive's programs, which write and read backups, verify these
//! certificates. Under protocol 4, four signatures of six suffice. Older programs reject that, so
//! reads and backups would stop for as long as one of them runs. A program therefore counts as
//! outdated until it has shown otherwise.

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

/// Returns the names of the outdated pods. It makes no request unless an upgrade is pending.
/// `validators` are the pods of the StatefulSet.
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
        // A pod on a lost Node never disappears, and one that has ended verifies nothing more.
        pods.retain(|pod| !is_overdue(pod, now) && !has_ended(pod));
    }

    let supports = join_all(gateways.iter().map(|pod| gateway_supports(connector, pod))).await;
    let old_gateways = gateways.iter().zip(supports).filter(|(_, supports)| !supports);

    // The archive's programs are not asked. They ship in the validators' image, and the plan checks
    // the version that the validators report. So such a pod is outdated only if it runs an image
    // that no validator runs.
    let runs_other_image = |pod: &&Pod| {
        let own = image(pod, CONTAINER);
        !validators.iter().any(|validator| image(validator, NODE_CONTAINER) == own)
    };

    let pods = old_gateways.map(|(pod, _)| pod).chain(backups.iter().filter(runs_other_image));
    let mut outdated = Vec::from_iter(pods.map(ResourceExt::name_any));
    // Without a gateway pod, nothing shows that the gateway's image is recent enough.
    if view.cluster.spec.api.is_some() && gateways.is_empty() {
        outdated.push(format!("{} (no pod runs)", names.api()));
    }
    Ok(outdated)
}

/// Returns true if this or another owner of the chain requests protocol 4, and the chain does not
/// run it yet.
///
/// Several parties (owners) may share a chain. Their proposed changes are in `ceremony.orders`.
/// `cluster.protocol` is the version that our user has requested, and `view.protocol()` the one in
/// force.
fn is_requested(view: &ClusterView) -> bool {
    let mut changes = view.ceremony.orders.values().map(|signed| &signed.reconfig.change);
    let is_proposed = changes
        .any(|change| matches!(change, Change::Upgrade { protocol } if *protocol >= PROTOCOL_4));
    (is_proposed || view.cluster.protocol >= Some(PROTOCOL_4)) && view.protocol() < Some(PROTOCOL_4)
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

fn image<'a>(pod: &'a Pod, container: &str) -> Option<&'a str> {
    let containers = &pod.spec.as_ref()?.containers;
    containers.iter().find(|candidate| candidate.name == container)?.image.as_deref()
}

/// Returns true if a gateway reports that it supports protocol 4. One that does not respond counts
/// as outdated.
async fn gateway_supports(connector: &dyn Connector, pod: &Pod) -> bool {
    let Some(ip) = running_ip(pod) else { return false };
    let Ok(Some(report)) = connector.pod_status(ip, CONFIG_PATH).await else { return false };
    serde_json::from_value(report)
        .is_ok_and(|config: LoadedConfig| config.protocol >= Some(PROTOCOL_4))
}
