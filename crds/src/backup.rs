//! The schemas of backups and restores: `spec.backup` and `spec.bootstrap` of a CretoCluster, the
//! matching parts of its status, and the kind `CretoBackup`.
//!
//! A CretoBackup is one upload of the ledger to a bucket. Between backups, the archiver pod copies
//! new records there. A sequence is a record's position in the ledger. A restore starts a new chain
//! that continues the old one's records.
//!
//! A CretoBackup passes these phases, or ends as Failed:
//!
//! 1. Pending: it waits for its turn, or for a node to read from.
//! 2. Running: a Job reads the records from a node and uploads those that the bucket lacks.
//! 3. Verifying: a Job reads the backup back, and checks the validators' signatures.
//! 4. Completed: the backup is verified. Only now does it count for retention and health.
//!
//! The descriptions below use these terms:
//!
//! - A record is certified once a quorum of the validators has signed a checkpoint that covers it.
//! - A recovery file is the copy of the keys and the bucket's credentials that a person keeps
//!   outside of Kubernetes.
//! - Nodes prune old records from their volumes, and a history reader then serves them from the
//!   bucket. Records expire when they leave the bucket too, by way of its trash directory.
//! - A standby is a cluster in a second region that waits for a restore. A switchover is a planned
//!   move there, for which the old cluster hibernates (stops all pods) first.
//! - The fence makes the old cluster's gateway refuse writes once its chain has been restored.
//! - An erasure order is an entry, signed by the admins, that hides other entries from all reads.

use crate::{
    anchoring::Anchoring,
    destination::{Destination, s3_bucket_rule, s3_endpoint_rule},
    failover::Standby,
    rules,
};
use k8s_openapi::apimachinery::pkg::{
    api::resource::Quantity,
    apis::meta::v1::{Condition, Time},
};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Annotation on a CretoBackup. While it is "true", retention does not remove the backup.
pub const HOLD_ANNOTATION: &str = "cretoai.io/hold";
/// The most entries of `status.archive.destinations`.
pub const MAX_DESTINATIONS: usize = 32;

/// Backups of the chain: where they go, when they are made, and which are kept.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// When backups are made, in the form of cron. The default is "0 2 * * *", which is daily.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 100))]
    #[x_kube(validation = crate::rules::schedule("spec.backup.schedule"))]
    pub schedule: Option<String>,
    /// Time zone of the schedule, such as "Europe/Berlin". The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Whether the schedule is suspended. Backups are then made only when somebody creates a
    /// CretoBackup.
    #[serde(default)]
    pub suspend: bool,
    /// Location of the backups.
    #[x_kube(validation = s3_bucket_rule())]
    #[x_kube(validation = s3_endpoint_rule())]
    pub destination: Destination,
    /// Generate the encryption key if its Secret is missing. The default is true, unless
    /// `destination.encryptionSecret` is named. The key is not used, and a new ledger refuses
    /// writes, until `kubectl creto recovery-file` has saved it. With false and no Secret, backups
    /// are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generate_key: Option<bool>,
    /// Start no empty chain while the destination has a ledger of this namespace and name, or
    /// cannot be read; wait for `kubectl creto restore` instead. The default is true. With false,
    /// such a chain starts, and is Degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_for_restore: Option<bool>,
    /// Makes the cluster a standby for another region: it starts no chain, is healthy while it
    /// waits for `kubectl creto restore`, and reports how recent the destination is. `{}` enables
    /// it with the defaults. It has no effect once the cluster has a chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// IDs of other chains of this cluster that are neither to be restored, nor to supersede it.
    /// Their backups are kept. Any other chain still counts, so the list may stay in the manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 64, max = 64), pattern(r"^[0-9a-f]{64}$")))]
    pub abandoned_chains: Vec<String>,
    /// Earlier destinations, such as "s3://chains/prod", whose history is not to be copied into the
    /// present one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 1024)))]
    pub abandoned_destinations: Vec<String>,
    /// Backups that are kept.
    #[serde(default)]
    pub retention: Retention,
    /// Each verification replays the new records and re-reads a share of the older objects, so that
    /// all are read within this many days. 0 replays the whole backup every time. The default is 7,
    /// or as many as `rereadLimitMb` needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 365))]
    pub reread_within_days: Option<i32>,
    /// The most MiB of older objects that one verification re-reads. If that is too little for a
    /// `rereadWithinDays` that you have set, BackupHealthy is False. The default is 65536.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub reread_limit_mb: Option<i32>,
    /// Archives certified records to the destination between backups. It is on by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous: Option<Continuous>,
    /// Expiry of the oldest records in the bucket. Without it, all records are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records: Option<BackupRecords>,
    /// CPU and memory of each pod that schedules, archives, uploads, verifies or restores. The
    /// default is small requests with the limits of a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<BackupResources>,
    /// Additional environment variables, such as HTTPS_PROXY, for the pods that access the bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub env: Vec<BackupVariable>,
}

impl Backup {
    /// Returns `continuous.anchoring`.
    #[must_use]
    pub fn anchoring(&self) -> Option<&crate::Anchoring> {
        self.continuous.as_ref()?.anchoring.as_ref()
    }

    /// Sets `anchoring.takeOverFrom`, the ID of the old chain whose witnessed log a restored chain
    /// continues. Returns false, and changes nothing, if the spec has no `anchoring`.
    pub fn take_over_anchors(&mut self, from: Option<String>) -> bool {
        let anchoring =
            self.continuous.as_mut().and_then(|continuous| continuous.anchoring.as_mut());
        let Some(anchoring) = anchoring else { return false };
        anchoring.take_over_from = from;
        true
    }

    /// Returns the name of the key ring: the Secret with every backup key that the operator has
    /// seen, so that older backups stay readable after the key has changed.
    #[must_use]
    pub fn key_ring(cluster: &str) -> String {
        format!("{cluster}-backup-keyring")
    }
}

/// The records that the bucket keeps.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct BackupRecords {
    /// Records older than this are deleted from the bucket for good, unless a backup is held. Needs
    /// continuous archiving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36_500))]
    pub max_age_days: Option<i32>,
    /// Confirms that a new or shorter age gives up the stored records before this date in UTC, such
    /// as "2027-01-31": today minus the age, to within a week. Until then the earlier age stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date"))]
    pub confirm_expiry_before: Option<String>,
    /// After a restore, also deletes the expired records of the chains that this one continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expire_ancestors: Option<bool>,
}

/// Continuous archiving.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Continuous {
    /// Run no archiver. A disaster then costs all events since the last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
    /// Seconds within which a certified record reaches the bucket.
    #[serde(default = "default_max_lag")]
    #[schemars(range(min = 10, max = 3600))]
    pub max_lag_seconds: i32,
    /// Has witnesses cosign an anchor every minute, so that an auditor can detect a rewritten
    /// history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchoring: Option<Anchoring>,
    /// Has the gateway serve pruned records from the bucket. It is on by default if
    /// `spec.storage.records` has a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<crate::History>,
    /// Has the gateway refuse writes with 503 once the destination has a restored chain of this
    /// namespace and name that continues this one, under the same backup key. The fence is
    /// advisory: a region that cannot see that chain goes on writing. The default is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<bool>,
}

impl Default for Continuous {
    fn default() -> Self {
        Self {
            disabled: None,
            max_lag_seconds: default_max_lag(),
            anchoring: None,
            history: None,
            fence: None,
        }
    }
}

const fn default_max_lag() -> i32 {
    60
}

/// Progress of continuous archiving.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveStatus {
    /// Location that the other fields describe, such as "s3://chains/prod".
    pub place: String,
    /// Last archived sequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    /// Every record that was certified before this time is archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_until: Option<Time>,
    /// Age of `archivedUntil` when the operator last checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// Codes of the problems that degrade the archive, such as "rollback".
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Expired records that only the trash has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<TrashStatus>,
    /// Oldest record that the bucket still has, in any object, backup or entry of the trash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_record: Option<OldestRecordStatus>,
    /// Time at which the ledger's first records expire. It is set from a week before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_expiry: Option<Time>,
    /// Destinations that hold records, each as JSON. An earlier one is listed until its history is
    /// copied into the present one.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "crate::destination::as_json")]
    #[schemars(with = "Vec<String>", length(max = MAX_DESTINATIONS))]
    pub destinations: Vec<Destination>,
}

/// The oldest record that a bucket still has.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct OldestRecordStatus {
    /// Time of the record.
    pub time: Time,
    /// What keeps it, such as "hold" or "backup". Absent unless it is overdue for deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<String>,
}

/// Expired records that only the bucket's trash has.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct TrashStatus {
    /// Number of these records.
    pub records: i64,
    /// Time at which the first of them entered the trash.
    pub since: Time,
    /// Time from which the first of them are deleted for good. Absent while something keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// What keeps them beyond the delay: "hold", "settings" or "retentionPolicy".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<String>,
}

/// CPU and memory of a backup pod.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupResources {
    /// Amounts that the scheduler reserves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.backup.resources.requests"))]
    pub requests: BTreeMap<String, Quantity>,
    /// Amounts that the pod may use at most. Allow at least 256Mi of memory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = rules::memory("spec.backup.resources.limits"))]
    pub limits: BTreeMap<String, Quantity>,
}

/// An environment variable of a backup pod.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.value) || !has(self.valueFrom)")
    .message("set either value or valueFrom"))]
pub struct BackupVariable {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = Rule::new(
        "!self.startsWith('CRETO_BACKUP') && self != 'CRETO_CHAIN_ID'"
    ).message("the operator sets this variable; use the fields of spec.backup instead"))]
    pub name: String,
    /// Value of the variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub value: Option<String>,
    /// Source of the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<VariableSource>,
}

/// Source of a variable's value.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct VariableSource {
    /// A key of a Secret in this namespace.
    pub secret_key_ref: SecretKeyRef,
}

/// A key of a Secret.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct SecretKeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Backups that are kept. Only verified ones count, and the newest verified one always stays.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Number of verified backups.
    #[serde(default = "default_count")]
    #[schemars(range(min = 1, max = 1000))]
    pub count: i32,
    /// Age up to which they are kept, in hours or days, such as "30d".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6))]
    #[x_kube(validation = Rule::new("self.matches('^[1-9][0-9]*[hd]$')").message(
        "an age is a whole number of hours or days, such as 72h or 30d"
    ))]
    pub max_age: Option<String>,
}

const fn default_count() -> i32 {
    7
}

impl Default for Retention {
    fn default() -> Self {
        Self { count: default_count(), max_age: None }
    }
}

impl Retention {
    /// Returns `max_age` in hours, or `None` if it is absent or malformed.
    #[must_use]
    pub fn max_hours(&self) -> Option<u32> {
        let age = self.max_age.as_deref()?;
        let (number, hours_per_unit) = match age.strip_suffix('d') {
            Some(days) => (days, 24),
            None => (age.strip_suffix('h')?, 1),
        };
        number.parse::<u32>().ok()?.checked_mul(hours_per_unit)
    }
}

/// The beginning of the chain, if it is not an empty one.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Backup of an old chain that the new one continues.
    pub recovery: Recovery,
}

/// Backup that a new chain continues: a CretoBackup of this namespace, or an id in a bucket.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.backup) != has(self.id)").message(
    "spec.bootstrap.recovery needs either backup, the name of a CretoBackup, or id and chainId"
))]
#[x_kube(validation = Rule::new("has(self.id) == has(self.chainId)").message(
    "spec.bootstrap.recovery.id needs chainId: this id identifies the chain, because the bucket is \
     not trusted"
))]
#[x_kube(validation = Rule::new("!has(self.sequence) || !has(self.time)").message(
    "spec.bootstrap.recovery takes either sequence or time; remove one of them"
))]
#[x_kube(validation = Rule::new(
    "!has(self.end) || (has(self.id) && !has(self.sequence) && !has(self.time) && \
     !has(self.chainHash))"
).message(
    "spec.bootstrap.recovery.end needs id and chainId; remove sequence, time and chainHash"
))]
pub struct Recovery {
    /// Name of a verified CretoBackup of this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub backup: Option<String>,
    /// ID of a backup in the bucket, or "latest" for the verified one with the most records,
    /// followed by the continuously archived records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub id: Option<String>,
    /// Id of the chain of that backup, 64 hexadecimal digits, from a place that you trust.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 64, max = 64))]
    pub chain_id: Option<String>,
    /// Chain hash at which the backup `id` must end, from a source that you trust. It selects the
    /// real chain if the bucket also holds a fork.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 64, max = 64))]
    pub chain_hash: Option<String>,
    /// Location of the backup. The default is that of the CretoBackup, or else
    /// `spec.backup.destination`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = s3_bucket_rule())]
    #[x_kube(validation = s3_endpoint_rule())]
    pub destination: Option<Destination>,
    /// Sequence up to which the chain is restored: up to the last checkpoint that is not after it,
    /// as `status.restored` says. The default is all of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub sequence: Option<i64>,
    /// Time up to which the chain is restored, by the clock of the chain: up to the last checkpoint
    /// that is not after it, as `status.restored` says. The default is all of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// For a switchover: `status.chainEnd` of the hibernated cluster. The restore is retried until
    /// the bucket ends exactly there, and lacks no record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 84), pattern(r"^[0-9a-f]{64}:[0-9]{1,19}$"))]
    pub end: Option<String>,
    /// Restores only about this many MiB of the newest records. The bucket then has the only copy
    /// of the others, so this needs a history reader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub newest_mb: Option<i32>,
    /// If the restore leaves out an erasure order, gives the nodes only the records after the
    /// hidden entries. Otherwise such a restore is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_after_hidden: Option<bool>,
    /// Time at which this restore was requested. The restore is refused if the bucket holds a
    /// later backup of this cluster under another chain id, because the manifest is then stale.
    /// The default is the time of the restored backup for `latest`; others only warn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_at: Option<Time>,
}

/// One backup of a CretoCluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[kube(
    group = "cretoai.io",
    version = "v1alpha1",
    kind = "CretoBackup",
    plural = "cretobackups",
    category = "cretoai",
    namespaced,
    status = "CretoBackupStatus",
    derive = "PartialEq",
    doc = "A backup of a CretoCluster: read from a follower, uploaded to the cluster's bucket, \
           downloaded again and verified.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster", priority = 1),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Node", type_ = "string", json_path = ".status.node"),
    printcolumn(
        name = "Sequence",
        type_ = "integer",
        format = "int64",
        json_path = ".status.sequence"
    ),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.summary.size"),
    printcolumn(
        name = "New Data",
        type_ = "string",
        json_path = ".status.summary.newData",
        description = "Data that the bucket lacked"
    ),
    printcolumn(name = "Duration", type_ = "string", json_path = ".status.summary.duration"),
    printcolumn(
        name = "Verified",
        type_ = "date",
        json_path = ".status.verifiedAt",
        description = "Time since the backup was verified"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Id", type_ = "string", json_path = ".status.id", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("self.spec.cluster == oldSelf.spec.cluster")
        .message("spec.cluster is immutable: a backup is of one cluster; create another \
            CretoBackup")
        .field_path(".spec.cluster"),
)]
#[serde(rename_all = "camelCase")]
pub struct CretoBackupSpec {
    /// Name of the CretoCluster in this namespace. Its `spec.backup` says where the backup goes.
    /// Immutable.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
}

/// The observed state of a backup.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct CretoBackupStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Pending, Running, Verifying, Completed or Failed. Completed backups are verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Pod that the backup is or was read from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Id of the backup in the bucket. With the chain id it is all that a restore needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Location of the backup, such as "s3://chains/prod".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// The destination to which the backup was uploaded. A restore reads from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<Destination>,
    /// Id of the chain, 64 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_id: Option<String>,
    /// First sequence in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sequence: Option<i64>,
    /// Last sequence that had expired in the bucket when the backup was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_sequence: Option<i64>,
    /// ID of the key that encrypts the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_id: Option<String>,
    /// Last sequence in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    /// Chain hash after that sequence, 64 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_hash: Option<String>,
    /// Number of payloads in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payloads: Option<i64>,
    /// Bytes of the backup in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
    /// Bytes of it that the bucket lacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_bytes: Option<i64>,
    /// Minimum bytes that a volume needs to restore the whole backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_bytes: Option<i64>,
    /// Bytes that were due for re-reading, but exceeded `spec.backup.rereadLimitMb`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reread_overdue_bytes: Option<i64>,
    /// Earlier records that the destination must hold, but could not supply at the verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_records: Option<String>,
    /// IDs by which the nodes recognize the archive that holds the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub archive_ids: Vec<String>,
    /// Whether that archive held the whole ledger, so that it may replace an earlier destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_complete: Option<bool>,
    /// Time at which the first attempt started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// Time at which the backup was in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploaded_at: Option<Time>,
    /// Time at which the backup was verified against a quorum's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// Time since which the backup cannot proceed. `message` has the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_since: Option<Time>,
    /// Failed attempts, with their nodes and causes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub failures: Vec<BackupFailure>,
    /// Progress of the backup, or the reason why it waits or failed, with the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The columns of `kubectl get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<BackupSummary>,
    /// Conditions Ready, Reconciling and Stalled, for tools that wait. Admitted is present only as
    /// False, while the API server rejects a Job or a pod of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl CretoBackupStatus {
    /// Returns true if the backup is in `destination`, or if its status records no location.
    #[must_use]
    pub fn is_in(&self, destination: &Destination) -> bool {
        let location = destination.location();
        self.place
            .as_ref()
            .is_none_or(|own| own.trim_end_matches('/') == location.trim_end_matches('/'))
    }

    /// Returns the destination from which to restore this backup.
    ///
    /// `present` is the destination in the cluster's spec. If that is the backup's location, it
    /// supplies the current credentials, while the key stays the backup's own. Otherwise the result
    /// is the destination that this status records, which is `None` if it has only `place`.
    #[must_use]
    pub fn source(&self, present: Option<&Destination>) -> Option<Destination> {
        let Some(present) = present.filter(|present| self.is_in(present)) else {
            return self.destination.clone();
        };
        let key = self.destination.as_ref().unwrap_or(present).encryption_secret.clone();
        Some(Destination { encryption_secret: key, ..present.clone() })
    }
}

/// A failed attempt.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct BackupFailure {
    /// Name of its pod.
    pub node: String,
    /// Reason of the failure.
    pub message: String,
}

/// Human-readable summary of a backup.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    /// Size in the bucket, such as "1.2 GiB".
    pub size: String,
    /// Part of it that was new, such as "16 MiB".
    pub new_data: String,
    /// Duration of the upload, such as "42s".
    pub duration: String,
}

/// The last state of an old chain that a restored chain continues.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Id of the old chain, 64 hexadecimal digits.
    pub chain_id: String,
    /// Last sequence that was restored.
    pub sequence: i64,
    /// Time of that sequence, by the clock of the old chain.
    pub time: Time,
}

/// The newest backup of a cluster that was verified.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct LastBackup {
    /// Name of the CretoBackup.
    pub name: String,
    /// Id of the backup in the bucket.
    pub id: String,
    /// Last sequence in the backup.
    pub sequence: i64,
    /// Time at which the backup was made.
    pub time: Time,
}
