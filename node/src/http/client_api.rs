//! Port 8080 of a node: the API of `cretoai_http_api` over the node's own store. Callers may speak
//! plain HTTP or TLS. Where the cluster has a gateway, `door` lets only that in.

use super::{ApiError, ServerState, door, permits::Permits};
use crate::{
    runtime::handle::{self, SubmitError, SubmitTicket, Unreadable},
    search::SearchIndex,
};
use axum::http::Extensions;
use cretoai_client::api::{EvidenceList, NodeStatus, RecordPage, VertexView};
use cretoai_control::report::NodeReport;
use cretoai_entry::SourceList;
use cretoai_erasure::Masks;
use cretoai_http_api::{
    BackendFuture, Backends, BinaryRecord, Description, EPOCHS_BYTES, Found, Layered, Located,
    Progress, ReadBackend, Search, StaleRead, Submitted, WriteBackend, api_router, cancel_on_drop,
    unknown_payload,
};
use cretoai_intake::Rules;
use cretoai_ledger::{Receipted, RecordPager};
use cretoai_search::{Scan, Scanned};
use cretoai_serve::{Caller, timeout_at};
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Payload, Proposal, Receipt, Sequence,
    SignedGenesis, Topic,
};
use cretoai_verify::anchor::RecordHeader;
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::{num::NonZeroU64, sync::Arc, time::Duration};
use tokio::{
    sync::{oneshot::error::TryRecvError, watch},
    time::Instant,
};

/// The number of lookups at a time. Each reads the disk and decodes a vertex, and the engine needs
/// a processor.
const LOOKUPS: usize = 4;
/// The number of scans at a time. They have permits of their own, so that lookups never wait for one.
const SCANS: usize = 4;
/// How long a request waits for a permit to read the ledger.
const PERMIT_WAIT: Duration = Duration::from_secs(2);
/// How long a late retry waits for a decision that tells whether its payload may still execute.
const DECISION_WAIT: Duration = Duration::from_secs(1);
/// How long a request for a receipt waits for the certificate of its record. It exceeds the delay
/// of a checkpoint on a quiet chain.
const RECEIPT_WAIT: Duration = Duration::from_millis(1_500);

/// The router of port 8080. `default_wait_ms` is how long a submission waits for its outcome unless
/// it says otherwise.
pub fn router(server: Arc<ServerState>, default_wait_ms: u64) -> Layered {
    router_with(server, default_wait_ms, None, None)
}

/// As [`router`], with an index for searches. `rules` are those of a node that is its own intake,
/// as those of `dev` are. Such a node accepts no relayed entries.
pub fn router_with(
    server: Arc<ServerState>,
    default_wait_ms: u64,
    rules: Option<Rules>,
    index: Option<Arc<SearchIndex>>,
) -> Layered {
    let permits = Permits::new(LOOKUPS);
    let own = LocalBackend {
        server: Arc::clone(&server),
        permits,
        scan_permits: Permits::new(SCANS),
        rules: rules.map(Arc::new),
        index,
        caller: None,
    };
    let description = Description { title: "CretoAI node", tokens: false, rates: false };
    let open = move |request: &Extensions| {
        Backends::of(LocalBackend { caller: request.get().copied(), ..own.clone() })
    };
    let intake_metrics = Some(Arc::clone(&server.metrics.intake));
    let api = api_router(open, default_wait_ms, description, intake_metrics);
    api.within(move |api, request| door::guard(Arc::clone(&server), api, request))
}

/// Submits a payload on the node's own behalf, and waits until it is final.
pub(super) async fn log(
    server: Arc<ServerState>,
    topic: &str,
    data: Vec<u8>,
) -> Result<(), ApiError> {
    let topic = Some(Topic::new(topic).map_err(|error| ApiError::internal(error.to_string()))?);
    let valid_until_ms = own_backend(Arc::clone(&server)).time_ms()? + 10_000;
    commit(server, &[Payload { key: rand::random(), valid_until_ms, topic, data }]).await
}

/// Submits payloads that the caller has made, and waits until they are final.
pub(super) async fn commit(server: Arc<ServerState>, payloads: &[Payload]) -> Result<(), ApiError> {
    own_backend(server).commit(payloads, Duration::from_secs(5)).await.map(drop)
}

fn own_backend(server: Arc<ServerState>) -> LocalBackend {
    let (permits, scan_permits) = (Permits::new(1), Permits::new(1));
    LocalBackend { server, permits, scan_permits, rules: None, index: None, caller: None }
}

/// The node's own ledger, as one request uses it.
#[derive(Clone)]
struct LocalBackend {
    server: Arc<ServerState>,
    permits: Arc<Permits>,
    scan_permits: Arc<Permits>,
    rules: Option<Arc<Rules>>,
    index: Option<Arc<SearchIndex>>,
    /// The address that reads and payloads are charged to. Streams have none.
    caller: Option<Caller>,
}

impl LocalBackend {
    fn ledger(&self) -> Result<&Arc<dyn handle::NodeHandle>, ApiError> {
        self.server.ledger().ok_or_else(|| {
            ApiError::not_ready(&format!("this node is {}", self.server.status().waiting_for))
        })
    }

    async fn index_for(&self, search: &Search) -> Result<Arc<SearchIndex>, ApiError> {
        let index = self.index.clone();
        let index = index.ok_or_else(|| ApiError::not_ready("this node has no search index"))?;
        index.catch_up(search).await;
        Ok(index)
    }

    /// Reads the ledger once this request has a permit, on a thread that may block.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn handle::NodeHandle) -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, ApiError> {
        let ledger = self.ledger()?.clone();
        let Ok(Some(permit)) =
            tokio::time::timeout(PERMIT_WAIT, self.permits.take(self.caller)).await
        else {
            return Err(ApiError::overloaded("too many lookups are queued at this node"));
        };
        // The permit is held until the read ends, even if the client has gone.
        let read = tokio::task::spawn_blocking(move || {
            let found = read(&*ledger);
            drop(permit);
            found
        });
        read.await
            .map_err(|e| ApiError::internal(format!("reading the ledger failed: {e}")))?
            .map_err(ApiError::from)
    }

    /// The progress of a payload that was handed to the ledger, by the deadline.
    async fn outcome(
        ticket: Result<SubmitTicket, SubmitError>,
        deadline: tokio::time::Instant,
    ) -> Result<Submitted, ApiError> {
        let SubmitTicket { id, mut outcome } = ticket.map_err(refused)?;
        let progress = match outcome.try_recv() {
            Ok(place) => Progress::Ordered(place),
            Err(TryRecvError::Closed) => Progress::Abandoned,
            // A timer would take a millisecond.
            Err(TryRecvError::Empty) if tokio::time::Instant::now() >= deadline => {
                Progress::Pending
            }
            Err(TryRecvError::Empty) => match timeout_at(deadline, outcome).await {
                Some(Ok(place)) => Progress::Ordered(place),
                Some(Err(_)) => Progress::Abandoned,
                None => Progress::Pending,
            },
        };
        Ok(Submitted { id, progress })
    }
}

fn refused(error: SubmitError) -> ApiError {
    match error {
        SubmitError::Full { retry_after_ms } => {
            ApiError::full("this node has reached its limit of pending payloads", retry_after_ms)
        }
        SubmitError::NoSpace(why) => ApiError::no_space(why),
        SubmitError::NotReady(why) => ApiError::not_ready(&why),
    }
}

impl WriteBackend for LocalBackend {
    fn time_ms(&self) -> Result<u64, ApiError> {
        Ok(self.ledger()?.time_ms())
    }

    /// Only the chain's time tells, because a proposal keeps its time however long it waits for a
    /// quorum. On a chain without traffic it stands still, so the question leads to a decision.
    fn is_too_late(&self, payload: Payload) -> BackendFuture<'_, bool> {
        let valid_until_ms = payload.valid_until_ms;
        async move {
            let ledger = self.ledger()?;
            let is_over = || ledger.chain_time_ms() > valid_until_ms;
            if is_over() {
                return Ok(true);
            }
            let mut newest = ledger.newest();
            ledger.move_time();
            // An error means that the node is gone.
            let ends = async { while !is_over() && newest.changed().await.is_ok() {} };
            Ok(tokio::time::timeout(DECISION_WAIT, ends).await.is_ok() && is_over())
        }
        .boxed()
    }

    fn submit(&self, payload: Payload, wait: Duration) -> BackendFuture<'_, Submitted> {
        async move {
            let ticket = self.ledger()?.submit(payload, self.caller);
            self.server.metrics.payloads_accepted.inc_by(ticket.is_ok().into());
            Self::outcome(ticket, tokio::time::Instant::now() + wait).await
        }
        .boxed()
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> BoxFuture<'_, Vec<Result<Submitted, ApiError>>> {
        let tickets = match self.ledger() {
            Ok(ledger) => ledger.submit_all(payloads, self.caller),
            Err(error) => return ready(vec![Err(error); payloads.len()]).boxed(),
        };
        self.server.metrics.payloads_accepted.inc_by(tickets.iter().flatten().count() as u64);
        let deadline = tokio::time::Instant::now() + wait;
        // The outcomes of a batch arrive together, so only the first needs a timer and a wakeup.
        async move {
            let mut results = Vec::with_capacity(tickets.len());
            for ticket in tickets {
                results.push(Self::outcome(ticket, deadline).await);
            }
            results
        }
        .boxed()
    }

    fn intake_rules(&self) -> Option<Rules> {
        self.rules.as_deref().cloned()
    }

    fn accepts_relayed_entries(&self) -> bool {
        self.rules.is_none()
    }

    fn count_rejection(&self) {
        self.server.metrics.payloads_refused.inc();
    }

    fn older_id<'a>(&'a self, payload: &'a Payload) -> BackendFuture<'a, Option<Hash>> {
        async move {
            let mut origins = self.read(|ledger| ledger.origins()).await?.into_iter();
            let origin = origins.find(|origin| payload.valid_until_ms < origin.time_ms);
            Ok(origin.map(|origin| payload.id(origin.chain_id)))
        }
        .boxed()
    }

    fn evidence(&self, first: usize, count: usize) -> BackendFuture<'_, EvidenceList> {
        self.read(move |ledger| ledger.evidence(first, count)).boxed()
    }
}

impl ReadBackend for LocalBackend {
    fn search(&self, mut search: Search) -> BackendFuture<'_, Found> {
        async move {
            let _cancel = cancel_on_drop(&mut search);
            let index = self.index_for(&search).await?;
            if search.event.profiles.is_empty() {
                return self.read(move |ledger| Ok(index.search(&ledger, &search))).await?;
            }
            // Profiles make a page as costly as one of a scan.
            let own = Self { permits: Arc::clone(&self.scan_permits), ..self.clone() };
            own.read(move |ledger| Ok(index.search_nicer(ledger, &search))).await?
        }
        .boxed()
    }

    fn scan(&self, mut scan: Scan) -> BackendFuture<'_, Scanned> {
        async move {
            let _cancel = cancel_on_drop(&mut scan.search);
            let index = self.index_for(&scan.search).await?;
            let own = Self { permits: Arc::clone(&self.scan_permits), ..self.clone() };
            own.read(move |ledger| Ok(index.scan(ledger, &scan))).await?
        }
        .boxed()
    }

    fn sources(
        &self,
        mut search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> BackendFuture<'_, SourceList> {
        async move {
            let _cancel = cancel_on_drop(&mut search);
            let index = self.index_for(&search).await?;
            self.read(move |ledger| Ok(index.sources(&ledger, &search, interval_ms))).await?
        }
        .boxed()
    }

    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located> {
        async move {
            let found = self.read(move |ledger| match valid_until_ms {
                // The verdict on a late retry waits for a record after its validity.
                Some(ms) => ledger.lookup_valid_until(&id, ms),
                None => ledger.lookup(&id),
            });
            let found = found.await?;
            Ok(found.map_or_else(|| Located::Absent(unknown_payload(self, &id)), Located::Found))
        }
        .boxed()
    }

    fn masks(&self, _: Sequence) -> BackendFuture<'_, Arc<Masks>> {
        self.read(|ledger| ledger.masks()).boxed()
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        async move {
            let start = Instant::now();
            loop {
                // This is asked first, because the node may catch up right after the lookup.
                let is_behind = self.is_catching_up()?;
                match self.read(move |ledger| ledger.receipt(&id)).await? {
                    Receipted::Unknown if is_behind => return Err(ApiError::not_current()),
                    Receipted::Unknown => return Err(unknown_payload(self, &id)),
                    Receipted::Ready(receipt) => return Ok(receipt),
                    Receipted::NotYet(_) if start.elapsed() >= RECEIPT_WAIT => {
                        return Err(ApiError::receipt_not_ready(&id));
                    }
                    // The delay adds at most an eighth to the wait, beyond the timer's tick.
                    Receipted::NotYet(_) => tokio::time::sleep(start.elapsed() / 8).await,
                }
            }
        }
        .boxed()
    }

    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        self.read(move |ledger| ledger.proposal(sequence)).boxed()
    }

    fn extract_page(&self, scope: Scope, at: Cursor) -> BackendFuture<'_, Page> {
        async move {
            let page = self.read(move |ledger| ledger.extract_page(&scope, at)).await?;
            let first = self.ledger()?.first();
            page.ok_or_else(|| {
                if at.sequence < first {
                    return ApiError::pruned("cursor", first).fix("choose a later start");
                }
                ApiError::unknown_record(at.last)
            })
        }
        .boxed()
    }

    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        self.read(move |ledger| ledger.older_genesis(chain_id)).boxed()
    }

    fn older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> BackendFuture<'_, Option<Vec<EpochStep>>> {
        self.read(move |ledger| ledger.older_epochs(chain_id, from)).boxed()
    }

    fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: CheckpointState,
    ) -> BackendFuture<'_, Option<RecordHeader>> {
        self.read(move |ledger| ledger.epoch_end_record(chain_id, &end)).boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage> {
        async move {
            let page = self.read(move |ledger| {
                // The search passes over nothing that is decided from here on.
                let newest = *ledger.newest().borrow();
                let mut pager = RecordPager::new(from, limit);
                while let Some(next) = pager.wanted() {
                    let found = match &topic {
                        Some(topic) => ledger.first_of(topic, next)?,
                        None => Some(next),
                    };
                    let Some(at) = found else {
                        newest.into_iter().for_each(|newest| pager.skip_through(newest));
                        break;
                    };
                    let Some(decided) = ledger.decided(at, topic.as_ref())? else { break };
                    pager.push(decided);
                }
                Ok((pager.finish(), ledger.pruned()))
            });
            match page.await? {
                // Records went while the page was read, and it may lack them.
                (_, Some(first)) if from < first => Err(ApiError::pruned("from", first)),
                (page, _) => Ok(page),
            }
        }
        .boxed()
    }

    fn binary_records(&self, from: Sequence, limit: usize) -> BackendFuture<'_, Vec<BinaryRecord>> {
        async move {
            let read = self.read(move |ledger| {
                let (mut pager, mut records) = (RecordPager::new(from, limit), Vec::new());
                while let Some(next) = pager.wanted()
                    && let Some(decided) = ledger.decided(next, None)?
                {
                    pager.count(&decided);
                    records.push(decided.into());
                }
                Ok((records, ledger.pruned()))
            });
            match read.await? {
                (_, Some(first)) if from < first => Err(ApiError::pruned("from", first)),
                (records, _) => Ok(records),
            }
        }
        .boxed()
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        self.read(move |ledger| {
            // A node that stops names no newest record.
            let newest = *ledger.newest().borrow();
            let (mut low, mut high) = (from.0, newest.map_or(u64::MAX, |newest| newest.0 + 1));
            if low < high {
                let bounds = ledger.time_bounds(time_ms)?;
                low = bounds.start().0.clamp(low, high);
                high = bounds.end().0.clamp(low, high);
            }
            // A record is never before the one that it follows, so a few of them tell.
            while low < high {
                let middle = low.midpoint(high);
                let time = ledger.time_of(Sequence(middle))?;
                // Retention may delete the oldest records during the search.
                let is_deleted = || ledger.pruned().is_some_and(|first| middle < first.0);
                if time.map_or_else(|| !is_deleted(), |time| time >= time_ms) {
                    high = middle;
                } else {
                    low = middle + 1;
                }
            }
            Ok(Sequence(low))
        })
        .boxed()
    }

    fn ordered(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Sequence> {
        async move {
            let (ordered, newest) = self
                .read(move |ledger| {
                    let newest = *ledger.newest().borrow();
                    Ok((ledger.ordered(lane, height)?, newest))
                })
                .await?;
            let ordered = ordered.or(newest.map(Sequence::next));
            ordered.ok_or_else(|| ApiError::not_ready("this node is stopping"))
        }
        .boxed()
    }

    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>> {
        self.read(move |ledger| {
            let found = ledger.vertex(lane, height)?;
            Ok(found.map(|vertex| vertex.into_view(lane, height)))
        })
        .boxed()
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        let genesis = self.server.genesis().map(|genesis| genesis.encode());
        genesis.ok_or_else(|| ApiError::not_ready("this node has no genesis yet"))
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        self.read(move |ledger| ledger.epoch_ends(from, EPOCHS_BYTES)).boxed()
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(self.ledger()?.first())
    }

    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        Ok(self.ledger()?.pruned())
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(self.ledger()?.newest())
    }

    fn is_catching_up(&self) -> Result<bool, ApiError> {
        Ok(self.ledger()?.is_catching_up()?)
    }

    fn stale_read(&self) -> Result<StaleRead, ApiError> {
        let ledger = self.ledger()?;
        let since_ms = ledger.chain_time_ms().max(ledger.current_at_ms().unwrap_or(0));
        Ok(StaleRead { sequence: self.status().sequence, since_ms })
    }

    fn status(&self) -> NodeStatus {
        self.server.status()
    }

    fn report(&self) -> NodeReport {
        self.server.report()
    }
}
