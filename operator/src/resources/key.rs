//! Identifies the Kubernetes objects of a cluster by kind and name.
//!
//! A reconcile keeps the desired and the live objects as JSON under such a [`Key`], so that it can
//! compare and apply all kinds alike.
//!
//! A cluster's validators, or nodes, are the pods that keep its ledger (the chain), and `node.toml`
//! is their configuration. Its gateway is the HTTP server between them and clients.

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
/// The Kubernetes Gateway API, which is unrelated to a cluster's own gateway.
pub const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

/// The kinds of objects that the operator writes. Their order is the order in which they are
/// applied.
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
    /// The pods that must remain during a drain.
    PodDisruptionBudget,
    /// The nodes that Prometheus scrapes.
    ServiceMonitor,
    /// The gateway's pods that Prometheus scrapes.
    PodMonitor,
    /// The alerts of Prometheus.
    PrometheusRule,
    /// The route from the platform's Gateways to the Service for clients.
    HTTPRoute,
    /// The pods and their volumes.
    StatefulSet,
    /// The gateway's pods.
    Deployment,
    /// The permission to request backups.
    Role,
    /// Grants that permission to the pods of the backup schedule.
    RoleBinding,
    /// The schedule of backups.
    CronJob,
    /// A backup, a restore, or a search of the bucket for earlier ledgers. Of this and the
    /// following kinds, only the metadata is patched, except that a Job may also be suspended.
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
    /// Returns the API version of a kind that comes from a third party's CRD.
    #[must_use]
    pub const fn optional_api(self) -> Option<&'static str> {
        match self {
            Self::ServiceMonitor | Self::PodMonitor | Self::PrometheusRule => Some(MONITORING_API),
            Self::HTTPRoute => Some(GATEWAY_API),
            _ => None,
        }
    }

    /// Returns true if the chain runs without an object of this kind.
    ///
    /// The API server may lack the kind, the spec may not ask for it, and a foreign object of the
    /// same name is no reason to stop.
    #[must_use]
    pub const fn is_optional(self) -> bool {
        self.optional_api().is_some()
    }

    /// Returns true if a replacement pod would be created from, or guarded by, an object of this
    /// kind.
    ///
    /// The operator restarts no validator while such an object is foreign or has failed to be
    /// applied, because the new pod might not start, or might lack its protection.
    #[must_use]
    pub const fn precedes_replacement(self) -> bool {
        matches!(
            self,
            Self::ServiceAccount | Self::ConfigMap | Self::PodDisruptionBudget | Self::StatefulSet
        )
    }

    /// Returns the group, version and plural name under which the API server serves this kind.
    #[must_use]
    pub fn resource(self) -> ApiResource {
        match self {
            Self::ServiceAccount => ApiResource::erase::<ServiceAccount>(&()),
            Self::ConfigMap => ApiResource::erase::<ConfigMap>(&()),
            Self::Service => ApiResource::erase::<Service>(&()),
            Self::NetworkPolicy => ApiResource::erase::<NetworkPolicy>(&()),
            Self::PodDisruptionBudget => ApiResource::erase::<PodDisruptionBudget>(&()),
            Self::ServiceMonitor => {
                custom_resource(MONITORING_API, "ServiceMonitor", "servicemonitors")
            }
            Self::PodMonitor => custom_resource(MONITORING_API, "PodMonitor", "podmonitors"),
            Self::PrometheusRule => {
                custom_resource(MONITORING_API, "PrometheusRule", "prometheusrules")
            }
            Self::HTTPRoute => custom_resource(GATEWAY_API, "HTTPRoute", "httproutes"),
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

/// Identifies an object within the cluster's namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The object's kind.
    pub kind: Kind,
    /// The object's name.
    pub name: String,
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {}", self.kind, self.name)
    }
}

fn custom_resource(api: &str, kind: &str, plural: &str) -> ApiResource {
    let (group, version) = api.split_once('/').unwrap_or_default();
    ApiResource {
        group: group.into(),
        version: version.into(),
        api_version: api.into(),
        kind: kind.into(),
        plural: plural.into(),
    }
}
