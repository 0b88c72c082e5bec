//! The payloads that this node accepted and that are not final yet, and the clients that wait for
//! them.
//!
//! The rule: however much one address submits, there is room for another one, even while nothing is
//! decided.

use super::handle::{Place, SubmitError, SubmitTicket};
use cretoai_serve::Caller;
use cretoai_types::{Hash, Payload};
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// The most bytes of all payloads. The engine may hold as many unsealed, so it never refuses an
/// accepted payload.
const MOST_BYTES: usize = 16 << 20;
/// The most payloads.
const MOST: usize = 65_536;
/// The most clients that may wait for one payload.
const MOST_CLIENTS: usize = 64;
/// An address may hold so many times as much as it leaves free. A single one gets three quarters.
const SHARE: usize = 3;
/// The node is overloaded while payloads take this long and so many wait. A longer queue would
/// add only latency, and end in timeouts that leave clients without an outcome.
const OVERLOAD_LATENCY: Duration = Duration::from_secs(1);
/// Below one address's share of the connections, so that single requests can reach it.
const OVERLOAD_BACKLOG: usize = 512;

/// The payloads by their ids.
#[derive(Default)]
pub(super) struct Pending {
    pub(super) payloads: HashMap<Hash, Waiting>,
    pub(super) bytes: usize,
    by_caller: HashMap<Option<Caller>, Held>,
    /// The time of the newest outcome, or else of the first payload, while any waits.
    waits_since: Option<Instant>,
    /// How long the payload with the newest outcome waited, while any waits.
    latency: Duration,
}

/// The payloads of one address.
#[derive(Clone, Copy, Default)]
struct Held {
    payloads: usize,
    bytes: usize,
}

/// A payload, and the clients that wait for it.
pub(super) struct Waiting {
    pub(super) since: Instant,
    pub(super) clients: Vec<oneshot::Sender<Place>>,
    caller: Option<Caller>,
    bytes: usize,
}

/// Whether a caller that holds `own` of `all` may have `more`.
fn fits(own: usize, all: usize, more: usize, most: usize) -> bool {
    most.checked_sub(all + more).is_some_and(|free| own + more <= SHARE * free)
}

impl Pending {
    /// Takes in the payloads of one request, and adds those that are not here yet to `new`. They need
    /// room in this node's lane, too.
    ///
    /// An overload refuses all of them or none. At a limit of the memory, no payload is accepted
    /// after a refused one, so that a retry keeps their order.
    pub(super) fn take_in_all(
        &mut self,
        payloads: Vec<(Hash, Payload)>,
        caller: Option<Caller>,
        lane_has_room: bool,
        new: &mut Vec<Payload>,
    ) -> Vec<Result<SubmitTicket, SubmitError>> {
        let mut admits = lane_has_room && !self.sheds(caller);
        let take_in = |(id, payload)| {
            self.take_in(id, payload, caller, admits, new).inspect_err(|_| admits = false)
        };
        payloads.into_iter().map(take_in).collect()
    }

    /// Takes in a client that waits for a payload. The payload is added to `new`, unless it is here
    /// already. Without `admits`, a new one is refused.
    pub(super) fn take_in(
        &mut self,
        id: Hash,
        payload: Payload,
        caller: Option<Caller>,
        admits: bool,
        new: &mut Vec<Payload>,
    ) -> Result<SubmitTicket, SubmitError> {
        let full = SubmitError::Full { retry_after_ms: 1_000 };
        let (client, outcome) = oneshot::channel();
        if let Some(waiting) = self.payloads.get_mut(&id) {
            waiting.clients.retain(|client| !client.is_closed());
            if waiting.clients.len() >= MOST_CLIENTS {
                return Err(full);
            }
            waiting.clients.push(client);
            return Ok(SubmitTicket { id, outcome });
        }
        let bytes = payload.encoded_len();
        if !admits || !self.has_room(caller, bytes) {
            return Err(full);
        }
        self.add(id, caller, bytes, client);
        new.push(payload);
        Ok(SubmitTicket { id, outcome })
    }

    /// Whether the node is overloaded, and this caller has at least an average share in that.
    pub(super) fn sheds(&self, caller: Option<Caller>) -> bool {
        let is_heavy = |own: &Held| own.payloads * self.by_caller.len() >= self.payloads.len();
        self.latency > OVERLOAD_LATENCY
            && self.payloads.len() >= OVERLOAD_BACKLOG
            && self.by_caller.get(&caller).is_some_and(is_heavy)
    }

    /// Whether there is room for one more payload of this caller.
    fn has_room(&self, caller: Option<Caller>, bytes: usize) -> bool {
        let own = self.by_caller.get(&caller).copied().unwrap_or_default();
        fits(own.bytes, self.bytes, bytes, MOST_BYTES)
            && fits(own.payloads, self.payloads.len(), 1, MOST)
    }

    /// Adds a payload that is not here yet.
    fn add(
        &mut self,
        id: Hash,
        caller: Option<Caller>,
        bytes: usize,
        client: oneshot::Sender<Place>,
    ) {
        self.bytes += bytes;
        let own = self.by_caller.entry(caller).or_default();
        own.payloads += 1;
        own.bytes += bytes;
        let now = Instant::now();
        self.waits_since.get_or_insert(now);
        self.payloads.insert(id, Waiting { since: now, clients: vec![client], caller, bytes });
    }

    /// How long payloads have waited since one of them got its outcome, in milliseconds; 0 if none
    /// waits.
    pub(super) fn waiting_ms(&self) -> u64 {
        let since = self.waits_since;
        since.map_or(0, |since| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn remove(&mut self, id: &Hash) -> Option<Waiting> {
        let waiting = self.payloads.remove(id)?;
        self.waits_since = (!self.payloads.is_empty()).then(Instant::now);
        self.latency = self.waits_since.map_or(Duration::ZERO, |now| now - waiting.since);
        self.bytes -= waiting.bytes;
        if let Some(own) = self.by_caller.get_mut(&waiting.caller) {
            own.payloads -= 1;
            own.bytes -= waiting.bytes;
            if own.payloads == 0 {
                self.by_caller.remove(&waiting.caller);
            }
        }
        Some(waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    #[test]
    fn slow_backlog_refuses_its_heavy_callers_until_it_is_fast_or_short() {
        let mut pending = Pending::default();
        let [heavy, light] = [1, 2].map(|last| Some(Caller::from(IpAddr::from([10, 0, 0, last]))));
        let id = |number: usize| Hash::of_bytes(&number.to_be_bytes());
        for number in 0..OVERLOAD_BACKLOG + 2 {
            pending.add(
                id(number),
                if number == 9 { light } else { heavy },
                1,
                oneshot::channel().0,
            );
        }
        let mut finalize = |number: usize, latency: Duration| {
            pending.payloads.entry(id(number)).and_modify(|it| it.since = Instant::now() - latency);
            pending.remove(&id(number));
            [heavy, light].map(|caller| !pending.sheds(caller))
        };
        assert_eq!(finalize(0, 2 * OVERLOAD_LATENCY), [false, true]);
        assert_eq!(finalize(1, Duration::ZERO), [true, true]);
        assert_eq!(finalize(2, 2 * OVERLOAD_LATENCY), [true, true]);
    }

    /// Submits new payloads of these sizes, and returns which of them were accepted.
    fn submit(pending: &mut Pending, sizes: &[usize]) -> Vec<bool> {
        let payload = |size: &usize| {
            let data = vec![0; *size];
            (Hash(rand::random()), Payload { key: [0; 16], valid_until_ms: 0, topic: None, data })
        };
        let payloads = sizes.iter().map(payload).collect();
        let tickets = pending.take_in_all(payloads, None, true, &mut Vec::new());
        tickets.iter().map(Result::is_ok).collect()
    }

    #[test]
    fn overload_never_splits_a_batch() {
        let mut pending = Pending { latency: 2 * OVERLOAD_LATENCY, ..Pending::default() };
        submit(&mut pending, &[1; OVERLOAD_BACKLOG - 1]);
        assert_eq!(submit(&mut pending, &[1; 3]), [true; 3]);
        assert_eq!(submit(&mut pending, &[1; 3]), [false; 3]);
    }

    #[test]
    fn small_payload_does_not_overtake_a_refused_one() {
        assert_eq!(submit(&mut Pending::default(), &[1, MOST_BYTES, 1]), [true, false, false]);
    }

    #[test]
    fn payloads_wait_for_as_long_as_none_gets_its_outcome() {
        let mut pending = Pending::default();
        assert_eq!(pending.waiting_ms(), 0);
        for number in 0..3 {
            let (client, _) = oneshot::channel();
            pending.add(Hash([number; 32]), None, 1, client);
            pending.waits_since = Instant::now().checked_sub(Duration::from_secs(60));
        }
        assert!(pending.waiting_ms() >= 60_000);
        assert!(pending.remove(&Hash([0; 32])).is_some());
        assert!(pending.waiting_ms() < 60_000);
        for number in [1, 2] {
            assert!(pending.remove(&Hash([number; 32])).is_some());
        }
        assert_eq!(pending.waiting_ms(), 0);
    }

    #[test]
    fn an_address_that_submits_without_end_leaves_room_for_others() {
        for (bytes, most) in [(1, MOST), (128 << 10, MOST_BYTES / (128 << 10))] {
            let mut pending = Pending::default();
            let mut fill = |last: u8| {
                let caller = Some(Caller::from(IpAddr::from([10, 0, 0, last])));
                let before = pending.payloads.len();
                while pending.has_room(caller, bytes) {
                    let (client, _) = oneshot::channel();
                    let id = Hash::of_bytes(&pending.payloads.len().to_be_bytes());
                    pending.add(id, caller, bytes, client);
                }
                pending.payloads.len() - before
            };
            assert_eq!([1, 2, 3].map(&mut fill), [most * 3 / 4, most * 3 / 16, most * 3 / 64]);
            let ids: Vec<Hash> = pending.payloads.keys().copied().collect();
            assert!(ids.iter().all(|id| pending.remove(id).is_some()));
            assert_eq!((pending.bytes, pending.by_caller.len()), (0, 0));
        }
    }
}
