//! Shares the port's concurrent requests between the clients.
//!
//! The port has a limit for each address, and would refuse all clients behind a load balancer
//! alike. So the heaviest clients are refused here, a little below that limit. A request counts
//! for as long as it does at the port, and not only while it is in the relay: one record can finish
//! 2,000 requests, whose responses then still wait for a CPU.

use super::queue::Client;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Beyond this many open requests, only clients with few of them may write.
pub(crate) const MAX_REQUESTS: usize = 3_600;

#[derive(Default)]
struct Counts {
    total: usize,
    by_client: BTreeMap<Client, usize>,
}

/// The open requests of all clients.
#[derive(Clone, Default)]
pub(crate) struct Concurrency(Arc<Mutex<Counts>>);

/// Counts a request until it is dropped.
pub(crate) struct OpenRequest(Concurrency, Client);

impl Concurrency {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn open(&self, client: Client) -> OpenRequest {
        let mut counts = self.counts();
        counts.total += 1;
        *counts.by_client.entry(client).or_default() += 1;
        OpenRequest(self.clone(), client)
    }

    /// Whether an open request may write. A client with less than half of an equal share always may.
    pub(crate) fn admits(&self, client: Client) -> bool {
        let Counts { total, by_client } = &*self.counts();
        let has_few = |own: &usize| (own - 1) * by_client.len() * 2 < MAX_REQUESTS;
        *total <= MAX_REQUESTS || by_client.get(&client).is_none_or(has_few)
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let Self(concurrency, client) = self;
        let mut counts = concurrency.counts();
        counts.total -= 1;
        match counts.by_client.get_mut(client) {
            Some(own) if *own > 1 => *own -= 1,
            _ => {
                counts.by_client.remove(client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_single_requests_leaves_room_for_another_client() {
        let concurrency = Concurrency::default();
        let write = |client: u8| {
            let client = Some([10, 0, 0, client].into());
            let request = concurrency.open(client);
            concurrency.admits(client).then_some(request)
        };
        let flood: Vec<_> = (0..2 * MAX_REQUESTS).filter_map(|_| write(0)).collect();
        let light: Vec<_> = (0..10).filter_map(|_| write(1)).collect();
        assert_eq!([flood.len(), light.len()], [MAX_REQUESTS, 10]);
        drop((flood, light));
        assert!(write(0).is_some());
        assert!(concurrency.counts().by_client.is_empty());
    }
}
