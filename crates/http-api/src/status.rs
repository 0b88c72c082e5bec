//! The status of one server.

use crate::request::{Api, Shared};
use axum::Json;
use cretoai_client::api::NodeStatus;
use cretoai_control::report::NodeReport;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn documented() -> OpenApiRouter<Arc<Shared>> {
    OpenApiRouter::new().routes(routes!(status))
}

/// The response to `GET /v1/status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    /// The backend's account of itself.
    #[serde(flatten)]
    pub report: NodeReport,
    /// [`crate::ReadBackend::is_catching_up`]. Absent while the server has no ledger, and in 0.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catching_up: Option<bool>,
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
    let catching_up = api.ledger.is_catching_up().ok();
    Json(ServerStatus { report: api.ledger.report(), catching_up })
}
