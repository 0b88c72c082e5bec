//! Members that are behind a NAT, on loopback.

use crate::transport::{Node, eventually, key, members, ports, start_among};
use cretoai_node::{
    config::{Discovery, NatSection},
    transport::Seeker,
};
use cretoai_types::Hash;
use std::{
    net::{SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};
use tokio::{net::UdpSocket, task::JoinHandle};

/// Lets member `n` exchange signed addresses with the others. It finds nobody by itself: it is the
/// only node of its DHT.
pub(crate) fn exchange_addresses(node: &Node, n: u8, nat: &NatSection) {
    let [dht] = ports::<1>();
    let SocketAddr::V4(own) = dht else { panic!("{dht}") };
    let discovery = Discovery::Dht { port: own.port(), bootstrap: vec![own] };
    let chain_id = Hash([7; 32]);
    let seeker = Seeker { discovery: &discovery, chain_id, key: Arc::new(key(n)), nat };
    node.transport.find(&seeker).unwrap();
}

/// A STUN server (RFC 8489) that sees every client at `outside`.
async fn stun_server(outside: SocketAddrV4) -> (SocketAddr, JoinHandle<()>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let cookie = 0x2112_a442_u32;
    let serving = tokio::spawn(async move {
        let mut question = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut question).await {
            assert!(length == 20 && question.starts_with(&[0, 1, 0, 0]), "no binding request");
            let answer = [
                &[1, 1, 0, 12][..],
                &question[4..20],
                &[0, 0x20, 0, 8, 0, 1],
                &(outside.port() ^ 0x2112).to_be_bytes(),
                &(outside.ip().to_bits() ^ cookie).to_be_bytes(),
            ];
            socket.send_to(&answer.concat(), client).await.unwrap();
        }
    });
    (address, serving)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_dial_the_outside_address_that_a_stun_server_told_another_one() {
    let outside = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let SocketAddr::V4(address) = outside.local_addr().unwrap() else { panic!("not IPv4") };
    let (server, serving) = stun_server(address).await;
    let stun_servers = vec![format!("localhost:{}", server.port()).parse().unwrap()];
    is_dialled(&outside, &NatSection { stun_servers, ..NatSection::default() }).await;
    serving.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_dial_the_outside_address_in_the_configuration_of_another_one() {
    let outside = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let external_address = outside.local_addr().ok();
    is_dialled(&outside, &NatSection { external_address, ..NatSection::default() }).await;
}

/// Waits until members dial `outside`, where a NAT would be that forwards this port to another one.
async fn is_dialled(outside: &UdpSocket, behind_nat: &NatSection) {
    let address = outside.local_addr().unwrap();
    let addresses = ports::<3>();
    let known = members(3);
    // Nothing blocks the first member's local address, and nobody dials a connected member. So the
    // first does not know the third, and the others start only when it has its outside address.
    let first = start_among(0, &addresses, &known[..2], &[]).await;
    exchange_addresses(&first, 0, behind_nat);
    eventually("the outside address", || {
        first.transport.nat().is_some_and(|nat| nat.outside == Some(address.to_string()))
    })
    .await;
    let second = start_among(1, &addresses, &known, &addresses[..1]).await;
    let third = start_among(2, &addresses, &known, &addresses[1..2]).await;
    exchange_addresses(&second, 1, &NatSection::default());
    exchange_addresses(&third, 2, &NatSection::default());
    let mut packet = [0; 1500];
    let dialled = tokio::time::timeout(Duration::from_secs(15), outside.recv_from(&mut packet));
    let (_, caller) = dialled.await.expect("nobody dialled within 15 s").unwrap();
    assert!(addresses[1..].contains(&caller), "{caller}");
}
