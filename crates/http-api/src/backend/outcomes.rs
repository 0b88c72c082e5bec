//! The errors for a payload that has not executed or cannot be returned, and their headers.
//!
//! A *payload* is the bytes that a client submits. The nodes *order* it by a *decision*, which is
//! stored as a *record* with a number, its *sequence*. The payload then *executes* (is added to the
//! ledger), unless it came too early or after its `Valid-Until`. An outcome is *final* if it cannot
//! change, which holds for executed and expired payloads. A payload's ID covers its
//! `Idempotency-Key` and `Valid-Until` (together a [`Naming`]), and an ID executes at most once. A
//! [`Place`] is the position and the outcome of an ordered payload.
//!
//! A payload is valid for the 60 s that end at its `Valid-Until`. Three errors have similar names:
//! `early` and `expired` are for a payload that was ordered before or after that time, and `late`
//! is for one that is submitted after it and has not executed.
//!
//! Invariant: an error that invites a retry says how to submit the same bytes again so that they
//! execute at most once.

use crate::{
    backend::{context::unix_ms, validity::MIN_AHEAD_MS},
    http::error::ApiError,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use cretoai_client::{
    Naming,
    api::{OutcomeWord, Place},
};
use cretoai_types::{Hash, Sequence};

pub(crate) const OUTCOME: HeaderName = HeaderName::from_static("x-creto-outcome");

/// Returns the text that tells a client how to repeat a submission without storing a copy.
pub(crate) fn retry_instructions(idempotency: Naming) -> String {
    format!(
        "send the same bytes again, here or elsewhere, with Idempotency-Key: {} and Valid-Until: \
         {}: they execute at most once",
        hex::encode(idempotency.key),
        idempotency.valid_until_ms
    )
}

/// Adds the key and the validity with which a retry adds no copy, as headers and as members.
pub(crate) fn with_retry_key(error: ApiError, idempotency: Naming) -> ApiError {
    let key = hex::encode(idempotency.key);
    let Ok(key_header) = HeaderValue::from_str(&key) else { return error };
    error
        .header(HeaderName::from_static("idempotency-key"), key_header)
        .header(HeaderName::from_static("valid-until"), idempotency.valid_until_ms.into())
        .member("idempotencyKey", key.into())
        .member("validUntil", idempotency.valid_until_ms.into())
}

/// Returns the 503 for a write that is not final when its wait ends, if its sender reads only the
/// status. `subject` starts the sentence, as in "payload X is".
pub(crate) fn not_final_yet(subject: &str, idempotency: Naming) -> ApiError {
    let detail = format!("{subject} not final yet, and may still execute or expire");
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "undecided", detail)
        .fix(format!("{}; repeat while the status is 202", retry_instructions(idempotency)))
        .retry_after_ms(1_000)
}

/// Returns the 503 for a payload that the server has given up without knowing its outcome.
pub(crate) fn not_kept(id: &Hash, idempotency: Naming) -> ApiError {
    let detail = format!("payload {id} was given up, and no decision is known to have executed it");
    let mut fix = retry_instructions(idempotency);
    // Such a retry would be too late to execute, and can only report on the first attempt.
    let is_nearly_expired = unix_ms() + MIN_AHEAD_MS > idempotency.valid_until_ms;
    if is_nearly_expired {
        fix += "; if the response says that they did not, submit them under a new Idempotency-Key";
    }
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_kept", detail)
        .fix(fix)
        .retry_after_ms(1_000)
}

/// Returns the 400 for a payload whose validity has ended, and which did not execute up to
/// `newest`, the newest record that this server has. A server that is behind knows no more. The
/// *validators* in its text are the nodes that vote.
pub(crate) fn late(id: &Hash, idempotency: Naming, now_ms: u64, newest: u64) -> ApiError {
    let until = idempotency.valid_until_ms;
    let detail = format!(
        "Valid-Until: {until} has passed, and payload {id} did not execute up to record {newest}, \
         the newest here; by the validators' clocks it is {now_ms}"
    );
    ApiError::new(StatusCode::BAD_REQUEST, "bad_header", detail).field("Valid-Until").fix(format!(
        "submit the bytes under a new Idempotency-Key and a Valid-Until 1 to 45 s ahead, unless \
         GET /v1/payloads/{id} returns 200 or 202 at another server; correct your clock if it \
         shows another time"
    ))
}

/// Returns the 503 for a payload whose validity has ended, but which a decision may still execute.
/// A decision has the time at which it was proposed, and the nodes may take long to agree on it.
pub(crate) fn undecided(id: &Hash, idempotency: Naming) -> ApiError {
    let detail = format!(
        "Valid-Until: {} has passed, but a proposal from before may still be decided, and execute \
         payload {id}",
        idempotency.valid_until_ms
    );
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "undecided", detail)
        .field("Valid-Until")
        .fix(retry_instructions(idempotency))
        .retry_after_ms(1_000)
}

/// Returns the 400 for a payload whose validity has ended, and which may have executed in a record
/// that this server has pruned (deleted for its age).
pub(crate) fn maybe_pruned(id: &Hash, idempotency: Naming, first: Sequence) -> ApiError {
    let detail = format!(
        "Valid-Until: {} has passed, and payload {id} may have executed before record \
         {first}; older records are pruned here",
        idempotency.valid_until_ms
    );
    ApiError::new(StatusCode::BAD_REQUEST, "pruned", detail).field("Valid-Until").fix(
        "look the payload up on a server that keeps older records; a new Idempotency-Key submits \
         it again, which stores it twice if the first attempt succeeded",
    )
}

/// Adds the headers of [`position_headers`] to an error.
fn with_position(error: ApiError, position: &Place) -> ApiError {
    match position_headers(position) {
        Ok(headers) => headers.into_iter().fold(error, |error, (name, value)| match name {
            Some(name) => error.header(name, value),
            // `HeaderMap` omits the name only for a repeated header, and these have none.
            None => error,
        }),
        Err(internal_error) => internal_error,
    }
}

/// Returns the 410 for a payload that was ordered after its validity had ended.
pub(crate) fn expired(id: &Hash, position: &Place) -> ApiError {
    let detail = format!(
        "payload {id} was ordered at sequence {}, after its Valid-Until, and will never execute",
        position.sequence
    );
    let error = ApiError::new(StatusCode::GONE, "expired", detail)
        .field("Valid-Until")
        .fix("submit the bytes again under a new Idempotency-Key and a later Valid-Until");
    with_position(error, position)
}

/// Returns the 410 for a payload that executed, but that the admins have hidden since by a signed
/// *erasure order*. Its *receipt*, the proof that it executed, stays available.
pub(crate) fn erased(id: &Hash, position: &Place) -> ApiError {
    let detail = format!(
        "payload {id} executed at sequence {}, and an erasure order hides it",
        position.sequence
    );
    let error = ApiError::new(StatusCode::GONE, "erased", detail)
        .field("id")
        .fix("do not submit it again; its receipt is still served, and GET /v1/erasures lists the orders");
    with_position(error, position)
}

/// Returns the 503 for a submission that was ordered before its validity began.
pub(crate) fn early(id: &Hash, idempotency: Naming) -> ApiError {
    let detail = format!(
        "payload {id} was ordered too early and did not execute: Valid-Until: {} is more than 60 s \
         after the chain's time, so the clock of the node that accepted it is ahead of the others'",
        idempotency.valid_until_ms
    );
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "early", detail)
        .field("Valid-Until")
        .fix(retry_instructions(idempotency))
        .header(OUTCOME, HeaderValue::from_static("early"))
        .retry_after_ms(5_000)
}

/// Returns the 404 for the lookup of a payload that was ordered before its validity began.
pub(crate) fn early_before(id: &Hash, position: &Place) -> ApiError {
    let detail = format!(
        "payload {id} was ordered at sequence {}, too early, and did not execute",
        position.sequence
    );
    let error = ApiError::new(StatusCode::NOT_FOUND, "early", detail)
        .field("id")
        .fix("submit the same bytes again with the same Idempotency-Key and Valid-Until");
    with_position(error, position)
}

/// Returns the headers with a payload's position and outcome, for a response whose body lacks them.
pub(crate) fn position_headers(position: &Place) -> Result<HeaderMap, ApiError> {
    let chain_hash = HeaderValue::from_str(&position.chain_hash.to_string())
        .map_err(|e| ApiError::internal(e.to_string()))?;
    let name = HeaderName::from_static;
    Ok(HeaderMap::from_iter([
        (OUTCOME, HeaderValue::from_static(OutcomeWord::from(position.outcome).as_str())),
        (name("x-creto-sequence"), HeaderValue::from(position.sequence.0)),
        (name("x-creto-index"), HeaderValue::from(position.index)),
        (name("x-creto-chain-hash"), chain_hash),
        (name("x-creto-time-ms"), HeaderValue::from(position.time_ms)),
    ]))
}
