//! The ledger behind port 8080 of a gateway: equal answers of `w` nodes, or answers that prove
//! themselves.
//!
//! | request | reason to believe the answer |
//! |---|---|
//! | submit | `w` nodes reported alike the record that ordered the payload |
//! | a payload | its bytes hash to its id, and `w` fresh nodes name the same place |
//! | that it is too late for a payload | `w` nodes that hold the records of its time say so |
//! | the receipt of a payload that executed in this epoch | the gateway verified it |
//! | any other receipt | the same, and `w` nodes name the same outcome |
//! | what came before a restore | `w` nodes give the same answer, because the ids are the old chain's |
//! | records, proposals, vertices | `w` nodes give the same answer |
//! | searches, extracts, erasure orders, evidence | the same, from [fresh](super::freshness) nodes |

use super::{
    follower::Chain,
    members::Node,
    relay::{OpenRequest, Relay},
    spans,
};
use crate::{clear_text::ClearText, metrics::Metrics, rate_limit::IntakeAccount};
use cretoai_client::api::{EvidenceList, NodeStatus, RecordPage, VertexView};
use cretoai_control::api::{QuorumStatus, Role};
use cretoai_entry::SourceList;
use cretoai_erasure::Masks;
use cretoai_http_api::{
    ApiError, BackendFuture, Demand, EPOCHS_BYTES, Found, Located, Lookup, PAGE_PAYLOADS, Permit,
    ReadBackend, Search, StaleRead, Submitted, WriteBackend,
};
use cretoai_intake::Rules;
use cretoai_search::{Scan, Scanned};
use cretoai_serve::Caller;
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, NodeId, Origin, Payload, Proposal, Receipt, Sequence,
    SignedGenesis, Topic, decode,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    num::NonZeroU64,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// How long a node may take before the next one gets the same request.
pub(crate) const NEXT: Duration = Duration::from_millis(250);
/// How long a node may take for anything but a submission.
pub(super) const READ: Duration = Duration::from_secs(3);
/// The memory that a payload takes beside its bytes while its client waits: its state in the relay,
/// and its result.
const OVERHEAD: usize = 2 << 10;

/// The reason for a refusal at the entrance of the relay.
const QUEUE_FULL: &str = "too many payloads of this client are queued at this gateway";

pub(super) fn queue_full() -> ApiError {
    ApiError::full(QUEUE_FULL, 1_000)
}

/// A ledger that believes only equal answers of `w` nodes, as one request uses it.
#[derive(Clone)]
pub(crate) struct QuorumBackend {
    pub(crate) chain: Arc<Chain>,
    settings: Arc<Settings>,
    turn: Arc<AtomicUsize>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) clear_text: Arc<ClearText>,
    pub(super) client: Option<IpAddr>,
    /// The rate limit that the admission of an intake request has to apply.
    pub(super) account: Option<Arc<IntakeAccount>>,
    /// The state that the request reads, if it is a stale read.
    pub(super) stale: Option<StaleRead>,
    /// Counts the client's request for as long as its handler has this backend.
    _request: Option<Arc<OpenRequest>>,
}

/// The result of a lookup.
pub(crate) struct Searched {
    pub(crate) found: Option<Lookup>,
    /// Whether any node named a position, even an unconfirmed one.
    pub(crate) has_position: bool,
    /// If nothing was found, the first sequence that the lookup covered at `w` nodes.
    pub(crate) since: Sequence,
}

/// The result of a request for a receipt.
pub(crate) enum Proved {
    Receipt(Box<Receipt>),
    /// No record from `since` on has ordered the payload.
    Absent {
        since: Sequence,
    },
}

/// The configuration of a [`QuorumBackend`].
pub(crate) struct Settings {
    /// The gateway's name in its status.
    pub(crate) name: String,
    /// The file of the chain's genesis.
    pub(crate) genesis: Vec<u8>,
    pub(crate) rules: Rules,
    /// The topics in which clear text may follow digests.
    pub(crate) clear_topics: BTreeSet<Topic>,
    /// How long the small intake requests of a topic may linger.
    pub(crate) linger: BTreeMap<Topic, Duration>,
    pub(crate) anchor_log: Option<cretoai_client::Server>,
}

impl QuorumBackend {
    pub(crate) fn new(chain: Arc<Chain>, metrics: Arc<Metrics>, settings: Settings) -> Self {
        let permitted = settings.clear_topics.clone();
        let clear_text = ClearText::new(settings.rules.clone(), permitted, metrics);
        let clear_text = Arc::new(clear_text);
        let (settings, relay) = (Arc::new(settings), Arc::new(Relay::new()));
        Self {
            chain,
            settings,
            relay,
            clear_text,
            turn: Arc::default(),
            client: None,
            account: None,
            stale: None,
            _request: None,
        }
    }

    /// Returns a backend that names `client` to the nodes. They see all requests come from the
    /// gateway's address, so one client could otherwise use up the limits of that address.
    pub(crate) fn for_client(
        &self,
        client: Option<Caller>,
        account: Option<Arc<IntakeAccount>>,
        stale: Option<StaleRead>,
    ) -> Self {
        let client = client.map(IpAddr::from);
        let request = client.is_some().then(|| Arc::new(self.relay.concurrency.open(client)));
        Self { client, account, stale, _request: request, ..self.clone() }
    }

    /// Returns the refusal for a payload that `w` nodes lack in the records from `since` on.
    fn absent(&self, id: &Hash, since: Sequence) -> ApiError {
        if let Err(error) = self.require_current() {
            return error;
        }
        let (unknown, since) = (ApiError::unknown_payload(id), since.max(self.chain.first()));
        if since > Sequence(1) { unknown.possibly_pruned(since) } else { unknown }
    }

    /// The nodes in the order in which this request asks them. The next one begins elsewhere.
    pub(super) fn nodes(&self) -> Vec<Node> {
        let nodes = self.chain.nodes(self.turn.fetch_add(1, Ordering::Relaxed));
        let Some(client) = self.client else { return nodes };
        let ask = |node: Node| Node { server: node.server.on_behalf_of(client), ..node };
        nodes.into_iter().map(ask).collect()
    }

    pub(super) fn ready(&self) -> Result<(), ApiError> {
        match self.chain.hindrance() {
            None => Ok(()),
            Some(why) => Err(ApiError::not_ready(&format!("this gateway {why}"))),
        }
    }
}

impl WriteBackend for QuorumBackend {
    fn time_ms(&self) -> Result<u64, ApiError> {
        self.ready()?;
        Ok(self.chain.head().map_or(0, |head| head.time_ms).max(self.chain.clock.time_ms()))
    }

    fn is_too_late(&self, payload: Payload) -> BackendFuture<'_, bool> {
        self.never_executes(payload).boxed()
    }

    fn submit(&self, payload: Payload, wait: Duration) -> BackendFuture<'_, Submitted> {
        async move {
            if let Some(topic) = &payload.topic {
                self.admit_clear_text(topic).await?;
            }
            let result = self.submit_payloads(vec![payload], wait).await?.next();
            result.ok_or_else(|| ApiError::internal("a payload got no result"))?
        }
        .boxed()
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        wait: Duration,
    ) -> BoxFuture<'_, Vec<Result<Submitted, ApiError>>> {
        self.submit_batch(payloads, wait).boxed()
    }

    fn admit_payloads(&self) -> Result<(), ApiError> {
        if self.relay.admits(self.client) { Ok(()) } else { Err(queue_full()) }
    }

    fn admit_entries(&self) -> Result<(), ApiError> {
        let is_admitted = self.relay.concurrency.admits(self.client);
        if is_admitted { Ok(()) } else { Err(ApiError::overloaded(QUEUE_FULL)) }
    }

    fn admit_request(&self, demand: Demand) -> BackendFuture<'_, Option<Box<dyn Permit>>> {
        async move { Ok(Some(Box::new(self.permit(demand).await?) as Box<dyn Permit>)) }.boxed()
    }

    fn linger(&self, topic: &Topic) -> Duration {
        self.settings.linger.get(topic).copied().unwrap_or_default()
    }

    fn commit<'a>(
        &'a self,
        payloads: &'a [Payload],
        timeout: Duration,
    ) -> BackendFuture<'a, Vec<Hash>> {
        async move { self.submit_own(payloads.to_vec(), timeout).await?.executed(timeout).await }
            .boxed()
    }

    fn intake_rules(&self) -> Option<Rules> {
        Some(self.settings.rules.clone())
    }

    fn overhead(&self) -> usize {
        OVERHEAD
    }

    /// The genesis names the newest of the older chains alone. So a payload that any of them
    /// ordered has the id in its record.
    fn older_id<'a>(&'a self, payload: &'a Payload) -> BackendFuture<'a, Option<Hash>> {
        async move {
            let is_older = |origin: &&Origin| payload.valid_until_ms < origin.time_ms;
            let Some(origin) = self.chain.genesis.origin.as_ref().filter(is_older) else {
                return Ok(None);
            };
            let recorded = self.recorded_id(payload).await;
            Ok(Some(recorded.unwrap_or_else(|| payload.id(origin.chain_id))))
        }
        .boxed()
    }

    fn evidence(&self, first: usize, count: usize) -> BackendFuture<'_, EvidenceList> {
        async move {
            let path = format!("/v1/evidence?from={first}");
            let mut list: EvidenceList = self.read(&path, |list, _| Some(list)).await?;
            list.items.truncate(count);
            Ok(list)
        }
        .boxed()
    }

    fn anchor_log(&self) -> Option<&cretoai_client::Server> {
        self.settings.anchor_log.as_ref()
    }
}

impl ReadBackend for QuorumBackend {
    fn search(&self, search: Search) -> BackendFuture<'_, Found> {
        spans::search(search, |span| self.find_entries(span)).boxed()
    }

    fn scan(&self, scan: Scan) -> BackendFuture<'_, Scanned> {
        self.scan_page(scan).boxed()
    }

    fn prefers_scans(&self) -> bool {
        true
    }

    fn is_catching_up(&self) -> Result<bool, ApiError> {
        self.ready()?;
        Ok(self.chain.is_catching_up())
    }

    fn stale_read(&self) -> Result<StaleRead, ApiError> {
        self.chain.stale_read()
    }

    fn sources(
        &self,
        search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> BackendFuture<'_, SourceList> {
        spans::sources(search, interval_ms, move |span| self.count_sources(span, interval_ms))
            .boxed()
    }

    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located> {
        async move {
            let Searched { found, since, .. } = self.find_payload(id, valid_until_ms).await?;
            Ok(found.map_or_else(|| Located::Absent(self.absent(&id, since)), Located::Found))
        }
        .boxed()
    }

    /// The refusal depends on what the nodes hold now, so this looks up an id that no payload has.
    fn hidden_payload(&self, id: Hash) -> BoxFuture<'_, ApiError> {
        async move {
            match self.find_payload(Hash::of_bytes(&id.0), None).await {
                Ok(searched) => self.absent(&id, searched.since),
                Err(error) => error,
            }
        }
        .boxed()
    }

    fn masks(&self, from: Sequence) -> BackendFuture<'_, Arc<Masks>> {
        self.agreed_masks(from).boxed()
    }

    fn has_hidden_entries<'a>(&'a self, topic: &'a Topic) -> BackendFuture<'a, bool> {
        self.is_topic_hidden(topic).boxed()
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        async move {
            match self.proof(id).await? {
                Proved::Receipt(receipt) => Ok(receipt),
                Proved::Absent { since } => Err(self.absent(&id, since)),
            }
        }
        .boxed()
    }

    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        async move {
            let path = format!("/v1/records/{sequence}/proposal");
            let parse = |response: cretoai_client::Answer| decode(&response.octets().ok()?).ok();
            self.read_with::<Proposal>(&path, parse, |proposal, _| Some(proposal)).await.map(Some)
        }
        .boxed()
    }

    fn extract_page(&self, scope: Scope, cursor: Cursor) -> BackendFuture<'_, Page> {
        self.agreed_page(scope, cursor).boxed()
    }

    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        self.find_genesis(chain_id).boxed()
    }

    fn older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> BackendFuture<'_, Option<Vec<EpochStep>>> {
        self.agreed_older_epochs(chain_id, from).boxed()
    }

    fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: cretoai_types::CheckpointState,
    ) -> BackendFuture<'_, Option<cretoai_verify::anchor::RecordHeader>> {
        self.find_epoch_end(chain_id, end).boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage> {
        async move {
            self.ready()?;
            let (mut page, first) = self.chain.recent(from.0, limit, topic.as_ref());
            if from.0 < first {
                page = match &topic {
                    Some(topic) => self.older_of(topic, from, first, limit).await?,
                    None => self.older(from, first, limit).await?,
                };
                // No older record has the topic, and the ones that are kept may.
                if page.records.is_empty() && page.next > from.0 {
                    return self.records(Sequence(page.next), limit, topic).await;
                }
                let mut payloads = 0;
                let within = page.records.iter().take_while(|record| {
                    let fits = payloads < PAGE_PAYLOADS;
                    payloads += record.payloads.len();
                    fits
                });
                let within = within.count();
                if let Some(beyond) = page.records.get(within) {
                    page.next = beyond.sequence;
                }
                page.records.truncate(within);
            }
            Ok(page)
        }
        .boxed()
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        async move {
            self.ready()?;
            // Nodes may not all have the newest record yet, so answer from what this gateway
            // believes.
            if let Some(head) = self.chain.head().filter(|head| head.time_ms < time_ms) {
                return Ok(from.max(Sequence(head.sequence + 1)));
            }
            // Nodes that pruned the beginning would refuse to start there.
            let path = format!("/v1/records?time={time_ms}&limit=1");
            let newest = self.newest_sequence();
            let covered = |page, first| self.covers(&page, first, newest).then_some(page);
            let page: RecordPage = self.read(&path, covered).await?;
            let first = page.records.first().map_or(page.next, |first| first.sequence);
            Ok(from.max(Sequence(first)))
        }
        .boxed()
    }

    fn ordered(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Sequence> {
        async move {
            self.ready()?;
            // Nodes may not all have the newest record yet, so answer from what this gateway
            // believes.
            let (head, members) = (self.chain.head(), self.chain.members());
            let head = head.filter(|head| head.epoch == members.validators.epoch.0);
            let position = members.validators.position(lane);
            if let Some((head, at)) = head.zip(position)
                && head.lanes.get(at).is_some_and(|reached| *reached < height.0)
            {
                return Ok(Sequence(head.sequence + 1));
            }
            // The vertex may be ordered while the nodes answer, so note the newest sequence before.
            let newest = *self.chain.newest().borrow();
            let newest = newest.ok_or_else(|| ApiError::not_ready("this gateway is stopping"))?;
            let vote = |page: RecordPage, first| {
                // A Byzantine node may name a record that has not reached the vertex.
                let is_plausible =
                    page.records.first().is_none_or(|record| self.reaches(record, lane, height));
                let is_vote = is_plausible && self.covers(&page, first, newest.0);
                is_vote.then_some(RecordPage { next: 0, ..page })
            };
            let path = format!("/v1/records?vertex={lane}/{height}&limit=1");
            let page = self.read(&path, vote).await?;
            Ok(page.records.first().map_or(newest.next(), |record| Sequence(record.sequence)))
        }
        .boxed()
    }

    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>> {
        async move {
            let path = format!("/v1/vertices/{lane}/{height}");
            self.read::<VertexView>(&path, |vertex, _| Some(vertex)).await.map(Some)
        }
        .boxed()
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        Ok(self.settings.genesis.clone())
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        std::future::ready(Ok(self.chain.epochs(from, EPOCHS_BYTES))).boxed()
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(self.chain.first())
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        self.ready()?;
        Ok(match self.stale {
            Some(stale) => watch::channel(Some(Sequence(stale.sequence))).1,
            None => self.chain.newest(),
        })
    }

    /// A gateway follows the chain without a vote, as a learner does.
    fn status(&self) -> NodeStatus {
        let members = self.chain.members();
        let (head, hindrance) = (self.chain.head(), self.chain.hindrance());
        let quorum = members.validators.quorum();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let sequence = self.chain.sequence();
        NodeStatus {
            name: self.settings.name.clone(),
            role: Role::Learner,
            chain_id: Some(self.chain.id.to_string()),
            epoch: members.validators.epoch.0,
            sequence,
            chain_hash: head.as_ref().map_or_else(String::new, |head| head.chain_hash.clone()),
            time_ms: head.as_ref().map_or(0, |head| head.time_ms),
            first: self.chain.first().0,
            quorum: Some(QuorumStatus {
                members: count(quorum.n),
                required: count(quorum.q),
                fault_tolerance: count(quorum.f),
            }),
            peers: self.chain.peers(),
            version: env!("CARGO_PKG_VERSION").into(),
            storage_low: self.chain.is_full(),
            ready: hindrance.is_none(),
            waiting_for: hindrance.unwrap_or_default(),
            ..NodeStatus::default()
        }
    }
}
