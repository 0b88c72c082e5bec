//! A node's whole response to `GET /v1/status`.
//!
//! [`NodeStatus`] is the part that gateways report too. The operator hashes that part to recognise
//! an idle cluster, so the figures of the volume, which always move, are kept beside it.

use crate::api::NodeStatus;
use serde::{Deserialize, Serialize};

/// A [`NodeStatus`] with the state of a node's store, and with whether the server is behind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The fields that gateways report too.
    #[serde(flatten)]
    pub status: NodeStatus,
    /// The protocol version of the node's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain_protocol: Option<u32>,
    /// The node's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// Present while the node's history is incomplete. The node may vote meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<BackfillStatus>,
    /// The number of older records that the backfill gave up, because no peer supplied them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_records: Option<u64>,
    /// Present while records exceed a retention limit and the node keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruning_wait: Option<PruningWaitStatus>,
    /// Whether the server may lack the newest records. Absent while it has no ledger, and on the
    /// control port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub catching_up: Option<bool>,
    /// While the server is catching up, the time after which it may lack records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub stale_since_ms: Option<u64>,
}

/// The reason why a node keeps records that exceed a retention limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PruningWaitStatus {
    /// `backup_running`, `not_archived`, `no_snapshot`, `chain_time`, `partial_batch` or
    /// `reclaiming`. Later releases may add codes.
    pub code: String,
    /// The reason and what ends the wait, for people.
    pub detail: String,
}

impl From<NodeStatus> for NodeReport {
    fn from(status: NodeStatus) -> Self {
        Self { status, ..Self::default() }
    }
}

/// The progress of a node that copies older records from its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct BackfillStatus {
    /// The records copied so far.
    pub copied_records: u64,
    /// The older records. Retention may end the copy before it has them all.
    pub remaining_records: u64,
}

impl BackfillStatus {
    /// The share of copied records. It stays at 99 while they are indexed.
    #[must_use]
    pub fn percent(self) -> u8 {
        percent(self.copied_records, self.remaining_records).min(99)
    }
}

/// The usage of a node's volume, and its forecast.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct StorageStatus {
    /// The bytes that the store and its indexes take.
    pub used_bytes: u64,
    /// The free bytes above the reserve.
    pub available_bytes: u64,
    /// The lasting growth. Absent while it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth_bytes_per_day: Option<u64>,
    /// The whole days until the node rejects payloads. Absent if the growth is unknown or zero,
    /// or if retention ends it first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_until_full: Option<u64>,
    /// The progress, while older records are converted to segments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<Conversion>,
    /// Whether the search index lacks records for want of space. Only the control port reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub search_paused: bool,
    /// Present while the node keeps a tail that nobody has resubmitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_tail: Option<PendingTail>,
}

/// The final records that the restored chain had after its last checkpoint. Their events are not in
/// the ledger until `cretoai-node resubmit` or `kubectl creto resubmit` has run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PendingTail {
    /// The first sequence, in the old chain.
    pub first: u64,
    /// The last sequence, in the old chain.
    pub last: u64,
}

/// The progress of the conversion to segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Conversion {
    /// The records that are in segments.
    pub sealed_records: u64,
    /// The certified records that are not in segments yet.
    pub remaining_records: u64,
}

impl Conversion {
    /// The share of sealed records, rounded down.
    #[must_use]
    pub fn percent(self) -> u8 {
        percent(self.sealed_records, self.remaining_records)
    }
}

fn percent(done: u64, remaining: u64) -> u8 {
    let percent = (u128::from(done) * 100).checked_div(u128::from(done) + u128::from(remaining));
    percent.and_then(|percent| u8::try_from(percent).ok()).unwrap_or(100)
}
