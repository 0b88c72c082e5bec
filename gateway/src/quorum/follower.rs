//! Follows the chain at all validators at once, and believes the records that enough of them report
//! alike.
//!
//! The gateway is a learner: it keeps nothing on disk, and begins at the newest sequence that `w`
//! validators report.

use crate::{
    metrics::Metrics,
    quorum::{
        agreement::{Belief, Heard},
        clock::{Clock, ahead_ms},
        members::{Addresses, Members, MembersError, Node},
    },
};
use cretoai_client::{
    Error,
    api::{NodeStatus, OutcomeWord, Place, RecordPage, RecordView},
};
use cretoai_control::keys::MlDsa87;
use cretoai_http_api::PAGE_PAYLOADS;
use cretoai_types::{
    Epoch, EpochStep, Genesis, Hash, Member, NodeId, PublicKey, Sequence, Topic, Validators,
    believed, decode, encode,
};
use futures::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};

/// How long a node may take to answer, or to begin a stream.
const ANSWER: Duration = Duration::from_secs(2);
/// The pause between the end of a stream and the next try, at first and at most.
const AGAIN: Duration = Duration::from_millis(50);
const AGAIN_LATER: Duration = Duration::from_secs(2);
/// A node that failed is asked last for so long.
const AVOIDED: Duration = Duration::from_secs(5);
/// The interval between looks for a new epoch that no record announced.
const LOOK: Duration = Duration::from_secs(60);

/// The gateway's present knowledge of the chain.
struct State {
    belief: Belief,
    /// Clients that wait for a payload, by its id.
    waiting: HashMap<String, Vec<oneshot::Sender<Place>>>,
    /// The nodes whose streams are open.
    followed: BTreeSet<NodeId>,
    /// When a node failed last.
    failed: BTreeMap<NodeId, Instant>,
    /// Nodes whose lies are already in the log.
    named: BTreeSet<NodeId>,
}

/// The chain as the gateway knows it.
pub(crate) struct Chain {
    pub(crate) genesis: Genesis,
    pub(crate) id: Hash,
    addresses: Addresses,
    metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
    members: watch::Sender<Arc<Members>>,
    /// The ends of all epochs so far, verified.
    steps: Mutex<Vec<EpochStep>>,
    state: Mutex<Option<State>>,
    /// The nodes that run another chain, each with the id of that chain.
    elsewhere: Mutex<BTreeMap<NodeId, String>>,
    newest: watch::Sender<Option<Sequence>>,
    /// The first sequence that enough nodes keep.
    first: AtomicU64,
    /// The first sequence that each node keeps, by its latest status.
    firsts: Mutex<BTreeMap<NodeId, u64>>,
    /// Wakes [`Self::follow`]: an epoch ended, or the nodes have deleted the records that the gateway
    /// needs next.
    wake: Notify,
}

/// The place of a client that waits for a payload.
pub(crate) struct Expected<'a> {
    chain: &'a Chain,
    id: String,
    place: oneshot::Receiver<Place>,
}

impl Expected<'_> {
    /// The payload's place, once a believed record has it.
    pub(crate) async fn place(&mut self) -> Place {
        match (&mut self.place).await {
            Ok(place) => place,
            // Its sender stays until there is a place.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.place.close();
        if let Some(state) = &mut *self.chain.state()
            && let Some(clients) = state.waiting.get_mut(&self.id)
        {
            clients.retain(|client| !client.is_closed());
            if clients.is_empty() {
                state.waiting.remove(&self.id);
            }
        }
    }
}

impl Chain {
    /// The chain of a genesis that was verified.
    pub(crate) fn new(
        genesis: Genesis,
        addresses: Addresses,
        metrics: Arc<Metrics>,
    ) -> Result<Arc<Self>, MembersError> {
        let members = Members::new(genesis.validators(), &addresses);
        // There is nobody to follow, and the error says what to set.
        if members.nodes.is_empty()
            && members.others.is_empty()
            && let Some(first) = members.validators.members.first()
        {
            addresses.node(first)?;
        }
        Ok(Arc::new(Self {
            id: genesis.chain_id(),
            genesis,
            addresses,
            metrics,
            clock: Clock::default(),
            members: watch::Sender::new(Arc::new(members)),
            steps: Mutex::default(),
            state: Mutex::new(None),
            elsewhere: Mutex::default(),
            newest: watch::Sender::new(Some(Sequence(0))),
            first: AtomicU64::new(0),
            firsts: Mutex::default(),
            wake: Notify::new(),
        }))
    }

    fn elsewhere(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.elsewhere.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, Option<State>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.borrow())
    }

    /// The ends of the epochs from this one on, at most this many bytes, but at least one if there
    /// is one.
    pub(crate) fn epochs(&self, from: Epoch, bytes: usize) -> Vec<EpochStep> {
        let steps = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
        let from = usize::try_from(from.0).unwrap_or(usize::MAX);
        let (mut taken, mut found) = (0, Vec::new());
        for step in steps.iter().skip(from) {
            taken += encode(step).len();
            if taken > bytes && !found.is_empty() {
                break;
            }
            found.push(step.clone());
        }
        found
    }

    /// The newest believed sequence; nothing once the gateway stops.
    pub(crate) fn newest(&self) -> watch::Receiver<Option<Sequence>> {
        self.newest.subscribe()
    }

    /// The first sequence whose record `w` nodes still keep. Earlier ones cannot be read.
    pub(crate) fn first(&self) -> Sequence {
        Sequence(self.first.load(Ordering::Relaxed).max(1))
    }

    /// The first sequence that one node keeps.
    pub(crate) fn first_of(&self, node: NodeId) -> u64 {
        let firsts = self.firsts.lock().unwrap_or_else(PoisonError::into_inner);
        firsts.get(&node).copied().unwrap_or(1)
    }

    /// The newest agreed sequence, or 0 once the gateway stops.
    pub(crate) fn sequence(&self) -> u64 {
        self.newest.borrow().map_or(0, |newest| newest.0)
    }

    /// Ends the streams of clients. Each stream says where to go on.
    pub(crate) fn stop(&self) {
        self.newest.send_replace(None);
    }

    /// Waits until the gateway stops.
    pub(crate) async fn stopped(&self) {
        // An error means that the gateway is gone.
        if self.newest().wait_for(Option::is_none).await.is_err() {}
    }

    /// The newest believed record.
    pub(crate) fn head(&self) -> Option<Arc<RecordView>> {
        self.state().as_ref()?.belief.newest().cloned()
    }

    /// The nodes whose streams are open.
    pub(crate) fn followed(&self) -> BTreeSet<NodeId> {
        self.state().as_ref().map_or_else(BTreeSet::new, |state| state.followed.clone())
    }

    /// The reason why no client can be served, or nothing.
    pub(crate) fn hindrance(&self) -> Option<String> {
        let members = self.members();
        let (followed, w, n) = (self.followed().len(), members.w(), members.validators.quorum().n);
        if followed >= w {
            return None;
        }
        let mut why = format!("follows {followed} of {n} nodes, and {w} have to agree");
        let elsewhere = self.elsewhere();
        let other = members.nodes.iter().find_map(|node| Some((node, elsewhere.get(&node.id)?)));
        if let Some((Node { name, .. }, chain)) = other {
            why += &format!("; {name} runs chain {chain}, and the genesis here is of {}", self.id);
        }
        let is_left_out = |member: &&Member| members.nodes.iter().all(|node| node.id != member.id);
        let left_out = members.validators.members.iter().find(is_left_out);
        if let Some(error) = left_out.and_then(|member| self.addresses.node(member).err()) {
            why += &format!("; {error}");
        }
        Some(why)
    }

    /// Believed records from a sequence on, if they are still kept, and the first sequence that is
    /// kept. With a topic, records without such payloads are passed over. No more are copied than a
    /// page has.
    pub(crate) fn recent(
        &self,
        from: u64,
        most: usize,
        topic: Option<&Topic>,
    ) -> (RecordPage, u64) {
        let state = self.state();
        let Some(state) = &*state else {
            return (RecordPage { records: Vec::new(), next: from, newest: None }, 1);
        };
        let has = |record: &&Arc<RecordView>| {
            let mut topics = record.payloads.iter().map(|payload| payload.topic.as_deref());
            topic.is_none_or(|topic| topics.any(|other| other == Some(topic.as_str())))
        };
        let (mut records, mut payloads) = (Vec::new(), 0);
        let mut next = state.belief.next().max(from);
        for record in (from..).map_while(|sequence| state.belief.recent(sequence)).filter(has) {
            records.push(RecordView::clone(record));
            payloads += record.payloads.len();
            if records.len() >= most || payloads >= PAGE_PAYLOADS {
                next = record.sequence + 1;
                break;
            }
        }
        (RecordPage { records, next, newest: None }, state.belief.first())
    }

    /// The nodes in the order in which this request should ask them. Nodes that answer come first,
    /// and each gets its turn.
    pub(crate) fn nodes(&self, turn: usize) -> Vec<Node> {
        let mut nodes = self.members().nodes.clone();
        let by = turn % nodes.len().max(1);
        nodes.rotate_left(by);
        if let Some(state) = &*self.state() {
            nodes.sort_by_key(|node| {
                let failed = state.failed.get(&node.id).is_some_and(|at| at.elapsed() < AVOIDED);
                failed || !state.followed.contains(&node.id)
            });
        }
        nodes
    }

    /// A node did not answer.
    pub(crate) fn failed(&self, node: NodeId) {
        if let Some(state) = &mut *self.state() {
            state.failed.insert(node, Instant::now());
        }
    }

    /// Waits for a payload from now on.
    pub(crate) fn expect(&self, id: &Hash) -> Option<Expected<'_>> {
        let (sender, place) = oneshot::channel();
        let id = id.to_string();
        self.state().as_mut()?.waiting.entry(id.clone()).or_default().push(sender);
        Some(Expected { chain: self, id, place })
    }

    /// Applies the changes after a node's report.
    fn believe(&self, state: &mut State, heard: &Heard) {
        for record in &heard.believed {
            for payload in &record.payloads {
                // Its lane orders it again.
                if payload.outcome == OutcomeWord::Crowded {
                    continue;
                }
                let Some(clients) = state.waiting.remove(&payload.id) else { continue };
                let Some(place) = record.place(payload) else { continue };
                for client in clients {
                    if client.send(place).is_err() {
                        tracing::trace!("a client did not wait for its outcome");
                    }
                }
            }
        }
        for liar in &heard.liars {
            self.metrics.dissent(*liar);
            if state.named.insert(*liar) {
                tracing::warn!(node = liar.0, "a node reports other records than the others do");
            }
        }
        if let Some(record) = heard.believed.last() {
            self.metrics.sequence.set(i64::try_from(record.sequence).unwrap_or(i64::MAX));
            self.newest.send_if_modified(|newest| {
                newest.as_mut().map(|newest| *newest = Sequence(record.sequence)).is_some()
            });
        }
        if state.belief.epoch_ended() {
            self.wake.notify_one();
        }
    }

    /// Whether too few nodes keep the records after the believed ones. The gateway was away for
    /// longer than the nodes keep records, and can only begin anew.
    fn is_left_behind(&self) -> bool {
        let first = self.first().0;
        self.state().as_ref().is_some_and(|state| state.belief.next() < first)
    }

    /// Follows the chain until the task is dropped.
    pub(crate) async fn follow(self: Arc<Self>) {
        self.begin().await;
        let mut followers = Followers::default();
        loop {
            followers.follow(&self, &self.members().nodes);
            // An idle chain may have changed its validators without a further record, so the
            // gateway also looks from time to time.
            if timeout(LOOK, self.wake.notified()).await.is_err() {
                self.learn_first().await;
            }
            if self.is_left_behind() {
                self.begin().await;
            }
            if self.learn_epochs().await {
                let members = self.members();
                if let Some(state) = &mut *self.state() {
                    state.followed.retain(|id| members.validators.member(*id).is_some());
                    let heard = state.belief.open(&members.validators);
                    self.believe(state, &heard);
                }
            } else {
                sleep(AGAIN).await;
            }
        }
    }

    /// One node's clock offset and status.
    async fn status_of(&self, node: &Node) -> Option<(Option<i64>, NodeStatus)> {
        let response = node.server.get("/v1/status", ANSWER).await.ok()?;
        let ahead = ahead_ms(&response);
        let status: NodeStatus = response.json().ok()?;
        self.firsts.lock().unwrap_or_else(PoisonError::into_inner).insert(node.id, status.first);
        Some((ahead, status))
    }

    /// Asks each node for its status, and notes the first record that `w` of them still keep, and
    /// the nodes' time.
    async fn statuses(&self, members: &Members) -> Vec<NodeStatus> {
        let ask = members.nodes.iter().map(|node| self.status_of(node));
        let (ahead, told): (Vec<Option<i64>>, Vec<NodeStatus>) =
            join_all(ask).await.into_iter().flatten().unzip();
        self.clock.set(ahead.into_iter().flatten().collect(), members.w());
        let mut firsts: Vec<u64> = told.iter().map(|status| status.first).collect();
        firsts.sort_unstable();
        if let Some(first) = firsts.get(members.w().saturating_sub(1)) {
            self.first.store(*first, Ordering::Relaxed);
        }
        told
    }

    /// Asks the nodes which records they still keep.
    pub(crate) async fn learn_first(&self) {
        let answered = self.statuses(&self.members()).await.len();
        tracing::debug!(answered, first = %self.first(), "asked for the first record");
    }

    /// Begins at the newest sequence that `w` nodes report, because one of them is honest.
    async fn begin(&self) {
        loop {
            self.learn_epochs().await;
            let members = self.members();
            let statuses = self.statuses(&members).await;
            let told = statuses.iter().map(|status| status.sequence);
            if let Some(newest) = believed(told, members.w()) {
                tracing::info!(sequence = newest, answered = statuses.len(), "follows the chain");
                let belief = Belief::new(&members.validators, newest.saturating_add(1));
                match &mut *self.state() {
                    Some(state) => {
                        let is_member = |id: &NodeId| members.validators.member(*id).is_some();
                        state.followed.retain(is_member);
                        state.belief = belief;
                    }
                    none => {
                        *none = Some(State {
                            belief,
                            waiting: HashMap::new(),
                            followed: BTreeSet::new(),
                            failed: BTreeMap::new(),
                            named: BTreeSet::new(),
                        });
                    }
                }
                self.newest.send_if_modified(|told| {
                    told.as_mut().map(|told| *told = Sequence(newest)).is_some()
                });
                return;
            }
            sleep(AGAIN_LATER).await;
        }
    }

    /// Follows the certificates of epochs' ends as far as the nodes have them. A quorum of the
    /// validators before signed each certificate, so any node may answer. Returns whether the
    /// validators changed.
    async fn learn_epochs(&self) -> bool {
        let mut changed = false;
        loop {
            let steps = self.next_epochs(&self.members()).await;
            let Some(newest) = steps.last() else { return changed };
            let members = Members::new(newest.validators.clone(), &self.addresses);
            self.steps.lock().unwrap_or_else(PoisonError::into_inner).extend(steps);
            let epoch = members.validators.epoch.0;
            tracing::info!(epoch, validators = members.nodes.len(), "a new epoch");
            self.members.send_replace(Arc::new(members));
            changed = true;
        }
    }

    /// The next ends of epochs, as the first node tells them that proves any. An answer holds a few
    /// ends only, so that one silent node would otherwise hold up each step of a long way. The known
    /// validators may be down or gone, and so others are asked, too.
    async fn next_epochs(&self, members: &Members) -> Vec<EpochStep> {
        let path = &format!("/v1/epochs?from={}", members.validators.epoch);
        let known = members.nodes.iter().map(|node| &node.anybody);
        let ask = known.chain(&members.others).map(|server| async move {
            let answer = server.get(path, ANSWER).await.ok()?.success().ok()?;
            decode::<Vec<EpochStep>>(&answer.body).ok()
        });
        let mut answers: FuturesUnordered<_> = ask.collect();
        while let Some(told) = answers.next().await {
            let Some(told) = told.filter(|told| !told.is_empty()) else { continue };
            let (id, known) = (self.id, members.validators.clone());
            let verified = tokio::task::spawn_blocking(move || proven(id, &known, told)).await;
            if let Ok(steps) = verified
                && !steps.is_empty()
            {
                return steps;
            }
        }
        Vec::new()
    }

    /// Follows one node, until the task is dropped.
    async fn follow_node(self: Arc<Self>, node: Node) {
        repeat(|| self.hear_node(&node), || self.mark(&node, false)).await;
    }

    /// Whether a node runs another chain, as after a restore or with the genesis of another cluster.
    /// Its records would be believed, and no payload would ever be found in them.
    async fn is_elsewhere(&self, node: &Node) -> bool {
        let chain = self.status_of(node).await.and_then(|(_, status)| status.chain_id);
        match chain.filter(|chain| *chain != self.id.to_string()) {
            Some(chain) => {
                self.elsewhere().insert(node.id, chain);
                true
            }
            None => {
                self.elsewhere().remove(&node.id);
                false
            }
        }
    }

    /// Hears a node's stream to its end. Returns whether the gateway goes on with another stream,
    /// and how long this one was open.
    async fn hear_node(&self, node: &Node) -> (bool, Duration) {
        if self.is_elsewhere(node).await {
            return (false, Duration::ZERO);
        }
        let from = self.state().as_ref().map_or(1, |state| state.belief.next());
        let path = format!("/v1/stream?from={from}");
        match node.server.events(&path, ANSWER).await {
            Ok(events) => {
                self.mark(node, true);
                let began = Instant::now();
                let goes_on = self.hear(node, from, events).await;
                (goes_on, began.elapsed())
            }
            Err(error) => {
                tracing::debug!(node = %node.name, %error, "a node is not followed");
                if matches!(&error, Error::Refused { code, .. } if code == "pruned") {
                    self.learn_first().await;
                    if self.is_left_behind() {
                        self.wake.notify_one();
                    }
                }
                (false, Duration::ZERO)
            }
        }
    }

    fn mark(&self, node: &Node, followed: bool) {
        if let Some(state) = &mut *self.state() {
            if followed {
                state.followed.insert(node.id);
            } else {
                state.followed.remove(&node.id);
            }
            self.metrics.followed.set(i64::try_from(state.followed.len()).unwrap_or(i64::MAX));
        }
    }

    /// Takes in the records of one stream, until it ends or makes no sense. Returns whether the node
    /// itself ended it, and so lets the gateway go on with another stream.
    async fn hear(&self, node: &Node, from: u64, mut events: cretoai_client::Events) -> bool {
        for expected in from.. {
            let Ok(Some(event)) = events.next().await else { return false };
            if event.name == "end" {
                return true;
            }
            let bytes = event.data.len();
            let record = serde_json::from_str::<RecordView>(&event.data);
            // The record may have to wait, and the text of a large one has up to 35 MiB.
            drop(event);
            let Some(record) = record.ok().filter(|record| record.sequence == expected) else {
                return false;
            };
            let mut newest = self.newest();
            while !self.has_room(node.id, expected, bytes) {
                // An error means that the gateway stops.
                if newest.changed().await.is_err() {
                    return false;
                }
            }
            if let Some(state) = &mut *self.state() {
                let heard = state.belief.tell(node.id, record, bytes);
                self.believe(state, &heard);
            }
        }
        false
    }

    fn has_room(&self, node: NodeId, sequence: u64, bytes: usize) -> bool {
        self.state().as_ref().is_none_or(|state| state.belief.has_room(node, sequence, bytes))
    }
}

/// The ends of epochs up to the first that does not follow from the known validators.
fn proven(chain_id: Hash, known: &Validators, mut steps: Vec<EpochStep>) -> Vec<EpochStep> {
    let (mut ended, mut holds) = (known, 0);
    for step in &steps {
        if step.verify(chain_id, ended, &MlDsa87).is_err() {
            break;
        }
        ended = &step.validators;
        holds += 1;
    }
    steps.truncate(holds);
    steps
}

/// Has `hear` hear one stream after the other. It returns whether the gateway goes on with the next
/// one, and how long the stream was open. If the gateway does not go on, `lost` is called. A panic
/// ends one stream, and not those after it.
async fn repeat<H: Future<Output = (bool, Duration)>>(hear: impl Fn() -> H, lost: impl Fn()) {
    let mut pause = AGAIN;
    loop {
        let heard = AssertUnwindSafe(hear()).catch_unwind().await;
        let (goes_on, open) = heard.unwrap_or_default();
        if open >= AGAIN_LATER {
            pause = AGAIN;
        }
        // Every node ends a stream after some minutes. Streams that began together end together,
        // and the gateway serves on while it opens them again.
        if !goes_on {
            lost();
        }
        sleep(pause).await;
        pause = (pause * 2).min(AGAIN_LATER);
    }
}

/// The tasks that follow single nodes, each known by its key. They end when this is dropped.
#[derive(Default)]
struct Followers(BTreeMap<NodeId, (PublicKey, JoinHandle<()>)>);

impl Followers {
    /// Follows these nodes and no others.
    fn follow(&mut self, chain: &Arc<Chain>, nodes: &[Node]) {
        self.0.retain(|id, (key, task)| {
            let stays = nodes.iter().any(|node| node.id == *id && node.key == *key);
            if !stays {
                task.abort();
            }
            stays
        });
        for node in nodes {
            self.0.entry(node.id).or_insert_with(|| {
                let task = tokio::spawn(Arc::clone(chain).follow_node(node.clone()));
                (node.key.clone(), task)
            });
        }
    }
}

impl Drop for Followers {
    fn drop(&mut self) {
        self.0.values().for_each(|(_, task)| task.abort());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{AdminPolicy, GenesisMember, Signature};

    #[tokio::test]
    async fn a_gateway_that_lacks_addresses_names_the_first_one_and_the_argument() {
        let key = PublicKey::from_slice(&[0; PublicKey::SIZE]).unwrap();
        let member = |id: u8| {
            let (name, proof) = (format!("prod-{id}"), Signature::from([0; Signature::SIZE]));
            GenesisMember { name, key: key.clone(), proof }
        };
        let members = (0..4).map(member).collect();
        let genesis = Genesis::new("chain", AdminPolicy::one(key.clone()), members, 1);
        let named = [("prod-0".to_owned(), "http://10.0.0.7:8080".to_owned())].into();
        let addresses = Addresses { named, ..Addresses::default() };
        let chain = Chain::new(genesis, addresses, Arc::new(Metrics::new().unwrap())).unwrap();
        let told = chain.hindrance().unwrap();
        assert!(told.contains("--node prod-1=http"), "{told}");
    }

    #[tokio::test]
    async fn a_node_is_heard_again_after_a_panic() {
        let (streams, losses) = (AtomicU64::new(0), AtomicU64::new(0));
        let hear = || async {
            assert_ne!(streams.fetch_add(1, Ordering::Relaxed), 0, "a fault");
            std::future::pending().await
        };
        let lost = || {
            losses.fetch_add(1, Ordering::Relaxed);
        };
        let again = async {
            while streams.load(Ordering::Relaxed) < 2 {
                sleep(AGAIN).await;
            }
        };
        tokio::select! {
            () = repeat(hear, lost) => {}
            () = again => {}
        }
        assert_eq!(losses.into_inner(), 1);
    }
}
