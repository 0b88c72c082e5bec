//! The schemas of `spec.resources` and `spec.api.resources`: CPU and memory of the nodes and of the
//! gateway, with their default requests.
//!
//! The nodes are the pods that replicate the ledger, and the gateway's pods serve its clients. The
//! gateway has two defaults: `Default` applies if the spec has no `resources` at all, and the
//! smaller `gateway_requests` if it has them without requests.

use crate::rules;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// CPU and memory of each node.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Amounts that the scheduler reserves.
    #[serde(default = "node_requests")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.resources.requests"))]
    pub requests: BTreeMap<String, Quantity>,
    /// Amounts that a node may use at most. Set memory to at least twice the sum of
    /// `tuning.cacheSizeMb` and `tuning.writeBufferMb`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.resources.limits"))]
    pub limits: BTreeMap<String, Quantity>,
}

impl Default for Resources {
    fn default() -> Self {
        Self { requests: node_requests(), limits: BTreeMap::new() }
    }
}

/// CPU and memory of each pod of the gateway.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct GatewayResources {
    /// Amounts that the scheduler reserves. This default applies only if you set `resources`
    /// without it, and is small so that it fits your limits.
    #[serde(default = "gateway_requests")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.api.resources.requests"))]
    pub requests: BTreeMap<String, Quantity>,
    /// Amounts that a pod may use at most.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.api.resources.limits"))]
    pub limits: BTreeMap<String, Quantity>,
}

impl Default for GatewayResources {
    fn default() -> Self {
        Self { requests: requests("100m", "384Mi"), limits: BTreeMap::new() }
    }
}

fn node_requests() -> BTreeMap<String, Quantity> {
    requests("100m", "256Mi")
}

/// Returns the default requests for `resources` that has only limits. They are small, because a
/// request above its limit would make the pod invalid.
fn gateway_requests() -> BTreeMap<String, Quantity> {
    requests("50m", "64Mi")
}

/// The amounts that the scheduler reserves for a pod.
fn requests(cpu: &str, memory: &str) -> BTreeMap<String, Quantity> {
    [("cpu", cpu), ("memory", memory)]
        .map(|(name, value)| (name.to_string(), Quantity(value.to_string())))
        .into()
}
