//! The slots for streams, which are bounded by caller and in all.
//!
//! The rule: no caller keeps others from following the chain. When all slots are taken, the oldest
//! stream of the caller that has most ends, and another caller gets its slot.

use cretoai_serve::Caller;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// The number of streams at a time, of all callers together, and of one caller.
const STREAMS: usize = 128;
const STREAMS_OF_ONE: usize = 64;

/// The streams of each caller, in the order in which they began.
#[derive(Debug, Default)]
pub(crate) struct Streams(Mutex<Slots>);

#[derive(Debug, Default)]
struct Slots {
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
    kept: oneshot::Receiver<()>,
}

impl Slots {
    /// Takes a slot away for a caller that has so many. All callers then get equally many.
    fn revoke_one(&mut self, own: usize) -> bool {
        let most = self.by_caller.values_mut().max_by_key(|streams| streams.len());
        let most = most.filter(|streams| streams.len() > own + 1);
        most.is_some_and(|streams| streams.pop_first().is_some())
    }
}

impl Streams {
    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A slot for one more stream of the caller, if there is one.
    pub(crate) fn acquire(self: &Arc<Self>, caller: Caller) -> Option<StreamSlot> {
        let mut slots = self.slots();
        let own = slots.by_caller.get(&caller).map_or(0, BTreeMap::len);
        let all: usize = slots.by_caller.values().map(BTreeMap::len).sum();
        if own >= STREAMS_OF_ONE || (all >= STREAMS && !slots.revoke_one(own)) {
            return None;
        }
        let number = slots.next;
        slots.next += 1;
        let (sender, kept) = oneshot::channel();
        slots.by_caller.entry(caller).or_default().insert(number, sender);
        drop(slots);
        Some(StreamSlot { streams: Arc::clone(self), caller, number, kept })
    }
}

impl StreamSlot {
    /// Whether another caller has the slot now.
    pub(crate) fn is_revoked(&mut self) -> bool {
        self.kept.try_recv() == Err(TryRecvError::Closed)
    }

    /// Waits until another caller has the slot.
    pub(crate) async fn revoked(&mut self) {
        // Nothing is ever sent, so this is the end of the sender.
        drop((&mut self.kept).await);
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut slots = self.streams.slots();
        if let Some(own) = slots.by_caller.get_mut(&self.caller) {
            own.remove(&self.number);
            if own.is_empty() {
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
        let one = take(1, STREAMS_OF_ONE + 1);
        assert_eq!(one.len(), STREAMS_OF_ONE, "one caller has its share");
        let other = take(2, STREAMS_OF_ONE);
        assert_eq!(other.len(), STREAMS - STREAMS_OF_ONE);
        let third = take(3, STREAMS_OF_ONE);
        let mut all = [one, other, third];
        let kept = all.each_mut().map(|slots| {
            slots.iter_mut().map(StreamSlot::is_revoked).filter(|is_revoked| !is_revoked).count()
        });
        assert_eq!(kept, [43, 43, 42], "all places are taken, and each caller has as many");
        drop(all);
        assert!(streams.slots().by_caller.is_empty(), "nothing is kept of who is gone");
    }
}
