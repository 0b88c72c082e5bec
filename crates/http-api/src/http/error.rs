//! The API's error type, rendered as a problem document (RFC 9457): `type`, `title`, `status` and
//! `detail`, and our own `code`, `field` and `fix`.
//!
//! Every response that is not a success is a problem document, on every path of every port. `code`
//! is a fixed word for programs, and `fix` says what to do.
//!
//! In the constructors, a *payload* is the bytes that a client submits. It is *pending* until a
//! *decision* of the nodes orders it. Each decision is stored as a *record*, whose number is its
//! *sequence*. A server may have *pruned* (deleted) its oldest records.

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_client::{ResumePoint, api::Problem};
use cretoai_types::{Hash, Sequence};
use serde::Serialize;
use serde_json::{Map, Value, json};

const OLDER_PAYLOAD_FIX: &str =
    "check the id; for an older payload, ask a server that holds older records";

/// An error response, built with [`Self::new`] or a named constructor and refined by chained calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    status: StatusCode,
    code: &'static str,
    field: Option<&'static str>,
    detail: String,
    fix: Option<String>,
    /// The number of characters before the mistake in a search query.
    position: Option<u16>,
    /// The extension members of the problem document.
    members: Option<Box<Map<String, Value>>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl ApiError {
    /// Creates an error with a stable `code` for programs, and a `detail` for people.
    pub fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            code,
            field: None,
            detail: detail.into(),
            fix: None,
            position: None,
            members: None,
            headers: Vec::new(),
        }
    }

    /// Returns the status of the response.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns the stable code that programs match on.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        self.code
    }

    /// Returns true if the request failed because it reaches before the oldest record that is kept.
    /// The record was pruned here, or has expired from the archive too.
    #[must_use]
    pub fn is_before_first(&self) -> bool {
        matches!(self.code, "pruned" | "records_expired")
    }

    /// Turns a temporary failure into 503 with `Retry-After`, which all log shippers retry. A
    /// failure is temporary if its status is 5xx, 408 or 429. Any other is returned as it is.
    #[must_use]
    pub fn retryable(mut self) -> Self {
        if !self.status.is_server_error() && !matches!(self.status.as_u16(), 408 | 429) {
            return self;
        }

        self.status = StatusCode::SERVICE_UNAVAILABLE;
        let has_delay = self.headers.iter().any(|(name, _)| *name == header::RETRY_AFTER);
        if has_delay { self } else { self.retry_after_ms(1_000) }
    }

    /// Sets the advice on what to do, as an imperative.
    #[must_use]
    pub fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    /// Names the header, parameter or field that is wrong.
    #[must_use]
    pub const fn field(mut self, field: &'static str) -> Self {
        self.field = Some(field);
        self
    }

    /// Names the number of characters before the mistake in a query.
    pub(crate) fn at_position(mut self, position: usize) -> Self {
        self.position = position.try_into().ok();
        self
    }

    /// Names the position at which a reader resumes after the ledger was restored from a backup.
    pub(crate) fn resume_at(self, resume: &ResumePoint) -> Self {
        self.member("resume", json!(resume))
    }

    /// Adds a member to the problem document.
    pub(crate) fn member(mut self, name: &str, value: Value) -> Self {
        self.members.get_or_insert_default().insert(name.to_owned(), value);
        self
    }

    /// Sets `Retry-After`, rounded up to whole seconds and at least 1. It replaces an earlier
    /// value.
    #[must_use]
    pub fn retry_after_ms(mut self, ms: u64) -> Self {
        self.headers.retain(|(name, _)| *name != header::RETRY_AFTER);
        self.header(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000).max(1)))
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Returns the 404 for an unknown path. `paths` lists what the port serves.
    pub fn no_such_path(paths: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "no_such_path", "there is nothing at this path")
            .field("path")
            .fix(format!("use what this port serves: {paths}"))
    }

    /// Returns the 405 for a known path with the wrong method.
    pub fn wrong_method(paths: &str) -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "wrong_method",
            "this path does not support this method",
        )
        .field("method")
        .fix(format!("use one of the methods in the Allow header; this port serves {paths}"))
    }

    /// Returns the 500 for a failure of the server itself.
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
            .fix("ask another server, and read this one's log")
    }

    /// Returns the 503 for a server that has reached one of its resource limits.
    pub fn overloaded(detail: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail)
            .fix("send the request again after Retry-After, or to another server")
            .retry_after_ms(1_000)
    }

    /// Returns the 503 for a server that can serve no client now.
    pub fn not_ready(reason: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", reason)
            .fix("try another server, or this one after Retry-After")
            .retry_after_ms(1_000)
    }

    /// Returns the 503 for a server that may lack a record that would change the response. A
    /// *quorum* is enough nodes to make a decision, and an *erasure order* is an instruction from
    /// the admins that hides stored events.
    #[must_use]
    pub fn not_current() -> Self {
        let detail = "this server is behind, or cannot tell because it reaches no quorum, so it may \
                      lack recent events and erasure orders";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_current", detail)
            .fix("retry, ask another server, or accept an older result with stale=true (--stale)")
            .retry_after_ms(1_000)
    }

    /// Returns the 507 for a disk that has too little free space for payloads.
    pub fn no_space(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", detail)
            .fix("send the payload to another server, or enlarge the volume")
    }

    /// Returns the 429 for a server that has reached its limit of pending payloads.
    pub fn full(detail: &str, retry_after_ms: u64) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "full", detail)
            .fix("send this one again after Retry-After, or to another server")
            .retry_after_ms(retry_after_ms)
    }

    /// Returns the 404 for a payload that is neither ordered nor pending here.
    pub fn unknown_payload(id: &Hash) -> Self {
        let detail = format!("this server has no payload {id}, neither ordered nor pending");
        Self::new(StatusCode::NOT_FOUND, "unknown_payload", detail)
            .field("id")
            .fix("check the id, or ask the server that accepted the submission, or retry later")
            .retry_after_ms(1_000)
    }

    /// Adds that the payload may be in records before `first`, which this server does not keep.
    #[must_use]
    pub fn possibly_pruned(mut self, first: Sequence) -> Self {
        self.detail = format!("{}; records before {first} are pruned here", self.detail);
        self.fix(OLDER_PAYLOAD_FIX)
    }

    /// Adds that this server joined the ledger after a restore from a backup, and never had its
    /// first records.
    pub(crate) fn without_chain_start(mut self, first: Sequence) -> Self {
        self.detail = format!(
            "{}; it does not hold the start of the chain, so the payload may be in a record before \
             {first}",
            self.detail
        );
        self.fix(OLDER_PAYLOAD_FIX)
    }

    /// Returns the 404 for a record before `first`, the oldest that this server keeps.
    pub fn pruned(field: &'static str, first: Sequence) -> Self {
        let detail = format!("records before {first} are pruned here");
        Self::new(StatusCode::NOT_FOUND, "pruned", detail)
            .field(field)
            .fix(format!("start at {first}, or ask a server that keeps older records"))
    }

    /// Returns the 404 for a cursor that names a record which this server does not have yet.
    pub fn unknown_record(sequence: Sequence) -> Self {
        let detail = format!("this server does not have record {sequence} yet");
        Self::new(StatusCode::NOT_FOUND, "unknown_record", detail)
            .field("cursor")
            .fix("ask again after Retry-After, or ask another server")
            .retry_after_ms(1_000)
    }

    /// Returns the 404 for a payload whose receipt, the proof of its position, does not exist yet.
    pub fn receipt_not_ready(id: &Hash) -> Self {
        let detail = format!(
            "payload {id} was ordered, but its receipt does not exist until the next decision"
        );
        Self::new(StatusCode::NOT_FOUND, "receipt_not_ready", detail)
            .field("id")
            .fix("ask again after Retry-After")
            .retry_after_ms(1_000)
    }
}

impl From<&ApiError> for Problem {
    fn from(error: &ApiError) -> Self {
        let detail = error.detail.clone();
        let fix = error.fix.clone();
        Self::new(error.status.as_u16(), error.code, error.field.map(Into::into), detail, fix)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct Document {
            #[serde(flatten)]
            problem: Problem,
            #[serde(skip_serializing_if = "Option::is_none")]
            position: Option<u16>,
            #[serde(flatten)]
            members: Option<Box<Map<String, Value>>>,
        }

        let problem = Problem::from(&self);
        let document = Document { problem, position: self.position, members: self.members };
        let body = serde_json::to_vec(&document).unwrap_or_default();

        let mut response = Response::new(Body::from(body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(Problem::CONTENT_TYPE));
        headers.extend(self.headers);
        response
    }
}
