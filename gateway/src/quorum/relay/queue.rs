//! The requests that wait for a batch: one queue for each client, served in turn.
//!
//! A node orders payloads as they come, so a backlog there delays every client. The relay
//! therefore keeps only a window of payloads at the nodes, and the rest waits here, where a client
//! that floods delays only itself.

use cretoai_types::Payload;
use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};
use tokio::time::Instant;

/// The address under which the nodes count a client. The gateway's own writes have none.
pub(super) type Client = Option<IpAddr>;
/// The number of a request. It grows with each one.
pub(super) type RequestId = u64;

/// What a payload weighs beyond its bytes, so that one limit bounds both their size and count.
pub(super) const PAYLOAD_WEIGHT: usize = 1 << 10;
/// Requests join a batch up to this weight. A larger request is a batch of its own.
pub(super) const BATCH_WEIGHT: usize = 1 << 20;
/// The weight that may be sent and not final: 5,461 payloads of 512 bytes. That carries 15,000 a
/// second across a WAN with a finality of 350 ms. A larger window delays the light clients.
pub(super) const WINDOW: usize = 8 << 20;
/// A client with no more than this weight, queued and in flight, passes a full window.
pub(super) const SMALL_WEIGHT: usize = 64 << 10;
/// How far such clients may exceed the window. The last large batch may have taken 3.3 MiB of it.
pub(super) const RESERVE: usize = 4 << 20;
/// The queued weight that the active clients share equally. A single one gets half.
pub(super) const CAPACITY: usize = 32 << 20;
/// A client whose full batch has waited this long may add no more. On a slow chain its share of
/// the capacity would end in timeouts.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// While a client has payloads at the nodes, its next batch gathers for this long per active
/// client, within the two bounds. A request costs as much as dozens of payloads in it.
const LINGER_PER_CLIENT: Duration = Duration::from_millis(1);
const MIN_LINGER: Duration = Duration::from_millis(4);
const MAX_LINGER: Duration = Duration::from_millis(100);

pub(super) const fn weight(payload: &Payload) -> usize {
    PAYLOAD_WEIGHT + payload.data.len()
}

struct ClientQueue {
    /// The weight and the arrival of each waiting request.
    requests: BTreeMap<RequestId, (usize, Instant)>,
    queued: usize,
    in_flight: usize,
    last_batch: Instant,
}

impl ClientQueue {
    const fn new(now: Instant) -> Self {
        Self { requests: BTreeMap::new(), queued: 0, in_flight: 0, last_batch: now }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    /// The clients that have requests, queued or in flight.
    clients: BTreeMap<Client, ClientQueue>,
    /// The clients that have queued requests, in the order of their turns.
    turns: VecDeque<Client>,
    in_flight: usize,
}

impl Queue {
    pub(super) fn admits(&self, now: Instant, client: Client) -> bool {
        self.clients.get(&client).is_none_or(|own| {
            let is_late = own.requests.values().next().is_some_and(|(_, at)| now - *at > MAX_DELAY);
            let share = CAPACITY / self.clients.len().max(2);
            own.queued < if is_late { share.min(BATCH_WEIGHT) } else { share }
        })
    }

    /// Adds a request. Returns whether that starts or fills the client's next batch.
    pub(super) fn push(
        &mut self,
        now: Instant,
        client: Client,
        id: RequestId,
        weight: usize,
    ) -> bool {
        let own = self.clients.entry(client).or_insert_with(|| ClientQueue::new(now));
        let before = own.queued;
        if before == 0 {
            self.turns.push_back(client);
        }
        own.requests.insert(id, (weight, now));
        own.queued += weight;
        before == 0 || (before < BATCH_WEIGHT && own.queued >= BATCH_WEIGHT)
    }

    /// Counts a request as in flight that has waited elsewhere.
    pub(super) fn bypass(&mut self, now: Instant, client: Client, weight: usize) {
        self.clients.entry(client).or_insert_with(|| ClientQueue::new(now)).in_flight += weight;
        self.in_flight += weight;
    }

    pub(super) const fn has_in_flight(&self) -> bool {
        self.in_flight > 0
    }

    /// Whether small requests may be sent.
    pub(super) const fn has_reserve(&self) -> bool {
        self.in_flight < WINDOW + RESERVE
    }

    /// Removes a request that has ended, whether it was sent or not.
    pub(super) fn remove(&mut self, client: Client, id: RequestId, weight: usize) {
        let Some(own) = self.clients.get_mut(&client) else { return };
        if own.requests.remove(&id).is_some() {
            own.queued -= weight;
            if own.queued == 0 {
                self.turns.retain(|other| *other != client);
            }
        } else {
            own.in_flight -= weight;
            self.in_flight -= weight;
        }
        if own.queued + own.in_flight == 0 {
            self.clients.remove(&client);
        }
    }

    /// The time from which a client's next batch may leave, or `None` while the window is full.
    fn ready_at(&self, client: Client) -> Option<Instant> {
        let (own, clients) = (self.clients.get(&client)?, self.clients.len());
        // The limit is fixed, because a share for each client would not bound a large fleet.
        let is_light = own.queued + own.in_flight <= SMALL_WEIGHT;
        if self.in_flight >= WINDOW && !(is_light && self.has_reserve()) {
            return None;
        }
        if own.in_flight == 0 || own.queued >= BATCH_WEIGHT {
            return Some(own.last_batch);
        }
        Some(own.last_batch + (LINGER_PER_CLIENT * clients as u32).clamp(MIN_LINGER, MAX_LINGER))
    }

    /// The next time at which a batch has gathered for long enough.
    pub(super) fn next_ready(&self, now: Instant) -> Option<Instant> {
        self.turns.iter().filter_map(|client| self.ready_at(*client)).filter(|at| *at > now).min()
    }

    /// Takes a batch of the first client in turn that is ready and for which `route` finds a node.
    pub(super) fn pop<T>(
        &mut self,
        now: Instant,
        route: impl Fn(Client) -> Option<T>,
    ) -> Option<(Client, T, Vec<RequestId>)> {
        let (turn, node) = self.turns.iter().enumerate().find_map(|(turn, client)| {
            self.ready_at(*client).filter(|at| *at <= now)?;
            Some((turn, route(*client)?))
        })?;
        let client = self.turns.remove(turn)?;
        let own = self.clients.get_mut(&client)?;
        let (mut batch, mut total) = (Vec::new(), 0);
        while let Some(oldest) = own.requests.first_entry()
            && (batch.is_empty() || total + oldest.get().0 <= BATCH_WEIGHT)
        {
            let (id, (weight, _)) = oldest.remove_entry();
            batch.push(id);
            total += weight;
        }
        own.queued -= total;
        own.in_flight += total;
        own.last_batch = now;
        self.in_flight += total;
        if own.queued > 0 {
            self.turns.push_back(client);
        }
        Some((client, node, batch))
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.turns.is_empty() && self.in_flight == 0
    }
}
