//! Renders the validators' ServiceAccount, StatefulSet and PodDisruptionBudget.
//!
//! The validators are the nodes that store the chain, a ledger, and vote on its records. Each is
//! one pod with one volume. A chain of `n` validators makes progress while a quorum of `q` runs,
//! and tolerates `f` faulty ones: with 4 validators, `q` is 3 and `f` is 1. Other owners may run
//! some of the `n` outside of this cluster.

use super::{
    RenderParams, config, metadata,
    parts::{container_port, field, filled, probe, read_only, selecting, spread, variable},
    pod::{self, Workload},
};
use crate::names::{
    API_PORT, CLUSTER_UID, CONFIG_HASH, CONTROL_PORT, METRICS_PORT, NODE_CONTAINER, PEER_PORT,
    ZONE, retained_annotations, token_audience,
};
use k8s_openapi::{
    api::{
        apps::v1::{
            StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec,
            StatefulSetUpdateStrategy,
        },
        core::v1::{
            ConfigMapVolumeSource, Container, PersistentVolumeClaim, PersistentVolumeClaimSpec,
            PodSpec, PodTemplateSpec, ProjectedVolumeSource, ResourceRequirements, ServiceAccount,
            ServiceAccountTokenProjection, TopologySpreadConstraint, Volume, VolumeMount,
            VolumeProjection, VolumeResourceRequirements,
        },
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec},
    },
    apimachinery::pkg::{
        api::resource::Quantity, apis::meta::v1::ObjectMeta, util::intstr::IntOrString,
    },
};

/// Converts a number of pods or validators, of which there are at most 31.
fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// Renders the pods' ServiceAccount.
///
/// The pods never call the API server, so there is no Role. Their only token proves to the operator
/// which pod they are, and its audience makes it useless for anything else.
pub(super) fn service_account(params: &RenderParams<'_>) -> ServiceAccount {
    ServiceAccount {
        metadata: params.metadata(&params.cluster.names.service_account()),
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}

/// Renders the budget under which a drain may evict a pod only if a quorum remains.
///
/// The budget names the quorum that must remain and not the `f` pods that may go, so that a node
/// which is already down uses it up. Such a node's own eviction is always allowed. With 1 or 3
/// nodes no pod can be drained, because the chain stops without any one of them. Validators of
/// other owners count while they participate.
///
/// A chain that is sized to lose a zone gives up one pod at a time, and none while another is down.
/// Otherwise drains could take two of six validators, and the next fault would stop the chain.
///
/// The selector is narrower than the StatefulSet's. A foreign pod that matches it anyway raises the
/// minimum, so that it cannot stand in for a validator.
pub(super) fn disruption_budget(params: &RenderParams<'_>) -> PodDisruptionBudget {
    let names = &params.cluster.names;
    let quorum = params.quorum;
    // A chain that can spare more than `f` validators is sized to lose a zone, as with 6
    // validators, where `q` is 4 and `f` is 1. The validators of `others` make up a part of those
    // that stay.
    let staying = if quorum.tolerates_extra_absence() { quorum.n - 1 } else { quorum.q };
    let min_available = staying.saturating_sub(params.others) + params.foreign_pods;

    PodDisruptionBudget {
        metadata: params.metadata(&names.cluster),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(count(min_available))),
            selector: Some(selecting(names.retained_labels())),
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}

/// Renders the StatefulSet. Its pods start together, and only the operator replaces them, one at a
/// time.
///
/// A cluster that hibernates has no pods, and keeps its volumes.
pub(crate) fn stateful_set(params: &RenderParams<'_>) -> StatefulSet {
    let names = &params.cluster.names;
    StatefulSet {
        metadata: params.metadata(&names.cluster),
        spec: Some(StatefulSetSpec {
            replicas: Some(if params.cluster.hibernates() { 0 } else { count(params.pod_count) }),
            service_name: Some(names.headless()),
            pod_management_policy: Some("Parallel".into()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                rolling_update: None,
            }),
            revision_history_limit: Some(3),
            // The CretoCluster owns the volumes that are deleted with it. The StatefulSet deletes
            // none.
            persistent_volume_claim_retention_policy: Some(
                StatefulSetPersistentVolumeClaimRetentionPolicy {
                    when_deleted: Some("Retain".into()),
                    when_scaled: Some("Retain".into()),
                },
            ),
            selector: selecting(names.selector()),
            template: pod_template(params),
            volume_claim_templates: Some(vec![claim(params)]),
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

fn claim(params: &RenderParams<'_>) -> PersistentVolumeClaim {
    let storage = &params.cluster.spec.storage;
    let mut labels = params.cluster.names.retained_labels();
    labels.insert(CLUSTER_UID.into(), params.identity.cluster_uid.clone());
    // A claim template is immutable, so an existing StatefulSet keeps the size that it has.
    let size = Quantity(params.claim_size.unwrap_or(&storage.size).into());

    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".into()),
            ..metadata::template(params.cluster, labels, retained_annotations())
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_string(), size)].into()),
                limits: None,
            }),
            storage_class_name: storage.storage_class_name.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

fn pod_template(params: &RenderParams<'_>) -> PodTemplateSpec {
    let RenderParams { cluster, settings, .. } = params;
    let pod = PodSpec {
        service_account_name: Some(cluster.names.service_account()),
        termination_grace_period_seconds: Some(30),
        containers: vec![container(params)],
        volumes: Some(volumes(params)),
        topology_spread_constraints: Some(constraints(params)),
        ..PodSpec::default()
    };

    let mut template =
        pod::template(cluster, settings, Workload::Validator, cluster.names.labels(), pod);
    // The hash changes the template, and so restarts the pods, when `node.toml` changes in a way
    // that a running node cannot reload.
    pod::annotate(&mut template, CONFIG_HASH, config::restart_hash(params));
    template
}

fn volumes(params: &RenderParams<'_>) -> Vec<Volume> {
    let config = Volume {
        name: "config".into(),
        config_map: Some(ConfigMapVolumeSource {
            name: params.cluster.names.config(),
            default_mode: Some(0o444),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    };

    let token = ServiceAccountTokenProjection {
        audience: Some(token_audience(&params.identity.cluster_uid)),
        expiration_seconds: Some(3600),
        path: "token".into(),
    };
    let token = Volume {
        name: "token".into(),
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(0o440),
            sources: Some(vec![VolumeProjection {
                service_account_token: Some(token),
                ..VolumeProjection::default()
            }]),
        }),
        ..Volume::default()
    };
    vec![config, token]
}

/// Returns the user's topology spread constraints, or else a spread over hosts and zones.
fn constraints(params: &RenderParams<'_>) -> Vec<TopologySpreadConstraint> {
    let selector = params.cluster.names.selector();
    let mut constraints = params.cluster.spec.topology_spread_constraints.clone();
    if constraints.is_empty() {
        constraints = spread(&selector);
        let over_zones = constraints.iter_mut().find(|constraint| constraint.topology_key == ZONE);
        if params.requires_zone_spread
            && let Some(constraint) = over_zones
        {
            constraint.when_unsatisfiable = "DoNotSchedule".into();
            // The tainted Nodes of a lost zone must not count as an empty zone, or no validator
            // could start in the others.
            constraint.node_taints_policy = Some("Honor".into());
            constraint.min_domains = params.min_zones;
        }
    }

    for constraint in &mut constraints {
        // Without a selector a constraint would count no pod and spread nothing.
        constraint.label_selector.get_or_insert_with(|| selecting(selector.clone()));
    }
    constraints
}

fn container(params: &RenderParams<'_>) -> Container {
    let spec = &params.cluster.spec;
    // The fingerprint of the control key, with which the operator authenticates to the node. Until
    // that key exists, the value is all zeros, which matches no key.
    let control = params.identity.control.unwrap_or_default();
    Container {
        name: NODE_CONTAINER.into(),
        image: Some(params.image().into()),
        args: Some(["run", "--config", "/etc/cretoai/node.toml"].map(String::from).into()),
        env: Some(vec![
            field("POD_NAME", "metadata.name"),
            field("POD_NAMESPACE", "metadata.namespace"),
            field("POD_UID", "metadata.uid"),
            variable("CRETO_CLUSTER_UID", &params.identity.cluster_uid),
            variable("CRETO_CONTROL_KEY", control.to_string()),
            variable("CRETO_TOKEN_PATH", "/var/run/secrets/creto/token"),
        ]),
        ports: Some(vec![
            container_port("api", API_PORT, "TCP"),
            container_port("control", CONTROL_PORT, "TCP"),
            container_port("peers", PEER_PORT, "UDP"),
            container_port("metrics", METRICS_PORT, "TCP"),
        ]),
        resources: Some(ResourceRequirements {
            requests: filled(&spec.resources.requests),
            limits: filled(&spec.resources.limits),
            claims: None,
        }),

        // Liveness checks only the process, because a restart cannot repair a lost quorum. Opening
        // a large store after a crash may take minutes, hence the startup probe. The numbers are
        // the period and the timeout in seconds, and the failure threshold.
        startup_probe: Some(probe("/health", 2, 2, 150)),
        liveness_probe: Some(probe("/health", 10, 5, 6)),
        readiness_probe: Some(probe("/ready", 2, 2, 2)),
        volume_mounts: Some(vec![
            VolumeMount {
                name: "data".into(),
                mount_path: "/data".into(),
                ..VolumeMount::default()
            },
            read_only("config", "/etc/cretoai"),
            read_only("token", "/var/run/secrets/creto"),
        ]),
        ..Container::default()
    }
}
