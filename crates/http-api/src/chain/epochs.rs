//! Serves what a client needs to know who may sign for the chain: the genesis, epochs and
//! validators.
//!
//! The *genesis* is the signed file that defines a chain, and its hash is the chain id. It names
//! the first *validators* (voting nodes). An *epoch* is a period with fixed validators, and ends
//! with a certificate in which they name the next ones. These certificates thus lead from the
//! genesis to the current validators, whose signatures are in *receipts*, the offline proofs of
//! stored data. A restore from a backup starts a new chain, with its own genesis.

use crate::{
    backend::{
        context::{Api, LiveApi, SharedState, own_genesis},
        openapi::{Binary, ErrorResponse},
        parameters::{MAX_INTEGER, bad, bad_query, number},
    },
    http::{
        caching::etag_headers,
        error::ApiError,
        spelling::{PAGED, check_spelling},
    },
};
use axum::{
    Extension, Json,
    extract::{Query, rejection::QueryRejection},
    http::{HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use cretoai_client::api::{ValidatorList, ValidatorView};
use cretoai_serve::Caller;
use cretoai_types::{Epoch, Hash, Member, encode};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new()
        .routes(routes!(genesis))
        .routes(routes!(list_epochs))
        .routes(routes!(list_validators))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EpochsQuery {
    /// The first epoch whose end is in the response. The default is 0, the oldest.
    #[param(value_type = Option<u64>)]
    from: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct GenesisQuery {
    /// The id of a chain from which this one was restored. The default is this chain.
    #[param(pattern = "^[0-9a-fA-F]{64}$")]
    chain: Option<String>,
}

/// Returns the 404 error for a request for `what` of a chain that the server does not know.
pub(crate) fn unknown_chain(what: &str, chain: Hash) -> ApiError {
    let detail = format!("this server does not have {what} of chain {chain}");
    ApiError::new(StatusCode::NOT_FOUND, "unknown_chain", detail)
        .field("chain")
        .fix(format!("check the id, or get {what} from the chain's operators"))
}

/// Parses the parameter `chain`.
pub(crate) fn chain_id(text: &str) -> Result<Hash, ApiError> {
    text.parse().map_err(|_| bad("chain", text, "a chain id"))
}

/// Returns a binary response with an `ETag`. The body counts against the caller's memory limit
/// until it is read.
pub(crate) fn octets(
    api: &Api,
    caller: Option<Extension<Caller>>,
    body: Vec<u8>,
) -> Result<Response, ApiError> {
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content_type, etag_headers(&body), api.charged_body(caller, body)?).into_response())
}

/// The genesis file of the chain, with which receipts are verified.
///
/// A client that takes the genesis from a server trusts that server. The chain id is the hash of
/// the genesis, so the client may compare it with the one that the chain's operators name.
#[utoipa::path(
    get,
    path = "/v1/genesis",
    tag = "records",
    params(GenesisQuery),
    responses(
        (status = 200, description = "The signed genesis",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn genesis(
    api: Api,
    query: Result<Query<GenesisQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(bad_query)?;
    // Without `chain`, or with the server's own id, the response is the server's own genesis.
    let genesis = match query.chain.as_deref().map(chain_id).transpose()? {
        Some(chain) if chain != own_genesis(&api)?.chain_id() => {
            let older = api.ledger.older_genesis(chain).await?;
            older.map(|older| older.encode()).ok_or_else(|| unknown_chain("the genesis", chain))?
        }
        _ => api.ledger.genesis()?,
    };
    octets(&api, caller, genesis)
}

/// Lists the epoch-change certificates, in order.
///
/// Each is signed by the epoch's validators, and names the validators of the next epoch. The body
/// is the canonical borsh of a list of `EpochStep`, as in a receipt. The list is empty until the
/// epoch has ended.
#[utoipa::path(
    get,
    path = "/v1/epochs",
    tag = "records",
    params(EpochsQuery),
    responses(
        (status = 200, description = "The certificates, as many as fit into 512 KiB",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_epochs(
    api: Api,
    uri: Uri,
    query: Result<Query<EpochsQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let Query(query) = query.map_err(bad_query)?;
    // Unknown parameters are ignored, but this rejects one that looks like a misspelt known one.
    check_spelling(&uri, PAGED)?;
    let from = query.from.map_or(Ok(0), |text| number("from", &text, 0..=MAX_INTEGER))?;

    let steps = encode(&api.ledger.epochs(Epoch(from)).await?);
    let content_type =
        [(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))];
    Ok((content_type, etag_headers(&steps), api.charged_body(caller, steps)?).into_response())
}

/// Lists the validators of the newest epoch that the server knows.
///
/// `/v1/genesis` and `/v1/epochs` prove them, and have their public keys.
#[utoipa::path(
    get,
    path = "/v1/validators",
    tag = "records",
    responses(
        (status = 200, description = "The epoch and its validators", body = ValidatorList),
        ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_validators(api: LiveApi) -> Result<Json<ValidatorList>, ApiError> {
    // `time_ms` is called only for its error: it fails while the server does not follow the running
    // chain yet, and so may know only the validators of earlier epochs.
    api.live.time_ms()?;

    // The end of the previous epoch names the validators. `epochs` lists the ends from `before` on,
    // so the last is the newest. In the first epoch the list is empty, and the genesis names them.
    let before = Epoch(api.ledger.status().epoch.saturating_sub(1));
    let validators = match api.ledger.epochs(before).await?.pop() {
        Some(end) => end.validators,
        None => own_genesis(&api)?.validators(),
    };

    let view = |member: &Member| ValidatorView {
        id: member.id.0,
        name: member.name.clone(),
        key_fingerprint: member.key.fingerprint().to_string(),
    };
    Ok(Json(ValidatorList {
        epoch: validators.epoch.0,
        validators: validators.members.iter().map(view).collect(),
    }))
}
