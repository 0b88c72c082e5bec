//! The memory that strangers make a real node take goes back to the system.

use crate::{
    cluster::{addresses, birth, http, until},
    process::{admin, start},
};
use cretoai_control::client::ControlClient;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::{io::AsyncWriteExt, net::TcpSocket};

/// The strangers of each address. Their answers are more than a node holds for all readers.
const EACH: usize = 100;
const ADDRESSES: u8 = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_gives_back_the_memory_that_clients_took_who_did_not_read() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let process = start(volume.path(), own, &admin(), 0);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let (_, told) = http(own.clients, "POST /v1/payloads?wait=10000", &[7; 128 << 10]).await;
    let told: serde_json::Value = serde_json::from_slice(&told).unwrap();
    let request = format!(
        "GET /v1/payloads/{} HTTP/1.1\r\nHost: localhost\r\nAccept: application/json\r\n\r\n",
        told["id"].as_str().unwrap()
    );
    let before = process.memory();
    let mut strangers = Vec::new();
    for from in (1..=ADDRESSES).flat_map(|from| [from; EACH]) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4_096).unwrap();
        socket.bind(SocketAddr::from((Ipv4Addr::new(127, 0, 11, from), 0))).unwrap();
        let mut stream = socket.connect(own.clients).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        strangers.push(stream);
    }
    let taken = || process.memory().saturating_sub(before);
    let most = until("a node that holds the answers", async || {
        Some(taken()).filter(|taken| *taken > 60 << 10)
    })
    .await;
    drop(strangers);
    until("the memory to go back", async || (taken() < most / 3).then_some(())).await;
}
