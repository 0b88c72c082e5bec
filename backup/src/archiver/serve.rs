//! Serves an archiver's status: JSON for the operator, and Prometheus metrics.

use super::Archiver;
use crate::anchors::Anchorer;
use bytes::Bytes;
use cretoai_control::archiver::{ARCHIVER_STATUS_PATH, SUCCESSORS_PATH};
use cretoai_serve::{Arriving, Listener, Watch};
use http::{HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::Full;
use std::sync::Arc;

/// Ignores the listener's reports of refusals.
pub(crate) struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

/// Serves the status and the metrics, until it is dropped.
pub async fn serve(listener: Listener, archiver: Arc<Archiver>) {
    serve_with_anchors(listener, archiver, None).await;
}

/// Serves the status, the metrics and the anchor log of `anchorer`, until it is dropped.
pub async fn serve_with_anchors(
    listener: Listener,
    archiver: Arc<Archiver>,
    anchorer: Option<Arc<Anchorer>>,
) {
    let (_open, closing) = tokio::sync::watch::channel(false);
    let service = move |request: Request<Arriving>| {
        let archiver = Arc::clone(&archiver);
        let anchorer = anchorer.clone();
        let uri = request.uri().clone();
        async move {
            if let Some(anchorer) = &anchorer
                && let Some(response) = anchorer.respond(&uri).await
            {
                return response;
            }
            respond(&archiver, anchorer.as_deref(), uri.path())
        }
    };

    listener.serve(service, Arc::new(Unwatched), closing).await;
}

/// Returns the response for the status, the successors or the metrics.
fn respond(archiver: &Archiver, anchorer: Option<&Anchorer>, path: &str) -> Response<Full<Bytes>> {
    let (status, problems) = archiver.status_and_problems();
    let (code, media_type, body) = match path {
        ARCHIVER_STATUS_PATH => {
            let mut body = serde_json::json!(status);
            body["problems"] = problems.into();
            if let Some(trash) = archiver.only_in_trash() {
                body["trash"] = serde_json::json!(trash);
            }
            if let Some(oldest) = archiver.oldest_record() {
                body["oldestRecord"] = serde_json::json!(oldest);
            }
            if let Some(time) = archiver.first_expiry() {
                body["firstExpiry"] = serde_json::json!(time);
            }
            (StatusCode::OK, "application/json", body.to_string())
        }
        SUCCESSORS_PATH => {
            let report = serde_json::json!(archiver.successor_report());
            (StatusCode::OK, "application/json", report.to_string())
        }
        "/metrics" => {
            let lag = status.lag_seconds.map_or_else(|| "+Inf".to_owned(), |lag| lag.to_string());
            let text = format!(
                "# TYPE creto_archiver_lag_seconds gauge\ncreto_archiver_lag_seconds {lag}\n\
                 # TYPE creto_archiver_sequence gauge\ncreto_archiver_sequence {}\n\
                 # TYPE creto_archiver_first_expiry_timestamp_seconds gauge\n\
                 creto_archiver_first_expiry_timestamp_seconds {}\n",
                status.sequence.unwrap_or_default(),
                archiver.first_expiry().map_or(0, |time| time.as_second())
            );
            let text = text
                + &archiver.successor_metric()
                + &archiver.trash.metrics()
                + &archiver.overdue.metrics()
                + &anchorer.map(Anchorer::metrics).unwrap_or_default();
            (StatusCode::OK, "text/plain; version=0.0.4", text)
        }
        _ => (StatusCode::NOT_FOUND, "text/plain", "use /status or /metrics\n".to_owned()),
    };

    let mut response = Response::new(Full::from(body));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
