//! Accepts connections of members and guests.

use super::{
    Class, EPOCHS_ALPN, HISTORY_ALPN, Shared,
    dial::{self, who},
    epoch_sync, history, lock,
    nat::turn::is_behind_relay,
    peers::{Peer, RemoteNode, Violation},
    quic::{CLOSE_SUPERFLUOUS, CLOSE_VIOLATION, has_alpn, refusal_of},
    read,
};
use crate::metrics::Port;
use quinn::{Connection, Incoming};
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::task::JoinSet;

/// Handshakes in progress. Each costs a signature and two verifications before the caller is known.
const MAX_HANDSHAKES: usize = 64;
/// With so many pending handshakes, a caller must first show that packets reach its claimed address
/// (RFC 9000, 8.1.2).
const VALIDATE_FROM: usize = 16;
/// With so many of its own, too. Otherwise packets with a member's address as their forged sender
/// could take all places of that address.
const VALIDATE_FROM_OF_ADDRESS: usize = 4;
/// Further places, only for addresses where members are expected: strangers must not keep out a
/// member that comes back. Nor must a relay, which could make up callers.
const RESERVED: usize = 2 * MAX_OF_ADDRESS;
/// Handshakes in progress of one address, so that one stranger cannot take all places.
const MAX_OF_ADDRESS: usize = 16;
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(3);
/// How long a refused caller keeps its place where no member is expected. All strangers together
/// thereby cost the node at most as many handshakes a second as there are places.
const REFUSED_FOR: Duration = Duration::from_secs(1);

/// Places for handshakes, and the addresses that have them.
struct Places {
    all: usize,
    by_address: Mutex<HashMap<IpAddr, usize>>,
}

impl Places {
    fn new() -> Arc<Self> {
        Arc::new(Self { all: MAX_HANDSHAKES, by_address: Mutex::default() })
    }

    fn taken(&self) -> usize {
        lock(&self.by_address).values().sum()
    }

    /// Whether a caller has to show that packets reach this address.
    fn needs_proof(&self, address: IpAddr) -> bool {
        let own = lock(&self.by_address).get(&network_of(address)).copied().unwrap_or_default();
        own >= VALIDATE_FROM_OF_ADDRESS || self.taken() >= VALIDATE_FROM
    }

    /// A place, if there is one for this address. `expected` means that a member may be there. The
    /// first place of such an address is never taken by others: a member may sign for several
    /// machines, and these could otherwise keep the other members out.
    fn take(self: &Arc<Self>, address: IpAddr, expected: bool) -> Option<Place> {
        let address = network_of(address);
        let mut places = lock(&self.by_address);
        let all = if expected { self.all + RESERVED } else { self.all };
        let is_first = expected && !places.contains_key(&address);
        if !is_first && places.values().sum::<usize>() >= all {
            return None;
        }
        let own = places.entry(address).or_default();
        if *own >= MAX_OF_ADDRESS {
            return None;
        }
        *own += 1;
        Some(Place { places: Arc::clone(self), address })
    }
}

/// The network that counts as one caller: an IPv4 address, or 64 bits of an IPv6 address. So does
/// everybody behind a relay, because the relay itself says who is there.
pub(super) fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        relayed if is_behind_relay(relayed) => Ipv4Addr::BROADCAST.into(),
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

/// A place, given back when dropped.
struct Place {
    places: Arc<Places>,
    address: IpAddr,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut places = lock(&self.places.by_address);
        if let Some(own) = places.get_mut(&self.address) {
            *own -= 1;
            if *own == 0 {
                places.remove(&self.address);
            }
        }
    }
}

pub(super) async fn run(shared: Arc<Shared>, endpoint: quinn::Endpoint) {
    let places = Places::new();
    let mut connections = JoinSet::new();
    loop {
        let incoming = tokio::select! {
            incoming = endpoint.accept() => incoming,
            Some(_) = connections.join_next() => continue,
            () = shared.closed() => break,
        };
        let Some(incoming) = incoming else { break };
        let address = incoming.remote_address().ip();
        if places.needs_proof(address)
            && !incoming.remote_address_validated()
            && incoming.may_retry()
        {
            if let Err(error) = incoming.retry() {
                error.into_incoming().ignore();
            }
            continue;
        }
        match places.take(address, shared.expects(address)) {
            Some(place) => {
                connections.spawn(serve(shared.clone(), endpoint.clone(), incoming, place));
            }
            None => {
                shared.metrics.refused(Port::Quic, "busy");
                incoming.refuse();
            }
        }
    }
    // Dropping the set ends the readers; the endpoint closes the connections.
}

async fn serve(shared: Arc<Shared>, endpoint: quinn::Endpoint, incoming: Incoming, place: Place) {
    let address = incoming.remote_address();
    let handshake = async { incoming.accept()?.await };
    let refused = match tokio::time::timeout(HANDSHAKE_LIMIT, handshake).await {
        Ok(Ok(connection)) => {
            drop(place);
            return receive(&shared, &endpoint, connection).await;
        }
        Ok(Err(error)) => refusal_of(&error),
        Err(_) => "timeout",
    };
    shared.metrics.refused(Port::Quic, refused);
    tracing::debug!(%address, reason = refused, "refused a connection");
    if !shared.expects(address.ip()) {
        tokio::time::sleep(REFUSED_FOR).await;
    }
    drop(place);
}

async fn receive(shared: &Arc<Shared>, endpoint: &quinn::Endpoint, connection: Connection) {
    let peer = match who(shared, &connection) {
        RemoteNode::Peer(peer) if peer.is_shut_out() => {
            connection.close(CLOSE_VIOLATION, b"signatures that do not verify");
            return shared.metrics.refused(Port::Quic, "shut_out");
        }
        RemoteNode::Peer(peer) => peer,
        RemoteNode::Myself => return connection.close(CLOSE_SUPERFLUOUS, b"this is myself"),
        RemoteNode::Stranger => {
            // The verifier admits no other key. The members changed between two checks, or there is
            // one guest too many.
            connection.close(CLOSE_VIOLATION, b"not a member");
            return shared.metrics.refused(Port::Quic, "unknown_key");
        }
    };
    if has_alpn(&connection, EPOCHS_ALPN) {
        return epoch_sync::answer(shared, &peer, &connection).await;
    }
    if has_alpn(&connection, HISTORY_ALPN) {
        return history::serve(shared, &peer, &connection).await;
    }
    let Ok(unopened) = peer.unopened.try_acquire() else {
        connection.close(CLOSE_SUPERFLUOUS, b"too many connections without a stream");
        return shared.metrics.refused(Port::Quic, "busy");
    };
    // A peer that dials twice opens streams on only one of the two connections.
    let Ok(Ok(first)) = tokio::time::timeout(HANDSHAKE_LIMIT, connection.accept_uni()).await else {
        return connection.close(CLOSE_SUPERFLUOUS, b"no stream was opened");
    };
    drop(unopened);
    if let Some(older) = lock(&peer.accepted).replace(connection.clone()) {
        older.close(CLOSE_SUPERFLUOUS, b"replaced by a newer connection");
    }
    let _guard = Registration { shared, peer: &peer, connection: &connection };
    shared.metrics.quic_connections.inc();
    if lock(&peer.outgoing).is_none() {
        shared.wake.notify_waiters();
    }
    peer.arrived.notify_waiters();
    let violation = tokio::select! {
        ended = read::streams(shared, &peer, &connection, &Class::ALL, Some(first)) => ended,
        () = peer.left() => Violation::Ended,
        () = shared.peers.expired(&peer) => Violation::Ended,
        () = dial::answer_guest(shared, &peer, &connection) => Violation::Ended,
        () = dial::back(shared, endpoint, &peer, connection.remote_address()) => Violation::Ended,
    };
    match violation {
        Violation::Ended => {
            let reason = connection.close_reason().map(|r| r.to_string()).unwrap_or_default();
            connection.close(CLOSE_SUPERFLUOUS, b"a stream ended");
            tracing::debug!(peer = peer.name, reason, "a peer's connection ended");
        }
        Violation::Broke { rule, detail } => {
            connection.close(CLOSE_VIOLATION, detail.as_bytes());
            shared.metrics.refused(Port::Quic, rule);
            tracing::warn!(peer = peer.name, detail, "closed a peer's connection");
        }
    }
}

struct Registration<'a> {
    shared: &'a Shared,
    peer: &'a Peer,
    connection: &'a Connection,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(&self.peer.accepted)
            .take_if(|current| current.stable_id() == self.connection.stable_id());
        self.shared.metrics.quic_connections.dec();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn one_address_cannot_take_all_places() {
        let places = Places::new();
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut held: Vec<Place> =
            (0..100).filter_map(|_| places.take(address("10.0.0.1"), false)).collect();
        assert_eq!(held.len(), MAX_OF_ADDRESS);
        assert!(places.take(address("::ffff:10.0.0.1"), false).is_none(), "the same one");
        held.extend((0..100).filter_map(|n| places.take(address(&format!("fd00::{n:x}")), false)));
        assert_eq!(held.len(), 2 * MAX_OF_ADDRESS, "one network");
        held.extend((0..100).filter_map(|n| places.take(address(&format!("240.0.0.{n}")), false)));
        assert_eq!(held.len(), 3 * MAX_OF_ADDRESS, "one relay");
        held.extend(places.take(address("10.0.0.2"), false));
        assert_eq!(places.taken(), 3 * MAX_OF_ADDRESS + 1);
        held.clear();
        assert!(places.take(address("10.0.0.1"), false).is_some());
        assert_eq!(places.taken(), 0);
    }

    #[test]
    fn forged_senders_cannot_take_all_places_of_an_address() {
        let places = Places::new();
        let [member, other] = [1, 2].map(|n: u8| IpAddr::from([10, 0, 0, n]));
        let unproven = || (!places.needs_proof(member)).then(|| places.take(member, true));
        let forged: Vec<Place> = std::iter::from_fn(unproven).flatten().collect();
        assert_eq!(forged.len(), VALIDATE_FROM_OF_ADDRESS);
        assert!(places.take(member, true).is_some(), "the member itself proves its address");
        assert!(!places.needs_proof(other));
    }

    #[test]
    fn strangers_of_many_addresses_leave_places_for_members() {
        let places = Places::new();
        let stranger = |n: u8| places.take(IpAddr::from([10, 0, 0, n]), false);
        let held: Vec<Place> = (0..200).filter_map(stranger).collect();
        assert_eq!(held.len(), MAX_HANDSHAKES);
        let behind_relay = |n: u8| places.take(IpAddr::from([240, 0, 0, n]), true);
        let made_up: Vec<Place> = (0..200).filter_map(behind_relay).collect();
        assert_eq!(made_up.len(), MAX_OF_ADDRESS);
        let member = IpAddr::from([10, 0, 1, 1]);
        assert!(places.take(member, false).is_none() && places.take(member, true).is_some());
    }

    #[test]
    fn machines_that_one_member_signed_for_leave_a_place_for_another_member() {
        let places = Places::new();
        let machine = |n: u8| places.take(IpAddr::from([10, 0, 0, n % 8]), true);
        let held: Vec<Place> = (0..200).filter_map(machine).collect();
        assert_eq!(held.len(), MAX_HANDSHAKES + RESERVED);
        assert!(places.take(IpAddr::from([10, 0, 1, 1]), true).is_some());
    }
}
