//! Completes the pod template of every workload, so that each meets the restricted Pod Security
//! Standard and follows `spec.podTemplate` and `spec.placement`.
//!
//! `spec.podTemplate` has the settings that all pods of a CretoCluster share, and `spec.placement`
//! overrides the scheduling of each workload other than the validators.

use super::{metadata, parts::filled};
use crate::{
    names::NODE_USER,
    spec::{Cluster, Settings},
};
use k8s_openapi::api::core::v1::{
    Capabilities, LocalObjectReference, PodSecurityContext, PodSpec, PodTemplateSpec,
    SeccompProfile, SecurityContext, Toleration,
};
use std::collections::BTreeMap;

/// The role of a pod, which selects its placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// A node that stores the ledger and votes. Only this workload has a persistent volume.
    Validator,
    /// The HTTP server between clients and validators.
    Gateway,
    /// Uploads new records to the backup bucket.
    Archiver,
    /// Serves old records from that bucket.
    History,
    /// A Job that works on backups, such as an upload or a restore.
    Job,
}

/// Completes `pod`, which has its containers and volumes, with metadata, security and placement.
pub(super) fn template(
    cluster: &Cluster,
    settings: &Settings,
    workload: Workload,
    labels: BTreeMap<String, String>,
    mut pod: PodSpec,
) -> PodTemplateSpec {
    let common = &cluster.spec.pod_template;
    let is_validator = workload == Workload::Validator;

    for container in &mut pod.containers {
        container.image_pull_policy = Some(cluster.spec.image_pull_policy.as_str().into());
        container.security_context = Some(container_security());
    }
    pod.automount_service_account_token.get_or_insert(false);
    pod.enable_service_links = Some(false);
    pod.security_context = Some(PodSecurityContext {
        // This spares the kubelet from changing the group of every file on a validator's volume at
        // each start.
        fs_group_change_policy: is_validator.then(|| "OnRootMismatch".into()),
        ..pod_security(settings)
    });
    let pull_secrets = common.image_pull_secrets.iter().cloned();
    pod.image_pull_secrets =
        filled(&pull_secrets.map(|name| LocalObjectReference { name }).collect());

    // The workload's own placement overrides the common one.
    let own = cluster.spec.placement.as_ref().and_then(|placement| match workload {
        Workload::Validator => None,
        Workload::Gateway => placement.gateway.clone(),
        Workload::Archiver => placement.archiver.clone(),
        Workload::History => placement.history.clone(),
        Workload::Job => placement.jobs.clone(),
    });
    let own = own.unwrap_or_default();
    // `Cluster::new` has validated the affinity.
    let affinity = own.affinity.and_then(|affinity| serde_json::from_value(affinity).ok());
    pod.affinity = if is_validator { cluster.spec.affinity.clone() } else { affinity };
    pod.node_selector = filled(own.node_selector.as_ref().unwrap_or(&common.node_selector));
    // A Job gets a priority class only from its own placement.
    let priority =
        if workload == Workload::Job { None } else { common.priority_class_name.clone() };
    pod.priority_class_name = own.priority_class_name.or(priority).as_ref().and_then(filled);
    let tolerations = own.tolerations.as_ref().unwrap_or(&common.tolerations);
    pod.tolerations = match workload {
        Workload::Validator | Workload::Job => filled(tolerations),
        _ => Some(stateless_tolerations(tolerations)),
    };

    let labels = common.labels.clone().into_iter().chain(labels).collect();
    let metadata = metadata::template(cluster, labels, common.annotations.clone());
    PodTemplateSpec { metadata: Some(metadata), spec: Some(pod) }
}

/// Adds an annotation to the pods, so that a change of `value` replaces them.
pub(super) fn annotate(template: &mut PodTemplateSpec, key: &str, value: impl ToString) {
    let metadata = template.metadata.get_or_insert_default();
    metadata.annotations.get_or_insert_default().insert(key.into(), value.to_string());
}

/// Returns the tolerations for a pod without a volume.
///
/// Unless the spec's `own` tolerations say otherwise, the pod is evicted 30 s after its Node is
/// tainted as lost, instead of after Kubernetes' five minutes.
fn stateless_tolerations(own: &[Toleration]) -> Vec<Toleration> {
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

/// Returns the security context of a pod. The kubelet gives the volumes to the pod's group, whether
/// the operator or the platform chose it.
pub(super) fn pod_security(settings: &Settings) -> PodSecurityContext {
    // A platform such as OpenShift assigns the user and the group itself.
    let user = if settings.platform_users { None } else { Some(NODE_USER) };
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

/// Returns the security context of a container.
fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        run_as_non_root: Some(true),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".into()]) }),
        ..SecurityContext::default()
    }
}
