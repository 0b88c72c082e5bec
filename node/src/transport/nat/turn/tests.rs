//! The client against constructed messages.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::transport::socket::LONGEST_PACKET;
use proptest::prelude::*;
use std::net::Ipv6Addr;
use tempfile::NamedTempFile;
use tracing_subscriber::fmt::format::FmtSpan;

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
    cretoai_test_support::own_process::in_own_process(|| {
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
    });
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
