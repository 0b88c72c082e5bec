//! The parts of the spec and the status that concern failover to a second region.
//!
//! A standby is a CretoCluster without a chain that waits to be restored from a replica of the
//! bucket. A successor is a restored chain that continues this cluster's chain.
//!
//! The object store keeps that replica up to date. A restore starts a new chain, with a new ID,
//! from the records in it; a sequence is a record's position. The old cluster looks for successors
//! in its bucket, so that it can stop accepting writes which the new chain would lack. The
//! witnessed log is a log of the chain's hashes that outside servers, the witnesses, cosign for
//! auditors.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The most entries of `status.successors`.
pub const MAX_SUCCESSORS: usize = 16;

/// A cluster that waits beside a replica of the bucket.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Standby {
    /// Age of the replica's newest record from which the alert StandbyStale fires. Let it exceed
    /// the longest time without events, or between two backups without continuous archiving. The
    /// replica is read every five minutes.
    #[serde(default = "default_max_age")]
    #[schemars(range(min = 600, max = 31_536_000))]
    pub max_age_seconds: i32,
}

const fn default_max_age() -> i32 {
    900
}

/// The newest records that a standby has found in its destination. Empty if it has found none.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct StandbyStatus {
    /// Chain that a restore would take, 64 hexadecimal digits. The bucket's claim is not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_id: Option<String>,
    /// Last sequence up to which no record is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<i64>,
    /// Time at which that record was archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_at: Option<Time>,
    /// Whether the standby lacks the backup key, so that it checks only the names of objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_missing: Option<bool>,
    /// Verifier key of the witnessed log that a failover starts. Witnesses need it beforehand, and
    /// auditors only at the failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor_key: Option<String>,
}

/// A restored chain of the same namespace and name that continues this cluster's chain.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Successor {
    /// Id of that chain, 64 hexadecimal digits.
    pub chain_id: String,
    /// Whether a holder of the backup key wrote it. Otherwise any writer of the bucket may have.
    pub authentic: bool,
}
