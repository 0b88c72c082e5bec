//! The intake and search on four real nodes behind a real gateway.

mod coalesced;
mod exports;

use crate::cluster::{Addresses, Running, addresses, all_ready, birth, round_trip, start, until};
use clap::Parser;
use cretoai_client::{Answer, Client, Credentials, LogEvent, Query, Server};
use cretoai_control::{api::encode_base64, client::ControlClient, keys::SecretKey};
use cretoai_entry::{EntryPage, EntryView, Metadata, salted, sha256};
use cretoai_http_api::{PAYLOAD_LIST, unix_ms};
use cretoai_types::{Payload, PublicKey, encode};
use hyper::{Request, client::conn::http2::handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
};

const SALT: &str = "a salt of sufficient length";
const GATEWAY_SEED: [u8; 32] = [43; 32];
const TEXT: (&str, &str) = ("content-type", "text/plain");
const JSON: (&str, &str) = ("content-type", "application/json");
const OCTETS: (&str, &str) = ("content-type", "application/octet-stream");
const RELAYED: (&str, &str) = ("x-creto-relayed-entries", "1");

struct Cluster {
    gateway: SocketAddr,
    metrics: SocketAddr,
    all: Vec<Addresses>,
    running: Vec<Running>,
    admin: SecretKey,
    keys: Vec<PublicKey>,
    volume: TempDir,
}

/// A caller of one server. Its name is its token.
struct Caller(Server);

impl Caller {
    fn new(at: SocketAddr, name: &str) -> Self {
        let credentials = Credentials { token: Some(name.to_owned()), ..Credentials::default() };
        Self(Server::new(&format!("http://{at}"), &credentials).unwrap())
    }

    async fn try_post(&self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        let request = headers.iter().fold(Request::post(path), |it, (k, v)| it.header(*k, *v));
        let request = request.body(body.to_vec().into()).unwrap();
        self.0.call(request, Duration::from_secs(60)).await.unwrap()
    }

    async fn ingest(&self, path: &str, headers: &[(&str, &str)], body: &[u8]) {
        self.try_post(&format!("/v1/intake/{path}"), headers, body).await.success().unwrap();
    }

    async fn get(&self, path: &str) -> Answer {
        until(path, async || {
            let response = self.0.get(path, Duration::from_secs(60)).await.ok();
            response.filter(|response| response.status != 503)
        })
        .await
    }

    async fn search(&self, query: &str) -> Vec<EntryView> {
        let (mut entries, mut cursor) = (Vec::new(), String::new());
        loop {
            let path = format!("/v1/entries?{query}{cursor}");
            let page: EntryPage = self.get(&path).await.json().unwrap();
            assert!(page.complete);
            entries.extend(page.entries);
            let Some(next) = page.next else { return entries };
            cursor = format!("&cursor={next}");
        }
    }

    async fn only(&self, query: &str) -> EntryView {
        let mut entries = self.search(query).await;
        assert_eq!(entries.len(), 1, "{query}");
        entries.remove(0)
    }

    async fn texts(&self, query: &str) -> Vec<String> {
        let text = |entry: EntryView| String::from_utf8(entry.event().unwrap()).unwrap();
        self.search(query).await.into_iter().map(text).collect()
    }
}

fn code(response: &Answer) -> (u16, String) {
    (response.status.as_u16(), response.problem().map(|it| it.code).unwrap_or_default())
}

async fn cluster() -> Cluster {
    let (volume, all) = (tempfile::tempdir().unwrap(), addresses(4));
    let admin = SecretKey::from_seed(&[42; 32]).unwrap();
    let control = ControlClient::new(&admin).unwrap();
    let running = (0..4).map(|n| start(n, volume.path(), &all, &admin)).collect();
    let (signed, keys) = birth(&control, &all, &admin).await;
    all_ready(&control, &all, &keys).await;

    let (genesis, tokens) = (volume.path().join("genesis"), volume.path().join("tokens"));
    std::fs::write(&genesis, signed.encode()).unwrap();
    std::fs::write(&tokens, token("root", "") + &token("shop", "topics=['orders']")).unwrap();
    let key = volume.path().join("gateway.key");
    std::fs::write(&key, GATEWAY_SEED).unwrap();
    let mut flags = vec![
        "cretoai-api".to_owned(),
        format!("--genesis={}", genesis.display()),
        format!("--tokens={}", tokens.display()),
        format!("--key={}", key.display()),
        "--listen=127.0.0.1:0".into(),
        "--metrics-listen=127.0.0.1:0".into(),
        "--intake-subject=orders=/order".into(),
        "--intake-field=orders=actor:/clerk".into(),
        "--intake-profiles={name: till, topics: till, patterns: '^(?P<who>.+) paid$', actor: who}"
            .into(),
        "--intake-expected-interval=shop=1d".into(),
        "--intake-expected-interval=gone=1m".into(),
        "--intake-digest-topic=people".into(),
        format!("--intake-salt={SALT}"),
    ];
    for (member, own) in signed.genesis.members.iter().zip(&all) {
        flags.push(format!("--node={}=https://{}", member.name, own.clients));
    }
    let (bound, listening) = oneshot::channel();
    tokio::spawn(cretoai_gateway::run_until(
        cretoai_gateway::Arguments::parse_from(flags),
        move |at| bound.send((at.clients, at.metrics)).unwrap(),
        std::future::pending(),
    ));
    let (gateway, metrics) = listening.await.unwrap();
    Caller::new(gateway, "root").search("").await;
    let cluster = Cluster { gateway, metrics, all, running, admin, keys, volume };
    cluster.admit_gateway(true).await;
    cluster
}

/// An entry of the tokens file. The token is the name.
pub(crate) fn token(name: &str, topics: &str) -> String {
    let digest = sha256(name.as_bytes());
    let roles = "['submit','read','extract']";
    format!("[[token]]\nname='{name}'\nsha256='{digest}'\nroles={roles}\n{topics}\n")
}

impl Cluster {
    /// Makes the nodes serve only the gateway, or everybody.
    async fn admit_gateway(&self, is_admitted: bool) {
        let control = ControlClient::new(&self.admin).unwrap();
        let gateway = SecretKey::from_seed(&GATEWAY_SEED).unwrap().public_key().fingerprint();
        for (node, key) in self.all.iter().zip(&self.keys).take(self.running.len()) {
            control.admit_gateway(node.control, key, is_admitted.then_some(gateway)).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_come_back_unchanged_and_are_found_within_topic_rights() {
    let cluster = cluster().await;
    let [root, shop] = ["root", "shop"].map(|name| Caller::new(cluster.gateway, name));
    let orders = [r#"{"order": 17}"#, r#"{"order": 18}"#, r#"{"order": 17}"#];
    shop.ingest(
        "orders",
        &[("content-type", "application/x-ndjson")],
        orders.join("\n").as_bytes(),
    )
    .await;
    let lines: Vec<String> = (0..1_100).map(|n| format!("line {n}")).collect();
    root.ingest("syslog?subject=17&timeout=30s", &[TEXT], lines.join("\n").as_bytes()).await;

    assert_eq!(root.texts("topic=orders&limit=2").await, orders);
    assert_eq!(root.texts("sender=shop&subject=17").await, [orders[0]; 2]);
    assert_eq!(root.texts(&format!("sha256={}", sha256(b"line 7"))).await, ["line 7"]);
    let mut oldest_first = root.texts("topic=syslog&limit=1000").await;
    let mut newest_first = root.texts("topic=syslog&order=desc&limit=300").await;
    newest_first.reverse();
    assert_eq!(newest_first, oldest_first);
    oldest_first.sort_by_key(|line| line[5..].parse::<u32>().unwrap());
    assert_eq!(oldest_first, lines);
    let first_line = root.search("topic=syslog&limit=1000").await.remove(0);
    assert_eq!(root.texts(&format!("until={}", first_line.time_ms)).await, orders);
    assert!(root.texts("since=2126-01-01T00:00:00%2B01:00").await.is_empty());
    assert_eq!(code(&root.get("/v1/entries?subjekt=17").await), (400, "bad_query".into()));

    assert_eq!(shop.texts("").await, orders);
    assert_eq!(shop.texts("subject=17").await.len(), 2);
    for path in ["/v1/entries?topic=syslog", "/v1/stream/entries?topic=syslog"] {
        assert_eq!(shop.get(path).await.status, 403);
    }
    assert_eq!(shop.get(&format!("/v1/entries/{}", first_line.id)).await.status, 404);
    assert_eq!(shop.try_post("/v1/intake/syslog", &[TEXT], b"x").await.status, 403);

    let mut stream = TcpStream::connect(cluster.gateway).await.unwrap();
    let head = "GET /v1/stream/entries?from=1 HTTP/1.1\r\nHost: localhost\r\n\
                Authorization: Bearer shop\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    shop.ingest("orders", &[TEXT], b"the last one").await;
    let mut seen = Vec::new();
    while !String::from_utf8_lossy(&seen).contains(&encode_base64(b"the last one")) {
        assert_ne!(stream.read_buf(&mut seen).await.unwrap(), 0);
    }
    assert_eq!(String::from_utf8_lossy(&seen).matches("event: entry").count(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_binary_and_personal_events_are_stored_by_their_rules() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    let large: Vec<u8> = (0..2_500_000_u32).map(|n| (n % 251) as u8).collect();
    let cloudevent = [
        ("content-type", "application/pdf"),
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/shop"),
        ("ce-type", "signed"),
        ("ce-subject", "contract%20%C3%A4"),
    ];
    for (query, headers) in [("", &[TEXT][..]), ("&subject=", &[TEXT]), ("&subject=b", &cloudevent)]
    {
        let path = format!("/v1/intake/files?overrideSubject=true{query}");
        assert_eq!(code(&root.try_post(&path, headers, b"x").await), (400, "bad_parameter".into()));
    }
    root.ingest("files", &cloudevent, &large).await;
    let entry = root.only("topic=files").await;
    assert_eq!(
        (entry.subject.as_deref(), entry.sha256),
        (Some("contract ä"), Some(sha256(&large)))
    );
    assert_eq!(entry.attributes.unwrap()["source"], "/shop");
    assert!(root.get(&format!("/v1/entries/{}", entry.id)).await.body == large);

    assert_eq!(root.only("contains=0123456789").await.id, entry.id);
    assert_eq!(root.search("contains=9876543210").await, []);

    root.ingest("people", &[TEXT], b"born 1970").await;
    let digest = salted(SALT.as_bytes(), b"born 1970");
    let entry = root.only(&format!("sha256={digest}")).await;
    assert_eq!((entry.data, entry.sha256), (None, None));
    let response = root.get(&format!("/v1/entries/{}", entry.id)).await;
    assert_eq!(code(&response), (404, "digest_only".into()));
    let partial: cretoai_entry::EntryPage =
        root.get("/v1/entries?contains=0123456789").await.json().unwrap();
    assert!(partial.entries.len() == 1 && partial.warning.unwrap().contains("people"));

    cluster.admit_gateway(false).await;
    let node = Caller::new(cluster.all[0].clients, "none");
    node.ingest("direct", &[JSON], b"[1, 1]").await;
    let socket = TokioIo::new(TcpStream::connect(cluster.all[0].clients).await.unwrap());
    let (mut http2, connection) = handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://localhost/v1/intake/direct").header(TEXT.0, TEXT.1);
    let response = http2.send_request(request.body("over HTTP/2".to_owned()).unwrap()).await;
    assert_eq!(response.unwrap().status(), 200);
    let entries = node.search("topic=direct&sender=anonymous").await;
    assert_eq!(entries.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raw_write_cannot_imitate_an_entry_and_a_bad_request_stores_nothing() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    let node = Caller::new(cluster.all[0].clients, "none");
    let metadata = Metadata { sender: "shop".into(), ..Metadata::default() };
    let forged = metadata.inline(b"paid").unwrap();
    let one = json!({ "data": encode_base64(&forged), "topic": "any" });
    let batch = json!({ "payloads": [one] }).to_string();
    let reserved = (400, "reserved_envelope".to_owned());
    cluster.admit_gateway(false).await;
    for (server, extra) in [(&root, RELAYED), (&node, RELAYED), (&node, ("accept", "*/*"))] {
        let path = "/v1/payloads?topic=any";
        assert_eq!(code(&server.try_post(path, &[OCTETS, extra], &forged).await), reserved);
        let response =
            server.try_post("/v1/payloads", &[JSON, extra], one.to_string().as_bytes()).await;
        assert_eq!(code(&response), reserved);
        let response =
            server.try_post("/v1/payloads:batch", &[JSON, extra], batch.as_bytes()).await;
        let results: Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(results["answers"][0]["problem"]["code"], "reserved_envelope");
    }
    let valid_until_ms = unix_ms() + 40_000;
    let list = |data| encode(&vec![Payload { key: [0; 16], valid_until_ms, topic: None, data }]);
    let (path, binary) = ("/v1/payloads:batch", [("content-type", PAYLOAD_LIST), RELAYED]);
    assert_eq!(code(&node.try_post(path, &binary, &list(forged)).await), reserved);
    assert_eq!(root.try_post(path, &binary, &list(vec![1])).await.status, 415);
    assert_eq!(node.try_post(path, &binary, &list(vec![1])).await.status, 202);
    let response = node.try_post(path, &[JSON, RELAYED], batch.as_bytes()).await;
    assert_eq!(response.header("accept-post"), Some(PAYLOAD_LIST));
    // A gateway that the nodes do not know cannot name a sender either.
    let response = root.try_post("/v1/intake/any", &[TEXT], b"x").await;
    assert!(response.status == 503 && response.message().contains("--key"), "{response:?}");
    let response = root.try_post("/v1/payloads?topic=orders", &[OCTETS], b"raw").await;
    assert_eq!(code(&response), (400, "reserved_topic".into()));

    let many = "x\n".repeat(250_001);
    for (headers, body, expected) in [
        (&[JSON, ("content-encoding", "gzip")][..], &b"{}"[..], (400, "bad_events")),
        (&[TEXT], many.as_bytes(), (413, "too_many_events")),
        (&[TEXT, ("content-encoding", "br")], b"x", (415, "content_type")),
        (&[("content-type", "application/msgpack")], b"x", (415, "content_type")),
    ] {
        let (status, word) = code(&root.try_post("/v1/intake/any", headers, body).await);
        assert_eq!((status, word.as_str()), expected);
    }
    root.try_post("/v1/payloads?topic=any", &[OCTETS], b"raw").await.success().unwrap();
    let raw = root.only("").await;
    assert_eq!((raw.sender, raw.sha256), (None, Some(sha256(b"raw"))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_the_intake_responds_503_and_a_deleted_index_is_rebuilt() {
    let mut cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    root.ingest("log", &[TEXT], b"before").await;
    for node in cluster.running.split_off(2) {
        node.stop().await;
    }
    for (server, is_gateway) in
        [(&root, true), (&Caller::new(cluster.all[0].clients, "none"), false)]
    {
        cluster.admit_gateway(is_gateway).await;
        let response = server.try_post("/v1/intake/lost", &[TEXT], b"during").await;
        assert_eq!((response.status.as_u16(), response.header("retry-after")), (503, Some("1")));
    }

    cluster.admit_gateway(true).await;
    let volume = cluster.volume.path();
    let nodes = std::fs::read_dir(volume).unwrap().map(|entry| entry.unwrap().path());
    let mut indexes: Vec<_> =
        nodes.map(|node| node.join("search-index")).filter(|index| index.exists()).collect();
    indexes.sort();
    std::fs::remove_dir_all(&indexes[3]).unwrap();
    cluster.running.extend((2..4).map(|n| start(n, volume, &cluster.all, &cluster.admin)));
    // A quorum needs only one of the two, and the other may not listen yet.
    all_ready(&ControlClient::new(&cluster.admin).unwrap(), &cluster.all, &cluster.keys).await;
    until("a quorum", async || {
        (root.try_post("/v1/intake/later", &[TEXT], b"after").await.status == 200).then_some(())
    })
    .await;
    cluster.admit_gateway(false).await;
    let restarted = Caller::new(cluster.all[3].clients, "none");
    until("the restarted node", async || restarted.texts("topic=later").await.pop()).await;
    assert_eq!(restarted.texts("topic=log").await, ["before"]);
}

/// Sends the bytes of a request, and returns the response.
async fn raw(at: SocketAddr, line: &str, headers: &str, body: &str) -> String {
    let response = round_trip(at, line, headers, body.as_bytes()).await.unwrap();
    String::from_utf8_lossy(&response).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shippers_are_answered_in_their_protocols_and_refusals_are_counted() {
    let cluster = cluster().await;
    let splunk = "Authorization: Splunk shop\r\n";
    let basic = &format!("Authorization: Basic {}\r\n", encode_base64(b"falco:shop"));
    let protobuf = "Content-Type: application/x-protobuf\r\n";
    let events = [r#"{"event":{"order":7}}"#, r#"{"event":nan}"#, "raw", "basic"];
    for (line, headers, body, status, part) in [
        ("POST /services/collector/event/1.0", splunk, &*events[..2].concat(), 200, "Success"),
        ("POST /services/collector/raw?index=main", splunk, "raw", 200, r#""code":0"#),
        ("POST /v1/intake/orders/", basic, "basic", 200, r#"{"entries":1}"#),
        ("HEAD /v1/intake/orders", basic, "", 200, ""),
        ("HEAD /v1/intake/other", basic, "", 403, ""),
        ("GET /services/collector/health", "", "", 200, r#""code":17"#),
        ("OPTIONS /services/collector/event/1.0", "", "", 200, ""),
        ("POST /services/collector", "", "{}", 401, r#""code":3"#),
        ("POST /services/collector?topic=other", splunk, "{}", 403, r#""code":7"#),
        ("POST /v1/intake/orders/v1/logs", protobuf, "", 401, "\r\n\r\n\x08\x10\x12"),
        ("POST /v1/intake/orders/v1/logs", splunk, "x", 415, r#""message":"#),
        ("POST /v1/intake/orders/logs", splunk, "x", 404, "no_such_path"),
    ] {
        let response = raw(cluster.gateway, line, headers, body).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(part),
            "{line}: {response}"
        );
    }
    for framing in ["Content-Length: 30\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n4\r\n"] {
        let mut stream = TcpStream::connect(cluster.gateway).await.unwrap();
        let head = "POST /v1/intake/orders HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue";
        stream.write_all(format!("{head}\r\n{splunk}{framing}").as_bytes()).await.unwrap();
        stream.write_all(b"torn\r\n").await.unwrap();
        assert_ne!(stream.read(&mut [0; 64]).await.unwrap(), 0);
    }
    for series in [
        r#"refused_requests_total{reason="incomplete"} 2"#,
        r#"refused_requests_total{reason="unauthorized"} 2"#,
        r#"refused_requests_total{reason="forbidden"} 1"#,
        r#"refused_requests_total{reason="invalid"} 1"#,
        r#"intake_events_total{sender="shop",topic="orders"} 4"#,
        r#"opaque_events_total{sender="shop",topic="orders"} 1"#,
    ] {
        until(series, async || raw(cluster.metrics, "GET /metrics", "", "").await.find(series))
            .await;
    }
    let shop = Caller::new(cluster.gateway, "shop");
    assert_eq!(shop.texts("").await, events);
    assert_eq!(shop.texts("subject=7").await, events[..1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_records_are_the_same_from_the_cache_and_from_the_store() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    let lines: Vec<String> = (0..400).map(|number| format!("line {number}")).collect();
    // Each node gets its first batch as JSON, and its second in the binary form.
    for request in lines.chunks(50) {
        root.ingest("any", &[TEXT], request.join("\n").as_bytes()).await;
    }
    assert_eq!(root.texts("topic=any").await, lines);
    let path = "/v1/records?topic=any";
    let streamed: Value = root.get(path).await.json().unwrap();
    cluster.admit_gateway(false).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let node = Caller::new(cluster.all[0].clients, "none");
    node.ingest("other", &[TEXT], b"a later record").await;
    assert_eq!(node.get(path).await.json::<Value>().unwrap()["records"], streamed["records"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_with_key_and_time_adds_nothing() {
    let cluster = cluster().await;
    let [root, shop] = ["root", "shop"].map(|name| Caller::new(cluster.gateway, name));
    let (path, key) = ("/v1/intake/orders?ids=true", ("idempotency-key", "batch-1"));
    let post = async |caller: &Caller, headers: &[(&str, &str)]| -> Value {
        caller.try_post(path, headers, b"same\nsame").await.json().unwrap()
    };
    let time = (cretoai_http_api::unix_ms() + 40_000).to_string();
    let named = [key, ("valid-until", &time)];
    let first = post(&shop, &named).await;
    assert_eq!(post(&shop, &named).await, first);
    let ids: Vec<String> = shop.search("").await.into_iter().map(|entry| entry.id).collect();
    assert_eq!(first, json!({ "entries": 2, "ids": ids, "delivery": "exactly-once" }));
    assert_ne!(post(&root, &named).await["ids"], first["ids"]);
    assert_eq!(post(&shop, &[key]).await["delivery"], "at-least-once");
    let late = shop.try_post(path, &[key, ("valid-until", "1700000000000")], b"late").await;
    assert_eq!(code(&late), (410, "expired".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_request_lists_the_events_that_it_did_not_store() {
    let cluster = cluster().await;
    let shop = Caller::new(cluster.gateway, "shop");
    let path = "/v1/intake/orders?listAbsent=true";
    let empty = shop.try_post(path, &[JSON], b"[]").await;
    assert_eq!(empty.header("x-creto-chain").unwrap().len(), 64);
    let large = "x".repeat(150_000);
    // An attempt that a busy machine has delayed too long is made anew.
    let (time, stored) = until("a request in time", async || {
        let time = (unix_ms() + 3_000).to_string();
        let named = [TEXT, ("idempotency-key", "k"), ("valid-until", &time)];
        let stored = format!("a\n{large}\nb\nc");
        let response = shop.try_post(path, &named, stored.as_bytes()).await;
        (response.status == 200).then_some((time, stored))
    })
    .await;
    let named = [TEXT, ("idempotency-key", "k"), ("valid-until", &time)];
    // To the intake, other bytes at a position are an event that never arrived.
    let more = format!("a\n{large}\nB\nc\n{large}\nd");
    until("the end of the validity", async || (unix_ms() > time.parse().unwrap()).then_some(()))
        .await;
    let refusal = until("a verdict", async || {
        Some(shop.try_post(path, &named, more.as_bytes()).await).filter(|one| one.status != 503)
    })
    .await;
    assert_eq!((code(&refusal).0, refusal.header("x-creto-absent")), (410, Some("2,4-5")));
    assert_eq!(shop.try_post(path, &named, stored.as_bytes()).await.status, 200);
    assert_eq!(shop.search(&format!("sha256={}", sha256(b"B"))).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn profiles_and_hec_parameters_describe_stored_entries() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    root.ingest("till", &[TEXT], b"ada paid\nbob paid").await;
    assert_eq!(root.texts("actor=ada").await, ["ada paid"]);
    let event = json!({
        "published": "2024-03-01T12:00:00Z", "eventType": "user.session.start",
        "actor": { "id": "00u1", "alternateId": "eve@example.com" },
        "outcome": { "result": "DENY" }, "padding": "x".repeat(150_000),
    });
    root.ingest("okta", &[JSON], event.to_string().as_bytes()).await;
    let id = root.only("actor=eve@example.com&result=denied&eventUntil=2025-01-01").await.id;
    let page: Value = root.get("/v1/entries?actor=00u1").await.json().unwrap();
    let shown = ["id", "actorIds", "result", "profile"].map(|name| &page["entries"][0][name]);
    assert_eq!(json!(shown), json!([id, ["eve@example.com", "00u1"], "denied", "okta"]));
    let path = "/v1/sources?topic=okta&eventSince=0&interval=1000";
    let counted: Value = root.get(path).await.json().unwrap();
    assert_eq!(counted["histogram"], json!([{ "timeMs": 1_709_294_400_000_u64, "entries": 1 }]));
    for query in ["entries?actor=a&fieldsVersion=2", "entries?result=ok", "sources?eventSince=0"] {
        assert_eq!(root.get(&format!("/v1/{query}")).await.status, 400, "{query}");
    }

    for query in ["host=web+1&source=/a%2Fb&sourcetype=secure&time=1709294400.5", "host=%ff&time=x"]
    {
        let path = format!("/services/collector/raw?{query}");
        root.try_post(&path, &[], b"line").await.success().unwrap();
    }
    let entry = root.only("topic=splunk&field=attributes.host%3Dweb+1").await;
    let expected = json!({
        "host": "web 1", "source": "/a/b", "sourcetype": "secure", "time": "1709294400.5",
    });
    assert_eq!((json!(entry.attributes), entry.event_time_ms), (expected, Some(1_709_294_400_500)));
    let malformed = root.only("topic=splunk&field=attributes.time%3Dx").await;
    assert_eq!(json!(malformed.attributes), json!({ "host": "%ff", "time": "x" }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_logs_and_asks_who_did_what_and_who_is_silent() {
    let cluster = cluster().await;
    let [root, shop] = ["root", "shop"].map(|name| {
        let credentials = Credentials { token: Some(name.into()), ..Credentials::default() };
        Client::new(&[format!("http://{}", cluster.gateway)], &credentials).unwrap()
    });
    let mut live = root.follow_entries(Query::new().actor("u1")).await.unwrap();
    let mut ids = Vec::new();
    for (client, topic, event) in [
        (&root, "people", json!({ "user": "u1" })),
        (
            &shop,
            "orders",
            json!({ "order": 9, "clerk": "u1", "user": "u2", "tags": ["Köln", true] }),
        ),
        (
            &root,
            "files",
            json!({ "user": "u1", "time": "2026-01-01T00:00:00Z", "scan": "x".repeat(150_000) }),
        ),
    ] {
        let event = LogEvent::new(&event).unwrap().about("case/7");
        ids.push(client.log(topic, &event).await.unwrap());
        assert_eq!(client.log(topic, &event).await.ok().as_ref(), ids.last());
    }
    for id in &ids[1..] {
        let entry = live.next().await.unwrap().unwrap();
        assert!(entry.id == *id && entry.actor.as_deref() == Some("u1") && entry.data.is_some());
    }
    let caller = Caller::new(cluster.gateway, "root");
    for (query, expected) in [
        ("actor=u2", 0..0),
        ("subjectPrefix=case/&since=1h", 1..3),
        ("field=tags%3Dtrue", 1..2),
        ("contains=K%C3%96L", 1..2),
        ("since=0&until=9999-12-31", 0..3),
    ] {
        assert!(caller.search(query).await.iter().map(|it| &it.id).eq(&ids[expected]), "{query}");
    }
    for query in [
        "until=2027",
        "since=today&until=today",
        "since=1767225600000000",
        "field=a",
        "field=a!%3D1",
        "field=/a!%3D1",
        "field=/a%3C%3D1",
        "field=/a%3E%3D1",
    ] {
        assert_eq!(caller.get(&format!("/v1/entries?{query}")).await.status, 400, "{query}");
    }
    assert_eq!(caller.only("topic=people").await.actor, None);
    let [start, end] = [0, 1].map(|it| UNIX_EPOCH + Duration::from_secs(1_767_225_600 + it));
    let dated = Query::new().event_since(start).event_until(end);
    assert_eq!(caller.only(&dated.to_string()).await.id, ids[2]);
    let mut hidden = root.search(Query::new().topic("people").subject("case/7"));
    assert!(hidden.next().await.unwrap().is_none() && hidden.warning().unwrap().contains("HMAC"));

    for (client, sources, expected) in
        [(&root, 3, &[("gone", true), ("shop", false)][..]), (&shop, 1, &[("shop", false)])]
    {
        let list = client.sources(&Query::new()).await.unwrap();
        assert_eq!(Vec::from_iter(list.sources.iter().map(|it| it.entries)), vec![1; sources]);
        assert_eq!(
            Vec::from_iter(list.expected.iter().map(|it| (&*it.sender, it.silent))),
            expected
        );
    }
    let series = r#"cretoai_api_sender_silent{sender="gone"} 1"#;
    until(series, async || raw(cluster.metrics, "GET /metrics", "", "").await.find(series)).await;

    let mut file = Vec::new();
    let period = Query::new().with("since", "1h").with("until", "now");
    shop.extract("orders", period, &mut file).await.unwrap();
    let header = cretoai_verify::extract::Header::read("x".as_ref(), &file[..]).unwrap();
    assert_eq!(header.scope.until_ms, Some(header.scope.since_ms + 3_600_000));
    let signed = std::fs::read(cluster.volume.path().join("genesis")).unwrap();
    let genesis = cretoai_types::SignedGenesis::decode(&signed).unwrap().genesis;
    let summary = cretoai_verify::Options::default().verify_extract(
        "x".as_ref(),
        &file[..],
        &genesis,
        |_| Ok(()),
    );
    assert_eq!(summary.unwrap().payloads, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn db_import_writes_nothing_if_the_gateway_refuses_a_later_topic() {
    let cluster = cluster().await;
    let file = cluster.volume.path().join("export");
    for (topic, token, is_taken) in
        [("orders", "root", false), ("free", "shop", false), ("free", "root", true)]
    {
        let payloads = [(0, "any"), (1, topic)].map(|(index, topic)| {
            json!({
                "id": topic, "index": index, "outcome": "executed", "topic": topic,
                "validUntil": 1, "data": "YQ==",
            })
        });
        let line = json!({
            "sequence": 1, "epoch": 0, "chainHash": "", "timeMs": 1, "payloads": payloads,
        });
        std::fs::write(&file, line.to_string()).unwrap();
        let mut import = crate::init::command();
        import.args(["db", "import", "--token", token]).arg(&file);
        let output = import.arg(format!("--server=http://{}", cluster.gateway)).output().unwrap();
        // A payload is journaled before it is sent.
        let has_journal = file.with_added_extension("imported").exists();
        assert_eq!((output.status.success(), has_journal), (is_taken, is_taken), "{output:?}");
    }
}
