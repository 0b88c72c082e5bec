//! Permits to read the ledger.
//!
//! The rule: addresses get permits in turn. However many reads one address asks for, a read of
//! another address waits for only one of them.

use crate::{runtime::fair_queue::Fair, sync::lock};
use cretoai_serve::Caller;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// The number of free permits, and the reads that wait for one.
pub(super) struct Permits(Mutex<State>);

struct State {
    free: usize,
    waiting: Fair<Option<Caller>, oneshot::Sender<Permit>>,
}

/// Permission for one read. Dropping it lets the next read begin.
pub(super) struct Permit(Arc<Permits>);

impl Permits {
    /// Allows `free` reads at a time.
    pub(super) fn new(free: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { free, waiting: Fair::default() })))
    }

    /// Waits until `caller` gets a permit.
    pub(super) async fn take(self: &Arc<Self>, caller: Option<Caller>) -> Option<Permit> {
        let permit = {
            let mut state = lock(&self.0);
            if state.free > 0 {
                state.free -= 1;
                return Some(Permit(Arc::clone(self)));
            }
            let (sender, permit) = oneshot::channel();
            state.waiting.push(caller, sender);
            permit
        };
        permit.await.ok()
    }

    /// Chooses the next read that still waits. If there is none, the permit becomes free.
    fn next(&self) -> Option<oneshot::Sender<Permit>> {
        let mut state = lock(&self.0);
        let next = state.waiting.pop_wanted(|waiting| !waiting.is_closed());
        if next.is_none() {
            state.free += 1;
        }
        next.map(|(_, next)| next)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(next) = self.0.next() {
            // If the client gave that read up just now, the dropped permit passes itself on again.
            drop(next.send(Self(Arc::clone(&self.0))));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::{net::IpAddr, time::Duration};

    /// Reads as this caller, and adds the caller to `order`.
    async fn read(permits: Arc<Permits>, order: Arc<Mutex<Vec<u8>>>, caller: u8) {
        let address = Caller::from(IpAddr::from([127, 0, 0, caller]));
        let permit = permits.take(Some(address)).await;
        lock(&order).push(caller);
        drop(permit);
    }

    #[tokio::test]
    async fn reads_that_were_given_up_cost_their_caller_no_turn() {
        let (permits, order) = (Permits::new(1), Arc::default());
        let busy = permits.take(None).await;
        let ask = |caller| read(Arc::clone(&permits), Arc::clone(&order), caller);
        for _ in 0..9 {
            assert!(tokio::time::timeout(Duration::ZERO, ask(1)).await.is_err());
        }
        let waiting = [1, 2, 2].map(|caller| tokio::spawn(ask(caller)));
        // The test has one thread, so all three reads are waiting after this.
        tokio::task::yield_now().await;
        drop(busy);
        for one in waiting {
            one.await.unwrap();
        }
        assert_eq!(*lock(&order), [1, 2, 2]);
    }
}
