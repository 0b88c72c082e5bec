//! The client against a real server, coturn, on loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::transport::socket::LONGEST_PACKET;
use proptest::prelude::*;
use std::{
    net::{Ipv6Addr, UdpSocket},
    process::{Child, Command, Stdio},
};
use tempfile::{NamedTempFile, TempDir};
use tracing_subscriber::fmt::format::FmtSpan;

/// A TURN server on a loopback address of its own. IPv6 has only one, so one test uses it.
struct Server {
    process: Child,
    address: SocketAddr,
    folder: TempDir,
}

impl Server {
    fn start(ip: impl Into<IpAddr>) -> Self {
        let address = SocketAddr::new(ip.into(), 3478);
        let folder = tempfile::tempdir().unwrap();
        Self { process: Self::run(address, &folder), address, folder }
    }

    fn run(address: SocketAddr, folder: &TempDir) -> Child {
        let ip = address.ip().to_string();
        let file = |name| folder.path().join(name).display().to_string();
        let process = Command::new("turnserver")
            .args(["-n", "--no-cli", "--no-tls", "--no-dtls", "--no-tcp", "--log-file=stdout"])
            .args(["--listening-ip", &ip, "--relay-ip", &ip, "--allow-loopback-peers"])
            .args(["--lt-cred-mech", "--realm=creto", "--user=node:secret", "--user-quota=2"])
            .args(["--user=renamed:secret", "--userdb", &file("users"), "--pidfile", &file("pid")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        process.expect("turnserver is not there; `make tools` installs it")
    }

    fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn restart(&mut self) {
        self.stop();
        self.process = Self::run(self.address, &self.folder);
    }

    /// A socket of a node near this server.
    fn socket(&self) -> UdpSocket {
        let socket = UdpSocket::bind((self.address.ip(), 0)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        socket
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.process.kill().is_ok() {
            drop(self.process.wait());
        }
    }
}

/// A node that uses the server.
struct Node {
    client: Client,
    socket: UdpSocket,
    server: SocketAddr,
    /// How far the client's clock is ahead.
    ahead: Duration,
    /// Whether every other packet to the server is lost.
    lossy: bool,
    sent: u32,
}

impl Node {
    fn new(server: &Server, password: &str) -> Self {
        Self {
            client: Client::new("node".into(), password.into(), 3, server.address.is_ipv6()),
            socket: server.socket(),
            server: server.address,
            ahead: Duration::ZERO,
            lossy: false,
            sent: 0,
        }
    }

    fn now(&self) -> Instant {
        Instant::now() + self.ahead
    }

    fn send(&mut self, packet: &[u8]) {
        self.sent += 1;
        if !self.lossy || self.sent.is_multiple_of(2) {
            self.socket.send_to(packet, self.server).unwrap();
        }
    }

    /// Does what is due, and returns a packet that the server passed on.
    fn step(&mut self) -> Result<Option<(SocketAddrV4, Vec<u8>)>, Trouble> {
        while let Next::Send(request) = self.client.poll(self.now())? {
            self.send(&request);
        }
        let mut packet = [0; 2048];
        let Ok((length, from)) = self.socket.recv_from(&mut packet) else { return Ok(None) };
        assert_eq!(from, self.server);
        let now = self.now();
        Ok(match self.client.receive(&packet[..length], now) {
            Received::Packet(peer, data) => Some((peer, data.to_vec())),
            Received::Taken | Received::Other => None,
        })
    }

    fn until<T>(&mut self, mut done: impl FnMut(&mut Self) -> Option<T>) -> Result<T, Trouble> {
        let began = Instant::now();
        loop {
            self.step()?;
            if let Some(done) = done(self) {
                return Ok(done);
            }
            assert!(began.elapsed() < Duration::from_secs(20), "nothing within 20 s");
        }
    }

    fn allocated(&mut self) -> Result<Allocation, Trouble> {
        self.until(|node| node.client.allocation())
    }
}

#[test]
fn packets_pass_both_ways_although_every_other_request_is_lost() {
    packets_pass_both_ways(&Server::start([127, 0, 79, 1]));
}

#[test]
fn packets_pass_both_ways_by_ipv6() {
    packets_pass_both_ways(&Server::start(Ipv6Addr::LOCALHOST));
}

fn packets_pass_both_ways(server: &Server) {
    let (mut node, peer) = (Node::new(server, "secret"), server.socket());
    node.lossy = true;
    let Allocation { relayed, outside } = node.allocated().unwrap();
    assert_eq!(outside, node.socket.local_addr().unwrap());
    node.client.admit(&BTreeSet::from([peer.local_addr().unwrap().ip()]), Instant::now());
    // The peer calls until the server passes its packets on.
    let (from, packet) = loop {
        peer.send_to(b"hello", relayed).unwrap();
        if let Some(passed_on) = node.step().unwrap() {
            break passed_on;
        }
    };
    assert_eq!(packet, b"hello");
    assert!(is_behind_relay((*from.ip()).into()));
    assert_eq!(from.port(), peer.local_addr().unwrap().port());
    // Three packets in one go, the last one shorter: first each as a message, later in a channel.
    for in_channel in [false, true] {
        let (wrapped, size) = loop {
            let (wrapped, size) = node.client.wrap(from, b"onetwo3", 3, Instant::now()).unwrap();
            if in_channel == (wrapped[0] == 0x40) {
                break (wrapped, size);
            }
            node.step().unwrap();
        };
        for packet in wrapped.chunks(size) {
            node.socket.send_to(packet, node.server).unwrap();
        }
        for expected in [&b"one"[..], b"two", b"3"] {
            let mut packet = [0; 100];
            let (length, from) = loop {
                if let Ok(received) = peer.recv_from(&mut packet) {
                    break received;
                }
            };
            assert_eq!((&packet[..length], from), (expected, relayed));
        }
    }
    peer.send_to(b"in the channel", relayed).unwrap();
    let answer = loop {
        if let Some((_, packet)) = node.step().unwrap() {
            break packet;
        }
    };
    assert!(answer == b"in the channel" || answer == b"hello");
    let stranger = SocketAddrV4::new(Ipv4Addr::new(240, 0, 4, 0), 1);
    assert_eq!(
        node.client.wrap(stranger, b"x", 1, Instant::now()),
        None,
        "an earlier relay's peer"
    );
}

#[test]
fn the_reason_of_a_refusal_is_named() {
    let server = Server::start([127, 0, 79, 2]);
    assert_eq!(Node::new(&server, "guess").allocated(), Err(Trouble::Credentials));
    let mut nodes: Vec<Node> = (0..3).map(|_| Node::new(&server, "secret")).collect();
    let results: Vec<_> = nodes.iter_mut().map(|node| node.allocated().err()).collect();
    assert_eq!(results, [None, None, Some(Trouble::Quota)]);
    // The node restarts at the same port with another username.
    nodes[0].client = Client::new("renamed".into(), "secret".into(), 4, false);
    assert_eq!(nodes[0].allocated(), Err(Trouble::OtherUser));
    // Nobody listens at the peer's port.
    let mut lonely = Node::new(&server, "secret");
    lonely.server = server.socket().local_addr().unwrap();
    let silent = lonely.until(|node| {
        node.ahead += LONGEST_WAIT;
        node.client.allocation()
    });
    assert_eq!(silent, Err(Trouble::Silent));
}

#[test]
fn restarts_of_the_node_and_of_the_server_are_survived() {
    let mut server = Server::start([127, 0, 79, 3]);
    let mut node = Node::new(&server, "secret");
    node.allocated().unwrap();
    // A new process at the same port gives back the allocation of the old one.
    node.client = Client::new("node".into(), "secret".into(), 4, false);
    node.allocated().unwrap();
    // The allocation is refreshed for hours, with a new nonce if the server asks for one.
    for _ in 0..3 {
        node.ahead += REFRESH_AGAIN;
        let due = node.now();
        node.until(|node| (node.client.allocation.unwrap().1 > due).then_some(())).unwrap();
    }
    server.restart();
    node.ahead += REFRESH_AGAIN;
    assert_eq!(node.until(|_| None::<()>), Err(Trouble::Forgotten));
    node.client = Client::new("node".into(), "secret".into(), 5, false);
    node.allocated().unwrap();
}

#[test]
fn the_longest_packet_of_a_peer_passes_before_the_peer_has_a_channel() {
    let mut client = Client::new("node".into(), "secret".into(), 0, false);
    let (now, peer) = (Instant::now(), SocketAddr::from((Ipv4Addr::LOCALHOST, 9001)));
    client.admit(&BTreeSet::from([peer.ip()]), now);
    let longest = vec![7; LONGEST_PACKET.into()];
    let mut message = Message::builder_indication(DATA, MessageWriteVec::new());
    let id = message.transaction_id();
    message.add_attribute(&XorPeerAddress::new(peer, id)).unwrap();
    message.add_attribute(&Data::new(&longest)).unwrap();
    let message = message.finish();
    let Received::Packet(_, packet) = client.receive(&message, now) else { panic!("dropped") };
    assert_eq!(packet, longest);
}

#[test]
fn a_server_that_is_reached_by_ipv6_relays_ipv6_or_is_named() {
    let mut client = Client::new("node".into(), "secret".into(), 0, true);
    let now = Instant::now();
    let Ok(Next::Send(request)) = client.poll(now) else { panic!("nothing is asked") };
    // RFC 8656, 18.6.
    let family: &[u8] = &[0, 0x17, 0, 4, 2, 0, 0, 0];
    assert!(request.windows(family.len()).any(|attribute| attribute == family));
    client.admit(&both_families(), now);
    assert_eq!(client.peers.len(), 1, "the server refuses peers of the other family");
    let refusal = [&[1, 0x13, 0, 8][..], &request[4..20], &[0, 9, 0, 4, 0, 0, 4, 40]].concat();
    assert_eq!(client.receive(&refusal, now), Received::Taken);
    assert_eq!(client.poll(now), Err(Trouble::Family));
}

fn both_families() -> BTreeSet<IpAddr> {
    BTreeSet::from([IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()])
}

#[test]
fn not_even_a_log_of_traces_has_the_key_that_proves_the_password() {
    let mut client = Client::new("node".into(), "secret".into(), 0, false);
    let key = client.credentials.to_key("creto".into()).make_key(IntegrityAlgorithm::Sha1);
    let (realm, nonce) = (Realm::new("creto").unwrap(), Nonce::new("once").unwrap());
    client.challenge = Some(Challenge { realm, nonce, key });
    let file = NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_span_events(FmtSpan::NEW)
        .with_ansi(false)
        .with_writer(file.reopen().unwrap())
        .finish();
    let next = tracing::subscriber::with_default(log, || client.poll(Instant::now()));
    assert!(matches!(next, Ok(Next::Send(_))), "{next:?}");
    let log = std::fs::read_to_string(file.path()).unwrap();
    assert!(log.contains("message_add_attribute"), "the library logs what it does: {log}");
    assert!(!log.contains("IntegrityKey"), "{log}");
}

/// The attributes that the client reads, and a few others.
const ATTRIBUTES: &[u16] =
    &[0x6, 0x8, 0x9, 0xc, 0xd, 0x12, 0x13, 0x14, 0x15, 0x16, 0x1c, 0x20, 0x8028];

proptest! {
    #[test]
    fn no_answer_of_a_server_makes_the_client_panic(
        answers in prop::collection::vec(
            (
                prop_oneof![Just([1, 3]), Just([1, 0x13]), Just([0, 0x17]), any::<[u8; 2]>()],
                prop::collection::vec(
                    (
                        prop::sample::select(ATTRIBUTES),
                        prop::collection::vec(any::<u8>(), 0..40),
                        0..3_u16,
                    ),
                    0..6,
                ),
                0..8_usize,
            ),
            1..6,
        ),
        ipv6 in any::<bool>(),
    ) {
        let mut client = Client::new("node".into(), "secret".into(), 0, ipv6);
        let mut now = Instant::now();
        client.admit(&both_families(), now);
        for (kind, attributes, cut) in answers {
            let mut id = [0; 16];
            if let Ok(Next::Send(request)) = client.poll(now) {
                id.copy_from_slice(&request[4..20]);
            }
            let mut body = Vec::new();
            for (name, value, longer) in attributes {
                body.extend(u16::to_be_bytes(name));
                body.extend((value.len() as u16 + longer).to_be_bytes());
                body.extend(&value);
                body.resize(body.len().next_multiple_of(4), 0);
            }
            let length = (body.len() as u16).to_be_bytes();
            let packet = [&kind[..], &length, &id, &body].concat();
            client.receive(&packet[..packet.len() - cut.min(packet.len())], now);
            now += REFRESH_AGAIN;
        }
    }
}
