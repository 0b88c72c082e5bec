//! Middleware that wraps a whole router, as a cheaper replacement for axum's layers.
//!
//! axum applies a layer to each route separately. For each request, a `from_fn` layer clones all
//! the services below it, several times. Three such layers cost more than the rest of the way to a
//! handler. Nesting one router in another costs less, but still matches its only route, and moves
//! each request through three futures of a few KB. Here, a layer costs one `Arc` clone and one
//! boxed future.

use axum::{Router, extract::Request, response::Response};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;
use tower::Service;

/// A router, with the layers around it. It is one function from a request to a response, and each
/// layer wraps it in another.
#[derive(Clone)]
pub struct Layered(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl Layered {
    /// Wraps this router in one more layer, which gets every request and may pass it on. `layer`
    /// receives the inner router as its first argument, and calls `handle` on it to do so.
    #[must_use]
    pub fn within<F: Future<Output = Response> + Send + 'static>(
        self,
        layer: impl Fn(Self, Request) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |request: Request| layer(self.clone(), request).boxed()))
    }

    /// Adds a shortcut ahead of this router: `respond` handles the requests that `is_for` selects,
    /// and they skip all inner layers.
    pub(crate) fn with_shortcut<F: Future<Output = Response> + Send + 'static>(
        self,
        is_for: fn(&Request) -> bool,
        respond: impl Fn(Request) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |request: Request| {
            if is_for(&request) { respond(request).boxed() } else { self.handle(request) }
        }))
    }

    /// Passes a request through the layers to the router, and returns its response.
    pub fn handle(&self, request: Request) -> BoxFuture<'static, Response> {
        (self.0)(request)
    }
}

impl From<Router> for Layered {
    fn from(router: Router) -> Self {
        Self(Arc::new(move |request: Request| {
            // A router is always ready for a request.
            let response = router.clone().call(request);
            response.map(|result| result.unwrap_or_else(|never| match never {})).boxed()
        }))
    }
}
