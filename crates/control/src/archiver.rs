//! The status that `cretoai-backup archive` serves over plain HTTP, and the operator reads.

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
}
