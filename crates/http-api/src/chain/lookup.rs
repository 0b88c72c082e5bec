//! `GET /v1/payloads/{id}`: returns a payload, or says what became of it.
//!
//! A *payload* is the bytes that a client submitted, with an expiry time and an optional *topic* (a
//! label, on which read permissions depend). It is pending until a *record*, one of the ledger's
//! numbered batches, *orders* it and gives it an *outcome*:
//!
//! - executed or duplicate: it is stored, by this record or an earlier one;
//! - expired: it was ordered after its expiry time;
//! - early or crowded: its expiry is too far ahead, or the submitting node has used up its quota.
//!   It may be ordered again.
//!
//! An executed payload is *erased* if the admins have hidden its bytes. A caller that may not read
//! the topic gets the same error as for an unknown id.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::{ResolvedTopic, TopicGrant, allowed_by_id},
        openapi::{Binary, ErrorResponse},
        outcomes::{OUTCOME, early_before, erased, expired, position_headers},
        parameters::{bad_path, payload_id},
        traits::Lookup,
    },
    http::{
        caching::{REVALIDATE, wants_json},
        error::ApiError,
        history::HistoryRange,
    },
};
use axum::{
    Extension, Json,
    extract::{Path, rejection::PathRejection},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::{OutcomeWord, PayloadStatus, Place};
use cretoai_serve::Caller;
use cretoai_types::{Hash, Outcome};
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(look_up))
}

/// Returns the topic of a payload whose bytes are unavailable, from the record that ordered it.
pub(crate) async fn recorded_topic(
    api: &Api,
    id: &Hash,
    position: &Place,
) -> Result<Option<String>, ApiError> {
    let page = api.ledger.records(position.sequence, 1, None).await?;
    let missing = || ApiError::not_ready("the payload's record is not here yet");
    let record = page.records.into_iter().next().ok_or_else(missing)?;

    let id = id.to_string();
    let payload = record.payloads.into_iter().find(|payload| payload.id == id);
    Ok(payload.and_then(|payload| payload.topic))
}

/// Looks a payload up by its id.
///
/// The response for an executed payload is the bytes, with their position in headers, or JSON for a
/// client that prefers it. A hidden payload gets 410 `erased`, with the same headers.
#[utoipa::path(
    get,
    path = "/v1/payloads/{id}",
    tag = "payloads",
    params(
        ("id" = String, Path, pattern = "^[0-9a-fA-F]{64}$",
            description = "The payload's id, from the response to its submission"),
        ("If-None-Match" = Option<String>, Header,
            description = "The ETag of the response that the client already has"),
    ),
    responses(
        (status = 200, description = "The payload executed", content(
            (inline(Binary) = "application/octet-stream"),
            (PayloadStatus = "application/json"),
        ), headers(
            ("X-Creto-Outcome" = String), ("X-Creto-Sequence" = u64), ("X-Creto-Index" = u64),
            ("X-Creto-Chain-Hash" = String), ("X-Creto-Time-Ms" = u64), ("ETag" = String),
        )),
        (status = 202, description = "The payload may still execute", body = PayloadStatus),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn look_up(
    api: Api,
    id: Result<Path<String>, PathRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
    resolved: Option<Extension<ResolvedTopic>>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let Path(id) = id.map_err(bad_path)?;
    let hash = payload_id(&id)?;

    // When a client retries a submission, a *gateway* (the proxy in front of the nodes) looks the
    // payload up, and sends its expiry time. That narrows the records that can hold the payload. It
    // is only a hint, so a malformed value is ignored.
    let valid_until = headers.get(HistoryRange::VALID_UNTIL);
    let valid_until_ms = valid_until.and_then(|time| time.to_str().ok()?.parse().ok());
    let (position, payload) = match api.ledger.lookup(hash, valid_until_ms).await?.required()? {
        Lookup::Pending => {
            return Ok((StatusCode::ACCEPTED, Json(PayloadStatus::pending(&hash))).into_response());
        }
        // `position` is the payload's place in its record, with its outcome.
        Lookup::Final { place: position, payload } => (position, Some(payload)),
        // The payload has an outcome, but its bytes are unavailable.
        Lookup::Void(position) => (position, None),
    };

    // Without the bytes, the topic costs a read of the record. It is needed for a caller with
    // restricted topics, and before an erased payload is reported.
    let topic = match &payload {
        Some(payload) => payload.topic.as_ref().map(|topic| topic.as_str().to_owned()),
        None if topics.is_some() || position.outcome == Outcome::Executed => {
            recorded_topic(&api, &hash, &position).await?
        }
        None => None,
    };
    // `topics` are those that the caller may read. The check also stores the payload's topic in
    // `resolved`, for a gateway's log of requests.
    if !allowed_by_id(topics.as_deref(), resolved.as_deref(), topic.as_deref()) {
        // Despite its name, this is the error for an unknown id, and has nothing to do with
        // erasure.
        return Err(api.ledger.hidden_payload(hash).await);
    }

    // Only a stored payload gets past this. A crowded one gets 202, because it may still execute,
    // an expired one 410, and an early one 404.
    match position.outcome {
        Outcome::Executed | Outcome::Duplicate { .. } => {}
        Outcome::Crowded => {
            let word = OutcomeWord::from(position.outcome).as_str();
            let status = PayloadStatus::ordered(&hash, &position);
            // `named` adds the payload's idempotency key and expiry time, with which the client can
            // submit the same payload again.
            let status = match payload {
                Some(payload) => status.named(payload.key, payload.valid_until_ms),
                None => status,
            };
            let outcome = [(OUTCOME, HeaderValue::from_static(word))];
            return Ok((StatusCode::ACCEPTED, outcome, Json(status)).into_response());
        }
        Outcome::Expired => return Err(expired(&hash, &position)),
        Outcome::Early => return Err(early_before(&hash, &position)),
    }

    // A stored payload without bytes has been erased.
    let payload = payload.ok_or_else(|| erased(&hash, &position))?;
    let json = wants_json(&headers);
    let etag = if json { format!("\"{hash}-json\"") } else { format!("\"{hash}\"") };
    let header_value = |text: &str| {
        HeaderValue::from_str(text)
            .map_err(|error| ApiError::internal(format!("a header: {error}")))
    };
    // The bytes never change, but they may be erased later, so a client has to revalidate them.
    let mut response_headers = HeaderMap::new();
    response_headers.insert(header::ETAG, header_value(&etag)?);
    response_headers.insert(header::CACHE_CONTROL, REVALIDATE);
    response_headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    response_headers.extend(position_headers(&position)?);

    let (content_type, data) = if json {
        let json = serde_json::to_vec(&PayloadStatus::ordered(&hash, &position).with(&payload));
        (
            "application/json",
            json.map_err(|error| ApiError::internal(format!("the payload: {error}")))?,
        )
    } else {
        ("application/octet-stream", payload.data)
    };
    response_headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok((response_headers, api.charged_body(caller, data)?).into_response())
}
