//! Limits the number of open streaming responses, for each caller and in total.
//!
//! A *caller* is a client's IP address, and each open stream holds one *slot*. Invariant: no caller
//! keeps others from following the ledger. When all slots are in use, the oldest stream of the
//! caller that has most ends, and another caller gets its slot.

use cretoai_serve::Caller;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// The most streams that are open at a time, of all callers together.
const MAX_STREAMS: usize = 128;
/// The most streams that one caller has open at a time.
const MAX_STREAMS_PER_CALLER: usize = 64;

/// The streams of each caller, in the order in which they began.
#[derive(Debug, Default)]
pub(crate) struct Streams(Mutex<Slots>);

#[derive(Debug, Default)]
struct Slots {
    /// The number that the next stream gets.
    next: u64,
    /// Dropping the sender of a stream takes its slot away.
    by_caller: HashMap<Caller, BTreeMap<u64, oneshot::Sender<()>>>,
}

/// A slot among the streams, given back when it is dropped.
#[derive(Debug)]
pub(crate) struct StreamSlot {
    streams: Arc<Streams>,
    pub(crate) caller: Caller,
    number: u64,
    /// Closes when the slot is revoked.
    revocation: oneshot::Receiver<()>,
}

impl Slots {
    /// Revokes the oldest slot of the caller that has most, for a new stream of a caller that
    /// holds `held` slots. Revokes nothing and returns false unless the largest share is at least
    /// `held + 2`, so that the shares converge and do not swap.
    fn revoke_one(&mut self, held: usize) -> bool {
        let largest = self.by_caller.values_mut().max_by_key(|streams| streams.len());
        let largest = largest.filter(|streams| streams.len() > held + 1);
        largest.is_some_and(|streams| streams.pop_first().is_some())
    }
}

impl Streams {
    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a slot for one more stream of the caller, or `None` if it has its share already.
    pub(crate) fn acquire(self: &Arc<Self>, caller: Caller) -> Option<StreamSlot> {
        let mut slots = self.slots();
        let held = slots.by_caller.get(&caller).map_or(0, BTreeMap::len);
        let total: usize = slots.by_caller.values().map(BTreeMap::len).sum();
        if held >= MAX_STREAMS_PER_CALLER {
            return None;
        }

        // When all slots are in use, the caller gets one only if another caller loses one.
        if total >= MAX_STREAMS && !slots.revoke_one(held) {
            return None;
        }

        let number = slots.next;
        slots.next += 1;
        let (sender, revocation) = oneshot::channel();
        slots.by_caller.entry(caller).or_default().insert(number, sender);
        drop(slots);
        Some(StreamSlot { streams: Arc::clone(self), caller, number, revocation })
    }
}

impl StreamSlot {
    /// Returns true if the slot has gone to another caller, so that the stream must end.
    pub(crate) fn is_revoked(&mut self) -> bool {
        self.revocation.try_recv() == Err(TryRecvError::Closed)
    }

    /// Waits until another caller has the slot.
    pub(crate) async fn revoked(&mut self) {
        // Nothing is ever sent, so this resolves when the sender is dropped.
        drop((&mut self.revocation).await);
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut slots = self.streams.slots();
        if let Some(caller_streams) = slots.by_caller.get_mut(&self.caller) {
            caller_streams.remove(&self.number);
            if caller_streams.is_empty() {
                slots.by_caller.remove(&self.caller);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    fn caller(number: u8) -> Caller {
        Caller::from(IpAddr::V4(Ipv4Addr::new(10, 0, 0, number)))
    }

    #[test]
    fn streams_are_bounded_by_caller_and_in_all_and_their_places_come_back() {
        let streams = Arc::<Streams>::default();
        let take = |number: u8, count: usize| -> Vec<StreamSlot> {
            (0..count).filter_map(|_| streams.acquire(caller(number))).collect()
        };
        let one = take(1, MAX_STREAMS_PER_CALLER + 1);
        assert_eq!(one.len(), MAX_STREAMS_PER_CALLER, "one caller has its share");
        let other = take(2, MAX_STREAMS_PER_CALLER);
        assert_eq!(other.len(), MAX_STREAMS - MAX_STREAMS_PER_CALLER);
        let third = take(3, MAX_STREAMS_PER_CALLER);
        let mut all = [one, other, third];
        let kept = all.each_mut().map(|slots| {
            slots.iter_mut().map(StreamSlot::is_revoked).filter(|is_revoked| !is_revoked).count()
        });
        assert_eq!(kept, [43, 43, 42], "all places are taken, and each caller has as many");
        drop(all);
        assert!(streams.slots().by_caller.is_empty(), "nothing is kept of who is gone");
    }
}
