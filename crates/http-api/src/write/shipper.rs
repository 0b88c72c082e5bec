//! Identifies the protocol of a log shipper's request, and renders the responses that it expects.
//!
//! The *intake* is the set of routes for log shippers. It speaks Creto's plain JSON, OTLP/HTTP, and
//! Splunk's HTTP Event Collector (HEC). Each event is stored as an *entry* under a *topic* (label).

use crate::{backend::grant::TopicGrant, http::error::ApiError};
use axum::{
    Json,
    extract::Request,
    http::{Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::Problem;
use cretoai_entry::{ANONYMOUS, IntakeResult};
use cretoai_intake::{Format, otlp};
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

/// The prefix of Splunk's HTTP Event Collector.
pub(crate) const HEC: &str = "/services/collector";
/// The route that takes several intake requests at once.
const COALESCED: &str = "/v1/intake:batch";

/// The parameters in which HEC clients say where their events come from.
const HEC_ATTRIBUTES: [&str; 4] = ["host", "source", "sourcetype", "time"];
/// The longest value of such a parameter. It keeps the metadata of the largest event within the
/// ledger's size limit for one payload, its unit of storage.
const MAX_HEC_ATTRIBUTE_BYTES: usize = 2 << 10;

/// The name of the authenticated caller. A layer before the router adds it to a request.
#[derive(Clone, Debug)]
pub struct Sender(pub Arc<str>);

/// The wire protocol of an intake request, which decides the form of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Creto's own route, with JSON responses and problem documents.
    Plain,
    OtlpProtobuf,
    OtlpJson,
    /// HEC with a body of JSON events.
    HecEvents,
    /// HEC's `/raw` path, with one event in each line.
    HecRaw,
}

/// Returns true if a path belongs to the intake.
#[must_use]
pub fn is_intake_path(path: &str) -> bool {
    path.starts_with("/v1/intake/") || path == COALESCED || path.starts_with(HEC)
}

/// Returns true for the health checks (*probes*) that HEC clients send without a token.
#[must_use]
pub fn is_hec_probe(method: &Method, path: &str) -> bool {
    path.strip_prefix(HEC).is_some_and(|rest| {
        method == Method::OPTIONS || (method.is_safe() && rest.starts_with("/health"))
    })
}

/// Who sends an intake request, to which topic, and in which protocol.
#[derive(Clone, Debug)]
pub(crate) struct Shipper {
    pub(crate) protocol: Protocol,
    pub(crate) sender: Arc<str>,
    /// The topic as the request names it, not validated yet.
    pub(crate) topic: String,
    /// Whether the path is `/v1/intake/{topic}/batch`, on which each event gets its own key derived
    /// from the request's `Idempotency-Key`. That route is unrelated to `COALESCED`.
    pub(crate) is_batch: bool,
}

/// Returns the topic of a request whose path has none: `?topic=`, the token's only topic, `?index=`
/// or `splunk`, in that order. Most HEC clients take only a host and a token, so the token's topic
/// is the default.
fn hec_topic(request: &Request) -> String {
    let parameter = |prefix: &str| {
        let value = request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(prefix))?;
        Some(percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
    };
    let only = request.extensions().get::<TopicGrant>().and_then(TopicGrant::single_topic);
    parameter("topic=")
        .or_else(|| only.cloned())
        .or_else(|| parameter("index="))
        .unwrap_or_else(|| "splunk".to_owned())
}

impl Shipper {
    /// Identifies the shipper from a request's head. This cannot fail, so that even a rejected
    /// request gets its error in the right protocol.
    pub(crate) fn of(request: &Request) -> Self {
        let sender = request.extensions().get::<Sender>();
        let sender = sender.map_or_else(|| ANONYMOUS.into(), |sender| Arc::clone(&sender.0));

        let path = request.uri().path();
        let Some(path) = path.strip_prefix("/v1/intake/") else {
            // The path names no topic, so it is `COALESCED` or one of HEC's.
            let protocol = match path {
                COALESCED => Protocol::Plain,
                _ if path.contains("/raw") => Protocol::HecRaw,
                _ => Protocol::HecEvents,
            };
            return Self { protocol, sender, topic: hec_topic(request), is_batch: false };
        };

        let (topic, rest) = path.split_once('/').unwrap_or((path, ""));
        let content_type = request.headers().get(header::CONTENT_TYPE);
        // Only Protobuf is recognized here, which is OTLP on any path. JSON is OTLP by its path.
        let assumes_otlp = false;
        let protocol =
            match content_type.and_then(|value| Format::of(value.to_str().ok()?, assumes_otlp)) {
                Some(Format::OtlpProtobuf) => Protocol::OtlpProtobuf,
                _ if rest.starts_with("v1/logs") => Protocol::OtlpJson,
                _ => Protocol::Plain,
            };
        let topic = percent_decode_str(topic).decode_utf8_lossy().into();
        Self { protocol, sender, topic, is_batch: rest == "batch" }
    }
}

fn protobuf(message: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, otlp::PROTOBUF)], message).into_response()
}

impl Protocol {
    /// Returns the attributes that a HEC query gives to each entry. No value is rejected: one that
    /// is not UTF-8 stays percent-encoded, and repeated ones are joined by commas.
    pub(crate) fn attributes(self, uri: &Uri) -> BTreeMap<String, String> {
        let mut attributes = BTreeMap::<String, String>::new();
        let is_hec = matches!(self, Self::HecRaw | Self::HecEvents);
        let query = if is_hec { uri.query() } else { None };
        let pairs = query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        for (name, sent) in pairs.filter(|(name, _)| HEC_ATTRIBUTES.contains(name)) {
            let spaced = sent.replace('+', " ");
            let value = percent_decode_str(&spaced).decode_utf8().unwrap_or(sent.into());
            let joined = attributes.entry(name.into()).or_default();
            joined.extend([if joined.is_empty() { "" } else { "," }, &value]);
            joined.truncate(joined.floor_char_boundary(MAX_HEC_ATTRIBUTE_BYTES));
        }
        attributes
    }

    /// Returns the 200 for a request whose events are all stored.
    pub(crate) fn success(self, result: &IntakeResult) -> Response {
        match self {
            Self::Plain => Json(result).into_response(),
            // An empty ExportLogsServiceResponse means full success.
            Self::OtlpProtobuf => protobuf(Vec::new()),
            Self::OtlpJson => Json(json!({})).into_response(),
            Self::HecEvents | Self::HecRaw => {
                Json(json!({ "text": "Success", "code": 0 })).into_response()
            }
        }
    }

    /// Renders an error in this protocol. A temporary one becomes 503, which all shippers retry.
    pub(crate) fn failure(self, error: ApiError) -> Response {
        let error = error.retryable();
        let text = Problem::from(&error).sentence();
        // `google.rpc.Code`, and the status code of HEC.
        let (rpc, hec) = match error.status() {
            // UNAUTHENTICATED, and "Invalid authorization".
            StatusCode::UNAUTHORIZED => (16, 3),
            // PERMISSION_DENIED, and "Incorrect index".
            StatusCode::FORBIDDEN if error.code() == "forbidden_topic" => (7, 7),
            // PERMISSION_DENIED, and "Invalid token".
            StatusCode::FORBIDDEN => (7, 4),
            // UNAVAILABLE, and "Server is busy".
            StatusCode::SERVICE_UNAVAILABLE => (14, 9),
            // INVALID_ARGUMENT, and "Invalid data format".
            _ => (3, 6),
        };

        let native = match self {
            Self::Plain => return error.into_response(),
            Self::OtlpProtobuf => protobuf(otlp::status(rpc, text)),
            Self::OtlpJson => Json(json!({ "code": rpc, "message": text })).into_response(),
            Self::HecEvents | Self::HecRaw => {
                Json(json!({ "text": text, "code": hec })).into_response()
            }
        };

        // The status and the headers come from the error, and the body from the protocol.
        let (mut head, _) = error.into_response().into_parts();
        let (native_head, body) = native.into_parts();
        head.headers.extend(native_head.headers);
        Response::from_parts(head, body)
    }
}
