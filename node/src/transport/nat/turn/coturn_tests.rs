//! The client against a real server, coturn, on loopback.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use std::{
    net::{Ipv6Addr, UdpSocket},
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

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
