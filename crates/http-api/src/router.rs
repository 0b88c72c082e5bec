//! The router of port 8080: all paths together, with their document.

use crate::{
    ApiError, Backends, Description, Layered, ReadBackend, anchor_log, anchors, batch,
    caching::marked,
    chains, continuity, counts, dag, entry_stream, epochs, erasures, event, evidence, export,
    extracts, freshness, intake, is_intake_path, lookup, named_queries, openapi, page,
    posted_read::{self, is_posted_read},
    proposals, receipts, records,
    request::{Api, OpenBackends, Shared, WriteApi},
    scan, search, sources, status, submit,
    topic_path::{self, restore_topic_path},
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

/// The router of port 8080. `default_wait_ms` is how long a submission waits for its outcome unless
/// it says otherwise.
///
/// `open` returns the backends for a request, whose extensions name its caller. Streamed bodies
/// call it with empty extensions.
pub fn api_router(
    open: impl Fn(&Extensions) -> Backends + Send + Sync + 'static,
    default_wait_ms: u64,
    description: Description,
) -> Layered {
    let paths = openapi::with_documents(documented(), description).merge(page::router());
    let open: OpenBackends = Box::new(move |request| {
        let Backends { reads, writes } = open(request);
        (reads, Some(writes))
    });
    layered(paths, Shared::new(open, default_wait_ms))
}

/// As [`api_router`], for a history reader. Routes that need a [`crate::WriteBackend`] return 404.
pub fn read_router(
    open: impl Fn(&Extensions) -> Arc<dyn ReadBackend> + Send + Sync + 'static,
) -> Layered {
    undocumented_router(Box::new(move |request| (open(request), None)))
}

/// Leaves out the explorer and Swagger UI, which add over 4 MB to a binary.
pub(crate) fn undocumented_router(open: OpenBackends) -> Layered {
    layered(documented().into(), Shared::new(open, 0))
}

fn documented() -> OpenApiRouter<Arc<Shared>> {
    OpenApiRouter::new()
        .merge(submit::documented())
        .merge(batch::documented())
        .merge(lookup::documented())
        .merge(receipts::documented())
        .merge(proposals::documented())
        .merge(extracts::documented())
        .merge(anchors::documented())
        .merge(anchor_log::documented())
        .merge(records::documented())
        .merge(dag::documented())
        .merge(intake::documented())
        .merge(search::documented())
        .merge(sources::documented())
        .merge(counts::documented())
        .merge(named_queries::documented())
        .merge(export::documented())
        .merge(scan::documented())
        .merge(event::documented())
        .merge(entry_stream::documented())
        .merge(evidence::documented())
        .merge(epochs::documented())
        .merge(chains::documented())
        .merge(erasures::documented())
        .merge(status::documented())
}

fn layered(paths: Router<Arc<Shared>>, shared: Shared) -> Layered {
    let shared = Arc::new(shared);
    let paths = paths
        .fallback(async |api, request: Request| {
            let error = no_such_path(request.uri().path());
            unrouted(api, request, error)
        })
        .method_not_allowed_fallback(async |api, request: Request| {
            let error = wrong_method(request.uri().path());
            unrouted(api, request, error)
        })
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
    let submit = move |request: Request| match WriteApi::open(&shared, request.extensions()) {
        Ok(api) => submit::submit(api, request).left_future(),
        Err(error) => ready(error.into_response()).right_future(),
    };
    let route = |paths, mut request| {
        restore_topic_path(&mut request);
        marked(paths, request)
    };
    let guarded = Layered::from(paths).within(check_freshness).within(check_position);
    let is_posted = |request: &Request| is_posted_read(request.method(), request.uri().path());
    let posted = {
        let guarded = guarded.clone();
        move |request| posted_read::serve(guarded.clone(), request)
    };
    let routed = guarded.with_shortcut(is_posted, posted).within(route);
    routed.with_shortcut(submit::is_submission, submit)
}

fn wrong_method(path: &str) -> ApiError {
    let error = ApiError::wrong_method(PATHS);
    // A layer serves POST on these routes, so axum would leave it out of the header.
    if posted_read::ROUTES.contains(&path) {
        return error.header(header::ALLOW, HeaderValue::from_static("GET,HEAD,POST"));
    }
    error
}

fn no_such_path(path: &str) -> ApiError {
    let error = ApiError::no_such_path(PATHS);
    match topic_path::hint(path) {
        Some(hint) => error.fix(format!("{hint}; this port serves {PATHS}")),
        None => error,
    }
}

/// A shipper with a wrong URL or method loses its events too.
fn unrouted(api: Api, request: Request, error: ApiError) -> Response {
    let metrics = api.writes.as_ref().and_then(|writes| writes.intake_metrics());
    match metrics.filter(|_| is_intake_path(request.uri().path())) {
        Some(metrics) => metrics.refuse(&request, error),
        None => error.into_response(),
    }
}
