//! `GET /v1/erasures`: lists the erasure orders.
//!
//! An *erasure order* is a command, signed by the ledger's admins, that hides *entries* (stored
//! events) from all reads or shows them again. It deletes nothing. Orders are themselves stored in
//! the ledger under their own *topic* (label), so each has the *sequence* (number) of the *record*
//! (batch) that holds it. The *masks* are the server's list of the valid orders, with the entries
//! that they hide.

use crate::{
    backend::{
        context::{Api, SharedState},
        grant::TopicGrant,
        openapi::ErrorResponse,
        parameters::{bad_query, readable_topic, sequence},
    },
    http::error::ApiError,
};
use axum::{
    Extension,
    extract::{Query, rejection::QueryRejection},
    response::{IntoResponse, Response},
};
use cretoai_erasure::{OrderList, TOPIC};
use cretoai_serve::Caller;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(list_erasures))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ErasuresQuery {
    /// Only orders from this sequence on.
    #[param(value_type = Option<u64>, minimum = 1)]
    from: Option<String>,
    /// Only orders up to this sequence, which the server must have executed.
    #[param(value_type = Option<u64>, minimum = 1)]
    to: Option<String>,
    /// The layer in `continuity` checks and documents it.
    #[serde(rename = "chain")]
    #[param(ignore)]
    _chain: Option<String>,
}

/// Lists the valid orders that hide or show entries.
///
/// Each of `orders` has `sequence`, `recordedMs`, `timeMs`, `verb`, `reason` and `targets`. A target
/// is a `topic` with `spans` of positions, such as `12-3..14-0`. For each position, the order with
/// the latest `timeMs` wins. The caller must be allowed to read the topic `creto.erasure`.
#[utoipa::path(
    get,
    path = "/v1/erasures",
    tag = "entries",
    params(ErasuresQuery),
    responses(
        (status = 200, description = "The orders, by ascending sequence", body = Object,
            headers(("X-Creto-Warning" = Option<String>,
                description = "Why the list may be incomplete, percent-encoded"),
                ("X-Creto-Warning-Codes" = Option<String>, description = "`stale`"))),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<410>, ErrorResponse<500>, ErrorResponse<503>,
    )
)]
async fn list_erasures(
    api: Api,
    query: Result<Query<ErasuresQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    access: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    // The parameter `chain` names the history to which `from` belongs, and a middleware has checked
    // it. `ErasuresQuery` lists it only so that `deny_unknown_fields` accepts it.
    let Query(ErasuresQuery { from, to, .. }) = query.map_err(bad_query)?;
    // This fails with 403 unless the caller may read the topic of the orders.
    readable_topic(Some(TOPIC), access.as_deref())?;
    let from = sequence("from", from.as_deref())?;
    let to = sequence("to", to.as_deref())?;

    // The whole range must be here: neither deleted by retention, nor ahead of this server. If the
    // server is behind the cluster, `absence` turns the 404 for a record that it lacks into a 503.
    // A caller that accepts an outdated (*stale*) response gets a warning in `notices`.
    let absence = api.absence()?;
    let notices = api.stale_notices();
    let first = api.ledger.first()?;
    let newest = *api.ledger.newest()?.borrow();
    if from.is_some_and(|from| from < first) {
        return Err(api.ledger.pruned_error("from", first));
    }
    if let Some(to) = to.filter(|to| Some(*to) > newest) {
        return Err(absence(ApiError::unknown_record(to).field("to")));
    }

    // The masks are complete from the given record on, but may have orders outside the range.
    let masks = api.ledger.masks(from.unwrap_or(first)).await?;
    let range = from.map_or(0, |from| from.0)..=to.map_or(u64::MAX, |to| to.0);
    let orders = masks.orders().iter().filter(|order| range.contains(&order.sequence));
    // `archived` tells how far backups reach, which only a node's control port reports.
    let list = OrderList { orders: orders.cloned().collect(), archived: None };
    Ok((notices.headers(), api.json(caller, &list)?).into_response())
}
