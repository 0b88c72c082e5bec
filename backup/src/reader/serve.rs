//! The reader's two ports: the API for gateways, and probes and metrics for everybody.

use super::{Reader, backend::BucketBackend, range_of};
use crate::archiver::serve::Unwatched;
use axum::{
    Json, Router,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
    routing::get,
};
use cretoai_bucket::BackupError;
use cretoai_control::{keys::SecretKey, tls::server_config};
use cretoai_erasure::{COUNT_HEADER, OrderList};
use cretoai_http_api::{
    ApiError, Layered, ReadBackend,
    history::{HistoryRange, LostRanges},
    read_router,
};
use cretoai_serve::{Arriving, Listener};
use cretoai_types::PublicKey;
use serde_json::{Value, json};
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::watch;

/// Serves the API until `closing` turns true, only to peers that prove the same `key`.
///
/// # Errors
/// The key cannot be used for TLS.
pub async fn serve(
    listener: Listener,
    reader: Arc<Reader>,
    key: &SecretKey,
    closing: watch::Receiver<bool>,
) -> Result<(), BackupError> {
    let own = key.public_key().clone();
    let tls = server_config(key, Arc::new(move |peer: &PublicKey| *peer == own), b"http/1.1");
    let tls = tls.map_err(|error| BackupError::Settings(error.to_string()))?;
    let unpinned = BucketBackend::new(Arc::clone(&reader));
    let api = read_router(move |request| Arc::new(request.get().unwrap_or(&unpinned).clone()));
    let api = api.within(move |api, request| respond(Arc::clone(&reader), api, request));
    listen(listener.with_tls(tls), api, closing).await;
    Ok(())
}

async fn respond(reader: Arc<Reader>, api: Layered, mut request: Request) -> Response {
    let [needed, valid_until_ms]: [Option<u64>; 2] =
        [HistoryRange::NEEDED, HistoryRange::VALID_UNTIL]
            .map(|name| request.headers().get(name)?.to_str().ok()?.parse().ok());
    // Gateways poll the status all the time, and it has no content.
    if request.uri().path() != "/v1/status"
        && let Err(error) = reader.wake().await
    {
        return error.into_response();
    }
    // Nodes may prune as soon as a backup is verified.
    if reader.catalog().is_ok_and(|catalog| Some(catalog.range.last) < needed) {
        reader.refresh().await;
    }
    match reader.catalog() {
        Ok(catalog) => {
            let accepted = catalog.holes.iter().filter(|hole| hole.accepted);
            let lost = LostRanges::new(accepted.map(|hole| hole.first..=hole.last));
            let range = [
                (HistoryRange::HEADER, range_of(&catalog).to_string()),
                (LostRanges::HEADER, lost.to_string()),
            ];
            let count = catalog.masks.orders().len();
            let orders = (count > 0).then(|| [(COUNT_HEADER, count.to_string())]);
            request.extensions_mut().insert(BucketBackend {
                reader,
                pinned: Some(catalog),
                valid_until_ms,
            });
            (range, orders, api.handle(request).await).into_response()
        }
        Err(error) => error.into_response(),
    }
}

/// Serves `/status`, `/ready`, `/metrics` and the erasure orders until `closing` turns true.
pub async fn serve_probes(listener: Listener, reader: Arc<Reader>, closing: watch::Receiver<bool>) {
    let routes = Router::new()
        .route("/status", get(status))
        .route("/ready", get(async |State(reader): State<Arc<Reader>>| reader.catalog().map(drop)))
        .route(cretoai_erasure::PATH, get(erasures))
        .route("/metrics", get(metrics));
    listen(listener, routes.with_state(reader).into(), closing).await;
}

async fn status(State(reader): State<Arc<Reader>>) -> Json<Value> {
    let warning = reader.archive.repository().orders().unseen_warning();
    let mut status = json!(BucketBackend::new(reader).status());
    if let Some(warning) = warning {
        status["warning"] = warning.into();
    }
    Json(status)
}

async fn erasures(State(reader): State<Arc<Reader>>) -> Result<Json<OrderList>, ApiError> {
    reader.wake().await?;
    let orders = reader.catalog()?.masks.orders().to_vec();
    Ok(Json(OrderList { orders, ..OrderList::default() }))
}

async fn metrics(State(reader): State<Arc<Reader>>) -> String {
    let holes = reader.catalog().map(|catalog| catalog.holes.clone()).unwrap_or_default();
    let missing = holes.iter().filter(|hole| !hole.accepted).map(|hole| hole.last - hole.first + 1);
    [
        ("creto_history_missing_records", "gauge", missing.sum()),
        ("creto_history_ready", "gauge", reader.catalog().is_ok().into()),
        ("creto_history_downloads_total", "counter", reader.archive.downloads()),
        ("creto_history_errors_total", "counter", reader.errors.load(Ordering::Relaxed)),
        (
            "creto_history_read_bytes_total",
            "counter",
            reader.archive.repository().dir().bytes_read(),
        ),
    ]
    .map(|(name, kind, value): (&str, &str, u64)| format!("# TYPE {name} {kind}\n{name} {value}\n"))
    .concat()
}

async fn listen(listener: Listener, routes: Layered, closing: watch::Receiver<bool>) {
    let service = move |request: Request<Arriving>| routes.handle(request.map(Body::new));
    listener.serve(service, Arc::new(Unwatched), closing).await;
}
