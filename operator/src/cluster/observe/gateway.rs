//! Observes the gateway, the HTTP API in front of the validators: its configuration warnings,
//! whether its image is too old, and whether any of its pods remains while the cluster drains.
//!
//! A cluster drains before it hibernates: it refuses clients until its last record is archived, and
//! only then stops its pods. The drain waits for the gateway's pods to go.
//!
//! A warning is an OIDC entry of the token file that trusts a shared issuer, one that signs tokens
//! for many organizations, without naming a claim that identifies the user's own. Gateways of 0.9
//! still load such an entry. The warnings are scraped from the gateway's metrics, because only the
//! gateway parses the token file. Their count decides nothing, so a failed scrape is not an error.
//! Like all traffic to pods, the scrape bypasses proxies.

use super::labelled;
use crate::{
    cluster::{
        snapshot::running_ip,
        view::{ClusterView, GatewayImage},
    },
    job::is_overdue,
    names::METRICS_PORT,
    nodes::Connector,
    resources,
    spec::Cluster,
    version,
};
use cretoai_client::{Credentials, Server};
use cretoai_control::gateway::{CONFIG_PATH, LoadedConfig};
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{Api, Client};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The start of the metric's line. The space excludes metrics with a longer name.
const METRIC: &str = "cretoai_api_config_warnings ";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Records in `view` how many OIDC entries admit every customer of a shared issuer. The count is
/// `None` if no pod could be scraped, and 0 without a token file.
pub(super) async fn observe(client: &Client, view: &mut ClusterView) -> Result<(), kube::Error> {
    let api = view.cluster.spec.api.as_ref();
    let has_tokens = api.is_some_and(|api| api.tokens.is_some());
    view.gateway_warnings = if has_tokens {
        metrics(client, view).await?.as_deref().and_then(warnings)
    } else {
        Some(0)
    };
    Ok(())
}

/// Parses the number of warnings. A missing metric means zero: a gateway without it refuses to
/// start with such an entry.
fn warnings(metrics: &str) -> Option<u32> {
    let count = metrics.lines().find_map(|line| line.strip_prefix(METRIC));
    count.map_or(Some(0), |count| count.trim().parse().ok())
}

/// Returns the metrics of one ready gateway pod, if there is one and it responds.
async fn metrics(client: &Client, view: &ClusterView) -> Result<Option<String>, kube::Error> {
    let names = &view.cluster.names;
    if resources::gateway_status(&view.cluster, &view.live).is_none_or(|status| status.ready == 0) {
        return Ok(None);
    }

    let pods: Api<Pod> = Api::namespaced(client.clone(), &names.namespace);
    let pods = pods.list(&labelled(&resources::gateway_managed_selector(names))).await?;
    let address = pods.items.iter().find_map(|pod| {
        if pod.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let status = pod.status.as_ref()?;
        let mut containers = status.container_statuses.iter().flatten();
        containers.find(|container| container.name == "api" && container.ready)?;
        Some(SocketAddr::new(status.pod_ip.as_ref()?.parse().ok()?, METRICS_PORT))
    });

    let Some(address) = address else { return Ok(None) };
    Ok(scrape(address).await)
}

/// Asks a pod that runs `spec.api.image` whether that image is too old. The default image comes
/// with the operator, and is not checked.
pub(super) async fn check_image(
    client: &Client,
    connector: &dyn Connector,
    cluster: &Cluster,
) -> Result<GatewayImage, kube::Error> {
    let Some(image) = cluster.spec.api.as_ref().and_then(|api| api.image.as_deref()) else {
        return Ok(GatewayImage::Supported);
    };

    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let pods = pods.list(&labelled(&resources::gateway_managed_selector(&cluster.names))).await?;
    let ip = pods.items.iter().filter(|pod| runs_image(pod, image)).find_map(running_ip);
    let Some(ip) = ip else { return Ok(GatewayImage::Unknown) };

    // A pod that does not respond says nothing about its release.
    let Ok(report) = loaded_config(connector, ip).await else { return Ok(GatewayImage::Unknown) };
    if report.as_ref().is_none_or(version::is_too_old_gateway) {
        let message = version::too_old_message(&format!("image {image}"), "spec.api.image");
        return Ok(GatewayImage::TooOld(message));
    }
    Ok(GatewayImage::Supported)
}

/// Returns true if a gateway pod has `image`, and is not terminating.
fn runs_image(pod: &Pod, image: &str) -> bool {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let gateway = containers.find(|container| container.name == "api");
    let has_image = gateway.is_some_and(|container| container.image.as_deref() == Some(image));
    has_image && pod.metadata.deletion_timestamp.is_none()
}

/// Returns the report of a gateway pod, or `None` if its image has no such route.
async fn loaded_config(
    connector: &dyn Connector,
    ip: IpAddr,
) -> anyhow::Result<Option<LoadedConfig>> {
    let body = connector.pod_status(ip, CONFIG_PATH).await?;
    Ok(body.map(serde_json::from_value).transpose()?)
}

/// Returns true if a draining cluster still has a gateway pod. A terminating pod counts, because it
/// serves for a while, unless it is overdue, which is a minute past its grace period: one on a lost
/// Node never disappears.
pub(super) async fn remains(
    client: &Client,
    cluster: &Cluster,
    now: Timestamp,
) -> Result<bool, kube::Error> {
    if !cluster.drains() {
        return Ok(false);
    }

    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.names.namespace);
    let pods = pods.list(&labelled(&resources::gateway_managed_selector(&cluster.names))).await?;
    let live = pods.iter().filter(|pod| !is_overdue(pod, now));
    Ok(live.flat_map(|pod| &pod.status).any(|status| status.phase.as_deref() == Some("Running")))
}

async fn scrape(address: SocketAddr) -> Option<String> {
    let server = Server::new(&format!("http://{address}"), &Credentials::default()).ok()?;
    let body = server.get("/metrics", TIMEOUT).await.ok()?.body;
    let text = String::from_utf8(body.into()).ok()?;
    // A response without any metric of the gateway must not count as zero warnings.
    text.contains("cretoai_api_").then_some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use axum::{Router, routing::get};

    #[tokio::test]
    async fn gateway_without_the_metric_has_no_warnings() {
        let new = "# TYPE cretoai_api_config_warnings gauge\ncretoai_api_config_warnings 2\n";
        for (metrics, expected) in [(new, Some(2)), ("cretoai_api_ready 1\n", Some(0))] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let router = Router::new().route("/metrics", get(move || async move { metrics }));
            let server = tokio::spawn(async move { axum::serve(listener, router).await });

            assert_eq!(warnings(&scrape(address).await.unwrap()), expected);
            server.abort();
        }
    }
}
