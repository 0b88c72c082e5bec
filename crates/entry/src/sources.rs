//! The JSON of `GET /v1/sources`.

use serde::{Deserialize, Serialize};

/// The entries of one sender in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// The topic.
    pub topic: String,
    /// The sender. Raw payloads have none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sender: Option<String>,
    /// The number of entries.
    pub entries: u64,
    /// The size of their events before compression. Absent until the index of the whole period has it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub bytes: Option<u64>,
    /// The time of the first, Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last, Unix milliseconds.
    pub last_ms: u64,
}

/// The entries in one interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// The start of the interval, Unix milliseconds.
    pub time_ms: u64,
    /// The number of entries.
    pub entries: u64,
}

/// A sender that is expected to write regularly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ExpectedSender {
    /// Its name.
    pub sender: String,
    /// The longest normal pause, in milliseconds.
    pub interval_ms: u64,
    /// The time of its newest entry in the caller's topics, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_ms: Option<u64>,
    /// Whether it has no entry within that interval before now.
    pub silent: bool,
}

/// A write that a gateway refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RefusedWrite {
    /// The time of the response, Unix milliseconds.
    pub time_ms: u64,
    /// Its status code.
    pub status: u16,
    /// The topic that the request named, if the caller may know it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic: Option<String>,
}

/// A client that may write, whether or not it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct WritingClient {
    /// Its name, which its entries have as their sender.
    pub sender: String,
    /// The end of its access, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires_ms: Option<u64>,
    /// Its last refused write in the period.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_refusal: Option<RefusedWrite>,
}

/// Who wrote to which topic, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SourceList {
    /// The sources, sorted by topic and sender.
    pub sources: Vec<Source>,
    /// The intervals that have entries, oldest first, if the request names an `interval`.
    pub histogram: Vec<Bucket>,
    /// The senders that have an expected interval.
    pub expected: Vec<ExpectedSender>,
    /// The clients of a gateway that may write to the listed topics.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub clients: Vec<WritingClient>,
    /// The first sequence that is counted.
    pub from: u64,
    /// The last sequence that is counted.
    pub to: u64,
    /// False if the period includes records that this server does not hold or cannot read.
    pub complete: bool,
    /// True if there are more than the first 1,000 sources or the last 1,000 intervals.
    pub truncated: bool,
    /// Why the list may lack entries that the caller expects.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub warning: Option<String>,
}
