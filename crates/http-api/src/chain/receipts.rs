//! `GET /v1/receipts/{id}`: returns a *receipt*, the offline proof of what became of a payload.
//!
//! A *payload* is the bytes that a client submitted. Its *outcome*, such as executed or expired, is
//! *final* if it can no longer change. A receipt is signed by the *validators* (voting nodes) of
//! one *epoch*, a period in which they stay the same. The long form includes the *epoch chain*: the
//! certificates that lead to those validators from the *genesis*, the file that defines the chain.
//! The short form omits it. A backend returns either form, and it is converted here.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::{ResolvedTopic, TopicGrant, allowed_by_id},
        openapi::{Binary, ErrorResponse},
        parameters::{bad, bad_path, bad_query, payload_id},
    },
    http::{
        caching::{IMMUTABLE, etag_headers},
        error::ApiError,
    },
};
use axum::{
    Extension,
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use cretoai_serve::Caller;
use cretoai_types::{Epoch, MAX_RECEIPT, Receipt, Topic, encode};
use serde::Deserialize;
use std::sync::{Arc, atomic::Ordering};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(receipt))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReceiptQuery {
    /// `short` leaves out the epoch chain. The default is `long`.
    #[param(pattern = "^(long|short)$")]
    form: Option<String>,
}

/// Whether a receipt has its epoch chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Long,
    Short,
}

impl Form {
    /// Parses the parameter `form`. The default is the long form.
    pub(crate) fn parse(text: Option<&str>) -> Result<Self, ApiError> {
        match text {
            None | Some("long") => Ok(Self::Long),
            Some("short") => Ok(Self::Short),
            Some(other) => Err(bad("form", other, "long or short")),
        }
    }

    /// Converts a receipt to this form.
    ///
    /// A restore from a backup starts a new chain, with another id. A receipt from before a restore
    /// belongs to the older chain, and stays long, because `/v1/epochs` does not serve its epochs.
    pub(crate) async fn apply(self, api: &Api, mut receipt: Receipt) -> Result<Receipt, ApiError> {
        if self == Self::Long {
            return if receipt.is_short() { add_epochs(api, receipt).await } else { Ok(receipt) };
        }

        let is_own = |id: String| id == receipt.chain_id.to_string();
        if !receipt.epochs.is_empty() && api.ledger.status().chain_id.is_none_or(is_own) {
            receipt.epochs = Vec::new();
        }
        Ok(receipt)
    }
}

/// Adds the epoch chain to a short receipt, or fails if the result exceeds `MAX_RECEIPT`.
///
/// The server remembers in `oversized_epoch` the first epoch for which the epoch chain alone is too
/// large. Later requests for that or any newer epoch then fail without reading it again.
async fn add_epochs(api: &Api, mut receipt: Receipt) -> Result<Receipt, ApiError> {
    let epoch = receipt.epoch();
    if epoch.0 >= api.oversized_epoch.load(Ordering::Relaxed) {
        return Err(too_large(epoch));
    }

    let short_size = receipt.encode().len();
    let mut added = 0;
    // A receipt of epoch N needs N *steps*, the certificates that end the epochs 0 to N - 1. The
    // backend returns them in pages, and the `zip` drops those from N on.
    while (receipt.epochs.len() as u64) < epoch.0 {
        let from = receipt.epochs.len() as u64;
        let page = api.ledger.epochs(Epoch(from)).await?;
        if page.is_empty() {
            return Err(ApiError::not_ready(&format!("the end of epoch {from} is not here yet")));
        }
        for (step, _) in page.into_iter().zip(from..epoch.0) {
            added += encode(&step).len();
            if added > MAX_RECEIPT {
                api.oversized_epoch.fetch_min(step.validators.epoch.0, Ordering::Relaxed);
                return Err(too_large(epoch));
            }
            receipt.epochs.push(step);
        }
    }

    if short_size + added > MAX_RECEIPT { Err(too_large(epoch)) } else { Ok(receipt) }
}

fn too_large(epoch: Epoch) -> ApiError {
    let limit = MAX_RECEIPT >> 20;
    let detail =
        format!("with its {epoch} epochs, the long form of this receipt exceeds {limit} MiB");
    ApiError::new(StatusCode::BAD_REQUEST, "receipt_too_large", detail).field("form").fix(
        "request the short form with ?form=short (cretoai: --short), and verify it with the trust \
         file that `cretoai epochs` saves",
    )
}

/// Returns the proof of a payload's outcome, as a file for `cretoai verify`.
///
/// The long form verifies with the genesis alone, and grows with each epoch. Beyond 64 MiB the
/// response is 400 `receipt_too_large`. The short form has a constant size, and also needs the
/// epochs of `/v1/epochs`. A receipt from before a restore is always long.
#[utoipa::path(
    get,
    path = "/v1/receipts/{id}",
    tag = "payloads",
    params(
        ("id" = String, Path, pattern = "^[0-9a-fA-F]{64}$",
            description = "The payload's id, from the response to its submission"),
        ReceiptQuery,
    ),
    responses(
        (status = 200, description = "The receipt",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("Content-Disposition" = String), ("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn receipt(
    api: Api,
    id: Result<Path<String>, PathRejection>,
    query: Result<Query<ReceiptQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
    resolved: Option<Extension<ResolvedTopic>>,
) -> Result<Response, ApiError> {
    let Path(id) = id.map_err(bad_path)?;
    let hash = payload_id(&id)?;
    let form = Form::parse(query.map_err(bad_query)?.form.as_deref())?;

    let receipt = api.ledger.receipt(hash).await?;
    // `topics` are the labels of the payloads that the caller may read, and `leaf` is the receipt's
    // description of its payload. The check also stores the topic in `resolved`, for a gateway's
    // log of requests. `hidden_payload` is the error for an unknown id, so the caller does not
    // learn that the payload exists.
    if !allowed_by_id(
        topics.as_deref(),
        resolved.as_deref(),
        receipt.leaf.topic.as_ref().map(Topic::as_str),
    ) {
        return Err(api.ledger.hidden_payload(hash).await);
    }

    let is_final = receipt.leaf.outcome.is_final();
    let receipt = form.apply(&api, *receipt).await?.encode();

    let disposition = HeaderValue::from_str(&format!("attachment; filename=\"{hash}.receipt\""));
    let mut headers = etag_headers(&receipt);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    let disposition = disposition.map_err(|error| ApiError::internal(error.to_string()))?;
    headers.insert(header::CONTENT_DISPOSITION, disposition);
    if is_final {
        // Receipts of one payload may differ in their proofs, but each stays valid for ever.
        headers.insert(header::CACHE_CONTROL, IMMUTABLE);
    }
    Ok((headers, api.charged_body(caller, receipt)?).into_response())
}
