//! Refuses reads at a server that may be behind, unless the caller requests a stale read.
//!
//! The ledger grows by *records*, which are numbered blocks of events. An *erasure order* is a
//! signed instruction in a later record that hides an earlier event. A *stale read* (`?stale=true`)
//! accepts an outdated result, and is marked with its age.
//!
//! An *absence*, a response that something does not exist, is wrong if a newer record has it.
//! Content is wrong if a newer record has an erasure order for it. Both therefore need a server
//! that is *current*, and not still *catching up* with the newest records, whatever period the
//! caller names. This layer checks that once, before the route runs, because a server that catches
//! up during a read may have served its first part from old records.
//!
//! Records, their proofs (receipts and anchors) and past validator sets (epochs) never change, so
//! any server may return them. But a server that is behind must not claim that one does not exist;
//! see [`Api::absence`].

use crate::{
    backend::{
        context::{Api, SharedState},
        parameters::bad,
        stale_read::StaleRead,
    },
    http::{error::ApiError, layer::Layered, notices::Notices},
};
use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, Method, Uri},
    response::{IntoResponse, Response},
};
use cretoai_search::Notice;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The request header with which a gateway (the proxy in front of the nodes) lets a node respond
/// although it may be behind. The gateway has then compared the node with enough others.
pub const ACCEPT_BEHIND: HeaderName = HeaderName::from_static("x-creto-accept-behind");
/// The response header of a stale read.
pub(crate) const STALE_SINCE: HeaderName = HeaderName::from_static("x-creto-stale-since");

/// How long a read waits for a server to become current, as one does shortly after its start.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns true if the response to a GET of `target` can be outdated by a later record.
#[must_use]
pub fn needs_current_server(target: &str) -> bool {
    let path = target.split('?').next().unwrap_or(target);
    let lists = [
        "/v1/counts",
        "/v1/entries",
        "/v1/erasures",
        "/v1/evidence",
        "/v1/export",
        "/v1/scan",
        "/v1/sources",
        ENTRY_STREAM,
    ];
    let prefixes = ["/v1/entries/", "/v1/extracts/", "/v1/payloads/"];
    lists.contains(&path) || prefixes.iter().any(|prefix| path.starts_with(prefix))
}

/// A stream outlives the state that a stale read describes, so it needs a current server.
const ENTRY_STREAM: &str = "/v1/stream/entries";

/// Returns true if a route honours `stale=true`.
pub(crate) fn offers_stale_reads(path: &str) -> bool {
    needs_current_server(path) && path != ENTRY_STREAM
}

/// Checks that the server may serve a read, and marks the response of a stale one.
pub(crate) async fn guard(
    shared: Arc<SharedState>,
    router: Layered,
    mut request: Request,
) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_read || !request.uri().path().starts_with("/v1/") {
        return router.handle(request).await;
    }

    let stale = match admit(&shared, &mut request).await {
        Ok(stale) => stale,
        Err(error) => return error.into_response(),
    };
    let Some(stale) = stale else {
        return router.handle(request).await;
    };

    request.extensions_mut().insert(stale);
    let mut response = router.handle(request).await;
    if let Ok(since) = HeaderValue::try_from(stale.since().to_string()) {
        response.headers_mut().insert(STALE_SINCE, since);
    }
    response
}

/// Decides how a read is served. Returns the state of a stale read, or `None` for an ordinary one.
///
/// If the caller does not accept a stale read, this waits up to [`CATCH_UP_TIMEOUT`] for the server
/// to become current, and then fails.
async fn admit(
    shared: &Arc<SharedState>,
    request: &mut Request,
) -> Result<Option<StaleRead>, ApiError> {
    let accepts_stale = take_stale_parameter(request.uri_mut())?;
    let path = request.uri().path();
    if !needs_current_server(path) || request.headers().contains_key(ACCEPT_BEHIND) {
        return Ok(None);
    }

    let backend = Api::open(shared, request.extensions()).ledger;
    if accepts_stale && offers_stale_reads(path) {
        // A current server serves an ordinary read even if the caller accepts a stale one.
        return if backend.is_catching_up()? { backend.stale_read().map(Some) } else { Ok(None) };
    }

    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while backend.is_catching_up()? {
        if Instant::now() >= deadline {
            return Err(ApiError::not_current());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Removes the parameter `stale`, which no route reads, and returns its value.
fn take_stale_parameter(uri: &mut Uri) -> Result<bool, ApiError> {
    let is_stale = |pair: &&str| pair.split('=').next() == Some("stale");
    let pairs = uri.query().unwrap_or_default().split('&');
    // If the parameter is repeated, the last one counts.
    let Some(pair) = pairs.clone().rfind(is_stale) else {
        return Ok(false);
    };
    let accepts_stale = match pair.split_once('=').map_or("", |(_, value)| value) {
        "true" => true,
        "false" => false,
        other => return Err(bad("stale", other, "true or false")),
    };

    let others: Vec<&str> = pairs.filter(|pair| !is_stale(pair)).collect();
    let target = format!("{}?{}", uri.path(), others.join("&"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = target.parse().ok();
    *uri = Uri::from_parts(parts).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(accepts_stale)
}

impl Api {
    /// Returns the function that a handler applies to the error of its read. At a current server it
    /// changes nothing. A server that is catching up must report no absence that a newer record
    /// could refute, so there it replaces such an error with the 503 `not_current`. Call this
    /// before the read, because the server may catch up during it.
    pub(crate) fn absence(&self) -> Result<fn(ApiError) -> ApiError, ApiError> {
        // The caller of a stale read has accepted an outdated absence, so its error stays too.
        if self.stale.is_some() || !self.ledger.is_catching_up()? {
            return Ok(|error| error);
        }
        Ok(|error: ApiError| match error.code() {
            "unknown_record" | "unknown_vertex" | "unknown_evidence" | "period_not_reached" => {
                ApiError::not_current()
            }
            _ => error,
        })
    }

    /// Returns the warning that says how old a stale read is.
    pub(crate) fn stale_warning(&self) -> Option<Notice> {
        self.stale.map(StaleRead::warning)
    }

    /// Returns the notices for a response whose only possible one is [`Self::stale_warning`].
    pub(crate) fn stale_notices(&self) -> Notices {
        Notices { warnings: Vec::from_iter(self.stale_warning()), advice: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_parameter_is_removed_and_the_others_stay() {
        for (target, accepts_stale, query) in [
            ("/v1/counts?stale=true", Some(true), ""),
            (
                "/v1/counts?q=stale%3Dtrue&stale=true&by=actor",
                Some(true),
                "q=stale%3Dtrue&by=actor",
            ),
            ("/v1/counts?stale=false&staleness=1", Some(false), "staleness=1"),
            ("/v1/counts?q=stale", Some(false), "q=stale"),
            ("/v1/counts?stale=yes", None, "stale=yes"),
        ] {
            let mut uri = Uri::from_static(target);
            assert_eq!(take_stale_parameter(&mut uri).ok(), accepts_stale, "{target}");
            assert_eq!(uri.query().unwrap_or_default(), query);
            assert_eq!(uri.path(), "/v1/counts");
        }
    }
}
