//! The schema of `CretoCluster.status`: the observed state, which the operator writes.
//!
//! Invariant: a fact about the chain appears here only if enough nodes reported it alike (f+1 of
//! n = 3f+1, where f may be faulty), so no single node is trusted. With fewer reports the last
//! agreed facts stay, and `agreedAt` says how old they are.
//!
//! An epoch is a period with one set of validators, a view is a period with one leader, and a
//! sequence is a record's position in the ledger.
//!
//! Validators, also called members, are the nodes that vote on each record, and a decision needs a
//! quorum of them. One participates if it votes on the newest records. A learner follows the chain
//! without a vote. The genesis is the chain's founding document, and the chain hash is a running
//! hash of all records, so nodes with the same one have the same history. An owner is one of
//! several organizations that share a chain.

use crate::backup::{LastBackup, Restored};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The observed state of the cluster.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct CretoClusterStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Whether the chain is bootstrapped. It never becomes false again.
    #[serde(default)]
    pub bootstrapped: bool,
    /// Version of the nodes that bootstrapped the chain, if its genesis ConfigMap records it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_version: Option<String>,
    /// Hash of the genesis, which identifies the chain: 64 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_id: Option<String>,
    /// Epoch that f+1 or more nodes agree on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// Protocol version of the newest proven epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol_version: Option<i64>,
    /// View that f+1 or more nodes agree on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<i64>,
    /// Leader of that view, by pod name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Newest sequence whose chain hash f+1 or more nodes agree on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    /// Time at which f+1 or more nodes last agreed on facts of the chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agreed_at: Option<Time>,
    /// Pod names of the members against which the chain holds proof of a violation, as f+1 or more
    /// nodes agree. Their reputation is below full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 31))]
    pub suspected: Vec<String>,
    /// Numbers of nodes: all, those that a decision needs, and those that participate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumStatus>,
    /// Version of the nodes that responded. Several versions are joined by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Image that the nodes run, once all of them do: a cluster that names none keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Version of that image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_version: Option<String>,
    /// Images that the nodes have run, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_history: Vec<ImageStatus>,
    /// Number of validators, for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// Selector of the nodes' pods, for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Pods that were created from the newest template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_replicas: Option<i32>,
    /// Time of the first pod template since the last one that proved itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproven_since: Option<Time>,
    /// Size of the smallest validator volume: its request, or its capacity if that is less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub storage_size: Option<String>,
    /// Claims of validators that have another class than `spec.storage.storageClassName`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 31), inner(length(max = 63)))]
    pub outdated_claims: Vec<String>,
    /// Nodes that have pods of the cluster and do not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_nodes: Vec<String>,
    /// The last valid affinity of each component in `spec.placement`. It stays in use while the
    /// spec has an invalid one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::platform::any_object")]
    pub accepted_affinities: Option<serde_json::Value>,
    /// Growth of the validators' volumes, as far as it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// Time since which volumes are smaller than this generation asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ungrown_since: Option<Time>,
    /// Newest backup that was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// Progress of continuous archiving, if it is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<crate::ArchiveStatus>,
    /// State up to which the chain was restored from a backup, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Chain ID and last sequence, once hibernation has archived all records. A restore with this
    /// `end` loses none of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_end: Option<String>,
    /// How recent the destination is, while the cluster is a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<crate::StandbyStatus>,
    /// Restored chains of this namespace and name that continue this one, as the archiver last
    /// reported them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = crate::MAX_SUCCESSORS))]
    pub successors: Vec<crate::Successor>,
    /// The validators, and the pods that are to become validators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 31))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberStatus>,
    /// Present and former owners of a multi-owner chain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub owners: Vec<OwnerStatus>,
    /// The gateway's pods, if there is a gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<GatewayStatus>,
    /// The protections that are in force, which a later spec may not give up by leaving a field out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safeguards: Option<crate::safeguards_status::Safeguards>,
    /// Human-readable summary: the columns of `kubectl get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    /// Ready, Degraded and ConfigWarning sum up the others; kstatus reads Reconciling and Stalled.
    /// `kubectl creto status` lists those that need attention, each with its next step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 40))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Numbers of nodes: all, those that a decision needs, and those that participate.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct QuorumStatus {
    /// Number of validators.
    pub size: i32,
    /// Number of validators that a decision needs.
    pub required: i32,
    /// Number of validators that participate now, as the operator sees it.
    pub participating: i32,
    /// Number of faulty validators, even malicious ones, that the chain tolerates.
    pub fault_tolerance: i32,
}

/// An image that the nodes have run.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ImageStatus {
    /// Name of the image.
    pub image: String,
    /// Newest protocol version that it supports.
    pub protocol_version: i64,
}

/// Forecast for the volume that is full first, as its node reports it, to within a tenth.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct StorageStatus {
    /// Lasting growth in bytes per day. It is known after an hour at the earliest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth_bytes_per_day: Option<i64>,
    /// Days until the node rejects payloads. Absent if the growth is unknown or zero, or if
    /// retention ends it first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<i64>,
    /// Percentage of records that the slowest validator has converted to segments, while one
    /// converts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion_percent: Option<i32>,
}

/// An owner of a multi-owner chain.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct OwnerStatus {
    /// Name from the genesis, or from the owner's offer when its key was first seen on the chain.
    /// Absent if no offer names it unambiguously.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Fingerprint of the owner's admin key.
    pub admin_key: String,
    /// Whether the key has been removed from the chain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expelled: bool,
}

/// The gateway's pods.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct GatewayStatus {
    /// Number of pods that should exist.
    pub replicas: i32,
    /// Number of pods that serve clients.
    pub ready: i32,
}

/// One validator.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the validator's pod.
    pub name: String,
    /// Id of the validator on the chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<i32>,
    /// BLAKE3 of the validator's public key, 64 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_fingerprint: Option<String>,
    /// Time at which the operator first saw that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_since: Option<Time>,
    /// Validator, CatchingUp, Isolated (not connected to its peers), Learner, Waiting, Down,
    /// Silent, Unreachable, Stale (its volume is an older copy), Foreign (its key or chain is not
    /// that of the genesis) or Dissenting (it contradicts the other nodes).
    pub role: String,
    /// Newest sequence that the node says it executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    /// Number of sequences by which the node is behind the sequence that f+1 or more nodes agree
    /// on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// Share of the older records that the node has copied. Present only while its history is
    /// incomplete; it may vote meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill_percent: Option<i32>,
    /// Oldest record that the node says it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sequence: Option<i64>,
    /// True if the node stopped copying older records because no peer supplied them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_truncated: Option<bool>,
    /// Version of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Time of the node's last response before this status was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Time>,
    /// Time since which the node has certainly not voted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub absent_since: Option<Time>,
    /// Reason why the node waits, or its fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Human-readable summary.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Nodes that participate / all nodes, such as "4/4".
    pub nodes: String,
    /// Whether a quorum is available and how many validators it needs, such as "yes (needs 3)".
    pub quorum: String,
    /// Further faults that the chain tolerates now, such as "1 faulty".
    pub tolerates: String,
    /// "none", or the suspected members joined by commas.
    #[serde(default)]
    pub suspected: String,
    /// One sentence, derived from the conditions.
    pub status: String,
}
