//! Dials one address for ever. A connection is made, used to send, and made again when it breaks.

use super::{
    Class, Inbound, PACKED_ALPN, Shared,
    discovery::gossip,
    epoch_sync, lock,
    peers::{Peer, RemoteNode},
    queue::Outgoing,
    quic::{CLOSE_SUPERFLUOUS, CLOSE_VIOLATION, KEEP_ALIVE, has_alpn, refusal_of},
    read,
};
use bytes::Bytes;
use cretoai_control::{peer_address::PeerAddress, tls};
use cretoai_types::NodeId;
use futures::FutureExt;
use quinn::{Connection, SendStream, WriteError};
use rand::RngExt;
use rustls::pki_types::CertificateDer;
use std::{
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The pause after reaching this node itself, or a member that another address reaches already.
const SUPERFLUOUS_PAUSE: Duration = Duration::from_secs(5);
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(3);
/// A handshake that takes longer has probably lost its first packets.
const LATE: Duration = Duration::from_millis(500);
/// A connection that lasted this long was no accident.
const STABLE: Duration = Duration::from_secs(2);
const RTT_EVERY: Duration = Duration::from_secs(2);
/// A member whose address is known is dialled by it first.
const DIAL_BACK_AFTER: Duration = Duration::from_millis(500);
/// The time in which a live connection brings a packet. It brings one in half of this time even if
/// no frame is sent.
const SIGN_OF_LIFE: Duration = KEEP_ALIVE.saturating_mul(2);
/// How often the address of a live connection is looked up again.
const RESOLVE_AGAIN: Duration = Duration::from_secs(10);

/// The result of one attempt.
pub(super) enum Ended {
    /// The address is this node's own, or that of a member that is connected already.
    Superfluous,
    /// There was no connection.
    Failed(String),
    /// There was a connection, and it ended.
    Closed { reason: String, lasted: Duration },
}

pub(super) async fn run(shared: Arc<Shared>, endpoint: quinn::Endpoint, address: PeerAddress) {
    let mut pause = FIRST_PAUSE;
    let mut told = false;
    while !shared.is_closing() {
        // One member could otherwise end all others by what it sends.
        let attempt = AssertUnwindSafe(attempt(&shared, &endpoint, &address)).catch_unwind();
        let ended = tokio::select! {
            ended = attempt => ended.unwrap_or_else(|_| Ended::Failed("a panic".into())),
            () = shared.closed() => break,
        };
        let wait = match ended {
            Ended::Superfluous => SUPERFLUOUS_PAUSE,
            Ended::Failed(reason) => {
                // The first failure is logged as a warning, later ones only for debugging: a
                // missing peer is not news every second.
                if std::mem::replace(&mut told, true) {
                    tracing::debug!(%address, reason, "still no connection");
                } else {
                    tracing::info!(%address, reason, "connection failed; retrying");
                }
                pause
            }
            Ended::Closed { reason, lasted } => {
                tracing::info!(%address, reason, "connection lost");
                told = false;
                if lasted >= STABLE {
                    pause = FIRST_PAUSE;
                }
                pause
            }
        };
        pause = (pause * 2).min(LONGEST_PAUSE);
        let jitter = rand::rng().random_range(0.0..0.5);
        tokio::time::sleep(FIRST_PAUSE).await;
        tokio::select! {
            () = tokio::time::sleep(wait.saturating_sub(FIRST_PAUSE).mul_f64(1.0 + jitter)) => {}
            () = shared.wake.notified() => pause = FIRST_PAUSE,
            () = shared.closed() => break,
        }
    }
}

async fn attempt(shared: &Arc<Shared>, endpoint: &quinn::Endpoint, address: &PeerAddress) -> Ended {
    let targets = match shared.resolve(address).await {
        Ok(targets) => targets,
        Err(error) => return Ended::Failed(format!("the name does not resolve: {error}")),
    };
    dial_each(shared, endpoint, address, targets).await
}

/// Dials the addresses of a name until a connection was used. One of them may be out of date, and
/// lead to a member that is connected already.
async fn dial_each(
    shared: &Arc<Shared>,
    endpoint: &quinn::Endpoint,
    address: &PeerAddress,
    targets: Vec<SocketAddr>,
) -> Ended {
    let Ok(local) = endpoint.local_addr() else {
        return Ended::Failed("the socket is closed".into());
    };
    let mut failure = "the name has no address in this node's IP family".to_owned();
    let mut superfluous = false;
    for target in targets.into_iter().filter_map(|target| reachable_from(local, target)) {
        let ended = match connect_with_second_try(shared, endpoint, target).await {
            Ok(connection) => serve(shared, endpoint, connection, Some(address)).await,
            Err(reason) => Ended::Failed(reason),
        };
        match ended {
            Ended::Superfluous => superfluous = true,
            Ended::Failed(reason) => failure = format!("{target}: {reason}"),
            Ended::Closed { .. } => return ended,
        }
    }
    if superfluous { Ended::Superfluous } else { Ended::Failed(failure) }
}

/// An IPv6 socket reaches IPv4 by mapped addresses; an IPv4 socket does not reach IPv6.
pub(super) fn reachable_from(local: SocketAddr, target: SocketAddr) -> Option<SocketAddr> {
    match (local, target) {
        (SocketAddr::V6(_), SocketAddr::V4(v4)) => {
            Some(SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port()))
        }
        (SocketAddr::V4(_), SocketAddr::V6(_)) => None,
        _ => Some(target),
    }
}

/// Dials an address from any source.
pub(super) async fn directly(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    address: SocketAddr,
) -> Result<Connection, String> {
    let local = endpoint.local_addr().map_err(|e| e.to_string())?;
    let target = reachable_from(local, address).ok_or("this node listens on IPv4 only")?;
    connect(shared, endpoint, target).await
}

async fn connect(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    target: SocketAddr,
) -> Result<Connection, String> {
    loop {
        let connecting = endpoint.connect(target, "creto").map_err(|e| e.to_string())?;
        let error = match tokio::time::timeout(HANDSHAKE_LIMIT, connecting).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => error,
            Err(_) => return Err(format!("no response within {} s", HANDSHAKE_LIMIT.as_secs())),
        };
        // It may be the key of a member of a later epoch.
        if refusal_of(&error) != "unknown_key" || !epoch_sync::ask(shared, endpoint, target).await {
            return Err(error.to_string());
        }
    }
}

/// Dials an address, and a second time if a member connects to this node from there and the first
/// handshake is late. The member may have started only after the first packets were sent, and QUIC
/// repeats lost packets at ever longer intervals.
async fn connect_with_second_try(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    target: SocketAddr,
) -> Result<Connection, String> {
    let late = tokio::time::Instant::now() + LATE;
    let again = async {
        loop {
            shared.wake.notified().await;
            tokio::time::sleep_until(late).await;
            if shared.peers.is_heard_from(target) {
                return connect(shared, endpoint, target).await;
            }
        }
    };
    tokio::select! {
        connected = connect(shared, endpoint, target) => connected,
        connected = again => connected,
    }
}

/// The identity of the other end, by the key that the handshake proved.
pub(super) fn who(shared: &Shared, connection: &Connection) -> RemoteNode {
    let shown = connection
        .peer_identity()
        .and_then(|shown| shown.downcast::<Vec<CertificateDer<'static>>>().ok());
    match shown.and_then(|shown| tls::peer_key(&shown)) {
        Some(key) => shared.peers.who(&key),
        None => RemoteNode::Stranger,
    }
}

/// Dials a member at the address that its own connection comes from, as long as there is no other
/// way to it. Never returns.
pub(super) async fn back(
    shared: &Arc<Shared>,
    endpoint: &quinn::Endpoint,
    peer: &Arc<Peer>,
    address: SocketAddr,
) {
    let relayed = shared.is_relayed(peer, address);
    loop {
        tokio::time::sleep(DIAL_BACK_AFTER).await;
        if peer.is_guest() || peer.is_reached(relayed) {
            continue;
        }
        let ended = match connect(shared, endpoint, address).await {
            Ok(connection) => serve(shared, endpoint, connection, None).await,
            Err(reason) => Ended::Failed(reason),
        };
        if let Ended::Failed(reason) | Ended::Closed { reason, .. } = ended {
            tracing::debug!(%address, reason, "dialled back a member");
        }
    }
}

/// Answers a guest on the connection that it dialled. Returns when that stream ends. For a member
/// it never returns.
pub(super) async fn answer_guest(shared: &Arc<Shared>, peer: &Arc<Peer>, connection: &Connection) {
    if !peer.is_guest() {
        return std::future::pending().await;
    }
    let opened = tokio::time::timeout(HANDSHAKE_LIMIT, open(connection, Class::Bulk)).await;
    let Ok(Ok(bulk)) = opened else { return };
    let outgoing = Arc::new(Outgoing::default());
    *lock(&peer.outgoing) = Some(Arc::clone(&outgoing));
    let _slot = Slot { peer, outgoing: &outgoing };
    let ended = write(shared, peer.id, &outgoing, bulk, Class::Bulk).await;
    tracing::debug!(peer = peer.name, %ended, "a non-voting peer disconnected");
}

/// The place of a peer's outgoing queue. It is emptied when the connection ends for any reason.
struct Slot<'a> {
    peer: &'a Peer,
    outgoing: &'a Arc<Outgoing>,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        lock(&self.peer.outgoing).take_if(|current| Arc::ptr_eq(current, self.outgoing));
    }
}

/// Resolves when the address no longer leads to the other end of the connection, but to a member
/// that this node lacks. The pod behind the name then came back with another IP, and the connection
/// leads to another node. DNS alone ends no connection: it may be wrong about all members at once.
async fn moved(
    shared: &Shared,
    endpoint: &quinn::Endpoint,
    address: Option<&PeerAddress>,
    remote: SocketAddr,
) {
    let (Some(address), Ok(local)) = (address, endpoint.local_addr()) else {
        // The member was dialled back, so its own connection shows its address.
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(RESOLVE_AGAIN).await;
        let Ok(targets) = address.resolve().await else { continue };
        let targets = targets.into_iter().filter_map(|target| reachable_from(local, target));
        let targets: Vec<SocketAddr> = targets.collect();
        if targets.contains(&remote) {
            continue;
        }
        for target in targets {
            if is_missed(shared, endpoint, target).await {
                return;
            }
        }
    }
}

/// Whether a member answers at an address that this node has no connection to.
async fn is_missed(shared: &Shared, endpoint: &quinn::Endpoint, target: SocketAddr) -> bool {
    let Ok(connection) = connect(shared, endpoint, target).await else { return false };
    let is_missed = match who(shared, &connection) {
        RemoteNode::Peer(peer) => !peer.is_guest() && !peer.is_reached(true),
        RemoteNode::Myself | RemoteNode::Stranger => false,
    };
    connection.close(CLOSE_SUPERFLUOUS, b"peer identified; connection no longer needed");
    is_missed
}

/// Resolves when the member connects to this node while this node's connection to it is silent. Its
/// pod then came back with another address. Waiting for the connection's idle timeout would leave
/// the member deaf for long.
async fn deserted(peer: &Peer, connection: &Connection) {
    let heard = || connection.stats().udp_rx.datagrams;
    loop {
        peer.arrived.notified().await;
        let before = heard();
        tokio::time::sleep(SIGN_OF_LIFE).await;
        if heard() == before {
            return;
        }
    }
}

/// Uses a connection until it ends. `address` is the dialled name.
pub(super) async fn serve(
    shared: &Arc<Shared>,
    endpoint: &quinn::Endpoint,
    connection: Connection,
    address: Option<&PeerAddress>,
) -> Ended {
    let started = Instant::now();
    let superfluous = |why: &'static [u8]| {
        connection.close(CLOSE_SUPERFLUOUS, why);
        Ended::Superfluous
    };
    let peer = match who(shared, &connection) {
        RemoteNode::Peer(peer) if peer.is_guest() => {
            return superfluous(b"non-voting peers are not dialled");
        }
        RemoteNode::Peer(peer) => peer,
        RemoteNode::Myself => return superfluous(b"this is myself"),
        RemoteNode::Stranger => {
            connection.close(CLOSE_VIOLATION, b"not a member");
            return Ended::Failed("the handshake proved no member's key".into());
        }
    };
    // The slot comes first, then the streams. A superfluous connection never opens a stream, so the
    // other end keeps the connection that is used.
    let relayed = shared.is_relayed(&peer, connection.remote_address());
    let outgoing = Arc::new(Outgoing::new(relayed, has_alpn(&connection, PACKED_ALPN)));
    {
        let mut slot = lock(&peer.outgoing);
        // A direct path takes the place of one over a relay.
        let replaced = slot.take_if(|used| used.relayed && !relayed);
        if slot.is_some() {
            drop(slot);
            return superfluous(b"already connected");
        }
        *slot = Some(outgoing.clone());
        if let Some(replaced) = replaced {
            replaced.replaced.notify_one();
        }
    }
    // From here on the slot belongs to this connection. It must be emptied when this function ends
    // for any reason, even when it is dropped.
    let slot = Slot { peer: &peer, outgoing: &outgoing };
    let streams = match open_streams(&connection).await {
        Ok(streams) => streams,
        Err(reason) => return Ended::Failed(reason),
    };
    let _guard = Registration { shared, id: peer.id, _slot: slot };
    shared.metrics.quic_connections.inc();
    tracing::info!(
        peer = peer.name,
        address = %connection.remote_address(),
        relayed,
        "connected"
    );
    if !relayed {
        shared.book.reached(peer.fingerprint, connection.remote_address());
    }
    *lock(&peer.address) = Some(connection.remote_address());
    (shared.inbound)(Inbound::Connected(peer.id));
    // In a task of its own, a frame wakes only the writers and not every branch below. Dropping the
    // set aborts the task.
    let mut writer = JoinSet::new();
    writer.spawn(write_streams(Arc::clone(shared), peer.id, Arc::clone(&outgoing), streams));
    let remote = connection.remote_address();
    let reason = tokio::select! {
        Some(ended) = writer.join_next() => match ended {
            Ok(error) => error.to_string(),
            Err(panic) => panic.to_string(),
        },
        error = connection.closed() => error.to_string(),
        () = hear_answers(shared, &peer, &connection) => "a response was truncated".to_owned(),
        () = peer.left() => "its standing changed".to_owned(),
        () = outgoing.replaced.notified() => "replaced by a direct path".to_owned(),
        () = deserted(&peer, &connection) => "the peer restarted on another connection".to_owned(),
        () = moved(shared, endpoint, address, remote) => "its address now belongs to another member"
            .to_owned(),
        () = measure(shared, &connection, peer.id) => String::new(),
        () = gossip::tell(shared, &peer, &connection) => String::new(),
    };
    let reason = connection.close_reason().map_or(reason, |closed| closed.to_string());
    connection.close(CLOSE_SUPERFLUOUS, b"closed");
    Ended::Closed { reason: format!("{}: {reason}", peer.name), lasted: started.elapsed() }
}

/// Hands over what a member sends on this node's own connection: it may see this node as a guest,
/// and answers it here. Returns when an answer breaks off. A member that is shut out is not heard
/// here either, and is still told everything.
async fn hear_answers(shared: &Arc<Shared>, peer: &Arc<Peer>, connection: &Connection) {
    read::streams(shared, peer, connection, &[Class::Bulk], None).await;
    while peer.is_shut_out() {
        tokio::time::sleep(STABLE).await;
    }
}

struct Registration<'a> {
    shared: &'a Shared,
    id: NodeId,
    _slot: Slot<'a>,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.shared.metrics.quic_connections.dec();
        self.shared.metrics.no_round_trip(self.id);
        (self.shared.inbound)(Inbound::Disconnected(self.id));
    }
}

async fn open(connection: &Connection, class: Class) -> Result<SendStream, String> {
    let mut stream = connection.open_uni().await.map_err(|e| e.to_string())?;
    stream.set_priority(class.priority()).map_err(|e| e.to_string())?;
    // The first byte opens the stream at the other end and names its class.
    stream.write_all(&[class.byte()]).await.map_err(|e| e.to_string())?;
    Ok(stream)
}

async fn open_streams(connection: &Connection) -> Result<[SendStream; 3], String> {
    let opened = async {
        Ok([
            open(connection, Class::Vote).await?,
            open(connection, Class::Data).await?,
            open(connection, Class::Bulk).await?,
        ])
    };
    tokio::time::timeout(HANDSHAKE_LIMIT, opened)
        .await
        .unwrap_or_else(|_| Err("the peer allows no streams".into()))
}

/// Writes all classes until a stream breaks. They share a task, so that frames which are queued
/// together reach QUIC before its driver runs, and can share packets.
async fn write_streams(
    shared: Arc<Shared>,
    to: NodeId,
    outgoing: Arc<Outgoing>,
    streams: [SendStream; 3],
) -> WriteError {
    let [vote, data, bulk] = streams;
    tokio::select! {
        biased;
        error = write(&shared, to, &outgoing, vote, Class::Vote) => error,
        error = write(&shared, to, &outgoing, data, Class::Data) => error,
        error = write(&shared, to, &outgoing, bulk, Class::Bulk) => error,
    }
}

/// Writes frames from the queue to the stream, each after its length, until the connection breaks.
async fn write(
    shared: &Shared,
    to: NodeId,
    outgoing: &Outgoing,
    mut stream: SendStream,
    class: Class,
) -> WriteError {
    let sent = shared.metrics.sent_bytes.with_label_values(&[class.label()]);
    loop {
        let frames = outgoing.take(class).await;
        let mut chunks = Vec::with_capacity(frames.len() * 2);
        let mut bytes = 0;
        for frame in frames {
            // Bounded by MAX_FRAME_BYTES when it was queued.
            let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
            bytes += u64::from(length);
            chunks.push(Bytes::copy_from_slice(&length.to_be_bytes()));
            chunks.push(frame);
        }
        if let Err(error) = stream.write_all_chunks(&mut chunks).await {
            return error;
        }
        sent.inc_by(bytes);
        shared.metrics.sent_to(to, bytes);
    }
}

/// Reports the round-trip time, as a metric and for the engine's intervals. Never returns.
async fn measure(shared: &Shared, connection: &Connection, member: NodeId) {
    loop {
        let time = connection.rtt();
        shared.metrics.round_trip(member, time);
        (shared.inbound)(Inbound::RoundTrip(member, time));
        tokio::time::sleep(RTT_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        metrics::Metrics,
        transport::{
            Heard, Transport,
            testing::{ANY, key, members, start},
        },
    };
    use cretoai_control::peer_address::{Family, Host};
    use std::{
        net::UdpSocket,
        sync::atomic::{AtomicBool, Ordering},
    };
    use tokio::sync::{mpsc, oneshot};

    fn name(address: SocketAddr) -> PeerAddress {
        format!("/ip4/{}/udp/{}/quic", address.ip(), address.port()).parse().unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_name_leads_to_a_missing_member_although_its_first_address_is_another_member_s() {
        let [own, reached, missing] = [0, 1, 2].map(|n| start(n, 3, ANY));
        let targets = [&reached, &missing].map(|node| node.local_addr().unwrap());
        own.dial([name(targets[0])]);
        while own.shared.peers.missing().len() > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let all_reached = async {
            while !own.shared.peers.missing().is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let name = name(targets[0]);
        let is_reached = tokio::select! {
            _ = dial_each(&own.shared, &own.endpoint, &name, targets.to_vec()) => false,
            () = all_reached => true,
        };
        assert!(is_reached, "only the first address was tried");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_writer_task_ends_when_serving_its_connection_is_cancelled() {
        let [own, member] = [0, 1].map(|n| start(n, 2, ANY));
        let address = member.local_addr().unwrap();
        let connection = connect(&own.shared, &own.endpoint, address).await.unwrap();
        let peer = own.shared.peers.get(NodeId(1)).unwrap();
        let served = async {
            while lock(&peer.address).is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            lock(&peer.outgoing).clone()
        };
        let outgoing = tokio::select! {
            _ = serve(&own.shared, &own.endpoint, connection, None) => None,
            outgoing = served => outgoing,
        };
        let outgoing = outgoing.unwrap();
        let is_released = async {
            while Arc::strong_count(&outgoing) > 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(60), is_released).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_is_dialled_again_after_a_panic() {
        let member = start(1, 2, ANY);
        let dialled = vec![name(member.local_addr().unwrap())];
        let (told, mut events) = mpsc::unbounded_channel();
        let is_new = AtomicBool::new(true);
        let inbound = move |event: Inbound| {
            assert!(!is_new.swap(false, Ordering::Relaxed), "a fault");
            told.send(event).unwrap();
            Heard::Fair
        };
        let metrics = Arc::new(Metrics::new().unwrap());
        let own = Transport::start(ANY, &key(0), &members(2), dialled, metrics, inbound).unwrap();
        let is_reached =
            async { while !matches!(events.recv().await, Some(Inbound::Connected(NodeId(1)))) {} };
        assert!(tokio::time::timeout(Duration::from_secs(60), is_reached).await.is_ok());
        own.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_is_dialled_where_it_was_while_its_name_does_not_resolve() {
        let [own, member] = [0, 1].map(|n| start(n, 3, ANY));
        // The system refuses this name without asking anybody.
        let host = Host::Name { name: "\0".into(), family: Family::Any };
        let name = PeerAddress { host, port: 9001 };
        lock(&own.shared.expected).insert(name.to_string(), vec![member.local_addr().unwrap()]);
        own.dial([name]);
        let is_reached = async {
            while own.shared.peers.missing().len() > 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(60), is_reached).await.is_ok());
    }

    #[tokio::test]
    async fn a_member_is_dialled_where_it_was_while_dns_is_silent() {
        let own = start(0, 1, ANY);
        let [before, now] = [1, 2].map(|n: u8| SocketAddr::from(([192, 0, 2, n], 9001)));
        let known = || lock(&own.shared.expected).get("name").cloned();
        lock(&own.shared.expected).insert("name".into(), vec![before]);
        let (answer, late) = oneshot::channel();
        let answered = async move { Ok(vec![late.await.unwrap()]) };
        let found = own.shared.look_up("name".into(), answered);
        let found = tokio::time::timeout(Duration::from_secs(60), found).await.unwrap();
        assert_eq!(found.unwrap(), [before]);
        answer.send(now).unwrap();
        let is_noted = async {
            while known() != Some(vec![now]) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(60), is_noted).await.is_ok());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_a_name_that_leads_to_a_missing_member_ends_a_connection() {
        let [own, reached, missing] = [0, 1, 2].map(|n| start(n, 3, ANY));
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to_nobody = name(silent.local_addr().unwrap());
        let to_reached = name(reached.local_addr().unwrap());
        let to_missing = name(missing.local_addr().unwrap());
        own.dial([to_reached.clone()]);
        while own.shared.peers.missing().len() > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // None of the names leads any more to where the connection goes.
        let remote = SocketAddr::from(([192, 0, 2, 1], 9001));
        let ends = async |name: &PeerAddress, limit: Duration| {
            let moved = moved(&own.shared, &own.endpoint, Some(name), remote);
            tokio::time::timeout(limit, moved).await.is_ok()
        };
        let look = RESOLVE_AGAIN + HANDSHAKE_LIMIT + Duration::from_secs(1);
        let ended = tokio::join!(
            ends(&to_nobody, look),
            ends(&to_reached, look),
            ends(&to_missing, Duration::from_secs(60)),
        );
        assert_eq!(ended, (false, false, true));
    }
}
