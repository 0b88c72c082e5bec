//! A budget of bytes that callers may make a server hold, in all and for each address.
//!
//! The rule: slow callers do not use up the budget of others. When nothing is left, connections
//! whose readers lag are closed, and those whose request has taken more than a second to arrive. The
//! caller that holds most loses its connection first.

use crate::{
    exchange::{Exchange, SERVED},
    places::{Caller, PATIENCE},
};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

/// A number of bytes. A caller that holds a quarter of them gets no more.
#[derive(Debug)]
pub struct Budget {
    total: usize,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    bytes: usize,
    by_caller: BTreeMap<Caller, usize>,
    /// A slot for each charge. An eviction empties the slot, but only dropping its charge frees it.
    parts: Vec<Option<Part>>,
    free_slots: Vec<usize>,
}

#[derive(Debug)]
struct Part {
    caller: Caller,
    bytes: usize,
    since: Instant,
    /// The connection that the bytes are for, if there is one.
    exchange: Option<Arc<Exchange>>,
}

impl Part {
    /// Whether another caller may have these bytes.
    fn gives_way(&self) -> bool {
        let lags = |exchange: &Arc<Exchange>| {
            let arrives = !exchange.is_whole() && self.since.elapsed() >= PATIENCE;
            arrives || exchange.lags(PATIENCE)
        };
        self.bytes > 0 && self.exchange.as_ref().is_some_and(lags)
    }
}

/// The part of a budget that one request holds. Dropping it gives the part back.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<Budget>,
    slot: usize,
}

impl Held {
    /// Adds a part, and returns its slot.
    fn add(&mut self, part: Part) -> usize {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.parts.push(None);
            self.parts.len() - 1
        });
        self.parts[slot] = Some(part);
        slot
    }

    fn give_back(&mut self, slot: usize) -> Option<Part> {
        let part = self.parts[slot].take()?;
        self.bytes -= part.bytes;
        if let Some(own) = self.by_caller.get_mut(&part.caller) {
            *own -= part.bytes;
            if *own == 0 {
                self.by_caller.remove(&part.caller);
            }
        }
        Some(part)
    }

    /// Closes the connection of a slow caller. Its part is free at once. Its memory is free when its
    /// task is polled.
    fn evict(&mut self) -> bool {
        let parts = self.parts.iter().enumerate();
        let parts = parts.filter_map(|(slot, part)| Some((slot, part.as_ref()?)));
        let largest = parts
            .filter(|(_, part)| part.gives_way())
            .max_by_key(|(_, part)| {
                (self.by_caller.get(&part.caller).copied(), part.bytes, part.since)
            })
            .map(|(slot, _)| slot);
        let exchange = largest.and_then(|slot| self.give_back(slot)?.exchange);
        if let Some(exchange) = &exchange {
            exchange.evicted.notify_one();
        }
        exchange.is_some()
    }
}

impl Budget {
    /// A budget of this many bytes.
    #[must_use]
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { total, held: Mutex::default() })
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A charge of nothing yet.
    #[must_use]
    pub fn charge(self: &Arc<Self>, caller: Caller) -> Charge {
        let exchange = SERVED.try_with(Arc::clone).ok();
        let slot = self.held().add(Part { caller, bytes: 0, since: Instant::now(), exchange });
        Charge { budget: Arc::clone(self), slot }
    }

    /// Bytes held now.
    #[must_use]
    pub fn in_use(&self) -> usize {
        self.held().bytes
    }
}

impl Charge {
    /// Ties the charge to these bytes. Dropping their last use gives it back.
    #[must_use]
    pub fn hold(self, data: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(Charged { data, _charge: self })
    }

    /// Holds `bytes` more, if the budget allows that and something is left of the caller's share.
    /// The last of them may go beyond the share. Otherwise an answer that is larger than a share
    /// would never leave. Slow callers make room.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        let mut held = self.budget.held();
        let Some(caller) = held.parts[self.slot].as_ref().map(|part| part.caller) else {
            return false;
        };
        let own = held.by_caller.get(&caller).copied().unwrap_or_default();
        let total = self.budget.total;
        // Nobody loses a place for bytes that never fit.
        if own >= total / 4 || bytes > total {
            return false;
        }
        while held.bytes > total - bytes {
            if !held.evict() {
                return false;
            }
        }
        // This connection itself may have been closed.
        let Some(part) = held.parts[self.slot].as_mut() else { return false };
        part.bytes += bytes;
        held.bytes += bytes;
        *held.by_caller.entry(caller).or_default() += bytes;
        true
    }
}

/// Bytes with the charge that they are held under.
struct Charged<T> {
    data: T,
    _charge: Charge,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Charged<T> {
    fn as_ref(&self) -> &[u8] {
        self.data.as_ref()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut held = self.budget.held();
        // Nothing is left of a part whose connection was closed to make room.
        drop(held.give_back(self.slot));
        held.free_slots.push(self.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{net::IpAddr, time::Duration};

    #[test]
    fn a_caller_holds_its_share_and_gives_it_back() {
        let budget = Budget::new(400);
        let caller = |last| Caller::from(IpAddr::from([10, 0, 0, last]));
        let mut first = budget.charge(caller(1));
        assert!(first.grow(60) && first.grow(40) && !first.grow(1));
        assert!(!budget.charge(caller(1)).grow(1), "a second request shares the share");
        let others: Vec<Charge> = (2..5)
            .map(|last| {
                let mut charge = budget.charge(caller(last));
                assert!(charge.grow(100));
                charge
            })
            .collect();
        assert!(!budget.charge(caller(9)).grow(1), "the total is a bound");
        assert!(!budget.charge(caller(9)).grow(usize::MAX));
        let answer = first.hold(vec![1; 100]);
        drop(others);
        assert_eq!(budget.in_use(), 100);
        let part = answer.slice(..1);
        drop(answer);
        assert_eq!((part.len(), budget.in_use()), (1, 100));
        drop(part);
        let held = budget.held();
        let parts = held.parts.iter().flatten().count();
        assert_eq!((held.bytes, held.by_caller.len(), parts), (0, 0, 0));
        assert_eq!(held.free_slots.len(), held.parts.len());
    }

    #[test]
    fn the_slot_of_an_evicted_charge_is_reused_only_after_the_charge_is_dropped() {
        let budget = Budget::new(400);
        let caller = Caller::from(IpAddr::from([10, 0, 0, 1]));
        let mut evicted = budget.charge(caller);
        assert!(evicted.grow(10) && budget.held().give_back(evicted.slot).is_some());
        let mut other = budget.charge(caller);
        assert!(other.grow(20) && !evicted.grow(1));
        drop(evicted);
        let mut next = budget.charge(caller);
        assert!(next.grow(30));
        assert_eq!(budget.in_use(), 50);
        assert_eq!(budget.held().parts.len(), 2);
    }

    #[test]
    fn an_answer_that_is_larger_than_a_share_leaves_all_the_same() {
        let budget = Budget::new(400);
        let caller = Caller::from(IpAddr::from([10, 0, 0, 1]));
        let (mut small, mut large) = (budget.charge(caller), budget.charge(caller));
        assert!(small.grow(99) && large.grow(301));
        drop(small);
        assert!(!budget.charge(caller).grow(1), "the share is used up");
        drop(large);
        assert!(!budget.charge(caller).grow(401) && budget.charge(caller).grow(400));
    }

    #[tokio::test]
    async fn the_slow_reader_of_the_caller_that_holds_most_makes_room() {
        let budget = Budget::new(400);
        let caller = |last| Caller::from(IpAddr::from([10, 0, 0, last]));
        let readers: Vec<_> = [(1, 100), (2, 60), (2, 40), (3, 99), (4, 90)]
            .into_iter()
            .map(|(last, bytes)| {
                let exchange = Arc::new(Exchange::new());
                exchange.begin();
                exchange.arrived();
                let mut charge =
                    SERVED.sync_scope(Arc::clone(&exchange), || budget.charge(caller(last)));
                assert!(charge.grow(bytes));
                (exchange, charge)
            })
            .collect();
        let mut another = budget.charge(caller(5));
        assert!(!another.grow(50), "all of them read");
        readers[1..].iter().for_each(|(exchange, _)| exchange.stall());
        std::thread::sleep(PATIENCE + Duration::from_millis(10));
        assert!(another.grow(50));
        assert_eq!(budget.in_use(), 100 + 40 + 99 + 90 + 50);
        let closed = tokio::time::timeout(PATIENCE, readers[1].0.evicted.notified());
        assert!(closed.await.is_ok());
        drop(readers);
        assert_eq!(budget.in_use(), 50, "a part comes back once");
    }
}
