//! The kinds and names of a cluster's objects.

use cretoai_crds::CretoBackup;
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    batch::v1::{CronJob, Job},
    core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    rbac::v1::{Role, RoleBinding},
};
use kube::api::ApiResource;

/// The API of the Prometheus Operator.
pub const MONITORING_API: &str = "monitoring.coreos.com/v1";
/// The API of the platform's Gateways.
pub const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

/// The kinds that we apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The pods' identity.
    ServiceAccount,
    /// `node.toml`.
    ConfigMap,
    /// The pods' names in DNS, and the address for clients.
    Service,
    /// The allowed connections between pods.
    NetworkPolicy,
    /// The pods that a drain has to leave.
    PodDisruptionBudget,
    /// The nodes that Prometheus scrapes.
    ServiceMonitor,
    /// The gateway's pods that Prometheus scrapes.
    PodMonitor,
    /// The alerts of Prometheus.
    PrometheusRule,
    /// The way from the platform's Gateways to the Service for clients.
    HTTPRoute,
    /// The pods and their volumes.
    StatefulSet,
    /// The gateway's pods.
    Deployment,
    /// The right to ask for backups.
    Role,
    /// Gives that right to the schedule's pods.
    RoleBinding,
    /// The schedule of backups.
    CronJob,
    /// A backup, search or restore. Of this and the following kinds, only the metadata is patched.
    Job,
    /// A validator.
    Pod,
    /// A key or a token.
    Secret,
    /// A validator's volume.
    PersistentVolumeClaim,
    /// A backup.
    CretoBackup,
}

impl Kind {
    /// The API of a kind that is not Kubernetes' own.
    #[must_use]
    pub const fn optional_api(self) -> Option<&'static str> {
        match self {
            Self::ServiceMonitor | Self::PodMonitor | Self::PrometheusRule => Some(MONITORING_API),
            Self::HTTPRoute => Some(GATEWAY_API),
            _ => None,
        }
    }

    /// Whether the chain does without it: the API server may lack this kind, the spec may not ask
    /// for it, and somebody else's object of the name is no reason to stop.
    #[must_use]
    pub const fn is_optional(self) -> bool {
        self.optional_api().is_some()
    }

    /// Whether a pod that is replaced now would be made from, or guarded by, an object of this kind.
    #[must_use]
    pub const fn precedes_replacement(self) -> bool {
        matches!(
            self,
            Self::ServiceAccount | Self::ConfigMap | Self::PodDisruptionBudget | Self::StatefulSet
        )
    }

    /// How the API server calls it.
    #[must_use]
    pub fn resource(self) -> ApiResource {
        match self {
            Self::ServiceAccount => ApiResource::erase::<ServiceAccount>(&()),
            Self::ConfigMap => ApiResource::erase::<ConfigMap>(&()),
            Self::Service => ApiResource::erase::<Service>(&()),
            Self::NetworkPolicy => ApiResource::erase::<NetworkPolicy>(&()),
            Self::PodDisruptionBudget => ApiResource::erase::<PodDisruptionBudget>(&()),
            Self::ServiceMonitor => of(MONITORING_API, "ServiceMonitor", "servicemonitors"),
            Self::PodMonitor => of(MONITORING_API, "PodMonitor", "podmonitors"),
            Self::PrometheusRule => of(MONITORING_API, "PrometheusRule", "prometheusrules"),
            Self::HTTPRoute => of(GATEWAY_API, "HTTPRoute", "httproutes"),
            Self::StatefulSet => ApiResource::erase::<StatefulSet>(&()),
            Self::Deployment => ApiResource::erase::<Deployment>(&()),
            Self::Role => ApiResource::erase::<Role>(&()),
            Self::RoleBinding => ApiResource::erase::<RoleBinding>(&()),
            Self::Job => ApiResource::erase::<Job>(&()),
            Self::Pod => ApiResource::erase::<Pod>(&()),
            Self::Secret => ApiResource::erase::<Secret>(&()),
            Self::PersistentVolumeClaim => ApiResource::erase::<PersistentVolumeClaim>(&()),
            Self::CretoBackup => ApiResource::erase::<CretoBackup>(&()),
            Self::CronJob => ApiResource::erase::<CronJob>(&()),
        }
    }
}

/// Kind and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {}", self.kind, self.name)
    }
}

fn of(api: &str, kind: &str, plural: &str) -> ApiResource {
    let (group, version) = api.split_once('/').unwrap_or_default();
    ApiResource {
        group: group.into(),
        version: version.into(),
        api_version: api.into(),
        kind: kind.into(),
        plural: plural.into(),
    }
}
