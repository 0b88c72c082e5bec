//! What `cretoai-backup` reports to the operator and to the nodes.

use serde::{Deserialize, Serialize};

/// The path of [`ArchiverStatus`].
pub const ARCHIVER_STATUS_PATH: &str = "/status";

/// The progress of continuous archiving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiverStatus {
    /// The chain, 64 hexadecimal digits.
    pub chain_id: String,
    /// The last sequence that a restore from the bucket reaches.
    pub sequence: Option<u64>,
    /// Seconds since the bucket last held every certified record, if it ever did.
    pub lag_seconds: Option<u32>,
    /// The reason why the last attempt failed.
    pub error: Option<String>,
    /// The ID of the key that encrypts new objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether it was given an earlier destination, and has received that one's history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub history_received: bool,
}

/// The public ID of a backup key.
#[must_use]
pub fn backup_key_id(key: &[u8; 32]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] =
        blake3::derive_key("cretoai.io 2026 the id of a backup key", key);
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// The records of a verified backup that the key ring decrypts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Watermark {
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub sequence: u64,
    /// The chain hash after it, 64 hexadecimal digits.
    pub chain_hash: String,
}

/// A node keeps one watermark from each source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum WatermarkSource {
    /// The continuous archiver.
    Archiver,
    /// Scheduled and manual backups.
    Backup,
}

/// Replaces the watermark of one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWatermark {
    /// The sender.
    pub source: WatermarkSource,
    /// `None` withdraws it.
    pub watermark: Option<Watermark>,
}

/// A node's response to [`SetWatermark`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruningStatus {
    /// Whether `storage.require_archived` is in force.
    pub required: bool,
    /// The sequence up to which the watermarks cover the node's oldest records.
    pub archived: Option<u64>,
    /// Whether a retention limit is exceeded, and the oldest records are not covered.
    pub blocked: bool,
}

/// The topic in which a [`Cutoff`] is logged.
pub const CUTOFF_TOPIC: &str = "creto.expiry";

/// The point up to which a cluster deletes records from its bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cutoff {
    /// The chain, 64 hexadecimal digits.
    pub chain_id: String,
    /// The cluster whose backups it applies to.
    pub cluster: String,
    /// The last sequence that expires.
    pub sequence: u64,
    /// The chain hash after it, 64 hexadecimal digits.
    pub chain_hash: String,
    /// All records from this time on stay, in Unix milliseconds, and so does the one before.
    pub before_ms: u64,
    /// The configured age.
    pub max_age_seconds: u64,
}

impl Cutoff {
    /// Its form in the chain and in the bucket.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        // A struct of strings and numbers always serializes.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The topic in which a [`Loss`] is logged.
pub const LOSS_TOPIC: &str = "creto.loss";

/// Records that the bucket cannot supply, and that an administrator has given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The chain in whose directory the decision is stored, 64 hexadecimal digits.
    pub chain_id: String,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The time of the decision, in Unix milliseconds.
    pub accepted_ms: u64,
}

impl Loss {
    /// Returns its form in the chain.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        // A struct of strings and numbers always serializes.
        serde_json::to_vec(self).unwrap_or_default()
    }
}
