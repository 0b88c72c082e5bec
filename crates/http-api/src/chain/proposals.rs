//! `GET /v1/records/{sequence}/proposal`: returns what the nodes voted on for one record.
//!
//! A *record* is one of the ledger's batches of *payloads* (clients' bytes), numbered by
//! *sequence*. Its *proposal* names the batch's content, its time and the hash of the history
//! before it. A *receipt*, the signed proof of a payload, has only the proposal's digest, so the
//! proposal is needed to prove the time.

use crate::{
    backend::{
        context::{Api, SharedState},
        openapi::{Binary, ErrorResponse},
    },
    chain::records::{check_retained, path_sequence},
    http::{caching::etag_headers, error::ApiError},
};
use axum::{
    extract::{Path, rejection::PathRejection},
    http::header,
    response::{IntoResponse, Response},
};
use cretoai_types::encode;
use std::sync::Arc;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(proposal))
}

/// Returns the proposal of a record, encoded as in a proof file.
///
/// It hashes to the digest in the receipts of the record's payloads, and so proves their time.
#[utoipa::path(
    get,
    path = "/v1/records/{sequence}/proposal",
    tag = "records",
    params(
        ("sequence" = String, Path, pattern = "^[1-9][0-9]{0,17}$", example = "1",
            description = "The sequence of the decision, from 1"),
    ),
    responses(
        (status = 200, description = "The proposal",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn proposal(
    api: Api,
    text: Result<Path<String>, PathRejection>,
) -> Result<Response, ApiError> {
    let sequence = path_sequence(text)?;
    // This fails if the record is so old that retention has deleted it here.
    check_retained(&api, sequence)?;

    // A server that is behind the cluster cannot know that something does not exist. `absence` is a
    // function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
    let absence = api.absence()?;
    let newest = *api.ledger.newest()?.borrow();
    let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
    let found = if sequence <= newest { api.ledger.proposal(sequence).await? } else { None };
    let Some(proposal) = found else {
        // Retention may have deleted the record during the read.
        check_retained(&api, sequence)?;
        return Err(absence(ApiError::unknown_record(sequence).field("sequence")));
    };

    let bytes = encode(&proposal);
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content_type, etag_headers(&bytes), bytes).into_response())
}
