//! The state that the write routes share, and the extractor that gives a handler access to it.
//!
//! [`WriteApi`] dereferences to [`LiveApi`], which has the backends: `ledger` for reads and `live`
//! for writes. The *intake* is the set of routes that take events from log shippers.

use crate::{
    backend::context::{LiveApi, SharedState},
    http::error::ApiError,
    write::{capacity::Capacity, gather::Gathering, metrics::IntakeMetrics},
};
use axum::{
    extract::FromRequestParts,
    http::{Extensions, request::Parts},
};
use std::{ops::Deref, sync::Arc};

/// The router state of the write routes.
pub(crate) struct WriteRouterState {
    shared: Arc<SharedState>,
    /// The intake's limits on memory and on concurrent decoding, and its table of retries.
    capacity: Capacity,
    /// The batches from gateways (the proxies in front of the nodes) that wait to be submitted
    /// together.
    gathering: Gathering,
    metrics: Option<Arc<IntakeMetrics>>,
}

impl WriteRouterState {
    pub(crate) fn new(shared: Arc<SharedState>, metrics: Option<Arc<IntakeMetrics>>) -> Self {
        Self { shared, capacity: Capacity::default(), gathering: Gathering::default(), metrics }
    }

    pub(crate) fn intake_metrics(&self) -> Option<&IntakeMetrics> {
        self.metrics.as_deref()
    }
}

/// The context of a write request: its backends, and the state that all writes share.
pub(crate) struct WriteApi {
    api: LiveApi,
    state: Arc<WriteRouterState>,
}

impl WriteApi {
    /// Opens the context of a request. Fails with 404 at a server that has no write backend.
    pub(crate) fn open(
        state: &Arc<WriteRouterState>,
        request: &Extensions,
    ) -> Result<Self, ApiError> {
        let api = LiveApi::open(&state.shared, request)?;
        Ok(Self { api, state: Arc::clone(state) })
    }

    pub(crate) fn capacity(&self) -> &Capacity {
        &self.state.capacity
    }

    pub(crate) fn gathering(&self) -> &Gathering {
        &self.state.gathering
    }

    pub(crate) fn intake_metrics(&self) -> Option<&IntakeMetrics> {
        self.state.intake_metrics()
    }
}

impl Deref for WriteApi {
    type Target = LiveApi;

    fn deref(&self) -> &LiveApi {
        &self.api
    }
}

impl FromRequestParts<Arc<WriteRouterState>> for WriteApi {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<WriteRouterState>,
    ) -> Result<Self, ApiError> {
        Self::open(state, &parts.extensions)
    }
}
