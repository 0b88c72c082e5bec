//! Parts that the objects of nodes, gateways and backups have in common.
//!
//! The rule: every pod meets the restricted Pod Security Standard.

use crate::{
    cluster::validate::{Cluster, Settings},
    names::{METRICS_PORT, NODE_USER, Names},
};
use k8s_openapi::{
    api::{
        core::v1::{
            Capabilities, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, LocalObjectReference,
            ObjectFieldSelector, PodSecurityContext, Probe, SeccompProfile, SecretVolumeSource,
            SecurityContext, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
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

/// The owner reference to a resource of ours, which has the object deleted with it.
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

/// The owner reference to the CretoCluster.
pub(crate) fn owner(cluster: &Cluster) -> OwnerReference {
    owned_by("CretoCluster", &cluster.names.cluster, &cluster.uid)
}

/// Metadata of an object in the namespace of the cluster.
pub(crate) fn metadata(
    names: &Names,
    name: &str,
    labels: BTreeMap<String, String>,
    owner: OwnerReference,
) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.into()),
        namespace: Some(names.namespace.clone()),
        labels: Some(labels),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

/// Metadata of pods with `own` labels, and with what the spec adds to all pods.
pub(crate) fn pod_metadata(cluster: &Cluster, own: BTreeMap<String, String>) -> ObjectMeta {
    let template = &cluster.spec.pod_template;
    let mut labels = template.labels.clone();
    labels.extend(own);
    ObjectMeta {
        labels: Some(labels),
        annotations: filled(&template.annotations),
        ..ObjectMeta::default()
    }
}

/// A list or map, unless it is empty.
pub(crate) fn filled<T: Clone + Default + PartialEq>(list: &T) -> Option<T> {
    (*list != T::default()).then(|| list.clone())
}

/// Selects by labels.
pub(crate) fn selecting(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }
}

/// Spreads the pods with `labels` over hosts and zones where there are several.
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

/// The spec's tolerations for a pod without a volume. Unless they say otherwise, the pod is evicted
/// 30 s after its Node is tainted as lost, instead of Kubernetes' five minutes.
pub(crate) fn stateless_tolerations(cluster: &Cluster) -> Vec<Toleration> {
    let own = &cluster.spec.pod_template.tolerations;
    let is_tolerated = |taint: &&str| {
        own.iter().any(|toleration| {
            toleration.key.as_deref().is_none_or(|key| key.is_empty() || key == *taint)
                && matches!(toleration.effect.as_deref(), None | Some("" | "NoExecute"))
        })
    };
    let taints = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
    let added = taints.into_iter().filter(|taint| !is_tolerated(taint)).map(|taint| Toleration {
        key: Some(taint.into()),
        operator: Some("Exists".into()),
        effect: Some("NoExecute".into()),
        toleration_seconds: Some(30),
        value: None,
    });
    own.iter().cloned().chain(added).collect()
}

/// A budget under which a drain takes one of the pods with `labels` at a time. A single pod does
/// not hold a drain up.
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

/// The security context of a pod. The kubelet gives the volumes to the pod's group, whether the
/// operator or the platform chose it.
pub(crate) fn pod_security(settings: &Settings) -> PodSecurityContext {
    let user = (!settings.platform_users).then_some(NODE_USER);
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: user,
        run_as_group: user,
        fs_group: user,
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".into(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    }
}

/// The security context of a container.
pub(crate) fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        run_as_non_root: Some(true),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".into()]) }),
        ..SecurityContext::default()
    }
}

/// References to the Secrets with which images are pulled.
pub(crate) fn pull_secrets(cluster: &Cluster) -> Vec<LocalObjectReference> {
    let names = cluster.spec.pod_template.image_pull_secrets.iter();
    names.map(|name| LocalObjectReference { name: name.clone() }).collect()
}

/// An environment variable.
pub(crate) fn variable(name: &str, value: impl Into<String>) -> EnvVar {
    EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
}

/// An environment variable with a field of the pod.
pub(crate) fn field(name: &str, path: &str) -> EnvVar {
    let field = ObjectFieldSelector { api_version: Some("v1".into()), field_path: path.into() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

/// A port of a container.
pub(crate) fn container_port(name: &str, port: u16, protocol: &str) -> ContainerPort {
    ContainerPort {
        name: Some(name.into()),
        container_port: port.into(),
        protocol: Some(protocol.into()),
        ..ContainerPort::default()
    }
}

/// A question to the port of metrics and probes.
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

/// A volume with the files of a Secret.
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

/// A volume that can only be read.
pub(crate) fn read_only(volume: &str, path: &str) -> VolumeMount {
    VolumeMount {
        name: volume.into(),
        mount_path: path.into(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

/// Pods of the same namespace.
pub(crate) fn pods(selector: LabelSelector) -> NetworkPolicyPeer {
    NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

/// Every pod of the Kubernetes cluster.
pub(crate) fn all_pods() -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    }
}

/// A way in to a port: from one kind of peer, or from anywhere.
pub(crate) fn way_in(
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

/// Closes all ways in to the pods with `labels` but `ways`. Ways out stay open.
pub(crate) fn policy(
    metadata: ObjectMeta,
    labels: BTreeMap<String, String>,
    ways: Vec<NetworkPolicyIngressRule>,
) -> NetworkPolicy {
    NetworkPolicy {
        metadata,
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selecting(labels)),
            policy_types: Some(vec!["Ingress".into()]),
            ingress: Some(ways),
            egress: None,
        }),
    }
}
