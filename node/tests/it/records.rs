//! The chain in order: pages of records, and streams that lose nothing.

use crate::{
    cluster::{addresses, birth, http},
    http::{Fake, Ports, get, ports},
    process::{admin, start},
};
use cretoai_client::{Credentials, Server};
use cretoai_control::client::ControlClient;
use cretoai_node::storage::Decided;
use cretoai_types::{Epoch, Hash, Outcome, OutcomeLeaf, Sequence, Topic};
use http_body_util::BodyExt;
use serde_json::Value;
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::Instant,
};

/// A record with one payload, every third one filed under a topic.
pub fn record(sequence: u64) -> Decided {
    let topic = sequence.is_multiple_of(3).then(|| Topic::new("orders").unwrap());
    let payload = Hash::of_bytes(&sequence.to_be_bytes());
    Decided {
        sequence: Sequence(sequence),
        epoch: Epoch(0),
        chain_hash: Hash::of_bytes(&payload.0),
        time_ms: 1_000 + sequence,
        lanes: vec![sequence],
        outcomes: vec![OutcomeLeaf { index: 0, topic, payload, outcome: Outcome::Executed }],
        payloads: 1,
        bytes: 8,
    }
}

fn decide(ledger: &Fake, sequences: impl Iterator<Item = u64>) {
    sequences.for_each(|sequence| ledger.decide(record(sequence)));
}

async fn with_records(count: u64) -> (Arc<Fake>, Ports) {
    let ledger = Arc::new(Fake::default());
    decide(&ledger, 1..=count);
    let ports = ports(Some(Arc::clone(&ledger))).await;
    (ledger, ports)
}

/// A reader of one stream. HTTP/1.0, so that the body is not cut into chunks.
struct Reader {
    socket: TcpStream,
    text: String,
}

/// An event: its id, its name, its data.
type Event = (Option<u64>, Option<String>, Value);

impl Reader {
    async fn open(to: SocketAddr, path: &str, headers: &str) -> Self {
        let mut socket = TcpStream::connect(to).await.unwrap();
        let head = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n{headers}\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        let mut reader = Self { socket, text: String::new() };
        let head = reader.until("\r\n\r\n").await.expect("a head");
        assert!(head.starts_with("HTTP/1.0 200"), "{head}");
        assert!(head.to_lowercase().contains("content-type: text/event-stream"), "{head}");
        reader
    }

    /// The text before the next `end`, or nothing at the end of the stream.
    async fn until(&mut self, end: &str) -> Option<String> {
        loop {
            if let Some((first, rest)) = self.text.split_once(end) {
                let (first, rest) = (first.to_owned(), rest.to_owned());
                self.text = rest;
                return Some(first);
            }
            let mut buffer = [0; 16 * 1024];
            let read = tokio::time::timeout(Duration::from_secs(20), self.socket.read(&mut buffer));
            match read.await.expect("something comes within 20 s").unwrap() {
                0 => return None,
                read => self.text.push_str(std::str::from_utf8(&buffer[..read]).unwrap()),
            }
        }
    }

    async fn event(&mut self) -> Option<Event> {
        loop {
            let block = self.until("\n\n").await?;
            if block.starts_with(':') {
                continue;
            }
            let field =
                |name: &str| block.lines().find_map(|line| line.strip_prefix(&format!("{name}: ")));
            let data =
                field("data").map_or(Value::Null, |data| serde_json::from_str(data).unwrap());
            let id = field("id").map(|id| id.parse().unwrap());
            return Some((id, field("event").map(ToOwned::to_owned), data));
        }
    }

    /// The records with these sequences come next, whole and in order.
    async fn expect(&mut self, sequences: impl Iterator<Item = u64>) {
        for sequence in sequences {
            let (id, name, data) = self.event().await.expect("an event");
            assert_eq!((id, name.as_deref()), (Some(sequence), Some("record")), "{data}");
            let wanted = record(sequence);
            assert_eq!(data["sequence"], sequence);
            assert_eq!(data["chainHash"], wanted.chain_hash.to_string());
            assert_eq!(data["payloads"][0]["id"], wanted.outcomes[0].payload.to_string());
            assert_eq!(data["payloads"][0]["outcome"], "executed");
        }
    }
}

#[tokio::test]
async fn pages_go_on_where_the_last_one_ended() {
    let (ledger, ports) = with_records(600).await;
    let mut next = 1;
    let mut seen = Vec::new();
    for length in [256, 256, 88, 0] {
        let answer = get(ports.clients, &format!("/v1/records?from={next}"), "").await;
        assert_eq!(answer.status, 200, "{}", answer.head);
        let page = answer.json();
        let records = page["records"].as_array().unwrap();
        assert_eq!(records.len(), length);
        seen.extend(records.iter().map(|record| record["sequence"].as_u64().unwrap()));
        next = page["next"].as_u64().unwrap();
    }
    assert_eq!(seen, (1..=600).collect::<Vec<u64>>());
    // A restored chain begins where the old one ended.
    ledger.continues.store(598, Ordering::SeqCst);
    let restored = get(ports.clients, "/v1/records?from=3", "").await.json();
    assert_eq!(restored["records"][0]["sequence"], 599);
    let few = get(ports.clients, "/v1/records?from=599&limit=1", "").await.json();
    assert_eq!((&few["next"], few["records"].as_array().unwrap().len()), (&600.into(), 1));
    for (query, field) in [
        ("from=0", "from"),
        ("from=-1", "from"),
        ("from=18446744073709551615", "from"),
        ("time=-1", "time"),
        ("limit=0", "limit"),
        ("limit=257", "limit"),
        ("limit=x", "limit"),
    ] {
        let answer = get(ports.clients, &format!("/v1/records?{query}"), "").await;
        let (status, code, message) = answer.error();
        assert_eq!((status, code.as_str()), (400, "bad_parameter"), "{query}");
        assert_eq!(answer.json()["field"], field, "{message}");
    }
}

#[tokio::test]
async fn a_page_that_begins_beyond_the_chain_names_the_newest_record() {
    let (_ledger, ports) = with_records(3).await;
    for (from, newest) in [(3, None), (4, None), (5, Some(3)), (900, Some(3))] {
        let page = get(ports.clients, &format!("/v1/records?from={from}"), "").await.json();
        assert_eq!(page["newest"].as_u64(), newest, "{page}");
        assert_eq!(page["next"].as_u64(), Some(from.max(4)), "the reader keeps its place");
    }
}

#[tokio::test]
async fn a_page_begins_at_a_time() {
    let (ledger, ports) = with_records(300).await;
    // The record with sequence s has the time 1,000 + s.
    for (query, first, next) in [
        ("time=0", Some(1), 257),
        ("time=1001", Some(1), 257),
        ("time=1150", Some(150), 301),
        ("time=1150&from=200", Some(200), 301),
        ("time=1150&limit=1", Some(150), 151),
        ("time=1300", Some(300), 301),
        ("time=1301", None, 301),
    ] {
        let page = get(ports.clients, &format!("/v1/records?{query}"), "").await.json();
        assert_eq!(page["records"][0]["sequence"].as_u64(), first, "{query}");
        assert_eq!(page["next"], next, "{query}");
    }
    let before = ledger.reads.load(Ordering::SeqCst);
    get(ports.clients, "/v1/records?time=1150&limit=1", "").await;
    assert_eq!(ledger.reads.load(Ordering::SeqCst) - before, 1, "the search reads no record");
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    assert_eq!(get(ports.clients, "/v1/records?time=1010", "").await.error().1, "pruned");
    for query in ["time=1022", "time=1010&from=25"] {
        let answer = get(ports.clients, &format!("/v1/records?{query}"), "").await;
        assert_eq!(answer.status, 200, "{query}");
    }
}

#[tokio::test]
async fn a_time_is_found_although_the_oldest_records_are_deleted_meanwhile() {
    for (query, found) in [
        ("time=1110", Some(110)),
        // Deleted records may be meant.
        ("time=1050", None),
        ("time=1050&from=20", None),
    ] {
        let (ledger, ports) = with_records(300).await;
        ledger.vanishes.store(true, Ordering::SeqCst);
        let answer = get(ports.clients, &format!("/v1/records?{query}"), "").await;
        match found {
            Some(found) => assert_eq!(answer.json()["records"][0]["sequence"], found, "{query}"),
            None => assert_eq!(answer.error().1, "pruned", "{query}"),
        }
    }
}

#[tokio::test]
async fn records_that_are_deleted_as_a_reader_begins_are_not_left_out_without_a_word() {
    let (ledger, ports) = with_records(300).await;
    ledger.prunes.store(true, Ordering::SeqCst);
    assert_eq!(get(ports.clients, "/v1/records?from=20", "").await.error().1, "pruned");
    let (ledger, ports) = with_records(300).await;
    ledger.prunes.store(true, Ordering::SeqCst);
    let mut reader = Reader::open(ports.clients, "/v1/stream", "Last-Event-ID: 19\r\n").await;
    let (_, name, data) = reader.event().await.expect("the last event");
    assert_eq!((name.as_deref(), data["from"].as_u64()), (Some("end"), Some(20)));
    assert!(data["reason"].as_str().unwrap().contains("pruned"), "{data}");
}

#[tokio::test]
async fn a_page_begins_at_a_vertex() {
    let (ledger, ports) = with_records(300).await;
    for (query, first, next) in [
        ("vertex=2/150", Some(150), 301),
        ("vertex=2/150&from=200", Some(200), 301),
        ("vertex=2/150&time=1160&limit=1", Some(160), 161),
        ("vertex=2/301", None, 301),
        ("vertex=7/1", None, 301),
    ] {
        let page = get(ports.clients, &format!("/v1/records?{query}"), "").await.json();
        assert_eq!(page["records"][0]["sequence"].as_u64(), first, "{query}");
        assert_eq!(page["next"], next, "{query}");
    }
    for text in ["2", "2/", "/7", "2/0", "2/07", "+2/7", "2/7/7", "4294967296/7", "x"] {
        let answer = get(ports.clients, &format!("/v1/records?vertex={text}"), "").await;
        assert_eq!(answer.error().1, "bad_parameter", "{text}");
        assert_eq!(answer.json()["field"], "vertex", "{text}");
    }
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    assert_eq!(get(ports.clients, "/v1/records?vertex=2/20", "").await.error().1, "pruned");
    let kept = get(ports.clients, "/v1/records?vertex=2/21", "").await.json();
    assert_eq!(kept["records"][0]["sequence"], 21);
}

#[tokio::test]
async fn a_vertex_is_found_by_its_lane_and_height_once_it_is_ordered() {
    let (ledger, ports) = with_records(30).await;
    let found = get(ports.clients, "/v1/vertices/2/12", "").await.json();
    assert_eq!((&found["author"], &found["height"]), (&2.into(), &12.into()));
    assert_eq!(found["sequence"], 12);
    assert_eq!(found["payloads"][0]["id"], record(12).outcomes[0].payload.to_string());
    ledger.vanishes.store(true, Ordering::SeqCst);
    assert_eq!(get(ports.clients, "/v1/vertices/2/12", "").await.error().1, "pruned");
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    for (place, status, code) in [
        ("2/31", 404, "unknown_vertex"),
        ("7/1", 404, "unknown_vertex"),
        ("2/12", 404, "pruned"),
        ("2/0", 400, "bad_parameter"),
        ("x/1", 400, "bad_parameter"),
    ] {
        let told = get(ports.clients, &format!("/v1/vertices/{place}"), "").await.error();
        assert_eq!((told.0, told.1.as_str()), (status, code), "{place}: {}", told.2);
    }
}

#[tokio::test]
async fn a_record_is_found_by_its_sequence_once_it_is_decided() {
    let (ledger, ports) = with_records(30).await;
    let found = get(ports.clients, "/v1/records/12", "").await.json();
    assert_eq!(found["sequence"], 12);
    assert_eq!(found["payloads"][0]["id"], record(12).outcomes[0].payload.to_string());
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    for (sequence, status, code) in [
        ("31", 404, "unknown_record"),
        ("12", 404, "pruned"),
        ("0", 400, "bad_parameter"),
        ("x", 400, "bad_parameter"),
    ] {
        let told = get(ports.clients, &format!("/v1/records/{sequence}"), "").await.error();
        assert_eq!((told.0, told.1.as_str()), (status, code), "{sequence}: {}", told.2);
    }
}

#[tokio::test]
async fn a_page_of_large_payloads_ends_early() {
    let ledger = Arc::new(Fake::default());
    (1..=20).for_each(|number| ledger.decide(Decided { bytes: 3 << 20, ..record(number) }));
    let ports = ports(Some(Arc::clone(&ledger))).await;
    let page = get(ports.clients, "/v1/records", "").await.json();
    assert_eq!((page["records"].as_array().unwrap().len(), &page["next"]), (3, &4.into()));
}

#[tokio::test]
async fn a_page_of_one_topic_has_and_reads_no_other_record() {
    let (ledger, ports) = with_records(600).await;
    let [order, other] = [3, 1].map(|sequence| record(sequence).outcomes.remove(0));
    ledger.decide(Decided { outcomes: vec![other, order], ..record(601) });
    for (query, sequences, next) in [
        ("topic=orders&limit=2", vec![3_u64, 6], 7),
        ("topic=orders&from=4&limit=1", vec![6], 7),
        ("topic=orders&time=1590&limit=1", vec![591], 592),
        ("topic=orders&from=597", vec![597, 600, 601], 602),
        ("topic=orders&from=602", vec![], 602),
        ("topic=bills", vec![], 602),
    ] {
        let before = ledger.reads.load(Ordering::SeqCst);
        let page = get(ports.clients, &format!("/v1/records?{query}"), "").await.json();
        let records = page["records"].as_array().unwrap();
        let seen: Vec<u64> =
            records.iter().map(|record| record["sequence"].as_u64().unwrap()).collect();
        assert_eq!((&seen, page["next"].as_u64()), (&sequences, Some(next)), "{query}");
        assert_eq!(ledger.reads.load(Ordering::SeqCst) - before, seen.len(), "{query}");
        for record in records {
            assert_eq!(record["payloads"].as_array().unwrap().len(), 1, "{record}");
            assert_eq!(record["payloads"][0]["topic"], "orders");
        }
    }
}

#[tokio::test]
async fn a_node_that_pruned_records_says_so_and_leaves_out_nothing_that_was_asked_for() {
    let (ledger, ports) = with_records(30).await;
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    for path in ["/v1/records?from=20", "/v1/stream?from=1"] {
        let answer = get(ports.clients, path, "").await;
        let (status, code, message) = answer.error();
        assert_eq!((status, code.as_str()), (404, "pruned"), "{path}");
        assert!(message.contains("records before 21 are pruned here"), "{message}");
    }
    let missed = get(ports.clients, "/v1/stream", "Last-Event-ID: 5\r\n").await;
    assert_eq!((missed.status, missed.json()["field"].as_str()), (404, Some("Last-Event-ID")));
    for path in ["/v1/records", "/v1/records?from=21"] {
        let kept = get(ports.clients, path, "").await.json();
        assert_eq!(kept["records"][0]["sequence"], 21, "{path}");
    }
    let unknown = format!("/v1/payloads/{}", Hash::of_bytes(b"unknown"));
    let (status, code, message) = get(ports.clients, &unknown, "").await.error();
    assert_eq!((status, code.as_str()), (404, "unknown_payload"));
    assert!(message.contains("records before 21 are pruned here"), "{message}");
}

#[tokio::test]
async fn a_stream_brings_every_record_once_in_order_and_goes_on() {
    let (ledger, ports) = with_records(300).await;
    let mut all = Reader::open(ports.clients, "/v1/stream?from=1", "").await;
    let mut new = Reader::open(ports.clients, "/v1/stream", "").await;
    all.expect(1..=300).await;
    assert_eq!(new.event().await, Some((Some(300), None, Value::Null)));
    decide(&ledger, 301..=320);
    all.expect(301..=320).await;
    new.expect(301..=320).await;
    // A reader that was away continues after its last event. The header counts before the
    // parameter.
    drop(new);
    let mut back = Reader::open(ports.clients, "/v1/stream?from=1", "Last-Event-ID: 310\r\n").await;
    back.expect(311..=320).await;
    let bad = get(ports.clients, "/v1/stream", "Last-Event-ID: x\r\n").await;
    assert_eq!((bad.status, bad.json()["field"].as_str()), (400, Some("Last-Event-ID")));
}

#[tokio::test]
async fn a_reader_that_is_behind_gets_many_small_records_in_one_piece() {
    let (_ledger, ports) = with_records(1_000).await;
    let server =
        Server::new(&format!("http://{}", ports.clients), &Credentials::default()).unwrap();
    let stream = server.open("/v1/stream?from=1", Duration::from_secs(20)).await.unwrap();
    let (mut body, mut text, mut pieces) = (stream.into_body(), Vec::new(), 0);
    while !String::from_utf8_lossy(&text).contains("id: 1000\n") {
        text.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
        pieces += 1;
    }
    assert!(pieces < 500, "{pieces} pieces");
}

#[tokio::test]
async fn a_reader_that_was_away_before_its_first_record_misses_none() {
    for newest in [0, 300] {
        let (ledger, ports) = with_records(newest).await;
        let mut reader = Reader::open(ports.clients, "/v1/stream", "").await;
        let (last, ..) = reader.event().await.expect("an event");
        drop(reader);
        decide(&ledger, newest + 1..=newest + 3);
        let last = format!("Last-Event-ID: {}\r\n", last.expect("an id"));
        let mut back = Reader::open(ports.clients, "/v1/stream", &last).await;
        back.expect(newest + 1..=newest + 3).await;
    }
}

#[tokio::test]
async fn a_stream_gives_a_sign_of_life_while_its_next_record_cannot_be_read() {
    let (ledger, ports) = with_records(3).await;
    ledger.is_busy.store(true, Ordering::SeqCst);
    let mut reader = Reader::open(ports.clients, "/v1/stream?from=1", "").await;
    let sign = reader.until("\n\n").await.expect("a comment");
    assert!(sign.starts_with(':'), "{sign}");
    ledger.is_busy.store(false, Ordering::SeqCst);
    reader.expect(1..=3).await;
}

#[tokio::test]
async fn a_proxy_is_asked_to_pass_each_event_on() {
    let (_, ports) = with_records(1).await;
    let address = format!("http://{}", ports.clients);
    let server = Server::new(&address, &Credentials::default()).unwrap();
    let stream = server.open("/v1/stream", Duration::from_secs(20)).await.unwrap();
    assert_eq!(stream.headers()["x-accel-buffering"], "no");
}

#[tokio::test]
async fn a_stream_that_begins_beyond_a_growing_chain_names_the_newest_record() {
    let (ledger, ports) = with_records(3).await;
    let mut reader = Reader::open(ports.clients, "/v1/stream?from=900", "").await;
    let grows = async {
        for sequence in 4..900 {
            tokio::time::sleep(Duration::from_millis(500)).await;
            ledger.decide(record(sequence));
        }
    };
    let sign = tokio::select! {
        sign = reader.until("\n\n") => sign,
        () = grows => None,
    };
    assert!(sign.is_some_and(|sign| sign.starts_with(": the newest record is ")));
}

#[tokio::test]
async fn a_stream_of_one_topic_reads_no_other_record_and_misses_none() {
    let (ledger, ports) = with_records(10).await;
    let mut orders = Reader::open(ports.clients, "/v1/stream?from=1&topic=orders", "").await;
    for sequence in [3, 6, 9] {
        let (id, name, data) = orders.event().await.expect("an event");
        assert_eq!((id, name.as_deref()), (Some(sequence), Some("record")));
        assert_eq!(data["payloads"][0]["topic"], "orders");
    }
    // The place of the reader moves to the end of the chain.
    assert_eq!(orders.event().await, Some((Some(10), None, Value::Null)));
    assert_eq!(ledger.reads.load(Ordering::SeqCst), 3);
    for sequence in 11..=100 {
        ledger.decide(record(sequence));
        tokio::task::yield_now().await;
    }
    let (mut at, mut next) = (10, 12);
    while at < 100 {
        let (id, name, _) = orders.event().await.expect("an event");
        at = id.unwrap();
        if name.is_some() {
            assert_eq!(at, next);
            next += 3;
        }
        assert!(at < next, "{next} was passed over");
    }
    // Records that went before they were read are not passed over in silence either.
    ledger.continues.store(120, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    decide(&ledger, 101..=130);
    let (_, name, data) = orders.event().await.expect("the last event");
    assert_eq!((name.as_deref(), data["from"].as_u64()), (Some("end"), Some(101)));
    assert!(data["reason"].as_str().unwrap().contains("pruned"), "{data}");
    let long = format!("/v1/stream?topic={}", "x".repeat(65));
    let (status, code, message) = get(ports.clients, &long, "").await.error();
    assert_eq!((status, code.as_str()), (400, "bad_parameter"));
    assert!(message.contains("topic"), "{message}");
}

/// A ledger with 4 MiB of events, far more than the sockets between it and a reader hold.
async fn with_big_records() -> (Arc<Fake>, Ports) {
    let (ledger, ports) = with_records(1).await;
    let big = |sequence: u64| {
        let leaf = record(sequence).outcomes.remove(0);
        let outcomes = (0..200).map(|index| OutcomeLeaf { index, ..leaf.clone() });
        Decided { outcomes: outcomes.collect(), ..record(sequence) }
    };
    (2..=200).for_each(|sequence| ledger.decide(big(sequence)));
    (ledger, ports)
}

/// Lets `duration` pass on Tokio's clock in a tenth of the real time. A clock that stayed paused
/// would jump to the next timeout whenever a task waits for a socket.
async fn fast_forward(duration: Duration) {
    let tenth = duration / 10;
    tokio::time::pause();
    tokio::time::advance(tenth * 9).await;
    tokio::time::resume();
    tokio::time::sleep(tenth).await;
}

#[tokio::test]
async fn a_reader_that_took_nothing_for_half_a_minute_finds_where_to_go_on() {
    let (ledger, ports) = with_big_records().await;
    let mut stuck = Reader::open(ports.clients, "/v1/stream?from=1", "").await;
    // The half minute begins once the sockets are full, and the stream reads no more records.
    let (mut read, mut since) = (0, Instant::now());
    while since.elapsed() < Duration::from_secs(32) {
        fast_forward(Duration::from_millis(100)).await;
        if ledger.most_decided() > read {
            (read, since) = (ledger.most_decided(), Instant::now());
        }
    }
    let mut next = 1;
    loop {
        let (id, name, data) = stuck.event().await.expect("an event");
        if name.as_deref() == Some("end") {
            assert_eq!(data["from"], next);
            assert!(data["reason"].as_str().unwrap().contains("30 s"), "{data}");
            break;
        }
        assert_eq!(id, Some(next));
        next += 1;
    }
    assert!(stuck.event().await.is_none(), "nothing comes after the end");
}

#[tokio::test]
async fn a_reader_that_takes_a_large_event_slowly_is_not_taken_for_a_stalled_one() {
    let (ledger, ports) = with_records(1).await;
    let leaf = record(2).outcomes.remove(0);
    let outcomes = (0..200_000).map(|index| OutcomeLeaf { index, ..leaf.clone() }).collect();
    ledger.decide(Decided { outcomes, ..record(2) });
    decide(&ledger, 3..=3);
    let mut slow = Reader::open(ports.clients, "/v1/stream?from=2", "").await;
    let (began, mut buffer) = (Instant::now(), vec![0; 64 << 10]);
    while began.elapsed() < Duration::from_secs(32) {
        assert_ne!(slow.socket.read(&mut buffer).await.unwrap(), 0);
        fast_forward(Duration::from_millis(250)).await;
    }
    let mut last = Vec::new();
    let next = loop {
        let read = slow.socket.read(&mut buffer).await.unwrap();
        assert_ne!(read, 0);
        last = [&last[last.len().saturating_sub(99)..], &buffer[..read]].concat();
        let text = String::from_utf8_lossy(&last);
        if let Some((_, next)) = text.split_once("\n\n").filter(|(_, next)| next.len() > 5) {
            break next.to_owned();
        }
    };
    assert!(next.starts_with("id: 3"), "{next}");
}

#[tokio::test]
async fn a_reader_that_is_slow_gets_all_and_holds_little() {
    let (ledger, ports) = with_big_records().await;
    let mut slow = Reader::open(ports.clients, "/v1/stream?from=1", "").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let read_ahead = ledger.most_decided();
    assert!(read_ahead < 150, "record {read_ahead} was read for a reader that reads nothing");
    slow.expect(1..=200).await;
}

#[tokio::test]
async fn a_stream_that_the_node_ends_says_where_to_go_on() {
    let (ledger, ports) = with_records(5).await;
    let mut reader = Reader::open(ports.clients, "/v1/stream?from=3", "").await;
    reader.expect(3..=5).await;
    ledger.stop();
    let (id, name, data) = reader.event().await.expect("the last event");
    assert_eq!((id, name.as_deref()), (None, Some("end")));
    assert_eq!(data["from"], 6);
    assert!(data["reason"].as_str().unwrap().contains("stopping"), "{data}");
    assert!(reader.event().await.is_none(), "nothing comes after the end");
    let (status, _, message) = get(ports.clients, "/v1/stream", "").await.error();
    assert_eq!(status, 503, "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_real_node_streams_what_it_decides_and_ends_its_streams_when_it_stops() {
    let volume = tempfile::tempdir().unwrap();
    let [own] = addresses(1)[..] else { unreachable!() };
    let mut process = start(volume.path(), own, &admin(), 0);
    birth(&ControlClient::new(&admin()).unwrap(), &[own], &admin()).await;
    process.ready().await;
    let mut ids = Vec::new();
    for number in 0..12_u32 {
        let topic = if number % 2 == 0 { "&topic=even%20ones" } else { "" };
        let line = format!("POST /v1/payloads?wait=10000{topic}");
        let (status, body) = http(own.clients, &line, &number.to_be_bytes()).await;
        let told: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(status, 200, "{told}");
        ids.push((told["sequence"].as_u64().unwrap(), told["id"].as_str().unwrap().to_owned()));
    }
    let mut reader = Reader::open(own.clients, "/v1/stream?from=1", "").await;
    let mut seen = Vec::new();
    let mut expected = 1;
    while seen.len() < ids.len() {
        let (id, _, data) = reader.event().await.expect("an event");
        assert_eq!(id, Some(expected));
        expected += 1;
        for payload in data["payloads"].as_array().unwrap() {
            assert_eq!(payload["outcome"], "executed");
            assert_eq!(payload["topic"] == "even ones", seen.len() % 2 == 0, "{payload}");
            seen.push((id.unwrap(), payload["id"].as_str().unwrap().to_owned()));
        }
    }
    assert_eq!(seen, ids);
    let line = format!("GET /v1/payloads/{}", ids[0].1);
    let (status, body) = http(own.clients, &line, b"").await;
    assert_eq!((status, &body[..]), (200, &0_u32.to_be_bytes()[..]));
    process.signal(rustix::process::Signal::TERM);
    let last = loop {
        let (_, name, data) = reader.event().await.expect("an end");
        if name.as_deref() == Some("end") {
            break data;
        }
    };
    assert!(last["from"].as_u64().unwrap() >= expected, "{last}");
    assert_eq!(process.ended().await.code(), Some(0));

    // The index of topics survives a restart.
    let process = start(volume.path(), own, &admin(), 0);
    process.ready().await;
    let listed = http(own.clients, "GET /v1/records?topic=even%20ones", b"").await.1;
    let listed: Value = serde_json::from_slice(&listed).unwrap();
    assert_eq!(listed["records"].as_array().unwrap().len(), 6, "{listed}");
}
