//! The backend interface of releases up to 0.3, as an adapter to the current one.

use crate::{
    Answer, ApiError, Backends, Description, Found, IntakeMetrics, Layered, Located, Lookup,
    ReadBackend, Search, Submitted, TopicGrant, Topics, WriteBackend, api_router,
    commit::resubmit_until_final, router::undocumented_router, sender_state, unknown_payload,
};
use axum::extract::Request;
use cretoai_client::api::{EvidenceList, NodeStatus, RecordPage, VertexView};
use cretoai_control::report::NodeReport;
use cretoai_entry::{ExpectedSender, SourceList};
use cretoai_intake::Rules;
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, NodeId, Payload, Proposal, Receipt, Sequence, SignedGenesis,
    Topic,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{
    FutureExt,
    future::{BoxFuture, join_all, ready},
};
use std::{num::NonZeroU64, ops::Deref, sync::Arc, time::Duration};
use tokio::sync::watch;

/// Reads and writes in one trait. Deprecated: implement [`ReadBackend`] and [`WriteBackend`].
pub trait ApiBackend: Send + Sync + 'static {
    /// See [`WriteBackend::time_ms`].
    fn time_ms(&self) -> Result<u64, ApiError>;

    /// See [`WriteBackend::is_too_late`].
    fn is_too_late(&self, payload: Payload) -> Answer<'_, bool>;

    /// See [`WriteBackend::submit`].
    fn submit(&self, payload: Payload, wait: Duration) -> Answer<'_, Submitted>;

    /// See [`WriteBackend::submit_all`].
    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> BoxFuture<'_, Vec<Result<Submitted, ApiError>>> {
        join_all(payloads.into_iter().map(|payload| self.submit(payload, wait))).boxed()
    }

    /// See [`WriteBackend::commit`].
    fn commit<'a>(&'a self, payloads: &'a [Payload], timeout: Duration) -> Answer<'a, Vec<Hash>> {
        async move { resubmit_until_final(&Adapter(self), payloads, timeout).await }.boxed()
    }

    /// See [`WriteBackend::intake_rules`].
    fn intake_rules(&self) -> Option<Rules> {
        None
    }

    /// See [`WriteBackend::intake_metrics`].
    fn intake_metrics(&self) -> Option<&IntakeMetrics> {
        None
    }

    /// See [`WriteBackend::accepts_relayed_entries`].
    fn accepts_relayed_entries(&self) -> bool {
        false
    }

    /// See [`ReadBackend::search`].
    fn search(&self, _search: Search) -> Answer<'_, Found> {
        ready(Err(ApiError::not_ready("this server has no search index"))).boxed()
    }

    /// See [`ReadBackend::sources`].
    fn sources(&self, _search: Search, _interval_ms: Option<NonZeroU64>) -> Answer<'_, SourceList> {
        ready(Err(ApiError::not_ready("this server has no search index"))).boxed()
    }

    /// See [`WriteBackend::overhead`].
    fn overhead(&self) -> usize {
        0
    }

    /// See [`WriteBackend::count_refusal`].
    fn count_refusal(&self) {}

    /// The state of the payload with this id.
    fn lookup(&self, id: Hash) -> Answer<'_, Option<Lookup>>;

    /// As [`Self::lookup`], but may skip the records outside the payload's validity window.
    fn lookup_retry(&self, id: Hash, _valid_until_ms: u64) -> Answer<'_, Option<Lookup>> {
        self.lookup(id)
    }

    /// See [`ReadBackend::receipt`].
    fn receipt(&self, id: Hash) -> Answer<'_, Box<Receipt>>;

    /// See [`ReadBackend::proposal`].
    fn proposal(&self, _sequence: Sequence) -> Answer<'_, Option<Proposal>> {
        ready(Ok(None)).boxed()
    }

    /// See [`ReadBackend::extract_page`].
    fn extract_page(&self, _scope: Scope, _cursor: Cursor) -> Answer<'_, Page> {
        ready(Err(ApiError::not_ready("this server makes no extracts"))).boxed()
    }

    /// See [`WriteBackend::anchor_log`].
    fn anchor_log(&self) -> Option<&cretoai_client::Server> {
        None
    }

    /// See [`ReadBackend::older_genesis`].
    fn older_genesis(&self, _chain_id: Hash) -> Answer<'_, Option<SignedGenesis>> {
        ready(Ok(None)).boxed()
    }

    /// See [`ReadBackend::records`].
    fn records(&self, from: Sequence, limit: usize, topic: Option<Topic>)
    -> Answer<'_, RecordPage>;

    /// See [`ReadBackend::first_since`].
    fn first_since(&self, from: Sequence, time_ms: u64) -> Answer<'_, Sequence>;

    /// See [`ReadBackend::ordered`].
    fn ordered(&self, lane: NodeId, height: Height) -> Answer<'_, Sequence>;

    /// See [`ReadBackend::vertex`].
    fn vertex(&self, lane: NodeId, height: Height) -> Answer<'_, Option<VertexView>>;

    /// See [`ReadBackend::genesis`].
    fn genesis(&self) -> Result<Vec<u8>, ApiError>;

    /// See [`WriteBackend::older_id`].
    fn older_id<'a>(&'a self, _payload: &'a Payload) -> Answer<'a, Option<Hash>> {
        ready(Ok(None)).boxed()
    }

    /// See [`ReadBackend::epochs`].
    fn epochs(&self, from: Epoch) -> Answer<'_, Vec<EpochStep>>;

    /// See [`ReadBackend::first`].
    fn first(&self) -> Result<Sequence, ApiError>;

    /// See [`ReadBackend::pruned`].
    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        Ok(None)
    }

    /// See [`ReadBackend::pruned_error`].
    fn pruned_error(&self, field: &'static str, first: Sequence) -> ApiError {
        ApiError::pruned(field, first)
    }

    /// The answer about a payload that is not here.
    fn unknown_payload(&self, id: &Hash) -> ApiError {
        unknown_payload(&Adapter(self), id)
    }

    /// See [`ReadBackend::newest`].
    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError>;

    /// See [`WriteBackend::evidence`].
    fn evidence(&self, first: usize, count: usize) -> Answer<'_, EvidenceList>;

    /// See [`ReadBackend::status`].
    fn status(&self) -> NodeStatus;

    /// See [`ReadBackend::report`].
    fn report(&self) -> NodeReport {
        self.status().into()
    }
}

/// As [`api_router`], with one backend for all requests.
pub fn router(
    ledger: Arc<dyn ApiBackend>,
    default_wait_ms: u64,
    description: Description,
) -> Layered {
    let backends = Backends::of(Adapter(ledger));
    with_grant(api_router(move |_| backends.clone(), default_wait_ms, description))
}

/// As [`router()`], without the explorer and Swagger UI.
pub fn internal_router(ledger: Arc<dyn ApiBackend>) -> Layered {
    let Backends { reads, writes } = Backends::of(Adapter(ledger));
    let open = move |_: &_| (Arc::clone(&reads), Some(Arc::clone(&writes)));
    with_grant(undocumented_router(Box::new(open)))
}

/// Turns the [`Topics`] of each request into its grant.
fn with_grant(router: Layered) -> Layered {
    router.within(|router, mut request: Request| {
        if let Some(topics) = request.extensions_mut().remove::<Topics>() {
            request.extensions_mut().insert(TopicGrant::from(topics));
        }
        router.answer(request)
    })
}

/// As [`sender_state`].
///
/// # Errors
/// The search failed.
pub async fn check_sender(
    ledger: &dyn ApiBackend,
    sender: &str,
    interval_ms: u64,
    rights: Option<&Topics>,
) -> Result<ExpectedSender, ApiError> {
    let grant = rights.cloned().map(TopicGrant::from);
    sender_state(&Adapter(ledger), ledger.time_ms()?, sender, interval_ms, grant.as_ref()).await
}

struct Adapter<P>(P);

impl<P: Deref<Target: ApiBackend> + Send + Sync> ReadBackend for Adapter<P> {
    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> Answer<'_, Located> {
        let found =
            valid_until_ms.map_or_else(|| self.0.lookup(id), |end| self.0.lookup_retry(id, end));
        let absent = move || Located::Absent(self.0.unknown_payload(&id));
        async move { Ok(found.await?.map_or_else(absent, Located::Found)) }.boxed()
    }

    fn hidden_payload(&self, id: Hash) -> BoxFuture<'_, ApiError> {
        ready(self.0.unknown_payload(&id)).boxed()
    }

    fn search(&self, search: Search) -> Answer<'_, Found> {
        self.0.search(search)
    }

    fn sources(&self, search: Search, interval_ms: Option<NonZeroU64>) -> Answer<'_, SourceList> {
        self.0.sources(search, interval_ms)
    }

    fn receipt(&self, id: Hash) -> Answer<'_, Box<Receipt>> {
        self.0.receipt(id)
    }

    fn proposal(&self, sequence: Sequence) -> Answer<'_, Option<Proposal>> {
        self.0.proposal(sequence)
    }

    fn extract_page(&self, scope: Scope, cursor: Cursor) -> Answer<'_, Page> {
        self.0.extract_page(scope, cursor)
    }

    fn older_genesis(&self, chain_id: Hash) -> Answer<'_, Option<SignedGenesis>> {
        self.0.older_genesis(chain_id)
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> Answer<'_, RecordPage> {
        self.0.records(from, limit, topic)
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> Answer<'_, Sequence> {
        self.0.first_since(from, time_ms)
    }

    fn ordered(&self, lane: NodeId, height: Height) -> Answer<'_, Sequence> {
        self.0.ordered(lane, height)
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Answer<'_, Option<VertexView>> {
        self.0.vertex(lane, height)
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        self.0.genesis()
    }

    fn epochs(&self, from: Epoch) -> Answer<'_, Vec<EpochStep>> {
        self.0.epochs(from)
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        self.0.first()
    }

    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        self.0.pruned()
    }

    fn pruned_error(&self, field: &'static str, first: Sequence) -> ApiError {
        self.0.pruned_error(field, first)
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        self.0.newest()
    }

    fn status(&self) -> NodeStatus {
        self.0.status()
    }

    fn report(&self) -> NodeReport {
        self.0.report()
    }
}

impl<P: Deref<Target: ApiBackend> + Send + Sync> WriteBackend for Adapter<P> {
    fn time_ms(&self) -> Result<u64, ApiError> {
        self.0.time_ms()
    }

    fn is_too_late(&self, payload: Payload) -> Answer<'_, bool> {
        self.0.is_too_late(payload)
    }

    fn submit(&self, payload: Payload, wait: Duration) -> Answer<'_, Submitted> {
        self.0.submit(payload, wait)
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> BoxFuture<'_, Vec<Result<Submitted, ApiError>>> {
        self.0.submit_all(payloads, wait)
    }

    fn commit<'a>(&'a self, payloads: &'a [Payload], timeout: Duration) -> Answer<'a, Vec<Hash>> {
        self.0.commit(payloads, timeout)
    }

    fn intake_rules(&self) -> Option<Rules> {
        self.0.intake_rules()
    }

    fn intake_metrics(&self) -> Option<&IntakeMetrics> {
        self.0.intake_metrics()
    }

    fn accepts_relayed_entries(&self) -> bool {
        self.0.accepts_relayed_entries()
    }

    fn overhead(&self) -> usize {
        self.0.overhead()
    }

    fn count_refusal(&self) {
        self.0.count_refusal()
    }

    fn older_id<'a>(&'a self, payload: &'a Payload) -> Answer<'a, Option<Hash>> {
        self.0.older_id(payload)
    }

    fn evidence(&self, first: usize, count: usize) -> Answer<'_, EvidenceList> {
        self.0.evidence(first, count)
    }

    fn anchor_log(&self) -> Option<&cretoai_client::Server> {
        self.0.anchor_log()
    }
}
