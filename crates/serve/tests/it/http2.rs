//! HTTP/2 under the limits of HTTP/1.1.

use crate::support::{LARGE, connect, gated, honest, serve, serve_by, until};
use bytes::Bytes;
use cretoai_serve::{Arriving, Caller, Limits};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, StatusCode,
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{net::SocketAddr, sync::atomic::Ordering, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
    time::timeout,
};

type Sender = SendRequest<Full<Bytes>>;

/// The client preface, with an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const SHORT: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(20);

fn limits(places: usize) -> Limits {
    Limits { http2_streams: Limits::HTTP2_STREAMS, linger: SHORT, ..Limits::new(places) }
}

/// A client at 127.0.0.`last` with this stream window, and the task of its connection.
async fn client(last: u8, to: SocketAddr, window: u32) -> (Sender, JoinHandle<()>) {
    let socket = TokioIo::new(connect(last, to, None).await);
    let mut builder = Builder::new(TokioExecutor::new());
    let handshake = builder.initial_stream_window_size(window).handshake(socket);
    let (sender, connection) = handshake.await.unwrap();
    (sender, tokio::spawn(async move { drop(connection.await) }))
}

fn post(path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    Request::post(format!("http://ledger.test{path}")).body(Full::new(body.into())).unwrap()
}

async fn body(response: Response<Incoming>) -> Bytes {
    response.into_body().collect().await.unwrap().to_bytes()
}

/// The type of the next frame, or nothing at the end of the connection.
async fn next_frame(socket: &mut TcpStream) -> Option<u8> {
    let mut head = [0; 9];
    timeout(LIMIT, socket.read_exact(&mut head)).await.unwrap().ok()?;
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    socket.read_exact(&mut vec![0; length as usize]).await.ok()?;
    Some(head[3])
}

#[tokio::test]
async fn both_versions_share_a_port_and_bodies_exceed_the_windows() {
    let served = serve(limits(64)).await;
    let (mut sender, _) = client(1, served.at, 65_535).await;
    let large = Bytes::from(vec![5; 3 << 20]);
    assert!(body(sender.send_request(post("/", large.clone())).await.unwrap()).await == large);
    honest(1, served.at).await;
}

#[tokio::test]
async fn preface_is_recognized_in_pieces_and_only_where_enabled() {
    let served = serve(limits(64)).await;
    let mut socket = connect(1, served.at, None).await;
    socket.write_all(&PREFACE[..1]).await.unwrap();
    honest(2, served.at).await;
    socket.write_all(&PREFACE[1..]).await.unwrap();
    assert_eq!(next_frame(&mut socket).await, Some(SETTINGS));

    let served = serve(Limits::new(64)).await;
    let (mut sender, _) = client(1, served.at, 65_535).await;
    assert!(sender.send_request(post("/", "")).await.is_err());
}

#[tokio::test]
async fn request_and_response_keep_the_meaning_of_http1() {
    let service = |request: Request<Arriving>| async move {
        assert!(request.extensions().get::<Caller>().is_some());
        let seen = format!("{:?} {}", request.headers()["host"], request.uri());
        let connection = if request.uri() == "/close" { "close" } else { "keep-alive" };
        Response::builder().header("connection", connection).body(Full::from(seen)).unwrap()
    };
    let served = serve_by(limits(64), service).await;
    let (mut sender, connection) = client(1, served.at, 65_535).await;
    let mut request = post("/a?b", "");
    request.headers_mut().insert("host", "localhost".parse().unwrap());
    assert_eq!(body(sender.send_request(request).await.unwrap()).await, "\"ledger.test\" /a?b");

    let head = Request::head("http://a/").body(Full::default()).unwrap();
    let response = sender.send_request(head).await.unwrap();
    assert_eq!(response.headers()["content-length"], "5");
    assert!(body(response).await.is_empty());

    for (bytes, status) in [(32_000, 200), (40_000, 431)] {
        let mut request = post("/", "");
        request.headers_mut().insert("x", "a".repeat(bytes).parse().unwrap());
        assert_eq!(sender.send_request(request).await.unwrap().status(), status);
    }
    assert!(!body(sender.send_request(post("/close", "")).await.unwrap()).await.is_empty());
    timeout(LIMIT, connection).await.unwrap().unwrap();
}

#[tokio::test]
async fn streams_count_against_the_share_and_a_reset_frees_the_slot() {
    let (served, gate, at_work) = gated(limits(16)).await;
    let at_work =
        async |count| until("the count", || at_work.load(Ordering::Relaxed) == count).await;
    let (mut sender, _) = client(2, served.at, 65_535).await;
    // The connection has the fourth slot.
    let mut waiting: Vec<_> = (0..3).map(|_| sender.send_request(post("/wait", ""))).collect();
    at_work(3).await;
    let refused = sender.send_request(post("/", "")).await.unwrap();
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(refused.headers()["retry-after"], "1");
    assert!(String::from_utf8_lossy(&body(refused).await).contains("too_many_connections"));
    assert_eq!(served.counts.of("share"), 1);
    honest(3, served.at).await;

    drop(waiting.pop());
    at_work(2).await;
    assert_eq!(sender.send_request(post("/", "")).await.unwrap().status(), StatusCode::OK);
    gate.add_permits(2);
    for response in waiting {
        assert_eq!(response.await.unwrap().status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn flood_of_streams_leaves_the_reserve_to_other_connections_of_its_address() {
    let (served, gate, in_flight) = gated(Limits { share: 40, reserve: 4, ..limits(64) }).await;
    let (mut flood, _) = client(2, served.at, 65_535).await;
    let responses: Vec<_> = (0..60).map(|_| flood.send_request(post("/wait", ""))).collect();
    let admitted = || in_flight.load(Ordering::Relaxed);
    until("the flood", || admitted() + served.counts.of("share") == 60).await;
    let (mut light, _) = client(2, served.at, 65_535).await;
    assert_eq!(light.send_request(post("/", "")).await.unwrap().status(), StatusCode::OK);
    honest(2, served.at).await;
    gate.add_permits(60);
    let mut succeeded = 0;
    for response in responses {
        succeeded += usize::from(response.await.unwrap().status() == StatusCode::OK);
    }
    assert_eq!(succeeded, 35, "the connection has one permit too");
}

#[tokio::test]
async fn refused_stream_evicts_no_connection() {
    let (served, gate, in_flight) =
        gated(Limits { share: 2, grace: Duration::ZERO, head: LIMIT, ..limits(3) }).await;
    let mut idle = connect(2, served.at, None).await;
    let (mut sender, _) = client(2, served.at, 65_535).await;
    let admitted = sender.send_request(post("/wait", ""));
    until("the first stream", || in_flight.load(Ordering::Relaxed) == 1).await;
    let refused = sender.send_request(post("/", "")).await.unwrap();
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    gate.add_permits(1);
    assert_eq!(admitted.await.unwrap().status(), StatusCode::OK);
    idle.write_all(PREFACE).await.unwrap();
    assert_eq!(next_frame(&mut idle).await, Some(SETTINGS));
}

#[tokio::test]
async fn stream_without_its_body_is_evicted_from_a_full_port() {
    let (served, _gate, at_work) = gated(Limits { share: 2, ..limits(2) }).await;
    let mut socket = connect(2, served.at, None).await;
    // HEADERS for POST http:///, without END_STREAM.
    let headers = b"\0\0\x03\x01\x04\0\0\0\x01\x83\x86\x84";
    socket.write_all(&[PREFACE, headers].concat()).await.unwrap();
    until("the stream", || at_work.load(Ordering::Relaxed) == 1).await;
    honest(3, served.at).await;
    while next_frame(&mut socket).await.unwrap() != RST_STREAM {}
    assert_eq!(served.counts.of("evicted"), 1);
}

#[tokio::test]
async fn rejected_upload_is_not_reset_before_its_client_can_end_it() {
    let served = serve(Limits { linger: LIMIT, head: SHORT, ..limits(64) }).await;
    let mut socket = connect(1, served.at, None).await;
    // HEADERS for POST http:///refuse, without END_STREAM.
    let headers = b"\0\0\x0b\x01\x04\0\0\0\x01\x83\x86\x04\x07/refuse";
    socket.write_all(&[PREFACE, headers].concat()).await.unwrap();
    while next_frame(&mut socket).await.unwrap() != DATA {}
    // DATA with END_STREAM.
    socket.write_all(b"\0\0\x01\0\x01\0\0\0\x01x").await.unwrap();
    assert_eq!(next_frame(&mut socket).await, Some(GOAWAY));
}

#[tokio::test]
async fn unread_response_is_reset_and_its_connection_goes_on() {
    for window in [0, 1] {
        let served = serve(Limits { stall: SHORT, head: 3 * SHORT, ..limits(64) }).await;
        let (mut sender, _) = client(1, served.at, window).await;
        let response = sender.send_request(post("/large", "")).await.unwrap();
        until("the stall", || served.counts.of("stalled") == 1).await;
        until("the idle timeout", || served.counts.of("silent") == 1).await;
        assert!(response.into_body().collect().await.is_err());
    }
}

#[tokio::test]
async fn unread_response_that_cannot_be_reset_closes_its_connection() {
    let served = serve(Limits { stall: SHORT, ..limits(64) }).await;
    let (mut sender, connection) = client(1, served.at, 1).await;
    let _unread = sender.send_request(post("/", "hello")).await.unwrap();
    timeout(LIMIT, connection).await.unwrap().unwrap();
    assert_eq!(served.counts.of("stalled"), 1);
}

#[tokio::test]
async fn event_stream_outlasts_the_stall_and_idle_limits() {
    let served = serve(Limits { stall: SHORT, head: SHORT, ..limits(64) }).await;
    let (mut sender, _) = client(1, served.at, 16_384).await;
    let events = sender.send_request(post("/events", "")).await.unwrap();
    let (mut other, _) = client(1, served.at, 0).await;
    let _unread = other.send_request(post("/large", "")).await.unwrap();
    until("the other's stall", || served.counts.of("stalled") == 1).await;
    until("the other's close", || served.counts.open.load(Ordering::Relaxed) == 1).await;
    assert_eq!(body(events).await.len(), LARGE);
}

#[tokio::test]
async fn idle_or_old_connection_is_closed_even_if_it_ignores_goaway() {
    for limits in [Limits { head: SHORT, ..limits(64) }, Limits { age: SHORT, ..limits(64) }] {
        let served = serve(limits).await;
        let mut socket = connect(1, served.at, None).await;
        socket.write_all(PREFACE).await.unwrap();
        while next_frame(&mut socket).await.unwrap() != GOAWAY {}
        while next_frame(&mut socket).await.is_some() {}
    }
}

#[tokio::test]
async fn shutdown_sends_goaway_and_finishes_open_streams() {
    let (served, gate, at_work) = gated(Limits { drain: LIMIT, ..limits(64) }).await;
    let (mut sender, _) = client(1, served.at, 65_535).await;
    let waiting = sender.send_request(post("/wait", "hello"));
    let mut idle = connect(1, served.at, None).await;
    idle.write_all(PREFACE).await.unwrap();
    assert_eq!(next_frame(&mut idle).await, Some(SETTINGS));
    until("the request", || at_work.load(Ordering::Relaxed) == 1).await;
    served.close.send_replace(true);
    while next_frame(&mut idle).await.unwrap() != GOAWAY {}
    gate.add_permits(1);
    assert_eq!(body(waiting.await.unwrap()).await, "hello");
    served.ended.await.unwrap();
}

#[tokio::test]
async fn body_is_complete_only_after_end_stream() {
    const HEADERS: u8 = 1;
    let frame = |kind: u8, flags: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
    };
    // Each handler hands out a channel, on which it then sends the body if that was complete.
    let (started, mut handlers) = tokio::sync::mpsc::unbounded_channel();
    let service = move |request: Request<Arriving>| {
        let (complete, receiver) = tokio::sync::oneshot::channel();
        started.send(receiver).unwrap();
        async move {
            if let Ok(body) = request.into_body().collect().await {
                complete.send(body.to_bytes()).unwrap();
            }
            Response::new(Full::default())
        }
    };
    let served = serve_by(limits(64), service).await;
    for (name, last, expected) in [
        ("END_STREAM", frame(DATA, 1, b"0000"), Some("transfer 1000000")),
        ("trailers", frame(HEADERS, 5, b"\x00\x01a\x01b"), Some("transfer 100")),
        ("NO_ERROR", frame(RST_STREAM, 0, &[0, 0, 0, 0]), None),
        ("CANCEL", frame(RST_STREAM, 0, &[0, 0, 0, 8]), None),
    ] {
        let mut socket = connect(1, served.at, None).await;
        // POST http://a/ in HPACK.
        let head = frame(HEADERS, 4, b"\x83\x86\x84\x01\x01a");
        socket
            .write_all(&[PREFACE, &head, &frame(DATA, 0, b"transfer 100")].concat())
            .await
            .unwrap();
        let handler = timeout(LIMIT, handlers.recv()).await.unwrap().unwrap();
        socket.write_all(&last).await.unwrap();
        let body = timeout(LIMIT, handler).await.unwrap().ok();
        assert_eq!(body, expected.map(Bytes::from), "{name}");
    }
}
