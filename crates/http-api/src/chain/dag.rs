//! Serves the DAG of ordered vertices. A client walks it from the tips, along parents and links.
//!
//! A *vertex* is a block of *payloads* (clients' bytes) from one *validator* (voting node). Each
//! validator's vertices form its *lane*, in which they are numbered by *height*; a *tip* is the
//! newest of a lane. A *record* is one numbered decision of the validators: its *cut* has one tip
//! per lane, and *orders* all vertices up to them. The validators are fixed during an *epoch*, and
//! the *genesis* file names the first ones.
//!
//! A vertex has two kinds of edge: to its *parent*, the previous vertex of its lane, and *links* to
//! vertices of other lanes.

use crate::{
    backend::{
        context::{Api, SharedState, own_genesis},
        grant::{TopicGrant, allowed},
        openapi::ErrorResponse,
        parameters::{bad_path, vertex},
    },
    chain::records::{is_kept, json_with_etag},
    http::error::ApiError,
};
use axum::{
    Extension, Json,
    extract::{Path, rejection::PathRejection},
    http::StatusCode,
    response::Response,
};
use cretoai_client::api::{VertexLink, VertexView};
use cretoai_serve::Caller;
use cretoai_types::Epoch;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_tips)).routes(routes!(one_vertex))
}

/// The tips of the DAG after one record.
#[derive(Serialize, ToSchema)]
struct TipList {
    /// The newest record that the server has.
    sequence: u64,
    /// The newest ordered vertex of each validator of that record's epoch that has one.
    tips: Vec<VertexLink>,
}

/// Lists the newest ordered vertex of each lane.
#[utoipa::path(
    get,
    path = "/v1/tips",
    tag = "records",
    responses(
        (status = 200, description = "The tips, in order of their authors", body = TipList),
        ErrorResponse<404>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_tips(api: Api) -> Result<Json<TipList>, ApiError> {
    let newest = *api.ledger.newest()?.borrow();
    let newest = newest.ok_or_else(|| ApiError::not_ready("this server is stopping"))?;
    let genesis = own_genesis(&api)?;
    // `opening` is the sequence before this chain's first record. Until that record, all lanes are
    // empty, also in a chain that was restored from another.
    if newest <= genesis.opening() {
        return Ok(Json(TipList { sequence: newest.0, tips: Vec::new() }));
    }

    let missing = || ApiError::not_ready("this server cannot read its newest record yet");
    // The cut is in the record's *proposal*, which the validators voted on. The record itself is
    // read only for its epoch.
    let cut = api.ledger.proposal(newest).await?.ok_or_else(missing)?.cut;
    let record = api.ledger.records(newest, 1, None).await?.records.pop().ok_or_else(missing)?;

    // The cut has one tip for each validator of the record's epoch, in their order, but does not
    // name them. That epoch may have ended with the record, so the current validators may be
    // others. The genesis names those of epoch 0, and the end of each epoch names those of the
    // next.
    let validators = match record.epoch.checked_sub(1) {
        None => genesis.validators(),
        Some(previous) => {
            let ends = api.ledger.epochs(Epoch(previous)).await?;
            ends.into_iter().next().ok_or_else(missing)?.validators
        }
    };

    // `VertexLink::to` gives `None` for a lane that has no vertex yet.
    let tips = validators.ids().zip(cut).filter_map(|(author, tip)| VertexLink::to(author, tip));
    Ok(Json(TipList { sequence: newest.0, tips: tips.collect() }))
}

/// Returns the vertex at a height of a validator's lane, once a record ordered it.
#[utoipa::path(
    get,
    path = "/v1/vertices/{author}/{height}",
    tag = "records",
    params(
        ("author" = String, Path, pattern = "^[0-9]{1,9}$", example = "0",
            description = "The id of the validator that sealed it"),
        ("height" = String, Path, pattern = "^[1-9][0-9]{0,17}$", example = "1",
            description = "Its height in the lane of this validator, from 1"),
    ),
    responses(
        (status = 200, description = "The vertex, with the outcomes of its payloads",
            body = VertexView, headers(("ETag" = String))),
        (status = 304, description = "Not modified"),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn one_vertex(
    api: Api,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Option<Extension<Caller>>,
    topics: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    let Path((author, height)) = path.map_err(bad_path)?;
    let (lane, height) = vertex(&format!("{author}/{height}"))?;

    // A server that is behind the cluster cannot know that something does not exist. `absence` is a
    // function that turns such a 404 into a 503 there, and leaves it unchanged elsewhere.
    let absence = api.absence()?;
    // `ordered` is the number of the record that ordered the vertex, or the one after the newest if
    // none has yet. `is_kept` fails if retention has deleted that record.
    let ordered = api.ledger.ordered(lane, height).await?;
    is_kept(&api, "height", Some(ordered))?;
    let newest = *api.ledger.newest()?.borrow();
    let found = match newest {
        Some(newest) if ordered <= newest => api.ledger.vertex(lane, height).await?,
        _ => None,
    };
    let Some(mut found) = found else {
        // Retention may have deleted its record during the read.
        is_kept(&api, "height", Some(ordered))?;
        let detail = format!("no record has ordered a vertex {lane}/{height}");
        return Err(absence(
            ApiError::new(StatusCode::NOT_FOUND, "unknown_vertex", detail)
                .field("height")
                .fix("GET /v1/records shows in `lanes` how far each lane is ordered"),
        ));
    };

    // The caller sees only the payloads of the topics that it may read.
    found.payloads.retain(|payload| allowed(topics.as_deref(), payload.topic.as_deref()));
    json_with_etag(&api, caller, &found)
}
