//! `GET /v1/status`: what one server reports about itself.
//!
//! The server is a node of the ledger or a gateway in front of the nodes; the *backend* is its
//! source of data. It is *catching up* while it is behind the rest of the cluster, and its reads
//! are then *stale*.

use crate::backend::context::{Api, SharedState};
use axum::Json;
use cretoai_client::api::NodeStatus;
use cretoai_control::report::NodeReport;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(status))
}

/// The response to `GET /v1/status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    /// The backend's own status report.
    #[serde(flatten)]
    pub report: NodeReport,
    /// The result of [`crate::ReadBackend::is_catching_up`]. Absent while the server has no ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catching_up: Option<bool>,
    /// The value of [`crate::StaleRead::since_ms`], while the server is catching up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_since_ms: Option<u64>,
}

/// Returns the status that this server reports. No other server confirms it.
#[utoipa::path(
    get,
    path = "/v1/status",
    tag = "status",
    responses(
        (status = 200, description = "The server's role and progress, and the thing it waits for",
            body = NodeStatus),
    ),
)]
async fn status(api: Api) -> Json<ServerStatus> {
    // This route must respond even if the backend is not ready, so an error only leaves its member
    // out. `since_ms` is the time after which a stale read may lack events.
    let catching_up = api.ledger.is_catching_up().ok();
    let stale_read = (catching_up == Some(true)).then(|| api.ledger.stale_read());
    let stale_since_ms = stale_read.and_then(Result::ok).map(|read| read.since_ms);
    Json(ServerStatus { report: api.ledger.report(), catching_up, stale_since_ms })
}
