//! The routes for log shippers.
//!
//! 200 means that every event of the request is final. A 4xx means that nothing was stored and that
//! a retry is pointless. Everything else is 503 with `Retry-After`, the only failure that all
//! shippers retry.

use crate::{
    ApiError, Tally, Topics,
    capacity::Capacity,
    commit::{WINDOW_BYTES, store},
    json::abridged,
    openapi::{Binary, Refusal},
    parameters::{bad_path, bad_query, permitted_topic},
    payloads::{INTAKE, read_body},
    request::{Api, of},
};
use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Path, Query, Request, State, rejection::PathRejection},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_entry::{ANONYMOUS, IntakeResult, Metadata, clip_subject};
use cretoai_intake::{Encoding, Events, Format, Rejection, split};
use cretoai_serve::{Caller, Charge};
use percent_encoding::percent_decode;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

const DECODER_WAIT: Duration = Duration::from_secs(3);
/// Bounds that keep the envelope of the largest event within one payload.
const MAX_ATTRIBUTE_BYTES: usize = 8 << 10;
const MAX_CONTENT_TYPE_BYTES: usize = 256;
/// The approximate size of an envelope without its event.
const ENVELOPE_BYTES: usize = 512;

/// The name of the authenticated caller. A layer before the router adds it to a request.
#[derive(Clone, Debug)]
pub struct Sender(pub Arc<str>);

impl Capacity {
    /// Decompresses and splits a body, and charges its events in place of `received`.
    async fn decode(
        &self,
        caller: Caller,
        received: Charge,
        decode: impl FnOnce() -> Result<Events, Rejection> + Send + 'static,
    ) -> Result<(Events, Charge), ApiError> {
        let busy = || ApiError::overloaded("the intake has reached its memory limit");
        let permit = timeout(DECODER_WAIT, Arc::clone(&self.decoders).acquire_owned()).await;
        let permit = permit.map_err(|_| busy())?.map_err(|_| busy())?;
        // The permit stays with the work, even if the client disconnects.
        let decoded = tokio::task::spawn_blocking(move || (decode(), permit)).await;
        let (events, _permit) = decoded.map_err(|e| ApiError::internal(e.to_string()))?;
        let events = events.map_err(rejected)?;
        drop(received);
        // A window exists up to three times: as payloads, and twice on its way to the ledger.
        let window = WINDOW_BYTES.min(events.footprint + events.events.len() * ENVELOPE_BYTES);
        let mut charge = self.budget.charge(caller);
        if charge.grow(events.footprint + 3 * window) { Ok((events, charge)) } else { Err(busy()) }
    }
}

pub(crate) fn documented() -> OpenApiRouter<Arc<Api>> {
    OpenApiRouter::new().routes(routes!(intake)).routes(routes!(intake_otlp_logs))
}

/// Other parameters are ignored: kube-apiserver adds `timeout`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct IntakeQuery {
    /// The subject of the events that name none.
    subject: Option<String>,
}

fn rejected(rejection: Rejection) -> ApiError {
    let smaller = "configure the shipper to send smaller batches";
    let (status, code, fix) = match rejection {
        Rejection::Malformed(_) => (
            StatusCode::BAD_REQUEST,
            "bad_events",
            "correct the body, or send it as text/plain to store each line as it is",
        ),
        Rejection::TooDeep => {
            (StatusCode::BAD_REQUEST, "too_deep", "flatten the event, or send it as text/plain")
        }
        Rejection::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large", smaller),
        Rejection::TooMany => (StatusCode::PAYLOAD_TOO_LARGE, "too_many_events", smaller),
    };
    let detail = format!("{}; nothing was stored", abridged(&rejection.to_string()));
    ApiError::new(status, code, detail).field("body").fix(fix)
}

fn text(headers: &HeaderMap, name: HeaderName) -> String {
    let value = headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
    String::from_utf8_lossy(value).into_owned()
}

fn unsupported(field: &'static str, value: &str, fix: &str) -> ApiError {
    let detail = format!("{field} {:?} is not accepted", abridged(value));
    ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content_type", detail).field(field).fix(fix)
}

fn encoding(headers: &HeaderMap) -> Result<Encoding, ApiError> {
    let value = text(headers, header::CONTENT_ENCODING);
    Encoding::parse(&value).ok_or_else(|| {
        unsupported("Content-Encoding", &value, "use gzip, zstd or no compression")
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip, zstd"))
    })
}

/// The format of a request, and the attributes of a CloudEvent in binary mode.
fn format(
    headers: &HeaderMap,
    is_otlp: bool,
) -> Result<(Format, BTreeMap<String, String>), ApiError> {
    let content_type = text(headers, header::CONTENT_TYPE);
    let format = Format::of(&content_type, is_otlp);
    let attributes: BTreeMap<String, String> = (headers.iter())
        .filter_map(|(name, value)| {
            let value = percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned();
            Some((name.as_str().strip_prefix("ce-")?.to_owned(), value))
        })
        .collect();
    if is_otlp || attributes.is_empty() || format == Some(Format::CloudEvents) {
        let fix = if is_otlp {
            "send OTLP logs as application/x-protobuf or application/json"
        } else {
            "send application/json, application/x-ndjson, text/plain, \
             application/cloudevents+json, or application/octet-stream for one event"
        };
        let format = format.ok_or_else(|| unsupported("Content-Type", &content_type, fix))?;
        return Ok((format, BTreeMap::new()));
    }
    let bad = |detail: String, fix: &str| {
        Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_header", detail).field("ce-*").fix(fix))
    };
    let required = ["specversion", "id", "source", "type"];
    if let Some(name) = required.iter().find(|name| !attributes.contains_key(**name)) {
        return bad(format!("the CloudEvent lacks ce-{name}"), "send all required attributes");
    }
    let bytes: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > MAX_ATTRIBUTE_BYTES || content_type.len() > MAX_CONTENT_TYPE_BYTES {
        let detail = format!(
            "the ce-* headers may have {MAX_ATTRIBUTE_BYTES} bytes, and Content-Type \
             {MAX_CONTENT_TYPE_BYTES}"
        );
        return bad(detail, "send the CloudEvent in structured mode");
    }
    let content_type = Some(content_type).filter(|content_type| !content_type.is_empty());
    Ok((Format::Whole(content_type.unwrap_or_else(|| cretoai_client::OCTETS.into())), attributes))
}

async fn ingest(
    api: &Api,
    topic: Result<Path<String>, PathRejection>,
    request: Request,
    is_otlp: bool,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let Path(topic) = topic.map_err(bad_path)?;
    let topic = permitted_topic(Some(&topic), parts.extensions.get::<Topics>())?;
    let topic = topic.ok_or_else(|| ApiError::internal("the path has no topic"))?;
    let Query(query) = Query::<IntakeQuery>::try_from_uri(&parts.uri).map_err(bad_query)?;
    let encoding = encoding(&parts.headers)?;
    let (format, attributes) = format(&parts.headers, is_otlp)?;
    // A server that is not ready says so before it reads the body.
    api.ledger.time_ms()?;
    let rule = api.ledger.intake_rules().and_then(|rules| rules.get(&topic).cloned());
    let rule = rule.unwrap_or_default();

    let caller = of(parts.extensions.get::<Caller>().copied().map(Extension));
    let mut received = api.intake.budget.charge(caller);
    let body = match read_body(&INTAKE, &parts.headers, body, &mut received).await {
        // A CloudEvent need not have data, and an empty batch has no events.
        Err(error) if error.code() == "empty" => Bytes::new(),
        body => body?,
    };
    let is_protobuf = format == Format::OtlpProtobuf;
    let decode = move || split(&format, encoding.decode(body)?, rule.subject.as_deref());
    let (Events { content_type, mut events, .. }, _charge) =
        api.intake.decode(caller, received, decode).await?;
    if let Some(Tally(count)) = parts.extensions.get::<Tally>() {
        count(events.len().saturating_sub(1));
    }

    if attributes.contains_key("subject") {
        events.iter_mut().for_each(|event| event.subject = None);
    }
    let subject = attributes.get("subject").or(query.subject.as_ref());
    let subject = subject.filter(|text| !text.is_empty()).map(|text| clip_subject(text).to_owned());
    let sender = parts.extensions.get::<Sender>().map_or(ANONYMOUS, |sender| &sender.0).to_owned();
    let shared = Metadata { id: String::new(), sender, content_type, subject, attributes };
    let entries = events.len() as u64;
    store(&*api.ledger, &topic, shared, rule.salt.as_deref(), events).await?;
    // An empty ExportLogsServiceResponse means full success.
    Ok(match (is_protobuf, is_otlp) {
        (true, _) => ([(header::CONTENT_TYPE, "application/x-protobuf")], "").into_response(),
        (false, true) => ([(header::CONTENT_TYPE, "application/json")], "{}").into_response(),
        (false, false) => Json(IntakeResult { entries }).into_response(),
    })
}

fn failed(api: &Api, error: ApiError) -> ApiError {
    api.ledger.count_refusal();
    error.retryable()
}

/// Stores each event of the request as an entry.
///
/// 200 says that all events are final. After a 503, send the request again; some events may then be
/// stored twice. A request has at most 20 MiB, 32 MiB after decompression (gzip or zstd), 250,000
/// events, and JSON nested 100 levels deep. With `ce-*` headers, the body is the data of one
/// CloudEvent.
#[utoipa::path(
    post,
    path = "/v1/intake/{topic}",
    tag = "entries",
    params(
        ("topic" = String, Path, min_length = 1, max_length = 64, example = "audit",
            description = "The topic of the entries"),
        IntakeQuery,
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
        Refusal<400>, Refusal<404>, Refusal<413>, Refusal<415>, Refusal<503>,
    )
)]
async fn intake(
    State(api): State<Arc<Api>>,
    topic: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response, ApiError> {
    ingest(&api, topic, request, false).await.map_err(|error| failed(&api, error))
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
            description = "The topic of the entries"),
        IntakeQuery,
    ),
    request_body(
        content((inline(Binary) = "application/x-protobuf"), (Object = "application/json")),
        description = "An ExportLogsServiceRequest",
    ),
    responses(
        (status = 200, description = "All records are final: an empty ExportLogsServiceResponse",
            content((inline(Binary) = "application/x-protobuf"), (Object = "application/json"))),
        Refusal<400>, Refusal<404>, Refusal<413>, Refusal<415>, Refusal<503>,
    )
)]
async fn intake_otlp_logs(
    State(api): State<Arc<Api>>,
    topic: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response, ApiError> {
    ingest(&api, topic, request, true).await.map_err(|error| failed(&api, error))
}
