//! Objects for the Prometheus Operator: the nodes and the gateway of one cluster to scrape, and the
//! chart's alerts.

use super::{Blueprint, Kind, gateway};
use kube::api::ObjectMeta;
use serde_json::{Value, json};

/// The alerts, which the chart brings for all clusters at once.
const RULES: &str = include_str!("../../../charts/creto-operator/monitoring/rules/nodes.yaml");

/// Metadata with the labels by which a Prometheus chooses its objects.
fn metadata(blueprint: &Blueprint<'_>, name: &str) -> ObjectMeta {
    let mut labels = blueprint.cluster.spec.monitoring.labels.clone();
    labels.extend(blueprint.cluster.names.labels());
    super::metadata::owned(blueprint.cluster, name, labels)
}

/// How each pod is scraped.
fn endpoint(blueprint: &Blueprint<'_>) -> Value {
    json!({
        "port": "metrics",
        "path": "/metrics",
        "interval": format!("{}s", blueprint.cluster.spec.monitoring.interval_seconds),
        // The alerts and dashboards group by the name of the CretoCluster.
        "relabelings": [{
            "sourceLabels": ["__meta_kubernetes_pod_label_app_kubernetes_io_instance"],
            "targetLabel": "creto",
        }],
    })
}

pub(super) fn service_monitor(blueprint: &Blueprint<'_>) -> Option<(Kind, Value)> {
    let names = &blueprint.cluster.names;
    let object = json!({
        "metadata": metadata(blueprint, &names.headless()),
        "spec": {
            "selector": { "matchLabels": names.selector() },
            // Only the headless Service has a port of this name.
            "endpoints": [endpoint(blueprint)],
        },
    });
    let is_asked = blueprint.cluster.spec.monitoring.service_monitor;
    is_asked.then_some((Kind::ServiceMonitor, object))
}

/// No Service has the port of the gateway's metrics, so its pods are scraped by their labels.
pub(super) fn pod_monitor(blueprint: &Blueprint<'_>) -> Option<(Kind, Value)> {
    let names = &blueprint.cluster.names;
    let object = json!({
        "metadata": metadata(blueprint, &names.api()),
        "spec": {
            "selector": { "matchLabels": gateway::selector(names) },
            "podMetricsEndpoints": [endpoint(blueprint)],
        },
    });
    let spec = &blueprint.cluster.spec;
    let is_asked = spec.monitoring.service_monitor && spec.api.is_some();
    is_asked.then_some((Kind::PodMonitor, object))
}

pub(super) fn prometheus_rule(blueprint: &Blueprint<'_>) -> Option<(Kind, Value)> {
    if !blueprint.cluster.spec.monitoring.prometheus_rule {
        return None;
    }
    // That the file can be read is tested.
    let spec: Value = serde_saphyr::from_str(RULES).unwrap_or_default();
    let name = blueprint.cluster.names.headless();
    Some((Kind::PrometheusRule, json!({ "metadata": metadata(blueprint, &name), "spec": spec })))
}
