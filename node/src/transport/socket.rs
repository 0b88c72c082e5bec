//! The members' one UDP socket. It carries QUIC's packets, the questions to STUN servers, and the
//! packets that a relay passes on.
//!
//! A NAT gives each socket its own outside address, so all three have to leave from the same one.
//! The first two bits of a STUN message are zero, and those of a QUIC packet are not (RFC 9443). A
//! relay's packets are known by their sender.

use super::{
    lock,
    nat::turn::{Client, Next, Received, Trouble, is_behind_relay, is_in_channel},
};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::{
    collections::VecDeque,
    fmt,
    io::{self, IoSliceMut},
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Instant,
};
use tokio::sync::{Notify, mpsc};

/// QUIC's longest packet, if the path carries it, as loopback and the networks of many clouds do.
/// Both ends pay for each packet, however short it is.
pub(super) const LONGEST_PACKET: u16 = 6_500;
/// The most packets in one call of the system, which sends no more than 64 KiB.
const PACKETS_AT_ONCE: usize = 65_000 / LONGEST_PACKET as usize;
/// The largest answer that this node reads.
const MAX_ANSWER: usize = 576;
/// The most answers that wait. Further ones are dropped.
const WAITING: usize = 16;

/// A packet that may be an answer of a STUN server.
pub(super) type Answer = Vec<u8>;

/// A relay in use.
struct Relay {
    server: SocketAddr,
    client: Client,
    /// Packets for QUIC, of one read from the system at most.
    passed_on: VecDeque<(SocketAddr, Vec<u8>)>,
}

/// The socket.
pub(super) struct Socket {
    inner: Arc<dyn AsyncUdpSocket>,
    answers: mpsc::Sender<Answer>,
    relay: Mutex<Option<Relay>>,
    /// Notified when the relay's client may have something to do.
    pub(super) stirred: Notify,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Socket").field(&self.inner).finish()
    }
}

impl Socket {
    pub(super) fn new(inner: Arc<dyn AsyncUdpSocket>) -> (Arc<Self>, mpsc::Receiver<Answer>) {
        let (answers, answered) = mpsc::channel(WAITING);
        (
            Arc::new(Self { inner, answers, relay: Mutex::default(), stirred: Notify::new() }),
            answered,
        )
    }

    pub(super) fn send(&self, to: SocketAddr, packet: &[u8]) -> io::Result<()> {
        self.inner.try_send(&Transmit {
            destination: to,
            ecn: None,
            contents: packet,
            segment_size: None,
            src_ip: None,
        })
    }

    /// Uses this relay from now on, or none.
    pub(super) fn set_relay(&self, relay: Option<(SocketAddr, Client)>) {
        *lock(&self.relay) =
            relay.map(|(server, client)| Relay { server, client, passed_on: VecDeque::new() });
    }

    /// Sends what the relay's client wants to send, and returns when it wants to be asked again.
    pub(super) fn drive_relay(
        &self,
        prepare: impl FnOnce(&mut Client),
    ) -> Result<Instant, Trouble> {
        let mut relay = lock(&self.relay);
        let Some(Relay { server, client, .. }) = &mut *relay else { return Err(Trouble::Silent) };
        prepare(client);
        loop {
            match client.poll(Instant::now())? {
                Next::Wait(until) => return Ok(until),
                Next::Send(request) => {
                    if let Err(error) = self.send(*server, &request) {
                        tracing::debug!(%error, "failed to send a request to the relay");
                    }
                }
            }
        }
    }

    /// Packets that a relay passed on, if there are any.
    fn passed_on(&self, buffers: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        let mut relay = lock(&self.relay);
        let Some(relay) = &mut *relay else { return 0 };
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(meta) {
            let Some((from, packet)) = relay.passed_on.pop_front() else { break };
            *meta = RecvMeta { addr: from, stride: packet.len(), ..RecvMeta::default() };
            if let Some(place) = buffer.get_mut(..packet.len()) {
                place.copy_from_slice(&packet);
                meta.len = packet.len();
            }
            count += 1;
        }
        count
    }

    /// Takes out packets that are not QUIC's. Returns whether it did.
    fn takes(&self, packets: &[u8], from: SocketAddr, size: usize) -> bool {
        let mut relay = lock(&self.relay);
        let Some(relay) = relay.as_mut().filter(|relay| relay.server == from) else {
            // The system may hand over several packets of one sender as one. If a stranger sent the
            // first of them in a member's name, the others are the member's. QUIC drops that one.
            let is_alone = packets.len() <= size;
            let is_stun = is_alone && packets.first().is_some_and(|first| *first < 4);
            if is_stun {
                self.answered(packets);
            }
            return is_stun;
        };
        let now = Instant::now();
        for packet in packets.chunks(size.max(1)) {
            match relay.client.receive(packet, now) {
                Received::Packet(peer, packet) => {
                    relay.passed_on.push_back((like(peer, from), packet.to_vec()));
                }
                Received::Taken => self.stirred.notify_one(),
                Received::Other => self.answered(packet),
            }
        }
        true
    }

    fn answered(&self, packet: &[u8]) {
        // The queue is short, because only a few answers are ever awaited.
        if let Ok(place) = self.answers.try_reserve() {
            place.send(packet.get(..packet.len().min(MAX_ANSWER)).unwrap_or_default().to_vec());
        }
    }
}

/// Whether packets to this address reach several machines. None of them can send from there.
fn is_for_many(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_multicast() || address == IpAddr::V4(Ipv4Addr::BROADCAST)
}

/// The form of an IPv4 address that a socket uses which shows others as `example`.
fn like(address: SocketAddrV4, example: SocketAddr) -> SocketAddr {
    match example {
        SocketAddr::V4(_) => address.into(),
        SocketAddr::V6(_) => (address.ip().to_ipv6_mapped(), address.port()).into(),
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        let to = transmit.destination;
        if to.port() == 0 || transmit.src_ip.is_some_and(is_for_many) {
            // Nobody is there; or a stranger wrote to all machines of the network, and QUIC answers
            // from the address that the stranger wrote to. The system refuses such a packet, and
            // after a refusal quinn gives it only one packet in a call, as long as the process runs.
            return Ok(());
        }
        let IpAddr::V4(ip) = to.ip().to_canonical() else { return self.inner.try_send(transmit) };
        if !is_behind_relay(ip.into()) {
            return self.inner.try_send(transmit);
        }
        let peer = SocketAddrV4::new(ip, to.port());
        let size = transmit.segment_size.unwrap_or(transmit.contents.len());
        let wrapped = lock(&self.relay).as_mut().and_then(|relay| {
            let wrapped = relay.client.wrap(peer, transmit.contents, size, Instant::now());
            wrapped.map(|wrapped| (relay.server, wrapped))
        });
        // Without a relay the packet is lost, as on any network.
        let Some((server, (packets, size))) = wrapped else { return Ok(()) };
        if !is_in_channel(&packets) {
            self.stirred.notify_one();
        }
        self.inner.try_send(&Transmit {
            destination: server,
            ecn: None,
            contents: &packets,
            segment_size: transmit.segment_size.map(|_| size),
            src_ip: None,
        })
    }

    fn poll_recv(
        &self,
        context: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let passed_on = self.passed_on(buffers, meta);
        if passed_on > 0 {
            return Poll::Ready(Ok(passed_on));
        }
        let received = self.inner.poll_recv(context, buffers, meta);
        if let Poll::Ready(Ok(count)) = &received {
            for (buffer, meta) in buffers.iter().zip(meta.iter_mut()).take(*count) {
                let packets = buffer.get(..meta.len).unwrap_or_default();
                if self.takes(packets, meta.addr, meta.stride) {
                    // QUIC skips a packet of length 0, and asks for the next ones.
                    meta.len = 0;
                }
            }
        }
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments().min(PACKETS_AT_ONCE)
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use quinn::{Runtime, TokioRuntime};
    use std::net::UdpSocket;

    #[tokio::test]
    async fn a_forged_answer_takes_no_packets_of_a_member_with_it() {
        let inner = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (socket, mut answers) = Socket::new(TokioRuntime.wrap_udp_socket(inner).unwrap());
        let member = "192.0.2.1:9001".parse().unwrap();
        let (forged, packet) = ([0_u8; 100], [0x40_u8; 100]);
        assert!(!socket.takes(&[forged, packet].concat(), member, 100));
        assert!(answers.try_recv().is_err());
        assert!(socket.takes(&forged, member, 100));
        assert_eq!(answers.try_recv().unwrap(), forged);
    }
}
