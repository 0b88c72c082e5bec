//! Renders the objects for the Prometheus Operator: monitors that scrape a cluster's nodes and
//! gateway, and the chart's alerts. Each builder returns `None` unless `spec.monitoring` enables
//! it.
//!
//! The nodes are the pods that keep the ledger, and the gateway is the HTTP server in front of
//! them. The chart is the operator's Helm chart.

use super::{Kind, RenderParams, gateway};
use kube::api::ObjectMeta;
use serde_json::{Value, json};

/// The alerting rules. The chart can install the same file for all clusters at once.
const RULES: &str = include_str!("../../../charts/creto-operator/monitoring/rules/nodes.yaml");

/// Returns metadata with the labels by which a Prometheus selects its objects.
fn metadata(params: &RenderParams<'_>, name: &str) -> ObjectMeta {
    let mut labels = params.cluster.spec.monitoring.labels.clone();
    labels.extend(params.cluster.names.labels());
    super::metadata::owned(params.cluster, name, labels)
}

/// Returns the scrape configuration of a pod.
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

/// Renders the ServiceMonitor of the nodes.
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

    let is_enabled = params.cluster.spec.monitoring.service_monitor;
    is_enabled.then_some((Kind::ServiceMonitor, object))
}

/// Renders the PodMonitor of the gateway, whose metrics port no Service has.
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
    let is_enabled = spec.monitoring.service_monitor && spec.api.is_some();
    is_enabled.then_some((Kind::PodMonitor, object))
}

/// Renders the PrometheusRule with the nodes' alerts.
pub(super) fn prometheus_rule(params: &RenderParams<'_>) -> Option<(Kind, Value)> {
    if !params.cluster.spec.monitoring.prometheus_rule {
        return None;
    }

    // A test checks that the file parses.
    let spec: Value = serde_saphyr::from_str(RULES).unwrap_or_default();
    let name = params.cluster.names.headless();
    Some((Kind::PrometheusRule, json!({ "metadata": metadata(params, &name), "spec": spec })))
}
