#![allow(clippy::unwrap_used)]

mod partial;
mod restores;
mod validity;

use super::*;
use crate::Naming;
use cretoai_types::{Hash, Sequence};
use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::mpsc,
};

/// Whether a request announces a body that is still to come.
fn lacks_body(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    length.is_some_and(|length| body.len() < length.parse().unwrap())
}

fn read_request(socket: &mut impl Read) -> String {
    let mut request = vec![0; 4_096];
    let mut length = socket.read(&mut request).unwrap();
    while lacks_body(&request[..length]) {
        length += socket.read(&mut request[length..]).unwrap();
    }
    String::from_utf8_lossy(&request[..length]).into_owned()
}

/// A server that answers each connection with the next of these texts, and reports the
/// requests.
fn server(answers: Vec<&'static str>) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for answer in answers {
            let (mut socket, _) = listener.accept().unwrap();
            sender.send(read_request(&mut socket)).unwrap();
            socket.write_all(answer.as_bytes()).unwrap();
        }
    });
    (address, receiver)
}

const FINAL: &str = "HTTP/1.1 200 OK\r\nContent-Length: 29\r\nConnection: close\r\n\r\n\
                     {\"id\":\"aa\", \"status\":\"final\"}";
const BUSY: &str = "HTTP/1.1 503 Busy\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";

fn client(servers: &[String]) -> Client {
    Client::new(servers, &Credentials::default()).unwrap()
}

#[tokio::test]
async fn search_marks_events_that_lack_a_part_and_continues() {
    let response = |status: u16, body: serde_json::Value| -> &'static str {
        let kind = if status == 200 { "json" } else { "problem+json" };
        let head = format!("HTTP/1.1 {status} -\r\nContent-Type: application/{kind}");
        format!("{head}\r\nConnection: close\r\n\r\n{body}").leak()
    };
    let entry = |id: &str, incomplete: bool| {
        serde_json::json!({
            "id": id, "sequence": 1, "index": 0, "timeMs": 0, "topic": "t", "parts": 2,
            "incomplete": incomplete,
        })
    };
    let problem = |status: u16, code: &str| {
        let problem = serde_json::json!({
            "type": "", "title": "", "status": status, "code": code, "detail": "",
        });
        response(status, problem)
    };
    let entries = [entry("marked", true), entry("hidden", false), entry("pruned", false)];
    let page = serde_json::json!({ "entries": entries, "from": 1, "to": 1, "complete": true });
    let (address, _requests) =
        server(vec![response(200, page), problem(410, "erased"), problem(404, "missing_part")]);
    let mut entries = client(&[address]).search(crate::Query::new());
    for id in ["marked", "pruned"] {
        let entry = entries.next().await.unwrap().unwrap();
        assert_eq!((entry.id.as_str(), entry.data, entries.details().incomplete), (id, None, true));
    }
    assert_eq!(entries.next().await.unwrap(), None);
}

fn submission() -> Submission {
    let naming = Naming { key: [7; 16], valid_until_ms: 1 };
    Submission { data: Bytes::from_static(b"hello"), topic: Some("a b".into()), naming }
}

#[tokio::test]
async fn the_same_bytes_and_name_go_to_the_next_server_when_one_fails() {
    // No server listens at the first address.
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (busy, first) = server(vec![BUSY]);
    let (good, second) = server(vec![FINAL]);
    let client = client(&[format!("http://{nobody}"), busy, good]);
    let limit = Duration::from_secs(20);
    let told = client.submit(&submission(), true, limit).await.unwrap();
    assert!(told.is_final(), "{told:?}");
    let (first, second) = (first.recv().unwrap(), second.recv().unwrap());
    let after_host = |request: &str| {
        let lines = request.lines().filter(|line| !line.to_lowercase().starts_with("host"));
        lines.collect::<Vec<&str>>().join("\n")
    };
    assert_eq!(after_host(&first), after_host(&second));
    assert!(first.contains("topic=a%20b"), "{first}");
    assert!(first.to_lowercase().contains(&format!("idempotency-key: {}", "07".repeat(16))));
    assert!(first.ends_with("hello"), "{first}");
}

#[tokio::test]
async fn a_payload_stays_pending_when_no_server_can_answer_any_more() {
    let pending = "HTTP/1.1 202 Accepted\r\nContent-Length: 31\r\nConnection: close\r\n\r\n\
                   {\"id\":\"aa\", \"status\":\"pending\"}";
    // Nobody listens after the last of these answers.
    let (address, _requests) = server(vec![pending, BUSY]);
    let limit = Duration::from_secs(2);
    let told = client(&[address]).submit(&submission(), true, limit).await.unwrap();
    assert!(!told.is_final(), "{told:?}");
}

#[tokio::test]
async fn a_refusal_that_will_not_change_is_told_at_once() {
    let refusal = "HTTP/1.1 404 Not Found\r\nContent-Length: 4\r\nConnection: close\r\n\r\nnone";
    let (address, _requests) = server(vec![refusal]);
    let answer = client(&[address]).get("/v1/payloads/x").await.unwrap();
    assert_eq!(answer.status, 404);
    assert!(answer.success().unwrap_err().to_string().contains("none"));
}

#[tokio::test]
async fn a_large_answer_takes_its_time_over_a_slow_link() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        // A second request gets no answer.
        let (mut socket, _) = listener.accept().unwrap();
        assert_ne!(socket.read(&mut [0; 4_096]).unwrap(), 0);
        socket.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").unwrap();
        for part in [b"a", b"b", b"c"] {
            std::thread::sleep(ANSWER * 2 / 5);
            socket.write_all(part).unwrap();
        }
    });
    let answer = client(&[address]).get("/v1/receipts/aa").await.unwrap();
    assert_eq!(&answer.body[..], b"abc");
}

#[tokio::test]
async fn a_large_payload_takes_its_time_over_a_slow_link() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        // A second request gets no answer.
        let (mut socket, _) = listener.accept().unwrap();
        let (mut request, mut part) = (Vec::new(), [0; 4_096]);
        while !request.ends_with(b"hello") {
            let read = socket.read(&mut part).unwrap();
            assert_ne!(read, 0);
            request.extend_from_slice(&part[..read]);
        }
        std::thread::sleep(ANSWER + Duration::from_secs(1));
        socket.write_all(FINAL.as_bytes()).unwrap();
    });
    let data = [vec![0; 100_000], b"hello".to_vec()].concat().into();
    let large = Submission { data, ..submission() };
    let told = client(&[address]).submit(&large, true, Duration::from_secs(20)).await.unwrap();
    assert!(told.is_final(), "{told:?}");
}

#[tokio::test]
async fn an_answer_that_breaks_off_is_asked_for_elsewhere() {
    let (broken, _first) = server(vec!["HTTP/1.1 200 OK\r\nContent-Length: 29\r\n\r\n{"]);
    let (good, _second) = server(vec![FINAL]);
    let answer = client(&[broken, good]).get("/v1/payloads/aa").await.unwrap();
    assert_eq!(answer.body.len(), 29);
}

#[tokio::test]
async fn a_broken_stream_is_taken_up_after_the_last_record() {
    let one = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
               id: 7\nevent: record\ndata: seven\n\n: alive\n\nid: 8\n\nid: 9\nevent: rec";
    let two = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
               id: 9\nevent: record\ndata: nine\n\nevent: end\ndata: {}\n\n";
    let (address, requests) = server(vec![one, two]);
    let mut taken = Vec::new();
    let take = |data: &str| {
        taken.push(data.to_owned());
        Ok::<bool, Error>(taken.len() < 2)
    };
    client(&[address]).follow(Some(7), Some("a&b"), take).await.unwrap();
    assert_eq!(taken, ["seven", "nine"]);
    let request = requests.recv().unwrap();
    assert!(request.starts_with("GET /v1/stream?from=7&topic=a%26b "), "{request}");
    assert!(requests.recv().unwrap().starts_with("GET /v1/stream?from=9"));
}

#[tokio::test]
async fn a_stream_is_not_taken_up_in_another_history() {
    let record = |sequence: u64, hash: &str| {
        format!(
            "id: {sequence}\nevent: record\ndata: {{\"sequence\":{sequence},\"epoch\":0,\
             \"chainHash\":\"{hash}\",\"timeMs\":1,\"payloads\":[]}}\n\n"
        )
    };
    let both = record(7, "a") + &record(8, "b");
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close";
    let stream = |body: String| -> &'static str { format!("{head}\r\n\r\n{body}").leak() };
    let streams = [record(7, "a"), both, record(8, "c")].map(stream).to_vec();
    let (address, _requests) = server(streams);
    let mut taken = 0;
    let take = |_: &str| {
        taken += 1;
        Ok::<bool, Error>(true)
    };
    let error = client(&[address]).follow(Some(7), None, take).await.unwrap_err();
    assert!(matches!(error, Error::RolledBack { .. }), "{error}");
    assert_eq!(taken, 2, "no record comes twice");
}

#[tokio::test]
async fn search_waits_for_a_slow_server_beside_a_dead_one_until_its_timeout() {
    let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
    let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
    let (slow, silent) = (bind(), bind());
    let mut patient = client(&[url(&slow), url(&bind())]);
    patient.patience = Duration::from_millis(100);
    std::thread::spawn(move || {
        let (mut socket, _) = slow.accept().unwrap();
        read_request(&mut socket);
        std::thread::sleep(ANSWER + AGAIN);
        let page = told(r#"{"entries":[],"from":1,"to":1,"complete":true}"#);
        socket.write_all(page.as_bytes()).unwrap();
    });
    let query = crate::Query::new().matching("rare");
    assert!(patient.search(query.clone()).next().await.unwrap().is_none());
    let hasty = client(&[url(&silent)]).with_read_timeout(Duration::from_millis(100));
    assert!(matches!(hasty.count(&query).await, Err(Error::Silent { .. })));
}

#[tokio::test]
async fn long_count_reports_its_progress_in_either_order() {
    let part = |next: Option<&str>| {
        let mut counts = cretoai_entry::Counts::default();
        (counts.total, counts.from, counts.to, counts.next) = (5, 1, 100, next.map(String::from));
        counts.complete = true;
        told(&serde_json::to_string(&counts).unwrap())
    };
    for (order, cursors) in [("asc", ["26-0", "76-0"]), ("desc", ["76-0", "26-0"])] {
        let (address, _requests) =
            server(vec![part(Some(cursors[0])), part(Some(cursors[1])), part(None)]);
        let (query, mut reports) = (crate::Query::new().with("order", order), Vec::new());
        let report = |share: f64, total: u64| reports.push((share, total));
        let counts = client(&[address]).count_with_progress(&query, report).await.unwrap();
        assert_eq!((reports, counts.total), (vec![(0.25, 5), (0.75, 10)], 15), "{order}");
    }
}

#[tokio::test]
async fn a_reader_of_a_wrong_address_is_told_so() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut hasty = client(&[format!("http://{nobody}")]);
    hasty.patience = Duration::from_millis(300);
    let follow = hasty.follow(Some(7), None, |_| Ok::<bool, Error>(true));
    let told = tokio::time::timeout(Duration::from_secs(20), follow).await;
    assert!(matches!(told.unwrap(), Err(Error::Broken { .. })));
}

/// An answer with this body. The client reads it until the server closes the connection.
fn told(body: &str) -> &'static str {
    format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").leak()
}

#[tokio::test]
async fn a_server_that_rolled_back_gives_way_to_one_that_has_the_known_history() {
    let known =
        SignedPoint { chain_id: Hash([1; 32]), sequence: Sequence(7), chain_hash: Hash([2; 32]) };
    let status = |sequence: u64| {
        told(&format!(
            r#"{{"chainId":"{}","sequence":{sequence},"name":"","keyFingerprint":"","epoch":0,
            "role":"Validator","view":0,"chainHash":"","timeMs":0,"peers":[],"recent":[],
            "version":"","ready":true,"waitingFor":""}}"#,
            known.chain_id
        ))
    };
    let record = |hash: Hash| {
        told(&format!(
            r#"{{"records":[{{"sequence":7,"epoch":0,"chainHash":"{hash}","timeMs":1,
            "payloads":[]}}],"next":8}}"#
        ))
    };
    let (behind, _behind) = server(vec![status(6)]);
    let (other, _other) = server(vec![status(7), record(Hash([3; 32]))]);
    let (good, requests) = server(vec![status(9), record(known.chain_hash), FINAL, FINAL]);
    let mut cautious = client(&[behind, other, good]).expecting(vec![known]);
    // The client makes no second try while the first one runs, even on a busy machine.
    cautious.again = Duration::from_secs(20);
    for _ in 0..2 {
        assert_eq!(cautious.get("/v1/payloads/aa").await.unwrap().status, 200);
    }
    let asked: Vec<String> = requests.try_iter().collect();
    let asked: Vec<&str> = asked.iter().filter_map(|request| request.split(' ').nth(1)).collect();
    let records = "/v1/records?from=7&limit=1";
    assert_eq!(asked, ["/v1/status", records, "/v1/payloads/aa", "/v1/payloads/aa"]);

    // A signed point of one chain does not concern the servers of another chain.
    let (elsewhere, _elsewhere) = server(vec![status(1), FINAL]);
    let of_another = SignedPoint { chain_id: Hash([9; 32]), ..known };
    let cautious = client(&[elsewhere]).expecting(vec![of_another]);
    assert_eq!(cautious.get("/v1/payloads/aa").await.unwrap().status, 200);
}

#[tokio::test]
async fn sequence_0_of_a_starting_server_is_neither_the_newest_nor_a_rollback() {
    let known =
        SignedPoint { chain_id: Hash([1; 32]), sequence: Sequence(7), chain_hash: Hash([2; 32]) };
    let chain_id = Some(known.chain_id.to_string());
    let status = crate::api::NodeStatus { chain_id, ..Default::default() };
    let starting = told(&serde_json::to_string(&status).unwrap());
    let page = told(r#"{"entries":[],"complete":true,"from":1,"to":7}"#);
    let (address, _requests) = server(vec![starting, BUSY, page, starting, BUSY]);
    let client = Client { again: PATIENCE, ..client(std::slice::from_ref(&address)) };
    assert_eq!(client.head().await.unwrap().0, 7);
    let server = crate::Server::new(&address, &Credentials::default()).unwrap();
    let error = crate::signed_point::meet(&server, &[known], PATIENCE).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
}

#[tokio::test]
async fn followed_entries_outlast_an_outage_but_not_a_refusal() {
    let page = told(r#"{"entries":[],"complete":true,"from":1,"to":7}"#);
    let maintenance = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\n\r\n";
    let denied = "HTTP/1.1 401 Unauthorized\r\nConnection: close\r\n\r\n";
    let (address, requests) = server(vec![maintenance, page, maintenance, BUSY, denied]);
    let client = Client { again: PATIENCE, ..client(&[address]) };
    let mut entries = client.follow_entries(crate::Query::new().with("from", 1)).await.unwrap();
    assert!(matches!(entries.next().await, Err(Error::Form { .. })), "the address may be wrong");
    let error = entries.next().await.unwrap_err();
    assert!(matches!(error, Error::Refused { status: StatusCode::UNAUTHORIZED, .. }), "{error}");
    assert!(requests.try_iter().last().unwrap().contains("from=8"));
}

#[test]
fn only_another_server_may_have_a_better_certificate() {
    let [one, other] = ["https://a", "https://b"].map(str::to_owned);
    let refused = Error::Untrusted { server: one.clone(), reason: String::new() };
    assert!(!client(std::slice::from_ref(&one)).may_pass(&refused));
    assert!(client(&[one, other]).may_pass(&refused));
}

#[test]
fn a_client_needs_a_server() {
    let none = Client::new(&[], &Credentials::default());
    assert!(matches!(none, Err(Error::NoServer)));
}

#[test]
fn header_values_and_tokens_may_be_utf_8() {
    let kind = "text/plain; name=café";
    let headers = [(hyper::header::CONTENT_TYPE, kind)];
    let request = crate::server::request(hyper::Method::POST, "/", &headers, Default::default());
    assert_eq!(request.unwrap().headers()["content-type"].as_bytes(), kind.as_bytes());
    assert_eq!(crate::options::bearer("café").unwrap().as_bytes(), "Bearer café".as_bytes());
}
