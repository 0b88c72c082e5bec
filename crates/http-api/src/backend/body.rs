//! The checks that a request body passes: its type, its size and its speed.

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
const BODY_LIMIT: Duration = Duration::from_secs(10);
/// The bytes that a link takes in a millisecond over which the largest body arrives in time. The
/// largest batch then takes less than the longest validity, so its payloads may still execute.
const LINK: u64 = 100;
/// In each such span at least [`LEAST`] bytes of a body must arrive, or the rest of it.
const SPAN: Duration = Duration::from_secs(2);
const LEAST: usize = 4 * 1024;

/// The media type of a binary batch.
pub const PAYLOAD_LIST: &str = "application/vnd.creto.payloads";

/// The required form of a request's body.
pub(crate) struct BodySpec {
    what: &'static str,
    content_type: &'static str,
    most: usize,
}

impl BodySpec {
    /// How long such a body may take to arrive.
    fn limit(&self) -> Duration {
        BODY_LIMIT.max(Duration::from_millis(self.most as u64 / LINK))
    }
}

/// The bytes of one payload.
pub(crate) const PAYLOAD: BodySpec = BodySpec {
    what: "a payload",
    content_type: "application/octet-stream",
    most: MAX_PAYLOAD_DATA,
};
/// One payload as JSON, in which its bytes take a third more.
pub(crate) const JSON: BodySpec = BodySpec {
    what: "a payload's JSON",
    content_type: "application/json",
    most: 2 * MAX_PAYLOAD_DATA,
};
/// Several payloads.
pub(crate) const BATCH: BodySpec =
    BodySpec { what: "a batch", content_type: "application/json", most: 4 << 20 };
/// Several payloads from a gateway.
pub(crate) const BINARY_BATCH: BodySpec = BodySpec { content_type: PAYLOAD_LIST, ..BATCH };
/// The events of a log shipper, in any of the intake's types.
pub(crate) const INTAKE: BodySpec =
    BodySpec { what: "a request", content_type: "*/*", most: cretoai_intake::MAX_BODY_BYTES };
/// The parameters of a read. They may be as long as in the head of a request.
pub(crate) const PARAMETERS: BodySpec =
    BodySpec { what: "a form of parameters", content_type: cretoai_client::FORM, most: 32 << 10 };

fn content_type(headers: &HeaderMap) -> &str {
    headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether the body has the type of this form.
pub(crate) fn has_type_of(headers: &HeaderMap, form: &BodySpec) -> bool {
    let essence = content_type(headers).split(';').next().unwrap_or_default().trim();
    essence.eq_ignore_ascii_case(form.content_type)
}

/// Refuses a body of another type, or a compressed one, before it is read. The server stores bytes
/// as they come, so a reader would get the compressed ones and not know it.
pub(crate) fn check_content_type(headers: &HeaderMap, form: &BodySpec) -> Result<(), ApiError> {
    let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let refuse = |detail: String| ApiError::new(status, "content_type", detail);
    let shown = |value: &str| value.chars().take(80).collect::<String>();
    if let Some(coding) = headers.get(header::CONTENT_ENCODING)
        && !coding.as_bytes().eq_ignore_ascii_case(b"identity")
    {
        let coding = shown(&String::from_utf8_lossy(coding.as_bytes()));
        return Err(refuse(format!("Content-Encoding {coding:?} is not accepted"))
            .field("Content-Encoding")
            .fix("send the bytes themselves, without Content-Encoding")
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity")));
    }
    if has_type_of(headers, form) {
        return Ok(());
    }
    Err(refuse(format!("Content-Type {:?} is not accepted", shown(content_type(headers))))
        .field("Content-Type")
        .fix(format!("send {} with Content-Type: {}", form.what, form.content_type)))
}

fn too_large(form: &BodySpec) -> ApiError {
    let detail = format!("{} has at most {} bytes", form.what, form.most);
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
        .field("body")
        .fix("send less, or split it")
}

fn slow(status: StatusCode, detail: String, fix: &str) -> ApiError {
    ApiError::new(status, "slow_body", detail)
        .field("body")
        .fix(format!("{fix}; nothing was accepted"))
}

/// The refusal of a body of which only so many bytes came in all its time. Many clients repeat a
/// request after a 408. The same batch would be as slow again, so it gets another status.
fn unfinished(form: &BodySpec, arrived: usize) -> ApiError {
    let limit = form.limit();
    let detail = format!("{arrived} bytes of the body arrived within its {} s", limit.as_secs());
    if limit == BODY_LIMIT {
        return slow(StatusCode::REQUEST_TIMEOUT, detail, "send less, or over a faster link");
    }
    let fix = format!("send at most {} bytes at a time over this link", arrived / 2);
    slow(StatusCode::PAYLOAD_TOO_LARGE, detail, &fix)
}

/// The length that a request announces.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// As [`read_body_with_length`], with the length in these headers.
pub(crate) async fn read_body(
    form: &BodySpec,
    headers: &HeaderMap,
    body: Body,
    charge: &mut Charge,
) -> Result<Bytes, ApiError> {
    read_body_with_length(form, content_length(headers), body, charge).await.map(Bytes::from)
}

/// Reads at least one byte, and not more than the form allows. Each byte is charged when it
/// arrives, so that an announced length costs other callers nothing.
pub(crate) async fn read_body_with_length(
    form: &BodySpec,
    content_length: Option<u64>,
    mut body: Body,
    charge: &mut Charge,
) -> Result<Vec<u8>, ApiError> {
    if content_length.is_some_and(|bytes| bytes > form.most as u64) {
        return Err(too_large(form));
    }
    let began = Instant::now();
    let (end, mut span) = (began + form.limit(), began + SPAN);
    let (mut data, mut in_span) = (Vec::new(), 0);
    // Waiting for the end of a body that is complete would take another poll and a timer.
    while !body.is_end_stream() {
        let frame = match timeout_at(span.min(end), body.frame()).await {
            Some(None) => break,
            Some(Some(Ok(frame))) => frame,
            Some(Some(Err(_))) => {
                let detail = "the body ended before it was complete";
                return Err(ApiError::new(StatusCode::BAD_REQUEST, "truncated", detail)
                    .field("body")
                    .fix("send the whole request again; the payload was not accepted"));
            }
            None if Instant::now() >= end => return Err(unfinished(form, data.len())),
            None if in_span < LEAST => {
                let detail = format!("the body arrives at less than {LEAST} bytes in 2 s");
                let fix = "send the whole request again, at 2 KiB/s at least";
                return Err(slow(StatusCode::REQUEST_TIMEOUT, detail, fix));
            }
            None => {
                (span, in_span) = (Instant::now() + SPAN, 0);
                continue;
            }
        };
        let Some(bytes) = frame.data_ref() else { continue };
        if data.len() + bytes.len() > form.most {
            return Err(too_large(form));
        }
        if !charge.grow(bytes.len()) {
            return Err(ApiError::overloaded(
                "this server has reached its limit of bytes being received, from this address or \
                 in total",
            ));
        }
        in_span += bytes.len();
        data.extend_from_slice(bytes);
    }
    if data.is_empty() {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "empty", "the body is empty")
            .field("body")
            .fix(format!("send at least 1 byte; the body is {}", form.what)));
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
        assert!(BATCH.limit() > Duration::from_millis(BATCH.most as u64 / 125));
        assert!(BATCH.limit() < Duration::from_millis(MAX_AHEAD_MS));
        assert_eq!(PAYLOAD.limit(), BODY_LIMIT);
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
