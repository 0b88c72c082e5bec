//! Decides which payloads go to which node, and when a request has its result.
//!
//! A batch holds whole requests, in the order of their arrival: those of one client, and all that
//! linger. Each further attempt carries those of its payloads that still need one, in the same
//! order.

mod entries;

use super::{
    admission::Admission,
    delivery::{Delivery, NodeSet, Reply, Verdict},
    hedging::{Hedging, MIN_HEDGE_DELAY},
    linger::Lingering,
    links::Links,
    outage::Outage,
    queue::{Client, Queue, RequestId, weight},
    request::{ACCEPT_TIMEOUT, BatchId, Observer, Request, Verdicts, Write},
};
use crate::quorum::health::Ranked;
use cretoai_client::api::Place;
use cretoai_types::{Hash, NodeId, Payload};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The interval at which deadlines and slow batches are checked, so that no request needs a timer.
const TICK: Duration = Duration::from_millis(20);
/// The least time between two attempts of a batch at one node.
const BACKOFF: Duration = Duration::from_millis(200);

/// A payload, by its request and its position there.
type Slot = (RequestId, usize);

struct Batch {
    client: Client,
    requests: Vec<RequestId>,
    /// The number of those requests that have not ended.
    unfinished: usize,
    /// The nodes in the order of preference, each with the start of its last attempt.
    nodes: Vec<(NodeId, Option<Instant>)>,
    sent_at: Instant,
    attempts: u32,
}

impl Batch {
    const fn all_nodes(&self) -> NodeSet {
        (1 << self.nodes.len()) - 1
    }
}

/// Why a payload is sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Failover,
    Timeout,
    Hedge,
}

/// One request to a node. The caller must pass it to [`Scheduler::responded`] in the end.
pub(super) struct Attempt {
    pub(super) node: NodeId,
    pub(super) client: Client,
    pub(super) is_retry: bool,
    /// How long the node may wait for the batches of other gateways.
    pub(super) gather: Duration,
    /// The batch, and the node's position in its list. A probe has none.
    batch: Option<(BatchId, usize)>,
    started: Instant,
    slots: Vec<(Slot, Arc<Write>)>,
}

impl Attempt {
    pub(super) fn payloads(&self) -> Vec<&Payload> {
        self.slots.iter().map(|((_, index), write)| &write.payloads[*index]).collect()
    }
}

pub(super) struct Scheduler {
    admission: Admission,
    queue: Queue,
    lingering: Lingering,
    outage: Outage,
    /// The time of the newest agreed record that the scheduler has seen.
    chain_time_ms: u64,
    links: Links,
    hedging: Hedging,
    requests: BTreeMap<RequestId, Request>,
    batches: BTreeMap<BatchId, Batch>,
    /// The requests that wait for each payload. A client's retry may overlap its first request.
    waiting: HashMap<Hash, Vec<Slot>>,
    /// The number of open attempts for each payload whose request has ended without an outcome.
    abandoned: HashMap<Hash, u32>,
    /// The batches that the next poll considers for another attempt.
    to_retry: BTreeSet<BatchId>,
    /// The batches whose next attempt waits for a connection to one of these nodes.
    blocked: BTreeMap<BatchId, (Client, Vec<NodeId>)>,
    last_id: u64,
    next_tick: Instant,
    is_stopping: bool,
}

impl Scheduler {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            admission: Admission::new(now),
            queue: Queue::default(),
            lingering: Lingering::default(),
            outage: Outage::default(),
            chain_time_ms: 0,
            links: Links::default(),
            hedging: Hedging::new(now),
            requests: BTreeMap::new(),
            batches: BTreeMap::new(),
            waiting: HashMap::new(),
            abandoned: HashMap::new(),
            to_retry: BTreeSet::new(),
            blocked: BTreeMap::new(),
            last_id: 0,
            next_tick: now,
            is_stopping: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && !self.admission.has_waiters()
    }

    pub(super) fn admits(&self, now: Instant, client: Client) -> bool {
        self.queue.admits(now, client)
    }

    /// Returns the verdicts for a request that was not admitted. A retry is not called refused
    /// while its first try may execute, or its client might store the bytes again under a new key.
    pub(super) fn refuse(&self, ids: Vec<Hash>) -> Verdicts {
        let verdict = |id| {
            let may_execute = self.waiting.contains_key(&id) || self.abandoned.contains_key(&id);
            (id, if may_execute { Verdict::Unknown } else { Verdict::NotSent })
        };
        ids.into_iter().map(verdict).collect()
    }

    /// Queues a request. Returns its number, and whether [`Self::poll`] has new work.
    pub(super) fn enqueue(
        &mut self,
        now: Instant,
        write: Write,
        observer: Box<dyn Observer>,
    ) -> (RequestId, bool) {
        self.last_id += 1;
        let (id, request) = (self.last_id, Request::new(now, write, observer));
        let (Write { client, ids, entries, .. }, weight) = (&*request.write, request.weight);
        for (index, payload) in ids.iter().enumerate() {
            self.waiting.entry(*payload).or_default().push((id, index));
        }
        entries.iter().for_each(|entries| self.admission.submitted(entries.ticket, weight));
        let needs_poll = match entries.and_then(|entries| entries.linger) {
            Some(linger) => self.lingering.push(id, *client, weight, linger),
            None => self.queue.push(now, *client, id, weight),
        };
        self.requests.insert(id, request);
        (id, needs_poll)
    }

    /// Whether a node may hold a payload through any request, such as an earlier try of its client.
    fn may_be_held(&self, payload: &Hash) -> bool {
        self.abandoned.contains_key(payload)
            || self.waiting.get(payload).into_iter().flatten().any(|(id, index)| {
                let delivery = self.requests.get(id).map(|request| &request.deliveries[*index]);
                delivery.is_some_and(|delivery| (delivery.accepted | delivery.open) != 0)
            })
    }

    /// Tells a client what is known of its payloads, unless it has been told.
    fn respond(&mut self, id: RequestId) {
        let observer = self.requests.get_mut(&id).and_then(|request| request.observer.take());
        let Some((observer, request)) = observer.zip(self.requests.get(&id)) else { return };
        let verdict = |(payload, delivery): (&Hash, &Delivery)| match delivery.verdict_now() {
            Verdict::Refused(_) | Verdict::NotSent if self.may_be_held(payload) => {
                (*payload, Verdict::Unknown)
            }
            verdict => (*payload, verdict),
        };
        observer.decided(request.write.ids.iter().zip(&request.deliveries).map(verdict).collect());
    }

    /// Ends a request. Returns its batch if that ends too.
    fn remove(&mut self, id: RequestId) -> Option<Batch> {
        self.respond(id);
        let Request { write, weight, deliveries, batch, is_expired, .. } =
            self.requests.remove(&id)?;
        if !is_expired && !self.lingering.remove(id) {
            self.queue.remove(write.client, id, weight);
        }
        write.entries.iter().for_each(|entries| self.admission.settled(entries.ticket, weight));
        for (payload, delivery) in write.ids.iter().zip(deliveries) {
            if !matches!(delivery.verdict, Some(Verdict::Ordered(_)))
                && let Entry::Occupied(mut slots) = self.waiting.entry(*payload)
            {
                slots.get_mut().retain(|(request, _)| *request != id);
                if slots.get().is_empty() {
                    slots.remove();
                }
                if delivery.open != 0 {
                    *self.abandoned.entry(*payload).or_default() += delivery.open.count_ones();
                }
            }
        }
        let unfinished = &mut self.batches.get_mut(&batch?)?.unfinished;
        *unfinished -= 1;
        if *unfinished > 0 {
            return None;
        }
        self.blocked.remove(&batch?);
        self.outage.oldest_sent.take_if(|_| self.batches.len() == 1);
        self.batches.remove(&batch?)
    }

    /// Ends a request now. Its open attempts continue.
    pub(super) fn finish(&mut self, id: RequestId) {
        self.remove(id);
    }

    /// Shortens the waits of all submissions, and ends the lingering. Entries wait briefly anyway.
    pub(super) fn end_waits_at(&mut self, end: Instant) {
        self.is_stopping = true;
        for request in self.requests.values_mut().filter(|one| one.write.entries.is_none()) {
            request.deadline = request.deadline.min(Some(end));
        }
    }

    /// Applies an agreed record: its time, and its payloads.
    pub(super) fn ordered(&mut self, now: Instant, time_ms: u64, places: &[(Hash, Place)]) {
        self.chain_time_ms = time_ms;
        for (payload, place) in places {
            for (id, index) in self.waiting.remove(payload).unwrap_or_default() {
                let Some(request) = self.requests.get_mut(&id) else { continue };
                let earlier = request.deliveries[index].verdict.replace(Verdict::Ordered(*place));
                request.undecided -= usize::from(earlier.is_none());
                self.admission.throughput.ordered(weight(&request.write.payloads[index]));
                self.outage.last_progress = Some(now);
                if request.undecided == 0
                    && let Some(batch) = self.remove(id)
                {
                    self.hedging.observe_finality(now - batch.sent_at);
                }
            }
        }
    }

    /// Applies the end of an attempt, with one reply for each of its payloads.
    pub(super) fn responded(&mut self, now: Instant, attempt: &Attempt, replies: Vec<Reply>) {
        self.links.close(attempt.node, attempt.client, attempt.started);
        let Some((batch_id, position)) = attempt.batch else { return };
        self.forget_abandoned(attempt);
        let Some(batch) = self.batches.get(&batch_id) else { return };
        if replies.iter().any(|reply| *reply != Reply::Accepted) {
            self.to_retry.insert(batch_id);
        }
        for (((id, index), write), reply) in attempt.slots.iter().zip(replies) {
            if let Some(request) = self.requests.get_mut(id) {
                request.deliveries[*index].replied(1 << position, reply, write.kind());
            }
        }
        batch.requests.clone().into_iter().for_each(|id| self.conclude(now, id));
    }

    fn forget_abandoned(&mut self, ended: &Attempt) {
        for ((id, index), write) in &ended.slots {
            if let Some(open) = self.abandoned.get_mut(&write.ids[*index])
                && !self.requests.contains_key(id)
            {
                *open -= 1;
                if *open == 0 {
                    self.abandoned.remove(&write.ids[*index]);
                }
            }
        }
    }

    /// Ends a request if each payload has a verdict, or if its deadline has passed.
    fn conclude(&mut self, now: Instant, id: RequestId) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let Some(batch) = request.batch.and_then(|batch| self.batches.get(&batch)) {
            let (all, is_wait_over) = (batch.all_nodes(), request.is_wait_over(now));
            for delivery in request.deliveries.iter_mut().filter(|one| one.verdict.is_none()) {
                delivery.verdict = delivery.conclusion(all, is_wait_over);
                request.undecided -= usize::from(delivery.verdict.is_some());
            }
        }
        if request.is_past_deadline(now) {
            return self.finish(id);
        }
        if request.undecided > 0 {
            return;
        }
        self.respond(id);
        // Pending payloads stay until they are final or their deadline passes. Otherwise a client
        // that does not wait would bypass the window, and one lying node could drop its payloads.
        let Some(request) = self.requests.get_mut(&id) else { return };
        request.wait_until = request.deadline;
        for delivery in &mut request.deliveries {
            let pending = delivery.verdict.take_if(|verdict| *verdict == Verdict::Pending);
            request.undecided += usize::from(pending.is_some());
        }
        if request.undecided == 0 {
            self.finish(id);
        }
    }

    /// Returns the attempts to start, and when to poll again unless something else happens first.
    /// Up to `faults` of the ranked nodes may be Byzantine or absent.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        ranking: &[Ranked],
        faults: usize,
        has_quorum: bool,
    ) -> (Vec<Attempt>, Option<Instant>) {
        self.outage.has_quorum = has_quorum;
        let mut attempts = Vec::new();
        if now >= self.next_tick {
            self.tick(now);
            let nodes: Vec<NodeId> = ranking.iter().map(|node| node.id).collect();
            attempts.extend(self.probe(now, &nodes));
        }
        // Retries get the free connections first, so that new batches cannot starve them.
        for id in self.blocked.keys().copied().collect::<Vec<_>>() {
            let (client, nodes) = &self.blocked[&id];
            if nodes.iter().any(|node| self.links.has_room_for(*node, *client)) {
                attempts.extend(self.retry(now, id, ranking, faults));
            }
        }
        for id in std::mem::take(&mut self.to_retry) {
            attempts.extend(self.retry(now, id, ranking, faults));
        }
        let (nodes, usable) = self.links.preference(now, ranking, faults);
        while let Some(attempt) = self.start_batch(now, &nodes, usable) {
            attempts.push(attempt);
        }
        self.admission.throughput.advance(now, self.queue.has_in_flight());
        let lingers = self.lingering.earliest().map(|linger| linger.until).filter(|at| *at > now);
        let next =
            self.queue.next_ready(now).into_iter().chain(lingers).fold(self.next_tick, Ord::min);
        (attempts, (!self.is_idle()).then_some(next))
    }

    fn tick(&mut self, now: Instant) {
        self.next_tick = now + TICK;
        self.hedging.earn(now, 0);
        let due = self
            .requests
            .iter()
            .filter(|(_, one)| one.is_wait_over(now) || one.is_past_deadline(now));
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.conclude(now, id);
        }
        self.expire_entries(now);
        self.admission.decide(now, self.outage.is_ongoing(now));
        let slow = self.batches.iter().take_while(|(_, one)| now - one.sent_at >= MIN_HEDGE_DELAY);
        self.to_retry.extend(slow.map(|(id, _)| *id));
    }

    /// Sends the next batch of the queue to one of the first `usable` nodes.
    fn start_batch(&mut self, now: Instant, nodes: &[NodeId], usable: usize) -> Option<Attempt> {
        let usable = &nodes[..usable];
        usable.iter().find(|node| self.links.has_room(**node))?;
        let route = |client| usable.iter().position(|node| self.links.has_room_for(*node, client));
        let lingering = self.lingering.earliest();
        let lingering =
            lingering.filter(|_| self.queue.has_reserve() && !self.outage.is_ongoing(now));
        let (mut client, position, mut requests, gather) = match self.queue.pop(now, route) {
            Some((client, position, requests)) => (client, position, requests, Duration::ZERO),
            None => {
                let linger =
                    lingering.filter(|_| self.is_stopping || self.lingering.is_due(now))?;
                let gather = if linger.until <= now { linger.gather } else { Duration::ZERO };
                (None, route(None)?, Vec::new(), gather)
            }
        };
        if lingering.is_some() {
            // A node charges a batch to one client. If most of it has lingered, that is the
            // gateway.
            let own = requests.iter().filter_map(|id| self.requests.get(id)).map(|one| one.weight);
            client = client.filter(|_| own.sum::<usize>() > self.lingering.weight());
            for (id, (client, weight)) in self.lingering.take() {
                self.queue.bypass(now, client, weight);
                requests.push(id);
            }
            requests.sort_unstable();
        }
        self.last_id += 1;
        let mut slots = Vec::new();
        for id in &requests {
            let Some(request) = self.requests.get_mut(id) else { continue };
            request.batch = Some(self.last_id);
            request.observer.iter().for_each(|observer| observer.sent(now));
            if let Some(entries) = request.write.entries {
                request.deadline = entries.is_idempotent.then(|| now + request.write.wait);
            } else if !self.is_stopping {
                // After a long time in the queue, it would be called pending before any reply.
                request.deadline = request.deadline.max(Some(now + ACCEPT_TIMEOUT));
            }
            self.hedging.earn(now, request.weight);
            let all = request.deliveries.iter().enumerate();
            slots.extend(all.filter(|(_, one)| one.verdict.is_none()).map(|(at, _)| (*id, at)));
        }
        let (nodes, unfinished) =
            (nodes.iter().map(|node| (*node, None)).collect(), requests.len());
        let batch = Batch { client, requests, unfinished, nodes, sent_at: now, attempts: 0 };
        self.batches.insert(self.last_id, batch);
        Some(Attempt { gather, ..self.start_attempt(now, self.last_id, position, slots)? })
    }

    /// Lists the payloads of a batch that need another attempt, each with its possible nodes.
    fn due(&self, now: Instant, batch: &Batch, faults: u32) -> Vec<(Slot, Cause, NodeSet)> {
        let (all, timeout) = (batch.all_nodes(), self.hedging.timeout(faults));
        // Without a quorum nothing becomes final, so each round of hedges waits longer.
        let round = 1 + (batch.attempts - 1) / batch.nodes.len() as u32;
        let mut due = Vec::new();
        for id in &batch.requests {
            let Some(request) = self.requests.get(id).filter(|one| !one.is_expired) else {
                continue;
            };
            let hedge_delay = self.hedging.delay(request.write.kind()).map(|delay| delay * round);
            for (index, delivery) in request.deliveries.iter().enumerate() {
                if delivery.verdict.is_some() || delivery.is_exhausted(all) {
                    continue;
                }
                let Delivery { tried, open, accepted, needs_failover, sent_at, .. } = *delivery;
                let (waited, holders) = (now - sent_at.unwrap_or(now), accepted | open);
                // Where no node may be Byzantine, one may still restart and lose the payload.
                let has_few_holders = holders.count_ones() <= faults.max(1) && holders != all;
                let (cause, excluded) = if needs_failover && accepted == 0 {
                    (Cause::Failover, open)
                } else if has_few_holders && waited >= timeout {
                    (Cause::Timeout, holders)
                } else if has_few_holders && needs_failover && tried != all {
                    (Cause::Failover, tried)
                } else if hedge_delay.is_some_and(|delay| waited >= delay) {
                    (Cause::Hedge, if holders == all { open } else { holders })
                } else {
                    continue;
                };
                due.push(((*id, index), cause, all & !excluded));
            }
        }
        due
    }

    /// Starts another attempt of a batch if one is due, at the node that was tried longest ago.
    /// Among untried nodes, those that respond now go first: a zone takes several nodes with it.
    fn retry(
        &mut self,
        now: Instant,
        id: BatchId,
        ranking: &[Ranked],
        faults: usize,
    ) -> Option<Attempt> {
        self.blocked.remove(&id);
        let batch = self.batches.get(&id)?;
        let mut due = self.due(now, batch, faults as u32);
        if due.is_empty() {
            return None;
        }
        let (preferred, usable) = self.links.preference(now, ranking, faults);
        let is_avoided = |node: &NodeId| !preferred[..usable].contains(node);
        let wanted = due.iter().fold(0, |all, (.., nodes)| all | nodes);
        let candidates = batch.nodes.iter().enumerate().filter(|(position, (_, tried))| {
            wanted & (1 << position) != 0 && tried.is_none_or(|at| now - at >= BACKOFF)
        });
        let free = candidates
            .clone()
            .filter(|(_, (node, _))| self.links.has_room_for(*node, batch.client));
        let Some((position, _)) = free.min_by_key(|(_, (node, tried))| (*tried, is_avoided(node)))
        else {
            let busy: Vec<NodeId> = candidates.map(|(_, (node, _))| *node).collect();
            if !busy.is_empty() {
                self.blocked.insert(id, (batch.client, busy));
            }
            return None;
        };
        due.retain(|(.., nodes)| nodes & (1 << position) != 0);
        let mut slow: NodeSet = 0;
        for ((request, index), cause, _) in &due {
            let Request { write, deliveries, .. } = self.requests.get(request)?;
            if *cause != Cause::Failover {
                slow |= deliveries[*index].accepted | deliveries[*index].open;
            }
            if *cause == Cause::Hedge {
                self.hedging.spend(weight(&write.payloads[*index]));
            }
        }
        for (_, (node, _)) in batch.nodes.iter().enumerate().filter(|(at, _)| slow & (1 << at) != 0)
        {
            self.links.penalize(*node, now);
        }
        self.start_attempt(now, id, position, due.into_iter().map(|(slot, ..)| slot).collect())
    }

    fn start_attempt(
        &mut self,
        now: Instant,
        id: BatchId,
        position: usize,
        slots: Vec<Slot>,
    ) -> Option<Attempt> {
        let batch = self.batches.get_mut(&id)?;
        let (node, client, is_retry) = (batch.nodes[position].0, batch.client, batch.attempts > 0);
        batch.nodes[position].1 = Some(now);
        batch.attempts += 1;
        self.links.open(node, client, now);
        let sent = |slot: Slot| {
            let request = self.requests.get_mut(&slot.0)?;
            request.deliveries[slot.1].sent(now, 1 << position);
            Some((slot, Arc::clone(&request.write)))
        };
        let slots = slots.into_iter().filter_map(sent).collect();
        let (gather, batch) = (Duration::ZERO, Some((id, position)));
        Some(Attempt { node, client, is_retry, gather, batch, started: now, slots })
    }

    #[cfg(test)]
    pub(super) fn holds_nothing(&self) -> bool {
        self.queue.is_empty()
            && self.admission.is_empty()
            && self.lingering.earliest().is_none()
            && self.abandoned.is_empty()
            && self.batches.len() + self.waiting.len() + self.blocked.len() == 0
    }
}
