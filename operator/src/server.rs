//! The operator's plain HTTP server, for `/health`, `/ready` and `/metrics`.

use crate::{
    health::{Health, HealthError},
    metrics::Metrics,
};
use axum::{Router, http::StatusCode, routing::get};
use std::time::Instant;
use tokio::net::TcpListener;

fn probe_response(verdict: Result<(), HealthError>) -> (StatusCode, String) {
    match verdict {
        Ok(()) => (StatusCode::OK, "ok\n".to_string()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

/// Serves on `listener` until `stop` completes. An operator pod that waits for the leader lease is
/// ready too.
///
/// # Errors
/// If the listener fails.
pub async fn serve(
    listener: TcpListener,
    metrics: Metrics,
    health: Health,
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    let liveness = health.clone();
    let router = Router::new()
        .route(
            "/health",
            get(move || async move { probe_response(liveness.healthy(Instant::now())) }),
        )
        .route("/ready", get(move || async move { probe_response(health.ready(Instant::now())) }))
        .route(
            "/metrics",
            get(move || async move {
                metrics
                    .text()
                    .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
            }),
        );
    axum::serve(listener, router).with_graceful_shutdown(stop).await
}
