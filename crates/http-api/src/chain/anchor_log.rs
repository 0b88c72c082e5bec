//! `GET /v1/anchors`: relays the log of witnessed anchors from the archiver.
//!
//! An *anchor* is the hash of the ledger's history at some time. A *witness* is an outside server
//! that cosigns the log of anchors, so that the history cannot be rewritten unnoticed. The
//! *archiver*, the process that copies the ledger to an object store, keeps that log. The anchors
//! carry their own proofs, so nothing is checked here.
//!
//! Only a *gateway* (the proxy in front of the ledger's nodes) that was given the archiver's
//! address can relay the log. Any other server responds with 404.

use crate::{
    backend::{
        context::{LiveApi, SharedState},
        openapi::{Binary, ErrorResponse},
        parameters::{bad_query, number, period_or_instant},
    },
    http::error::ApiError,
};
use axum::{
    Extension,
    extract::{Query, rejection::QueryRejection},
    http::{StatusCode, header},
    response::{AppendHeaders, IntoResponse, Response},
};
use cretoai_control::clock::unix_ms;
use cretoai_serve::Caller;
use cretoai_verify::extract::Cursor;
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use utoipa::IntoParams;
use utoipa_axum::{router::OpenApiRouter, routes};

/// The timeout of a request to the archiver.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the routes of this module with their OpenAPI descriptions.
pub(crate) fn router() -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new().routes(routes!(witnessed_anchors))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct RangeQuery {
    /// The start of the period: Unix milliseconds or RFC 3339.
    #[param(value_type = Option<u64>, minimum = 0)]
    since: Option<String>,
    /// Its end.
    #[param(value_type = Option<u64>, minimum = 0)]
    until: Option<String>,
    /// `X-Creto-Cursor` of the previous page.
    #[param(value_type = Option<u32>, minimum = 0)]
    cursor: Option<String>,
}

/// Validates the query, and returns the path to request from the archiver. Unlike in a search,
/// `since` may equal `until`, which requests the anchors around that instant. Without `since`, the
/// period starts at 0.
fn archiver_path(query: &RangeQuery) -> Result<String, ApiError> {
    let ends = [("since", query.since.as_deref()), ("until", query.until.as_deref())];
    let [since, until] = period_or_instant(ends, unix_ms())?;

    let mut path = format!("/v1/anchors?since={}", since.unwrap_or(0));
    path.extend(until.map(|until| format!("&until={until}")));
    if let Some(cursor) = &query.cursor {
        path += &format!("&cursor={}", number("cursor", cursor, 0..=u32::MAX.into())?);
    }
    Ok(path)
}

/// Returns one page of the witnessed anchors around a period.
///
/// Repeat the request with `cursor` while the response has `X-Creto-Cursor`, and concatenate the
/// bodies. Only the gateway of a chain with witnesses has them.
#[utoipa::path(
    get,
    path = "/v1/anchors",
    tag = "records",
    params(RangeQuery),
    responses(
        (status = 200, description = "The next lines of the file",
            body = inline(Binary), content_type = "application/octet-stream",
            headers(("X-Creto-Cursor" = String))),
        ErrorResponse<400>, ErrorResponse<404>, ErrorResponse<503>,
    )
)]
async fn witnessed_anchors(
    api: LiveApi,
    query: Result<Query<RangeQuery>, QueryRejection>,
    caller: Option<Extension<Caller>>,
) -> Result<Response, ApiError> {
    let Some(archiver) = api.live.anchor_log() else {
        let detail = "this server has no witnessed anchors";
        return Err(ApiError::new(StatusCode::NOT_FOUND, "no_anchor_log", detail)
            .fix("configure witnesses, and ask a gateway with --anchor-log"));
    };

    let Query(query) = query.map_err(bad_query)?;
    let path = archiver_path(&query)?;
    let failed = |error| ApiError::not_ready(&format!("the archiver has no anchors now: {error}"));
    let response = archiver.get(&path, TIMEOUT).await.map_err(failed)?;

    let next = response.header(Cursor::HEADER).map(|next| (Cursor::HEADER, next.to_owned()));
    // The body counts against the caller's share of the server's memory until it is read.
    let body = api.charged_body(caller, response.octets().map_err(failed)?.into())?;
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((content_type, AppendHeaders(next), body).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_767_225_600_000;

    fn path(since: u64, until: u64) -> Result<String, ApiError> {
        let [since, until] = [since, until].map(|time| Some(time.to_string()));
        archiver_path(&RangeQuery { since, until, cursor: None })
    }

    #[test]
    fn instants_and_unbounded_periods_are_relayed() {
        for (since, until) in [(NOW, NOW), (NOW, NOW + 1), (0, i64::MAX.unsigned_abs())] {
            assert_eq!(path(since, until), Ok(format!("/v1/anchors?since={since}&until={until}")));
        }
    }

    #[test]
    fn implausible_times_and_reversed_periods_are_refused() {
        for (since, until, reason) in [
            (0, NOW / 1_000, "not seconds"),
            (2026, NOW, "or a year"),
            (0, NOW / 10, "before the year 2000"),
            (NOW * 1_000, NOW * 1_000, "after the year 9999"),
            (NOW + 1, NOW, "before the start"),
        ] {
            let error = format!("{:?}", path(since, until).err());
            assert!(error.contains(reason), "{since}..{until}: {error}");
        }
    }
}
