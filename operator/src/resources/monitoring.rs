//! Objects for the Prometheus Operator: the nodes and the gateway of one cluster to scrape, and the
//! chart's alerts.

use super::{Kind, RenderParams, gateway};
use kube::api::ObjectMeta;
use serde_json::{Value, json};

/// The alerts, which the chart brings for all clusters at once.
const RULES: &str = include_str!("../../../charts/creto-operator/monitoring/rules/nodes.yaml");

/// Metadata with the labels by which a Prometheus chooses its objects.
fn metadata(params: &RenderParams<'_>, name: &str) -> ObjectMeta {
    let mut labels = params.cluster.spec.monitoring.labels.clone();
    labels.extend(params.cluster.names.labels());
    super::metadata::owned(params.cluster, name, labels)
}

/// How each pod is scraped.
fn endpoint(params: &RenderParams<'_>) -> Value {
    json!({
        "port": "metrics",
        "path": "/metrics",
        "interval": format!("{}s", params.cluster.spec.monitoring.interval_seconds),
        // The alerts and dashboards group by the name of the CretoCluster.
        "relabelings": [{
            "sourceLabels": ["__meta_kubernetes_pod_label_app_kubernetes_io_instance"],
            "targetLabel": "creto",
        }],
    })
}

pub(super) fn service_monitor(params: &RenderParams<'_>) -> Option<(Kind, Value)> {
    let names = &params.cluster.names;
    let object = json!({
        "metadata": metadata(params, &names.headless()),
        "spec": {
            "selector": { "matchLabels": names.selector() },
            // Only the headless Service has a port of this name.
            "endpoints": [endpoint(params)],
        },
    });
    let is_asked = params.cluster.spec.monitoring.service_monitor;
    is_asked.then_some((Kind::ServiceMonitor, object))
}

/// No Service has the port of the gateway's metrics, so its pods are scraped by their labels.
pub(super) fn pod_monitor(params: &RenderParams<'_>) -> Option<(Kind, Value)> {
    let names = &params.cluster.names;
    let object = json!({
        "metadata": metadata(params, &names.api()),
        "spec": {
            "selector": { "matchLabels": gateway::selector(names) },
            "podMetricsEndpoints": [endpoint(params)],
        },
    });
    let spec = &params.cluster.spec;
    let is_asked = spec.monitoring.service_monitor && spec.api.is_some();
    is_asked.then_some((Kind::PodMonitor, object))
}

pub(super) fn prometheus_rule(params: &RenderParams<'_>) -> Option<(Kind, Value)> {
    if !params.cluster.spec.monitoring.prometheus_rule {
        return None;
    }
    // That the file can be read is tested.
    let spec: Value = serde_saphyr::from_str(RULES).unwrap_or_default();
    let name = params.cluster.names.headless();
    Some((Kind::PrometheusRule, json!({ "metadata": metadata(params, &name), "spec": spec })))
}
