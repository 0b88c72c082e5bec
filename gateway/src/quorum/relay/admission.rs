//! Admits an intake request whole or not at all, by the time that the backlog needs.
//!
//! If every request of a large fleet were sent, each would time out while the chain works on the
//! others. So a request is admitted only while the admitted ones need little time at the recent
//! rate, and none of its windows is refused afterwards. The others wait here for a few seconds.
//!
//! The waiting requests are ordered by their sender's share of the backlog, and then by their age.
//! The age survives a refusal. Otherwise the shippers that have just been served would always be
//! back first, and those that honour `Retry-After` would starve.
//!
//! A sender's rate limit is one more condition of admission, so its requests wait in the same order.
//! Those that wait for it delay no other sender, and have bounds of their own.

use super::{
    queue::{BATCH_WEIGHT, PAYLOAD_WEIGHT, SMALL_WEIGHT, WINDOW},
    throughput::Throughput,
};
use crate::rate_limit::{IntakeAccount, RESERVES, RateKey};
use cretoai_http_api::{Demand, WINDOW_BYTES, WINDOW_PAYLOADS};
use cretoai_types::Hash;
use lru::LruCache;
use std::{
    collections::{BTreeMap, HashMap},
    num::NonZeroUsize,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// The time that the backlog may need. Every write waits behind it.
const TARGET_DELAY: Duration = Duration::from_millis(1_500);
/// The bounds of the backlog's limit. The upper one also bounds the memory of the open windows.
const MIN_BACKLOG: usize = BATCH_WEIGHT;
const MAX_BACKLOG: usize = 2 * WINDOW;
/// Requests up to each of these weights have a reserve of their own: single events, and small
/// batches.
const SIZE_CLASSES: [usize; RESERVES] = [4 << 10, SMALL_WEIGHT];
const RESERVE: usize = 128 << 10;
/// The memory of the large requests that may wait. It is half of what one caller may hold at the
/// intake, so that an older retry can always get this far.
const WAITING_MEMORY: usize = 24 << 20;
/// The requests of one caller that may wait for its rate limit. Each holds a connection, which a
/// flood of single events would otherwise take from all other callers.
const MAX_THROTTLED: usize = 512;
/// The number of requests and senders whose age is kept.
const AGES: NonZeroUsize = NonZeroUsize::MIN.saturating_add(16_383);
/// Retries are spread over so many seconds that they come this many times as fast as they are
/// served.
const RETRY_SURPLUS: f64 = 4.0;
const MIN_SPREAD: Duration = Duration::from_secs(3);
const MAX_SPREAD: Duration = Duration::from_secs(10);

/// The number of a request that has asked to be admitted.
pub(super) type TicketId = u64;
pub(super) type Decision = Result<(), Rejection>;

/// Why a request has to wait.
#[derive(Clone, Debug)]
pub(crate) enum Obstacle {
    Outage,
    RateLimit(Arc<IntakeAccount>),
    Backlog,
}

/// Why a request was not admitted.
#[derive(Clone, Debug)]
pub(crate) struct Rejection {
    pub(crate) obstacle: Obstacle,
    pub(crate) retry_after: Duration,
}

/// The weights of one request.
struct Ticket {
    sender: Arc<str>,
    account: Option<Arc<IntakeAccount>>,
    class: Option<usize>,
    /// The estimate for one of its windows, and for those that it has yet to submit.
    window: usize,
    unsubmitted: usize,
    /// What it has in the relay. That outlives the request.
    open: usize,
    is_closed: bool,
}

impl Ticket {
    fn new(demand: &Demand, account: Option<Arc<IntakeAccount>>) -> Self {
        let weight = demand.entries * PAYLOAD_WEIGHT + demand.bytes;
        let window = weight / demand.entries.max(WINDOW_PAYLOADS) * WINDOW_PAYLOADS;
        Self {
            sender: Arc::clone(&demand.sender),
            account,
            class: SIZE_CLASSES.iter().position(|most| weight <= *most),
            window: window.min(WINDOW_PAYLOADS * PAYLOAD_WEIGHT + WINDOW_BYTES),
            unsubmitted: weight,
            open: 0,
            is_closed: false,
        }
    }
}

/// The sums over the admitted requests.
#[derive(Default)]
struct Backlog {
    total: usize,
    /// One window of each, because a request submits no more at a time.
    windows: usize,
    by_class: [usize; SIZE_CLASSES.len()],
    by_sender: HashMap<Arc<str>, usize>,
}

impl Backlog {
    /// Adds or subtracts a request.
    fn apply(&mut self, ticket: &Ticket, operation: fn(usize, usize) -> usize) {
        let weight = ticket.unsubmitted + ticket.open;
        self.total = operation(self.total, weight);
        self.windows = operation(self.windows, weight.min(ticket.window));
        if let Some(class) = ticket.class {
            self.by_class[class] = operation(self.by_class[class], weight);
        }
        let own = self.by_sender.entry(Arc::clone(&ticket.sender)).or_default();
        *own = operation(*own, weight);
        if *own == 0 {
            self.by_sender.remove(&ticket.sender);
        }
    }

    fn has_reserve_for(&self, ticket: &Ticket) -> bool {
        ticket.class.is_some_and(|class| self.by_class[class] < RESERVE)
    }

    /// A request of many windows exceeds any limit, and cannot keep the chain busy alone. So others
    /// may join it while few windows are open, above all those of other senders.
    fn has_room_for(&self, ticket: &Ticket, limit: usize) -> bool {
        let quarters = if self.by_sender.contains_key(&ticket.sender) { 2 } else { 3 };
        self.total < limit || self.windows < limit / 4 * quarters
    }
}

/// Whose age is kept. A sender has one too, because some shippers change a batch when they retry.
#[derive(Clone, PartialEq, Eq, Hash)]
enum AgeKey {
    Request(Hash),
    Sender(Arc<str>),
}

fn age_keys(demand: &Demand) -> [AgeKey; 2] {
    [AgeKey::Request(demand.fingerprint), AgeKey::Sender(Arc::clone(&demand.sender))]
}

struct Waiter {
    demand: Demand,
    ticket: Ticket,
    since: Instant,
    deadline: Instant,
    reply: oneshot::Sender<Decision>,
}

/// Some requests that wait.
#[derive(Clone, Copy, Default)]
struct Load {
    requests: usize,
    events: usize,
    memory: usize,
}

/// The requests that are ahead of another one, by what they wait for.
#[derive(Default)]
struct Ahead {
    /// Those that wait for the chain.
    unthrottled: Load,
    /// Those that wait for a rate limit, in all and by caller.
    throttled: Load,
    by_caller: HashMap<RateKey, Load>,
}

impl Ahead {
    fn add(&mut self, obstacle: &Obstacle, demand: &Demand) {
        let add = |load: &mut Load| {
            load.requests += 1;
            load.events += demand.entries;
            load.memory += demand.memory;
        };
        if let Obstacle::RateLimit(account) = obstacle {
            add(&mut self.throttled);
            add(self.by_caller.entry(account.who.clone()).or_default());
        } else {
            add(&mut self.unthrottled);
        }
    }

    fn of(&self, account: &IntakeAccount) -> Load {
        self.by_caller.get(&account.who).copied().unwrap_or_default()
    }

    /// Whether one more request may wait behind these.
    fn has_room_for(&self, obstacle: &Obstacle, ticket: &Ticket) -> bool {
        let has_memory = |load: Load| ticket.class.is_some() || load.memory < WAITING_MEMORY;
        match obstacle {
            Obstacle::Outage => true,
            Obstacle::RateLimit(account) => {
                has_memory(self.throttled) && self.of(account).requests < MAX_THROTTLED
            }
            Obstacle::Backlog => has_memory(self.unthrottled),
        }
    }
}

pub(super) struct Admission {
    pub(super) throughput: Throughput,
    admitted: HashMap<TicketId, Ticket>,
    backlog: Backlog,
    waiters: BTreeMap<TicketId, Waiter>,
    /// What a new request finds ahead of it. It may count requests that have left since the last
    /// call of [`Self::decide`].
    ahead: Ahead,
    /// Since when each has waited without being admitted.
    ages: LruCache<AgeKey, Instant>,
    /// The time until which the refused requests would come back at the intended rate.
    retries_until: Instant,
    rejections: u64,
    last_id: TicketId,
}

impl Admission {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            throughput: Throughput::new(),
            admitted: HashMap::new(),
            backlog: Backlog::default(),
            waiters: BTreeMap::new(),
            ahead: Ahead::default(),
            ages: LruCache::new(AGES),
            retries_until: now,
            rejections: 0,
            last_id: 0,
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    fn limit(&self) -> usize {
        self.throughput.within(TARGET_DELAY).clamp(MIN_BACKLOG, MAX_BACKLOG)
    }

    /// Returns why a request has to wait, if it does. Without `is_next_for_chain` it gets only the
    /// backlog's reserve.
    fn obstacle(
        &self,
        now: Instant,
        ticket: &Ticket,
        is_outage: bool,
        is_next_for_chain: bool,
    ) -> Option<Obstacle> {
        if is_outage {
            return Some(Obstacle::Outage);
        }
        if let Some(account) = &ticket.account
            && !account.allows(now.into_std(), ticket.class, self.ahead.of(account).requests == 0)
        {
            return Some(Obstacle::RateLimit(Arc::clone(account)));
        }
        let fits = (is_next_for_chain && self.backlog.has_room_for(ticket, self.limit()))
            || self.backlog.has_reserve_for(ticket);
        (!fits).then_some(Obstacle::Backlog)
    }

    /// Admits a request, or returns the receiver of a later decision. In both cases the caller must
    /// pass the ticket to [`Self::close`] in the end.
    pub(super) fn request(
        &mut self,
        now: Instant,
        demand: Demand,
        account: Option<Arc<IntakeAccount>>,
        is_outage: bool,
    ) -> (TicketId, Option<oneshot::Receiver<Decision>>) {
        self.last_id += 1;
        account.iter().for_each(|account| account.enter_queue());
        if self.waiters.is_empty() {
            self.ahead = Ahead::default();
        }
        let (ticket, is_next) =
            (Ticket::new(&demand, account), self.ahead.unthrottled.requests == 0);
        let Some(obstacle) = self.obstacle(now, &ticket, is_outage, is_next) else {
            self.admit(now, self.last_id, &demand, ticket);
            return (self.last_id, None);
        };
        self.ahead.add(&obstacle, &demand);
        let [own, sender] = age_keys(&demand).map(|key| *self.ages.get_or_insert(key, || now));
        let (since, deadline) = (own.min(sender), now + demand.timeout);
        let (reply, decision) = oneshot::channel();
        self.waiters.insert(self.last_id, Waiter { demand, ticket, since, deadline, reply });
        (self.last_id, Some(decision))
    }

    fn admit(&mut self, now: Instant, id: TicketId, demand: &Demand, ticket: Ticket) {
        if !self.ages.is_empty() {
            for key in age_keys(demand) {
                self.ages.pop(&key);
            }
        }
        if let Some(account) = &ticket.account {
            account.charge(now.into_std(), demand.entries, ticket.class);
        }
        self.backlog.apply(&ticket, usize::saturating_add);
        self.admitted.insert(id, ticket);
    }

    fn reject(&mut self, now: Instant, waiter: Waiter, obstacle: Obstacle) {
        if matches!(obstacle, Obstacle::Backlog) {
            let share = waiter.ticket.unsubmitted as f64 / self.limit() as f64;
            let until = self.retries_until.max(now) + TARGET_DELAY.mul_f64(share / RETRY_SURPLUS);
            self.retries_until = until.min(now + MAX_SPREAD);
        }
        let spread = match &obstacle {
            Obstacle::RateLimit(account) => {
                account.time_for(now.into_std(), self.ahead.of(account).events)
            }
            _ => self.retries_until.saturating_duration_since(now),
        };
        self.rejections += 1;
        let seconds = spread.clamp(MIN_SPREAD, MAX_SPREAD).as_secs();
        let retry_after = Duration::from_secs(1 + self.rejections % seconds);
        // An error means that the client has left.
        waiter.reply.send(Err(Rejection { obstacle, retry_after })).unwrap_or_default();
    }

    /// Returns the waiting requests in the order in which they are admitted. Each counts with its
    /// sender's backlog and older requests, so the senders take turns.
    fn order(&self) -> Vec<TicketId> {
        let mut waiters: Vec<_> = self.waiters.iter().collect();
        waiters.sort_by_key(|(_, waiter)| (!waiter.demand.is_resumed, waiter.since));
        let mut shares: HashMap<&str, usize> = HashMap::new();
        let mut order = Vec::with_capacity(waiters.len());
        for (id, Waiter { ticket, .. }) in waiters {
            let admitted = || self.backlog.by_sender.get(&ticket.sender).copied().unwrap_or(0);
            let share = shares.entry(&ticket.sender).or_insert_with(admitted);
            order.push((*share, *id));
            *share += ticket.unsubmitted;
        }
        order.sort_by_key(|(share, _)| *share);
        order.into_iter().map(|(_, id)| id).collect()
    }

    /// Admits the waiting requests that fit, and refuses those that may wait no longer.
    pub(super) fn decide(&mut self, now: Instant, is_outage: bool) {
        let order = if is_outage { self.waiters.keys().copied().collect() } else { self.order() };
        self.ahead = Ahead::default();
        for id in order {
            let Some(Waiter { demand, ticket, deadline, .. }) = self.waiters.get(&id) else {
                continue;
            };
            let obstacle = self.obstacle(now, ticket, is_outage, true);
            if let Some(obstacle) = &obstacle
                && now < *deadline
                && self.ahead.has_room_for(obstacle, ticket)
            {
                self.ahead.add(obstacle, demand);
                continue;
            }
            let Some(waiter) = self.waiters.remove(&id) else { continue };
            match obstacle {
                Some(obstacle) => self.reject(now, waiter, obstacle),
                None => {
                    self.admit(now, id, &waiter.demand, waiter.ticket);
                    // If the client has left, its ticket is about to be closed.
                    waiter.reply.send(Ok(())).unwrap_or_default();
                }
            }
        }
    }

    fn update(&mut self, id: TicketId, change: impl FnOnce(&mut Ticket)) {
        let Some(ticket) = self.admitted.get_mut(&id) else { return };
        self.backlog.apply(ticket, usize::saturating_sub);
        change(ticket);
        self.backlog.apply(ticket, usize::saturating_add);
        if ticket.is_closed && ticket.open == 0 {
            self.admitted.remove(&id);
        }
    }

    /// Notes that a window of an admitted request has entered the relay.
    pub(super) fn submitted(&mut self, id: TicketId, weight: usize) {
        self.update(id, |ticket| {
            ticket.unsubmitted = ticket.unsubmitted.saturating_sub(weight);
            ticket.open += weight;
        });
    }

    /// Notes that such a window has left the relay.
    pub(super) fn settled(&mut self, id: TicketId, weight: usize) {
        self.update(id, |ticket| ticket.open -= weight);
    }

    /// Notes that a request has ended, whether it was admitted or not.
    pub(super) fn close(&mut self, id: TicketId) {
        self.waiters.remove(&id);
        self.update(id, |ticket| (ticket.unsubmitted, ticket.is_closed) = (0, true));
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let Backlog { total, windows, by_class, by_sender } = &self.backlog;
        self.admitted.len() + self.waiters.len() + by_sender.len() == 0
            && total + windows + by_class.iter().sum::<usize>() == 0
    }
}
