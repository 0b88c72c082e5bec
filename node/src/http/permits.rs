//! Permits to read the ledger.
//!
//! The rule: addresses get permits in turn. However many reads one address asks for, a read of
//! another address waits for only one of them.

use crate::{runtime::fair_queue::Fair, sync::lock};
use axum::{extract::Request, response::Response};
use cretoai_http_api::Layered;
use cretoai_serve::Caller;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

tokio::task_local! {
    /// The caller whose request this task answers.
    static CALLER: Caller;
}

/// Answers a request, and notes which caller its reads and payloads are for. All streams together
/// count as one caller.
pub(super) async fn remember(api: Layered, request: Request) -> Response {
    let caller = request.extensions().get::<Caller>().copied();
    let answer = api.answer(request);
    match caller {
        Some(caller) => CALLER.scope(caller, answer).await,
        None => answer.await,
    }
}

/// The caller whose request this task answers, if it is one.
pub(super) fn caller() -> Option<Caller> {
    CALLER.try_with(|caller| *caller).ok()
}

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

    /// Waits until this request's caller gets a permit.
    pub(super) async fn take(self: &Arc<Self>) -> Option<Permit> {
        let permit = {
            let mut state = lock(&self.0);
            if state.free > 0 {
                state.free -= 1;
                return Some(Permit(Arc::clone(self)));
            }
            let (sender, permit) = oneshot::channel();
            state.waiting.push(caller(), sender);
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
        let permit = CALLER.scope(address, permits.take()).await;
        lock(&order).push(caller);
        drop(permit);
    }

    #[tokio::test]
    async fn reads_that_were_given_up_cost_their_caller_no_turn() {
        let (permits, order) = (Permits::new(1), Arc::default());
        let busy = permits.take().await;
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
