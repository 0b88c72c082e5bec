//! Reads request bodies, and enforces their content type, their size and a minimum speed.
//!
//! Each route describes its body with a [`BodySpec`]. Received bytes are charged to the caller's
//! share of a memory budget, so large or slow uploads cannot exhaust the server. A *payload* is the
//! bytes that a client submits to the ledger, and it can be stored only until its validity ends.
//!
//! Two timers limit an upload. The whole body has a timeout that grows with the largest size of its
//! kind, and in every 2 s at least 4 KiB of it must arrive.

use crate::http::error::ApiError;
use axum::{
    body::{Body, Bytes, HttpBody},
    http::{HeaderMap, HeaderValue, StatusCode, header},
};
use cretoai_serve::{Charge, timeout_at};
use cretoai_types::MAX_PAYLOAD_DATA;
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::time::Instant;

/// How long a small body may take to arrive.
const MIN_BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The assumed speed of a slow link, from which the timeout of a large body follows. At this speed
/// the largest batch takes less than the longest validity, so its payloads may still execute.
const SLOW_LINK_BYTES_PER_MS: u64 = 100;
/// In each interval of this length, [`MIN_INTERVAL_BYTES`] or the rest of the body must arrive.
const SPEED_INTERVAL: Duration = Duration::from_secs(2);
const MIN_INTERVAL_BYTES: usize = 4 * 1024;

/// The media type of a binary batch.
pub const PAYLOAD_LIST: &str = "application/vnd.creto.payloads";

/// The required form of a request's body.
pub(crate) struct BodySpec {
    /// What the body is, as error messages name it.
    description: &'static str,
    content_type: &'static str,
    max_bytes: usize,
}

impl BodySpec {
    /// Returns how long such a body may take to arrive.
    fn timeout(&self) -> Duration {
        MIN_BODY_TIMEOUT.max(Duration::from_millis(self.max_bytes as u64 / SLOW_LINK_BYTES_PER_MS))
    }
}

/// The bytes of one payload.
pub(crate) const PAYLOAD: BodySpec = BodySpec {
    description: "a payload",
    content_type: "application/octet-stream",
    max_bytes: MAX_PAYLOAD_DATA,
};
/// One payload as JSON, in which Base64 makes its bytes a third longer.
pub(crate) const JSON: BodySpec = BodySpec {
    description: "a payload's JSON",
    content_type: "application/json",
    max_bytes: 2 * MAX_PAYLOAD_DATA,
};
/// Several payloads as JSON.
pub(crate) const BATCH: BodySpec =
    BodySpec { description: "a batch", content_type: "application/json", max_bytes: 4 << 20 };
/// Several payloads in the binary form in which a gateway (the proxy in front of the nodes) relays
/// them to a node.
pub(crate) const BINARY_BATCH: BodySpec = BodySpec { content_type: PAYLOAD_LIST, ..BATCH };
/// The events of a log shipper. Their routes, the *intake*, check the content type themselves.
pub(crate) const INTAKE: BodySpec = BodySpec {
    description: "a request",
    content_type: "*/*",
    max_bytes: cretoai_intake::MAX_BODY_BYTES,
};
/// The parameters of a read. They may be as long as in the head of a request.
pub(crate) const PARAMETERS: BodySpec = BodySpec {
    description: "a form of parameters",
    content_type: cretoai_client::FORM,
    max_bytes: 32 << 10,
};

fn content_type(headers: &HeaderMap) -> &str {
    headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns true if `Content-Type`, without its parameters, is the one that `spec` requires.
pub(crate) fn has_type_of(headers: &HeaderMap, spec: &BodySpec) -> bool {
    let essence = content_type(headers).split(';').next().unwrap_or_default().trim();
    essence.eq_ignore_ascii_case(spec.content_type)
}

/// Refuses a body of another type, or a compressed one, before it is read. The server stores bytes
/// as they come, so a reader would get the compressed ones and not know it.
pub(crate) fn check_content_type(headers: &HeaderMap, spec: &BodySpec) -> Result<(), ApiError> {
    let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let unsupported = |detail: String| ApiError::new(status, "content_type", detail);
    let truncated = |value: &str| value.chars().take(80).collect::<String>();

    if let Some(coding) = headers.get(header::CONTENT_ENCODING)
        && !coding.as_bytes().eq_ignore_ascii_case(b"identity")
    {
        let coding = truncated(&String::from_utf8_lossy(coding.as_bytes()));
        return Err(unsupported(format!("Content-Encoding {coding:?} is not accepted"))
            .field("Content-Encoding")
            .fix("send the bytes themselves, without Content-Encoding")
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity")));
    }

    if has_type_of(headers, spec) {
        return Ok(());
    }
    Err(unsupported(format!("Content-Type {:?} is not accepted", truncated(content_type(headers))))
        .field("Content-Type")
        .fix(format!("send {} with Content-Type: {}", spec.description, spec.content_type)))
}

/// Returns the 413 for a body that exceeds the size limit.
fn too_large(spec: &BodySpec) -> ApiError {
    let detail = format!("{} has at most {} bytes", spec.description, spec.max_bytes);
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
        .field("body")
        .fix("send less, or split it")
}

/// Returns the error for a body that arrives too slowly.
fn slow(status: StatusCode, detail: String, fix: &str) -> ApiError {
    ApiError::new(status, "slow_body", detail)
        .field("body")
        .fix(format!("{fix}; nothing was accepted"))
}

/// Returns the error for a body of which only `arrived` bytes came before its timeout.
///
/// Many clients repeat a request after a 408. The same batch would be as slow again, so it gets a
/// 413 that says how much to send instead.
fn unfinished(spec: &BodySpec, arrived: usize) -> ApiError {
    let timeout = spec.timeout();
    let detail = format!("{arrived} bytes of the body arrived within its {} s", timeout.as_secs());
    // Only the kinds of body that can be large, such as batches, have a longer timeout.
    let is_small_kind = timeout == MIN_BODY_TIMEOUT;
    if is_small_kind {
        return slow(StatusCode::REQUEST_TIMEOUT, detail, "send less, or over a faster link");
    }

    // Half of what arrived in time leaves a margin for the next attempt.
    let fix = format!("send at most {} bytes at a time over this link", arrived / 2);
    slow(StatusCode::PAYLOAD_TOO_LARGE, detail, &fix)
}

/// Returns the `Content-Length` of a request, if it has a valid one.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Reads a whole body with [`read_body_with_length`], taking its announced length from `headers`.
pub(crate) async fn read_body(
    spec: &BodySpec,
    headers: &HeaderMap,
    body: Body,
    charge: &mut Charge,
) -> Result<Bytes, ApiError> {
    read_body_with_length(spec, content_length(headers), body, charge).await.map(Bytes::from)
}

/// Reads a whole body, which must have at least one byte and no more than `spec` allows.
///
/// Each byte is charged when it arrives, so that an announced length costs other callers nothing.
pub(crate) async fn read_body_with_length(
    spec: &BodySpec,
    content_length: Option<u64>,
    mut body: Body,
    charge: &mut Charge,
) -> Result<Vec<u8>, ApiError> {
    if content_length.is_some_and(|bytes| bytes > spec.max_bytes as u64) {
        return Err(too_large(spec));
    }

    let started = Instant::now();
    let deadline = started + spec.timeout();
    let mut interval_end = started + SPEED_INTERVAL;
    let mut interval_bytes = 0;
    let mut data = Vec::new();

    // Waiting for the end of a body that is complete would take another poll and a timer.
    while !body.is_end_stream() {
        // The outer `None` is the timeout of this interval or of the whole body, and the inner
        // `None` is the end of the body.
        let frame = match timeout_at(interval_end.min(deadline), body.frame()).await {
            Some(None) => break,
            Some(Some(Ok(frame))) => frame,
            Some(Some(Err(_))) => {
                let detail = "the body ended before it was complete";
                return Err(ApiError::new(StatusCode::BAD_REQUEST, "truncated", detail)
                    .field("body")
                    .fix("send the whole request again; the payload was not accepted"));
            }
            None if Instant::now() >= deadline => return Err(unfinished(spec, data.len())),
            None if interval_bytes < MIN_INTERVAL_BYTES => {
                let detail =
                    format!("the body arrives at less than {MIN_INTERVAL_BYTES} bytes in 2 s");
                let fix = "send the whole request again, at 2 KiB/s at least";
                return Err(slow(StatusCode::REQUEST_TIMEOUT, detail, fix));
            }
            None => {
                // The body is fast enough so far, so the next interval starts.
                interval_end = Instant::now() + SPEED_INTERVAL;
                interval_bytes = 0;
                continue;
            }
        };

        // A frame without data holds trailers, which are ignored.
        let Some(bytes) = frame.data_ref() else { continue };
        if data.len() + bytes.len() > spec.max_bytes {
            return Err(too_large(spec));
        }
        if !charge.grow(bytes.len()) {
            return Err(ApiError::overloaded(
                "this server has reached its limit of bytes being received, from this address or \
                 in total",
            ));
        }

        interval_bytes += bytes.len();
        data.extend_from_slice(bytes);
    }

    if data.is_empty() {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "empty", "the body is empty")
            .field("body")
            .fix(format!("send at least 1 byte; the body is {}", spec.description)));
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::validity::MAX_AHEAD_MS;
    use cretoai_client::api::Problem;

    #[test]
    fn the_largest_batch_has_time_to_arrive_and_to_execute() {
        // A link of 1 Mbit/s takes 125 bytes in a millisecond.
        assert!(BATCH.timeout() > Duration::from_millis(BATCH.max_bytes as u64 / 125));
        assert!(BATCH.timeout() < Duration::from_millis(MAX_AHEAD_MS));
        assert_eq!(PAYLOAD.timeout(), MIN_BODY_TIMEOUT);
    }

    #[test]
    fn who_sends_a_batch_too_slowly_hears_how_much_to_send_and_does_not_repeat_it() {
        let problem = Problem::from(&unfinished(&BATCH, 2_000_000));
        assert_eq!(problem.status, 413);
        let sentence = problem.sentence();
        assert!(sentence.contains("41 s") && sentence.contains("1000000 bytes"), "{sentence}");
        // A payload cannot be sent in parts.
        assert_eq!(unfinished(&PAYLOAD, 2_000).status(), StatusCode::REQUEST_TIMEOUT);
    }
}
