//! Administrative changes that the operator has nodes store in the ledger.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The path that takes [`AdminEvents`].
pub const ADMIN_EVENTS_PATH: &str = "/v1/admin-events";
/// The topic of their entries.
pub const ADMIN_TOPIC: &str = "creto.admin";
/// The sender of their entries.
pub const OPERATOR_SENDER: &str = "creto.operator";

/// Events, and what makes their payloads unique. Nodes that get equal requests submit equal
/// payloads, so each event is stored once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AdminEvents {
    /// The random idempotency key of the payloads.
    pub key: [u8; 16],
    /// The end of their validity, in Unix milliseconds.
    pub valid_until_ms: u64,
    /// Each becomes one entry, and must fit into one payload.
    pub events: Vec<Map<String, Value>>,
}
