//! The state that all routes share, and the extractors that give a handler its backends.
//!
//! [`Api`] serves any read. [`LiveApi`] also has the write backend, which a history reader (the
//! server of archived data) lacks. [`SharedState`] holds the memory budgets, of which each caller
//! gets only a share.
//!
//! A *payload* is the bytes that a client submits, and its *outcome* says whether the ledger stored
//! it. The *chain* is the ledger's sequence of numbered records, and its *genesis* is the signed
//! file that defines it.

use crate::{
    backend::{
        parameters::number,
        stale_read::StaleRead,
        streams::Streams,
        traits::{ReadBackend, WriteBackend},
    },
    http::error::ApiError,
};
use axum::{
    Extension,
    body::Body,
    extract::FromRequestParts,
    http::{Extensions, HeaderValue, header, request::Parts},
    response::{IntoResponse, Response},
};
use cretoai_client::LARGEST_ANSWER;
pub use cretoai_control::clock::unix_ms;
use cretoai_serve::{Budget, Caller};
use cretoai_types::{Genesis, Hash, SignedGenesis};
use serde::Serialize;
use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr},
    ops::Deref,
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::Semaphore;

/// The longest that a request waits for an outcome.
const MAX_WAIT_MS: u64 = 60_000;
/// Bytes of bodies that are being received at one time, all clients together.
const RECEIVING: usize = 64 << 20;
/// Bytes of payloads whose clients wait for the outcome. A node has a lower limit of its own. A
/// gateway (the proxy in front of the nodes) has none, and a node that hangs may keep its clients
/// waiting.
const WAITING: usize = 256 << 20;
/// Bytes of responses that their clients have not read yet. The largest response fits.
const RESPONDING: usize = LARGEST_ANSWER;
/// Bytes that exports reserve for their chunks. Slow exports thus delay no other read.
const EXPORTING: usize = 64 << 20;
/// The number of requests that derive costly fields from events at a time, each on a blocking
/// thread.
const EVALUATORS: usize = 4;

/// Returns the backends for a request with these extensions. A history reader has none for writes.
pub(crate) type OpenBackends =
    Box<dyn Fn(&Extensions) -> (Arc<dyn ReadBackend>, Option<Arc<dyn WriteBackend>>) + Send + Sync>;

/// The context of one request: its backends, and the state that all requests share.
#[derive(Clone)]
pub(crate) struct Api {
    shared: Arc<SharedState>,
    /// The backend for reads.
    pub(crate) ledger: Arc<dyn ReadBackend>,
    /// The backend for writes, which a history reader lacks.
    pub(crate) writes: Option<Arc<dyn WriteBackend>>,
    /// Whether a search asks the backend once and returns exactly that page. Otherwise it is
    /// *paced*: it runs in small steps, and its page may end early because time is up.
    pub(crate) is_unpaced: bool,
    /// Set for a *stale read*, which a server that may be behind serves because the caller accepts
    /// that. It says how old the data may be.
    pub(crate) stale: Option<StaleRead>,
}

impl Api {
    /// Opens the backends for the caller that the extensions of a request name.
    pub(crate) fn open(shared: &Arc<SharedState>, request: &Extensions) -> Self {
        let (ledger, writes) = (shared.open)(request);
        let stale = request.get().copied();
        Self { shared: Arc::clone(shared), ledger, writes, is_unpaced: false, stale }
    }

    /// Returns the context for a streamed body, which outlives its request. It opens the backends
    /// anew, without the extensions that name the caller. All streams thus count as one caller, and
    /// see the archive as it grows.
    pub(crate) fn detached(&self) -> Self {
        let mut extensions = Extensions::new();
        if let Some(stale) = self.stale {
            extensions.insert(stale);
        }
        Self { is_unpaced: self.is_unpaced, ..Self::open(&self.shared, &extensions) }
    }
}

impl Deref for Api {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}

impl FromRequestParts<Arc<SharedState>> for Api {
    type Rejection = Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<SharedState>,
    ) -> Result<Self, Infallible> {
        Ok(Self::open(shared, &parts.extensions))
    }
}

/// The context of a request that needs the running chain, and so cannot be served from the archive.
pub(crate) struct LiveApi {
    api: Api,
    /// The backend for writes.
    pub(crate) live: Arc<dyn WriteBackend>,
}

impl LiveApi {
    /// Opens the backends for a request. Fails with 404 at a server that has no write backend.
    pub(crate) fn open(shared: &Arc<SharedState>, request: &Extensions) -> Result<Self, ApiError> {
        let api = Api::open(shared, request);
        let live = api
            .writes
            .clone()
            .ok_or_else(|| ApiError::no_such_path("reads of archived records"))?;
        Ok(Self { api, live })
    }
}

impl Deref for LiveApi {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

impl FromRequestParts<Arc<SharedState>> for LiveApi {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<SharedState>,
    ) -> Result<Self, ApiError> {
        Self::open(shared, &parts.extensions)
    }
}

/// The router's state, which all requests share.
pub(crate) struct SharedState {
    open: OpenBackends,
    default_wait_ms: u64,
    // The constants of the same names explain the next five limits.
    pub(crate) receiving: Arc<Budget>,
    pub(crate) waiting: Arc<Budget>,
    pub(crate) responding: Arc<Budget>,
    pub(crate) exporting: Arc<Budget>,
    pub(crate) evaluators: Arc<Semaphore>,
    /// The open streaming responses, whose number is limited.
    pub(crate) streams: Arc<Streams>,
    /// From this epoch (a period with one validator set) on, the proofs of the epoch changes alone
    /// are known to exceed the size limit of a receipt, the offline proof of a payload's outcome.
    /// It is `u64::MAX` until a request has found such an epoch.
    pub(crate) oversized_epoch: AtomicU64,
    /// The earliest time for the next *marker*. A period can be proved complete only once a later
    /// record exists, so the server writes such a payload on request to close a period.
    pub(crate) next_marker: tokio::sync::Mutex<tokio::time::Instant>,
    /// Whether an auditor's monitor has requested an anchor, which is a record's hash and time.
    /// From then on, the proof of a period reaches further by default, so that it includes an
    /// anchor.
    pub(crate) is_monitored: std::sync::atomic::AtomicBool,
    /// The ID of the server's chain, once a request has needed it.
    pub(crate) chain_id: OnceLock<Hash>,
}

impl SharedState {
    pub(crate) fn new(open: OpenBackends, default_wait_ms: u64) -> Self {
        Self {
            open,
            default_wait_ms: default_wait_ms.min(MAX_WAIT_MS),
            receiving: Budget::new(RECEIVING),
            waiting: Budget::new(WAITING),
            responding: Budget::new(RESPONDING),
            exporting: Budget::new(EXPORTING),
            evaluators: Arc::new(Semaphore::new(EVALUATORS)),
            streams: Arc::default(),
            oversized_epoch: AtomicU64::new(u64::MAX),
            next_marker: tokio::time::Instant::now().into(),
            is_monitored: false.into(),
            chain_id: OnceLock::new(),
        }
    }

    /// Parses the parameter `wait`, which says how long a request waits for outcomes.
    pub(crate) fn wait(&self, text: Option<&str>) -> Result<Duration, ApiError> {
        let ms = text.map(|text| number("wait", text, 0..=MAX_WAIT_MS)).transpose()?;
        Ok(Duration::from_millis(ms.unwrap_or(self.default_wait_ms)))
    }

    /// Returns a response body whose bytes are charged to the caller until it has read them.
    pub(crate) fn charged_body(
        &self,
        caller: Option<Extension<Caller>>,
        data: Vec<u8>,
    ) -> Result<Body, ApiError> {
        let mut charge = self.responding.charge(caller_of(caller));
        if charge.grow(data.len()) {
            return Ok(Body::from(charge.hold(data)));
        }
        Err(ApiError::overloaded(
            "this server has reached its limit of bytes that clients have not read yet",
        ))
    }

    /// Returns a JSON response whose bytes are charged to the caller until it has read them.
    pub(crate) fn json(
        &self,
        caller: Option<Extension<Caller>>,
        value: &impl Serialize,
    ) -> Result<Response, ApiError> {
        let json = serde_json::to_vec(value)
            .map_err(|e| ApiError::internal(format!("the response: {e}")))?;
        let content_type = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        Ok((content_type, self.charged_body(caller, json)?).into_response())
    }
}

/// Decodes the genesis of the server's chain.
pub(crate) fn own_genesis(api: &Api) -> Result<Genesis, ApiError> {
    let signed = SignedGenesis::decode(&api.ledger.genesis()?);
    Ok(signed.map_err(|e| ApiError::internal(format!("the genesis: {e}")))?.genesis)
}

/// Returns the address that a request is charged to. A request lacks one only if the router is
/// called without a listener.
pub(crate) fn caller_of(caller: Option<Extension<Caller>>) -> Caller {
    caller
        .map_or_else(|| Caller::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), |Extension(caller)| caller)
}
