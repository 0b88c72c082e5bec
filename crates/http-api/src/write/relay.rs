//! The binary form of a batch, in which a gateway relays payloads to a node.
//!
//! A *payload* is the bytes that the ledger stores, with a key and an expiry time. A *gateway* is
//! the proxy in front of the nodes.
//!
//! The body is the canonical encoding (Borsh) of a list of payloads. The exchange has these steps:
//!
//! 1. The gateway relays a batch as JSON, and the node offers this form with [`ACCEPT_POST`] in its
//!    response.
//! 2. The gateway sends its later batches in this form, to the same route.
//! 3. The node responds with an empty 202, or with the first error and [`ACCEPTED`]. It reports no
//!    outcomes, because the gateway learns those by following the ledger.

use crate::{
    backend::{
        body::{BINARY_BATCH, check_content_type, read_body},
        permit::WINDOW_PAYLOADS,
        validity::MAX_AHEAD_MS,
    },
    http::error::ApiError,
    write::{authorization::WritePermissions, context::WriteApi},
};
use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, StatusCode},
};
use cretoai_serve::Caller;
use cretoai_types::{Payload, decode};
use std::time::Duration;

/// The header in which a node names [`crate::PAYLOAD_LIST`].
pub const ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");
/// The header of an error that has one digit for each payload: `110` says that the first two were
/// accepted.
pub const ACCEPTED: HeaderName = HeaderName::from_static("x-creto-accepted");
/// The header with the milliseconds for which a batch may wait for those of other gateways.
pub const GATHER: HeaderName = HeaderName::from_static("x-creto-gather-ms");

/// Decodes a batch, and checks the number of its payloads and the size and validity of each.
fn parse(body: &[u8], now_ms: u64) -> Result<Vec<Payload>, String> {
    // The count comes first, and bounds the memory that decoding takes. A body that is too short
    // for a count gets 0, and is rejected.
    let count = body.first_chunk().map_or(0, |count| u32::from_le_bytes(*count) as usize);
    if !(1..=WINDOW_PAYLOADS).contains(&count) {
        return Err(format!("the batch has {count} payloads"));
    }

    let payloads: Vec<Payload> = decode(body).map_err(|error| error.to_string())?;
    let valid_times = now_ms + 1..=now_ms + MAX_AHEAD_MS;
    let is_invalid = |payload: &Payload| {
        !payload.has_valid_size() || !valid_times.contains(&payload.valid_until_ms)
    };
    match payloads.iter().position(is_invalid) {
        Some(at) => Err(format!("the size or the validity of payload {at} is out of range")),
        None => Ok(payloads),
    }
}

/// Reads a binary batch and submits it, without waiting for outcomes. If any payload is malformed
/// or not permitted, none is submitted.
pub(crate) async fn submit(
    api: &WriteApi,
    caller: Caller,
    permissions: &WritePermissions,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let (head, body) = request.into_parts();
    check_content_type(&head.headers, &BINARY_BATCH)?;
    let mut charge = api.receiving.charge(caller);
    let body = read_body(&BINARY_BATCH, &head.headers, body, &mut charge).await?;

    let payloads = parse(&body, api.live.time_ms()?).map_err(|reason| {
        ApiError::new(StatusCode::BAD_REQUEST, "bad_batch", reason).fix("send the batch as JSON")
    })?;
    payloads
        .iter()
        .try_for_each(|payload| permissions.check(payload.topic.as_ref(), &payload.data))?;

    // With `GATHER`, the batch waits for those of other gateways, to share a round of consensus.
    let gather_ms = head.headers.get(GATHER).and_then(|ms| ms.to_str().ok()?.parse::<u64>().ok());
    let results = match gather_ms {
        Some(ms) => api.gathering().submit(&api.live, payloads, Duration::from_millis(ms)).await?,
        // The zero is how long to wait for outcomes.
        None => api.live.submit_all(payloads, Duration::ZERO).await,
    };

    let Some(first_error) = results.iter().find_map(|result| result.as_ref().err()) else {
        return Ok(StatusCode::ACCEPTED);
    };
    let digits: String =
        results.iter().map(|result| if result.is_ok() { '1' } else { '0' }).collect();
    let digits = HeaderValue::try_from(digits).map_err(|e| ApiError::internal(e.to_string()))?;
    Err(first_error.clone().header(ACCEPTED, digits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::{MAX_PAYLOAD_DATA, encode};

    #[test]
    fn count_size_and_validity_are_bounded() {
        let body = |count: usize, size: usize, valid_until_ms: u64| {
            encode(&vec![
                Payload { key: [0; 16], valid_until_ms, topic: None, data: vec![7; size] };
                count
            ])
        };
        assert_eq!(parse(&body(1_024, 1, 101), 100).map(|all| all.len()), Ok(1_024));
        for bad in [
            body(0, 1, 101),
            body(1_025, 1, 101),
            body(1, 0, 101),
            body(1, MAX_PAYLOAD_DATA + 1, 101),
            body(1, 1, 100),
            body(1, 1, 101 + MAX_AHEAD_MS),
            body(2, 1, 101)[..40].to_vec(),
        ] {
            assert!(parse(&bad, 100).is_err());
        }
    }
}
