//! Fleets of shippers that retry, through backlogs and outages. The tests count the stored copies.
//!
//! A shipper here also plays the intake's part: it remembers the window of a failed request, and
//! its retry waits for that outcome. The intake's own tests check that memory.

use super::{Honest, World, sender_of};
use crate::{
    quorum::relay::{
        admission::{Decision, TicketId},
        outage::OVERDUE,
    },
    rate_limit::{IntakeAccount, RateKey, Rates},
};
use cretoai_http_api::{Demand, WINDOW_PAYLOADS};
use cretoai_test_support::seeds;
use cretoai_types::Hash;
use rand::{RngExt, seq::IndexedRandom};
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};
use tokio::sync::oneshot;

const TIMEOUT_MS: u64 = 5_000;

enum Step {
    /// It sends its next attempt at this time.
    Idle(u64),
    /// A retry waits for the outcome of the earlier attempt until this time.
    Settling(u64),
    Waiting(TicketId, oneshot::Receiver<Decision>),
    Admitted(TicketId),
}

/// What a shipper sends.
#[derive(Clone, Copy)]
struct Plan {
    token: u8,
    requests: usize,
    events: usize,
    /// The pause after a 200.
    pause_ms: u64,
    /// Whether each retry reaches a gateway that does not know the earlier attempts.
    is_forgotten: bool,
}

struct Shipper {
    plan: Plan,
    step: Step,
    /// The events of the current request that are not known to be stored.
    missing: Vec<usize>,
    request: Range<usize>,
    /// The payloads of the open window, which has the first missing events.
    window: Option<Range<usize>>,
    /// When each request got its 200.
    acknowledged_ms: Vec<u64>,
    failures: usize,
}

struct Fleet {
    world: World,
    shippers: Vec<Shipper>,
    /// The event of each payload, and the number of events.
    event_of: Vec<usize>,
    events: usize,
    retry_after: BTreeSet<Duration>,
    rates: Option<Arc<Rates>>,
}

impl Fleet {
    /// The chain orders `per_second` payloads.
    fn new(seed: u64, per_second: usize) -> Self {
        let mut world = World::new(seed, &[Honest; 4]);
        world.capacity = per_second / 100;
        let retry_after = BTreeSet::new();
        Self { world, shippers: vec![], event_of: vec![], events: 0, retry_after, rates: None }
    }

    /// The chain is fast, and each token may send `per_second` events.
    fn with_rate_limit(per_second: u32) -> Self {
        Self { rates: Some(Arc::new(Rates::new(per_second))), ..Self::new(0, 10_000) }
    }

    /// The events that these shippers have had acknowledged.
    fn acknowledged(&self, shippers: Range<usize>) -> usize {
        self.shippers[shippers].iter().map(|one| one.acknowledged_ms.len() * one.plan.events).sum()
    }

    fn add(&mut self, plan: Plan) {
        let step = Step::Idle(self.world.rng.random_range(0..=plan.pause_ms));
        let (missing, acknowledged_ms) = (Vec::new(), Vec::new());
        let shipper = Shipper {
            plan,
            step,
            missing,
            request: 0..0,
            window: None,
            acknowledged_ms,
            failures: 0,
        };
        self.shippers.push(shipper);
    }

    /// Applies the outcome of a shipper's open window. Returns `None` while there is none, and
    /// otherwise whether all its payloads are stored.
    fn settle(&mut self, nth: usize) -> Option<bool> {
        let shipper = &mut self.shippers[nth];
        let Some(window) = shipper.window.clone() else { return Some(true) };
        self.world.traces[window.start].result.as_ref()?;
        let mut are_stored = window.clone().map(|number| self.world.is_final(number));
        shipper.missing.retain(|_| are_stored.next() != Some(true));
        shipper.window = None;
        Some(window.into_iter().all(|number| self.world.is_final(number)))
    }

    fn fail(&mut self, nth: usize, ticket: Option<TicketId>, retry_after: Duration) -> Step {
        ticket.into_iter().for_each(|ticket| self.world.scheduler.close_ticket(ticket));
        let shipper = &mut self.shippers[nth];
        shipper.failures += 1;
        if shipper.plan.is_forgotten {
            (shipper.window, shipper.missing) = (None, shipper.request.clone().collect());
        }
        Step::Idle(self.world.now_ms + retry_after.as_millis() as u64)
    }

    fn acknowledge(&mut self, nth: usize) -> Step {
        let shipper = &mut self.shippers[nth];
        shipper.acknowledged_ms.push(self.world.now_ms);
        let is_done = shipper.acknowledged_ms.len() == shipper.plan.requests;
        Step::Idle(if is_done { u64::MAX } else { self.world.now_ms + shipper.plan.pause_ms })
    }

    fn ask(&mut self, nth: usize, deadline_ms: u64) -> Step {
        let Shipper { plan, missing, request, .. } = &self.shippers[nth];
        let demand = Demand {
            topic: None,
            sender: sender_of(plan.token),
            fingerprint: Hash::of_bytes(&request.start.to_le_bytes()),
            entries: missing.len(),
            bytes: 512 * missing.len(),
            memory: 512 * plan.events,
            is_resumed: missing.len() < plan.events,
            is_idempotent: false,
            timeout: Duration::from_millis(deadline_ms.saturating_sub(self.world.now_ms)),
        };
        let (now, has_quorum) = (self.world.now(), self.world.reports_quorum());
        let account = self.rates.clone().map(|rates| {
            let who = RateKey::Holder(sender_of(plan.token));
            Arc::new(IntakeAccount::open(rates, who, now.into_std()).unwrap())
        });
        match self.world.scheduler.request_admission(now, demand, account, has_quorum) {
            (ticket, None) => Step::Admitted(ticket),
            (ticket, Some(decision)) => {
                self.world.poll();
                Step::Waiting(ticket, decision)
            }
        }
    }

    fn write(&mut self, nth: usize, ticket: TicketId) -> Step {
        let one_second = Duration::from_secs(1);
        let window = self.shippers[nth].window.clone();
        let sent_ms = window.and_then(|window| self.world.traces[window.start].sent_ms);
        match self.settle(nth) {
            Some(true) if self.shippers[nth].missing.is_empty() => {
                self.world.scheduler.close_ticket(ticket);
                return self.acknowledge(nth);
            }
            Some(true) => {
                let Shipper { plan, missing, window, .. } = &mut self.shippers[nth];
                let count = missing.len().min(WINDOW_PAYLOADS);
                self.event_of.extend(&missing[..count]);
                *window = Some(self.world.write_entries(plan.token, ticket, count, None));
            }
            Some(false) => return self.fail(nth, Some(ticket), one_second),
            None if sent_ms.is_some_and(|at| self.world.now_ms >= at + TIMEOUT_MS) => {
                return self.fail(nth, Some(ticket), one_second);
            }
            None => {}
        }
        Step::Admitted(ticket)
    }

    fn step(&mut self, nth: usize) {
        let now_ms = self.world.now_ms;
        self.shippers[nth].step =
            match std::mem::replace(&mut self.shippers[nth].step, Step::Idle(0)) {
                Step::Idle(at) if now_ms < at => Step::Idle(at),
                Step::Idle(_) => {
                    let shipper = &mut self.shippers[nth];
                    if shipper.missing.is_empty() {
                        shipper.request = self.events..self.events + shipper.plan.events;
                        shipper.missing = shipper.request.clone().collect();
                        self.events = shipper.request.end;
                    }
                    Step::Settling(now_ms + TIMEOUT_MS)
                }
                Step::Settling(end) => match self.settle(nth) {
                    Some(_) if self.shippers[nth].missing.is_empty() => self.acknowledge(nth),
                    Some(_) => self.ask(nth, end),
                    None if now_ms >= end => self.fail(nth, None, Duration::from_secs(1)),
                    None => Step::Settling(end),
                },
                Step::Waiting(ticket, mut decision) => match decision.try_recv() {
                    Ok(Ok(())) => self.write(nth, ticket),
                    Ok(Err(rejection)) => {
                        self.retry_after.insert(rejection.retry_after);
                        self.fail(nth, Some(ticket), rejection.retry_after)
                    }
                    Err(_) => Step::Waiting(ticket, decision),
                },
                Step::Admitted(ticket) => self.write(nth, ticket),
            };
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            (0..self.shippers.len()).for_each(|nth| self.step(nth));
            self.world.pass(10);
        }
    }

    fn outage(&mut self, ms: u64, is_reported: bool) {
        self.world.lose_quorum(is_reported);
        self.pass(ms);
        self.world.outage = None;
    }

    /// Runs until each request has its 200. Returns the number of copies.
    fn finish(&mut self) -> usize {
        let deadline = self.world.now_ms + 300_000;
        while self.shippers.iter().any(|one| one.acknowledged_ms.len() < one.plan.requests) {
            assert!(self.world.now_ms < deadline, "a shipper starves");
            self.pass(10);
        }
        self.world.drain();
        let executed =
            self.event_of.iter().zip(&self.world.traces).filter(|(_, it)| it.has_executed);
        let stored: Vec<usize> = executed.map(|(event, _)| *event).collect();
        assert_eq!(BTreeSet::from_iter(&stored).len(), self.events, "each event is stored");
        stored.len() - self.events
    }
}

const TIMER: Plan =
    Plan { token: 0, requests: 6, events: 10, pause_ms: 1_000, is_forgotten: false };
const BACKLOG: Plan = Plan { requests: 1, events: 250, pause_ms: 0, ..TIMER };

#[test]
fn large_fleet_with_a_backlog_keeps_the_rate_and_spares_single_events() {
    for has_one_token in [true, false] {
        let mut fleet = Fleet::new(0, 600);
        for token in 0..60 {
            fleet.add(Plan { token: if has_one_token { 0 } else { token }, ..BACKLOG });
        }
        fleet.add(Plan { requests: 10, events: 1, pause_ms: 200, ..TIMER });
        assert_eq!(fleet.finish(), 0);
        let end_ms = fleet.shippers[..60].iter().map(|one| one.acknowledged_ms[0]).max().unwrap();
        assert!(end_ms <= 25_000 * 10 / 8, "25 s of work took {end_ms} ms");
        assert_eq!(fleet.shippers[60].failures, 0);
        assert!(fleet.retry_after.len() >= 3, "{:?}", fleet.retry_after);
    }
}

#[test]
fn shippers_that_were_refused_are_served_before_those_that_come_straight_back() {
    for has_one_token in [true, false] {
        let mut fleet = Fleet::new(0, 600);
        for token in 0..40 {
            let token = if has_one_token { 0 } else { token };
            fleet.add(Plan { token, requests: usize::MAX, ..BACKLOG });
        }
        // One round of all shippers takes 17 s.
        fleet.pass(35_000);
        let served = fleet.shippers.iter().map(|one| one.acknowledged_ms.len());
        assert!(served.clone().min() >= Some(1), "{:?}", served.collect::<Vec<_>>());
    }
}

#[test]
fn backlog_at_the_rate_limit_serves_every_host_and_spares_small_requests_of_its_token() {
    let mut fleet = Fleet::with_rate_limit(500);
    (0..40).for_each(|_| fleet.add(Plan { requests: usize::MAX, ..BACKLOG }));
    fleet.add(Plan { requests: usize::MAX, events: 1, pause_ms: 100, ..TIMER });
    fleet.add(Plan { requests: usize::MAX, events: 20, ..TIMER });
    // One round of all hosts takes 21 s.
    fleet.pass(35_000);
    let (hosts, small) = fleet.shippers.split_at(40);
    assert!(hosts.iter().all(|host| !host.acknowledged_ms.is_empty()));
    assert_eq!([small[0].failures, small[1].failures], [0, 0]);
    assert!(small[0].acknowledged_ms.len() > 150, "{}", small[0].acknowledged_ms.len());
    // A second's worth comes at once, and the last request leaves a debt.
    let events = fleet.acknowledged(0..42);
    assert!((34 * 500..=36 * 500 + BACKLOG.events).contains(&events), "{events}");
    assert!(fleet.retry_after.len() >= 3, "{:?}", fleet.retry_after);
}

#[test]
fn flood_gets_its_rate_limit_and_costs_another_token_nothing() {
    for (hosts, events) in [(700, 1), (100, 20), (20, 250)] {
        let [alone, beside_flood] = [0, hosts].map(|hosts| {
            let mut fleet = Fleet::with_rate_limit(200);
            fleet.add(Plan { token: 1, requests: usize::MAX, events: 100, ..TIMER });
            (0..hosts).for_each(|_| fleet.add(Plan { requests: usize::MAX, events, ..BACKLOG }));
            fleet.pass(8_000);
            let waiting = fleet.shippers.iter().filter(|one| matches!(one.step, Step::Waiting(..)));
            assert!(waiting.count() < 600, "the waiting requests are bounded");
            let flood = fleet.acknowledged(1..1 + hosts);
            assert!(hosts == 0 || (7 * 200..=9 * 200 + events).contains(&flood), "{flood}");
            (fleet.shippers[0].failures, fleet.acknowledged(0..1))
        });
        assert_eq!(beside_flood, alone, "{events}");
    }
}

#[test]
fn request_of_many_windows_is_admitted_whole_and_leaves_room_for_another_sender() {
    let mut fleet = Fleet::new(0, 2_000);
    fleet.add(Plan { events: 15_000, ..BACKLOG });
    fleet.pass(3_000);
    fleet.add(Plan { token: 1, ..BACKLOG });
    assert_eq!(fleet.finish(), 0);
    let [long, short] = &fleet.shippers[..] else { unreachable!() };
    assert!(long.failures + short.failures == 0 && short.acknowledged_ms < long.acknowledged_ms);
}

#[test]
fn retries_at_another_gateway_copy_only_what_was_sent_as_the_outage_began() {
    for is_reported in [true, false] {
        let copies = [10_000, 60_000].map(|outage_ms| {
            let mut fleet = Fleet::new(0, 10_000);
            (0..20).for_each(|token| fleet.add(Plan { token, is_forgotten: true, ..TIMER }));
            fleet.pass(2_000);
            fleet.outage(outage_ms, is_reported);
            let last_sent = fleet.world.traces.iter().filter_map(|trace| trace.sent_ms).max();
            assert!(last_sent <= Some(2_200 + OVERDUE.as_millis() as u64), "{last_sent:?}");
            fleet.finish()
        });
        assert!(0 < copies[1] && copies[1] <= copies[0] && copies[0] <= 200, "{copies:?}");
    }
}

#[test]
fn relay_reopens_without_a_write_after_its_entries_have_expired() {
    let mut fleet = Fleet::new(0, 10_000);
    fleet.world.lose_quorum(false);
    fleet.world.write_entries(0, 0, 1, None);
    fleet.pass(30_000);
    fleet.world.unordered.clear();
    fleet.world.outage = None;
    assert!(!fleet.world.scheduler.is_idle());
    fleet.pass(500);
    assert!(fleet.world.scheduler.is_idle() && !fleet.world.traces[0].has_executed);
}

#[test]
fn entries_end_although_the_gateway_has_skipped_their_record() {
    let mut world = World::new(0, &[Honest; 4]);
    world.lose_quorum(false);
    world.write_entries(0, 0, 1, None);
    world.pass(100);
    world.scheduler.missed_records(world.now());
    world.pass(TIMEOUT_MS + 100);
    assert!(world.scheduler.is_idle());
}

#[test]
fn any_fleet_stores_each_event_once_through_any_outage_explored() {
    for seed in seeds(6, 60) {
        let mut fleet = Fleet::new(seed, 1_000);
        fleet.rates = (seed % 2 == 1).then(|| Arc::new(Rates::new(500)));
        let tokens = *[1, 30].choose(&mut fleet.world.rng).unwrap();
        for nth in 0..30 {
            let rng = &mut fleet.world.rng;
            let events = *[1, 1, 10, 10, 10, 100, 100, 1_100].choose(rng).unwrap();
            let (requests, pause_ms) = (rng.random_range(1..3), rng.random_range(0..3_000));
            fleet.add(Plan { token: nth % tokens, requests, events, pause_ms, ..TIMER });
        }
        for _ in 0..2 {
            let rng = &mut fleet.world.rng;
            let (calm_ms, outage_ms) =
                (rng.random_range(0..2_000), rng.random_range(3_000..25_000));
            let is_reported = rng.random();
            fleet.pass(calm_ms);
            fleet.outage(outage_ms, is_reported);
        }
        assert_eq!(fleet.finish(), 0, "seed {seed}");
    }
}
