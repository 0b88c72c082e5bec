//! The *intake*: the routes through which log shippers send events.
//!
//! They speak plain HTTP, OTLP and Splunk's HTTP Event Collector (HEC). `parse` splits a body into
//! events, and `write` stores each as an *entry* of the ledger, under the *topic* (label) that the
//! request names. An event is *final* once the nodes have agreed to store it, which cannot be
//! undone. A request is *named* if it has an `Idempotency-Key` and a `Valid-Until`. Its retry then
//! stores no copy, at any server.
//!
//! Two routes have similar names. `/v1/intake/{topic}/batch` takes one ordinary request, and gives
//! each event its own key. `/v1/intake:batch` (see `coalesced`) takes several requests at once.
//!
//! 200 means that every event of the request is final. A 4xx concerns the request as a whole, never
//! one event. Everything else is 503 with `Retry-After`, the only failure that all shippers retry.

mod cadence;
mod coalesced;
mod event_age;
mod headers;
mod parse;
mod unsplit;
mod write;

use crate::{
    backend::{
        openapi::{Binary, ErrorResponse, OtlpFailure},
        parameters::permitted_topic,
    },
    http::error::ApiError,
    write::{
        context::{WriteApi, WriteRouterState},
        shipper::{HEC, Protocol, Shipper},
    },
};
use axum::{
    Json,
    extract::Request,
    http::header,
    response::{IntoResponse, Response},
    routing::{get, head, post},
};
use cretoai_entry::IntakeResult;
use parse::{IntakeQuery, parse};
use std::sync::Arc;
use utoipa::{Path, openapi::path::Operation};
use utoipa_axum::{router::OpenApiRouter, routes};
use write::write_events;

/// Returns the intake's routes, with the aliases and health probes that shippers expect.
pub(crate) fn router() -> OpenApiRouter<Arc<WriteRouterState>> {
    // `/batch` differs from the plain path only in its description and in the keys that it derives,
    // so its OpenAPI operation copies the rest. utoipa generates the type `__path_intake` from the
    // attribute on `intake`.
    let (schemas, mut batch, handler) = routes!(intake_batch);
    for operation in batch.paths.values_mut().filter_map(|path| path.post.as_mut()) {
        let Operation { parameters, request_body, responses, .. } = __path_intake::operation();
        operation.parameters = parameters;
        operation.request_body = request_body;
        operation.responses = responses;
    }

    let mut router = OpenApiRouter::new()
        .routes(routes!(intake))
        .routes(routes!(intake_otlp_logs))
        .merge(coalesced::router())
        .routes((schemas, batch, handler))
        .route("/v1/intake/{topic}/batch", head(probe).options(probe));

    // The plain and OTLP paths take probes, and also work with a trailing slash.
    for path in ["/v1/intake/{topic}", "/v1/intake/{topic}/v1/logs"] {
        let probes = head(probe).options(probe);
        router = router.route(path, probes.clone()).route(&format!("{path}/"), probes.post(intake));
    }

    // HEC clients spell each of its paths in one of these ways.
    for suffix in ["", "/", "/1.0"] {
        for path in ["", "/event", "/raw"] {
            router = router
                .route(&format!("{HEC}{path}{suffix}"), post(intake).head(probe).options(probe));
        }
        router = router.route(&format!("{HEC}/health{suffix}"), get(hec_health));
    }
    router
}

/// Parses a request into events, writes them, and returns the response for the shipper.
async fn ingest(api: &WriteApi, shipper: &Shipper, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let parsed = parse(api, shipper, &parts, body).await?;
    write_events(api, shipper, parsed).await
}

/// Tells a shipper's health check (its *probe*) whether a request would be admitted: the caller may
/// write to the topic, and the server is ready. `time_ms` is called only because it fails if the
/// server is not.
async fn probe(api: WriteApi, request: Request) -> Response {
    let Shipper { protocol, topic, .. } = Shipper::of(&request);
    match permitted_topic(Some(&topic), request.extensions().get()).and(api.live.time_ms()) {
        Ok(_) => [(header::ALLOW, "POST, HEAD, OPTIONS")].into_response(),
        Err(error) => protocol.failure(error),
    }
}

/// Serves HEC's health check, which succeeds while the server can accept writes.
async fn hec_health(api: WriteApi) -> Response {
    match api.live.time_ms() {
        // 17 is HEC's status code for this text.
        Ok(_) => Json(serde_json::json!({ "text": "HEC is healthy", "code": 17 })).into_response(),
        // The caller may have no token, so the reason is left out.
        Err(_) => Protocol::HecEvents.failure(ApiError::not_ready("this server is not ready")),
    }
}

/// Stores each event of the request as an entry.
///
/// 200 says that all events are final. An event that cannot be parsed is stored as it came. After a
/// 503, send the same request again. This server then stores only what is missing; any other server
/// does so only with `Idempotency-Key` and `Valid-Until`. A request has at most 20 MiB, 32 MiB
/// after decompression (gzip, deflate or zstd), and 250,000 events. With `ce-*` headers, the body
/// is the data of one CloudEvent.
#[utoipa::path(
    post,
    path = "/v1/intake/{topic}",
    tag = "entries",
    params(
        ("topic" = String, Path, min_length = 1, max_length = 64, example = "audit",
            description = "The topic of the entries. If it has a slash, repeat it as `?topic=`."),
        IntakeQuery,
        ("Idempotency-Key" = Option<String>, Header, min_length = 1, max_length = 255,
            description = "With Valid-Until, a retry of the same request adds no entry"),
        ("Valid-Until" = Option<u64>, Header,
            description = "Unix milliseconds, 1 to 45 s ahead, the same in every retry"),
    ),
    request_body(
        content(
            (serde_json::Value = "application/json"),
            (String = "application/x-ndjson"),
            (String = "text/plain"),
            (Object = "application/cloudevents+json"),
            (inline(Binary) = "application/octet-stream"),
        ),
        description = "JSON (an event, an array or a Kubernetes EventList), lines, a CloudEvent, \
            or the bytes of one event",
    ),
    responses(
        (status = 200, description = "All events are final", body = IntakeResult),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<413>, ErrorResponse<415>, ErrorResponse<503>,
    )
)]
async fn intake(api: WriteApi, request: Request) -> Response {
    let shipper = Shipper::of(&request);
    ingest(&api, &shipper, request).await.unwrap_or_else(|error| {
        count_rejection(&api, &shipper, &error);
        shipper.protocol.failure(error)
    })
}

/// Counts a failed request, both in the backend's metrics and in the intake's.
fn count_rejection(api: &WriteApi, shipper: &Shipper, error: &ApiError) {
    api.live.count_rejection();
    if let Some(metrics) = api.intake_metrics() {
        metrics.record_rejection(shipper, error);
    }
}

/// Stores each record of an OTLP/HTTP logs export as an entry.
///
/// Use `/v1/intake/{topic}` as the OTLP endpoint. The guarantees and limits are those of that path.
#[utoipa::path(
    post,
    path = "/v1/intake/{topic}/v1/logs",
    tag = "entries",
    params(
        ("topic" = String, Path, min_length = 1, max_length = 64, example = "audit",
            description = "The topic of the entries. If it has a slash, repeat it as `?topic=`."),
        IntakeQuery,
    ),
    request_body(
        content((inline(Binary) = "application/x-protobuf"), (Object = "application/json")),
        description = "An ExportLogsServiceRequest",
    ),
    responses(
        (status = 200, description = "All records are final: an empty ExportLogsServiceResponse",
            content((inline(Binary) = "application/x-protobuf"), (Object = "application/json"))),
        OtlpFailure,
    )
)]
async fn intake_otlp_logs(api: WriteApi, request: Request) -> Response {
    intake(api, request).await
}

/// Stores each event of a named request under its own key.
///
/// As `POST /v1/intake/{topic}`, but no event reveals the key of another, so the id of a hidden
/// entry confirms no guess. `Idempotency-Key` must be random and secret. Send every retry to the
/// same path.
#[utoipa::path(post, path = "/v1/intake/{topic}/batch", tag = "entries")]
async fn intake_batch(api: WriteApi, request: Request) -> Response {
    intake(api, request).await
}
