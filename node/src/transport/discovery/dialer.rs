//! Dials the addresses of the [`AddressBook`](super::address_book::AddressBook) while members are
//! missing, or reached only over a relay.

use super::address_book::Tried;
use crate::transport::{
    Shared,
    dial::{self, Ended},
};
use cretoai_types::Hash;
use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
};

/// Handshakes at a time.
const AT_ONCE: usize = 8;
/// How often a member that went is noticed, and the end of a pause.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

pub(in crate::transport) async fn run(shared: Arc<Shared>, endpoint: quinn::Endpoint) {
    let places = Arc::new(Semaphore::new(AT_ONCE));
    let mut tries = JoinSet::new();
    let mut changes = shared.book.changes();
    while !shared.is_closing() {
        let missing: Vec<Hash> = shared.peers.missing();
        let relayed: Vec<Hash> =
            shared.peers.relayed().iter().map(|peer| peer.fingerprint).collect();
        let place = Arc::clone(&places).try_acquire_owned().ok();
        let next = place.and_then(|place| {
            shared.book.next(&missing, &relayed, Instant::now()).map(|address| (place, address))
        });
        if let Some((place, address)) = next {
            tries.spawn(attempt(Arc::clone(&shared), endpoint.clone(), address, place));
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_AGAIN) => {}
            Ok(()) = changes.changed() => {}
            Some(_) = tries.join_next() => {}
            () = shared.closed() => break,
        }
    }
}

async fn attempt(
    shared: Arc<Shared>,
    endpoint: quinn::Endpoint,
    address: SocketAddr,
    place: OwnedSemaphorePermit,
) {
    let ended = match dial::directly(&shared, &endpoint, address).await {
        Ok(connection) => {
            drop(place);
            dial::serve(&shared, &endpoint, connection, None).await
        }
        Err(reason) => Ended::Failed(reason),
    };
    let how = match ended {
        Ended::Superfluous => Tried::Superfluous,
        Ended::Closed { .. } => Tried::Served,
        Ended::Failed(reason) => {
            tracing::debug!(%address, reason, "no member at a discovered address");
            Tried::InVain
        }
    };
    shared.book.ended(address, how, Instant::now());
}
