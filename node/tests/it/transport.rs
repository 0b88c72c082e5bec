//! The members' network on loopback: frames of all classes, restarts, floods, and the callers that
//! must stay out.

use crate::host;
use bytes::Bytes;
use cretoai_control::{
    keys::SecretKey,
    peer_address::PeerAddress,
    tls::{self, Expect},
};
use cretoai_node::{
    guest::is_guest,
    metrics::Metrics,
    transport::{ALPN, Budget, Class, Heard, Inbound, MAX_FRAME_BYTES, Transport, TransportError},
};
use cretoai_test_support::poll::within;
use cretoai_types::{Epoch, Member, NodeId, PublicKey};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::{
    SignatureScheme, client::ResolvesClientCert, pki_types::CertificateDer, sign::CertifiedKey,
};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

pub fn key(n: u8) -> SecretKey {
    SecretKey::from_seed(&[n; 32]).unwrap()
}

/// Ports that are free: the members must know each other's before they start. No other test process
/// uses their address, and they are below the range that the system hands out to clients, so that
/// nobody takes one in between. They are free at all addresses, because a test listens at all.
pub fn ports<const N: usize>() -> [SocketAddr; N] {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    crate::raise_file_limit();
    let ip = host(0, 1).parse().unwrap();
    std::array::from_fn(|_| {
        loop {
            let next = (std::process::id() * 64 + NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000;
            let port = 20_000 + next as u16;
            if UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
                return SocketAddr::new(ip, port);
            }
        }
    })
}

fn dial(address: SocketAddr) -> PeerAddress {
    format!("/ip4/{}/udp/{}/quic", address.ip(), address.port()).parse().unwrap()
}

/// The first byte of a stream that carries addresses.
const ADDRESSES: u8 = 3;

/// The frame that these nodes treat as a message with an invalid signature.
const FORGED: &[u8] = b"forged";

pub struct Node {
    pub transport: Arc<Transport>,
    metrics: Arc<Metrics>,
    inbound: mpsc::UnboundedReceiver<Inbound>,
}

fn member(i: usize) -> Member {
    Member {
        id: NodeId(i as u32),
        name: format!("node-{i}"),
        key: key(i as u8).public_key().clone(),
        since: Epoch(0),
    }
}

pub fn members(n: usize) -> Vec<Member> {
    (0..n).map(member).collect()
}

/// Starts member `n` of those who listen on `addresses`; it dials all of them, itself included.
async fn start(n: usize, addresses: &[SocketAddr]) -> Node {
    start_among(n, addresses, &members(addresses.len()), addresses).await
}

/// Starts node `n`, which knows these members and dials these addresses.
pub async fn start_among(
    n: usize,
    addresses: &[SocketAddr],
    members: &[Member],
    dials: &[SocketAddr],
) -> Node {
    let metrics = Arc::new(Metrics::new().unwrap());
    let (sender, inbound) = mpsc::unbounded_channel();
    // The socket of an endpoint that has just stopped may take a moment to close.
    let started = Instant::now();
    let transport = loop {
        let sender = sender.clone();
        let dial = dials.iter().copied().map(dial).collect();
        let hand_over = move |event| {
            let forged = matches!(&event, Inbound::Frame { frame, .. } if frame == FORGED);
            drop(sender.send(event));
            if forged { Heard::Forged } else { Heard::Fair }
        };
        match Transport::start(
            addresses[n],
            &key(n as u8),
            members,
            dial,
            metrics.clone(),
            hand_over,
        ) {
            Ok(transport) => break transport,
            Err(TransportError::Bind { .. }) if started.elapsed() < Duration::from_secs(5) => {
                tokio::time::sleep(Duration::from_millis(5)).await
            }
            Err(error) => panic!("{error}"),
        }
    };
    Node { transport, metrics, inbound }
}

impl Node {
    fn broadcast(&self, class: Class, frame: &Bytes) {
        for member in self.transport.members() {
            self.transport.send(member, class, frame.clone());
        }
    }

    async fn next(&mut self) -> Inbound {
        tokio::time::timeout(Duration::from_secs(15), self.inbound.recv())
            .await
            .expect("nothing came within 15 s")
            .unwrap()
    }

    async fn connected_to(&mut self, peer: u32) {
        while !matches!(self.next().await, Inbound::Connected(NodeId(id)) if id == peer) {}
    }

    async fn frame(&mut self) -> (NodeId, Bytes, Budget) {
        loop {
            if let Inbound::Frame { from, frame, budget } = self.next().await {
                return (from, frame, budget);
            }
        }
    }

    /// All frames until none comes for a second, each with its budget and its length.
    async fn until_quiet(&mut self) -> Vec<(Budget, usize)> {
        let (_, first, budget) = self.frame().await;
        let mut frames = vec![(budget, first.len())];
        let quiet = Duration::from_secs(1);
        while let Ok(Some(event)) = tokio::time::timeout(quiet, self.inbound.recv()).await {
            if let Inbound::Frame { budget, frame, .. } = event {
                frames.push((budget, frame.len()));
            }
        }
        frames
    }

    fn refused(&self, reason: &str) -> u64 {
        self.metrics.refused_connections.with_label_values(&["9001", reason]).get()
    }
}

pub async fn eventually(what: &str, holds: impl FnMut() -> bool) {
    within(Duration::from_secs(15), what, holds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_exchange_frames_of_all_classes_and_sizes() {
    let addresses = ports::<3>();
    let mut nodes =
        [start(0, &addresses).await, start(1, &addresses).await, start(2, &addresses).await];
    for (i, node) in nodes.iter_mut().enumerate() {
        let mut missing: Vec<u32> = (0..3).filter(|p| *p != i as u32).collect();
        while !missing.is_empty() {
            if let Inbound::Connected(NodeId(id)) = node.next().await {
                missing.retain(|p| *p != id);
            }
        }
    }
    for node in &nodes {
        eventually("connections in both directions", || {
            node.transport.connected().iter().all(|(_, both)| *both)
        })
        .await;
        assert_eq!(node.transport.connected().len(), 2);
        eventually("they are counted", || node.metrics.quic_connections.get() == 4).await;
    }
    let sizes = [1, 100, 65_536, MAX_FRAME_BYTES];
    for class in Class::ALL {
        for (n, &size) in sizes.iter().enumerate() {
            nodes[0].broadcast(class, &Bytes::from(vec![class as u8 * 16 + n as u8; size]));
        }
    }
    for node in &mut nodes[1..] {
        let mut got: Vec<(u8, usize)> = vec![];
        while got.len() < 12 {
            let (from, frame, _budget) = node.frame().await;
            assert_eq!(from, NodeId(0));
            assert!(frame.iter().all(|byte| *byte == frame[0]));
            got.push((frame[0], frame.len()));
        }
        for class in 0..3 {
            let of_class: Vec<usize> =
                got.iter().filter(|(byte, _)| byte / 16 == class).map(|(_, size)| *size).collect();
            assert_eq!(of_class, sizes, "frames of one class keep their order");
        }
    }
    // A frame that is too large is not sent and breaks nothing.
    nodes[0].transport.send(NodeId(1), Class::Bulk, Bytes::from(vec![0; MAX_FRAME_BYTES + 1]));
    assert_eq!(nodes[0].metrics.dropped_frames.with_label_values(&["bulk"]).get(), 1);
    nodes[0].transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"still here"));
    assert_eq!(nodes[1].frame().await.1, "still here");
    for node in &nodes {
        node.transport.shutdown().await;
    }
}

/// Prometheus's `rate` misses the first increase of a series that does not start at 0.
#[tokio::test]
async fn frame_counters_are_exported_before_the_first_frame() {
    let node = start_among(0, &ports::<1>(), &members(1), &[]).await;
    let scrape = String::from_utf8(node.metrics.render().unwrap()).unwrap();
    for name in ["cretoai_dropped_frames_total", "cretoai_sent_frame_bytes_total"] {
        for class in ["vote", "data", "bulk"] {
            let series = format!("{name}{{class=\"{class}\"}} 0");
            assert!(scrape.lines().any(|line| line == series), "{series} is missing");
        }
    }
    node.transport.shutdown().await;
}

/// The engine's timeouts follow this measurement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_s_round_trip_is_measured_and_handed_over() {
    let addresses = ports::<2>();
    let mut first = start(0, &addresses).await;
    let second = start(1, &addresses).await;
    first.connected_to(1).await;
    let time = loop {
        if let Inbound::RoundTrip(peer, time) = first.next().await {
            assert_eq!(peer, NodeId(1));
            break time;
        }
    };
    // On loopback, however busy the machine is.
    assert!(!time.is_zero() && time < Duration::from_secs(3), "{time:?}");
    for node in [first, second] {
        node.transport.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_round_trip_is_shown_to_a_member_that_is_gone() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let other = start(1, &addresses).await;
    let is_shown = || {
        let text = String::from_utf8(node.metrics.render().unwrap()).unwrap();
        text.contains("cretoai_quic_rtt_seconds{")
    };
    eventually("it is measured", is_shown).await;
    other.transport.shutdown().await;
    eventually("it is forgotten", || !is_shown()).await;
}

/// As pods of a cluster with IPv6 addresses first listen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_listens_on_ipv6_is_connected_with_one_on_ipv4() {
    let addresses = ports::<2>();
    let both = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), addresses[0].port());
    let listens = [both, addresses[1]];
    let mut one = start_among(0, &listens, &members(2), &addresses).await;
    let mut other = start_among(1, &listens, &members(2), &addresses).await;
    one.connected_to(1).await;
    other.connected_to(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_is_connected_again_in_both_directions() {
    let addresses = ports::<2>();
    let mut first = start(0, &addresses).await;
    let mut second = start(1, &addresses).await;
    first.connected_to(1).await;
    second.connected_to(0).await;
    // The second node leaves in an orderly way. The first one learns of it, and then drops and
    // counts its frames.
    second.transport.shutdown().await;
    while !matches!(first.next().await, Inbound::Disconnected(NodeId(1))) {}
    first.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"to nobody"));
    assert_eq!(first.metrics.dropped_frames.with_label_values(&["vote"]).get(), 1);
    drop(second);
    let restarted = Instant::now();
    let mut second = start(1, &addresses).await;
    first.connected_to(1).await;
    second.connected_to(0).await;
    println!("connected again after {:?}", restarted.elapsed());
    first.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"welcome back"));
    assert_eq!(second.frame().await.1, "welcome back");
    second.transport.send(NodeId(0), Class::Data, Bytes::from_static(b"thanks"));
    assert_eq!(first.frame().await.1, "thanks");
}

/// Restarts a member that was away for a while, and returns how long both took to reach each other.
async fn back_after_a_while() -> Duration {
    let addresses = ports::<2>();
    let mut first = start(0, &addresses).await;
    let mut second = start(1, &addresses).await;
    first.connected_to(1).await;
    second.connected_to(0).await;
    second.transport.shutdown().await;
    drop(second);
    while !matches!(first.next().await, Inbound::Disconnected(NodeId(1))) {}
    // The first member dials in vain meanwhile. After 1.1 s QUIC repeats its packet, and the next
    // time after 2.3 s.
    tokio::time::sleep(Duration::from_millis(1_400)).await;
    let restarted = Instant::now();
    let mut second = start(1, &addresses).await;
    second.connected_to(0).await;
    first.connected_to(1).await;
    restarted.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_is_connected_again_within_200_ms() {
    // A busy machine may miss the time now and then. A node that does not dial a second time needs
    // 500 ms each time.
    for _ in 0..5 {
        let took = back_after_a_while().await;
        println!("connected again after {took:?}");
        if took < Duration::from_millis(200) {
            return;
        }
    }
    panic!("it took longer five times");
}

/// Relays datagrams between the senders to `listen` and the address `to`, until it is dropped.
fn relay(listen: SocketAddr, to: SocketAddr) -> tokio::task::JoinSet<()> {
    repeat(1, Arc::default(), listen, to)
}

/// The same with so many copies of each datagram to the address `to`. It is also noted.
fn repeat(
    copies: usize,
    noted: Arc<Mutex<Vec<Vec<u8>>>>,
    listen: SocketAddr,
    to: SocketAddr,
) -> tokio::task::JoinSet<()> {
    let bind = |address: SocketAddr| {
        let socket = UdpSocket::bind(address).unwrap();
        socket.set_nonblocking(true).unwrap();
        Arc::new(tokio::net::UdpSocket::from_std(socket).unwrap())
    };
    let (near, far) = (bind(listen), bind(SocketAddr::new(to.ip(), 0)));
    let caller = Arc::new(Mutex::new(None));
    let mut pumps = tokio::task::JoinSet::new();
    pumps.spawn({
        let (near, far, caller) = (near.clone(), far.clone(), caller.clone());
        async move {
            let mut datagram = [0; 2_048];
            while let Ok((length, from)) = near.recv_from(&mut datagram).await {
                *caller.lock().unwrap() = Some(from);
                for _ in 0..copies {
                    far.send_to(&datagram[..length], to).await.unwrap();
                }
                noted.lock().unwrap().push(datagram[..length].to_vec());
            }
        }
    });
    pumps.spawn(async move {
        let mut datagram = [0; 2_048];
        while let Ok(length) = far.recv(&mut datagram).await {
            let to = *caller.lock().unwrap();
            near.send_to(&datagram[..length], to.unwrap()).await.unwrap();
        }
    });
    pumps
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_vanished_and_comes_back_elsewhere_is_reached_before_its_old_connection_times_out()
 {
    let [own, far, other, known] = ports();
    let link = relay(known, far);
    let mut first = start_among(0, &[own], &members(2), &[known]).await;
    let old = start_among(1, &[other, far], &members(2), &[]).await;
    first.connected_to(1).await;
    // No packet of the old address ever arrives again, and no node answers at the known address.
    drop(link);
    let back = Instant::now();
    let mut new = start_among(1, &[own, other], &members(2), &[own]).await;
    new.connected_to(0).await;
    while !matches!(first.next().await, Inbound::Disconnected(NodeId(1))) {}
    first.connected_to(1).await;
    assert!(
        back.elapsed() < Duration::from_millis(2_500),
        "{:?}, and the old connection times out after 3 s",
        back.elapsed()
    );
    first.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"welcome back"));
    assert_eq!(new.frame().await.1, "welcome back");
    // Now a node answers at the known address, too, but the connection in use stays.
    let _link = relay(known, other);
    let stays = tokio::time::timeout(Duration::from_secs(6), async {
        while !matches!(first.next().await, Inbound::Disconnected(_) | Inbound::Connected(_)) {}
    });
    assert!(stays.await.is_err(), "a second connection took the place of the first");
    drop(old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_repeats_all_packets_repeats_no_frame() {
    let [own, far, known] = ports();
    let noted = Arc::default();
    let _link = repeat(2, Arc::clone(&noted), known, far);
    let mut sender = start_among(0, &[own], &members(2), &[known]).await;
    let mut receiver = start_among(1, &[own, far], &members(2), &[]).await;
    sender.connected_to(1).await;
    for n in 0..50_u8 {
        sender.transport.send(NodeId(1), Class::Vote, vec![n].into());
    }
    for n in 0..50_u8 {
        assert_eq!(receiver.frame().await.1, vec![n]);
    }
    receiver.transport.shutdown().await;
    drop(receiver);
    while !matches!(sender.next().await, Inbound::Disconnected(NodeId(1))) {}

    // The restarted member has the same key, and gets everything once more.
    let mut receiver = start_among(1, &[own, far], &members(2), &[]).await;
    let socket = UdpSocket::bind((far.ip(), 0)).unwrap();
    let before = std::mem::take(&mut *noted.lock().unwrap());
    for packet in before {
        socket.send_to(&packet, far).unwrap();
    }
    sender.connected_to(1).await;
    sender.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"new"));
    assert_eq!(receiver.frame().await.1, "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_is_bounded_by_the_budget_and_votes_pass_it() {
    let addresses = ports::<2>();
    let mut flooder = start(0, &addresses).await;
    let mut flooded = start(1, &addresses).await;
    flooder.connected_to(1).await;
    flooded.connected_to(0).await;
    let frame = Bytes::from(vec![7; 500 * 1024]);
    for _ in 0..200 {
        flooder.transport.send(NodeId(1), Class::Bulk, frame.clone());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert!(
        flooder.metrics.dropped_frames.with_label_values(&["bulk"]).get() > 0,
        "the queue never filled"
    );
    // The engine of the flooded node gives no budget back yet, so the frames handed to it are
    // bounded by 4 MiB of budget.
    let held = flooded.until_quiet().await;
    let bytes: usize = held.iter().map(|(_, length)| length).sum();
    assert!(bytes <= 4 << 20, "{bytes} bytes were handed over");
    let before = Instant::now();
    flooder.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"vote"));
    let (_, vote, _budget) = flooded.frame().await;
    assert_eq!(vote, "vote");
    println!("a vote passed {bytes} waiting bytes in {:?}", before.elapsed());
    // Giving the budget back lets the rest through.
    drop(held);
    let (_, more, _) = flooded.frame().await;
    assert_eq!(more.len(), frame.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_where_votes_belong_take_no_more_memory_than_votes_may() {
    let addresses = ports::<2>();
    let mut flooder = start(0, &addresses).await;
    let mut flooded = start(1, &addresses).await;
    flooder.connected_to(1).await;
    flooded.connected_to(0).await;
    for _ in 0..100 {
        flooder.transport.send(NodeId(1), Class::Vote, Bytes::from(vec![7; 100 * 1024]));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    // The engine gives no budget back. Decoded, small payloads take four times as much.
    let bytes: usize = flooded.until_quiet().await.iter().map(|(_, length)| length).sum();
    assert!(bytes <= 1 << 20, "{bytes} bytes were handed over");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packed_vertices_are_charged_by_their_unpacked_size() {
    let addresses = ports::<2>();
    let mut flooder = start(0, &addresses).await;
    let mut flooded = start(1, &addresses).await;
    flooder.connected_to(1).await;
    assert!(flooder.transport.accepts_packed(NodeId(1)));

    let unpacked_bytes = 256_u32 << 10;
    let frame = [&b"\xfeCV2"[..], &unpacked_bytes.to_le_bytes(), &[7; 5_000]].concat();
    for _ in 0..50 {
        flooder.transport.send(NodeId(1), Class::Data, Bytes::from(frame.clone()));
    }
    // The engine gives none of the 8 MiB back, and each frame may take four times its unpacked size.
    assert_eq!(flooded.until_quiet().await.len(), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_whose_signatures_do_not_verify_is_shut_out_and_still_told_everything() {
    let addresses = ports::<2>();
    let mut liar = start(0, &addresses).await;
    let mut node = start(1, &addresses).await;
    liar.connected_to(1).await;
    node.connected_to(0).await;
    // A few may be a defect, and cost nothing but themselves.
    for _ in 0..10 {
        liar.transport.send(NodeId(1), Class::Vote, Bytes::from_static(FORGED));
    }
    liar.transport.send(NodeId(1), Class::Vote, Bytes::from_static(b"honest"));
    while node.frame().await.1 != "honest" {}
    assert_eq!(node.refused("bad_signatures"), 0);
    for _ in 0..40 {
        liar.transport.send(NodeId(1), Class::Vote, Bytes::from_static(FORGED));
    }
    eventually("its channel is closed", || node.refused("bad_signatures") == 1).await;
    eventually("it comes back and stays out", || node.refused("shut_out") > 0).await;
    node.transport.send(NodeId(0), Class::Vote, Bytes::from_static(b"to the liar"));
    assert_eq!(liar.frame().await.1, "to the liar");
}

/// The liar takes the node for a guest, which it answers on the connection that the node dialled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_is_shut_out_is_not_heard_on_the_node_s_own_connection_either() {
    let addresses = ports::<2>();
    let mut liar = start_among(0, &addresses, &members(1), &[]).await;
    liar.transport.admit([key(1).public_key().clone()]);
    let mut node = start_among(1, &addresses, &members(2), &addresses[..1]).await;
    eventually("the node is a guest", || !liar.transport.guests().is_empty()).await;
    let guest = liar.transport.guests()[0].0;
    let tell =
        |text: &'static [u8]| liar.transport.send(guest, Class::Bulk, Bytes::from_static(text));
    tell(b"fair");
    assert_eq!(node.frame().await.1, "fair");
    assert!((0..100).any(|_| node.transport.strike(NodeId(0))));
    tell(b"more");
    let heard = tokio::time::timeout(Duration::from_millis(500), node.frame()).await;
    assert!(heard.is_err(), "{heard:?}");
    node.transport.send(NodeId(0), Class::Vote, Bytes::from_static(b"to the liar"));
    assert_eq!(liar.frame().await.1, "to the liar");
}

/// A QUIC client with the given configuration.
async fn connect(
    to: SocketAddr,
    config: rustls::ClientConfig,
) -> Result<quinn::Connection, quinn::ConnectionError> {
    connect_from(to.ip(), to, config).await
}

async fn connect_from(
    from: IpAddr,
    to: SocketAddr,
    config: rustls::ClientConfig,
) -> Result<quinn::Connection, quinn::ConnectionError> {
    let config = QuicClientConfig::try_from(config).unwrap();
    let mut endpoint = quinn::Endpoint::client(SocketAddr::new(from, 0)).unwrap();
    endpoint.set_default_client_config(quinn::ClientConfig::new(Arc::new(config)));
    endpoint.connect(to, "creto").unwrap().await
}

/// Whether a connection is useless. The server refuses a TLS 1.3 client after the client's side of
/// the handshake is done.
async fn stays_out(to: SocketAddr, config: rustls::ClientConfig) {
    if let Ok(connection) = connect(to, config).await {
        let closed = tokio::time::timeout(Duration::from_secs(5), connection.closed())
            .await
            .expect("the connection stayed");
        assert!(
            !matches!(closed, quinn::ConnectionError::ApplicationClosed(_)),
            "refused only after the handshake: {closed}"
        );
    }
}

/// A client that presents `victim` and signs with another private key.
pub(crate) fn impersonating(victim: &PublicKey, alpn: &[u8]) -> rustls::ClientConfig {
    let mut config = tls::client_config(&key(99), Expect::Any, alpn).unwrap();
    let own = config.client_auth_cert_resolver.resolve(&[], &[SignatureScheme::ML_DSA_87]).unwrap();
    let stolen = CertificateDer::from(tls::subject_public_key_info(victim));
    config.client_auth_cert_resolver =
        Arc::new(Impostor(Arc::new(CertifiedKey::new(vec![stolen], own.key.clone()))));
    config
}

#[derive(Debug)]
struct Impostor(Arc<CertifiedKey>);

impl ResolvesClientCert for Impostor {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }
    fn only_raw_public_keys(&self) -> bool {
        true
    }
    fn has_certs(&self) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_thieves_and_classical_clients_stay_out_and_are_counted() {
    let addresses = ports::<2>();
    let mut node = start(0, &addresses).await;
    let target = addresses[0];
    let server = || Expect::Key(key(0).public_key().clone());

    stays_out(target, tls::client_config(&key(99), server(), ALPN).unwrap()).await;
    eventually("the stranger is counted", || node.refused("unknown_key") == 1).await;

    stays_out(target, impersonating(key(1).public_key(), ALPN)).await;
    eventually("the thief is counted", || node.refused("bad_signature") == 1).await;

    stays_out(target, tls::client_config(&key(1), server(), b"other/1").unwrap()).await;
    eventually("the other protocol is counted", || node.refused("other_protocol") == 1).await;

    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.kx_groups = vec![rustls::crypto::aws_lc_rs::kx_group::X25519];
    let mut classical = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    classical.alpn_protocols = vec![ALPN.to_vec()];
    stays_out(target, classical).await;
    eventually("the classical client is counted", || node.refused("incompatible") == 1).await;

    assert_eq!(node.metrics.quic_connections.get(), 0);
    assert!(node.inbound.try_recv().is_err(), "nothing reached the engine");
    let mut member = start(1, &addresses).await;
    node.connected_to(1).await;
    member.connected_to(0).await;
}

/// Connects as member 1 and does `misbehave`. Returns the reason with which the node closes the
/// connection.
async fn violation(misbehave: impl AsyncFnOnce(&quinn::Connection)) -> (String, Node) {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let config =
        tls::client_config(&key(1), Expect::AnyOf(Arc::new(|_: &PublicKey| true)), ALPN).unwrap();
    let connection = connect(addresses[0], config).await.unwrap();
    misbehave(&connection).await;
    let closed = tokio::time::timeout(Duration::from_secs(5), connection.closed())
        .await
        .expect("the connection stayed");
    match closed {
        quinn::ConnectionError::ApplicationClosed(close) => {
            (String::from_utf8_lossy(&close.reason).into_owned(), node)
        }
        other => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_frame_closes_the_connection_with_a_reason() {
    for length in [0, MAX_FRAME_BYTES as u32 + 1, u32::MAX] {
        let (reason, mut node) = violation(async |connection| {
            let mut stream = connection.open_uni().await.unwrap();
            stream.write_all(&[Class::Data as u8]).await.unwrap();
            stream.write_all(&length.to_be_bytes()).await.unwrap();
        })
        .await;
        assert!(
            reason.contains(&length.to_string()) && reason.contains(&MAX_FRAME_BYTES.to_string()),
            "{reason}"
        );
        eventually("it is counted", || node.refused("frame_size") == 1).await;
        assert!(!matches!(node.inbound.try_recv(), Ok(Inbound::Frame { .. })));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_and_doubled_streams_close_the_connection() {
    let (reason, node) = violation(async |connection| {
        let mut stream = connection.open_uni().await.unwrap();
        stream.write_all(&[9]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
    })
    .await;
    assert!(reason.contains("unknown class 9"), "{reason}");
    drop(node);
    let (reason, node) = violation(async |connection| {
        let mut streams = vec![];
        for _ in 0..2 {
            let mut stream = connection.open_uni().await.unwrap();
            stream.write_all(&[Class::Vote as u8]).await.unwrap();
            streams.push(stream);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    })
    .await;
    assert!(reason.contains("second stream for vote"), "{reason}");
    eventually("it is counted", || node.refused("stream") == 1).await;
}

/// A link that is full of votes and vertices leaves nothing to the members' addresses for a while.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_that_come_slowly_close_no_connection() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let expect = Expect::Key(key(0).public_key().clone());
    let member = tls::client_config(&key(1), expect, ALPN).unwrap();
    let connection = connect(addresses[0], member).await.unwrap();
    let mut stream = connection.open_uni().await.unwrap();
    stream.write_all(&[ADDRESSES, 0]).await.unwrap();
    let closed = tokio::time::timeout(Duration::from_secs(6), connection.closed()).await;
    assert!(closed.is_err(), "{closed:?}");
    assert_eq!(node.refused("addresses"), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_get_in_after_a_flood_of_abandoned_handshakes() {
    let addresses = ports::<2>();
    let mut node = start(0, &addresses).await;
    // Each stranger opens a handshake and never continues it: it sends an Initial packet of a
    // client that is then dropped.
    let stranger =
        tls::client_config(&key(99), Expect::Key(key(0).public_key().clone()), ALPN).unwrap();
    let attempts: Vec<_> = (0..150)
        .map(|_| {
            let stranger = stranger.clone();
            tokio::spawn(tokio::time::timeout(Duration::from_millis(200), async move {
                drop(connect(addresses[0], stranger).await)
            }))
        })
        .collect();
    for attempt in attempts {
        drop(attempt.await);
    }
    let mut member = start(1, &addresses).await;
    node.connected_to(1).await;
    member.connected_to(0).await;
}

/// Starts a handshake that proves its address and then stalls, because a proxy at `from` drops all
/// packets of the server except Retry.
async fn stall_handshake(from: IpAddr, server: SocketAddr, config: rustls::ClientConfig) {
    /// The header form and packet type bits of a Retry packet (RFC 9000, 17.2.5).
    const RETRY: u8 = 0b1011_0000;
    let proxy = tokio::net::UdpSocket::bind((from, 0)).await.unwrap();
    tokio::spawn(connect(proxy.local_addr().unwrap(), config));
    let mut packet = [0; 2_048];
    let (_, client) = proxy.peek_from(&mut packet).await.unwrap();
    loop {
        let (length, sender) = proxy.recv_from(&mut packet).await.unwrap();
        if sender == client {
            proxy.send_to(&packet[..length], server).await.unwrap();
        } else if packet[0] & RETRY == RETRY {
            proxy.send_to(&packet[..length], client).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_connects_at_first_attempt_while_strangers_hold_all_handshake_slots() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let expect = || Expect::Key(key(0).public_key().clone());
    let stranger = tls::client_config(&key(99), expect(), ALPN).unwrap();
    let member = tls::client_config(&key(1), expect(), ALPN).unwrap();
    // Each stranger has its own address, so only the global limit can refuse one.
    for last in 1..=250 {
        if node.refused("busy") > 0 {
            break;
        }
        tokio::spawn(stall_handshake([127, 0, 8, last].into(), addresses[0], stranger.clone()));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    eventually("a stranger finds no free slot", || node.refused("busy") > 0).await;
    let connection = connect(addresses[0], member).await.unwrap();
    let mut stream = connection.open_uni().await.unwrap();
    stream.write_all(&[ADDRESSES, 0]).await.unwrap();
    eventually("the member is connected", || node.metrics.quic_connections.get() > 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_without_a_member_gets_few_handshakes_a_second() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let stranger =
        tls::client_config(&key(99), Expect::Key(key(0).public_key().clone()), ALPN).unwrap();
    let elsewhere = IpAddr::from([127, 0, 9, 9]);
    for _ in 0..50 {
        // An address may have more than these at a time.
        let few = (0..8).map(|_| connect_from(elsewhere, addresses[0], stranger.clone()));
        drop(futures::future::join_all(few).await);
        if node.refused("busy") > 0 {
            return;
        }
    }
    panic!("none was turned away");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_few_connections_that_ask_for_epochs() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let expect = Expect::Key(key(0).public_key().clone());
    let asks = tls::client_config(&key(1), expect, b"cretoai-epochs/1").unwrap();
    let mut silent = vec![];
    for _ in 0..6 {
        silent.push(connect(addresses[0], asks.clone()).await.unwrap());
    }
    eventually("the others are turned away", || node.refused("busy") > 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_holds_few_connections_without_a_stream() {
    let addresses = ports::<2>();
    let node = start(0, &addresses).await;
    let expect = Expect::Key(key(0).public_key().clone());
    let member = tls::client_config(&key(1), expect, ALPN).unwrap();
    let mut silent = vec![];
    while node.refused("busy") == 0 {
        assert!(silent.len() < 100, "none was turned away");
        silent.push(connect(addresses[0], member.clone()).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guest_may_ask_and_is_answered_on_its_own_connection() {
    let addresses = ports::<3>();
    // Node 2 knows the two members and dials them. They do not know its address.
    let mut nodes = [
        start_among(0, &addresses, &members(2), &addresses[..2]).await,
        start_among(1, &addresses, &members(2), &addresses[..2]).await,
    ];
    let mut learner = start_among(2, &addresses, &members(2), &addresses[..2]).await;
    eventually("it is refused as long as nobody named it", || nodes[0].refused("unknown_key") > 0)
        .await;
    nodes[0].transport.admit([key(2).public_key().clone()]);
    // A refused node learns of its refusal only after it thinks that it is connected, so it asks
    // until a node answers.
    let (guest, question, _budget) = loop {
        learner.transport.send(NodeId(0), Class::Vote, Bytes::from_static(b"what comes after 7?"));
        if let Ok(frame) = tokio::time::timeout(Duration::from_millis(300), nodes[0].frame()).await
        {
            break frame;
        }
    };
    assert!(is_guest(guest), "{guest}");
    assert_eq!(question, "what comes after 7?");
    nodes[0].transport.send(guest, Class::Bulk, Bytes::from_static(b"8"));
    let (from, answer, _budget) = learner.frame().await;
    assert_eq!((from, answer), (NodeId(0), Bytes::from_static(b"8")));
    while learner.inbound.try_recv().is_ok() {}
    eventually("both directions", || nodes[0].transport.connected().contains(&(NodeId(1), true)))
        .await;
    // The guest is no member: no broadcast reaches it, and it is not counted.
    nodes[0].broadcast(Class::Bulk, &Bytes::from_static(b"for members"));
    assert_eq!(nodes[0].transport.connected().len(), 1);
    assert_eq!(nodes[1].frame().await.1, "for members");
    tokio::time::sleep(Duration::from_millis(200)).await;
    while let Ok(event) = learner.inbound.try_recv() {
        assert!(!matches!(event, Inbound::Frame { .. }), "{event:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_is_reached_where_it_dials_from_and_an_old_one_becomes_a_guest() {
    let addresses = ports::<3>();
    let mut first = start_among(0, &addresses, &members(2), &addresses[..2]).await;
    let mut second = start_among(1, &addresses, &members(2), &addresses[..2]).await;
    first.connected_to(1).await;
    second.connected_to(0).await;
    // The first node must have identified the second before, or else the second is a guest from the
    // start.
    eventually("both directions", || first.transport.connected() == [(NodeId(1), true)]).await;
    // In the next epoch, member 1 leaves and member 2 joins. No node was told the address of member
    // 2.
    let next = [member(0), member(2)];
    first.transport.set_members(&next);
    let mut third = start_among(2, &addresses, &next, &addresses[..1]).await;
    third.connected_to(0).await;
    first.connected_to(2).await;
    eventually("both directions", || first.transport.connected() == [(NodeId(2), true)]).await;
    first.transport.send(NodeId(2), Class::Vote, Bytes::from_static(b"welcome"));
    assert_eq!(third.frame().await.1, "welcome");
    // The member that left still gets an answer: how its epoch ended.
    second.connected_to(0).await;
    second.transport.send(NodeId(0), Class::Vote, Bytes::from_static(b"where are you all?"));
    let (guest, _, _budget) = first.frame().await;
    assert!(is_guest(guest));
    first.transport.send(guest, Class::Bulk, Bytes::from_static(b"in the next epoch"));
    assert_eq!(second.frame().await.1, "in the next epoch");
    // A member that stays keeps its connection.
    first.transport.set_members(&next);
    assert_eq!(first.transport.connected(), [(NodeId(2), true)]);
}
