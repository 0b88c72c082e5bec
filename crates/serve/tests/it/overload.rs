//! An HTTP/1.1 client that has more requests in flight than its address may.

use crate::support::{Served, ask, connect, gated, honest, until};
use bytes::Bytes;
use cretoai_serve::Limits;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

const MINUTE: Duration = Duration::from_secs(60);

async fn client(served: &Served) -> SendRequest<Full<Bytes>> {
    let socket = TokioIo::new(connect(2, served.at, None).await);
    let (sender, connection) = handshake(socket).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn post(path: &str, bytes: usize) -> Request<Full<Bytes>> {
    Request::post(path).header("host", "x").body(vec![7; bytes].into()).unwrap()
}

#[tokio::test]
async fn excess_request_gets_503_and_its_connection_is_served_later() {
    let (served, gate, in_flight) = gated(Limits { linger: MINUTE, ..Limits::new(4) }).await;
    let mut first = client(&served).await;
    let admitted = first.send_request(post("/wait", 0));
    until("the first request", || in_flight.load(Ordering::Relaxed) == 1).await;
    let mut second = client(&served).await;
    for bytes in [0, 512, 128 << 10] {
        let refused = second.send_request(post("/", bytes)).await.unwrap();
        assert_eq!(refused.status(), 503);
        assert_eq!(refused.headers()["retry-after"], "1");
        let problem = refused.collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&problem).contains("too_many_connections"));
        second.ready().await.unwrap();
    }
    assert_eq!(served.counts.of("share"), 3);
    honest(3, served.at).await;
    let head = b"POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n";
    let refused = ask(2, served.at, head).await;
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");

    gate.add_permits(1);
    assert_eq!(admitted.await.unwrap().status(), 200);
    assert_eq!(second.send_request(post("/", 512)).await.unwrap().status(), 200);
    assert_eq!(served.counts.of("evicted"), 0);
}

#[tokio::test]
async fn address_that_fills_the_port_is_refused_while_others_are_served() {
    let (served, ..) = gated(Limits { grace: MINUTE, ..Limits::new(4) }).await;
    let mut idle = Vec::new();
    while idle.len() < 4 {
        idle.push(client(&served).await);
    }
    let refused = ask(2, served.at, b"").await;
    assert!(refused.starts_with("HTTP/1.1 503") && refused.contains("Retry-After: 1"), "{refused}");
    honest(3, served.at).await;
    drop(idle);
}

#[tokio::test]
async fn full_port_evicts_a_silent_connection_only_after_the_default_grace_period() {
    let (served, ..) = gated(Limits::new(1)).await;
    let before_connect = Instant::now();
    let _silent = connect(2, served.at, None).await;
    until("the silent connection", || served.counts.open.load(Ordering::Relaxed) == 1).await;
    honest(3, served.at).await;
    // A lower bound holds on a host of any speed.
    assert!(before_connect.elapsed() >= Duration::from_millis(100));
    until("the eviction", || served.counts.of("evicted") == 1).await;
}
