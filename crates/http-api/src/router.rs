//! Assembles the router of the public API (port 8080) from the routes and the middleware.
//!
//! A request passes these steps, from the outside in:
//!
//! 1. A submission of a single payload (a client's bytes for the ledger) goes straight to its
//!    handler, and skips the rest.
//! 2. If a proxy has decoded a slash in the topic (a payload's label) in the path, it is encoded
//!    again. On the way back, the response gets the caching headers here.
//! 3. A search that came as a POST, to keep its text out of URLs, becomes a GET.
//! 4. `continuity` checks that the position from which a reader continues has survived any restore
//!    of the ledger from a backup.
//! 5. `freshness` checks that the server is not behind the other nodes.
//! 6. axum routes the request.
//!
//! The *intake* is the set of routes that take events from log shippers. A *gateway* is the proxy
//! in front of the ledger's nodes, and the *explorer* is the web page at `/`.

use crate::{
    backend::{
        context::{OpenBackends, SharedState},
        continuity, freshness,
        openapi::{self, Description},
        posted_read::{self, is_posted_read},
        traits::{Backends, ReadBackend},
    },
    chain::{
        anchor_log, anchors, chains, dag, epochs, erasures, event, evidence, extracts, lookup,
        proposals, receipts, records, status,
    },
    explorer::assets,
    http::{
        caching::with_response_headers,
        error::ApiError,
        layer::Layered,
        topic_path::{self, restore_topic_path},
    },
    query::{counts, entry_stream, export, named_queries, scan, search, sources},
    write::{
        batch,
        context::{WriteApi, WriteRouterState},
        intake,
        metrics::IntakeMetrics,
        shipper::is_intake_path,
        submit,
    },
};
use axum::{
    Router,
    extract::Request,
    http::{Extensions, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::{FutureExt, future::ready};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

/// The list of routes that a 404 or 405 response suggests.
const PATHS: &str = "POST /v1/payloads, POST /v1/payloads:batch, GET /v1/payloads/{id}, GET \
    /v1/receipts/{id}, GET /v1/records, GET /v1/records/{sequence}, GET /v1/stream, GET \
    /v1/vertices/{author}/{height}, GET /v1/evidence, GET /v1/evidence/{number}, GET /v1/genesis, \
    POST /v1/intake/{topic}, POST /v1/intake:batch, \
    GET /v1/entries, GET /v1/entries/{id}, GET /v1/stream/entries, \
    GET /v1/sources, GET /v1/counts, GET /v1/export, GET /v1/scan, GET /v1/erasures, \
    GET /v1/queries, GET /v1/tips, \
    GET /v1/extracts/{topic}, GET /v1/records/{sequence}/proposal, POST /services/collector, \
    GET /v1/anchors, GET /v1/anchors/{sequence}, POST /v1/periods:close, \
    GET /v1/chains/{chain}/epochs, GET /v1/chains/{chain}/epochs/{epoch}/end, \
    GET /v1/epochs, GET /v1/validators, GET /v1/status, GET /openapi.json, GET /docs and GET /";

/// Builds the full router of a node or a gateway. `default_wait_ms` is how long a submission waits
/// for its outcome unless it says otherwise.
///
/// `open` returns the backends for a request, whose extensions name its caller. Streamed bodies
/// call it with empty extensions. The intake counts its events and rejections in `metrics`.
pub fn api_router(
    open: impl Fn(&Extensions) -> Backends + Send + Sync + 'static,
    default_wait_ms: u64,
    description: Description,
    metrics: Option<Arc<IntakeMetrics>>,
) -> Layered {
    let open: OpenBackends = Box::new(move |request| {
        let Backends { reads, writes } = open(request);
        (reads, Some(writes))
    });
    let shared = Arc::new(SharedState::new(open, default_wait_ms));
    let writes = Arc::new(WriteRouterState::new(Arc::clone(&shared), metrics));

    let paths = openapi::with_documents(api_routes(&writes), description).merge(assets::router());
    layered(paths, shared, writes)
}

/// Builds the router of a history reader, the process that serves old data from the archive. Routes
/// that need a [`crate::WriteBackend`] return 404.
pub fn read_router(
    open: impl Fn(&Extensions) -> Arc<dyn ReadBackend> + Send + Sync + 'static,
) -> Layered {
    undocumented_router(Box::new(move |request| (open(request), None)))
}

/// Builds a router without the explorer and Swagger UI, which add over 4 MB to a binary.
pub(crate) fn undocumented_router(open: OpenBackends) -> Layered {
    // Only submissions wait, and a history reader takes none.
    let default_wait_ms = 0;
    let shared = Arc::new(SharedState::new(open, default_wait_ms));
    let writes = Arc::new(WriteRouterState::new(Arc::clone(&shared), None));
    layered(api_routes(&writes).into(), shared, writes)
}

/// Merges the routes of all handlers, together with their OpenAPI descriptions.
fn api_routes(writes: &Arc<WriteRouterState>) -> OpenApiRouter<Arc<SharedState>> {
    OpenApiRouter::new()
        .merge(submit::router().with_state(Arc::clone(writes)))
        .merge(batch::router().with_state(Arc::clone(writes)))
        .merge(lookup::router())
        .merge(receipts::router())
        .merge(proposals::router())
        .merge(extracts::router())
        .merge(anchors::router())
        .merge(anchor_log::router())
        .merge(records::router())
        .merge(dag::router())
        .merge(intake::router().with_state(Arc::clone(writes)))
        .merge(search::router())
        .merge(sources::router())
        .merge(counts::router())
        .merge(named_queries::router())
        .merge(export::router())
        .merge(scan::router())
        .merge(event::router())
        .merge(entry_stream::router())
        .merge(evidence::router())
        .merge(epochs::router())
        .merge(chains::router())
        .merge(erasures::router())
        .merge(status::router())
}

/// Adds the fallbacks to `paths`, and wraps it in the middleware. The layer added last runs first.
fn layered(
    paths: Router<Arc<SharedState>>,
    shared: Arc<SharedState>,
    writes: Arc<WriteRouterState>,
) -> Layered {
    let fallback = |error_for: fn(&str) -> ApiError| {
        let writes = Arc::clone(&writes);
        move |request: Request| {
            let error = error_for(request.uri().path());
            ready(unrouted(writes.intake_metrics(), &request, error))
        }
    };
    let paths = paths
        .fallback(fallback(no_such_path))
        .method_not_allowed_fallback(fallback(wrong_method))
        .with_state(Arc::clone(&shared));

    let check_freshness = {
        let shared = Arc::clone(&shared);
        move |router, request| freshness::guard(Arc::clone(&shared), router, request)
    };
    let check_position = {
        let shared = Arc::clone(&shared);
        move |router, request| continuity::guard(Arc::clone(&shared), router, request)
    };

    // Single submissions are most requests, and need nothing of axum's routing and extractors.
    let submit = move |request: Request| match WriteApi::open(&writes, request.extensions()) {
        Ok(api) => submit::submit(api, request).left_future(),
        Err(error) => ready(error.into_response()).right_future(),
    };

    let route = |paths, mut request| {
        restore_topic_path(&mut request);
        with_response_headers(paths, request)
    };
    // `within` wraps a router in a layer. `with_shortcut` sends the requests that its first
    // argument selects to its second, past all inner layers.
    let guarded = Layered::from(paths).within(check_freshness).within(check_position);

    // A read that came as a POST is rewritten into a GET, and then passes the same two checks.
    let is_posted = |request: &Request| is_posted_read(request.method(), request.uri().path());
    let posted = {
        let guarded = guarded.clone();
        move |request| posted_read::serve(guarded.clone(), request)
    };
    let routed = guarded.with_shortcut(is_posted, posted).within(route);
    routed.with_shortcut(submit::is_submission, submit)
}

/// Returns the 405 for a path that exists under another method.
fn wrong_method(path: &str) -> ApiError {
    let error = ApiError::wrong_method(PATHS);
    // A layer serves POST on these routes, so axum would leave it out of the header.
    if posted_read::ROUTES.contains(&path) {
        return error.header(header::ALLOW, HeaderValue::from_static("GET,HEAD,POST"));
    }
    error
}

/// Returns the 404 for an unknown path, with a hint if a slash in a topic may be the cause.
fn no_such_path(path: &str) -> ApiError {
    let error = ApiError::no_such_path(PATHS);
    match topic_path::hint(path) {
        Some(hint) => error.fix(format!("{hint}; this port serves {PATHS}")),
        None => error,
    }
}

/// Responds to a request that matches no route. On an intake path it also counts the rejection,
/// because a shipper with a wrong URL or method loses its events too.
fn unrouted(metrics: Option<&IntakeMetrics>, request: &Request, error: ApiError) -> Response {
    match metrics {
        Some(metrics) if is_intake_path(request.uri().path()) => metrics.reject(request, error),
        _ => error.into_response(),
    }
}
