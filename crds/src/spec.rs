//! The schema of `CretoCluster.spec`: the desired state of one chain.
//!
//! A chain is a ledger that its validators (voting nodes, one pod each) replicate. Its genesis is
//! the founding document, which the admin key signs. Doc comments on the schema types are the CRD's
//! descriptions, so run `make crds` after changing one.
//!
//! The descriptions use these terms:
//!
//! - A payload is a client's write. Nodes batch payloads into vertices, and a decision, one round
//!   of consensus, orders those into a record. It needs the votes of a quorum of the validators.
//! - A validator is faulty, or Byzantine, if it may lie. An absent one merely does not vote.
//! - The protocol version is that of the chain's rules. Version 4 has smaller quorums if the number
//!   of validators is 6, 9 or a higher multiple of three.
//! - An owner is an organization. Several can share a chain, each with its own CretoCluster.
//! - The gateway is the HTTP API in front of the nodes, and the archiver copies new records to the
//!   backup bucket. `node.toml` is the configuration file of a node.

use crate::{
    admin::{Admin, AdminSigner},
    backup::{Backup, Bootstrap},
    destination::Destination,
    gateway::{Gateway, intake::IntakeTopic},
    members::{ExternalMember, Members},
    platform::{InheritedMetadata, Placements},
    resources::Resources,
    rules,
    status::CretoClusterStatus,
};
use k8s_openapi::{
    api::core::v1::{Affinity, Toleration, TopologySpreadConstraint},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The specification of one chain of CretoAI nodes.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[kube(
    group = "cretoai.io",
    version = "v1alpha1",
    kind = "CretoCluster",
    plural = "cretoclusters",
    shortname = "creto",
    category = "cretoai",
    namespaced,
    status = "CretoClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    derive = "PartialEq",
    doc = "A chain of CretoAI nodes: validators that order payloads and tolerate faults in fewer \
        than a third of their number.",
    printcolumn(
        name = "Ready", type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].status"
    ),
    printcolumn(
        name = "Nodes", type_ = "string", json_path = ".status.summary.nodes",
        description = "Nodes that are participating / all nodes"
    ),
    printcolumn(
        name = "Quorum", type_ = "string", json_path = ".status.summary.quorum",
        description = "Whether a quorum is available, and how many validators it needs"
    ),
    printcolumn(name = "Tolerates", type_ = "string", json_path = ".status.summary.tolerates"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(
        name = "Sequence", type_ = "integer", format = "int64", json_path = ".status.sequence"
    ),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(
        name = "Last Backup", type_ = "date", json_path = ".status.lastBackup.time",
        description = "Age of the newest verified backup"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "View", type_ = "integer", format = "int64", json_path = ".status.view",
        priority = 1
    ),
    printcolumn(
        name = "Epoch", type_ = "integer", format = "int64", json_path = ".status.epoch",
        priority = 1
    ),
    printcolumn(
        name = "Suspected", type_ = "string", json_path = ".status.summary.suspected",
        priority = 1, description = "Members against which the chain holds proof of a violation"
    ),
    printcolumn(
        name = "Status", type_ = "string", json_path = ".status.summary.status", priority = 1
    ),
    validation = Rule::new("self.metadata.name.size() <= 40")
        .message("metadata.name must have at most 40 characters, so that the names of its pods \
            and labels fit; choose a shorter name"),
    validation = Rule::new("self.metadata.name.size() > 40 || \
        self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("metadata.name must begin with a letter and hold only lower-case letters, digits \
            and '-', since Services are named after it"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.bootstrapped) || \
        !oldSelf.status.bootstrapped || !has(self.spec.bootstrap) || \
        (has(oldSelf.spec.bootstrap) && self.spec.bootstrap == oldSelf.spec.bootstrap)")
        .message("spec.bootstrap is immutable once the chain exists; remove it, or restore into \
            another CretoCluster")
        .field_path(".spec.bootstrap"),
    validation = Rule::new("self.spec.replicas == 1 || (self.spec.replicas >= 3 && \
        self.spec.replicas <= 31) || (self.spec.replicas == 2 && has(self.spec.members))")
        .message("spec.replicas must be 1 (development) or 3 to 31; set 4, the least that \
            tolerates one faulty node")
        .field_path(".spec.replicas"),
    validation = Rule::new("!has(self.spec.members) || !has(self.spec.members.chain) || \
        ((!has(self.spec.api) || (has(self.spec.api.disabled) && self.spec.api.disabled)) && \
        !has(self.spec.bootstrap) && (!has(self.spec.keys) || \
        !has(self.spec.keys.admin) || (!has(self.spec.keys.admin.replaces) && \
        !has(self.spec.keys.admin.replacesSigner))))")
        .message("spec.members.chain cannot be combined with spec.api, spec.bootstrap, \
            spec.keys.admin.replaces or replacesSigner: a gateway compares more nodes than one \
            owner has, and one owner alone can neither restore a chain nor replace an admin key; \
            remove the other field")
        .field_path(".spec.members"),
    validation = Rule::new("!has(self.spec.members) || !has(self.spec.members.address) || \
        self.spec.replicas == 1")
        .message("spec.members.address can name only one validator, but spec.replicas is above 1; \
            remove it, and have the other owners name all addresses in their spec.members.peers")
        .field_path(".spec.members.address"),
    validation = Rule::new("!has(self.spec.members) || !has(self.spec.members.expels) || \
        self.spec.members.expels != self.metadata.name")
        .message("spec.members.expels must name another owner; to leave the chain, have one of the \
            others name you")
        .field_path(".spec.members.expels"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.bootstrapped) || \
        !oldSelf.status.bootstrapped || \
        (has(self.spec.members) && has(self.spec.members.chain) ? self.spec.members.chain : '') \
        == (has(oldSelf.spec.members) && has(oldSelf.spec.members.chain) ? \
        oldSelf.spec.members.chain : '')")
        .message("spec.members.chain is immutable once the chain is bootstrapped; set it back, or \
            create another CretoCluster")
        .field_path(".spec.members"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.storageSize) || \
        !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || \
        quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || \
        quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.storageSize)) >= 0")
        .message(Message::Expression("'spec.storage.size never shrinks: the volumes are ' + \
            oldSelf.status.storageSize + '; set ' + oldSelf.status.storageSize + ' or more' + \
            (has(oldSelf.status.bootstrapped) && oldSelf.status.bootstrapped ? '' : ', or delete \
            the CretoCluster and apply it again: its chain is not bootstrapped yet')"
            .to_string()))
        .field_path(".spec.storage.size"),
    validation = Rule::new("!has(self.spec.tuning) || self.spec.tuning.cacheSizeMb <= 128 || \
        !has(self.spec.resources) || !has(self.spec.resources.limits) || \
        !('memory' in self.spec.resources.limits) || \
        type(self.spec.resources.limits['memory']) == int || \
        !isQuantity(self.spec.resources.limits['memory']) || \
        quantity(self.spec.resources.limits['memory']).asApproximateFloat() >= \
        double(self.spec.tuning.cacheSizeMb) * 1048576.0 || (oldSelf.hasValue() && \
        oldSelf.value().spec.tuning.cacheSizeMb == self.spec.tuning.cacheSizeMb && \
        oldSelf.value().spec.resources.limits == self.spec.resources.limits)")
        .optional_old_self(true)
        .message("spec.tuning.cacheSizeMb exceeds spec.resources.limits.memory, so the nodes would \
            be OOM-killed; lower the cache size or raise the limit")
        .field_path(".spec.tuning.cacheSizeMb"),
)]
#[serde(rename_all = "camelCase")]
pub struct CretoClusterSpec {
    /// Number of validators: 1 for development, or 3 to 31. n validators tolerate (n-1)/3 faulty
    /// ones, rounded down: 3 tolerate none, 4 tolerate one. In a new chain, 6 also tolerate two
    /// absent ones, and 9 three. Validators are added and removed one at a time.
    pub replicas: i32,

    /// Image of the nodes. If omitted, the cluster uses the default image that the operator had
    /// when the chain was bootstrapped, and an upgrade of the operator does not change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// When the kubelet pulls the image.
    #[serde(default)]
    pub image_pull_policy: ImagePullPolicy,

    /// CPU and memory of each node.
    #[serde(default)]
    pub resources: Resources,

    /// Affinity of the pods. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Number of zones that the validators must spread over. A new validator waits for a Node in a
    /// zone that has none yet, which makes an autoscaler add one. The default is the zones that
    /// have a Node at that time. `topologySpreadConstraints` takes its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 31))]
    pub zones: Option<i32>,

    /// Constraints on how the pods spread. If omitted, the pods spread over hosts and zones where
    /// there are several. An even spread over the zones is then required if `zones` is 2 or more,
    /// or if there are six validators or more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// Additions to the pods of nodes, gateway and backups.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// Labels and annotations of every object that the operator creates, including existing volume
    /// claims. A change restarts no validator.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,

    /// Where the pods other than the validators run. Each field replaces that of `podTemplate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placements>,

    /// The volume of each node.
    #[serde(default)]
    pub storage: Storage,

    /// Automatic repairs for validators that cannot recover.
    #[serde(default)]
    pub remediation: Remediation,

    /// Keys of the validators and of the admin.
    #[serde(default)]
    pub keys: Keys,

    /// Settings of consensus, as in `node.toml`.
    #[serde(default)]
    pub consensus: Consensus,

    /// Settings of caches and logs, as in `node.toml`.
    #[serde(default)]
    pub tuning: Tuning,

    /// The gateway, to which clients connect. By default it has TLS, and admits three clients by
    /// their tokens. A chain of several owners has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<Gateway>,

    /// Backups of the chain. If omitted, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = (
        "!has(self.records) || !has(self.records.maxAgeDays) || !has(self.continuous) || \
         !has(self.continuous.disabled) || !self.continuous.disabled",
        "spec.backup.records.maxAgeDays needs the archiver; remove spec.backup.continuous.disabled"
    ))]
    pub backup: Option<Backup>,

    /// What to do if preflight checks find slow disks, clock skew or UDP packet loss.
    #[serde(default)]
    pub preflight: PreflightPolicy,

    /// How the chain is bootstrapped. The default is an empty chain. Once the chain exists, this
    /// field cannot be changed and should be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,

    /// Validators that this CretoCluster does not run: those of other owners, or those on machines
    /// outside of Kubernetes. `replicas` does not count them. By default, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Members>,

    /// Objects of the Prometheus Operator for this cluster.
    #[serde(default)]
    pub monitoring: Monitoring,

    /// Whether reconciliation is paused: the operator only reports status. The nodes keep running.
    #[serde(default)]
    pub paused: bool,

    /// Whether to stop all pods and suspend scheduled backups, keeping volumes and keys. Set it to
    /// false to resume the same chain. A new cluster is bootstrapped first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hibernate: bool,

    /// Times at which the operator may restart healthy nodes for a rolling update or a scheduled
    /// key rotation. Repairs, scaling and requested rotations do not wait. The default is any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub maintenance_windows: Vec<MaintenanceWindow>,
}

/// A recurring period in which healthy nodes may be restarted.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// When the window opens, in UTC: five cron fields such as "0 2 * * sat", or a macro such as
    /// "@weekly".
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = rules::window_schedule())]
    pub schedule: String,
    /// How long the window stays open, in minutes.
    #[schemars(range(min = 5, max = 10_080))]
    pub duration_minutes: i32,
}

impl CretoClusterSpec {
    /// Returns `members` if the chain has several owners, each with its own CretoCluster.
    ///
    /// `members` without a `chain` only lists this owner's validators outside of Kubernetes.
    #[must_use]
    pub fn owners(&self) -> Option<&Members> {
        self.members.as_ref().filter(|members| members.chain.is_some())
    }

    /// Returns true if the nodes have a retention limit, above which they delete their oldest
    /// records.
    #[must_use]
    pub fn limits_records(&self) -> bool {
        let records = self.storage.records.as_ref();
        records.is_some_and(|kept| kept.max_age_hours.or(kept.max_size_mb).is_some())
    }

    /// Returns the topics (named streams of entries) that have rules in `api.intake`, the gateway's
    /// endpoint for log shippers.
    pub fn intake_topics(&self) -> impl Iterator<Item = &IntakeTopic> {
        self.api.iter().flat_map(|api| &api.intake).flat_map(|intake| &intake.topics)
    }

    /// Returns the names of the topics that store only digests.
    #[must_use]
    pub fn digest_topics(&self) -> Vec<String> {
        let topics = self.intake_topics().filter(|topic| topic.digest_only == Some(true));
        topics.map(|topic| topic.name.clone()).collect()
    }

    /// Returns true if a history reader serves the records in `source`, which a restore of only the
    /// newest records leaves there. The spec must be effective, that is, have its defaults applied.
    ///
    /// A history reader is a pod that reads the cluster's own backup destination for the gateway.
    /// So `source` must be that destination, and there must be a gateway.
    #[must_use]
    pub fn reads_history_from(&self, source: &Destination) -> bool {
        let backup = self
            .backup
            .as_ref()
            .filter(|backup| backup.destination.location() == source.location());
        let continuous = backup.and_then(|backup| backup.continuous.as_ref());
        self.api.is_some() && continuous.is_some_and(|continuous| continuous.history.is_some())
    }

    /// Returns the validators on machines outside of Kubernetes.
    #[must_use]
    pub fn external(&self) -> &[ExternalMember] {
        self.members.as_ref().and_then(|members| members.external.as_deref()).unwrap_or_default()
    }
}

/// Automatic repairs for validators that cannot recover.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Remediation {
    /// Reaction to a validator whose pod comes back on a new volume, or on an older copy of its
    /// volume.
    #[serde(default)]
    pub lost_volume: LostVolume,
    /// Reaction to a validator that violated the protocol: the chain holds proof against its key.
    #[serde(default)]
    pub byzantine: Byzantine,
}

/// Reaction to a validator that violated the protocol.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum Byzantine {
    /// The status and an Event report it, and a person decides.
    #[default]
    Alert,
    /// The pod loses its volume and comes back with a new key, one at a time and only while a
    /// quorum stays. The old key never votes again. Look for the cause anyway.
    Replace,
}

/// Reaction to a validator that lost its volume.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum LostVolume {
    /// The pod syncs the chain and takes the validator's place with a new key. The old key never
    /// votes again.
    #[default]
    Replace,
    /// The status reports it, and nothing else is done, so that the original volume can be put
    /// back.
    Alert,
}

/// What to do if preflight checks find slow disks, clock skew or UDP packet loss.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum PreflightPolicy {
    /// The condition PreflightPassed reports them, and the chain is bootstrapped anyway.
    #[default]
    Report,
    /// The chain is bootstrapped only once there are none.
    Require,
}

/// Keys of the validators and of the admin.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Keys {
    /// When validators get new keys, one validator at a time.
    #[serde(default)]
    pub rotation: Rotation,
    /// Admin key, which signs the genesis and every change of the validators. The default is a key
    /// that the operator creates and keeps in the Secret `NAME-admin-key`. A running chain changes
    /// its admin key only if `replaces` or `replacesSigner` names the holder of the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<Admin>,
}

impl Keys {
    /// Returns true if the spec names the holder of the present admin key, in order to replace it.
    #[must_use]
    pub fn replaces_admin(&self) -> bool {
        let replaces = |admin: &Admin| admin.replaces.is_some() || admin.replaces_signer.is_some();
        self.admin.as_ref().is_some_and(replaces)
    }

    /// Returns the endpoint that signs with the admin key, if there is one.
    #[must_use]
    pub fn signer(&self) -> Option<&AdminSigner> {
        self.admin.as_ref()?.signer.as_ref()
    }
}

/// When validators get new keys.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// Every key that is older than this time is replaced. Set it to the present time to rotate all
    /// keys once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_at: Option<Time>,
    /// Pods of the validators that `requestedAt` applies to. The default is all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 31), inner(length(min = 1, max = 63)))]
    pub pods: Vec<String>,
    /// When all keys are rotated, in UTC: five cron fields such as "0 3 1 */3 *", a macro such as
    /// "@monthly", or an interval such as "@every 90d".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = rules::rotation_schedule())]
    pub schedule: Option<String>,
}

impl Rotation {
    /// Returns true if `requestedAt` applies to the validator of this pod.
    #[must_use]
    pub fn concerns(&self, pod: &str) -> bool {
        self.pods.is_empty() || self.pods.iter().any(|name| name == pod)
    }
}

/// When the kubelet pulls the image.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum ImagePullPolicy {
    /// Pull the image at each start.
    Always,
    /// Never pull: the image is on the host.
    Never,
    /// Pull the image when the host lacks it.
    #[default]
    IfNotPresent,
}

impl ImagePullPolicy {
    /// Returns the value as Kubernetes spells it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::Never => "Never",
            Self::IfNotPresent => "IfNotPresent",
        }
    }
}

/// Additions to the pods.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PodTemplate {
    /// Further labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = rules::labels("spec.podTemplate.labels"))]
    pub labels: BTreeMap<String, String>,
    /// Further annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = rules::annotations("spec.podTemplate.annotations"))]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a host must have to run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations added to the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// PriorityClass of the pods of nodes and gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Names of the Secrets with which the image is pulled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 253)))]
    pub image_pull_secrets: Vec<String>,
}

/// The volume of each node.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of each volume. Volumes grow if the storage class allows expansion, and never shrink.
    /// After a failed expansion the size can be lowered to `status.storageSize` or more.
    #[serde(default = "default_size")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && \
        quantity(self).isGreaterThan(quantity('0'))")
        .message("spec.storage.size must be a quantity above zero, such as 10Gi"))]
    #[x_kube(validation = rules::ratcheted(
        "!isQuantity(self) || !quantity(self).isLessThan(quantity('1M'))",
        "spec.storage.size is less than 1M ('m' means milli); add a unit, such as 10Gi"
    ))]
    pub size: String,
    /// Storage class of the volumes. The default is the default class of the Kubernetes cluster.
    /// A change applies to new claims; `kubectl creto migrate-storage` moves the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
    /// Policy for volumes, genesis and admin key when the CretoCluster is deleted. With Retain they
    /// stay, and a new CretoCluster of this name adopts them. With Delete they are deleted
    /// permanently.
    #[serde(default)]
    pub retention_policy: RetentionPolicy,
    /// Records that each node keeps. The default is all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records: Option<KeptRecords>,
    /// Grows the volumes by at least half when they have less than 14 days or 15% left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_expand: Option<AutoExpand>,
}

/// Automatic expansion of volumes. The storage class has to allow it.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AutoExpand {
    /// Size beyond which no volume is grown.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && \
        !quantity(self).isLessThan(quantity('1M'))")
        .message("spec.storage.autoExpand.maxSize must be a size with a unit, such as 500Gi"))]
    pub max_size: String,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: default_size(),
            storage_class_name: None,
            retention_policy: RetentionPolicy::Retain,
            records: None,
            auto_expand: None,
        }
    }
}

/// Records that each node keeps, as in `node.toml`. The oldest ones are deleted once a limit is
/// exceeded.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct KeptRecords {
    /// Hours for which records are kept. Let them be several times as long as the interval between
    /// backups. The default is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 876_000))]
    pub max_age_hours: Option<i32>,
    /// Size of the database, in MiB, above which the oldest records are deleted. The default is
    /// no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub max_size_mb: Option<i32>,
    /// Delete only records that a verified backup holds. The default is true, so without
    /// `spec.backup` nothing is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_archived: Option<bool>,
}

fn default_size() -> String {
    "10Gi".to_string()
}

/// Policy for volumes, genesis and admin key when the CretoCluster is deleted.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum RetentionPolicy {
    /// They stay, and a new CretoCluster of this name adopts them.
    #[default]
    Retain,
    /// They are deleted permanently.
    Delete,
}

/// Consensus, as in `node.toml`.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Consensus {
    /// Expected time to finality, in milliseconds. A client's call waits ten times as long.
    #[serde(default = "default_finality_timeout_ms")]
    #[schemars(range(min = 50, max = 60000))]
    pub finality_timeout_ms: i32,
    /// Vertices that may wait for a decision before a node responds with 429.
    #[serde(default = "default_max_pending_vertices")]
    #[schemars(range(min = 100, max = 1_000_000))]
    pub max_pending_vertices: i32,
    /// The decision budget: most decisions per second. The default is 200. A lower value saves
    /// traffic and disk space, and adds latency for every client; lingerMs in
    /// spec.api.intake.topics does so for one topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_decisions_per_second: Option<i32>,
}

impl Default for Consensus {
    fn default() -> Self {
        Self {
            finality_timeout_ms: default_finality_timeout_ms(),
            max_pending_vertices: default_max_pending_vertices(),
            max_decisions_per_second: None,
        }
    }
}

const fn default_finality_timeout_ms() -> i32 {
    500
}

const fn default_max_pending_vertices() -> i32 {
    10_000
}

/// Caches and logs, as in `node.toml`.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Tuning {
    /// Size of RocksDB's cache, in MiB.
    #[serde(default = "default_cache_size_mb")]
    #[schemars(range(min = 8, max = 65536))]
    pub cache_size_mb: i32,
    /// Size of RocksDB's write buffers, in MiB.
    #[serde(default = "default_write_buffer_mb")]
    #[schemars(range(min = 8, max = 4096))]
    pub write_buffer_mb: i32,
    /// Level of the nodes' logs.
    #[serde(default)]
    pub log_level: LogLevel,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            cache_size_mb: default_cache_size_mb(),
            write_buffer_mb: default_write_buffer_mb(),
            log_level: LogLevel::Info,
        }
    }
}

const fn default_cache_size_mb() -> i32 {
    128
}

const fn default_write_buffer_mb() -> i32 {
    32
}

/// Objects of the API `monitoring.coreos.com/v1`, which the operator's Helm chart can create for
/// all clusters at once, and traces.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Whether Prometheus scrapes nodes and gateway: the operator creates a ServiceMonitor and a
    /// PodMonitor.
    #[serde(default)]
    pub service_monitor: bool,
    /// Whether Prometheus knows the alerts: the operator creates a PrometheusRule.
    #[serde(default)]
    pub prometheus_rule: bool,
    /// Labels of these objects. A Prometheus selects its objects by labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::labels("spec.monitoring.labels"))]
    pub labels: BTreeMap<String, String>,
    /// Seconds between two scrapes.
    #[serde(default = "default_interval_seconds")]
    #[schemars(range(min = 1, max = 300))]
    pub interval_seconds: i32,
    /// Traces of payloads. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traces: Option<Traces>,
}

/// Traces of payloads, as in `node.toml`.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Traces {
    /// Collector to which the nodes report, by OTLP over HTTP, such as
    /// "http://collector.monitoring:4318".
    #[schemars(length(max = 300))]
    #[x_kube(validation = Rule::new("self.matches('^http://[-A-Za-z0-9.]+(:[0-9]{1,5})?$')")
        .message("spec.monitoring.traces.endpoint is http://, a name or address, and a port, such \
            as http://collector.monitoring:4318"))]
    pub endpoint: String,
    /// One in this many payloads is traced.
    #[serde(default = "default_one_in")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub one_in: i32,
}

const fn default_one_in() -> i32 {
    100
}

impl Default for Monitoring {
    fn default() -> Self {
        Self {
            service_monitor: false,
            prometheus_rule: false,
            labels: BTreeMap::new(),
            interval_seconds: default_interval_seconds(),
            traces: None,
        }
    }
}

const fn default_interval_seconds() -> i32 {
    15
}

/// Level of the nodes' logs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Errors that stop a node.
    Error,
    /// Errors, and warnings for a person to look at.
    Warn,
    /// The above, and the course of events.
    #[default]
    Info,
    /// The above, and its details.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// Returns the value as `node.toml` spells it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}
