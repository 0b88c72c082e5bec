//! Follows the chain at all validators at once, and believes the records that enough of them report
//! alike.
//!
//! The gateway is a learner: it stores no records, and begins at the newest sequence that `w`
//! validators report.

mod ranking;
mod received;
mod stream;

use super::{
    agreement::{Belief, Heard},
    clock::{Clock, ahead_ms},
    epochs::{Distrust, EpochSync, Refreshed, Steps},
    health::Health,
    members::{Addresses, Members, MembersError, Node},
    pages::Pages,
};
use crate::metrics::Metrics;
use cretoai_client::api::{NodeStatus, RecordPage, RecordView};
use cretoai_control::{api::Role, report::NodeReport};
use cretoai_erasure::Masks;
use cretoai_http_api::PAGE_PAYLOADS;
use cretoai_types::{
    Epoch, EpochChain, EpochStep, Genesis, Hash, Member, NodeId, Payload, Sequence, Topic, believed,
};
use futures::future::join_all;
use received::ReceivedRecords;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use stream::Followers;
use tokio::{
    sync::{Notify, mpsc::UnboundedSender, watch},
    time::{sleep, sleep_until},
};

/// How long a node may take to answer, or to begin a stream.
const ANSWER: Duration = Duration::from_secs(2);
/// The pause between the end of a stream and the next try, at first and at most.
const AGAIN: Duration = Duration::from_millis(50);
const AGAIN_LATER: Duration = Duration::from_secs(2);
/// The interval between looks for a new epoch that no record announced.
const LOOK: Duration = Duration::from_secs(60);

/// The gateway's present knowledge of the chain.
struct State {
    belief: Belief,
    /// The nodes whose streams are open.
    followed: BTreeSet<NodeId>,
    /// Nodes whose lies are already in the log.
    named: BTreeSet<NodeId>,
}

/// The epochs that the gateway has proved.
struct Trust {
    steps: Steps,
    /// The bounds of the epochs in `steps`.
    epochs: Arc<EpochChain>,
    /// While this is set, no client is served.
    distrust: Option<Distrust>,
}

/// The chain as the gateway knows it.
pub(crate) struct Chain {
    pub(crate) genesis: Genesis,
    pub(crate) id: Hash,
    addresses: Addresses,
    metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
    members: watch::Sender<Arc<Members>>,
    trust: Mutex<Trust>,
    pub(super) pages: Pages,
    /// The masks of the erasure orders in a range of records.
    pub(super) masks: watch::Sender<Option<(RangeInclusive<u64>, Arc<Masks>)>>,
    /// The sequence after which the gateway began to follow the chain.
    start: AtomicU64,
    /// The last record since then with a payload in the topic of erasure orders.
    last_order: AtomicU64,
    received: ReceivedRecords,
    state: Mutex<Option<State>>,
    health: Mutex<Health>,
    /// Takes each agreed record to the relay, in order.
    agreed: UnboundedSender<Arc<RecordView>>,
    /// The nodes that run another chain, each with the id of that chain.
    elsewhere: Mutex<BTreeMap<NodeId, String>>,
    /// The nodes that continue a closed epoch past its end. They are not asked.
    forked: Mutex<BTreeSet<NodeId>>,
    newest: watch::Sender<Option<Sequence>>,
    /// The first sequence that enough nodes keep.
    first: AtomicU64,
    /// The first sequence that each node keeps, by its latest status.
    firsts: Mutex<BTreeMap<NodeId, u64>>,
    /// Wakes [`Self::follow`]: an epoch ended, or the nodes have deleted the records that the gateway
    /// needs next.
    wake: Notify,
}

impl Chain {
    /// The chain of a genesis that was verified.
    pub(crate) fn new(
        genesis: Genesis,
        addresses: Addresses,
        metrics: Arc<Metrics>,
        agreed: UnboundedSender<Arc<RecordView>>,
    ) -> Result<Arc<Self>, MembersError> {
        let members = Members::new(genesis.validators(), &addresses);
        // There is nobody to follow, and the error says what to set.
        if members.nodes.is_empty()
            && addresses.of_others(&members.validators).is_empty()
            && let Some(first) = members.validators.members.first()
        {
            addresses.node(first)?;
        }
        let epochs = Arc::new(EpochChain::from_verified(&genesis, &[]));
        Ok(Arc::new(Self {
            id: genesis.chain_id(),
            genesis,
            addresses,
            metrics,
            clock: Clock::default(),
            members: watch::Sender::new(Arc::new(members)),
            trust: Mutex::new(Trust { steps: Steps::new(), epochs, distrust: None }),
            pages: Pages::default(),
            masks: watch::Sender::default(),
            start: AtomicU64::new(0),
            last_order: AtomicU64::new(0),
            received: ReceivedRecords::default(),
            forked: Mutex::default(),
            state: Mutex::new(None),
            health: Mutex::default(),
            agreed,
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

    fn forked(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.forked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn trust(&self) -> MutexGuard<'_, Trust> {
        self.trust.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bounds and validators of all proved epochs.
    pub(crate) fn epoch_chain(&self) -> Arc<EpochChain> {
        Arc::clone(&self.trust().epochs)
    }

    /// Whether each record lies between the start and the end of the epoch that it names. Records
    /// from before a restore name the epochs of another chain.
    pub(crate) fn are_within_epochs(&self, records: &[RecordView]) -> bool {
        let (epochs, opening) = (self.epoch_chain(), self.genesis.opening());
        records.iter().filter(|record| record.sequence > opening.0).all(|record| {
            let (epoch, sequence) = (Epoch(record.epoch), Sequence(record.sequence));
            let hash = record.chain_hash.parse();
            hash.is_ok_and(|hash| epochs.check_record(epoch, sequence, hash).is_ok())
        })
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
        let steps = self.trust().steps.clone();
        cretoai_http_api::epoch_page(steps.iter().map(Arc::as_ref), from, bytes)
    }

    /// The newest believed sequence; nothing once the gateway stops.
    pub(crate) fn newest(&self) -> watch::Receiver<Option<Sequence>> {
        self.newest.subscribe()
    }

    /// The first sequence whose record `w` nodes still keep. Earlier ones cannot be read.
    pub(crate) fn first(&self) -> Sequence {
        Sequence(self.first.load(Ordering::Relaxed).max(1))
    }

    /// The first sequence that `w` nodes keep even if `f` others claim records that they lack. No `f`
    /// nodes can advance it past the first sequences of all others.
    pub(crate) fn first_of_quorum(&self) -> Sequence {
        let validators = &self.members().validators;
        let claims = validators.members.iter().map(|member| self.first_of(member.id));
        Sequence(believed(claims, validators.quorum().f + 1).unwrap_or(1))
    }

    /// Returns the id of a payload in this chain, unless it shows that the payload is not `id`.
    ///
    /// A payload from before a restore always passes, because its id covers the old chain's id.
    pub(crate) fn check_id(&self, payload: &Payload, id: Hash, at: Sequence) -> Option<Hash> {
        Some(payload.id(self.id)).filter(|own| *own == id || at <= self.genesis.opening())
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

    /// Whether [`Self::stop`] was called.
    pub(crate) fn is_stopped(&self) -> bool {
        self.newest.borrow().is_none()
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
        if let Some(distrust) = &self.trust().distrust {
            return Some(distrust.to_string());
        }
        let members = self.members();
        let followed = self.state().as_ref().map_or(0, |state| state.followed.len());
        let (w, n) = (members.w(), members.validators.quorum().n);
        if followed >= w {
            return None;
        }
        let mut why = format!("follows {followed} of {n} nodes, and {w} have to agree");
        let elsewhere = self.elsewhere();
        let other = members.nodes.iter().find_map(|node| Some((node, elsewhere.get(&node.id)?)));
        if let Some((Node { name, .. }, chain)) = other {
            why += &format!("; {name} runs chain {chain}, and the genesis here is of {}", self.id);
        }
        let forked = self.forked().clone();
        if let Some(node) = members.nodes.iter().find(|node| forked.contains(&node.id)) {
            why += &format!("; {} continues a closed epoch, as an old copy would", node.name);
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

    /// Applies the changes after a node's report.
    fn believe(&self, state: &mut State, heard: &Heard) {
        for liar in &heard.liars {
            self.metrics.dissent(*liar);
            if state.named.insert(*liar) {
                tracing::warn!(
                    node = liar.0,
                    "a node reports records that differ from the agreed ones"
                );
            }
        }
        for record in &heard.believed {
            let mut topics = record.payloads.iter().map(|payload| payload.topic.as_deref());
            if topics.any(|topic| topic == Some(cretoai_erasure::TOPIC)) {
                self.last_order.store(record.sequence, Ordering::Relaxed);
            }
        }
        if let Some(record) = heard.believed.last() {
            self.metrics.sequence.set(i64::try_from(record.sequence).unwrap_or(i64::MAX));
            self.newest.send_if_modified(|newest| {
                newest.as_mut().map(|newest| *newest = Sequence(record.sequence)).is_some()
            });
        }
        // This comes last, so that a client's next read includes its acknowledged write.
        for record in &heard.believed {
            // An error means that the gateway is gone.
            drop(self.agreed.send(Arc::clone(record)));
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
    pub(crate) async fn follow(self: Arc<Self>, mut epochs: EpochSync) {
        loop {
            self.begin(&mut epochs).await;
            let mut followers = Followers::default();
            let mut look = Instant::now() + LOOK;
            loop {
                followers.follow(&self, &self.members().nodes);
                // An idle chain may have changed its validators without a further record, so the
                // gateway also looks from time to time.
                tokio::select! {
                    () = self.wake.notified() => {}
                    () = epochs.pin_changed() => {}
                    () = sleep_until(look.into()) => {
                        self.learn_first().await;
                        look = Instant::now() + LOOK;
                    }
                }
                if self.is_left_behind() || !self.adopt(epochs.refresh().await) {
                    break;
                }
                followers.follow(&self, &self.members().nodes);
                sleep(AGAIN).await;
            }
            drop(followers);
            self.unfollow_all();
        }
    }

    fn unfollow_all(&self) {
        if let Some(state) = &mut *self.state() {
            state.followed.clear();
            self.metrics.followed.set(0);
        }
    }

    /// Applies the result of an epoch refresh. Returns whether the agreed records remain valid.
    fn adopt(&self, Refreshed { chain, is_partial }: Refreshed) -> bool {
        if is_partial {
            self.wake.notify_one();
        }
        let steps = match chain {
            Ok(steps) => steps,
            Err(distrust) => {
                if self.trust().distrust.replace(distrust.clone()).as_ref() != Some(&distrust) {
                    tracing::error!("this gateway {distrust}");
                }
                return false;
            }
        };
        let before = self.epoch_chain();
        let is_same = {
            let known = &self.trust().steps;
            known.len() == steps.len() && known.iter().zip(&steps).all(|(a, b)| Arc::ptr_eq(a, b))
        };
        if is_same {
            self.trust().distrust = None;
            return true;
        }
        let owned: Vec<EpochStep> = steps.iter().map(|step| EpochStep::clone(step)).collect();
        let epochs = Arc::new(EpochChain::from_verified(&self.genesis, &owned));
        let validators = owned.into_iter().next_back().map(|step| step.validators);
        let validators = validators.unwrap_or_else(|| self.genesis.validators());
        let members = Arc::new(Members::new(validators, &self.addresses));
        tracing::info!(pin = %epochs.newest(), validators = members.nodes.len(), "a new epoch");
        self.metrics.epoch.set(i64::try_from(steps.len()).unwrap_or(i64::MAX));

        let mut state = self.state();
        // The previous validators' records count only if they lead to the certified end of their
        // epoch. Otherwise they may have come from an old copy of those validators.
        let end = epochs.end(before.newest().epoch);
        let continues = EpochChain::clone(&before).merge(&epochs).is_ok()
            && state.as_ref().zip(end).is_some_and(|(State { belief, .. }, end)| {
                belief.next() == end.sequence.next().0
                    && belief.newest().is_none_or(|r| r.chain_hash == end.chain_hash.to_string())
            });
        self.members.send_replace(Arc::clone(&members));
        self.pages.clear();
        if let Some(state) = &mut *state {
            state.followed.retain(|id| continues && members.validators.member(*id).is_some());
            if continues {
                let heard = state.belief.open(&members.validators);
                self.believe(state, &heard);
            }
        }
        drop(state);
        *self.trust() = Trust { steps, epochs, distrust: None };
        continues
    }

    /// One node's clock offset and status, unless it continues a closed epoch.
    async fn status_of(&self, node: &Node) -> Option<(Option<i64>, NodeStatus)> {
        let response = node.server.get("/v1/status", ANSWER).await.ok()?;
        let ahead = ahead_ms(&response);
        let response: NodeReport = response.json().ok()?;
        self.note_status(node.id, &response);
        let status = response.status;
        let end = self.epoch_chain().end(Epoch(status.epoch)).map(|end| end.sequence.0);
        let is_own = status.chain_id == Some(self.id.to_string());
        if is_own && end.is_some_and(|end| status.sequence > end) {
            if self.forked().insert(node.id) {
                let (node, epoch) = (&node.name, status.epoch);
                tracing::warn!(node, epoch, "a node continues a closed epoch; ignoring it");
            }
            return None;
        }
        self.forked().remove(&node.id);
        if status.role != Role::Waiting {
            let mut firsts = self.firsts.lock().unwrap_or_else(PoisonError::into_inner);
            firsts.insert(node.id, status.first);
        }
        Some((ahead, status))
    }

    /// Asks each node for its status, and notes the first record that `w` of them still keep, and
    /// the nodes' time.
    async fn statuses(&self, members: &Members) -> Vec<NodeStatus> {
        let ask = members.nodes.iter().map(|node| self.status_of(node));
        // A node that is still opening its store reports sequence 0. If that counted after a restart
        // of all nodes, the gateway would take the first record for the newest.
        let responses = join_all(ask).await.into_iter().flatten();
        let (ahead, told): (Vec<Option<i64>>, Vec<NodeStatus>) =
            responses.filter(|(_, status)| status.role != Role::Waiting).unzip();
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
    async fn begin(&self, epochs: &mut EpochSync) {
        loop {
            let refreshed = epochs.refresh().await;
            let (is_trusted, is_partial) = (refreshed.chain.is_ok(), refreshed.is_partial);
            let before = self.epoch_chain().newest();
            self.adopt(refreshed);
            if is_partial && self.epoch_chain().newest() != before {
                continue;
            }
            if !is_trusted {
                sleep(AGAIN_LATER).await;
                continue;
            }
            let members = self.members();
            let statuses = self.statuses(&members).await;
            let told = statuses.iter().map(|status| status.sequence);
            if let Some(newest) = believed(told, members.w()) {
                tracing::info!(sequence = newest, answered = statuses.len(), "follows the chain");
                self.metrics.sequence.set(i64::try_from(newest).unwrap_or(i64::MAX));
                self.start.store(newest, Ordering::Relaxed);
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
                            followed: BTreeSet::new(),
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
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{AdminPolicy, GenesisMember, PublicKey, Signature};

    /// A chain of `n` validators, of which the first `known` have an address.
    fn chain(n: u8, known: u8) -> Arc<Chain> {
        let key = PublicKey::from_slice(&[0; PublicKey::SIZE]).unwrap();
        let member = |id: u8| {
            let (name, proof) = (format!("prod-{id}"), Signature::from([0; Signature::SIZE]));
            GenesisMember { name, key: key.clone(), proof }
        };
        let members = (0..n).map(member).collect();
        let genesis = Genesis::new("chain", AdminPolicy::one(key.clone()), members, 1);
        let named = (0..known).map(|id| (format!("prod-{id}"), format!("http://127.0.0.1:1{id}")));
        let addresses = Addresses { named: named.collect(), ..Addresses::default() };
        let (agreed, _) = tokio::sync::mpsc::unbounded_channel();
        Chain::new(genesis, addresses, Arc::new(Metrics::new().unwrap()), agreed).unwrap()
    }

    #[tokio::test]
    async fn a_gateway_that_lacks_addresses_names_the_first_one_and_the_argument() {
        let told = chain(4, 1).hindrance().unwrap();
        assert!(told.contains("--node prod-1=http"), "{told}");
    }

    #[tokio::test]
    async fn byzantine_nodes_cannot_advance_the_first_record_past_the_honest_ones() {
        for (n, claims, first) in [
            (3, &[1, 2, 3][..], 3),
            (4, &[1, 2, 3, 99], 3),
            (4, &[2, 3, 99], 3),
            (5, &[1, 2, 3, 4, 99], 4),
            (6, &[1, 2, 3, 4, 5, 99], 5),
            (7, &[1, 2, 3, 4, 5, 99, 99], 5),
        ] {
            let chain = chain(n, claims.len().try_into().unwrap());
            chain.firsts.lock().unwrap().extend((0..).map(NodeId).zip(claims.iter().copied()));
            assert_eq!(chain.first_of_quorum(), Sequence(first), "{n} {claims:?}");
        }
    }
}
