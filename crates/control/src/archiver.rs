//! What `cretoai-backup` reports to the operator and to the nodes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The path of [`ArchiverStatus`].
pub const ARCHIVER_STATUS_PATH: &str = "/status";

/// The path of [`SuccessorReport`].
pub const SUCCESSORS_PATH: &str = "/status/successors";

/// The result of an archiver's search for chains that continue its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SuccessorReport<S = FoundSuccessor> {
    /// The archived chain.
    pub chain_id: String,
    /// `None` until a search has succeeded.
    pub successors: Option<Vec<S>>,
    /// The reason why the last search has failed, if it has.
    pub error: Option<String>,
}

/// A chain that continues the archived one, or may do so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FoundSuccessor {
    /// Its ID.
    pub chain_id: String,
    /// Whether a holder of the backup key wrote it.
    pub authentic: bool,
}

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
    /// The archive that has them. The operator names none for a CretoBackup whose stored status is
    /// from before 0.5, and such a watermark always counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveIdentity>,
}

/// Tells one archive from another. A node remembers the IDs of the one that it prunes against.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveIdentity {
    /// Its own IDs, and those of the archives whose place it has taken.
    pub ids: BTreeSet<String>,
    /// Whether it may take the place of any other, because it has the whole ledger or an
    /// administrator has agreed.
    pub replaces_others: bool,
}

impl ArchiveIdentity {
    /// Whether `text` is an ID: 16 lower-case hexadecimal digits.
    #[must_use]
    pub fn is_id(text: &str) -> bool {
        text.len() == 16 && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    }

    /// Whether it has from 1 to 1024 well-formed IDs.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (1..=1024).contains(&self.ids.len()) && self.ids.iter().all(|id| Self::is_id(id))
    }

    /// Returns the `remembered` IDs whose history has not arrived here. A watermark counts only if
    /// there is none.
    #[must_use]
    pub fn awaited(&self, remembered: &BTreeSet<String>) -> BTreeSet<String> {
        if self.replaces_others { BTreeSet::new() } else { remembered - &self.ids }
    }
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PruningStatus {
    /// Whether `storage.require_archived` is in force.
    pub required: bool,
    /// The sequence up to which the watermarks cover the node's oldest records.
    pub archived: Option<u64>,
    /// Whether a retention limit is exceeded, and the oldest records are not covered.
    pub blocked: bool,
    /// If the watermark was refused, the IDs of the node's archive that the sender's lacks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_archives: BTreeSet<String>,
}

impl PruningStatus {
    /// Says what to do if any of these nodes has refused a watermark for its archive.
    pub fn refusal<'a>(nodes: impl IntoIterator<Item = &'a Self>) -> Option<String> {
        // Nodes are not trusted, and the IDs end up in a command.
        let ids = nodes.into_iter().flat_map(|node| node.awaited_archives.iter().take(8));
        let ids: BTreeSet<&str> =
            ids.map(String::as_str).filter(|id| ArchiveIdentity::is_id(id)).collect();
        (!ids.is_empty()).then(|| {
            format!(
                "pruning waits, because the nodes have pruned against another archive: mount it, or \
                 bring its history with `cretoai-backup copy`; to go on without it, run \
                 `cretoai-backup adopt {}`",
                Vec::from_iter(ids).join(" ")
            )
        })
    }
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
