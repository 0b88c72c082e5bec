//! The node as its clients see it: it accepts payloads, reports their outcomes, and answers
//! lookups.

use super::{
    event::{Event, Events},
    fetch_server::Requests,
    genesis_store::Store,
    handle::{Ledger, Lookup, OrderRefused, Place, SubmitError, SubmitTicket, Unreadable},
    health::{Vitals, Watch},
    pending::Pending,
    reconfig::Orders,
    safety::stop_for_safety,
    status::{NodeFacts, Snapshot},
    traces::Traces,
};
use crate::{
    cli::evidence_file,
    config::Config,
    metrics::Metrics,
    storage::{Decided, OrderedVertex, Receipted},
    sync::lock,
    transport::{Class, Transport},
};
use bytes::Bytes;
use cretoai_client::api::{EvidenceList, NodeStatus};
use cretoai_consensus::{
    Message, Status,
    engine::{Engine, Execution, Turn, Write},
};
use cretoai_control::keys::SecretKey;
use cretoai_serve::Caller;
use cretoai_types::{
    Epoch, EpochStep, Genesis, Hash, Height, Member, NodeId, Origin, Outcome, Payload, PublicKey,
    Ready, Sequence, SignedReconfig, Topic, Validators, encode,
};
use std::{
    sync::{Arc, Mutex, OnceLock},
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::watch;

/// How long a node that stops waits for its accepted payloads.
const LAST_PAYLOADS: Duration = Duration::from_secs(1);

/// The longest time that the threads may take to end. After that the process ends as in a crash.
const STOP_LIMIT: Duration = Duration::from_secs(4);

/// How long a leader that stops waits for another one to lead.
const RESIGN_LIMIT: Duration = Duration::from_secs(1);

/// The threads beside tokio. They are joined before the process ends, because a thread that works
/// on the database while the process exits crashes it.
pub(super) struct Threads {
    pub(super) engine: JoinHandle<()>,
    pub(super) serving: JoinHandle<()>,
    pub(super) requests: Arc<Requests>,
    pub(super) watch: Watch,
}

/// A running node.
pub struct Node {
    facts: NodeFacts,
    genesis: Genesis,
    store: Arc<Store>,
    metrics: Arc<Metrics>,
    running: watch::Receiver<Config>,
    transport: Arc<Transport>,
    events: Arc<Events>,
    orders: Arc<Orders>,
    vitals: Arc<Vitals>,
    traces: Mutex<Option<Traces>>,
    threads: OnceLock<Mutex<Option<Threads>>>,
    pending: Mutex<Pending>,
    snapshot: Mutex<Snapshot>,
    /// The first record, as long as none is pruned.
    first: Sequence,
    /// The newest executed sequence, durable; nothing once the node stops.
    newest: watch::Sender<Option<Sequence>>,
}

impl Node {
    #[allow(clippy::too_many_arguments, reason = "the parts of a node, each once")]
    pub(super) fn new(
        running: watch::Receiver<Config>,
        key: &SecretKey,
        genesis: Genesis,
        store: Arc<Store>,
        metrics: Arc<Metrics>,
        transport: Arc<Transport>,
        events: Arc<Events>,
        orders: Arc<Orders>,
        engine: &Engine,
        recent: Vec<(Sequence, Hash)>,
        vitals: Arc<Vitals>,
    ) -> Arc<Self> {
        let (config, chain_id) = (running.borrow().clone(), genesis.chain_id());
        let key = key.public_key().clone();
        let mut snapshot = Snapshot::of(engine, &key);
        snapshot.recent = recent.into();
        metrics.show_reputation(
            snapshot.member_records.iter().map(|record| (record.id, record.reputation)),
        );
        // A store that cannot be read fails the reads themselves.
        let first = store.storage().first().unwrap_or_else(|_| genesis.opening().next());
        Arc::new(Self {
            facts: NodeFacts { name: config.node.id.clone(), key, chain_id },
            genesis,
            store,
            metrics,
            running,
            transport,
            events,
            orders,
            vitals,
            traces: Mutex::new(Traces::start(&config, chain_id)),
            threads: OnceLock::new(),
            pending: Mutex::default(),
            snapshot: Mutex::new(snapshot),
            first,
            newest: watch::Sender::new(Some(engine.state().sequence)),
        })
    }

    pub(super) fn runs_on(&self, threads: Threads) {
        self.threads.get_or_init(|| Mutex::new(Some(threads)));
    }

    /// Applies the settings that the node does not read from `running` each time it needs them.
    pub(super) fn take_up(&self, before: &Config, now: &Config) {
        if now.traces != before.traces {
            *lock(&self.traces) = Traces::start(now, self.facts.chain_id);
        }
        self.transport.dial(now.network.bootstrap_peers.iter().cloned());
    }

    /// Stops being ready, and serves on until clients are sent elsewhere. Then the node accepts
    /// nothing more, waits a moment for pending payloads, and tells the clients of the others.
    pub(super) async fn leave(&self, grace: Duration) {
        self.vitals.leave();
        tokio::time::sleep(grace).await;
        self.vitals.close();
        // This ends the streams. Each stream tells its reader where to go on.
        self.newest.send_replace(None);
        self.resign().await;
        let pending = || lock(&self.pending).payloads.len();
        let ordered = async {
            while pending() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(LAST_PAYLOADS, ordered).await.is_err() {
            tracing::warn!(payloads = pending(), "payloads are not final yet as this node stops");
        }
        for waiting in lock(&self.pending).payloads.values_mut() {
            // Dropping the senders tells the clients.
            waiting.clients.clear();
        }
    }

    /// Stops the engine after its current turn, closes the transport, and waits until no thread
    /// works on the database.
    pub(super) async fn stop(&self) {
        self.vitals.close();
        if !self.events.push(Event::Stop) {
            tracing::debug!("the engine has stopped already");
        }
        let threads = self.threads.get().and_then(|threads| lock(threads).take());
        let Some(Threads { engine, serving, requests, mut watch }) = threads else { return };
        let joined = tokio::task::spawn_blocking(move || engine.join().is_ok());
        self.transport.shutdown().await;
        requests.close();
        let rest = tokio::task::spawn_blocking(move || {
            watch.stop();
            serving.join().is_ok()
        });
        let all = async { (joined.await, rest.await) };
        match tokio::time::timeout(STOP_LIMIT, all).await {
            Ok((Ok(true), Ok(true))) => {}
            Ok(_) => tracing::error!("a thread of the node had panicked"),
            Err(_) => stop_for_safety(&format!(
                "the last work on the database takes more than {} s; the process ends, and durable \
                 data is kept",
                STOP_LIMIT.as_secs()
            )),
        }
    }

    /// Hands the leadership over, if this node leads others, and waits a moment for the new leader.
    /// The others then need not wait for a timeout.
    async fn resign(&self) {
        let leads = || {
            let snapshot = lock(&self.snapshot);
            snapshot.validators.members.len() > 1 && snapshot.own == Some(snapshot.leader)
        };
        if !leads() || !self.events.push(Event::Resign) {
            return;
        }
        let handed_over = async {
            while leads() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        match tokio::time::timeout(RESIGN_LIMIT, handed_over).await {
            Ok(()) => tracing::info!("another validator leads"),
            Err(_) => tracing::warn!(
                "no other validator leads after {} ms: they will notice",
                RESIGN_LIMIT.as_millis()
            ),
        }
    }

    // ---- reports of the engine's thread

    /// Notes how long a turn with events took, and how many events wait.
    pub(super) fn took(&self, time: Duration, waiting: usize) {
        self.metrics.turn.observe(time.as_secs_f64());
        self.metrics.event_queue_length.set(waiting as i64);
    }

    /// A new epoch began.
    pub(super) fn opened(&self, members: &[Member]) {
        self.metrics.show_members(members);
    }

    pub(super) fn count_violation(&self, node: NodeId, kind: &'static str) {
        self.metrics.violation(node, kind);
        // Operators watch the counter. A log line for each violation would let a member write logs
        // at line rate.
        tracing::debug!(node = node.0, kind, "a peer broke a rule");
    }

    /// Publishes a turn: answers clients, counts, renews the snapshot.
    pub(super) fn turned(&self, engine: &Engine, turn: &Turn) {
        if let Some(traces) = &*lock(&self.traces) {
            traces.turned(turn);
        }
        let mut finality = Vec::new();
        for execution in &turn.executions {
            self.answer(execution, &mut finality);
        }
        if turn.writes.iter().any(|write| matches!(write, Write::Snapshot(_))) {
            self.joined(engine.executed());
        }
        if !turn.refused.is_empty() {
            let mut pending = lock(&self.pending);
            for id in &turn.refused {
                // Dropping the senders tells the clients that the payload was not accepted.
                pending.remove(id);
            }
        }
        let mut snapshot = lock(&self.snapshot);
        if let Some((left, reason)) = turn.left {
            let name = |view| {
                engine
                    .validators()
                    .member(engine.validators().leader(view))
                    .map_or("", |member| member.name.as_str())
            };
            let (view, leader) = (engine.view(), name(engine.view()));
            tracing::info!(
                left = left.0,
                its_leader = name(left),
                ?reason,
                view = view.0,
                leader,
                "entered a view"
            );
        }
        let judged = snapshot.take(engine, &self.facts.key);
        for execution in &turn.executions {
            snapshot.executed(execution.record.proposal.sequence, execution.chain_hash);
        }
        for seconds in finality {
            snapshot.measured(seconds * 1000.0);
        }
        self.metrics.quorum_participating.set(snapshot.participating() as i64);
        self.metrics.quorum_voters.set(snapshot.voters() as i64);
        self.metrics.quorum_required.set(snapshot.validators.quorum().q as i64);
        if let Some(offset) = snapshot.watch_clock() {
            self.metrics.clock_offset.set(offset as f64 / 1000.0);
        }
        if judged {
            self.metrics.show_reputation(
                snapshot.member_records.iter().map(|record| (record.id, record.reputation)),
            );
        }
        drop(snapshot);
        // Whoever waits for a decision then asks for its time, which the snapshot has by now.
        let executed = engine.executed();
        self.newest.send_if_modified(|newest| match newest {
            Some(newest) if *newest != executed => {
                *newest = executed;
                true
            }
            _ => false,
        });
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        self.metrics.epoch.set(number(engine.epoch().0));
        self.metrics.sequence.set(number(engine.executed().0));
        self.metrics.stable_sequence.set(number(engine.stable().0));
        self.metrics.view.set(number(engine.view().0));
        self.metrics.view_active.set(i64::from(engine.is_active()));
        let entered =
            turn.writes.iter().filter(|write| matches!(write, Write::ViewChange(_))).count();
        self.metrics.view_changes.inc_by(entered as u64);
        self.metrics.sizes.show(&engine.sizes());
        self.metrics.pending_payload_bytes.set(lock(&self.pending).bytes as i64);
    }

    /// This node goes on from a snapshot. It does not know what became of payloads in the records
    /// that it left out, so the clients that wait for them are told to ask again.
    fn joined(&self, sequence: Sequence) {
        tracing::info!(%sequence, "goes on from a snapshot; no older record is kept here");
        *lock(&self.pending) = Pending::default();
    }

    /// Notes a member's Status.
    pub(super) fn heard(&self, from: NodeId, status: &Status) {
        lock(&self.snapshot).heard(from, status);
    }

    /// A payload that a decision ordered.
    fn stored(&self, id: &Hash) -> Result<Option<Lookup>, Unreadable> {
        let storage = self.store.storage();
        let Some(location) = storage.location(id)? else { return Ok(None) };
        let payload = storage.payload(&location)?;
        let Some(decision) = storage.decision(location.sequence)? else { return Ok(None) };
        let place = Place {
            sequence: location.sequence,
            index: location.index,
            chain_hash: decision.chain_hash,
            time_ms: decision.record.proposal.time_ms,
            outcome: location.outcome,
        };
        Ok(Some(Lookup::Final { place, payload }))
    }

    /// Whether this node's lane has room for further payloads.
    fn has_room(&self) -> Result<bool, SubmitError> {
        if self.vitals.is_closed() {
            return Err(SubmitError::NotReady(
                "this node is stopping; send the payload to another one".to_owned(),
            ));
        }
        if let Some(shortage) = self.vitals.shortage() {
            return Err(SubmitError::NoSpace(shortage));
        }
        let snapshot = lock(&self.snapshot);
        if !snapshot.may_seal() {
            // An accepted payload would wait for ever.
            return Err(SubmitError::NotReady(snapshot.hindrance(&self.facts).unwrap_or_default()));
        }
        let undecided = snapshot.sizes.undecided_vertices as u64;
        drop(snapshot);
        Ok(undecided < self.running.borrow().consensus.max_pending_vertices)
    }

    /// Hands payloads to the engine as one event, so that one vertex has them.
    fn to_engine(&self, payloads: Vec<Payload>) -> Result<(), SubmitError> {
        if payloads.is_empty() || self.events.push(Event::Submit(payloads)) {
            return Ok(());
        }
        Err(SubmitError::NotReady(
            "the node is shutting down; send the payload to another one".to_owned(),
        ))
    }

    fn answer(&self, execution: &Execution, finality: &mut Vec<f64>) {
        self.metrics.vertices_finalized.inc_by(execution.vertices.len() as u64);
        for (offence, _) in &execution.evidence {
            let (accused, kind) = (offence.accused, offence.kind.label());
            self.metrics.evidence(accused, kind);
            tracing::warn!(
                node = accused.0,
                kind,
                sequence = execution.record.proposal.sequence.0,
                "evidence counted against a validator"
            );
        }
        let proposal = &execution.record.proposal;
        let payloads = execution
            .vertices
            .iter()
            .flat_map(|(vertex, outcomes)| vertex.payloads().zip(outcomes));
        let mut answered = Vec::new();
        let mut pending = lock(&self.pending);
        for (index, ((id, _), outcome)) in (0..).zip(payloads) {
            // This node's lane seals the payload again when there is room.
            if *outcome == Outcome::Crowded {
                continue;
            }
            let Some(waiting) = pending.remove(&id) else { continue };
            let place = Place {
                sequence: proposal.sequence,
                index,
                chain_hash: execution.chain_hash,
                time_ms: proposal.time_ms,
                outcome: *outcome,
            };
            answered.push((id, place, waiting));
        }
        // The first answer wakes the thread that takes submissions in, which needs this lock.
        drop(pending);
        let traces = lock(&self.traces);
        for (id, place, waiting) in answered {
            let took = waiting.since.elapsed();
            let seconds = took.as_secs_f64();
            let trace = traces.as_ref().and_then(|all| all.answered(&id, took, place.outcome));
            self.metrics.final_after(seconds, trace.as_deref());
            self.metrics.payloads_finalized.inc();
            finality.push(seconds);
            for client in waiting.clients {
                // A client that went away gets no answer, but it can look the payload up.
                if client.send(place).is_err() {
                    tracing::trace!("a client did not wait for its outcome");
                }
            }
        }
    }
}

/// The state of a payload. A payload is pending until the store has its place. Ask the store last,
/// because a payload that executes between the two questions would otherwise be in neither.
fn find(
    is_pending: impl FnOnce() -> bool,
    stored: impl FnOnce() -> Result<Option<Lookup>, Unreadable>,
) -> Result<Option<Lookup>, Unreadable> {
    let is_pending = is_pending();
    let found = stored()?;
    // This node's lane seals a payload again if its outcome was not final.
    let may_change = match &found {
        Some(Lookup::Final { place, .. }) => !place.outcome.is_final(),
        _ => true,
    };
    Ok(if is_pending && may_change { Some(Lookup::Pending) } else { found })
}

impl Ledger for Node {
    fn submit(
        &self,
        payload: Payload,
        caller: Option<Caller>,
    ) -> Result<SubmitTicket, SubmitError> {
        let has_room = self.has_room()?;
        let id = payload.id(self.facts.chain_id);
        let mut new = Vec::with_capacity(1);
        let mut pending = lock(&self.pending);
        let ticket = pending.take_in(id, payload, caller, has_room, &mut new)?;
        if let Err(refusal) = self.to_engine(new) {
            pending.remove(&id);
            return Err(refusal);
        }
        Ok(ticket)
    }

    fn submit_all(
        &self,
        payloads: Vec<Payload>,
        caller: Option<Caller>,
    ) -> Vec<Result<SubmitTicket, SubmitError>> {
        let has_room = match self.has_room() {
            Ok(has_room) => has_room,
            Err(refusal) => return payloads.iter().map(|_| Err(refusal.clone())).collect(),
        };
        // The engine's thread needs the lock, and must not wait for the hashes.
        let named = |payload: Payload| (payload.id(self.facts.chain_id), payload);
        let payloads: Vec<(Hash, Payload)> = payloads.into_iter().map(named).collect();
        let mut new = Vec::with_capacity(payloads.len());
        let mut pending = lock(&self.pending);
        let take_in = |(id, payload)| pending.take_in(id, payload, caller, has_room, &mut new);
        let tickets: Vec<_> = payloads.into_iter().map(take_in).collect();
        let Err(refusal) = self.to_engine(new) else { return tickets };
        for ticket in tickets.iter().flatten() {
            pending.remove(&ticket.id);
        }
        tickets.iter().map(|_| Err(refusal.clone())).collect()
    }

    fn lookup(&self, id: &Hash) -> Result<Option<Lookup>, Unreadable> {
        find(|| lock(&self.pending).payloads.contains_key(id), || self.stored(id))
    }

    fn receipt(&self, id: &Hash) -> Result<Receipted, Unreadable> {
        Ok(self.store.storage().receipt(&self.genesis, id)?)
    }

    fn decided(
        &self,
        sequence: Sequence,
        topic: Option<&Topic>,
    ) -> Result<Option<Decided>, Unreadable> {
        Ok(self.store.storage().decided(self.facts.chain_id, sequence, topic)?)
    }

    fn time_of(&self, sequence: Sequence) -> Result<Option<u64>, Unreadable> {
        let decision = self.store.storage().decision(sequence)?;
        Ok(decision.map(|decision| decision.record.proposal.time_ms))
    }

    fn first_of(&self, topic: &Topic, from: Sequence) -> Result<Option<Sequence>, Unreadable> {
        Ok(self.store.storage().first_of(topic, from)?)
    }

    fn ordered(&self, lane: NodeId, height: Height) -> Result<Option<Sequence>, Unreadable> {
        Ok(self.store.storage().ordered(lane, height)?)
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Result<Option<OrderedVertex>, Unreadable> {
        Ok(self.store.storage().ordered_vertex(self.facts.chain_id, lane, height)?)
    }

    fn first(&self) -> Sequence {
        self.pruned().unwrap_or(self.first)
    }

    fn pruned(&self) -> Option<Sequence> {
        self.store.storage().pruned()
    }

    fn newest(&self) -> watch::Receiver<Option<Sequence>> {
        self.newest.subscribe()
    }

    fn evidence(&self, first: usize, count: usize) -> Result<EvidenceList, Unreadable> {
        let storage = self.store.storage();
        if storage.lacks_evidence()? {
            return Err(Unreadable::OlderEvidence);
        }
        let (counted, total) = storage.evidence(first, count)?;
        let mut items = Vec::with_capacity(counted.len());
        let mut validators: Option<Validators> = None;
        for (number, counted) in (first..).zip(&counted) {
            // The accused was a member then, and the validators of every epoch are kept.
            let epoch = counted.offence.epoch;
            if validators.as_ref().is_none_or(|validators| validators.epoch != epoch) {
                validators = storage.validators(&self.genesis, epoch)?;
            }
            let member = validators
                .as_ref()
                .and_then(|validators| validators.member(counted.offence.accused));
            if let Some(member) = member {
                items.push(evidence_file::item(self.facts.chain_id, number, counted, member));
            }
        }
        let end = first.saturating_add(counted.len());
        let next = (end < total).then_some(end as u64);
        Ok(EvidenceList {
            chain_id: self.facts.chain_id.to_string(),
            total: total as u64,
            items,
            next,
        })
    }

    fn reconfigure(&self, order: SignedReconfig) -> Result<(), OrderRefused> {
        // The operator cannot ask a node outside of its cluster to agree. That node is a guest
        // here, so it gets the order from this one, and hands it in itself.
        let joins = order.awaits().map(PublicKey::fingerprint);
        let mut guests = self.transport.guests().into_iter();
        if let Some((guest, _)) = guests.find(|(_, key)| Some(*key) == joins) {
            let frame = Bytes::from(encode(&Message::Order(Box::new(order))));
            // A guest has no stream of another class.
            self.transport.send(guest, Class::Bulk, frame);
            return Ok(());
        }
        self.orders.take(order)
    }

    fn knows(&self) -> Result<(Epoch, Ready), Unreadable> {
        self.orders.knows()
    }

    fn origins(&self) -> Result<Vec<Origin>, Unreadable> {
        Ok(self.store.storage().origins(&self.genesis)?)
    }

    fn epoch_ends(&self, first: Epoch, bytes: usize) -> Result<Vec<EpochStep>, Unreadable> {
        Ok(self.store.storage().epoch_ends(&self.genesis, first, bytes)?)
    }

    fn admit_learners(&self, keys: Vec<PublicKey>) {
        self.transport.admit(keys);
    }

    fn status(&self) -> NodeStatus {
        let connected = self.transport.connected();
        // Sorting and printing must not delay the engine's thread.
        let snapshot = lock(&self.snapshot).clone();
        let mut status = snapshot.status(&self.facts, &connected);
        status.first = self.first().0;
        let guests = self.transport.guests();
        status.guests = guests.iter().map(|(_, key)| key.to_string()).collect();
        status.nat = self.transport.nat();
        status.waiting_ms = lock(&self.pending).waiting_ms();
        if let Some(ailment) = self.vitals.ailment() {
            status.storage_low = status.ready && self.vitals.only_lacks_space();
            (status.ready, status.waiting_for) = (false, ailment);
        }
        status
    }

    fn death(&self) -> Option<String> {
        self.vitals.death()
    }

    fn time_ms(&self) -> u64 {
        lock(&self.snapshot).judged_by_ms()
    }

    fn chain_time_ms(&self) -> u64 {
        lock(&self.snapshot).time_ms
    }

    fn move_time(&self) {
        // A decision takes space, as a payload does.
        if self.vitals.shortage().is_none() && !self.events.push(Event::MoveTime) {
            tracing::debug!("a node that stops decides nothing");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_payload_that_executes_during_its_lookup_is_not_unknown() {
        // It executes right after the first question.
        let executed = Cell::new(false);
        let place = Place {
            sequence: Sequence(7),
            index: 0,
            chain_hash: Hash::ZERO,
            time_ms: 1,
            outcome: Outcome::Executed,
        };
        let payload = Payload { key: [0; 16], valid_until_ms: 2, topic: None, data: vec![1] };
        let stored = || Ok(executed.replace(true).then_some(Lookup::Final { place, payload }));
        let found = find(|| !executed.replace(true), stored);
        assert!(matches!(found, Ok(Some(Lookup::Final { .. }))));
    }
}
