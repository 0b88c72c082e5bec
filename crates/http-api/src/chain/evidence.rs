//! Serves the evidence of misbehaviour that the ledger has recorded against its validators.
//!
//! A *validator* is a node that votes on the ledger's content (the *chain*). A piece of *evidence*
//! is a pair of conflicting messages that one validator signed. The pieces are numbered from 0, in
//! the order in which the chain counted them.
//!
//! The evidence is part of the running chain's state, so the handlers take a `LiveApi`. That
//! extractor responds with 404 on a server that only reads the archive.

use crate::{
    backend::{
        context::{LiveApi, SharedState},
        openapi::ErrorResponse,
        parameters::{MAX_INTEGER, bad_path, bad_query, number},
    },
    http::{
        caching::REVALIDATE,
        error::ApiError,
        spelling::{PAGED, check_spelling},
    },
};
use axum::{
    Extension,
    extract::{
        Path, Query,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::{EvidenceItem, EvidenceList};
use cretoai_serve::Caller;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The most pieces of evidence in one response. Each has about 13 KiB.
const PAGE: usize = 64;

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_evidence)).routes(routes!(one_evidence))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EvidenceQuery {
    /// The number of the first piece of evidence in the page. The default is 0, the oldest.
    #[param(value_type = Option<u64>)]
    from: Option<String>,
}

/// Lists the evidence that the chain counted against its validators, oldest first.
#[utoipa::path(
    get,
    path = "/v1/evidence",
    tag = "evidence",
    params(EvidenceQuery),
    responses(
        (status = 200, description = "At most 64 pieces, and the next number", body = EvidenceList,
            headers(("X-Creto-Warning" = Option<String>,
                description = "Why the list may be incomplete, percent-encoded"),
                ("X-Creto-Warning-Codes" = Option<String>, description = "`stale`"))),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_evidence(
    api: LiveApi,
    uri: Uri,
    query: Result<Query<EvidenceQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(bad_query)?;
    // Unknown parameters are ignored, but this rejects one that looks like a misspelt known one.
    check_spelling(&uri, PAGED)?;
    let first = query.from.map_or(Ok(0), |text| number("from", &text, 0..=MAX_INTEGER))?;
    let first = usize::try_from(first).unwrap_or(usize::MAX);

    // If the server is behind the cluster and the caller has accepted that (`stale=true`), a header
    // warns that newer evidence may be missing.
    let notices = api.stale_notices();
    let list = api.live.evidence(first, PAGE).await?;
    Ok((notices.headers(), api.json(caller, &list)?).into_response())
}

/// Returns one piece of evidence, as a file for `cretoai-node verify evidence`.
#[utoipa::path(
    get,
    path = "/v1/evidence/{number}",
    tag = "evidence",
    params(("number" = u64, Path, description = "The number of the evidence, from 0")),
    responses(
        (status = 200, description = "The evidence, which verifies without anything else",
            body = EvidenceItem, headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn one_evidence(
    api: LiveApi,
    text: Result<Path<String>, PathRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let Path(text) = text.map_err(bad_path)?;
    let hint = "GET /v1/evidence lists them, starting at 0";
    let number = number("number", &text, 0..=MAX_INTEGER).map_err(|error| error.fix(hint))?;
    let first = usize::try_from(number).unwrap_or(usize::MAX);

    // A server that is behind the cluster cannot know that something does not exist. `absence` is a
    // function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
    let absence = api.absence()?;
    let list = api.live.evidence(first, 1).await?;
    let total = list.total;
    let Some(item) = list.items.into_iter().next() else {
        let detail = format!("there is no evidence {number}; the chain counted {total} in all");
        return Err(absence(
            ApiError::new(StatusCode::NOT_FOUND, "unknown_evidence", detail)
                .field("number")
                .fix(hint),
        ));
    };

    // A piece never changes within its chain. The tag includes the chain's id, because the same
    // address may later serve another chain, for example after a restore from a backup.
    let etag = format!("\"{}-{number}\"", item.chain_id);
    let mut headers = HeaderMap::new();
    let value =
        HeaderValue::from_str(&etag).map_err(|error| ApiError::internal(error.to_string()))?;
    headers.insert(header::ETAG, value);
    headers.insert(header::CACHE_CONTROL, REVALIDATE);
    Ok((headers, api.json(caller, &item)?).into_response())
}
