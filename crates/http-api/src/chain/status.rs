//! `GET /v1/status`: what one server reports about itself.
//!
//! The server is a node of the ledger or a gateway in front of the nodes; the *backend* is its
//! source of data. It is *catching up* while it is behind the rest of the cluster, and its reads
//! are then *stale*.

use crate::backend::context::{Api, SharedState};
use axum::Json;
use cretoai_client::api::NodeStatus;
use cretoai_control::report::NodeReport;
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(status))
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
async fn status(api: Api) -> Json<NodeReport> {
    // This route must respond even if the backend is not ready, so an error only leaves its member
    // out. `since_ms` is the time after which a stale read may lack events.
    let catching_up = api.ledger.is_catching_up().ok();
    let stale_read = (catching_up == Some(true)).then(|| api.ledger.stale_read());
    let stale_since_ms = stale_read.and_then(Result::ok).map(|read| read.since_ms);
    Json(NodeReport { catching_up, stale_since_ms, ..api.ledger.report() })
}
