//! Nodes that serve the real API from one chain in memory, each with its own behaviour, and
//! gateways before them.

use axum::{
    Router,
    body::Body,
    extract::{ConnectInfo, State},
    http::{Method, Request, StatusCode, header::DATE},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use clap::Parser;
use cretoai_client::{
    Client, Credentials, Naming, Server,
    api::{
        EvidenceList, NodeStatus, OrderedPayload, OutcomeWord, Place, RecordPage, RecordView,
        VertexView,
    },
};
use cretoai_control::report::NodeReport;
use cretoai_control::{api::Role, keys::SecretKey, tls::server_config};
use cretoai_entry::{EntryView, SourceList};
use cretoai_erasure::{Order, OrderList, Reason, RecordedOrder, Target, Verb};
use cretoai_gateway::{Arguments, Listening, run_until};
use cretoai_http_api::{
    ApiError, BackendFuture, Backends, Description, Found, Located, Lookup, PAGE_PAYLOADS,
    Progress, ReadBackend, Search, Submitted, WriteBackend, api_router, unix_ms, unknown_payload,
};
use cretoai_intake::Rules;
use cretoai_search::{Goal, ListedEntry, REVISION, Scan, Scanned};
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use cretoai_types::{
    AdminPolicy, CheckpointCertificate, CheckpointState, Epoch, EpochPin, EpochStep, Genesis,
    GenesisMember, Hash, Height, Member, MerklePath, NodeId, Origin, Outcome, OutcomeLeaf, Payload,
    Proposal, PublicKey, Receipt, ReceiptProof, RecordLink, Sequence, SignedGenesis, Topic,
    Validators, View, outcomes_root,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::FutureExt;
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{oneshot, watch},
    task::JoinHandle,
};
use tower::ServiceExt;

const CHAIN: &str = "chain";
/// The first record of nodes with a partial history.
pub const PARTIAL: u64 = 6;

/// The behaviour of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    Honest,
    /// No server listens at the node's address.
    Dead,
    /// Connections open, and no request is answered.
    Silent,
    /// The node calls payloads final that were never ordered, and reports other records.
    Lies,
    /// The node names the true place of a payload, with bytes of its own.
    Forges,
    /// The node takes a second and a half to order a payload.
    Slow,
    /// The node tells the outcome of a payload a tenth of a second after the records do.
    Late,
    /// The node is full for payloads whose last byte is odd.
    RefusesOdd,
    /// The node never answers a question for a receipt.
    Withholds,
    /// The node gives the receipt of the last copy of a payload.
    Repeats,
    /// The connection breaks once the node has a request.
    Breaks,
    /// The node takes no more payloads.
    Full,
    /// The node sheds the first payload that it gets.
    Sheds,
    /// The node calls every payload invalid.
    Strict,
    /// The node refuses every payload with a megabyte of words.
    Rambles,
    /// The server at the node's address does not have the validator's key.
    Impostor,
    /// The node has pruned the records before [`PARTIAL`].
    Pruned,
    /// The node joined a restored chain at [`PARTIAL`], and does not call older records pruned.
    Joined,
    /// The node has backfilled down to [`PARTIAL`] so far.
    Backfilling,
    /// It has lost a file of ids, so only a lookup that names its validity succeeds.
    LacksIds,
    /// The node claims the whole history, and denies every payload.
    Denies,
    /// The node says in its first status that it is still opening its store. It then takes long to
    /// read old records.
    Starting,
    /// The node takes 700 ms to look a payload up.
    Loaded,
    /// The node takes 1.2 s to accept a payload, and drops it if the request is cancelled.
    Overloaded,
    /// The node streams records, but never responds to a submission.
    Hangs,
}

/// One decision: its record and its proof.
#[derive(Clone)]
struct Decided {
    view: RecordView,
    payload: Payload,
    receipt: Receipt,
}

/// Makes the response of the node with an index to a scan.
type ScanHandler = Box<dyn Fn(usize, &Request<Body>) -> Response + Send>;

/// The chain that the honest nodes have.
struct Shared {
    genesis: Genesis,
    /// The histories that the chain continues, the oldest first.
    origins: Vec<Origin>,
    keys: Vec<SecretKey>,
    chain: Mutex<Vec<Decided>>,
    /// The ends of all epochs so far.
    ends: Mutex<Vec<EpochStep>>,
    newest: watch::Sender<Option<Sequence>>,
    /// The first record that the nodes keep.
    first: AtomicU64,
    /// The nodes' clocks less this machine's, in milliseconds.
    ahead_ms: AtomicI64,
    /// How long the nodes take to say that there is no record, in milliseconds.
    hesitation: AtomicU64,
    /// Whether the nodes are of the previous release, which refuses this one's `revision`.
    older: AtomicBool,
    /// Whether the nodes ignore the parameters `vertex` of a list and `chain` of a genesis.
    ignores_parameters: AtomicBool,
    /// Without it, the nodes know no scans.
    scans: Mutex<Option<ScanHandler>>,
    /// The erasure orders of pruned records, which a node lists only without `from`.
    pruned_orders: Mutex<OrderList>,
    /// The erasure orders of the newest records.
    recent_orders: Mutex<OrderList>,
    /// Whether a proposal waits for a quorum.
    lacks_quorum: AtomicBool,
    /// How many more questions about payloads come to nodes that have not executed them yet.
    behind: Mutex<u64>,
    /// How many more times a node cannot read its records. It then ends the reader's stream.
    unreadable: Mutex<u64>,
    /// The methods of requests, with the addresses of the clients that they were made for.
    clients: Mutex<BTreeSet<String>>,
    /// The connections on which payloads came.
    connections: Mutex<BTreeSet<SocketAddr>>,
    /// The nodes that got payloads, by their position.
    chosen: Mutex<BTreeSet<usize>>,
    /// The content type of each request with payloads.
    posts: Mutex<Vec<String>>,
    /// The header `Accept` of each request for the stream of records.
    stream_requests: Mutex<Vec<String>>,
    /// The node whose stream opens before any other.
    first_stream: Mutex<Option<usize>>,
    /// Whether new records list their payload many times, so that nodes may send their hashes.
    has_large_records: AtomicBool,
}

pub fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

impl Shared {
    fn time_ms(&self) -> u64 {
        unix_ms().saturating_add_signed(self.ahead_ms.load(Ordering::SeqCst))
    }

    /// Orders a payload in a new record, and has three of four validators sign it.
    fn decide(&self, payload: Payload) -> Place {
        let mut chain = self.chain.lock().unwrap();
        let sequence = Sequence(chain.len() as u64 + 1);
        let origin = self.origins.iter().find(|origin| sequence <= origin.sequence());
        let chain_id = origin.map_or_else(|| self.genesis.chain_id(), |origin| origin.chain_id);
        let id = payload.id(chain_id);
        let before = chain.iter().find(|decided| decided.view.payloads[0].id == id.to_string());
        let outcome = match before {
            // The time of a record is its sequence.
            _ if payload.valid_until_ms < sequence.0 => Outcome::Expired,
            Some(before) => Outcome::Duplicate { executed_at: Sequence(before.view.sequence) },
            None => Outcome::Executed,
        };
        let leaf = OutcomeLeaf { index: 0, topic: payload.topic.clone(), payload: id, outcome };
        let outcomes = outcomes_root(std::slice::from_ref(&leaf));
        let record = RecordLink { digest: id, vertices: id, outcomes };
        let previous = chain.last().map_or(Hash::ZERO, |last| {
            last.receipt.record.chain_hash(last.receipt.previous, last.receipt.sequence)
        });
        let chain_hash = record.chain_hash(previous, sequence);
        let epochs = self.ends.lock().unwrap().clone();
        let epoch = Epoch(epochs.len() as u64);
        let state = CheckpointState {
            epoch,
            sequence,
            chain_hash,
            tips: Vec::new(),
            root: id,
            successor: None,
        };
        let message = state.signing_message(chain_id);
        let signatures = (0..3).zip(&self.keys).map(|(id, key)| (NodeId(id), key.sign(&message)));
        let proof = CheckpointCertificate { signatures: signatures.collect(), state };
        let receipt = Receipt {
            chain_id,
            epochs,
            sequence,
            path: MerklePath::of(&[leaf.hash()], 0).unwrap(),
            leaf,
            previous,
            record,
            following: Vec::new(),
            proof: ReceiptProof::Checkpoint(proof),
        };
        let place = Place { sequence, index: 0, chain_hash, time_ms: sequence.0, outcome };
        let mut view = RecordView {
            sequence: sequence.0,
            epoch: epoch.0,
            chain_hash: chain_hash.to_string(),
            time_ms: sequence.0,
            lanes: vec![sequence.0; 4],
            payloads: vec![OrderedPayload {
                index: 0,
                id: id.to_string(),
                topic: payload.topic.as_ref().map(|topic| topic.as_str().to_owned()),
                outcome: OutcomeWord::from(outcome),
                executed_at: cretoai_client::api::executed_at(outcome),
            }],
        };
        if self.has_large_records.load(Ordering::SeqCst) {
            let first = view.payloads[0].clone();
            view.payloads.extend((1..200).map(|index| OrderedPayload { index, ..first.clone() }));
        }
        chain.push(Decided { view, payload, receipt });
        drop(chain);
        self.newest.send_replace(Some(sequence));
        place
    }
}

/// One node.
struct Node {
    index: usize,
    shared: Arc<Shared>,
    manner: Manner,
    has_started: AtomicBool,
}

impl Node {
    fn lies(&self) -> bool {
        self.manner == Manner::Lies
    }

    fn first_held(&self) -> u64 {
        match self.manner {
            Manner::Pruned | Manner::Joined | Manner::Backfilling => PARTIAL,
            _ => self.shared.first.load(Ordering::SeqCst),
        }
    }

    /// Orders a payload after a pause, and returns its place so much later.
    fn decide_after(&self, pause_ms: u64, late_ms: u64, payload: Payload) -> JoinHandle<Place> {
        let shared = Arc::clone(&self.shared);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let place = shared.decide(payload);
            tokio::time::sleep(Duration::from_millis(late_ms)).await;
            place
        })
    }

    /// The record of a payload, if the node has executed it.
    fn decided(&self, id: Hash) -> Option<Decided> {
        let mut behind = self.shared.behind.lock().unwrap();
        if *behind > 0 {
            *behind -= 1;
            return None;
        }
        let chain = self.shared.chain.lock().unwrap();
        let mut held = chain.iter().filter(|decided| decided.view.sequence >= self.first_held());
        let found = held.find(|decided| decided.receipt.leaf.payload == id);
        found.filter(|_| self.manner != Manner::Denies).cloned()
    }
}

fn ready<'a, T: Send + 'a>(value: Result<T, ApiError>) -> BackendFuture<'a, T> {
    std::future::ready(value).boxed()
}

impl Node {
    fn find(&self, id: Hash) -> BackendFuture<'_, Option<Lookup>> {
        if self.manner == Manner::LacksIds {
            return async { Err(ApiError::not_ready("a file of ids is missing")) }.boxed();
        }
        self.find_retry(id, u64::MAX)
    }

    fn find_retry(&self, id: Hash, _: u64) -> BackendFuture<'_, Option<Lookup>> {
        let found = self.decided(id).map(|decided| {
            let mut place = decided.view.place(&decided.view.payloads[0]).unwrap();
            if self.lies() {
                place.sequence = place.sequence.next();
            }
            let mut payload = decided.payload;
            if self.manner == Manner::Forges {
                payload.data.push(0);
            }
            Lookup::Final { place, payload }
        });
        async move {
            if self.manner == Manner::Loaded {
                tokio::time::sleep(Duration::from_millis(700)).await;
            }
            Ok(found)
        }
        .boxed()
    }
}

impl WriteBackend for Node {
    fn time_ms(&self) -> Result<u64, ApiError> {
        Ok(self.shared.time_ms())
    }

    fn accepts_relayed_entries(&self) -> bool {
        true
    }

    fn is_too_late(&self, _: Payload) -> BackendFuture<'_, bool> {
        ready(Ok(!self.shared.lacks_quorum.load(Ordering::SeqCst)))
    }

    fn older_id<'a>(&'a self, payload: &'a Payload) -> BackendFuture<'a, Option<Hash>> {
        let mut origins = self.shared.origins.iter();
        let origin = origins.find(|origin| payload.valid_until_ms < origin.time_ms);
        ready(Ok(origin.map(|origin| payload.id(origin.chain_id))))
    }

    fn submit(&self, payload: Payload, wait: Duration) -> BackendFuture<'_, Submitted> {
        let id = payload.id(self.shared.genesis.chain_id());
        let is_first = self.shared.chosen.lock().unwrap().insert(self.index);
        async move {
            let place = match self.manner {
                Manner::Sheds if is_first => {
                    let status = StatusCode::SERVICE_UNAVAILABLE;
                    return Err(ApiError::new(status, "too_many_connections", "too many requests"));
                }
                Manner::Full => return Err(ApiError::full("this node is full", 1_000)),
                Manner::Rambles => return Err(ApiError::full(&"x".repeat(1 << 20), 1_000)),
                Manner::Strict => {
                    let status = StatusCode::BAD_REQUEST;
                    return Err(ApiError::new(status, "bad_header", "its time is over"));
                }
                Manner::Lies => {
                    let outcome = Outcome::Executed;
                    Place { sequence: Sequence(1), index: 9, chain_hash: id, time_ms: 1, outcome }
                }
                Manner::Slow | Manner::Late => {
                    let place = match self.manner {
                        Manner::Slow => self.decide_after(1_500, 0, payload),
                        _ => self.decide_after(50, 100, payload),
                    };
                    match tokio::time::timeout(wait, place).await {
                        Ok(place) => place.unwrap(),
                        Err(_) => return Ok(Submitted { id, progress: Progress::Pending }),
                    }
                }
                Manner::RefusesOdd if payload.data.last().unwrap() % 2 == 1 => {
                    return Err(ApiError::full("this node is full", 1_000));
                }
                Manner::Hangs => std::future::pending().await,
                Manner::Overloaded => {
                    tokio::time::sleep(Duration::from_millis(1_200)).await;
                    self.shared.decide(payload)
                }
                _ => self.shared.decide(payload),
            };
            Ok(Submitted { id, progress: Progress::Ordered(place) })
        }
        .boxed()
    }

    fn evidence(&self, _: usize, _: usize) -> BackendFuture<'_, EvidenceList> {
        let chain_id = self.shared.genesis.chain_id().to_string();
        let total = if self.lies() { 5 } else { 0 };
        ready(Ok(EvidenceList { chain_id, total, items: Vec::new(), next: None }))
    }

    fn intake_rules(&self) -> Option<Rules> {
        None
    }
}

impl ReadBackend for Node {
    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located> {
        let found = valid_until_ms.map_or_else(|| self.find(id), |end| self.find_retry(id, end));
        let absent = move || Located::Absent(unknown_payload(self, &id));
        async move { Ok(found.await?.map_or_else(absent, Located::Found)) }.boxed()
    }

    fn sources(&self, _: Search, _: Option<std::num::NonZeroU64>) -> BackendFuture<'_, SourceList> {
        ready(Err(ApiError::not_ready("it lists no sources")))
    }

    fn older_genesis(&self, _: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        ready(Ok(None))
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        if self.manner == Manner::Withholds {
            return std::future::pending().boxed();
        }
        let mut decided = self.decided(id);
        if self.manner == Manner::Repeats {
            let chain = self.shared.chain.lock().unwrap();
            decided = chain.iter().rfind(|decided| decided.receipt.leaf.payload == id).cloned();
        }
        ready(decided.map_or_else(
            || Err(ApiError::unknown_payload(&id)),
            |decided| {
                let mut receipt = Box::new(decided.receipt);
                if self.lies() {
                    receipt.leaf.outcome = Outcome::Expired;
                }
                Ok(receipt)
            },
        ))
    }

    /// The topic, in place of frames.
    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        let time_ms = if self.lies() { 0 } else { sequence.0 };
        let (prev, origin_view, cut) = (Hash::ZERO, View(0), Vec::new());
        ready(Ok(Some(Proposal { sequence, prev, time_ms, origin_view, cut })))
    }

    fn extract_page(&self, scope: Scope, _: Cursor) -> BackendFuture<'_, Page> {
        let bytes = if self.lies() { "forged" } else { scope.topic.as_str() }.into();
        ready(Ok(Page { bytes, next: None }))
    }

    /// One entry for each record of the range, in ascending pages.
    fn search(&self, search: Search) -> BackendFuture<'_, Found> {
        let sender = Some(if self.manner == Manner::Lies { "forged" } else { "true" }.to_owned());
        let entry = |sequence| EntryView { sequence, sender: sender.clone(), ..Default::default() };
        let first = search.cursor.map_or(search.from, |after| after.sequence + 1);
        let entries = (first..=search.to).take(search.limit).map(entry);
        let entries: Vec<_> = entries.filter(|_| self.manner != Manner::Denies).collect();
        let next = entries.last().filter(|last| last.sequence < search.to).map(EntryView::cursor);
        ready(Ok(Found { entries, next, ..Found::default() }))
    }

    /// The entries of a search. A scan with another goal or with a selection finds nothing.
    fn scan(&self, scan: Scan) -> BackendFuture<'_, Scanned> {
        if scan.goal != Goal::Entries || scan.search.event.selection.is_some() {
            return ready(Ok(Scanned::default()));
        }

        async move {
            let Found { entries, next, .. } = self.search(scan.search).await?;
            let entries = entries.into_iter().map(ListedEntry::from).collect();
            Ok(Scanned { entries, next, ..Scanned::default() })
        }
        .boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage> {
        if let Ok(Some(first)) = self.pruned()
            && from < first
        {
            return ready(Err(ApiError::pruned("from", first)));
        }
        let mut unreadable = self.shared.unreadable.lock().unwrap();
        if *unreadable > 0 {
            *unreadable -= 1;
            return ready(Err(ApiError::internal("a fault of the disk")));
        }
        drop(unreadable);
        let chain = self.shared.chain.lock().unwrap();
        let records = chain.iter().skip(usize::try_from(from.0).unwrap() - 1);
        let records = records.filter(|one| topic.is_none() || one.payload.topic == topic);
        let most = limit.min(PAGE_PAYLOADS);
        let mut records: Vec<RecordView> =
            records.take(most).map(|decided| decided.view.clone()).collect();
        if self.lies() {
            records.iter_mut().for_each(|record| record.payloads[0].outcome = OutcomeWord::Expired);
        }
        let next = match records.last() {
            Some(last) if records.len() == most => last.sequence + 1,
            _ => from.0.max(chain.len() as u64 + 1),
        };
        let hesitation = if records.is_empty() {
            Duration::from_millis(self.shared.hesitation.load(Ordering::SeqCst))
        } else if self.manner == Manner::Starting {
            Duration::from_secs(600)
        } else {
            Duration::ZERO
        };
        async move {
            tokio::time::sleep(hesitation).await;
            Ok(RecordPage { records, next, newest: None })
        }
        .boxed()
    }

    /// The time of a record is its sequence.
    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        let newest = self.shared.chain.lock().unwrap().len() as u64;
        ready(Ok(from.max(Sequence(time_ms.min(newest + 1)))))
    }

    /// Each record orders one vertex of each lane.
    fn ordered(&self, _: NodeId, height: Height) -> BackendFuture<'_, Sequence> {
        if self.shared.ignores_parameters.load(Ordering::SeqCst) {
            return ready(self.first());
        }
        let newest = self.shared.chain.lock().unwrap().len() as u64;
        ready(Ok(Sequence(height.0.min(newest + 1))))
    }

    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>> {
        let chain = self.shared.chain.lock().unwrap();
        let found = chain.iter().find(|decided| decided.view.sequence == height.0);
        ready(Ok(found.map(|decided| VertexView {
            author: lane.0,
            height: height.0,
            id: decided.view.chain_hash.clone(),
            sequence: if self.lies() { 1 } else { decided.view.sequence },
            timestamp_ms: decided.view.time_ms,
            payloads: decided.view.payloads.clone(),
            parent: None,
            links: Some(Vec::new()),
        })))
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        Err(ApiError::not_ready("a gateway has its own genesis"))
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        let ends = self.shared.ends.lock().unwrap();
        // One at a time, as if they were long.
        ready(Ok(ends.iter().skip(usize::try_from(from.0).unwrap()).take(1).cloned().collect()))
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(Sequence(self.first_held()))
    }

    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        Ok(Some(self.first()?)
            .filter(|first| *first > Sequence(1) && self.manner != Manner::Joined))
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(self.shared.newest.subscribe())
    }

    fn report(&self) -> NodeReport {
        let backfill = (self.manner == Manner::Backfilling).then(Default::default);
        NodeReport { backfill, ..self.status().into() }
    }

    fn status(&self) -> NodeStatus {
        if self.manner == Manner::Starting && !self.has_started.swap(true, Ordering::SeqCst) {
            return NodeStatus { role: Role::Waiting, ..NodeStatus::default() };
        }
        let newest = self.shared.newest.borrow().map_or(0, |newest| newest.0);
        NodeStatus {
            name: "node".into(),
            role: Role::Validator,
            chain_id: Some(self.shared.genesis.chain_id().to_string()),
            active: true,
            epoch: self.shared.ends.lock().unwrap().len() as u64,
            sequence: if self.lies() { u64::MAX } else { newest },
            first: self.first_held(),
            ready: true,
            ..NodeStatus::default()
        }
    }
}

/// Notes the client and the connection of a request. Answers have the time of the nodes' clocks.
async fn dated(
    State(shared): State<Arc<Shared>>,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    if shared.older.load(Ordering::SeqCst) {
        let uri =
            request.uri().to_string().replace(&format!("revision={REVISION}"), "revision=255");
        *request.uri_mut() = uri.parse().unwrap();
    }
    if let Some(client) = request.headers().get("x-forwarded-for") {
        let made = format!("{} {}", request.method(), client.to_str().unwrap());
        shared.clients.lock().unwrap().insert(made);
    }
    if let Some(ConnectInfo(from)) = request.extensions().get::<ConnectInfo<SocketAddr>>()
        && request.method() == Method::POST
    {
        shared.connections.lock().unwrap().insert(*from);
        let form = request.headers()["content-type"].to_str().unwrap();
        shared.posts.lock().unwrap().push(form.to_owned());
    }
    let mut answer = next.run(request).await;
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(shared.time_ms()));
    answer.headers_mut().insert(DATE, date.parse().unwrap());
    answer
}

struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

/// Serves one caller alone, by TLS with raw public keys.
async fn serve_one(
    api: Router,
    own: &SecretKey,
    caller: PublicKey,
) -> (SocketAddr, JoinHandle<()>) {
    let admit = move |key: &PublicKey| *key == caller;
    let tls = server_config(own, Arc::new(admit), b"http/1.1").unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(any, "any", Limits::new(256)).await.unwrap().with_tls(tls);
    let address = listener.local_addr().unwrap();
    let service = move |request: Request<Arriving>| {
        let answer = api.clone().oneshot(request.map(Body::new));
        async move { answer.await.unwrap() }
    };
    let task = tokio::spawn(async move {
        let (_open, closing) = watch::channel(false);
        listener.serve(service, Arc::new(Unwatched), closing).await;
    });
    (address, task)
}

/// Four nodes.
pub struct World {
    pub genesis: SignedGenesis,
    shared: Arc<Shared>,
    /// The base addresses of the nodes.
    addresses: Vec<String>,
    served: Vec<JoinHandle<()>>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.served.iter().for_each(JoinHandle::abort);
    }
}

impl World {
    pub async fn new(manners: [Manner; 4]) -> Self {
        Self::made(manners, None, &[], None).await
    }

    /// Nodes of a chain that was restored from backups, each with this many records.
    pub async fn restored(manners: [Manner; 4], kept: &[u64]) -> Self {
        Self::made(manners, None, kept, None).await
    }

    /// Nodes that serve only the holder of this key, by TLS.
    pub async fn closed(manners: [Manner; 4], gateway: PublicKey) -> Self {
        Self::made(manners, Some(gateway), &[], None).await
    }

    /// Other nodes with the same genesis and keys and an empty chain, as old copies would be.
    pub async fn copy(&self) -> Self {
        Self::made([Manner::Honest; 4], None, &[], Some(self.genesis.genesis.clone())).await
    }

    /// The pin of the newest epoch, which is not the first.
    pub fn pin(&self) -> String {
        EpochPin::of(&self.shared.ends.lock().unwrap().last().unwrap().validators).to_string()
    }

    /// The argument that gives the address of one of these nodes to a validator name.
    pub fn node_as(&self, index: usize, name: &str) -> String {
        format!("--node={name}={}", self.addresses[index])
    }

    async fn made(
        manners: [Manner; 4],
        gateway: Option<PublicKey>,
        kept: &[u64],
        genesis: Option<Genesis>,
    ) -> Self {
        // Under `cargo test` all tests share one process and its limit of open files.
        if let Err(error) = cretoai_serve::raise_file_limit() {
            eprintln!("{error}");
        }
        let keys: Vec<SecretKey> = (0..4).map(key).collect();
        let admin = key(200);
        let members = keys.iter().enumerate().map(|(index, key)| {
            let name = format!("node-{index}");
            let proof = key.sign(&Genesis::possession_message(CHAIN, &name));
            GenesisMember { name, key: key.public_key().clone(), proof }
        });
        let admins = AdminPolicy::one(admin.public_key().clone());
        let mut genesis =
            genesis.unwrap_or_else(|| Genesis::new(CHAIN, admins, members.collect(), 100));
        let mut origins = Vec::new();
        for kept in kept {
            let state = CheckpointState {
                epoch: Epoch(0),
                sequence: Sequence(*kept),
                chain_hash: Hash::ZERO,
                tips: Vec::new(),
                root: Hash::ZERO,
                successor: None,
            };
            let checkpoint = CheckpointCertificate { signatures: Vec::new(), state };
            // The time of a record is its sequence.
            let origin = Origin { chain_id: genesis.chain_id(), checkpoint, time_ms: kept + 1 };
            genesis.origin = Some(origin.clone());
            origins.push(origin);
        }
        let signed = SignedGenesis::sign(genesis.clone(), &[&admin]);
        let shared = Arc::new(Shared {
            genesis,
            origins,
            keys,
            chain: Mutex::default(),
            ends: Mutex::default(),
            newest: watch::Sender::new(Some(Sequence(0))),
            first: AtomicU64::new(1),
            ahead_ms: AtomicI64::new(0),
            hesitation: AtomicU64::new(0),
            older: AtomicBool::new(false),
            ignores_parameters: AtomicBool::new(false),
            scans: Mutex::default(),
            pruned_orders: Mutex::default(),
            recent_orders: Mutex::default(),
            lacks_quorum: AtomicBool::new(false),
            behind: Mutex::default(),
            unreadable: Mutex::default(),
            clients: Mutex::default(),
            connections: Mutex::default(),
            chosen: Mutex::default(),
            posts: Mutex::default(),
            stream_requests: Mutex::default(),
            first_stream: Mutex::default(),
            has_large_records: AtomicBool::new(false),
        });
        let (mut addresses, mut served) = (Vec::new(), Vec::new());
        for (index, manner) in manners.into_iter().enumerate() {
            let node =
                Node { index, shared: Arc::clone(&shared), manner, has_started: false.into() };
            let description = Description { title: "node", tokens: false, rates: false };
            let dated = from_fn_with_state(Arc::clone(&shared), dated);
            let backends = Backends::of(node);
            let node = api_router(move |_| backends.clone(), 5_000, description, None);
            let (state, own_genesis) = (Arc::clone(&shared), signed.encode());
            let answer = move |request: Request<Body>| match &*state.scans.lock().unwrap() {
                Some(handler) if request.uri().path() == "/v1/scan" => {
                    std::future::ready(handler(index, &request)).boxed()
                }
                _ if request.uri().path() == "/v1/erasures"
                    && !state.recent_orders.lock().unwrap().orders.is_empty() =>
                {
                    let orders = axum::Json(&*state.recent_orders.lock().unwrap()).into_response();
                    std::future::ready(orders).boxed()
                }
                _ if request.uri().to_string().contains("/v1/erasures?to=") => {
                    let orders = axum::Json(&*state.pruned_orders.lock().unwrap()).into_response();
                    std::future::ready(orders).boxed()
                }
                _ if request.uri().path() == "/v1/genesis" => {
                    let refusal = |status, code| ApiError::new(status, code, "no").into_response();
                    std::future::ready(match manner {
                        _ if state.ignores_parameters.load(Ordering::SeqCst) => {
                            own_genesis.clone().into_response()
                        }
                        Manner::Full => refusal(StatusCode::TOO_MANY_REQUESTS, "rate_limited"),
                        _ => refusal(StatusCode::NOT_FOUND, "unknown_chain"),
                    })
                    .boxed()
                }
                _ if request.uri().path().ends_with("/end") => {
                    let refusal = match manner {
                        Manner::Full => ApiError::full("no", 1_000),
                        _ => ApiError::new(StatusCode::GONE, "pruned", "no"),
                    };
                    std::future::ready(refusal.into_response()).boxed()
                }
                _ if request.uri().path() == "/v1/stream" => {
                    let accept = request.headers().get("accept").map(|own| own.to_str().unwrap());
                    state.stream_requests.lock().unwrap().extend(accept.map(String::from));
                    node.handle(request).boxed()
                }
                _ if request.uri().path() == "/v1/status"
                    && state.first_stream.lock().unwrap().is_some_and(|first| first != index)
                    && state.stream_requests.lock().unwrap().is_empty() =>
                {
                    // A gateway asks a node for its status before it chooses the form of its stream.
                    let response = node.handle(request);
                    tokio::time::sleep(Duration::from_millis(500)).then(|()| response).boxed()
                }
                _ => node.handle(request).boxed(),
            };
            let api = Router::new().fallback(answer).layer(dated);
            if let Some(gateway) = gateway.clone() {
                let own = match manner {
                    Manner::Impostor => key(99),
                    _ => shared.keys[index].clone(),
                };
                let api = api.layer(axum::Extension(cretoai_http_api::AuthenticatedGateway));
                let (address, task) = serve_one(api, &own, gateway).await;
                addresses.push(format!("https://{address}"));
                served.push(task);
                continue;
            }
            if manner == Manner::Dead {
                // A bound socket refuses connections, and keeps other servers off its port.
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
                addresses.push(format!("http://{}", socket.local_addr().unwrap()));
                served.push(tokio::spawn(async move {
                    let _socket = socket;
                    std::future::pending::<()>().await;
                }));
                continue;
            }
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(format!("http://{}", listener.local_addr().unwrap()));
            match manner {
                Manner::Silent => served.push(tokio::spawn(async move {
                    let mut held = Vec::new();
                    loop {
                        held.push(listener.accept().await);
                    }
                })),
                Manner::Breaks => served.push(tokio::spawn(async move {
                    loop {
                        listener.accept().await.unwrap().0.readable().await.unwrap();
                    }
                })),
                _ => served.push(tokio::spawn(async move {
                    let api = api.into_make_service_with_connect_info::<SocketAddr>();
                    axum::serve(listener, api).await.unwrap();
                })),
            }
        }
        Self { genesis: signed, shared, addresses, served }
    }

    /// Writes the genesis into the folder. Returns the arguments for a gateway before the nodes.
    pub fn arguments(&self, folder: &Path) -> Vec<String> {
        let genesis = folder.join("genesis");
        std::fs::write(&genesis, self.genesis.encode()).unwrap();
        let node = |(index, address)| format!("--node=node-{index}={address}");
        let nodes = self.addresses.iter().enumerate().map(node);
        [format!("--genesis={}", genesis.display())].into_iter().chain(nodes).collect()
    }

    /// Adds a record with this payload to the chain. Every third payload has the topic orders.
    pub fn decide(&self, number: u32) {
        let naming = Naming::valid_for(Duration::from_secs(30));
        self.shared.decide(Payload {
            key: naming.key,
            valid_until_ms: naming.valid_until_ms,
            topic: number.is_multiple_of(3).then(|| Topic::new("orders").unwrap()),
            data: number.to_be_bytes().to_vec(),
        });
    }

    /// Makes each further record large.
    pub fn enlarge_records(&self) {
        self.shared.has_large_records.store(true, Ordering::SeqCst);
    }

    /// Lets one node be the first whose stream a gateway opens.
    pub fn stream_first(&self, index: usize) {
        *self.shared.first_stream.lock().unwrap() = Some(index);
    }

    /// Returns the header `Accept` of each request for the stream of records.
    pub fn stream_requests(&self) -> Vec<String> {
        self.shared.stream_requests.lock().unwrap().clone()
    }

    /// Adds a record with a payload of this topic that came too late. Returns the payload's id.
    pub fn expire(&self, topic: &str) -> String {
        let topic = Some(Topic::new(topic).unwrap());
        let data = topic.iter().flat_map(|topic| topic.as_str().bytes()).collect();
        self.shared.decide(Payload { key: [0; 16], valid_until_ms: 0, topic, data });
        self.records().pop().unwrap().payloads.remove(0).id
    }

    /// Adds two records with the same payload, the second one after its time. Returns its id.
    pub fn repeat(&self) -> String {
        let valid_until_ms = self.records().len() as u64 + 1;
        let payload = Payload { key: [0; 16], valid_until_ms, topic: None, data: vec![1] };
        self.shared.decide(payload.clone());
        self.shared.decide(payload);
        self.records().pop().unwrap().payloads.remove(0).id
    }

    /// So many epochs pass, all with the same validators.
    pub fn pass_epochs(&self, count: usize) {
        (0..count).for_each(|_| self.end_epoch(|_| {}));
    }

    /// A fifth validator joins, at an address that no gateway knows.
    pub fn grow(&self) {
        self.end_epoch(|next| {
            let (id, name, key) = (next.next_id, "node-4".to_owned(), key(4).public_key().clone());
            next.members.push(Member { id, name, key, since: next.epoch });
        });
    }

    /// Validators of other names take the places of all. Returns the arguments for a gateway that
    /// reaches only them.
    pub fn replace_all(&self) -> Vec<String> {
        self.end_epoch(|next| next.members.iter_mut().for_each(|member| member.name += "-new"));
        let gone = |index| format!("--node=node-{index}=http://127.0.0.1:1");
        let new = |(index, address)| format!("--node=node-{index}-new={address}");
        (0..4).map(gone).chain(self.addresses.iter().enumerate().map(new)).collect()
    }

    /// The newest epoch ends, and the next one has these changes.
    pub fn end_epoch(&self, change: impl FnOnce(&mut Validators)) {
        let Shared { genesis, keys, ends, .. } = &*self.shared;
        let last = self.records().pop();
        let mut ends = ends.lock().unwrap();
        let newest = ends.last().map(|end| end.validators.clone());
        let mut validators = newest.unwrap_or_else(|| genesis.validators());
        let epoch = validators.epoch;
        validators.epoch = epoch.next();
        change(&mut validators);
        let state = CheckpointState {
            epoch,
            sequence: Sequence(last.as_ref().map_or(0, |last| last.sequence)),
            chain_hash: last.map_or(Hash::ZERO, |last| last.chain_hash.parse().unwrap()),
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: Some(validators.hash()),
        };
        let message = state.signing_message(genesis.chain_id());
        let signatures = (0..3).zip(keys).map(|(id, key)| (NodeId(id), key.sign(&message)));
        let certificate = CheckpointCertificate { signatures: signatures.collect(), state };
        ends.push(EpochStep { certificate, validators });
    }

    /// Sets the nodes' clocks ahead of this machine's.
    pub fn set_clocks(&self, ahead_ms: i64) {
        self.shared.ahead_ms.store(ahead_ms, Ordering::SeqCst);
    }

    /// Sets how long the nodes take to answer that there is no record.
    pub fn hesitate(&self, milliseconds: u64) {
        self.shared.hesitation.store(milliseconds, Ordering::SeqCst);
    }

    /// Makes the nodes behave like the previous release, which refuses this one's `revision`.
    pub fn downgrade(&self) {
        self.shared.older.store(true, Ordering::SeqCst);
    }

    /// Makes the nodes respond with their first record whatever the vertex, and with their own
    /// genesis whatever the chain.
    pub fn ignore_parameters(&self) {
        self.shared.ignores_parameters.store(true, Ordering::SeqCst);
    }

    /// Sets whether a proposal waits for a quorum.
    pub fn lack_quorum(&self, lacks: bool) {
        self.shared.lacks_quorum.store(lacks, Ordering::SeqCst);
    }

    /// Makes the next nodes that are asked about a payload say that they do not know it.
    pub fn fall_behind(&self, nodes: u64) {
        *self.shared.behind.lock().unwrap() = nodes;
    }

    /// Makes the nodes end this many streams at the next record.
    pub fn end_streams(&self, streams: u64) {
        *self.shared.unreadable.lock().unwrap() = streams;
    }

    /// The methods of requests, with the addresses of the clients that they were made for.
    pub fn clients(&self) -> BTreeSet<String> {
        self.shared.clients.lock().unwrap().clone()
    }

    /// The number of connections on which payloads came.
    pub fn connections(&self) -> usize {
        self.shared.connections.lock().unwrap().len()
    }

    /// The nodes that got payloads since the last question, by their position.
    pub fn chosen(&self) -> BTreeSet<usize> {
        std::mem::take(&mut *self.shared.chosen.lock().unwrap())
    }

    /// The content type of each request with payloads since the last question.
    pub fn posts(&self) -> Vec<String> {
        std::mem::take(&mut *self.shared.posts.lock().unwrap())
    }

    /// Makes the nodes delete all records before this one.
    pub fn prune(&self, first: u64) {
        self.shared.first.store(first, Ordering::SeqCst);
    }

    /// Gives the nodes an order of record 2, which hides the entry of record 1.
    pub fn keep_pruned_order(&self, topic: &str) {
        let targets = vec![Target::new(topic, [(1, 0)])];
        let order = Order { time_ms: 1, verb: Verb::Hide, reason: Reason::Secret, targets };
        let recorded = RecordedOrder { sequence: 2, recorded_ms: 1, order };
        self.shared.pruned_orders.lock().unwrap().orders.push(recorded);
    }

    /// Adds a record with an order that hides the entry of record 1, and returns the order.
    pub fn hide_first_entry(&self, topic: &str) -> RecordedOrder {
        let targets = vec![Target::new(topic, [(1, 0)])];
        let order = Order { time_ms: 1, verb: Verb::Hide, reason: Reason::Secret, targets };
        let sequence = self.records().len() as u64 + 1;
        let recorded = RecordedOrder { sequence, recorded_ms: 1, order };
        self.shared.recent_orders.lock().unwrap().orders.push(recorded.clone());

        let topic = Some(Topic::new(cretoai_erasure::TOPIC).unwrap());
        self.shared.decide(Payload {
            key: [0; 16],
            valid_until_ms: u64::MAX,
            topic,
            data: vec![1],
        });
        recorded
    }

    pub fn serve_scans(
        &self,
        handler: impl Fn(usize, &Request<Body>) -> Response + Send + 'static,
    ) {
        *self.shared.scans.lock().unwrap() = Some(Box::new(handler));
    }

    pub fn chain_id(&self) -> Hash {
        self.shared.genesis.chain_id()
    }

    pub fn records(&self) -> Vec<RecordView> {
        self.shared.chain.lock().unwrap().iter().map(|decided| decided.view.clone()).collect()
    }

    /// The sequence and record in which a payload was ordered first.
    pub fn payloads(&self) -> Vec<Payload> {
        self.shared.chain.lock().unwrap().iter().map(|decided| decided.payload.clone()).collect()
    }

    pub fn record_of(&self, id: &str) -> Option<(u64, RecordView)> {
        let records = self.records();
        let record = records.into_iter().find(|record| record.payloads[0].id == id)?;
        Some((record.sequence, record))
    }
}

/// A running gateway.
pub struct Gateway {
    pub clients: SocketAddr,
    pub metrics: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Gateway {
    pub fn stop(&mut self) {
        self.stop.take().unwrap().send(()).unwrap();
    }

    pub async fn ended(&mut self) {
        (&mut self.task).await.unwrap();
    }
}

/// The server at this address, for a caller without a token.
pub fn server(at: SocketAddr) -> Server {
    Server::new(&format!("http://{at}"), &Credentials::default()).unwrap()
}

/// A gateway before the nodes, once it is ready or says why it distrusts its nodes, and a
/// client of it.
pub async fn gateway(world: &World, arguments: &[&str]) -> (Client, Gateway) {
    let folder = tempfile::tempdir().unwrap();
    let nodes = world.arguments(folder.path());
    let fixed = ["cretoai-api", "--metrics-listen=127.0.0.1:0"];
    let has_listen = arguments.iter().any(|argument| argument.starts_with("--listen="));
    let listen = (!has_listen).then_some("--listen=127.0.0.1:0");
    let all = fixed.into_iter().chain(listen).chain(nodes.iter().map(String::as_str));
    let arguments = Arguments::parse_from(all.chain(arguments.iter().copied()));
    let (stop, stopped) = oneshot::channel();
    let (tell, told) = oneshot::channel::<Listening>();
    let task = tokio::spawn(async move {
        let stopped = async { stopped.await.unwrap_or_default() };
        run_until(arguments, |listening| tell.send(listening).unwrap(), stopped).await.unwrap();
    });
    let Listening { clients, metrics } = told.await.expect("the gateway starts");
    let gateway = Gateway { clients, metrics, stop: Some(stop), task };
    let probes = server(metrics);
    for _ in 0..3_000 {
        let ready = probes.get("/ready", Duration::from_secs(5)).await;
        let is_done = |answer: cretoai_client::Answer| {
            let settled = ["runs chain", "the pin", "conflicting", "closed epoch"];
            answer.status == 200 || settled.iter().any(|why| answer.message().contains(why))
        };
        if ready.is_ok_and(is_done) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let client = Client::new(&[format!("http://{clients}")], &Credentials::default()).unwrap();
    (client, gateway)
}
