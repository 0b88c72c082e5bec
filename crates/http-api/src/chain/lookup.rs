//! Looking a payload up.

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

/// The paths with their documents.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(look_up))
}

/// The topic of a payload whose bytes are not at hand, from the record that ordered it.
pub(crate) async fn recorded_topic(
    api: &Api,
    id: &Hash,
    place: &Place,
) -> Result<Option<String>, ApiError> {
    let page = api.ledger.records(place.sequence, 1, None).await?;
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
    // A gateway names the validity of a retry, which tells the records that can hold the payload.
    let valid_until = headers.get(HistoryRange::VALID_UNTIL);
    let valid_until_ms = valid_until.and_then(|time| time.to_str().ok()?.parse().ok());
    let (place, payload) = match api.ledger.lookup(hash, valid_until_ms).await?.required()? {
        Lookup::Pending => {
            return Ok((StatusCode::ACCEPTED, Json(PayloadStatus::pending(&hash))).into_response());
        }
        Lookup::Final { place, payload } => (place, Some(payload)),
        Lookup::Void(place) => (place, None),
    };
    let topic = match &payload {
        Some(payload) => payload.topic.as_ref().map(|topic| topic.as_str().to_owned()),
        None if topics.is_some() || place.outcome == Outcome::Executed => {
            recorded_topic(&api, &hash, &place).await?
        }
        None => None,
    };
    if !allowed_by_id(topics.as_deref(), resolved.as_deref(), topic.as_deref()) {
        return Err(api.ledger.hidden_payload(hash).await);
    }
    match place.outcome {
        Outcome::Executed | Outcome::Duplicate { .. } => {}
        Outcome::Crowded => {
            let word = OutcomeWord::from(place.outcome).as_str();
            let status = PayloadStatus::ordered(&hash, &place);
            let status = match payload {
                Some(payload) => status.named(payload.key, payload.valid_until_ms),
                None => status,
            };
            let outcome = [(OUTCOME, HeaderValue::from_static(word))];
            return Ok((StatusCode::ACCEPTED, outcome, Json(status)).into_response());
        }
        Outcome::Expired => return Err(expired(&hash, &place)),
        Outcome::Early => return Err(early_before(&hash, &place)),
    }
    let payload = payload.ok_or_else(|| erased(&hash, &place))?;
    let json = wants_json(&headers);
    let tag = if json { format!("\"{hash}-json\"") } else { format!("\"{hash}\"") };
    let text = |text: &str| {
        HeaderValue::from_str(text).map_err(|e| ApiError::internal(format!("a header: {e}")))
    };
    let mut head = HeaderMap::new();
    head.insert(header::ETAG, text(&tag)?);
    head.insert(header::CACHE_CONTROL, REVALIDATE);
    head.insert(header::VARY, HeaderValue::from_static("Accept"));
    head.extend(position_headers(&place)?);
    let (kind, data) = if json {
        let json = serde_json::to_vec(&PayloadStatus::ordered(&hash, &place).with(&payload));
        ("application/json", json.map_err(|e| ApiError::internal(format!("the payload: {e}")))?)
    } else {
        ("application/octet-stream", payload.data)
    };
    head.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok((head, api.charged_body(caller, data)?).into_response())
}
