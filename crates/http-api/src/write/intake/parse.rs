//! Parses a log shipper's request (an *intake* request) into events. It checks the query and the
//! headers, receives the body, and decompresses and splits it.
//!
//! Each event later becomes an *entry* of the ledger, stored as one or more *payloads* under the
//! request's *topic* (label). An event's *subject* says what it is about, such as an order number.
//! A small request may *linger*, that is, wait to share a round of consensus with others. HEC is
//! Splunk's HTTP Event Collector.
//!
//! A topic may have a *rule* in the server's configuration. It says where an event has its subject
//! and where a JSON document has its array of events. If it has a *salt*, the topic stores only
//! salted digests of its events.
//!
//! A request is *exactly-once* if it has both `Idempotency-Key` and `Valid-Until`, because its
//! retry then builds payloads with the same ids. The retry of any other request is recognized by
//! its *fingerprint*, a hash of the request.
//!
//! Nothing is submitted here, so an error means that no event of this attempt was stored.

use super::{cadence::Cadence, headers, unsplit};
use crate::{
    backend::{
        body::{INTAKE, content_length, read_body},
        context::caller_of,
        extensions::RequestCounter,
        grant::TopicGrant,
        parameters::{bad_query, permitted_topic},
        permit::WINDOW_PAYLOADS,
    },
    http::{error::ApiError, json::abridged},
    write::{
        authorization::check_reserved,
        capacity::{Capacity, out_of_memory},
        commit::{Entries, Keys},
        context::WriteApi,
        idempotency::{idempotency_keys, intake_idempotency},
        metrics::IntakeMetrics,
        shipper::{Protocol, Shipper},
    },
};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::Query,
    http::{HeaderMap, StatusCode, header, request::Parts},
};
use cretoai_client::Naming;
use cretoai_entry::{Delivery, Metadata, clip_subject};
use cretoai_intake::{
    BATCH_KEY_PREFIX, Encoding, Events, Format, Rejection, Rules, TopicRule, charset, split,
    split_batches,
};
use cretoai_search::Mapping;
use cretoai_serve::{Caller, Charge, with_connection_state};
use cretoai_types::{Hash, Topic, encode};
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use utoipa::IntoParams;

/// How long a request waits for a free *decoder* before it gets a 503. A decoder is one of the few
/// slots in which large bodies are decompressed and split.
const DECODER_WAIT: Duration = Duration::from_secs(3);
/// An uncompressed body up to this size is split in less time than another thread takes to wake.
const INLINE_BYTES: usize = 4 << 10;
/// The most bytes that the query parameters of HEC, such as `host`, add to a request by being
/// repeated in each entry.
const MAX_REPEATED_BYTES: usize = 64 << 20;

/// Other parameters are ignored: kube-apiserver adds `timeout`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
pub(super) struct IntakeQuery {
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

/// An intake request whose events are ready to be written.
pub(super) struct ParsedRequest {
    /// The events, with the linger time of their topic.
    pub(super) entries: Entries,
    pub(super) caller: Caller,
    /// The hash of everything that decides the request's entries.
    pub(super) fingerprint: Hash,
    /// The guarantee for a retry, if the request has an idempotency key.
    pub(super) delivery: Option<Delivery>,
    /// The rules by which the body was split.
    pub(super) rules: Rules,
    /// Whether the response lists the ids of the entries.
    pub(super) lists_ids: bool,
    /// Whether the request's connection is working off a backlog.
    pub(super) is_backlog: bool,
    /// The number of events that could not be parsed, and are stored as they came.
    pub(super) opaque: usize,
    /// Set if the body seems to hold a batch that was not split.
    pub(super) unsplit_warning: Option<String>,
    /// The memory of the decoded events, in bytes.
    pub(super) footprint: usize,
    /// Charges that memory to the caller until it is dropped.
    pub(super) charge: Charge,
}

/// Checks a request, and reads and decodes its body.
pub(super) async fn parse(
    api: &WriteApi,
    shipper: &Shipper,
    parts: &Parts,
    body: Body,
) -> Result<ParsedRequest, ApiError> {
    let head = Head::read(api, shipper, parts)?;
    let caller = caller_of(parts.extensions.get::<Caller>().copied().map(Extension));
    let rules = api.live.intake_rules().unwrap_or_default();
    // A topic without a rule gets the default one. If the rule names no array of events, a
    // *profile* (a description of an event format) of that topic may supply it.
    let rule = rules.splitting(&head.topic);
    let salt = rule.salt.clone();
    let rule_hash = Hash::of_bytes(&encode(&(&rule.subject, &rule.events, salt.as_deref())));

    let linger = api.live.linger(&head.topic);
    // The connection's `Cadence` tells whether this request follows the last response as promptly
    // as in a backlog. That matters only for a topic that lingers.
    let arrived = |cadence: &mut Cadence| cadence.arrived(Instant::now(), &shipper.sender);
    let is_backlog = !linger.is_zero() && with_connection_state(arrived) == Some(true);

    let mut received = api.capacity().charge_for_body(caller, content_length(&parts.headers));
    let body = receive_body(api, shipper, &parts.headers, body, &mut received).await?;
    // An overloaded backend rejects the request here, before it is decoded. That comes after the
    // upload, because an unread body would close the connection.
    api.live.admit_entries()?;

    let is_small = head.encoding == Encoding::Identity && body.len() <= INLINE_BYTES;
    let decode = head.decoder(body, rule, rules.clone());
    let (decoded, charge) = api.capacity().decode(caller, received, is_small, decode).await?;
    let Events { content_type, mut events, opaque, footprint, .. } = decoded.events;
    head.check_event_count(events.len())?;
    if let Some(RequestCounter(count)) = parts.extensions.get::<RequestCounter>() {
        // Each event counts as a request, and the first was counted with the request itself.
        count(events.len().saturating_sub(1));
    }

    if head.overrides_subject {
        // An event without a subject gets that of the request when it is stored.
        events.iter_mut().for_each(|event| event.subject = None);
    }

    // The fingerprint is how the server recognizes a retry of this request. It covers the topic's
    // rule, because another rule would split the same body into other entries.
    let sender = shipper.sender.to_string();
    let content_type_header = headers::text(&parts.headers, header::CONTENT_TYPE);
    let declared = (content_type_header, &head.attributes, idempotency_keys(&parts.headers));
    let target = (head.topic.as_str(), parts.uri.path(), parts.uri.query());
    let fingerprint =
        Hash::of_bytes(&encode(&(&sender, target, declared, rule_hash, decoded.hash)));

    let keys = head.keys(shipper);
    let Head { topic, subject, attributes, idempotency, delivery, lists_ids, lists_absent, .. } =
        head;
    // `id` stays empty here, because each entry gets its own when it is built.
    let shared = Metadata { id: String::new(), sender, content_type, subject, attributes };
    Ok(ParsedRequest {
        entries: Entries { topic, shared, salt, events, idempotency, keys, lists_absent, linger },
        caller,
        fingerprint,
        delivery,
        rules,
        lists_ids,
        is_backlog,
        opaque,
        unsplit_warning: decoded.warning,
        footprint,
        charge,
    })
}

/// What the path, the query and the headers of a request declare.
struct Head {
    topic: Topic,
    encoding: Encoding,
    format: Format,
    charset: Option<String>,
    /// The attributes that every entry of the request gets.
    attributes: BTreeMap<String, String>,
    /// The subject of the events that name none.
    subject: Option<String>,
    /// Whether `subject` also replaces the events' own.
    overrides_subject: bool,
    idempotency: Option<Naming>,
    delivery: Option<Delivery>,
    lists_ids: bool,
    /// Whether the error for an expired request lists the events that were not stored.
    lists_absent: bool,
}

impl Head {
    /// Validates all that can be checked before the body is read.
    fn read(api: &WriteApi, shipper: &Shipper, parts: &Parts) -> Result<Self, ApiError> {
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

        // The attribute `subject` is the header `ce-subject` of a CloudEvent. It is that event's
        // own subject, so it precedes `?subject=`, and `overrideSubject` must not contradict it.
        let subject = attributes
            .get("subject")
            .or(query.subject.as_ref())
            .filter(|subject| !subject.is_empty());
        let overrides = query.override_subject == Some(true);
        let is_from_query = subject.is_some() && subject == query.subject.as_ref();
        if overrides && !is_from_query {
            let detail = "overrideSubject needs a non-empty subject, and no different ce-subject";
            return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
                .field("overrideSubject")
                .fix("name one subject in ?subject=, or leave out overrideSubject"));
        }

        // A server that is not ready says so before it reads the body.
        let (idempotency, delivery) = intake_idempotency(&parts.headers, api.live.time_ms()?)?;
        Ok(Self {
            topic,
            encoding,
            format,
            charset: charset(&headers::text(&parts.headers, header::CONTENT_TYPE)),
            subject: subject.map(|text| clip_subject(text).to_owned()),
            overrides_subject: overrides || attributes.contains_key("subject"),
            attributes,
            idempotency,
            delivery,
            lists_ids: query.ids == Some(true),
            lists_absent: query.list_absent == Some(true),
        })
    }

    /// Returns the bytes of attributes that each entry repeats.
    fn repeated_bytes(&self) -> usize {
        self.attributes.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Returns the most events that keep the repeated attributes within [`MAX_REPEATED_BYTES`].
    fn max_events(&self) -> usize {
        MAX_REPEATED_BYTES / self.repeated_bytes().max(1)
    }

    /// Returns the function that decompresses and splits `body`. It may run on another thread.
    fn decoder(
        &self,
        body: Bytes,
        rule: TopicRule,
        rules: Rules,
    ) -> impl FnOnce() -> Result<Decoded, Rejection> + Send + use<> {
        // An event may itself hold a batch in a known format, which is normally split too. It is
        // not if the sender relies on the positions of its events, for an idempotent retry or for
        // `listAbsent`. Nor is it for a topic that stores only salted digests, whose owner relies
        // on the bytes that were hashed.
        let relies_on_positions = self.delivery == Some(Delivery::ExactlyOnce) || self.lists_absent;
        let stores_digests = rule.salt.is_some();
        let cuts_batches = !relies_on_positions && !stores_digests;
        let max_events = self.max_events();
        let encoding = self.encoding;
        let format = self.format.clone();
        let charset = self.charset.clone();
        let topic = self.topic.clone();
        let attributes = self.attributes.clone();

        move || {
            // The hash is of the decompressed body, because a shipper may compress each attempt
            // again, with the time in gzip's header.
            let body = encoding.decode(body)?;
            let hash = Hash::of_bytes(&body);

            let charset = charset.as_deref();
            let mut events = if cuts_batches {
                // The topic's profiles, which describe event formats, say where such batches are.
                let mapping = Mapping { rules: &[], profiles: &rules.profiles };
                mapping.with_known_batches(topic.as_str(), &attributes, |known| {
                    split_batches(&format, body, charset, &rule, (known, max_events))
                })?
            } else {
                split(&format, body, charset, &rule)?
            };

            // `unsplit` is an array inside the first event that may be a batch, but was not split.
            let list = events.unsplit.take();
            let warning = list.and_then(|list| unsplit::warning(&list, topic.as_str(), &rules));
            Ok(Decoded { events, hash, warning })
        }
    }

    /// Rejects a body that has more events than the request's parameters allow.
    fn check_event_count(&self, count: usize) -> Result<(), ApiError> {
        if count > self.max_events() {
            let detail = format!(
                "each of the {count} events would get {} bytes of parameters, and together \
             these may take 64 MiB; nothing was stored",
                self.repeated_bytes()
            );
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
                .field("query")
                .fix("shorten host, source and sourcetype, or send smaller batches"));
        }

        if self.lists_absent && count > WINDOW_PAYLOADS {
            let detail = format!("with listAbsent, a request has at most {WINDOW_PAYLOADS} events");
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_many_events", detail)
                .field("listAbsent")
                .fix("send smaller batches"));
        }
        Ok(())
    }

    /// Chooses how the payloads get their *keys*, the 16 bytes in each that are hashed into its id.
    /// Only an exactly-once request uses the caller's key.
    fn keys(&self, shipper: &Shipper) -> Keys {
        let is_exactly_once = self.delivery == Some(Delivery::ExactlyOnce);
        let key = match self.idempotency {
            Some(idempotency) if is_exactly_once => idempotency.key,
            _ => return Keys::Random,
        };

        // A sender asks for a separate key for each payload by the route `/batch`, or by the prefix
        // of its key, which has that effect on every route. Reading one payload then does not
        // reveal the key of the others.
        let wants_separate_keys = shipper.is_batch || key.starts_with(&BATCH_KEY_PREFIX);
        if wants_separate_keys { Keys::Derived(key) } else { Keys::Shared(key) }
    }
}

/// Receives the body, which may be empty, and charges its bytes to `received`.
async fn receive_body(
    api: &WriteApi,
    shipper: &Shipper,
    headers: &HeaderMap,
    body: Body,
    received: &mut Charge,
) -> Result<Bytes, ApiError> {
    let upload = UploadGuard { metrics: api.intake_metrics(), shipper };
    let body = read_body(&INTAKE, headers, body, received).await;
    upload.end();

    match body {
        // A CloudEvent need not have data, and an empty batch has no events.
        Err(error) if error.code() == "empty" => Ok(Bytes::new()),
        body => body,
    }
}

/// Reports an upload whose handler is cancelled, as it is when the client resets the stream.
struct UploadGuard<'a> {
    /// `None` if there is nothing to report: the upload has ended, or the server has no metrics.
    metrics: Option<&'a IntakeMetrics>,
    shipper: &'a Shipper,
}

impl UploadGuard<'_> {
    /// Disarms the guard, because the upload has ended by itself.
    fn end(mut self) {
        self.metrics = None;
    }
}

impl Drop for UploadGuard<'_> {
    fn drop(&mut self) {
        if let Some(metrics) = self.metrics {
            let detail = "the client aborted the upload; nothing was stored";
            metrics.record_rejection(
                self.shipper,
                &ApiError::new(StatusCode::BAD_REQUEST, "truncated", detail),
            );
        }
    }
}

/// The content of a request's body.
struct Decoded {
    events: Events,
    /// The hash of the decompressed body.
    hash: Hash,
    /// Set if the body seems to hold a batch that was not split.
    warning: Option<String>,
}

impl Capacity {
    /// Decompresses and splits a body. It releases `received`, the memory charge of the raw body,
    /// and returns a charge for the events instead. A large body waits for a decoder, and runs on a
    /// blocking thread.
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
            // The first error is the timeout, and the second a closed semaphore.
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

/// Converts the reason why a body could not be decoded into the error for the shipper.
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
