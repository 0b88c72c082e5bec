//! The ledger behind port 8080 of a gateway: equal answers of `w` nodes, or answers that prove
//! themselves.
//!
//! | request | reason to believe the answer |
//! |---|---|
//! | submit | `w` nodes reported alike the record that ordered the payload |
//! | a payload | its bytes hash to its id, and `w` nodes name the same place |
//! | that it is too late for a payload | `w` nodes say so |
//! | the receipt of an executed payload | the gateway verified it against the genesis |
//! | any other receipt | the same, and `w` nodes name the same outcome |
//! | what came before a restore | `w` nodes give the same answer, because the ids are the old chain's |
//! | records, vertices, evidence | `w` nodes give the same answer |

use crate::{
    client,
    metrics::Metrics,
    quorum::follower::Chain,
    quorum::members::Node,
    quorum::pages::{Pages, within},
};
use axum::http::StatusCode;
use cretoai_client::{
    Answer as Reply, Error, Naming, Rule, Submission, agree,
    api::{
        EvidenceList, NodeStatus, PayloadStatus, Place, Problem, RecordPage, RecordView, VertexView,
    },
    encoded, race,
};
use cretoai_control::{
    api::{PeerStatus, QuorumStatus, Role},
    keys::MlDsa87,
};
use cretoai_http_api::{
    Answer, ApiError, EPOCHS_BYTES, Ledger, Lookup, PAGE_PAYLOADS, Progress, Submitted,
};
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, NodeId, Origin, Outcome, Payload, Receipt, Sequence, Topic,
    Validators,
};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::identity,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

/// How long a node may take before the next one gets the same request.
const NEXT: Duration = Duration::from_millis(250);
/// All gateways send the payloads of such a span to the same node, which seals them together. Each
/// vertex costs every node signatures and writes, however few payloads it has.
const TOGETHER_MS: u64 = 50;
/// How long a node may take for anything but a submission.
const READ: Duration = Duration::from_secs(3);
/// The largest answer to a submission, in bytes. A node that lies could otherwise fill the memory
/// with its answers.
const SHORT: usize = 64 << 10;
/// The time that a node may take beyond the wait of a submission.
const BEYOND: Duration = Duration::from_secs(2);
/// The time that the others may take to confirm an outcome of one node. After that, the gateway
/// ignores the outcome.
const CONFIRMED: Duration = Duration::from_secs(1);
/// How long submissions go on once the gateway stops. Those that wait for no outcome have ended by
/// then. The port cuts the others off after ten seconds.
const LAST_PAYLOADS: Duration = Duration::from_secs(3);
/// Nodes that are at different sequences may differ for a moment.
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(50);
/// The memory that a payload takes beside its bytes while its client waits: the nodes that it may
/// go to, and a request to each.
const OVERHEAD: usize = 16 << 10;
/// The number of records in a page.
const PAGE: u64 = 256;

/// A ledger that believes only equal answers of `w` nodes.
pub(crate) struct Believed {
    chain: Arc<Chain>,
    metrics: Arc<Metrics>,
    name: String,
    genesis: Vec<u8>,
    turn: AtomicUsize,
    pages: Pages,
}

/// A node's knowledge of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    Nothing,
    Pending,
    /// The payload's place. If its bytes came with it, also the id that they have in this chain.
    Placed(Place, Option<Hash>),
}

/// The bytes that nodes gave for a payload, by the id that they have in this chain.
type Given = Mutex<BTreeMap<Hash, Payload>>;

/// The result of one try to submit.
enum Try {
    /// The node took the payload in, and its client waited for the outcome in vain.
    TakenIn,
    /// The node reported an outcome that no other node confirmed.
    Unconfirmed,
    /// The node did not take it in.
    Refused(Reply),
    /// The node did not get it.
    Failed(Error),
    /// The node gave it up, or was lost. A decision may order it all the same.
    GivenUp,
}

/// A payload as it is sent to nodes.
fn submission(payload: Payload) -> Submission {
    let naming = Naming::of(&payload);
    let topic = payload.topic.map(|topic| topic.as_str().to_owned());
    Submission { data: payload.data.into(), topic, naming }
}

/// A node's answer to a submission whose time is over.
async fn repeat(node: &Node, submission: &Submission) -> Option<Reply> {
    node.server.exchange(submission.request(Duration::ZERO).ok()?, SHORT, READ).await.ok()
}

impl Believed {
    /// `genesis` is the file of the chain's genesis.
    pub(crate) fn new(
        chain: Arc<Chain>,
        metrics: Arc<Metrics>,
        name: String,
        genesis: Vec<u8>,
    ) -> Self {
        let (turn, pages) = (AtomicUsize::new(0), Pages::default());
        Self { chain, metrics, name, genesis, turn, pages }
    }

    /// The nodes in the order in which this request asks them. The next one begins elsewhere.
    fn nodes(&self) -> Vec<Node> {
        self.nodes_from(self.turn.fetch_add(1, Ordering::Relaxed))
    }

    /// The nodes in the order of this turn, each asked for the request's client.
    fn nodes_from(&self, turn: usize) -> Vec<Node> {
        let nodes = self.chain.nodes(turn);
        let Some(client) = client::address() else { return nodes };
        let ask = |node: Node| Node { server: node.server.on_behalf_of(client), ..node };
        nodes.into_iter().map(ask).collect()
    }

    fn ready(&self) -> Result<(), ApiError> {
        match self.chain.hindrance() {
            None => Ok(()),
            Some(why) => Err(ApiError::not_ready(&format!("this gateway {why}"))),
        }
    }

    /// Sends a payload to one node, and waits as long as its client does. The records tell the
    /// outcome, often before this node would, so the node is asked to answer at once. A request
    /// that is given up without an answer closes its connection, and the next one needs a
    /// handshake.
    async fn try_at(&self, node: &Node, submission: &Submission, wait: Duration) -> Try {
        let until = Instant::now() + wait;
        let request = match submission.request(Duration::ZERO) {
            Ok(request) => request,
            Err(error) => return Try::Failed(error),
        };
        let place = node.submissions.acquire().await;
        let answer = node.server.exchange(request, SHORT, wait + BEYOND).await;
        drop(place);
        match answer {
            Ok(answer) => match answer.status {
                StatusCode::ACCEPTED => {
                    drop(answer);
                    sleep_until(until).await;
                    Try::TakenIn
                }
                // The outcome is true once other nodes report it, and the waiting client hears of
                // that first.
                StatusCode::OK | StatusCode::GONE => {
                    sleep(CONFIRMED).await;
                    Try::Unconfirmed
                }
                _ => match answer.problem().map(|told| told.code).as_deref() {
                    Some("not_kept" | "undecided") => Try::GivenUp,
                    _ => Try::Refused(answer),
                },
            },
            Err(error) => {
                self.chain.failed(node.id);
                if error.may_have_arrived() { Try::GivenUp } else { Try::Failed(error) }
            }
        }
    }

    /// Sends a payload to one node after the other, until one has accepted it or all refuse it. A
    /// node that has not answered may hold it, so the others' refusals do not count until then.
    /// After the loss of such a node they never count.
    async fn send(&self, submission: &Submission, wait: Duration) -> Result<Progress, ApiError> {
        let nodes = self.nodes_from((self.chain.clock.time_ms() / TOGETHER_MS) as usize);
        // Tries after which a decision may order the payload.
        let open = AtomicUsize::new(0);
        // Without a quorum all clients wait, and the nodes have their payloads already.
        let rule = Rule { again: NEXT, longer: NEXT, servers: nodes.len() };
        let refusing = Mutex::new(BTreeSet::<usize>::new());
        let refusing_nodes = || refusing.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = |nth: usize| {
            if nth > 0 {
                self.metrics.repeated.inc();
            }
            let (at, refusing_nodes) = (nth % nodes.len().max(1), &refusing_nodes);
            refusing_nodes().remove(&at);
            let (node, open) = (nodes.get(at), &open);
            open.fetch_add(1, Ordering::Relaxed);
            async move {
                let told = match node {
                    Some(node) => self.try_at(node, submission, wait).await,
                    None => Try::Failed(Error::NoServer),
                };
                if matches!(told, Try::Refused(_) | Try::Failed(_)) {
                    open.fetch_sub(1, Ordering::Relaxed);
                }
                if !matches!(told, Try::TakenIn | Try::Unconfirmed) {
                    refusing_nodes().insert(at);
                }
                told
            }
        };
        let stays = |told: &Try| match told {
            Try::TakenIn => true,
            Try::Unconfirmed => false,
            Try::Refused(_) | Try::Failed(_) | Try::GivenUp => {
                refusing_nodes().len() >= nodes.len()
            }
        };
        let told = race(rule, Instant::now() + wait + BEYOND, ask, stays).await;
        let is_refused = open.load(Ordering::Relaxed) == 0;
        match told {
            Some(Try::TakenIn | Try::Unconfirmed) | None => Ok(Progress::Pending),
            Some(Try::Refused(answer)) if is_refused => Err(refusal(&answer)),
            Some(Try::Failed(error)) if is_refused => Err(ApiError::not_ready(&format!(
                "no node accepted the payload; the last one said: {error}"
            ))),
            Some(Try::Refused(_) | Try::Failed(_) | Try::GivenUp) => Ok(Progress::GivenUp),
        }
    }

    /// One node's knowledge of a payload. Its bytes are kept if they may be the payload's.
    async fn ask(&self, node: &Node, id: Hash, given: &Given) -> Option<Known> {
        let answer = node.server.get_json(&format!("/v1/payloads/{id}"), READ).await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(_) => {
                self.chain.failed(node.id);
                return None;
            }
        };
        let code = answer.problem().map(|problem| problem.code);
        match answer.status {
            StatusCode::OK | StatusCode::ACCEPTED => {
                let told: PayloadStatus = answer.json().ok()?;
                let Some(place) = told.place() else {
                    return (!told.is_final()).then_some(Known::Pending);
                };
                if !told.is_final() {
                    return Some(Known::Placed(place, None));
                }
                let payload = told.payload()?;
                let own = payload.id(self.chain.id);
                // A payload from before a restore keeps its id, which covers the old chain's id. Its
                // bytes are believed if enough nodes give the same ones.
                if own != id && place.sequence > self.chain.genesis.opening() {
                    return None;
                }
                given.lock().unwrap_or_else(PoisonError::into_inner).insert(own, payload);
                Some(Known::Placed(place, Some(own)))
            }
            StatusCode::NOT_FOUND if code.as_deref() == Some("unknown_payload") => {
                Some(Known::Nothing)
            }
            StatusCode::GONE | StatusCode::NOT_FOUND => Some(Known::Placed(answer.place()?, None)),
            _ => None,
        }
    }

    /// The state of a payload that `w` nodes report alike.
    async fn look_up(&self, id: Hash) -> Result<Option<Lookup>, ApiError> {
        self.ready()?;
        let given = Given::default();
        for round in 0..ROUNDS {
            if round > 0 {
                sleep(ROUND).await;
            }
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let ask = |nth: usize| {
                let (node, given) = (nodes.get(nth), &given);
                async move { self.ask(node?, id, given).await }
            };
            let known = match agree(w, nodes.len(), NEXT, ask).await {
                // Only the node that accepted a payload knows of it while it waits to be ordered.
                Ok(Known::Nothing) => {
                    let briefly = |nth| async move { timeout(NEXT * 2, ask(nth)).await.ok()? };
                    let all = futures::future::join_all((0..nodes.len()).map(briefly)).await;
                    // Nodes that are behind know nothing yet of what others have executed. One node
                    // alone may say so for ever.
                    let placed = all.iter().any(|known| matches!(known, Some(Known::Placed(..))));
                    if placed && round + 1 < ROUNDS {
                        continue;
                    }
                    if !all.contains(&Some(Known::Pending)) {
                        return Ok(None);
                    }
                    Known::Pending
                }
                Ok(known) => known,
                Err(votes) => {
                    let pending = votes.iter().any(|(known, _)| *known == Known::Pending);
                    let placed = votes.iter().any(|(known, _)| matches!(known, Known::Placed(..)));
                    // Some nodes have executed the payload already. The others will in a moment.
                    if !pending || placed {
                        continue;
                    }
                    Known::Pending
                }
            };
            let Known::Placed(place, own) = known else { return Ok(Some(Lookup::Pending)) };
            let mut given = given.into_inner().unwrap_or_else(PoisonError::into_inner);
            let payload = own.and_then(|own| given.remove(&own));
            return Ok(Some(match payload {
                Some(payload) => Lookup::Final { place, payload },
                None => Lookup::Void(place),
            }));
        }
        Err(disagree())
    }

    /// The id of a payload whose time is over in the record that ordered it, if `w` nodes name its
    /// place.
    async fn recorded_id(&self, payload: &Payload) -> Option<Hash> {
        let submission = submission(payload.clone());
        let (nodes, w) = (self.nodes(), self.chain.members().w());
        let ask = |nth: usize| {
            let (node, submission) = (nodes.get(nth), &submission);
            async move {
                let answer = repeat(node?, submission).await?;
                let place = match answer.place() {
                    None => answer.json::<PayloadStatus>().ok()?.place()?,
                    Some(place) => place,
                };
                Some((place.sequence, place.index))
            }
        };
        let (sequence, index) = agree(w, nodes.len(), NEXT, ask).await.ok()?;
        let page = self.records(sequence, 1, None).await.ok()?;
        let mut payloads = page.records.into_iter().flat_map(|record| record.payloads);
        payloads.find(|ordered| ordered.index == index)?.id.parse().ok()
    }

    /// JSON that `w` nodes return alike. Nodes may be at different sequences, so `part` keeps what
    /// all of them can know. If `w` nodes have pruned it, their refusal is the answer.
    async fn read<T: DeserializeOwned + PartialEq + Send>(
        &self,
        path: &str,
        part: impl Fn(T) -> T + Send + Sync,
    ) -> Result<T, ApiError> {
        self.ready()?;
        for round in 0..ROUNDS {
            if round > 0 {
                sleep(ROUND).await;
            }
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let refusals = Mutex::new(Vec::new());
            let ask = |nth: usize| {
                let (node, part, refusals) = (nodes.get(nth), &part, &refusals);
                async move {
                    let answer = node?.server.get(path, READ).await.ok()?;
                    if let Some(problem) = answer.problem().filter(|told| told.code == "pruned") {
                        refusals.lock().unwrap_or_else(PoisonError::into_inner).push(problem);
                    }
                    answer.json::<T>().ok().map(part)
                }
            };
            if let Ok(told) = agree(w, nodes.len(), NEXT, ask).await {
                return Ok(told);
            }
            let mut refusals = refusals.into_inner().unwrap_or_else(PoisonError::into_inner);
            if let Some(problem) = refusals.pop().filter(|_| refusals.len() + 1 >= w) {
                self.chain.learn_first().await;
                return Err(pruned(problem));
            }
        }
        Err(disagree())
    }

    /// Whether a receipt says what `w` nodes say. A receipt from before a restore verifies with the
    /// genesis of the old chain, which the gateway does not have. One of this chain may be for a
    /// late copy of a payload that had executed.
    async fn is_confirmed(&self, receipt: &Receipt) -> bool {
        let Ok(Some(Lookup::Final { place, .. } | Lookup::Void(place))) =
            self.look_up(receipt.leaf.payload).await
        else {
            return false;
        };
        let Receipt { sequence, leaf, path, previous, record, .. } = receipt;
        (receipt.chain_id == self.chain.id || place.sequence <= self.chain.genesis.opening())
            && (place.sequence, place.index, place.outcome) == (*sequence, leaf.index, leaf.outcome)
            && place.chain_hash == record.chain_hash(*previous, *sequence)
            && path.index == leaf.index
            && path.root(leaf.hash()) == Some(record.outcomes)
    }

    /// A receipt that this gateway verified. A node that hangs does not hold the next one up. Only
    /// one answer is read at a time, because a receipt may be large.
    async fn proof(&self, id: Hash) -> Result<Box<Receipt>, ApiError> {
        self.ready()?;
        let path = &format!("/v1/receipts/{id}");
        let ask = |node: Node| async move {
            let begun = node.server.open(path, READ).await;
            (node, begun)
        };
        let (mut unknown, mut waits) = (0, false);
        let mut nodes = self.nodes().into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(nodes.next().map(ask));
            let begun = tokio::select! {
                biased;
                begun = asked.next() => begun,
                () = sleep(NEXT), if !nodes.as_slice().is_empty() => continue,
            };
            let Some((node, begun)) = begun else { break };
            let whole = async { node.server.finish(begun?, READ).await };
            let Ok(Ok(answer)) = timeout(READ, whole).await else {
                self.chain.failed(node.id);
                continue;
            };
            match answer.problem() {
                Some(problem) if problem.code == "unknown_payload" => unknown += 1,
                Some(problem) => waits |= problem.code == "receipt_not_ready",
                None => {
                    let chain = Arc::clone(&self.chain);
                    let verified = tokio::task::spawn_blocking(move || {
                        let receipt = Receipt::decode(&answer.body).ok()?;
                        let is_own = receipt.chain_id == chain.id;
                        let holds = !is_own || receipt.verify(&chain.genesis, &MlDsa87).is_ok();
                        // A payload executes only once.
                        let suffices = is_own && receipt.leaf.outcome == Outcome::Executed;
                        let is_wanted = holds && receipt.leaf.payload == id;
                        is_wanted.then(|| (suffices, Box::new(receipt)))
                    });
                    if let Ok(Some((suffices, receipt))) = verified.await
                        && (suffices || self.is_confirmed(&receipt).await)
                    {
                        return Ok(receipt);
                    }
                    tracing::warn!(node = %node.name, "a node gave a receipt that proves nothing");
                }
            }
            if unknown >= self.chain.members().w() && !waits {
                // These nodes may only be behind.
                waits =
                    matches!(self.look_up(id).await?, Some(Lookup::Final { .. } | Lookup::Void(_)));
                if !waits {
                    return Err(ApiError::unknown_payload(&id));
                }
            }
        }
        Err(if waits { ApiError::receipt_not_ready(&id) } else { disagree() })
    }

    /// Records that are no longer kept, as `w` nodes report them alike. `first` is the first that
    /// is still kept.
    async fn older(
        &self,
        from: Sequence,
        first: u64,
        limit: usize,
    ) -> Result<RecordPage, ApiError> {
        if let Some(page) = self.pages.find(from, limit) {
            return Ok(page);
        }
        // Every node has executed the records before the first one that is kept.
        let most = first.saturating_sub(from.0).clamp(1, PAGE);
        let path = format!("/v1/records?from={from}&limit={most}");
        let page: RecordPage = self.read(&path, identity).await?;
        let found = within(&page.records, from, limit);
        self.pages.keep(page.records);
        Ok(found.unwrap_or(RecordPage { records: Vec::new(), next: from.0, newest: None }))
    }

    /// Whether a record may have ordered the vertex at this height of a lane. The gateway may not
    /// know the validators of the newest epoch yet.
    fn reaches(&self, record: &RecordView, lane: NodeId, height: Height) -> bool {
        let validators = match record.epoch.checked_sub(1) {
            None => Some(self.chain.genesis.validators()),
            Some(before) => self.chain.epochs(Epoch(before), 0).pop().map(|end| end.validators),
        };
        let lane_of = |validators: Validators| {
            let position = validators.position(lane)?;
            record.lanes.get(position).copied()
        };
        validators.is_none_or(|them| lane_of(them).is_some_and(|reached| reached >= height.0))
    }

    /// As [`Self::older`], but only records with payloads of a topic.
    async fn older_of(
        &self,
        topic: &Topic,
        from: Sequence,
        first: u64,
        limit: usize,
    ) -> Result<RecordPage, ApiError> {
        let query = format!("from={from}&limit={limit}&topic={}", encoded(topic.as_str()));
        let older = |mut page: RecordPage| {
            page.records.retain(|record| record.sequence < first);
            page.next = page.next.min(first);
            page
        };
        self.read(&format!("/v1/records?{query}"), older).await
    }
}

fn disagree() -> ApiError {
    let detail = "too few nodes agree at the moment";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_agreement", detail)
        .fix("send the request again after Retry-After")
        .retry_after_ms(1_000)
}

/// The refusal when nodes of an older release ignore the parameter `vertex` of a list.
fn older_nodes() -> ApiError {
    let detail = "the nodes run a release that cannot find the record of a vertex";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "older_nodes", detail)
        .fix("upgrade the nodes, or list records with ?from= and compare their `lanes`")
        .retry_after_ms(60_000)
}

/// Passes on that the nodes have deleted the requested records.
fn pruned(problem: Problem) -> ApiError {
    let refusal = ApiError::new(StatusCode::NOT_FOUND, "pruned", problem.detail);
    match problem.fix {
        Some(fix) => refusal.fix(fix),
        None => refusal,
    }
}

/// The reason why no node accepted a payload.
fn refusal(answer: &Reply) -> ApiError {
    let detail = format!("no node accepts payloads now; the last one said: {}", answer.message());
    match answer.status {
        StatusCode::TOO_MANY_REQUESTS => {
            let seconds = answer.header("retry-after").and_then(|text| text.parse::<u64>().ok());
            ApiError::full(&detail, seconds.unwrap_or(1).saturating_mul(1_000))
        }
        StatusCode::INSUFFICIENT_STORAGE => ApiError::no_space(detail),
        _ => ApiError::not_ready(&detail),
    }
}

impl Ledger for Believed {
    fn time_ms(&self) -> Result<u64, ApiError> {
        self.ready()?;
        Ok(self.chain.head().map_or(0, |head| head.time_ms).max(self.chain.clock.time_ms()))
    }

    /// The answer of `w` nodes to a submission of this payload. One of them is honest.
    fn is_too_late(&self, payload: Payload) -> Answer<'_, bool> {
        async move {
            let submission = submission(payload);
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let ask = |nth: usize| {
                let (node, submission) = (nodes.get(nth), &submission);
                async move {
                    let code = repeat(node?, submission).await?.problem().map(|told| told.code);
                    Some(matches!(code.as_deref(), Some("bad_header" | "pruned")))
                }
            };
            Ok(agree(w, nodes.len(), NEXT, ask).await.unwrap_or_default())
        }
        .boxed()
    }

    fn submit(&self, payload: Payload, wait: Duration) -> Answer<'_, Submitted> {
        async move {
            let id = payload.id(self.chain.id);
            let submission = submission(payload);
            let newest = *self.chain.newest().borrow();
            newest.ok_or_else(|| ApiError::not_ready("this gateway is stopping"))?;
            let starts = || ApiError::not_ready("this gateway does not follow the chain yet");
            let mut expected = self.chain.expect(&id).ok_or_else(starts)?;
            // No node may have the payload yet, and it would be wrong to call it pending.
            let stopped = async {
                self.chain.stopped().await;
                sleep(LAST_PAYLOADS).await;
            };
            let progress = tokio::select! {
                biased;
                place = expected.place() => Progress::Ordered(place),
                sent = self.send(&submission, wait) => sent?,
                // The port closes soon, and the client needs an answer to go on elsewhere.
                () = stopped => Progress::Pending,
            };
            Ok(Submitted { id, progress })
        }
        .boxed()
    }

    fn overhead(&self) -> usize {
        OVERHEAD
    }

    fn lookup(&self, id: Hash) -> Answer<'_, Option<Lookup>> {
        self.look_up(id).boxed()
    }

    fn receipt(&self, id: Hash) -> Answer<'_, Box<Receipt>> {
        self.proof(id).boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> Answer<'_, RecordPage> {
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

    fn first_since(&self, from: Sequence, time_ms: u64) -> Answer<'_, Sequence> {
        async move {
            self.ready()?;
            // Nodes may not all have the newest record yet, so answer from what this gateway
            // believes.
            if let Some(head) = self.chain.head().filter(|head| head.time_ms < time_ms) {
                return Ok(from.max(Sequence(head.sequence + 1)));
            }
            // Nodes that pruned the beginning would refuse to start there.
            let path = format!("/v1/records?time={time_ms}&limit=1");
            let page: RecordPage = self.read(&path, identity).await?;
            let first = page.records.first().map_or(page.next, |first| first.sequence);
            Ok(from.max(Sequence(first)))
        }
        .boxed()
    }

    fn ordered(&self, lane: NodeId, height: Height) -> Answer<'_, Sequence> {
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
            let first_alone = |mut page: RecordPage| {
                // A node that is behind cannot know that no record has ordered the vertex.
                if !page.records.is_empty() || page.next > newest.0 {
                    page.next = 0;
                }
                page
            };
            let path = format!("/v1/records?vertex={lane}/{height}&limit=1");
            let page = self.read(&path, first_alone).await?;
            match page.records.first() {
                Some(record) if !self.reaches(record, lane, height) => Err(older_nodes()),
                Some(record) => Ok(Sequence(record.sequence)),
                None if page.next == 0 => Ok(newest.next()),
                None => Err(disagree()),
            }
        }
        .boxed()
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Answer<'_, Option<VertexView>> {
        async move {
            let path = format!("/v1/vertices/{lane}/{height}");
            self.read::<VertexView>(&path, identity).await.map(Some)
        }
        .boxed()
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        Ok(self.genesis.clone())
    }

    /// The genesis names the newest of the older chains alone. So a payload that any of them
    /// ordered has the id in its record.
    fn older_id<'a>(&'a self, payload: &'a Payload) -> Answer<'a, Option<Hash>> {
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

    fn epochs(&self, from: Epoch) -> Answer<'_, Vec<EpochStep>> {
        std::future::ready(Ok(self.chain.epochs(from, EPOCHS_BYTES))).boxed()
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(self.chain.first())
    }

    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        let first = self.chain.first();
        Ok((first > Sequence(1)).then_some(first))
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        self.ready()?;
        Ok(self.chain.newest())
    }

    fn evidence(&self, first: usize, count: usize) -> Answer<'_, EvidenceList> {
        async move {
            let path = format!("/v1/evidence?from={first}");
            let mut list: EvidenceList = self.read(&path, identity).await?;
            list.items.truncate(count);
            Ok(list)
        }
        .boxed()
    }

    /// A gateway follows the chain without a vote, as a learner does.
    fn status(&self) -> NodeStatus {
        let (members, followed) = (self.chain.members(), self.chain.followed());
        let (head, hindrance) = (self.chain.head(), self.chain.hindrance());
        let quorum = members.validators.quorum();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let sequence = self.chain.newest().borrow().map_or(0, |newest| newest.0);
        let peer = |node: &Node| PeerStatus {
            name: node.name.clone(),
            connected: followed.contains(&node.id),
            sequence,
            last_seen_ms: None,
        };
        NodeStatus {
            name: self.name.clone(),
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
            peers: members.nodes.iter().map(peer).collect(),
            version: env!("CARGO_PKG_VERSION").into(),
            ready: hindrance.is_none(),
            waiting_for: hindrance.unwrap_or_default(),
            ..NodeStatus::default()
        }
    }
}
