//! The node's three HTTP ports: clients (8080), the control port (9000, TLS with raw public keys)
//! and metrics with probes (9090).
//!
//! The rule: everything that a caller can make grow is bounded: connections and the share of each
//! address, concurrent requests, header and body sizes, buffers for readers, and the time that each
//! may take. A refusal says what is wrong and what to do.

mod admin_events;
mod archive;
mod body;
pub mod client_api;
pub mod control;
pub mod door;
mod erasures;
mod permits;
pub mod probes;
mod restore;
mod resubmit;
mod serve;
pub mod server_state;

use crate::{runtime::handle::Unreadable, storage::StorageError};
use axum::http::StatusCode;
pub use cretoai_http_api::ApiError;
pub(crate) use resubmit::remove_resubmitted;
pub use serve::{Listening, ServeError};
pub use server_state::ServerState;

impl From<Unreadable> for ApiError {
    fn from(error: Unreadable) -> Self {
        let fix = match error {
            Unreadable::OlderEvidence => "ask a validator that has replayed the whole chain",
            Unreadable::Storage(StorageError::Deleted(_)) => {
                "ask a server that keeps older records"
            }
            Unreadable::JudgesLater
            | Unreadable::Syncing
            | Unreadable::Storage(StorageError::IdGap { .. }) => {
                return Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", error.to_string())
                    .retry_after_ms(10_000);
            }
            _ => return Self::internal(format!("the ledger cannot be read: {error}")),
        };
        Self::new(StatusCode::NOT_FOUND, "pruned", error.to_string()).fix(fix)
    }
}
