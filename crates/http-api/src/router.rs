//! The router of port 8080: all paths together, with their document.

use crate::{
    ApiBackend, ApiError, Description, Layered, anchor_log, anchors, batch, caching::marked,
    entry_stream, epochs, event, evidence, extracts, intake, is_intake_path, lookup, openapi, page,
    proposals, receipts, records, request::Api, search, sources, submit,
};
use axum::{
    Json, Router,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use cretoai_client::api::NodeStatus;
use cretoai_control::report::NodeReport;
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

const PATHS: &str = "POST /v1/payloads, POST /v1/payloads:batch, GET /v1/payloads/{id}, GET \
    /v1/receipts/{id}, GET /v1/records, GET /v1/records/{sequence}, GET /v1/stream, GET \
    /v1/vertices/{author}/{height}, GET /v1/evidence, GET /v1/evidence/{number}, GET /v1/genesis, \
    POST /v1/intake/{topic}, GET /v1/entries, GET /v1/entries/{id}, GET /v1/stream/entries, \
    GET /v1/sources, \
    GET /v1/extracts/{topic}, GET /v1/records/{sequence}/proposal, POST /services/collector, \
    GET /v1/anchors, GET /v1/anchors/{sequence}, POST /v1/periods:close, \
    GET /v1/epochs, GET /v1/validators, GET /v1/status, GET /openapi.json, GET /docs and GET /";

/// The router of port 8080. `default_wait_ms` is how long a submission waits for its outcome unless
/// it says otherwise.
pub fn router(
    ledger: Arc<dyn ApiBackend>,
    default_wait_ms: u64,
    description: Description,
) -> Layered {
    let paths = openapi::with_documents(documented(), description).merge(page::router());
    layered(paths, Api::new(ledger, default_wait_ms))
}

/// As [`router()`], for a server that only gateways call. It leaves out the explorer and Swagger UI,
/// which add over 4 MB to a binary.
pub fn internal_router(ledger: Arc<dyn ApiBackend>) -> Layered {
    layered(documented().into(), Api::new(ledger, 0))
}

fn documented() -> OpenApiRouter<Arc<Api>> {
    OpenApiRouter::new()
        .merge(submit::documented())
        .merge(batch::documented())
        .merge(lookup::documented())
        .merge(receipts::documented())
        .merge(proposals::documented())
        .merge(extracts::documented())
        .merge(anchors::documented())
        .merge(anchor_log::documented())
        .merge(records::documented())
        .merge(intake::documented())
        .merge(search::documented())
        .merge(sources::documented())
        .merge(event::documented())
        .merge(entry_stream::documented())
        .merge(evidence::documented())
        .merge(epochs::documented())
        .routes(routes!(status))
}

fn layered(paths: Router<Arc<Api>>, api: Api) -> Layered {
    let api = Arc::new(api);
    let paths = paths
        .fallback(async |api, request| unrouted(api, request, ApiError::no_such_path(PATHS)))
        .method_not_allowed_fallback(async |api, request| {
            unrouted(api, request, ApiError::wrong_method(PATHS))
        })
        .with_state(Arc::clone(&api));
    // Single submissions are most requests, and need nothing of axum's routing and extractors.
    let submit = move |request| submit::submit(State(Arc::clone(&api)), request);
    Layered::from(paths).within(marked).with_shortcut(submit::is_submission, submit)
}

/// A shipper with a wrong URL or method loses its events too.
fn unrouted(State(api): State<Arc<Api>>, request: Request, error: ApiError) -> Response {
    match api.ledger.intake_metrics().filter(|_| is_intake_path(request.uri().path())) {
        Some(metrics) => metrics.refuse(&request, error),
        None => error.into_response(),
    }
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
async fn status(State(api): State<Arc<Api>>) -> Json<NodeReport> {
    Json(api.ledger.report())
}
