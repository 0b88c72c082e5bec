//! HTTP/2, and the flags for connections.

use crate::{
    callers::{CERTIFICATES, pem, tls_client},
    submit,
    world::{Manner, World, gateway},
};
use axum::body::{Body, to_bytes};
use clap::Parser;
use cretoai_gateway::Arguments;
use futures::StreamExt;
use hyper::{
    Request,
    client::conn::http2::{SendRequest, handshake},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// Well below the default idle timeout.
const LIMIT: Duration = Duration::from_secs(30);

/// An HTTP/2 client, and the task that ends with its connection.
async fn http2(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> (SendRequest<Body>, JoinHandle<()>) {
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
    (sender, tokio::spawn(async move { drop(connection.await) }))
}

fn get(url: &str) -> Request<Body> {
    Request::get(url).body(Body::empty()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alpn_selects_http2_and_its_streams_carry_the_client_certificate() {
    let (world, directory) = (World::new([Manner::Honest; 4]).await, tempfile::tempdir().unwrap());
    let tokens = directory.path().join("tokens.toml");
    let holder = "name = 'shop'\ndns = 'shop.example.com'\nroles = ['read', 'submit']";
    let text = format!("authorities = '''{}'''\n[[certificate]]\n{holder}\n", pem("clients.pem"));
    std::fs::write(&tokens, text).unwrap();
    let flags = [
        format!("--tokens={}", tokens.display()),
        format!("--tls-certificate={CERTIFICATES}/localhost.pem"),
        format!("--tls-key={CERTIFICATES}/localhost.key"),
    ];
    let (_, gateway) = gateway(&world, &flags.each_ref().map(String::as_str)).await;
    let connect = async |certificate| {
        let mut config = tls_client(certificate);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let (tcp, name) = (TcpStream::connect(gateway.clients).await.unwrap(), "localhost");
        let connector = TlsConnector::from(std::sync::Arc::new(config));
        let socket = connector.connect(name.try_into().unwrap(), tcp).await.unwrap();
        assert_eq!(socket.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        http2(socket).await.0
    };
    let stream = || get("https://localhost/v1/stream?from=1");
    assert_eq!(connect(None).await.send_request(stream()).await.unwrap().status(), 401);

    let mut shop = connect(Some("shop")).await;
    let foreign = shop.send_request(get("https://rebound.example/v1/status")).await.unwrap();
    assert_eq!(foreign.status(), 421);
    let events = shop.send_request(stream()).await.unwrap();
    let submission = Request::post("https://localhost/v1/payloads?topic=multiplexed")
        .header("content-type", "application/octet-stream")
        .body(Body::from(vec![7; 128 << 10]));
    let response = shop.send_request(submission.unwrap()).await.unwrap();
    assert_eq!(
        response.status(),
        200,
        "{:?}",
        to_bytes(Body::new(response.into_body()), 999).await
    );
    let (mut events, mut text) = (Body::new(events.into_body()).into_data_stream(), String::new());
    while !text.contains("multiplexed") {
        text += &String::from_utf8_lossy(&events.next().await.unwrap().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_timeout_closes_connections_of_both_versions_but_no_open_stream() {
    let world = World::new([Manner::Honest; 4]).await;
    let (client, gateway) = gateway(&world, &["--idle-timeout-ms=1000"]).await;
    let connect = async || TcpStream::connect(gateway.clients).await.unwrap();
    let (mut reader, _) = http2(connect().await).await;
    let events = reader.send_request(get("http://localhost/v1/stream?from=1")).await.unwrap();
    let (mut sender, connection) = http2(connect().await).await;
    let status = sender.send_request(get("http://localhost/v1/status")).await.unwrap().status();
    assert_eq!(status, 200);
    let (mut http1, mut response) = (connect().await, String::new());
    http1.write_all(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();

    timeout(LIMIT, http1.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && !response.contains("close"), "{response}");
    timeout(LIMIT, connection).await.unwrap().unwrap();
    let id = submit(&client, 1).await.id;
    let (mut events, mut text) = (Body::new(events.into_body()).into_data_stream(), String::new());
    while !text.contains(&id) {
        text += &String::from_utf8_lossy(&events.next().await.unwrap().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ipv6_prefix_sets_the_address_that_a_client_counts_under() {
    if TcpListener::bind("[::1]:0").await.is_err() {
        return eprintln!("skipped: this machine has no IPv6 loopback address");
    }
    for (flags, address) in
        [(&["--listen=[::1]:0"][..], "::"), (&["--listen=[::1]:0", "--ipv6-prefix=128"], "::1")]
    {
        let world = World::new([Manner::Honest; 4]).await;
        let (client, _gateway) = gateway(&world, flags).await;
        submit(&client, 1).await;
        assert_eq!(world.clients(), BTreeSet::from([format!("POST {address}")]));
    }
}

#[test]
fn connection_flags_have_defaults_and_bounds() {
    let parse = |flag| Arguments::try_parse_from(["cretoai-api", "--genesis=g", flag]);
    let defaults = parse("--name=a").unwrap();
    assert_eq!((defaults.idle_timeout_ms, defaults.ipv6_prefix), (75_000, 64));
    for flag in ["--idle-timeout-ms=75", "--ipv6-prefix=0", "--ipv6-prefix=129"] {
        let error = parse(flag).unwrap_err().to_string();
        assert!(error.contains(flag.split('=').next().unwrap()), "{error}");
    }
}
