//! Small builders for the parts that the objects of nodes, gateways and backups have in common.

use crate::{names::METRICS_PORT, spec::Cluster};
use k8s_openapi::{
    api::{
        core::v1::{
            ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, ObjectFieldSelector, Probe,
            SecretVolumeSource, TopologySpreadConstraint, Volume, VolumeMount,
        },
        networking::v1::{
            NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
            NetworkPolicySpec,
        },
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec},
    },
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference},
        util::intstr::IntOrString,
    },
};
use std::collections::BTreeMap;

/// Returns an owner reference to a Creto resource, so that the object is deleted with it.
pub(crate) fn owned_by(kind: &str, name: &str, uid: &str) -> OwnerReference {
    OwnerReference {
        api_version: "cretoai.io/v1alpha1".into(),
        kind: kind.into(),
        name: name.into(),
        uid: uid.into(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Returns the owner reference to the CretoCluster.
pub(crate) fn owner(cluster: &Cluster) -> OwnerReference {
    owned_by("CretoCluster", &cluster.names.cluster, &cluster.uid)
}

/// Returns a copy of a list, map or string, or `None` if it is empty. The API server omits empty
/// fields, so a rendered object does too.
pub(crate) fn filled<T: Clone + Default + PartialEq>(list: &T) -> Option<T> {
    (*list != T::default()).then(|| list.clone())
}

/// Returns a selector that matches `labels`.
pub(crate) fn selecting(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }
}

/// Returns constraints that prefer to spread the pods with `labels` over hosts and zones.
pub(crate) fn spread(labels: &BTreeMap<String, String>) -> Vec<TopologySpreadConstraint> {
    let over = |key: &str| TopologySpreadConstraint {
        label_selector: Some(selecting(labels.clone())),
        max_skew: 1,
        topology_key: key.into(),
        when_unsatisfiable: "ScheduleAnyway".into(),
        ..TopologySpreadConstraint::default()
    };
    vec![over("kubernetes.io/hostname"), over("topology.kubernetes.io/zone")]
}

/// Returns a budget under which a drain evicts the pods with `labels` one at a time. A single pod
/// does not block a drain.
pub(crate) fn one_at_a_time(
    metadata: ObjectMeta,
    labels: BTreeMap<String, String>,
) -> PodDisruptionBudget {
    let spec = PodDisruptionBudgetSpec {
        max_unavailable: Some(IntOrString::Int(1)),
        selector: Some(selecting(labels)),
        unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
        ..PodDisruptionBudgetSpec::default()
    };
    PodDisruptionBudget { metadata, spec: Some(spec), status: None }
}

/// Returns an environment variable with a literal value.
pub(crate) fn variable(name: &str, value: impl Into<String>) -> EnvVar {
    EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
}

/// Returns an environment variable whose value is the pod's field at `path`.
pub(crate) fn field(name: &str, path: &str) -> EnvVar {
    let field = ObjectFieldSelector { api_version: Some("v1".into()), field_path: path.into() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

/// Returns a named container port.
pub(crate) fn container_port(name: &str, port: u16, protocol: &str) -> ContainerPort {
    ContainerPort {
        name: Some(name.into()),
        container_port: port.into(),
        protocol: Some(protocol.into()),
        ..ContainerPort::default()
    }
}

/// Returns an HTTP probe of `path` on the metrics port. `period` and `timeout` are in seconds.
pub(crate) fn probe(path: &str, period: i32, timeout: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.into()),
            port: IntOrString::Int(METRICS_PORT.into()),
            scheme: Some("HTTP".into()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(timeout),
        failure_threshold: Some(failures),
        success_threshold: Some(1),
        ..Probe::default()
    }
}

/// Returns a volume with the files of a Secret.
pub(crate) fn secret_volume(volume: &str, secret: &str) -> Volume {
    Volume {
        name: volume.into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.into()),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

/// Returns a read-only mount of `volume` at `path`.
pub(crate) fn read_only(volume: &str, path: &str) -> VolumeMount {
    VolumeMount {
        name: volume.into(),
        mount_path: path.into(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

/// Returns a NetworkPolicy peer for the matching pods of the same namespace.
pub(crate) fn pods(selector: LabelSelector) -> NetworkPolicyPeer {
    NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

/// Returns a NetworkPolicy peer for every pod of the Kubernetes cluster.
pub(crate) fn all_pods() -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    }
}

/// Returns a rule that admits traffic to `port` from a peer, or with `None` from anywhere.
pub(crate) fn ingress_rule(
    from: Option<NetworkPolicyPeer>,
    port: u16,
    protocol: &str,
) -> NetworkPolicyIngressRule {
    let port = NetworkPolicyPort {
        port: Some(IntOrString::Int(port.into())),
        protocol: Some(protocol.into()),
        end_port: None,
    };
    NetworkPolicyIngressRule { from: from.map(|from| vec![from]), ports: Some(vec![port]) }
}

/// Returns a policy that admits only `rules` to the pods with `labels`. Egress stays open.
pub(crate) fn policy(
    metadata: ObjectMeta,
    labels: BTreeMap<String, String>,
    rules: Vec<NetworkPolicyIngressRule>,
) -> NetworkPolicy {
    NetworkPolicy {
        metadata,
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selecting(labels)),
            policy_types: Some(vec!["Ingress".into()]),
            ingress: Some(rules),
            egress: None,
        }),
    }
}
