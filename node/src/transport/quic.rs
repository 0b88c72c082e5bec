//! QUIC's configuration: RFC 9000 with the TLS of `cretoai_control::tls`, windows for lanes of a
//! few MiB, and timers that notice a dead member within three seconds.

use super::{
    ALPN, EPOCHS_ALPN, HISTORY_ALPN, PACKED_ALPN, TransportError,
    nat::stun::Stun,
    socket::{LONGEST_PACKET, Socket as MembersSocket},
};
use aws_lc_rs::hmac;
use cretoai_control::{
    keys::SecretKey,
    tls::{self, Admit, Expect, refusal_of_alert},
};
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, ConnectionError, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, Runtime, TokioRuntime, TransportConfig, VarInt,
    congestion::CubicConfig,
    crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig},
};
use quinn_proto::HashedConnectionIdGenerator;
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::{Arc, Once},
    time::Duration,
};

/// This node is stopping.
pub(super) const CLOSE_SHUTDOWN: VarInt = VarInt::from_u32(0);
/// The two nodes have a newer connection, or both ends are the same node.
pub(super) const CLOSE_SUPERFLUOUS: VarInt = VarInt::from_u32(1);
/// The member broke a rule; the reason says which.
pub(super) const CLOSE_VIOLATION: VarInt = VarInt::from_u32(2);

/// One stream per class and direction of a connection, and one for address records.
const STREAMS: u32 = 4;
/// The most unread bytes of a stream. All three streams together stay below the connection's window
/// and below the limit of unacknowledged bytes, so that an unread stream never blocks the votes.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
const INITIAL_WINDOW: u64 = 256 << 10;
/// How many packets a member receives before it acknowledges them. It acknowledges earlier if a
/// packet is missing or 25 ms have passed. QUIC's default is every second packet, and on an Ethernet
/// one vote has four packets.
const UNACKNOWLEDGED: u32 = 16;
/// The time without a packet after which QUIC sends one that the other end answers. It is longer
/// than the pause between two heartbeats of an idle engine, so that QUIC adds no packets to them.
pub(super) const KEEP_ALIVE: Duration = Duration::from_millis(400);
const IDLE_TIMEOUT_MS: u32 = 3_000;
/// Only the first retransmission of a handshake depends on it. A short time finds a member that has
/// just started soon.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// RFC 9000.
const QUIC_V1: u32 = 1;
const SOCKET_BUFFER: usize = 8 << 20;

/// Binds the socket and makes an endpoint that both listens and dials. The socket also asks STUN
/// servers, if it is told to.
pub(super) fn endpoint(
    listen: SocketAddr,
    key: &SecretKey,
    members: Arc<dyn Admit>,
) -> Result<(quinn::Endpoint, Stun), TransportError> {
    let mut server = tls::server_config(key, members.clone(), PACKED_ALPN)?;
    server.alpn_protocols.extend([ALPN, EPOCHS_ALPN, HISTORY_ALPN].map(Vec::from));
    let server =
        QuicServerConfig::try_from(server).map_err(|e| TransportError::Quic(e.to_string()))?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    server
        .transport_config(Arc::new(transport_config(CONNECTION_WINDOW)))
        .migration(false)
        .max_incoming(128)
        .incoming_buffer_size(64 << 10)
        .incoming_buffer_size_total(4 << 20);
    let client = client(key, Expect::AnyOf(members), &[PACKED_ALPN, ALPN], CONNECTION_WINDOW)?;

    let socket = socket(listen)?;
    // The key of stateless resets is derived from the node's own: after a crash it can tell its
    // peers at once that their connections are gone (RFC 9000, 10.3), instead of leaving them to
    // time out.
    let reset = blake3::derive_key("creto quic stateless reset v1", key.seed());
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset)));
    // An endpoint sends a reset only for a connection id that it recognises as its own. It must
    // therefore recognise the ids from before a crash.
    let ids = connection_ids(key);
    config
        .cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)))
        // Packets whose second bit is random would look like answers of STUN servers (RFC 9443).
        .grease_quic_bit(false)
        .supported_versions(vec![QUIC_V1])
        .max_udp_payload_size(LONGEST_PACKET)
        .map_err(|e| TransportError::Quic(e.to_string()))?;
    let (socket, answers) = MembersSocket::new(socket);
    let mut endpoint = quinn::Endpoint::new_with_abstract_socket(
        config,
        Some(server),
        Arc::clone(&socket) as Arc<dyn AsyncUdpSocket>,
        Arc::new(TokioRuntime),
    )
    .map_err(|source| TransportError::Bind { address: listen, source })?;
    endpoint.set_default_client_config(client);
    Ok((endpoint, Stun { socket, answers }))
}

/// The configuration for dialling nodes with the expected keys. The other end may send so many
/// `unread` bytes.
pub(super) fn client(
    key: &SecretKey,
    expect: Expect,
    protocols: &[&[u8]],
    unread: u32,
) -> Result<quinn::ClientConfig, TransportError> {
    let mut client = tls::client_config(key, expect, ALPN)?;
    client.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    let client =
        QuicClientConfig::try_from(client).map_err(|e| TransportError::Quic(e.to_string()))?;
    let mut client = quinn::ClientConfig::new(Arc::new(client));
    client.transport_config(Arc::new(transport_config(unread)));
    Ok(client)
}

/// Whether a connection negotiated this protocol.
pub(super) fn has_alpn(connection: &quinn::Connection, alpn: &[u8]) -> bool {
    let data = connection.handshake_data();
    let agreed = data.and_then(|data| data.downcast::<HandshakeData>().ok());
    agreed.is_some_and(|agreed| agreed.protocol.as_deref() == Some(alpn))
}

/// A fixed word for why a handshake did not complete.
pub(super) fn refusal_of(error: &ConnectionError) -> &'static str {
    match error {
        ConnectionError::TransportError(error) => {
            // RFC 9001, 4.8: a TLS alert is the error code 0x100 plus the alert.
            let code = u64::from(error.code);
            match u8::try_from(code.wrapping_sub(0x100)) {
                Ok(alert) => refusal_of_alert(alert),
                Err(_) => "handshake",
            }
        }
        ConnectionError::VersionMismatch => "incompatible",
        ConnectionError::TimedOut => "timeout",
        ConnectionError::ConnectionClosed(_)
        | ConnectionError::ApplicationClosed(_)
        | ConnectionError::Reset => "refused_by_peer",
        _ => "handshake",
    }
}

/// The key by which the node recognises its connection ids, even after a restart.
fn connection_ids(key: &SecretKey) -> u64 {
    let derived = blake3::derive_key("creto quic connection ids v1", key.seed());
    derived.first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}

fn transport_config(unread: u32) -> TransportConfig {
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements
        .ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED))
        // Acknowledge a packet after a gap at once, so that the sender notices losses early.
        .reordering_threshold(VarInt::from_u32(1));
    let mut lengths = MtuDiscoveryConfig::default();
    lengths.upper_bound(LONGEST_PACKET);
    let mut config = TransportConfig::default();
    config
        .max_concurrent_uni_streams(VarInt::from_u32(STREAMS))
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(unread))
        .send_window(u64::from(CONNECTION_WINDOW))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))))
        .initial_rtt(INITIAL_RTT)
        .ack_frequency_config(Some(acknowledgements))
        .mtu_discovery_config(Some(lengths))
        .congestion_controller_factory(Arc::new(congestion));
    config
}

/// Binds the port of the members' network. The system never fragments what leaves by it.
pub(super) fn socket(listen: SocketAddr) -> Result<Arc<dyn AsyncUdpSocket>, TransportError> {
    let socket = bind(listen).and_then(|socket| TokioRuntime.wrap_udp_socket(socket));
    socket.map_err(|source| TransportError::Bind { address: listen, source })
}

fn bind(listen: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(listen), Type::DGRAM, Some(Protocol::UDP))?;
    if listen.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // QUIC works with smaller buffers, so a refusal is no error.
    if let Err(error) = socket.set_send_buffer_size(SOCKET_BUFFER) {
        tracing::debug!(%error, "cannot enlarge the UDP send buffer");
    }
    if let Ok(granted) = set_receive_buffer(&socket, SOCKET_BUFFER)
        && granted < SOCKET_BUFFER
    {
        // A process binds the port more than once.
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            tracing::warn!(
                granted,
                requested = SOCKET_BUFFER,
                "the UDP receive buffer is smaller than requested, so bursts may lose packets; run \
                 `sysctl -w net.core.rmem_max={SOCKET_BUFFER}` on the host"
            );
        });
    }
    socket.bind(&listen.into())?;
    Ok(socket.into())
}

/// Requests a receive buffer and returns the size that was granted, which Linux caps silently.
fn set_receive_buffer(socket: &Socket, bytes: usize) -> io::Result<usize> {
    socket.set_recv_buffer_size(bytes)?;
    // Linux reports twice the size, to account for its own bookkeeping.
    Ok(socket.recv_buffer_size()? / 2)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;
    use cretoai_consensus::engine::Timing;
    use cretoai_types::PublicKey;
    use quinn::{Connection, udp::Transmit};
    use quinn_proto::ConnectionIdGenerator;

    #[test]
    fn the_heartbeats_of_an_idle_engine_keep_connections_alive() {
        assert!(KEEP_ALIVE > Timing::default().quiet);
    }

    #[test]
    fn receive_buffer_above_the_system_limit_is_reported_as_smaller() {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        assert_eq!(set_receive_buffer(&socket, 64 << 10).unwrap(), 64 << 10);
        assert!(set_receive_buffer(&socket, 1 << 30).unwrap() < 1 << 30);
    }

    /// The endpoint of a node.
    fn start(seed: u8) -> (quinn::Endpoint, Stun) {
        let key = SecretKey::from_seed(&[seed; 32]).unwrap();
        endpoint("127.0.0.1:0".parse().unwrap(), &key, Arc::new(|_: &PublicKey| true)).unwrap()
    }

    /// Both ends of one connection, the dialling end first.
    async fn connect(one: &quinn::Endpoint, other: &quinn::Endpoint) -> (Connection, Connection) {
        let connecting = one.connect(other.local_addr().unwrap(), "creto").unwrap();
        let (dialled, accepted) =
            tokio::join!(connecting, async { other.accept().await.unwrap().await });
        (dialled.unwrap(), accepted.unwrap())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_asks_the_other_end_for_fewer_acknowledgements() {
        let ((one, _first), (other, _second)) = (start(5), start(6));
        let (dialled, accepted) = connect(&one, &other).await;
        let mut sending = dialled.open_uni().await.unwrap();
        sending.write_all(&[0]).await.unwrap();
        accepted.accept_uni().await.unwrap();
        // The question goes ahead of the first data.
        assert_ne!(dialled.stats().frame_tx.ack_frequency, 0);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn packets_are_longer_than_those_of_an_ethernet_where_the_path_carries_them() {
        let ((one, _first), (other, _second)) = (start(5), start(6));
        let (dialled, accepted) = connect(&one, &other).await;
        let mut sending = dialled.open_uni().await.unwrap();
        sending.write_all(&[0]).await.unwrap();
        let mut receiving = accepted.accept_uni().await.unwrap();
        let all = vec![7_u8; STREAM_WINDOW as usize];
        let mut read = vec![0_u8; all.len()];
        let passes = async {
            while dialled.stats().path.current_mtu <= 1_500 {
                receiving.read_exact(&mut [0]).await.unwrap();
                sending.write_all(&[0]).await.unwrap();
            }
            // The system takes as many of them in one call as QUIC gives it.
            tokio::join!(sending.write_all(&all), receiving.read_exact(&mut read))
        };
        let (sent, received) = tokio::time::timeout(Duration::from_secs(60), passes).await.unwrap();
        assert!(sent.is_ok() && received.is_ok());
    }

    #[tokio::test]
    async fn the_system_takes_as_many_packets_in_one_call_after_an_answer_to_port_0() {
        let (_endpoint, Stun { socket, .. }) = start(5);
        let before = socket.max_transmit_segments();
        let answer = Transmit {
            destination: "127.0.0.1:0".parse().unwrap(),
            ecn: None,
            contents: &[0; 100],
            segment_size: None,
            src_ip: None,
        };
        socket.try_send(&answer).unwrap();
        assert_eq!(socket.max_transmit_segments(), before);
    }

    #[tokio::test]
    async fn the_system_takes_as_many_packets_in_one_call_after_a_packet_to_everybody() {
        let (_endpoint, Stun { socket, .. }) = start(5);
        let before = socket.max_transmit_segments();
        for written_to in ["224.0.0.1", "255.255.255.255"] {
            let answer = Transmit {
                destination: "127.0.0.1:9".parse().unwrap(),
                ecn: None,
                contents: &[0; 100],
                segment_size: None,
                src_ip: Some(written_to.parse().unwrap()),
            };
            socket.try_send(&answer).unwrap();
            assert_eq!(socket.max_transmit_segments(), before, "{written_to}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_packet_of_a_connection_is_taken_for_an_answer_of_a_stun_server() {
        let ((one, mut first), (other, mut second)) = (start(5), start(6));
        let (dialled, accepted) = connect(&one, &other).await;
        // Each frame is a packet of its own, because it is read before the next one is sent.
        let mut sending = dialled.open_uni().await.unwrap();
        sending.write_all(&[0]).await.unwrap();
        let mut receiving = accepted.accept_uni().await.unwrap();
        let mut byte = [0];
        receiving.read_exact(&mut byte).await.unwrap();
        for n in 0..500_u32 {
            sending.write_all(&[n as u8]).await.unwrap();
            receiving.read_exact(&mut byte).await.unwrap();
        }
        assert!(first.answers.try_recv().is_err() && second.answers.try_recv().is_err());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn connections_of_the_time_before_a_crash_are_reset() {
        let key = SecretKey::from_seed(&[5; 32]).unwrap();
        let (started, _) =
            endpoint("127.0.0.1:0".parse().unwrap(), &key, Arc::new(|_: &PublicKey| true)).unwrap();
        // This is a packet for a connection of an earlier process of this node: a short header, one
        // of its connection ids, and random bytes in place of ciphertext.
        let id = HashedConnectionIdGenerator::from_key(connection_ids(&key)).generate_cid();
        let packet = [&[0x40][..], &id[..], &[7; 200][..]].concat();
        let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
        peer.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        let to = started.local_addr().unwrap();
        let answered = (0..50).find_map(|_| {
            peer.send_to(&packet, to).unwrap();
            let mut answer = [0; 1500];
            peer.recv(&mut answer).ok()
        });
        let length = answered.expect("no reset within 10 s");
        assert!((21..packet.len()).contains(&length), "{length} bytes");
    }
}
