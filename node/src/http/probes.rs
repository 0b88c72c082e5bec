//! Port 9090: metrics and probes in plain HTTP, and nothing else.
//!
//! `/health` says whether the process lives: its engine takes turns and its disk answers. It never
//! asks the consensus, so that a lost quorum does not make Kubernetes restart the nodes that could
//! bring it back. `/ready` says whether this node serves clients.

use super::{ApiError, ServerState};
use crate::{config::MetricsSection, runtime::NOT_WAITING};
use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use std::sync::Arc;

/// The format that has a place for traces.
const OPEN_METRICS: &str = "application/openmetrics-text";

/// The router of port 9090.
pub fn router(server: Arc<ServerState>, section: &MetricsSection) -> Router {
    let paths = if section.enabled {
        format!("GET {}, /health and /ready", section.endpoint)
    } else {
        "GET /health and /ready".to_owned()
    };
    let mut router = Router::new().route("/health", get(health)).route("/ready", get(ready));
    if section.enabled {
        router = router.route(&section.endpoint, get(metrics));
    }
    let served = paths.clone();
    router
        .fallback(async move || ApiError::no_such_path(&paths))
        .method_not_allowed_fallback(async move || ApiError::wrong_method(&served))
        .with_state(server)
}

async fn health(State(server): State<Arc<ServerState>>) -> impl IntoResponse {
    match server.ledger().and_then(|ledger| ledger.death()) {
        None => (StatusCode::OK, "alive\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

async fn ready(State(server): State<Arc<ServerState>>) -> impl IntoResponse {
    let status = server.status();
    let code = if status.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let text = if status.waiting_for == NOT_WAITING { "ready" } else { &status.waiting_for };
    (code, format!("{text}\n"))
}

async fn metrics(
    State(server): State<Arc<ServerState>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, ApiError> {
    // An engine that stands still could not say so itself.
    server.metrics.ready.set(i64::from(server.status().ready));
    // Prometheus names all formats that it reads, and prefers this one.
    let accepted = headers.get(header::ACCEPT).and_then(|formats| formats.to_str().ok());
    let (format, text) = if accepted.is_some_and(|formats| formats.contains(OPEN_METRICS)) {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", server.metrics.render_open())
    } else {
        ("text/plain; version=0.0.4", server.metrics.render())
    };
    let text =
        text.map_err(|e| ApiError::internal(format!("the metrics cannot be rendered: {e}")))?;
    Ok(([(header::CONTENT_TYPE, format)], text))
}
