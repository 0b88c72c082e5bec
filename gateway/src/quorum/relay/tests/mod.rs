//! The scheduler on a virtual clock, before nodes that are slow, refuse or lie.
//!
//! Every run checks the rules that hold whatever the nodes do: see `World::start` and
//! `World::collect`. The tests add the counts of requests and copies.

#![allow(clippy::unwrap_used)]

mod fleet;
mod linger;

use super::{
    admission::TicketId,
    delivery::{Kind, Refusal, Reply, Verdict},
    linger::Linger,
    links::CONNECTIONS,
    queue::{CAPACITY, Client, RESERVE, RequestId, WINDOW},
    request::{Entries, Verdicts, Write},
    scheduler::{Attempt, Scheduler},
};
use crate::quorum::health::Ranked;
use Behaviour::{Breaks, Dead, Drops, Frozen, Full, Honest, Random, Slow};
use cretoai_client::api::Place;
use cretoai_test_support::seeds;
use cretoai_types::{Hash, NodeId, Outcome, Payload, Sequence};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Honest,
    /// It takes 1.5 s to accept a batch.
    Slow,
    /// It accepts everything and orders nothing.
    Drops,
    /// Its requests time out.
    Frozen,
    Full,
    Dead,
    /// It gets the batch, and then the connection breaks.
    Breaks,
    /// It accepts, drops or refuses each payload at random.
    Random,
}

const FAULTS: [Behaviour; 7] = [Slow, Drops, Frozen, Full, Dead, Breaks, Random];

const VALIDITY_MS: u64 = 10_000;
/// The nodes report a lost quorum after this time, if they notice it at all.
const DETECTION_MS: u64 = 2_000;

/// What has happened to one payload.
#[derive(Default)]
struct Trace {
    client: Client,
    /// The end of an entry's validity. Raw payloads do not expire here.
    valid_until_ms: Option<u64>,
    lingers: bool,
    sent_ms: Option<u64>,
    has_executed: bool,
    copies: usize,
    open: usize,
    refused_by: BTreeSet<NodeId>,
    may_be_held: bool,
    /// The verdict, and the milliseconds that it took.
    result: Option<(Verdict, u64)>,
}

struct World {
    scheduler: Scheduler,
    rng: StdRng,
    nodes: Vec<Behaviour>,
    epoch: Instant,
    now_ms: u64,
    /// The scheduler is polled only when it has asked for that, so a lost wakeup fails a test.
    next_poll: Option<Instant>,
    /// The chain orders this many copies in 10 ms, each `finality_ms` after its arrival or later.
    capacity: usize,
    finality_ms: u64,
    /// A payload that every node refuses.
    invalid: Option<usize>,
    /// While there is no quorum, the time from which the nodes report that.
    outage: Option<u64>,
    /// The time of the next decision, if it was proposed as the quorum was lost, or after a probe.
    proposed_ms: Option<u64>,
    open: Vec<(u64, Attempt)>,
    unordered: VecDeque<(u64, usize)>,
    requests: BTreeMap<RequestId, (u64, oneshot::Receiver<Verdicts>)>,
    traces: Vec<Trace>,
    attempts: usize,
}

fn id_of(number: usize) -> Hash {
    let mut id = Hash::ZERO;
    id.0[..8].copy_from_slice(&(number as u64).to_le_bytes());
    id
}

fn numbers(attempt: &Attempt) -> Vec<usize> {
    attempt.payloads().iter().map(|payload| u128::from_le_bytes(payload.key) as usize).collect()
}

fn sender_of(token: u8) -> Arc<str> {
    token.to_string().into()
}

fn refused(is_transient: bool) -> Reply {
    let detail = String::new();
    Reply::Refused(Arc::new(Refusal { status: 503, detail, is_transient, is_own_intake: false }))
}

impl World {
    fn new(seed: u64, nodes: &[Behaviour]) -> Self {
        let epoch = Instant::now();
        Self {
            scheduler: Scheduler::new(epoch),
            rng: StdRng::seed_from_u64(seed),
            nodes: nodes.to_vec(),
            epoch,
            now_ms: 0,
            next_poll: None,
            capacity: usize::MAX,
            finality_ms: 30,
            invalid: None,
            outage: None,
            proposed_ms: None,
            open: Vec::new(),
            unordered: VecDeque::new(),
            requests: BTreeMap::new(),
            traces: Vec::new(),
            attempts: 0,
        }
    }

    fn now(&self) -> Instant {
        self.epoch + Duration::from_millis(self.now_ms)
    }

    fn lose_quorum(&mut self, is_reported: bool) {
        self.outage = Some(if is_reported { self.now_ms + DETECTION_MS } else { u64::MAX });
        // The first payloads after the loss are still proposed.
        self.proposed_ms = Some(self.now_ms + 300);
    }

    fn reports_quorum(&self) -> bool {
        self.outage.is_none_or(|reported_ms| self.now_ms < reported_ms)
    }

    fn terms(&self, ticket: TicketId, linger: Option<Linger>) -> Entries {
        let expires_at = self.now() + Duration::from_millis(VALIDITY_MS);
        Entries {
            ticket,
            valid_until_ms: self.now_ms + VALIDITY_MS,
            expires_at,
            linger,
            is_idempotent: false,
        }
    }

    /// Submits payloads of 512 bytes, unless the client's queue is full.
    fn write(&mut self, client: u8, kind: Kind, count: usize, wait_ms: u64) -> Option<RequestId> {
        let entries = (kind == Kind::Entries).then(|| self.terms(0, None));
        let is_admitted = self.scheduler.admits(self.now(), Some([10, 0, 0, client].into()));
        is_admitted.then(|| self.enqueue(client, count, wait_ms, entries))
    }

    /// Submits a window of an admitted request, and returns the numbers of its payloads.
    fn write_entries(
        &mut self,
        client: u8,
        ticket: TicketId,
        count: usize,
        linger: Option<Linger>,
    ) -> Range<usize> {
        self.enqueue(client, count, 5_000, Some(self.terms(ticket, linger)));
        self.traces.len() - count..self.traces.len()
    }

    fn enqueue(
        &mut self,
        client: u8,
        count: usize,
        wait_ms: u64,
        entries: Option<Entries>,
    ) -> RequestId {
        let client = Some([10, 0, 0, client].into());
        let numbers = self.traces.len()..self.traces.len() + count;
        let valid_until_ms = entries.map(|entries| entries.valid_until_ms);
        let lingers = entries.is_some_and(|entries| entries.linger.is_some());
        let trace = || Trace { client, valid_until_ms, lingers, ..Trace::default() };
        self.traces.resize_with(numbers.end, trace);
        let payload = |number| Payload {
            key: (number as u128).to_le_bytes(),
            valid_until_ms: valid_until_ms.unwrap_or(u64::MAX),
            topic: None,
            data: vec![0; 512],
        };
        let (ids, payloads) = numbers.map(|number| (id_of(number), payload(number))).unzip();
        let write = Write { client, payloads, ids, wait: Duration::from_millis(wait_ms), entries };
        let (reply, verdicts) = oneshot::channel();
        let (id, needs_poll) = self.scheduler.enqueue(self.now(), write, Box::new(reply));
        self.requests.insert(id, (self.now_ms, verdicts));
        if needs_poll {
            self.poll();
        }
        id
    }

    /// All nodes have the same rank, as if the faulty ones streamed every record.
    fn poll(&mut self) {
        let count = self.nodes.len();
        let node = |nth| NodeId(((nth + self.now_ms as usize / 50) % count) as u32);
        let ranking: Vec<_> =
            (0..count).map(|nth| Ranked { id: node(nth), lags: false, is_sick: false }).collect();
        let (now, has_quorum) = (self.now(), self.reports_quorum());
        let (attempts, next_poll) = self.scheduler.poll(now, &ranking, (count - 1) / 3, has_quorum);
        self.next_poll = next_poll;
        attempts.into_iter().for_each(|attempt| self.start(attempt));
    }

    fn start(&mut self, attempt: Attempt) {
        let numbers = numbers(&attempt);
        assert!(!numbers.is_empty() && numbers.is_sorted(), "a batch keeps its order");
        let is_shared = numbers.iter().any(|number| self.traces[*number].lingers);
        for number in numbers {
            let trace = &mut self.traces[number];
            let is_probe = trace.valid_until_ms.is_some_and(|end| end <= self.now_ms);
            let is_own = trace.client == attempt.client;
            assert!(is_own || is_shared || is_probe, "a batch has one client's payloads");
            trace.sent_ms.get_or_insert(self.now_ms);
            let is_open = matches!(trace.result, None | Some((Verdict::Pending, _)));
            assert!(is_open, "only a pending payload is sent after its verdict");
            trace.copies += 1;
            trace.open += 1;
        }
        let open = self.open.iter().filter(|(_, other)| other.node == attempt.node);
        assert!(open.count() < CONNECTIONS);
        let takes_ms = match self.nodes[attempt.node.0 as usize] {
            Slow => 1_500,
            Frozen => 7_000,
            Random => self.rng.random_range(1..400),
            _ => self.rng.random_range(1..3),
        };
        self.attempts += 1;
        self.open.push((self.now_ms + takes_ms, attempt));
    }

    fn reply(&mut self, node: NodeId, number: usize) -> Reply {
        let behaviour = match self.nodes[node.0 as usize] {
            _ if self.invalid == Some(number) => Dead,
            Random => *[Honest, Drops, Full, Dead].choose(&mut self.rng).unwrap(),
            behaviour => behaviour,
        };
        if matches!(behaviour, Honest | Slow | Breaks) {
            if self.traces[number].valid_until_ms.is_some_and(|end| end < self.now_ms) {
                self.proposed_ms.get_or_insert(self.now_ms);
            } else {
                self.unordered.push_back((self.now_ms + self.finality_ms, number));
            }
        }
        let trace = &mut self.traces[number];
        trace.open -= 1;
        if matches!(behaviour, Full | Dead) {
            trace.refused_by.insert(node);
            return refused(behaviour == Full);
        }
        trace.may_be_held = true;
        if matches!(behaviour, Frozen | Breaks) { Reply::Unknown } else { Reply::Accepted }
    }

    fn decide(&mut self) {
        if self.outage.is_some() {
            return;
        }
        let proposed_ms = self.proposed_ms.take();
        let time_ms = proposed_ms.unwrap_or(self.now_ms);
        let ready = self.unordered.iter().take_while(|(at, _)| *at <= time_ms);
        let count = ready.take(self.capacity).count();
        let (sequence, chain_hash, outcome) = (Sequence(1), Hash::ZERO, Outcome::Executed);
        let place = Place { sequence, index: 0, chain_hash, time_ms, outcome };
        let mut places = Vec::new();
        // A node drops the payloads that have expired, and no record tells of them.
        for (_, number) in self.unordered.drain(..count) {
            let trace = &mut self.traces[number];
            if trace.valid_until_ms.is_none_or(|end| time_ms <= end) {
                trace.has_executed = true;
                places.push((id_of(number), place));
            }
        }
        if !places.is_empty() || proposed_ms.is_some() {
            self.scheduler.ordered(self.now(), time_ms, &places);
            self.poll();
        }
    }

    fn collect(&mut self) {
        self.requests.retain(|_, (since, verdicts)| {
            let Ok(verdicts) = verdicts.try_recv() else { return true };
            for (id, verdict) in verdicts {
                let number = u64::from_le_bytes(*id.0.first_chunk().unwrap());
                let trace = &mut self.traces[number as usize];
                if matches!(verdict, Verdict::Refused(_)) {
                    assert_eq!((trace.open, trace.refused_by.len()), (0, self.nodes.len()));
                    assert!(!trace.may_be_held);
                }
                assert_eq!(verdict == Verdict::NotSent, trace.copies == 0);
                trace.result = Some((verdict, self.now_ms - *since));
            }
            false
        });
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now_ms += 1;
            while let Some(at) = self.open.iter().position(|(end, _)| *end <= self.now_ms) {
                let (_, attempt) = self.open.remove(at);
                let replies = numbers(&attempt).into_iter().map(|n| self.reply(attempt.node, n));
                let replies = replies.collect();
                self.scheduler.responded(self.now(), &attempt, replies);
                self.poll();
            }
            if self.next_poll.is_some_and(|at| at <= self.now()) {
                self.poll();
            }
            if self.now_ms.is_multiple_of(10) {
                self.decide();
                self.collect();
            }
        }
    }

    /// Runs until every request has ended. Sent entries that faulty nodes keep open end only when
    /// the chain's time has passed their validity.
    fn drain(&mut self) {
        let deadline = self.now_ms + 9_000;
        while !self.requests.is_empty() || !self.scheduler.is_idle() {
            assert!(self.now_ms < deadline + 100, "a request has outlived its deadline");
            if self.now_ms >= deadline {
                self.scheduler.ordered(self.now(), u64::MAX, &[]);
            }
            self.pass(10);
        }
        while !self.open.is_empty() {
            self.pass(10);
        }
        assert!(self.scheduler.holds_nothing());
    }

    fn random_traffic(&mut self, waits_ms: &[u64]) {
        for _ in 0..60 {
            let kind = if self.rng.random() { Kind::Payloads } else { Kind::Entries };
            let (client, pause) = (self.rng.random_range(0..12), self.rng.random_range(0..20));
            let count = *[1, 1, 1, 5, 100].choose(&mut self.rng).unwrap();
            let wait_ms = *waits_ms.choose(&mut self.rng).unwrap();
            self.write(client, kind, count, wait_ms).unwrap();
            self.pass(pause);
        }
    }

    fn copies(&self) -> usize {
        self.traces.iter().map(|trace| trace.copies).sum()
    }

    /// One letter for the verdict on each payload.
    fn verdicts(&self) -> String {
        let letter = |trace: &Trace| match trace.result {
            Some((Verdict::Ordered(_), _)) => 'o',
            Some((Verdict::Pending, _)) => 'p',
            Some((Verdict::Refused(_), _)) => 'r',
            Some((Verdict::Unknown, _)) => '?',
            Some((Verdict::NotSent, _)) | None => '-',
        };
        self.traces.iter().map(letter).collect()
    }

    fn is_final(&self, number: usize) -> bool {
        matches!(self.traces[number].result, Some((Verdict::Ordered(_), _)))
    }

    /// Whether all payloads are final, and each entry within the time that the intake waits.
    fn is_all_final(&self) -> bool {
        let is_late = |trace: &Trace| {
            trace.valid_until_ms.is_some() && trace.result.as_ref().is_some_and(|it| it.1 > 5_000)
        };
        self.verdicts().chars().all(|letter| letter == 'o') && !self.traces.iter().any(is_late)
    }
}

#[test]
fn idle_relay_sends_at_once_and_a_batch_stays_a_batch() {
    let mut world = World::new(0, &[Honest; 4]);
    for (sent, count) in [1, 256, 1_024].into_iter().enumerate() {
        world.write(0, Kind::Payloads, count, 5_000);
        assert_eq!((world.attempts, world.copies()), (sent + 1, world.traces.len()));
        world.drain();
    }
    assert!(world.is_all_final() && world.attempts == 3);
}

#[test]
fn single_requests_share_batches_and_are_sent_once() {
    for (clients, most_attempts) in [(1, 260), (100, 2_200)] {
        let mut world = World::new(0, &[Honest; 4]);
        world.finality_ms = 100;
        for number in 0..10_000_u64 {
            world.write((number % clients) as u8, Kind::Payloads, 1, 5_000).unwrap();
            world.pass(u64::from(number % 10 == 9));
        }
        world.drain();
        assert!(world.is_all_final() && world.copies() == 10_000);
        assert!(world.attempts <= most_attempts, "{} requests", world.attempts);
    }
}

#[test]
fn flood_keeps_the_throughput_is_bounded_and_spares_a_light_client() {
    let mut world = World::new(0, &[Honest; 4]);
    world.capacity = 120;
    let (mut light, mut refusals) = (Vec::new(), 0);
    for step in 0..400 {
        refusals += usize::from(world.write(0, Kind::Payloads, 256, 5_000).is_none());
        if step % 10 == 0 {
            light.push(world.traces.len());
            world.write(1, Kind::Payloads, 1, 5_000).unwrap();
        }
        world.pass(10);
        assert!(world.requests.len() * 256 * 1_536 <= CAPACITY + WINDOW);
    }
    world.drain();
    assert!(refusals > 0 && world.is_all_final());
    let could_order = world.now_ms as usize / 10 * world.capacity;
    assert!(world.traces.len() * 10 >= could_order * 9, "{} of {could_order}", world.traces.len());
    for number in light {
        let (_, took_ms) = world.traces[number].result.clone().unwrap();
        assert!(took_ms < 1_000, "{took_ms} ms");
    }
}

#[test]
fn flood_that_does_not_wait_keeps_to_the_window() {
    let mut world = World::new(0, &[Honest; 4]);
    world.capacity = 120;
    for _ in 0..150 {
        world.write(0, Kind::Payloads, 256, 0);
        world.pass(10);
        assert!(world.unordered.len() * 1_536 <= WINDOW * 3 / 2);
    }
}

#[test]
fn fleet_of_batches_keeps_to_the_window_and_spares_a_light_client() {
    let mut world = World::new(0, &[Honest; 4]);
    world.capacity = 120;
    for client in 1..=100 {
        world.write(client, Kind::Payloads, 256, 5_000).unwrap();
    }
    world.pass(100);
    assert!(world.unordered.len() * 1_536 <= WINDOW + RESERVE);
    world.write(0, Kind::Payloads, 1, 5_000).unwrap();
    world.pass(1_000);
    assert!(world.is_final(25_600));
}

#[test]
fn entry_that_a_node_may_hold_is_followed_although_all_nodes_then_refuse_it() {
    let mut world = World::new(0, &[Breaks, Dead, Dead, Dead]);
    world.finality_ms = 2_000;
    world.write(0, Kind::Entries, 1, 5_000);
    world.pass(10);
    world.nodes.fill(Dead);
    world.drain();
    assert_eq!(world.verdicts(), "o");
}

#[test]
fn named_repeat_that_gets_no_record_ends_with_its_request() {
    let mut world = World::new(0, &[Drops; 4]);
    let named = Entries { is_idempotent: true, ..world.terms(0, None) };
    world.enqueue(0, 1, 5_000, Some(named));
    world.pass(5_100);
    assert!(world.scheduler.is_idle());
}

#[test]
fn request_that_was_queued_for_long_still_waits_for_a_reply() {
    let mut world = World::new(0, &[Slow]);
    // The first two take the client's connections.
    for _ in 0..3 {
        world.write(0, Kind::Payloads, 1, 0);
        world.pass(10);
    }
    world.invalid = Some(2);
    world.drain();
    assert_eq!(world.verdicts(), "ppr");
}

#[test]
fn retry_is_not_refused_while_a_node_holds_the_first_try() {
    let mut world = World::new(0, &[Drops; 4]);
    world.write(0, Kind::Payloads, 1, 5_000);
    world.pass(10);
    world.nodes.fill(Full);
    // The next payload gets the same number, and so the same id.
    world.traces.clear();
    world.write(0, Kind::Payloads, 1, 5_000);
    world.pass(50);
    assert_eq!(world.verdicts(), "?");
}

#[test]
fn full_queue_refuses_no_retry_of_a_payload_in_it() {
    let mut world = World::new(0, &[Honest; 4]);
    while world.write(0, Kind::Payloads, 256, 5_000).is_some() {}
    let (queued, new) = (id_of(0), id_of(world.traces.len()));
    let verdicts = world.scheduler.refuse(vec![queued, new]);
    assert_eq!(verdicts, [(queued, Verdict::Unknown), (new, Verdict::NotSent)]);
}

#[test]
fn retry_is_not_refused_while_an_attempt_of_a_cancelled_request_is_open() {
    let mut world = World::new(0, &[Slow; 4]);
    let request = world.write(0, Kind::Payloads, 1, 5_000).unwrap();
    world.pass(10);
    world.scheduler.finish(request);
    assert_eq!(world.scheduler.refuse(vec![id_of(0)]), [(id_of(0), Verdict::Unknown)]);
    world.drain();
}

#[test]
fn hedges_keep_to_their_budget_when_every_batch_is_slow() {
    let mut world = World::new(0, &[Honest; 4]);
    world.finality_ms = 900;
    for _ in 0..100 {
        world.write(0, Kind::Payloads, 80, 5_000).unwrap();
        world.pass(10);
    }
    world.drain();
    assert!((8_001..9_300).contains(&world.copies()), "{} copies", world.copies());
}

#[test]
fn retries_reach_a_correct_node_although_the_budget_is_spent() {
    let mut world = World::new(0, &[Drops, Drops, Honest, Honest, Honest, Honest, Honest]);
    for client in 0..6 {
        world.write(client, Kind::Entries, 1_024, 5_000).unwrap();
        world.write(client, Kind::Payloads, 256, 5_000).unwrap();
    }
    world.drain();
    assert!(world.is_all_final());
    assert!(world.traces.iter().all(|trace| trace.copies <= 3));
}

#[test]
fn retry_skips_a_second_node_of_a_lost_zone_that_other_batches_wait_for() {
    let mut world = World::new(0, &[Frozen, Frozen, Honest, Honest, Honest, Honest]);
    for client in 0..2 {
        world.write(client, Kind::Entries, 1, 5_000).unwrap();
        world.pass(50);
    }
    world.pass(1_400);
    assert!(world.is_all_final());
}

#[test]
fn node_that_drops_payloads_is_avoided_after_the_first() {
    let mut world = World::new(0, &[Drops, Honest, Honest, Honest]);
    for _ in 0..40 {
        world.write(0, Kind::Entries, 1, 5_000);
        world.drain();
    }
    assert_eq!(world.copies(), 41);
}

#[test]
fn one_refused_payload_fails_no_other_and_is_retried_alone() {
    let mut world = World::new(0, &[Honest; 4]);
    world.invalid = Some(1);
    world.write(0, Kind::Payloads, 3, 5_000);
    world.drain();
    assert_eq!((world.verdicts().as_str(), world.copies()), ("oro", 6));
}

#[test]
fn verdict_follows_the_evidence() {
    for (nodes, kind, wait_ms, expected) in [
        ([Full; 4], Kind::Payloads, 5_000, "r"),
        ([Dead; 4], Kind::Entries, 5_000, "r"),
        ([Honest; 4], Kind::Payloads, 0, "p"),
        ([Slow, Full, Full, Full], Kind::Payloads, 5_000, "o"),
        ([Slow, Dead, Dead, Dead], Kind::Entries, 5_000, "o"),
        ([Drops, Full, Full, Full], Kind::Payloads, 5_000, "p"),
        ([Frozen, Full, Full, Full], Kind::Payloads, 0, "?"),
        ([Breaks, Full, Full, Full], Kind::Payloads, 5_000, "?"),
    ] {
        let mut world = World::new(0, &nodes);
        world.write(0, kind, 1, wait_ms);
        world.drain();
        assert_eq!(world.verdicts(), expected, "{nodes:?} {kind:?}");
    }
}

#[test]
fn entries_wait_for_busy_nodes_with_a_backoff() {
    let mut world = World::new(0, &[Full; 4]);
    world.write(0, Kind::Entries, 1, 5_000);
    world.pass(2_000);
    world.nodes[2] = Honest;
    world.drain();
    assert!(world.is_all_final() && world.attempts <= 44, "{} requests", world.attempts);
}

#[test]
fn up_to_f_faulty_nodes_only_delay_payloads_explored() {
    for seed in seeds(40, 400) {
        let faults = 1 + seed as usize % 2;
        let mut world = World::new(seed, &vec![Honest; 3 * faults + 1]);
        for _ in 0..faults {
            let node = world.rng.random_range(0..world.nodes.len());
            world.nodes[node] = *FAULTS.choose(&mut world.rng).unwrap();
        }
        world.random_traffic(&[5_000]);
        world.drain();
        assert!(world.is_all_final(), "seed {seed}: {:?}", world.nodes);
    }
}

#[test]
fn any_faults_and_cancellations_cause_no_false_refusal_and_no_leak_explored() {
    for seed in seeds(15, 100) {
        let mut world = World::new(seed, &[Honest; 4]);
        for _ in 0..2 {
            world.nodes.fill_with(|| *FAULTS.choose(&mut world.rng).unwrap());
            world.random_traffic(&[0, 300, 5_000]);
            world.requests.keys().step_by(5).for_each(|id| world.scheduler.finish(*id));
        }
        world.drain();
    }
}
