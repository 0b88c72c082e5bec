//! Layers around a whole router.
//!
//! The layers of axum stand around each path by itself. For each request a layer of functions copies
//! all that are below it, and does so several times. Three of them cost more than the rest of the
//! way to a handler. A router in a router costs less, and still looks for its only path, and moves
//! each request through three futures of a few KB.

use axum::{Router, extract::Request, response::Response};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;
use tower::Service;

/// A router, with the layers around it.
#[derive(Clone)]
pub struct Layered(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl Layered {
    /// The same within one more layer, which gets every request and may pass it on.
    #[must_use]
    pub fn within<F: Future<Output = Response> + Send + 'static>(
        self,
        layer: impl Fn(Self, Request) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |request: Request| layer(self.clone(), request).boxed()))
    }

    /// The same with a shortcut ahead of it, which takes the requests that `is_for` selects.
    pub(crate) fn with_shortcut<F: Future<Output = Response> + Send + 'static>(
        self,
        is_for: fn(&Request) -> bool,
        respond: impl Fn(Request) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |request: Request| {
            if is_for(&request) { respond(request).boxed() } else { self.handle(request) }
        }))
    }

    /// The answer to a request.
    pub fn handle(&self, request: Request) -> BoxFuture<'static, Response> {
        (self.0)(request)
    }
}

impl From<Router> for Layered {
    fn from(router: Router) -> Self {
        Self(Arc::new(move |request: Request| {
            // A router is always ready for a request.
            let answer = router.clone().call(request);
            answer.map(|answer| answer.unwrap_or_else(|never| match never {})).boxed()
        }))
    }
}
