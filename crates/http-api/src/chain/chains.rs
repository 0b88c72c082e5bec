//! Serves the epochs of the server's chain and of the chains that it continues, and when they
//! ended.
//!
//! A *chain* is a sequence of *records* (numbered batches of data) that starts at a *genesis* file,
//! whose hash is the chain id. A restore from a backup starts a new chain that continues the old
//! one. An *epoch* is a period with fixed *validators* (voting nodes). It ends with a *step*: a
//! certificate by which they sign the final state and name their successors.
//!
//! A step has the hash of the history up to the epoch's last record, but not that record's time.
//! The route `.../end` serves the record's header, which has the time and leads to that hash. A
//! client keeps steps in a *trust file* to verify proofs offline, and a *timed* one also has these
//! headers.

use crate::{
    backend::{
        context::{Api, SharedState, own_genesis},
        openapi::{Binary, ErrorResponse},
        parameters::{MAX_INTEGER, bad_query, number},
    },
    chain::epochs::{chain_id, octets, unknown_chain},
    http::{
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
    http::{StatusCode, Uri},
    response::Response,
};
use cretoai_serve::Caller;
use cretoai_types::{Epoch, EpochStep, Hash, encode};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_chain_epochs)).routes(routes!(epoch_end))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ChainEpochsQuery {
    /// The first epoch whose end is in the response. The default is 0, the oldest.
    #[param(value_type = Option<u64>)]
    from: Option<String>,
}

/// Returns a page of the steps that end the epochs from `from` on, in this or an earlier chain.
async fn steps_of(api: &Api, chain_id: Hash, from: Epoch) -> Result<Vec<EpochStep>, ApiError> {
    if chain_id == own_genesis(api)?.chain_id() {
        return api.ledger.epochs(from).await;
    }
    let steps = api.ledger.older_epochs(chain_id, from).await?;
    steps.ok_or_else(|| unknown_chain("the epochs", chain_id))
}

/// Lists the epoch-change certificates of this chain, or of one that it continues.
///
/// The body is that of `/v1/epochs`. An earlier chain has the epochs that its restore has kept.
#[utoipa::path(
    get,
    path = "/v1/chains/{chain}/epochs",
    tag = "records",
    params(
        ("chain" = String, Path, pattern = "^[0-9a-fA-F]{64}$", description = "The chain id"),
        ChainEpochsQuery,
    ),
    responses(
        (status = 200, description = "The certificates, as many as fit into 512 KiB",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_chain_epochs(
    api: Api,
    uri: Uri,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<ChainEpochsQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    // A path that axum rejects becomes the empty text, which then fails as an invalid chain id.
    let chain_id = chain_id(&path.map(|Path(text)| text).unwrap_or_default())?;
    let Query(query) = query.map_err(bad_query)?;
    // Unknown parameters are ignored, but this rejects one that looks like a misspelt known one.
    check_spelling(&uri, PAGED)?;
    let from = query.from.map_or(Ok(0), |text| number("from", &text, 0..=MAX_INTEGER))?;

    let steps = steps_of(&api, chain_id, Epoch(from)).await?;
    octets(&api, caller, encode(&steps))
}

/// Returns the header of an epoch's last record, which proves when the epoch ended.
///
/// The body is the canonical borsh of the header, as in a timed trust file. It hashes to the chain
/// hash in the epoch's certificate. Servers keep it when the record is pruned or expires.
#[utoipa::path(
    get,
    path = "/v1/chains/{chain}/epochs/{epoch}/end",
    tag = "records",
    params(
        ("chain" = String, Path, pattern = "^[0-9a-fA-F]{64}$", description = "The chain id"),
        ("epoch" = u64, Path, minimum = 0, description = "An epoch that has ended"),
    ),
    responses(
        (status = 200, description = "The header",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn epoch_end(
    api: Api,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    // As above, a rejected path fails as an invalid chain id.
    let (chain, epoch) = path.map(|Path(texts)| texts).unwrap_or_default();
    let chain_id = chain_id(&chain)?;
    let epoch = Epoch(number("epoch", &epoch, 0..=MAX_INTEGER)?);

    // The page starts at `epoch`, so its first step is the one that ends that epoch.
    let Some(step) = steps_of(&api, chain_id, epoch).await?.into_iter().next() else {
        let detail = format!("this server knows no end of epoch {epoch}");
        let error = ApiError::new(StatusCode::NOT_FOUND, "unknown_epoch", detail);
        return Err(error.field("epoch").fix("name an epoch before the newest one"));
    };

    let sequence = step.certificate.state.sequence;
    let end = step.certificate.state;
    // A server keeps this header when it deletes (prunes) the record. If it lacks it all the same,
    // the *history reader*, which serves old records from the archive, may have it.
    let Some(record) = api.ledger.epoch_end_record(chain_id, end).await? else {
        let detail = format!("this server lacks record {sequence}, which ends epoch {epoch}");
        let error = ApiError::new(StatusCode::GONE, "pruned", detail).field("epoch");
        return Err(error.fix("ask a gateway with a history reader, or use an earlier .timed file"));
    };
    octets(&api, caller, encode(&record))
}
