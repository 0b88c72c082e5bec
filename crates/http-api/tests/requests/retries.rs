//! Retries of intake requests without a name, against a chain that stops and resumes.

use super::{Backend, NOW, router};
use axum::{body::Body, http::Request};
use cretoai_client::api::Place;
use cretoai_entry::{Content, Entry, Stored};
use cretoai_http_api::{
    Description, GATHER, Layered, Lookup, PAYLOAD_LIST, Progress, RELAYED, Sender,
};
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use cretoai_types::{Hash, Outcome, Payload, Sequence, encode};
use http_body_util::BodyExt;
use serde_json::Value;
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};

const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");
const PLACE: Place = Place {
    sequence: Sequence(1),
    index: 0,
    chain_hash: Hash::ZERO,
    time_ms: 0,
    outcome: Outcome::Executed,
};

/// A chain that executes a number of payloads, and then has no quorum.
pub(super) struct Chain {
    started: Instant,
    remaining: usize,
    /// Whether further payloads are refused, instead of being pending.
    is_full: bool,
    pending: Vec<Payload>,
    executed: Vec<(Hash, Payload, Instant)>,
}

impl Chain {
    pub(super) fn time_ms(&self) -> u64 {
        NOW + self.started.elapsed().as_millis() as u64
    }

    pub(super) fn is_too_late(&self, payload: &Payload) -> bool {
        self.remaining > 0 && self.time_ms() > payload.valid_until_ms
    }

    pub(super) const fn refuses(&self) -> bool {
        self.is_full && self.remaining == 0
    }

    pub(super) fn submit(&mut self, payload: Payload) -> Progress {
        let id = payload.id(Hash::ZERO);
        if self.lookup(id).is_some() {
            return Progress::Ordered(PLACE);
        }
        if self.remaining == 0 {
            self.pending.push(payload);
            return Progress::Pending;
        }
        self.remaining -= 1;
        self.executed.push((id, payload, Instant::now()));
        Progress::Ordered(PLACE)
    }

    pub(super) fn lookup(&self, id: Hash) -> Option<Lookup> {
        self.executed.iter().any(|(other, ..)| *other == id).then_some(Lookup::Void(PLACE))
    }
}

struct Server {
    backend: Arc<Backend>,
    router: Layered,
}

impl Server {
    fn new(remaining: usize) -> Self {
        let chain = Chain {
            started: Instant::now(),
            remaining,
            is_full: false,
            pending: vec![],
            executed: vec![],
        };
        let chain = Some(Mutex::new(chain));
        let backend = Arc::new(Backend { chain, accepts_relays: true, ..Backend::default() });
        let description = Description { title: "", tokens: false, rates: false };
        Self { router: router(backend.clone(), 0, description), backend }
    }

    fn chain(&self) -> MutexGuard<'_, Chain> {
        self.backend.chain.as_ref().unwrap().lock().unwrap()
    }

    /// The quorum returns, and a waiting proposal executes this many of the pending payloads.
    fn resume(&self, proposed: usize) {
        let mut chain = self.chain();
        chain.remaining = usize::MAX;
        for payload in std::mem::take(&mut chain.pending).into_iter().take(proposed) {
            chain.submit(payload);
        }
    }

    async fn send(&self, request: Request<Body>) -> (u16, Value) {
        let (head, body) = self.router.handle(request).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        (head.status.as_u16(), serde_json::from_slice(&body).unwrap_or_default())
    }

    async fn post(&self, path: &str, headers: &[(&str, &str)], body: &str) -> u16 {
        self.send(request(path, headers, body)).await.0
    }

    fn entries(&self) -> Vec<(Hash, Entry)> {
        let entry = |(id, payload, _): &(Hash, Payload, _)| match cretoai_entry::read(&payload.data)
        {
            Some(Stored::Entry(entry)) => Some((*id, entry)),
            _ => None,
        };
        self.chain().executed.iter().filter_map(entry).collect()
    }
}

fn request(path: &str, headers: &[(&str, &str)], body: &str) -> Request<Body> {
    let request = headers.iter().fold(Request::post(path), |all, one| all.header(one.0, one.1));
    request.body(body.to_owned().into()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn retry_adds_no_copy_on_any_route_however_long_the_outage_lasts() {
    let json = ("content-type", "application/json");
    let otlp = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{},{}]}]}]}"#;
    let cloud_event =
        [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "s"), ("ce-type", "t")];
    for (path, headers, body, events) in [
        ("/v1/intake/audit", &[NDJSON][..], "{}\n{}", 2),
        ("/v1/intake/audit/batch", &[json, ("idempotency-key", "k")], "[1,2]", 2),
        ("/v1/intake/audit", &[("valid-until", "1767225644000")], "line", 1),
        ("/v1/intake/audit", &cloud_event, "data", 1),
        ("/v1/intake/audit/v1/logs", &[json], otlp, 2),
        ("/services/collector", &[], r#"{"event":1}{"event":2}"#, 2),
        ("/services/collector/raw?host=a", &[], "a\nb", 2),
    ] {
        for failures in [1, 3] {
            let server = Server::new(0);
            for _ in 0..failures {
                assert_eq!(server.post(path, headers, body).await, 503, "{path}");
            }
            server.resume(usize::MAX);
            assert_eq!(server.post(path, headers, body).await, 200, "{path}");
            assert_eq!(server.entries().len(), events, "{path} {headers:?}");
            // That 200 has used the write up, so an equal request is a new event.
            assert_eq!(server.post(path, headers, body).await, 200);
            assert_eq!(server.entries().len(), 2 * events, "{path} {headers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retry_stores_what_has_expired_and_lists_the_ids_of_both_attempts() {
    let lines: Vec<String> = (0..1_100).map(|number| number.to_string()).collect();
    let send = || request("/v1/intake/audit?ids=true", &[NDJSON], &lines.join("\n"));
    let server = Server::new(1_030);
    assert_eq!(server.send(send()).await.0, 503);
    sleep(Duration::from_secs(3_600)).await;
    server.resume(10);
    let (status, response) = server.send(send()).await;
    let (ids, entries): (Vec<Hash>, Vec<Entry>) = server.entries().into_iter().unzip();
    assert_eq!((status, entries.len()), (200, 1_100));
    assert_eq!(response["ids"], ids.iter().map(Hash::to_string).collect::<Value>());
    let request_id = entries[0].metadata.id.trim_end_matches("-0");
    for (position, entry) in entries.iter().enumerate() {
        assert_eq!(entry.metadata.id, format!("{request_id}-{position}"));
    }
}

#[tokio::test(start_paused = true)]
async fn retry_keeps_what_was_stored_before_a_refusal() {
    let server = Server::new(2);
    server.chain().is_full = true;
    assert_eq!(server.post("/v1/intake/audit", &[], "1\n2\n3").await, 503);
    server.resume(0);
    assert_eq!(server.post("/v1/intake/audit", &[], "1\n2\n3").await, 200);
    assert_eq!(server.entries().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn retry_keeps_the_stored_parts_of_a_large_event() {
    let body = format!("first\n{}\nlast", "x".repeat(300 << 10));
    // The request has three entries and four parts, and fails after each number of them.
    for stored in 0..7 {
        let server = Server::new(stored);
        assert_eq!(server.post("/v1/intake/audit", &[], &body).await, 503);
        sleep(Duration::from_secs(60)).await;
        server.resume(0);
        assert_eq!(server.post("/v1/intake/audit", &[], &body).await, 200);
        let (entries, chain) = (server.entries(), server.chain());
        assert_eq!((entries.len(), chain.executed.len()), (3, 7));
        let ids = chain.executed[1..5].iter().map(|(id, ..)| *id).collect();
        assert_eq!(entries[1].1.content, Content::Parts { size: 300 << 10, ids });
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_differs_in_anything_takes_nothing_over() {
    let first =
        |id| [("ce-specversion", "1.0"), ("ce-id", id), ("ce-source", "s"), ("ce-type", "t")];
    let server = Server::new(0);
    assert_eq!(server.post("/v1/intake/audit", &first("1"), "data").await, 503);
    server.resume(usize::MAX);
    let mut of_another_sender = request("/v1/intake/audit", &first("1"), "data");
    of_another_sender.extensions_mut().insert(Sender("other".into()));
    let others = [
        of_another_sender,
        request("/v1/intake/other", &first("1"), "data"),
        request("/v1/intake/audit/batch", &first("1"), "data"),
        request("/v1/intake/audit?subject=s", &first("1"), "data"),
        request("/v1/intake/audit", &first("2"), "data"),
        request("/v1/intake/audit", &[&first("1")[..], &[NDJSON]].concat(), "data"),
        request("/v1/intake/audit", &first("1"), "data "),
        request(
            "/v1/intake/audit",
            &[&first("1")[..], &[("idempotency-key", "k")]].concat(),
            "data",
        ),
    ];
    for (before, other) in others.into_iter().enumerate() {
        assert_eq!((server.send(other).await.0, server.entries().len()), (200, before + 2));
    }
}

#[tokio::test(start_paused = true)]
async fn equal_deliveries_with_different_keys_are_two_events() {
    let server = Server::new(0);
    let post = async |key| server.post("/v1/intake/a", &[("idempotency-key", key)], "login").await;
    assert_eq!(post("delivery-1").await, 503);
    server.resume(usize::MAX);
    assert_eq!((post("delivery-2").await, server.entries().len()), (200, 2));
    assert_eq!((post("delivery-1").await, server.entries().len()), (200, 2));
}

#[tokio::test(start_paused = true)]
async fn equal_requests_that_are_cancelled_at_once_are_separate_events() {
    let server = Server::new(0);
    for _ in 0..10 {
        let post = server.post("/v1/intake/audit", &[], "failed login");
        assert!(timeout(Duration::from_millis(100), post).await.is_err());
    }
    server.resume(usize::MAX);
    assert_eq!(server.entries().len(), 10);
}

#[tokio::test(start_paused = true)]
async fn cancelled_write_is_taken_over_by_one_of_two_equal_requests() {
    let server = Server::new(0);
    let post = || server.post("/v1/intake/audit", &[], "alive");
    assert!(timeout(Duration::from_secs(1), post()).await.is_err());
    server.resume(usize::MAX);
    assert_eq!(tokio::join!(post(), post()), (200, 200));
    assert_eq!(server.entries().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn batches_of_two_gateways_reach_the_ledger_together() {
    let server = Server::new(usize::MAX);
    let relay = async |key: u8, after_ms: u64| {
        sleep(Duration::from_millis(after_ms)).await;
        let payload =
            Payload { key: [key; 16], valid_until_ms: NOW + 9_000, topic: None, data: vec![1] };
        let request = Request::post("/v1/payloads:batch").header("content-type", PAYLOAD_LIST);
        let request = request.header(RELAYED, 1).header(GATHER, 25);
        server.send(request.body(encode(&vec![payload]).into()).unwrap()).await.0
    };
    assert_eq!(tokio::join!(relay(0, 0), relay(1, 20), relay(2, 40)), (202, 202, 202));
    let times: Vec<Instant> = server.chain().executed.iter().map(|(.., at)| *at).collect();
    assert!(times[0] == times[1] && times[1] < times[2]);
}

pub(super) struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends an event, and closes that direction after `wait`. It returns once the server's probe has
/// arrived, which comes while the write is pending. Closing the stream without reading that sends a
/// reset.
async fn half_closed_request(server: &Server, wait: Duration) -> (TcpStream, watch::Sender<bool>) {
    const REQUEST: &[u8] = b"POST /v1/intake/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1";
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(any, "", Limits::new(8)).await.unwrap();
    let (address, router) = (listener.local_addr().unwrap(), server.router.clone());
    let service = move |request: Request<Arriving>| router.handle(request.map(Body::new));
    let (open, closing) = watch::channel(false);
    tokio::spawn(listener.serve(service, Arc::new(Unwatched), closing));

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(REQUEST).await.unwrap();
    if !wait.is_zero() {
        while server.chain().pending.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(wait).await;
    }
    stream.shutdown().await.unwrap();
    stream.peek(&mut [0]).await.unwrap();
    (stream, open)
}

#[tokio::test]
async fn retry_that_arrives_before_the_reset_of_the_first_attempt_adds_no_copy() {
    let server = Server::new(0);
    let (stream, _open) = half_closed_request(&server, CLIENT_TIMEOUT).await;
    // The clock advances only when all tasks wait, so a busy host cannot reorder these steps.
    tokio::time::pause();
    let reset_and_resume = async {
        sleep(Duration::from_millis(20)).await;
        drop(stream);
        sleep(Duration::from_secs(1)).await;
        server.resume(usize::MAX);
    };
    let (status, ()) = tokio::join!(server.post("/v1/intake/a", &[], "1"), reset_and_resume);
    assert_eq!((status, server.entries().len()), (200, 1));
}

#[tokio::test]
async fn only_a_connection_that_is_closed_after_a_timeout_leaves_its_write_to_a_retry() {
    for (wait, is_closed, entries) in
        [(CLIENT_TIMEOUT, true, 1), (CLIENT_TIMEOUT, false, 2), (Duration::ZERO, true, 2)]
    {
        let server = Server::new(0);
        let (stream, _open) = half_closed_request(&server, wait).await;
        let mut stream = (!is_closed).then_some(stream);
        sleep(Duration::from_millis(200)).await;
        server.resume(usize::MAX);
        if let Some(stream) = &mut stream {
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        }
        assert_eq!(server.post("/v1/intake/a", &[], "1").await, 200);
        assert_eq!(server.entries().len(), entries, "{wait:?} {is_closed}");
    }
}
