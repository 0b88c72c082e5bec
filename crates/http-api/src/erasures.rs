//! The list of erasure orders, and the warning of a search whose period has hidden entries.

use crate::{
    ApiError, TopicGrant,
    openapi::Refusal,
    parameters::{bad_query, readable_topic, sequence},
    request::{Api, Shared},
};
use axum::{
    Extension,
    extract::{Query, rejection::QueryRejection},
    response::{IntoResponse, Response},
};
use cretoai_erasure::{OrderList, TOPIC};
use cretoai_search::{Notice, Search};
use cretoai_serve::Caller;
use cretoai_types::{Sequence, Topic};
use serde::Deserialize;
use std::{ops::Range, sync::Arc};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

const HIDDEN_WARNING: &str = "the period holds hidden entries, which no search returns or counts";
const UNKNOWN_WARNING: &str =
    "the erasure orders cannot be read, so the period may hold hidden entries";

pub(crate) fn documented() -> OpenApiRouter<Arc<Shared>> {
    OpenApiRouter::new().routes(routes!(list_erasures))
}

impl Api {
    /// Whether some records have a hidden payload of a topic.
    pub(crate) async fn has_hidden(
        &self,
        topic: &Topic,
        records: Range<Sequence>,
    ) -> Result<bool, ApiError> {
        let masks = self.ledger.masks(records.start).await?;
        let last = records.end.0.saturating_sub(1);
        if masks.topics(records.start.0..=last).all(|hidden| hidden != topic.as_str()) {
            return Ok(false);
        }
        // A span begins and ends with a payload, but the records may lie between two.
        let page = self.ledger.records(records.start, 1, Some(topic.clone())).await?;
        Ok(page.records.first().map_or(page.next, |record| record.sequence) <= last)
    }

    /// Whether an order hides an entry of a topic, or the orders cannot be read.
    pub(crate) async fn may_have_hidden(&self, topic: &Topic) -> bool {
        !matches!(self.ledger.has_hidden_entries(topic).await, Ok(false))
    }

    /// Warns if the topics and records of a search have hidden entries. It must not depend on any
    /// other filter, or it would confirm a guess.
    pub(crate) async fn hidden_warning(&self, search: &Search) -> Option<Notice> {
        if search.is_empty() {
            return None;
        }
        let Ok(masks) = self.ledger.masks(Sequence(search.from)).await else {
            return Some(Notice::new("orders_unreadable", UNKNOWN_WARNING));
        };
        let has_hidden = masks.topics(search.from..=search.to).any(|it| search.may_match_topic(it));
        has_hidden.then(|| Notice::new("hidden_entries", HIDDEN_WARNING))
    }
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
        Refusal<400>, Refusal<404>, Refusal<410>, Refusal<500>, Refusal<503>,
    )
)]
async fn list_erasures(
    api: Api,
    query: Result<Query<ErasuresQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
    rights: Option<Extension<TopicGrant>>,
) -> Result<Response, ApiError> {
    let Query(ErasuresQuery { from, to, .. }) = query.map_err(bad_query)?;
    readable_topic(Some(TOPIC), rights.as_deref())?;
    let (from, to) = (sequence("from", from.as_deref())?, sequence("to", to.as_deref())?);
    let absence = api.absence()?;
    let notices = api.stale_notices();
    let (first, newest) = (api.ledger.first()?, *api.ledger.newest()?.borrow());
    if from.is_some_and(|from| from < first) {
        return Err(api.ledger.pruned_error("from", first));
    }
    if let Some(to) = to.filter(|to| Some(*to) > newest) {
        return Err(absence(ApiError::unknown_record(to).field("to")));
    }
    let masks = api.ledger.masks(from.unwrap_or(first)).await?;
    let wanted = from.map_or(0, |from| from.0)..=to.map_or(u64::MAX, |to| to.0);
    let orders = masks.orders().iter().filter(|order| wanted.contains(&order.sequence));
    let list = OrderList { orders: orders.cloned().collect(), archived: None };
    Ok((notices.headers(), api.json(caller, &list)?).into_response())
}
