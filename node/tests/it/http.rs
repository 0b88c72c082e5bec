//! The three HTTP ports over real sockets, with a fake ledger whose answers the tests choose: each
//! status code, and the callers that are refused.

mod control_port;
mod gateway;
mod payloads;
mod serving;

use cretoai_client::{
    Server,
    api::{Accused, EvidenceItem, EvidenceList, NodeStatus, Problem},
};
use cretoai_control::{
    api::Role,
    client::{ControlClient, ControlError},
    keys::{MlDsa87, SecretKey},
    tls::Expect,
};
use cretoai_node::{
    config::Config,
    http::{
        Listening, ServerState, client_api, control,
        door::{self, Door},
        probes,
        server_state::Identification,
    },
    metrics::{Metrics, Port},
    runtime::handle::{
        GenesisRefused, GenesisStore, Lookup, NodeHandle, OrderRefused, Place, SubmitError,
        SubmitTicket, Unreadable,
    },
    storage::{Decided, OrderedVertex, Receipted},
};
use cretoai_serve::{Caller, Limits};
use cretoai_types::{
    AdminPolicy, Change, CheckpointCertificate, CheckpointState, Epoch, EpochStep, Genesis,
    GenesisMember, Hash, Height, MerklePath, NodeId, Origin, Outcome, OutcomeLeaf, PROTOCOL,
    Payload, PublicKey, Ready, Receipt, ReceiptProof, Reconfig, RecordLink, Sequence,
    SignedGenesis, SignedReconfig, Topic, Verifier, Void,
};
use serde_json::Value;
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{oneshot, watch},
};

pub const CHAIN: Hash = Hash([3; 32]);
const READY: Ready = Ready { sequence: Sequence(64), chain_hash: Hash([8; 32]), valid_until_ms: 9 };
/// How much evidence the fake ledger has.
const EVIDENCE: usize = 70;
/// The epoch whose end the fake ledger cannot read.
const UNREADABLE: Epoch = Epoch(9);

fn key(n: u8) -> SecretKey {
    SecretKey::from_seed(&[n; 32]).unwrap()
}

pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

pub fn place(outcome: Outcome) -> Place {
    Place { sequence: Sequence(7), index: 2, chain_hash: Hash([9; 32]), time_ms: 1_234, outcome }
}

/// The fake ledger's answer to the next payload.
#[derive(Clone, Copy, Default)]
pub enum Answer {
    #[default]
    Execute,
    Duplicate,
    /// The payload was ordered with this outcome, and nothing else is known.
    Ordered(Outcome),
    /// A copy came too late, after the first had executed at sequence 5.
    LateCopy,
    Never,
    GiveUp,
    Full,
    /// The node takes no payloads now.
    NotReady,
}

#[derive(Default)]
pub struct Fake {
    answer: Mutex<Answer>,
    pub taken: Mutex<HashMap<Hash, Payload>>,
    /// The callers that submitted payloads.
    callers: Mutex<Vec<Option<Caller>>>,
    /// How many payloads came together, each time that several did.
    pub together: Mutex<Vec<usize>>,
    waiting: Mutex<Vec<oneshot::Sender<Place>>>,
    ready: AtomicBool,
    learners: Mutex<Vec<PublicKey>>,
    /// How long a lookup takes, how many are running, and the most that ran at a time.
    pub lookup_takes: Mutex<Duration>,
    lookups: AtomicUsize,
    pub most_lookups: AtomicUsize,
    chain: Mutex<Vec<Decided>>,
    newest: Newest,
    /// The newest sequence that was read in order.
    most_decided: AtomicUsize,
    /// The number of records that were read.
    pub reads: AtomicUsize,
    /// The last sequence of the chain that this one continues.
    pub continues: AtomicUsize,
    pub is_catching_up: AtomicBool,
    /// The validities that lookups have named.
    pub validities: Mutex<Vec<u64>>,
    /// Records up to there were pruned, and belong to no other chain.
    pub is_pruned: AtomicBool,
    /// The record of a vertex is pruned while the vertex is read, and the first 100 records while
    /// one of a time is looked for.
    pub vanishes: AtomicBool,
    /// The first 100 records are pruned right after a question for the first one that is kept.
    pub prunes: AtomicBool,
    /// No record can be read for the moment, and no payload looked up.
    pub is_busy: AtomicBool,
    /// A proposal waits for a quorum, and may execute payloads whose time is over.
    pub lacks_quorum: AtomicBool,
    /// The chain decided something when somebody waited for its time.
    has_moved: AtomicBool,
    /// The histories that this chain continues.
    pub origins: Mutex<Vec<Origin>>,
    /// The ends of epochs in each receipt.
    pub epochs: Mutex<Vec<EpochStep>>,
}

struct Newest(watch::Sender<Option<Sequence>>);

impl Default for Newest {
    fn default() -> Self {
        Self(watch::Sender::new(Some(Sequence(0))))
    }
}

impl Fake {
    /// Drops the clients that wait.
    pub fn give_up(&self) {
        self.waiting.lock().unwrap().clear();
    }

    /// The chain grows by a record.
    pub fn decide(&self, decided: Decided) {
        let sequence = decided.sequence;
        self.chain.lock().unwrap().push(decided);
        self.newest.0.send_replace(Some(sequence));
    }

    /// The newest sequence that was read in order.
    pub fn most_decided(&self) -> usize {
        self.most_decided.load(Ordering::SeqCst)
    }

    /// The node stops.
    pub fn stop(&self) {
        self.newest.0.send_replace(None);
    }

    pub fn answers(&self, answer: Answer) {
        *self.answer.lock().unwrap() = answer;
    }
}

impl NodeHandle for Fake {
    fn submit(
        &self,
        payload: Payload,
        caller: Option<Caller>,
    ) -> Result<SubmitTicket, SubmitError> {
        let id = payload.id(CHAIN);
        let (sender, outcome) = oneshot::channel();
        match *self.answer.lock().unwrap() {
            Answer::Execute => sender.send(place(Outcome::Executed)).unwrap(),
            Answer::Duplicate => {
                sender.send(place(Outcome::Duplicate { executed_at: Sequence(5) })).unwrap()
            }
            Answer::Ordered(outcome) => sender.send(place(outcome)).unwrap(),
            Answer::LateCopy => sender.send(place(Outcome::Expired)).unwrap(),
            Answer::Never => self.waiting.lock().unwrap().push(sender),
            Answer::GiveUp => drop(sender),
            Answer::Full => return Err(SubmitError::Full { retry_after_ms: 1_500 }),
            Answer::NotReady => return Err(SubmitError::NotReady("this node is a learner".into())),
        }
        self.taken.lock().unwrap().insert(id, payload);
        self.callers.lock().unwrap().push(caller);
        Ok(SubmitTicket { id, outcome })
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        caller: Option<Caller>,
    ) -> Vec<Result<SubmitTicket, SubmitError>> {
        self.together.lock().unwrap().push(payloads.len());
        payloads.into_iter().map(|payload| self.submit(payload, caller)).collect()
    }

    fn lookup_valid_until(&self, id: &Hash, ms: u64) -> Result<Option<Lookup>, Unreadable> {
        self.validities.lock().unwrap().push(ms);
        self.lookup(id)
    }

    fn is_catching_up(&self) -> Result<bool, Unreadable> {
        Ok(self.is_catching_up.load(Ordering::SeqCst))
    }

    fn lookup(&self, id: &Hash) -> Result<Option<Lookup>, Unreadable> {
        if self.is_busy.load(Ordering::SeqCst) {
            return Err(Unreadable::JudgesLater);
        }
        let now = self.lookups.fetch_add(1, Ordering::SeqCst) + 1;
        self.most_lookups.fetch_max(now, Ordering::SeqCst);
        std::thread::sleep(*self.lookup_takes.lock().unwrap());
        self.lookups.fetch_sub(1, Ordering::SeqCst);
        let taken = self.taken.lock().unwrap();
        let Some(payload) = taken.get(id).cloned() else { return Ok(None) };
        let first = Place { sequence: Sequence(5), ..place(Outcome::Executed) };
        let place = match *self.answer.lock().unwrap() {
            Answer::GiveUp => return Ok(None),
            Answer::Never => return Ok(Some(Lookup::Pending)),
            Answer::Duplicate | Answer::LateCopy => first,
            Answer::Ordered(outcome) => place(outcome),
            Answer::Execute | Answer::Full | Answer::NotReady => place(Outcome::Executed),
        };
        Ok(Some(Lookup::Final { place, payload }))
    }

    fn receipt(&self, id: &Hash) -> Result<Receipted, Unreadable> {
        if !self.taken.lock().unwrap().contains_key(id) {
            return Ok(Receipted::Unknown);
        }
        if matches!(*self.answer.lock().unwrap(), Answer::Never) {
            return Ok(Receipted::NotYet(Sequence(7)));
        }
        let epochs = self.epochs.lock().unwrap().clone();
        Ok(Receipted::Ready(Box::new(Receipt { epochs, ..a_receipt(*id) })))
    }

    fn decided(
        &self,
        sequence: Sequence,
        _topic: Option<&Topic>,
    ) -> Result<Option<Decided>, Unreadable> {
        if self.is_busy.load(Ordering::SeqCst) {
            return Err(Unreadable::JudgesLater);
        }
        let number = usize::try_from(sequence.0).unwrap_or(usize::MAX);
        self.most_decided.fetch_max(number, Ordering::SeqCst);
        self.reads.fetch_add(1, Ordering::SeqCst);
        Ok(self.chain.lock().unwrap().get(number - 1).cloned())
    }

    fn time_of(&self, sequence: Sequence) -> Result<Option<u64>, Unreadable> {
        if self.vanishes.load(Ordering::SeqCst) {
            self.continues.store(100, Ordering::SeqCst);
            self.is_pruned.store(true, Ordering::SeqCst);
        }
        if self.pruned().is_some_and(|first| sequence < first) {
            return Ok(None);
        }
        let chain = self.chain.lock().unwrap();
        Ok(chain.iter().find(|decided| decided.sequence == sequence).map(|found| found.time_ms))
    }

    fn first_of(&self, topic: &Topic, from: Sequence) -> Result<Option<Sequence>, Unreadable> {
        let chain = self.chain.lock().unwrap();
        let has = |decided: &&Decided| {
            decided.outcomes.iter().any(|leaf| leaf.topic.as_ref() == Some(topic))
        };
        let mut found = chain.iter().filter(has).map(|decided| decided.sequence);
        Ok(found.find(|sequence| *sequence >= from))
    }

    /// Each record orders the next vertex of lane 2.
    fn ordered(&self, lane: NodeId, height: Height) -> Result<Option<Sequence>, Unreadable> {
        let is_there = lane == NodeId(2) && height.0 <= self.chain.lock().unwrap().len() as u64;
        Ok(is_there.then_some(Sequence(height.0)))
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, Unreadable> {
        let Some(sequence) = self.ordered(lane, height)? else { return Ok(None) };
        if self.vanishes.load(Ordering::SeqCst) {
            self.continues.store(sequence.0 as usize, Ordering::SeqCst);
            self.is_pruned.store(true, Ordering::SeqCst);
            return Ok(None);
        }
        let chain = self.chain.lock().unwrap();
        let found = chain.iter().find(|decided| decided.sequence == sequence);
        Ok(found.map(|decided| OrderedVertex {
            sequence,
            id: decided.chain_hash,
            parent: Hash::ZERO,
            links: Vec::new(),
            timestamp_ms: decided.time_ms,
            outcomes: decided.outcomes.clone(),
        }))
    }

    fn first(&self) -> Sequence {
        Sequence(1 + self.continues.load(Ordering::SeqCst) as u64)
    }

    fn pruned(&self) -> Option<Sequence> {
        let pruned = self.is_pruned.load(Ordering::SeqCst).then(|| self.first());
        if self.prunes.load(Ordering::SeqCst) {
            self.continues.store(100, Ordering::SeqCst);
            self.is_pruned.store(true, Ordering::SeqCst);
        }
        pruned
    }

    fn newest(&self) -> watch::Receiver<Option<Sequence>> {
        self.newest.0.subscribe()
    }

    fn evidence(&self, first: usize, count: usize) -> Result<EvidenceList, Unreadable> {
        let item = |number: usize| EvidenceItem {
            chain_id: CHAIN.to_string(),
            number: number as u64,
            sequence: 40,
            epoch: 0,
            accused: Accused { id: 2, name: "prod-2".into(), key: "00".into() },
            kind: "vertex_fork".into(),
            view: None,
            voted_sequence: None,
            height: Some(9),
            evidence: "AA==".into(),
        };
        let items: Vec<EvidenceItem> = (first..EVIDENCE).take(count).map(item).collect();
        let end = first + items.len();
        Ok(EvidenceList {
            chain_id: CHAIN.to_string(),
            total: EVIDENCE as u64,
            items,
            next: (end < EVIDENCE).then_some(end as u64),
        })
    }

    fn reconfigure(&self, order: SignedReconfig) -> Result<(), OrderRefused> {
        let (epoch, sequence) = (Epoch(0), Sequence(7));
        if order.reconfig.epoch == epoch {
            Ok(())
        } else {
            Err(OrderRefused::Void { epoch, sequence, void: Void::Late })
        }
    }

    fn knows(&self) -> Result<(Epoch, Ready), Unreadable> {
        Ok((Epoch(0), READY))
    }

    fn origins(&self) -> Result<Vec<Origin>, Unreadable> {
        Ok(self.origins.lock().unwrap().clone())
    }

    fn epoch_ends(&self, first: Epoch, _bytes: usize) -> Result<Vec<EpochStep>, Unreadable> {
        if first == UNREADABLE { Err(Unreadable::NoValidators(first)) } else { Ok(Vec::new()) }
    }

    fn admit_learners(&self, keys: Vec<PublicKey>) {
        self.learners.lock().unwrap().extend(keys);
    }

    fn status(&self) -> NodeStatus {
        let ready = self.ready.load(Ordering::Relaxed);
        NodeStatus {
            name: "prod-0".into(),
            node_id: Some(0),
            role: Role::Validator,
            chain_id: Some(CHAIN.to_string()),
            active: true,
            sequence: 7,
            first: 1,
            ready,
            waiting_for: if ready { "nothing".into() } else { "hears 1 of 4 validators".into() },
            ..NodeStatus::default()
        }
    }

    fn time_ms(&self) -> u64 {
        now_ms()
    }

    fn chain_time_ms(&self) -> u64 {
        if self.has_moved.load(Ordering::SeqCst) { now_ms() } else { 0 }
    }

    fn allow_snapshot(&self, _: Sequence) {}

    fn move_time(&self) {
        self.has_moved.store(!self.lacks_quorum.load(Ordering::SeqCst), Ordering::SeqCst);
    }
}

#[derive(Default)]
struct Volume(Mutex<Option<SignedGenesis>>);

impl GenesisStore for Volume {
    fn chain_id(&self) -> Option<Hash> {
        self.genesis().map(|g| g.genesis.chain_id())
    }
    fn genesis(&self) -> Option<SignedGenesis> {
        self.0.lock().unwrap().clone()
    }
    fn accept_genesis(&self, genesis: SignedGenesis) -> Result<(), GenesisRefused> {
        let offered = genesis.genesis.chain_id();
        match self.chain_id() {
            Some(held) if held != offered => Err(GenesisRefused::OtherChain { held, offered }),
            _ => {
                *self.0.lock().unwrap() = Some(genesis);
                Ok(())
            }
        }
    }
}

pub struct Ports {
    server: Arc<ServerState>,
    pub clients: SocketAddr,
    control: SocketAddr,
    pub probes: SocketAddr,
    close: watch::Sender<bool>,
    served: Vec<tokio::task::JoinHandle<()>>,
    _folder: tempfile::TempDir,
}

pub async fn ports(ledger: Option<Arc<Fake>>) -> Ports {
    // All callers have the same address here.
    ports_with(ledger, Limits { share: 64, ..Limits::new(64) }).await
}

pub async fn ports_with(ledger: Option<Arc<Fake>>, limits: Limits) -> Ports {
    crate::raise_file_limit();
    let identification = Identification {
        name: "prod-0".into(),
        pod_uid: "uid-0".into(),
        cluster_uid: "cluster".into(),
        control: Some(key(200).public_key().fingerprint()),
        token_path: None,
    };
    let metrics = Arc::new(Metrics::new().unwrap());
    let server =
        ServerState::new(identification, key(0), metrics.clone(), Arc::new(Volume::default()));
    let folder = tempfile::tempdir().unwrap();
    server.set_door(Door::open(folder.path()).unwrap());
    if let Some(ledger) = ledger {
        server.set_ledger(ledger);
    }
    let config = Config::parse("", Some("prod-0")).unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let (close, closing) = watch::channel(false);
    let clients = Listening::bind_with(any, "--api-listen", Port::Client, limits)
        .await
        .unwrap()
        .offer_tls(door::tls(&server).unwrap());
    let controls = Listening::bind(any, "network.listen_addr", Port::Control, 8)
        .await
        .unwrap()
        .with_tls(control::tls(&server).unwrap());
    let probe = Listening::bind(any, "metrics.port", Port::Metrics, 8).await.unwrap();
    let addresses = [
        clients.local_addr().unwrap(),
        controls.local_addr().unwrap(),
        probe.local_addr().unwrap(),
    ];
    let served = vec![
        tokio::spawn(clients.serve(
            client_api::router(server.clone(), 300),
            metrics.clone(),
            closing.clone(),
        )),
        tokio::spawn(controls.serve(
            control::router(server.clone()),
            metrics.clone(),
            closing.clone(),
        )),
        tokio::spawn(probe.serve(
            probes::router(server.clone(), &config.metrics),
            metrics,
            closing,
        )),
    ];
    Ports {
        server,
        clients: addresses[0],
        control: addresses[1],
        probes: addresses[2],
        close,
        served,
        _folder: folder,
    }
}

pub struct Answered {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Answered {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(&self.body)))
    }

    pub fn header(&self, name: &str) -> Option<String> {
        let line =
            self.head.lines().find(|line| line.to_lowercase().starts_with(&format!("{name}:")))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    }

    pub fn error(&self) -> (u16, String, String) {
        assert_eq!(self.header("content-type").as_deref(), Some("application/problem+json"));
        let problem: Problem = serde_json::from_slice(&self.body).unwrap();
        assert_eq!(problem.status, self.status);
        assert_eq!(problem.kind, format!("urn:cretoai:problem:{}", problem.code));
        let sentence = problem.sentence();
        assert!(sentence.len() > 20 && !problem.title.is_empty(), "{sentence}");
        (self.status, problem.code, sentence)
    }
}

/// Sends bytes as they are and reads until the server closes.
pub async fn raw(to: SocketAddr, bytes: &[u8], half_close: bool) -> Answered {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    if half_close {
        stream.shutdown().await.unwrap();
    }
    let mut answer = vec![];
    tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut answer))
        .await
        .expect("no answer within 10 s")
        .unwrap();
    let split = answer.windows(4).position(|w| w == b"\r\n\r\n").unwrap_or(answer.len());
    let head = String::from_utf8_lossy(&answer[..split]).into_owned();
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok()).unwrap_or(0);
    Answered { status, head, body: answer.get(split + 4..).unwrap_or_default().to_vec() }
}

pub async fn post(to: SocketAddr, path: &str, headers: &str, body: &[u8]) -> Answered {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    raw(to, &[head.as_bytes(), body].concat(), false).await
}

pub async fn get(to: SocketAddr, path: &str, headers: &str) -> Answered {
    raw(
        to,
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n")
            .as_bytes(),
        false,
    )
    .await
}

/// Repeats a submission, with its key and the time until which it is valid.
pub async fn retry(to: SocketAddr, valid_until_ms: u64, data: &[u8]) -> Answered {
    let key = "aa".repeat(16);
    let headers = format!("{OCTETS}Idempotency-Key: {key}\r\nValid-Until: {valid_until_ms}\r\n");
    post(to, "/v1/payloads", &headers, data).await
}

pub const OCTETS: &str = "Content-Type: application/octet-stream\r\n";

/// The bytes of a receipt; it proves nothing.
fn a_receipt(payload: Hash) -> Receipt {
    let link = RecordLink { digest: CHAIN, vertices: CHAIN, outcomes: CHAIN };
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(7),
        chain_hash: CHAIN,
        tips: Vec::new(),
        root: CHAIN,
        successor: None,
    };
    Receipt {
        chain_id: CHAIN,
        epochs: Vec::new(),
        sequence: Sequence(7),
        leaf: OutcomeLeaf { index: 0, topic: None, payload, outcome: Outcome::Executed },
        path: MerklePath { index: 0, leaves: 1, siblings: Vec::new() },
        previous: CHAIN,
        record: link,
        following: Vec::new(),
        proof: ReceiptProof::Checkpoint(CheckpointCertificate { state, signatures: Vec::new() }),
    }
}
