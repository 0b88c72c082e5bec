//! The routes for log shippers.
//!
//! 200 means that every event of the request is final. A 4xx concerns the request as a whole, never
//! one event. Everything else is 503 with `Retry-After`, the only failure that all shippers retry.

mod cadence;
mod coalesced;
mod event_age;
mod headers;
mod unsplit;
mod write;

use crate::{
    ApiError, IntakeMetrics, Tally, TopicGrant,
    capacity::{Capacity, out_of_memory},
    commit::{Entries, Keys},
    json::abridged,
    naming::{idempotency_keys, intake_naming},
    openapi::{Binary, OtlpFailure, Refusal},
    parameters::{bad_query, permitted_topic},
    payloads::{INTAKE, announced, read_body},
    permit::WINDOW_PAYLOADS,
    request::{Shared, WriteApi, of},
    shipper::{HEC, Protocol, Shipper},
    writer::check_reserved,
};
use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Query, Request},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, head, post},
};
use cadence::Cadence;
use cretoai_entry::{Delivery, IntakeResult, Metadata, clip_subject};
use cretoai_intake::{
    BATCH_KEY_PREFIX, Encoding, Events, Rejection, charset, split, split_batches,
};
use cretoai_search::Mapping;
use cretoai_serve::{Caller, Charge, with_connection_state};
use cretoai_types::{Hash, SignedGenesis, encode};
use event_age::may_be_behind;
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use utoipa::{IntoParams, Path, openapi::path::Operation};
use utoipa_axum::{router::OpenApiRouter, routes};
use write::Write;

const DECODER_WAIT: Duration = Duration::from_secs(3);
/// A request of this many events or bytes is worth a decision of its own, and does not linger.
const LARGE_EVENTS: usize = 128;
const LARGE_BYTES: usize = 64 << 10;
/// An uncompressed body up to this size is split in less time than another thread takes to wake.
const INLINE_BYTES: usize = 4 << 10;

/// The most bytes that the parameters of HEC add to a request, by being repeated in each entry.
const MAX_REPEATED_BYTES: usize = 64 << 20;

/// The content of a request's body.
struct Decoded {
    events: Events,
    /// The hash of the decompressed body.
    hash: Hash,
    /// Set if the body seems to hold a batch that was not split.
    warning: Option<String>,
}

impl Capacity {
    /// Decompresses and splits a body, and charges its events in place of `received`.
    async fn decode(
        &self,
        caller: Caller,
        received: Charge,
        is_small: bool,
        decode: impl FnOnce() -> Result<Decoded, Rejection> + Send + 'static,
    ) -> Result<(Decoded, Charge), ApiError> {
        let (decoded, _permit) = if is_small {
            (decode(), None)
        } else {
            let permit = timeout(DECODER_WAIT, Arc::clone(&self.decoders).acquire_owned()).await;
            let permit = permit.map_err(|_| out_of_memory())?.map_err(|_| out_of_memory())?;
            // The permit stays with the work, even if the client disconnects.
            let decoded = tokio::task::spawn_blocking(move || (decode(), Some(permit))).await;
            decoded.map_err(|e| ApiError::internal(e.to_string()))?
        };
        let decoded = decoded.map_err(rejected)?;
        drop(received);
        let charge = self.charge(caller, decoded.events.footprint)?;
        Ok((decoded, charge))
    }
}

pub(crate) fn documented() -> OpenApiRouter<Arc<Shared>> {
    // The two paths differ only in their descriptions, and in the keys that they derive.
    let (schemas, mut batch, handler) = routes!(intake_batch);
    for operation in batch.paths.values_mut().filter_map(|path| path.post.as_mut()) {
        let Operation { parameters, request_body, responses, .. } = __path_intake::operation();
        (operation.parameters, operation.request_body) = (parameters, request_body);
        operation.responses = responses;
    }
    let mut router = OpenApiRouter::new()
        .routes(routes!(intake))
        .routes(routes!(intake_otlp_logs))
        .merge(coalesced::documented())
        .routes((schemas, batch, handler))
        .route("/v1/intake/{topic}/batch", head(probe).options(probe));
    for path in ["/v1/intake/{topic}", "/v1/intake/{topic}/v1/logs"] {
        let probes = head(probe).options(probe);
        router = router.route(path, probes.clone()).route(&format!("{path}/"), probes.post(intake));
    }
    for suffix in ["", "/", "/1.0"] {
        for path in ["", "/event", "/raw"] {
            router = router
                .route(&format!("{HEC}{path}{suffix}"), post(intake).head(probe).options(probe));
        }
        router = router.route(&format!("{HEC}/health{suffix}"), get(hec_health));
    }
    router
}

/// Other parameters are ignored: kube-apiserver adds `timeout`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
struct IntakeQuery {
    /// The subject of the events that name none.
    subject: Option<String>,
    /// Whether `subject` also applies to the events that name another.
    override_subject: Option<bool>,
    /// Whether the response lists the ids of the entries. OTLP has no place for them.
    ids: Option<bool>,
    /// Whether a 410 names the events that were not stored, by their positions, in the header
    /// `X-Creto-Absent`. The request may then have 1,024 events. If it has none, the header
    /// `X-Creto-Chain` has the id of the chain, and that of the chain it was restored from.
    /// `X-Creto-Hidden` is then true if the topic may have hidden entries.
    list_absent: Option<bool>,
}

/// The chain's id and its origin's. A token that may only submit cannot read them elsewhere.
fn chain_ids(api: &WriteApi) -> Result<HeaderValue, ApiError> {
    let signed = SignedGenesis::decode(&api.ledger.genesis()?);
    let origin = signed.map_err(|error| ApiError::internal(error.to_string()))?.genesis.origin;
    let own = api.ledger.status().chain_id.ok_or_else(|| ApiError::not_ready("it has no chain"))?;
    let ids = origin.map(|origin| format!("{own} {}", origin.chain_id)).unwrap_or(own);
    ids.try_into().map_err(|_| ApiError::internal("a chain id is no header value"))
}

fn rejected(rejection: Rejection) -> ApiError {
    let smaller = "configure the shipper to send smaller batches";
    let (status, code, fix) = match rejection {
        Rejection::Malformed(_) => (
            StatusCode::BAD_REQUEST,
            "bad_events",
            "make Content-Type and Content-Encoding match the body",
        ),
        Rejection::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large", smaller),
        Rejection::TooMany => (StatusCode::PAYLOAD_TOO_LARGE, "too_many_events", smaller),
    };
    let detail = format!("{}; nothing was stored", abridged(&rejection.to_string()));
    ApiError::new(status, code, detail).field("body").fix(fix)
}

/// Reports an upload whose handler is cancelled, as it is when the client resets the stream.
struct Upload<'a>(Option<&'a IntakeMetrics>, &'a Shipper);

impl Upload<'_> {
    fn end(mut self) {
        self.0 = None;
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if let Some(metrics) = self.0 {
            let detail = "the client aborted the upload; nothing was stored";
            metrics.refused(self.1, &ApiError::new(StatusCode::BAD_REQUEST, "truncated", detail));
        }
    }
}

async fn ingest(api: &WriteApi, shipper: &Shipper, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let topic = permitted_topic(Some(&shipper.topic), parts.extensions.get::<TopicGrant>())?;
    check_reserved(parts.extensions.get(), topic.as_ref())?;
    let topic = topic.ok_or_else(|| ApiError::internal("the path has no topic"))?;
    let Query(query) = Query::<IntakeQuery>::try_from_uri(&parts.uri).map_err(bad_query)?;
    if query.ids == Some(true) && shipper.protocol != Protocol::Plain {
        let detail = "the responses of OTLP and HEC have no place for ids";
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
            .field("ids")
            .fix("leave out ids, or send the events to POST /v1/intake/{topic}"));
    }
    let encoding = headers::encoding(&parts.headers)?;
    let (format, mut attributes) = headers::format(&parts.headers, shipper.protocol)?;
    attributes.extend(shipper.protocol.attributes(&parts.uri));
    let subject = attributes.get("subject").or(query.subject.as_ref()).filter(|it| !it.is_empty());
    let overrides = query.override_subject == Some(true);
    if overrides && (subject.is_none() || subject != query.subject.as_ref()) {
        let detail = "overrideSubject needs a non-empty subject, and no different ce-subject";
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
            .field("overrideSubject")
            .fix("name one subject in ?subject=, or leave out overrideSubject"));
    }
    let charset = charset(&headers::text(&parts.headers, header::CONTENT_TYPE));
    // A server that is not ready says so before it reads the body.
    let (naming, delivery) = intake_naming(&parts.headers, api.live.time_ms()?)?;
    let rules = api.live.intake_rules().unwrap_or_default();
    let rule = rules.splitting(&topic);

    let caller = of(parts.extensions.get::<Caller>().copied().map(Extension));
    let linger = api.live.linger(&topic);
    let arrived = |cadence: &mut Cadence| cadence.arrived(Instant::now(), &shipper.sender);
    let is_backlog = !linger.is_zero() && with_connection_state(arrived) == Some(true);
    let mut received = api.intake.charge_for_body(caller, announced(&parts.headers));
    let upload = Upload(api.live.intake_metrics(), shipper);
    let body = read_body(&INTAKE, &parts.headers, body, &mut received).await;
    upload.end();
    let body = match body {
        // A CloudEvent need not have data, and an empty batch has no events.
        Err(error) if error.code() == "empty" => Bytes::new(),
        body => body?,
    };
    // This comes after the upload, because an unread body would close the connection.
    api.live.admit_entries()?;
    let is_small = encoding == Encoding::Identity && body.len() <= INLINE_BYTES;
    let salt = rule.salt.clone();
    let rule_hash = Hash::of_bytes(&encode(&(&rule.subject, &rule.events, salt.as_deref())));
    let (name, all_rules) = (topic.clone(), rules.clone());
    let repeated_bytes: usize = attributes.iter().map(|(key, value)| key.len() + value.len()).sum();
    let max_events = MAX_REPEATED_BYTES / repeated_bytes.max(1);
    // The sender of a named request relies on the positions of its events, and the owner of a topic
    // of digests on the bytes that were hashed.
    let lists_absent = query.list_absent == Some(true);
    let cuts_batches = delivery != Some(Delivery::ExactlyOnce) && !lists_absent && salt.is_none();
    let request_attributes = attributes.clone();
    let decode = move || {
        // A shipper may compress each attempt again, with the time in gzip's header.
        let body = encoding.decode(body)?;
        let hash = Hash::of_bytes(&body);
        let charset = charset.as_deref();
        let mut events = if cuts_batches {
            let mapping = Mapping { rules: &[], profiles: &all_rules.profiles };
            mapping.with_known_batches(name.as_str(), &request_attributes, |known| {
                split_batches(&format, body, charset, &rule, (known, max_events))
            })?
        } else {
            split(&format, body, charset, &rule)?
        };
        let list = events.unsplit.take();
        let warning = list.and_then(|list| unsplit::warning(&list, name.as_str(), &all_rules));
        Ok(Decoded { events, hash, warning })
    };
    let (Decoded { events, hash: body_hash, warning }, _charge) =
        api.intake.decode(caller, received, is_small, decode).await?;
    let Events { content_type, mut events, opaque, footprint, .. } = events;
    if events.len() > max_events {
        let detail = format!(
            "each of the {} events would get {repeated_bytes} bytes of parameters, and together \
             these may take 64 MiB; nothing was stored",
            events.len()
        );
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
            .field("query")
            .fix("shorten host, source and sourcetype, or send smaller batches"));
    }
    if lists_absent && events.len() > WINDOW_PAYLOADS {
        let detail = format!("with listAbsent, a request has at most {WINDOW_PAYLOADS} events");
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_many_events", detail)
            .field("listAbsent")
            .fix("send smaller batches"));
    }
    if let Some(Tally(count)) = parts.extensions.get::<Tally>() {
        count(events.len().saturating_sub(1));
    }

    if overrides || attributes.contains_key("subject") {
        events.iter_mut().for_each(|event| event.subject = None);
    }
    let subject = subject.map(|text| clip_subject(text).to_owned());
    let sender = shipper.sender.to_string();
    let content_type_header = headers::text(&parts.headers, header::CONTENT_TYPE);
    let declared = (content_type_header, &attributes, idempotency_keys(&parts.headers));
    let target = (topic.as_str(), parts.uri.path(), parts.uri.query());
    let fingerprint = Hash::of_bytes(&encode(&(&sender, target, declared, rule_hash, body_hash)));
    let shared = Metadata { id: String::new(), sender, content_type, subject, attributes };
    let keys = match naming
        .filter(|_| delivery == Some(Delivery::ExactlyOnce))
        .map(|naming| naming.key)
    {
        Some(key) if shipper.is_batch || key.starts_with(&BATCH_KEY_PREFIX) => Keys::Derived(key),
        Some(key) => Keys::Shared(key),
        None => Keys::Random,
    };
    let count = events.len();
    let write = Write {
        api,
        shipper,
        caller,
        fingerprint,
        is_remembered: delivery != Some(Delivery::ExactlyOnce),
        events: count,
        opaque,
        unsplit_warning: warning.as_deref(),
        footprint,
    };
    let respond = |ids: Vec<Hash>| {
        let (entries, opaque) = (ids.len() as u64, (opaque > 0).then_some(opaque as u64));
        let mut result =
            IntakeResult { entries, opaque, ids: None, delivery, warning: warning.clone() };
        if query.ids != Some(true) {
            return Ok(shipper.protocol.success(&result));
        }
        result.ids = Some(ids.iter().map(ToString::to_string).collect());
        api.json(Some(Extension(caller)), &result)
    };
    let is_large = count >= LARGE_EVENTS || footprint >= LARGE_BYTES;
    let lingers = !(linger.is_zero()
        || is_large
        || is_backlog
        || may_be_behind(topic.as_str(), &shared, &events, &rules, api.live.time_ms()?));
    let entries = Entries {
        topic: topic.clone(),
        shared,
        salt,
        events,
        naming,
        keys,
        lists_absent,
        linger: if lingers { linger } else { Duration::ZERO },
    };
    let mut response = write.run(entries, respond).await?;
    if !linger.is_zero() {
        with_connection_state(|own: &mut Cadence| own.responded(Instant::now(), &shipper.sender));
    }
    if lists_absent && count == 0 && query.ids != Some(true) {
        response.headers_mut().insert("x-creto-chain", chain_ids(api)?);
        response.headers_mut().insert("x-creto-batch", HeaderValue::from_static("true"));
        response.headers_mut().insert("x-creto-xml", HeaderValue::from_static("true"));
        if api.may_have_hidden(&topic).await {
            response.headers_mut().insert("x-creto-hidden", HeaderValue::from_static("true"));
        }
    }
    Ok(response)
}

/// Tells a shipper's health check whether a request would be admitted.
async fn probe(api: WriteApi, request: Request) -> Response {
    let Shipper { protocol, topic, .. } = Shipper::of(&request);
    match permitted_topic(Some(&topic), request.extensions().get()).and(api.live.time_ms()) {
        Ok(_) => [(header::ALLOW, "POST, HEAD, OPTIONS")].into_response(),
        Err(error) => protocol.failure(error),
    }
}

async fn hec_health(api: WriteApi) -> Response {
    match api.live.time_ms() {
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
        Refusal<400>, Refusal<404>, Refusal<410>, Refusal<413>, Refusal<415>, Refusal<503>,
    )
)]
async fn intake(api: WriteApi, request: Request) -> Response {
    let shipper = Shipper::of(&request);
    ingest(&api, &shipper, request).await.unwrap_or_else(|error| {
        count_refusal(&api, &shipper, &error);
        shipper.protocol.failure(error)
    })
}

fn count_refusal(api: &WriteApi, shipper: &Shipper, error: &ApiError) {
    api.live.count_refusal();
    if let Some(metrics) = api.live.intake_metrics() {
        metrics.refused(shipper, error);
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
