//! A payload's outcome is the same in every answer of port 8080. Every path answers with problem
//! documents, caching headers are right, and the OpenAPI document is served.

use crate::{
    http::{Answer, CHAIN, Fake, OCTETS, Ports, get, now_ms, ports, post, raw, retry},
    records::record,
};
use cretoai_types::{Outcome, Payload};
use serde_json::Value;
use std::sync::{Arc, atomic::Ordering};

async fn submitted(ports: &Ports, ledger: &Fake, data: &[u8]) -> String {
    ledger.answers(Answer::Execute);
    let json = post(ports.clients, "/v1/payloads", OCTETS, data).await.json();
    json["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn only_what_executed_is_200_in_bytes_and_in_json() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let id = submitted(&ports, &ledger, b"hello").await;
    let path = format!("/v1/payloads/{id}");
    for (outcome, status, word) in [
        (Outcome::Executed, 200, "executed"),
        (Outcome::Expired, 410, "expired"),
        (Outcome::Crowded, 202, "crowded"),
        (Outcome::Early, 404, "early"),
    ] {
        ledger.answers(Answer::Ordered(outcome));
        for accept in ["", "Accept: application/json\r\n", "Accept: application/octet-stream\r\n"] {
            let answer = get(ports.clients, &path, accept).await;
            assert_eq!(answer.status, status, "{word}: {}", answer.head);
            assert_eq!(answer.header("x-creto-outcome").as_deref(), Some(word));
            if status >= 400 {
                assert_eq!(answer.error().1, word);
            }
            assert_eq!(answer.body == b"hello", word == "executed" && !accept.contains("json"));
        }
        let again = post(ports.clients, "/v1/payloads", OCTETS, b"x").await;
        let posted =
            if matches!(outcome, Outcome::Early | Outcome::Crowded) { 503 } else { status };
        assert_eq!(again.status, posted, "{word}: {}", again.head);
        match status {
            202 => assert_eq!(again.error().1, "undecided"),
            200 => assert_eq!(again.json()["status"], "final"),
            _ => assert_eq!(again.error().1, word),
        }
    }
}

#[tokio::test]
async fn a_submission_is_told_the_first_outcome_of_its_payload() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    for answer in [Answer::LateCopy, Answer::Duplicate] {
        ledger.answers(answer);
        let told = post(ports.clients, "/v1/payloads", OCTETS, b"hello").await;
        assert_eq!(told.status, 200, "{}", told.head);
        let told = told.json();
        assert_eq!((&told["status"], &told["outcome"]), (&"final".into(), &"duplicate".into()));
        let path = format!("/v1/payloads/{}", told["id"].as_str().unwrap());
        let read = get(ports.clients, &path, "Accept: application/json\r\n").await.json();
        assert_eq!(told["executedAt"], 5);
        for field in ["sequence", "index", "chainHash", "timeMs"] {
            assert_eq!(told[field], read[field], "{field}");
        }
    }
}

#[tokio::test]
async fn each_payload_of_a_batch_has_its_own_answer() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let send = async |body: &str, kind: &str| {
        let headers = format!("Content-Type: {kind}\r\n");
        post(ports.clients, "/v1/payloads:batch", &headers, body.as_bytes()).await
    };
    let json = "application/json";
    let batch = r#"{"payloads":[{"data":"aGVsbG8=","topic":"orders"},{"data":"?"},
        {"data":"eA==","validUntil":5},{"data":"eQ=="}]}"#;
    let answer = send(batch, json).await;
    assert_eq!(answer.status, 400, "a batch without a key succeeds only whole: {}", answer.head);
    let answers = answer.json()["answers"].clone();
    let statuses: Vec<u64> =
        answers.as_array().unwrap().iter().map(|one| one["status"].as_u64().unwrap()).collect();
    assert_eq!(statuses, [200, 400, 400, 200], "{answers}");
    assert_eq!(answers[0]["payload"]["status"], "final");
    assert_eq!(answers[1]["problem"]["field"], "data");
    assert_eq!(answers[2]["problem"]["field"], "Valid-Until");
    let path = format!("/v1/payloads/{}", answers[0]["payload"]["id"].as_str().unwrap());
    assert_eq!(get(ports.clients, &path, "").await.body, b"hello");
    assert_eq!(ledger.taken.lock().unwrap().len(), 2);
    assert_eq!(*ledger.together.lock().unwrap(), [2], "the node gets them at once");
    for (body, kind, status, code) in [
        (r#"{"payloads":[]}"#, json, 400, "bad_batch"),
        (r#"{"payload":[]}"#, json, 400, "bad_batch"),
        ("", json, 400, "empty"),
        (batch, "application/octet-stream", 415, "content_type"),
    ] {
        let (got, got_code, message) = send(body, kind).await.error();
        assert_eq!((got, got_code.as_str()), (status, code), "{message}");
    }
    assert_eq!(ledger.taken.lock().unwrap().len(), 2, "a refused batch was taken in");
    ledger.answers(Answer::NotReady);
    let mixed = send(batch, json).await.json();
    assert_eq!(mixed["answers"][1]["status"], 400, "some payloads are wrong wherever they go");
    let named = r#"{"payloads":[{"data":"?","idempotencyKey":"a"}]}"#;
    assert_eq!(send(named, json).await.status, 200, "a sender with a key reads each result");
    let good = r#"{"payloads":[{"data":"eA=="},{"data":"eQ=="}]}"#;
    let (status, code, _) = send(good, json).await.error();
    assert_eq!((status, code.as_str()), (503, "not_ready"));
}

#[tokio::test]
async fn a_batch_is_taken_although_its_path_is_percent_encoded() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let (kind, body) = ("Content-Type: application/json\r\n", r#"{"payloads":[{"data":"eA=="}]}"#);
    for path in ["/v1/payloads%3Abatch", "/v1/payloads%3abatch?wait=9000"] {
        let answer = post(ports.clients, path, kind, body.as_bytes()).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.head);
        assert_eq!(answer.json()["answers"][0]["status"], 200, "{path}");
    }
    assert_eq!(ledger.taken.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_payload_that_ends_within_a_second_is_refused_before_it_is_taken() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let headers = format!("{OCTETS}Valid-Until: {}\r\n", now_ms() + 700);
    let (status, code, message) = post(ports.clients, "/v1/payloads", &headers, b"x").await.error();
    assert_eq!((status, code.as_str()), (400, "bad_header"));
    assert!(message.contains("less than 1 s"), "{message}");
    assert!(ledger.taken.lock().unwrap().is_empty());
    let headers = format!("{OCTETS}Valid-Until: {}\r\n", now_ms() + 20_000);
    assert_eq!(post(ports.clients, "/v1/payloads", &headers, b"x").await.status, 200);
}

#[tokio::test]
async fn a_late_retry_is_told_whether_its_payload_executed() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let long_ago = 5;
    for valid_until_ms in [long_ago, now_ms() + 700] {
        let payload = Payload { key: [0xaa; 16], valid_until_ms, topic: None, data: b"x".to_vec() };
        let id = payload.id(CHAIN);
        ledger.taken.lock().unwrap().insert(id, payload);
        let told = retry(ports.clients, valid_until_ms, b"x").await;
        assert_eq!(told.status, 200, "{}", told.head);
        assert_eq!(told.json()["id"], id.to_string());
    }
    assert_eq!(retry(ports.clients, long_ago, b"x").await.json()["outcome"], "duplicate");
    for (answer, status) in [(Answer::Never, 202), (Answer::Ordered(Outcome::Expired), 410)] {
        ledger.answers(answer);
        assert_eq!(retry(ports.clients, long_ago, b"x").await.status, status);
    }
    let (status, code, message) = retry(ports.clients, long_ago, b"other").await.error();
    assert_eq!((status, code.as_str()), (400, "bad_header"));
    assert!(message.contains("did not execute") && message.contains("new Idempotency-Key"));
    let told = message.contains("clocks") && message.contains("correct your clock");
    assert!(told, "a client whose clock is slow is told so: {message}");
    assert!(message.contains("up to record 7"), "a node that is behind knows no more: {message}");
    assert_eq!(ledger.taken.lock().unwrap().len(), 2, "nothing is taken in too late");
}

#[tokio::test]
async fn a_late_retry_is_not_refused_while_a_decision_may_still_execute_its_payload() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let retry = async || retry(ports.clients, 5, b"x").await;
    ledger.lacks_quorum.store(true, Ordering::SeqCst);
    let told = retry().await;
    assert!(told.header("retry-after").is_some());
    let (status, code, message) = told.error();
    assert_eq!((status, code.as_str()), (503, "undecided"));
    assert!(message.contains("Idempotency-Key: aa") && message.contains("Valid-Until: 5"));
    let payload = Payload { key: [0xaa; 16], valid_until_ms: 5, topic: None, data: b"x".to_vec() };
    let id = payload.id(CHAIN);
    ledger.taken.lock().unwrap().insert(id, payload);
    assert_eq!(retry().await.status, 200, "one that executed is known without a quorum");
    ledger.taken.lock().unwrap().clear();
    ledger.lacks_quorum.store(false, Ordering::SeqCst);
    assert_eq!(retry().await.error().1, "bad_header");
}

#[tokio::test]
async fn a_client_without_a_name_for_its_payload_gets_one_although_no_outcome_can_be_read() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    ledger.is_busy.store(true, Ordering::SeqCst);
    for answer in [Answer::GiveUp, Answer::LateCopy] {
        ledger.answers(answer);
        let (_, code, message) = post(ports.clients, "/v1/payloads", OCTETS, b"x").await.error();
        assert_eq!(code, "not_kept");
        assert!(message.contains("Idempotency-Key: ") && message.contains("at most once"));
    }
}

#[tokio::test]
async fn a_late_retry_is_not_told_what_only_deleted_records_know() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    (1..=200).for_each(|sequence| ledger.decide(record(sequence)));
    ledger.continues.store(20, Ordering::SeqCst);
    ledger.is_pruned.store(true, Ordering::SeqCst);
    // The first record that is left has the time 1,021, and then 1,101, because others go during
    // the last search. A payload executes in its last minute.
    for (valid_until_ms, vanishes, code) in
        [(61_021, false, "pruned"), (61_022, false, "bad_header"), (61_022, true, "pruned")]
    {
        ledger.vanishes.store(vanishes, Ordering::SeqCst);
        let told = retry(ports.clients, valid_until_ms, b"x").await.error();
        assert_eq!((told.0, told.1.as_str()), (400, code), "{}", told.2);
    }
}

#[tokio::test]
async fn a_payload_given_up_after_its_time_gets_a_new_name_only_if_it_did_not_execute() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    ledger.answers(Answer::GiveUp);
    let (_, code, message) = post(ports.clients, "/v1/payloads", OCTETS, b"x").await.error();
    assert!(code == "not_kept" && message.contains("send the same bytes again"), "{message}");
    ledger.answers(Answer::Never);
    let to = ports.clients;
    // A payload that comes less than a second before its end would be refused.
    let until_ms = now_ms() + 4_000;
    let headers = format!("{OCTETS}Valid-Until: {until_ms}\r\n");
    let waiting =
        tokio::spawn(async move { post(to, "/v1/payloads?wait=9000", &headers, b"y").await });
    while now_ms() < until_ms {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    ledger.answers(Answer::GiveUp);
    ledger.give_up();
    let (_, code, message) = waiting.await.unwrap().error();
    assert_eq!(code, "not_kept");
    assert!(message.contains("send the same bytes again"), "{message}");
    assert!(message.contains("new Idempotency-Key"), "{message}");
}

#[tokio::test]
async fn every_refusal_is_a_problem_document() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger)).await;
    let unknown = format!("/v1/payloads/{}", "0".repeat(64));
    for (path, status, code) in [
        ("/nothing", 404, "no_such_path"),
        ("/v2/payloads", 404, "no_such_path"),
        ("/docs/nothing.js", 404, "no_such_path"),
        ("/v1/payloads", 405, "wrong_method"),
        ("/v1/payloads/%FF", 400, "bad_path"),
        ("/v1/payloads/abc", 400, "bad_id"),
        (unknown.as_str(), 404, "unknown_payload"),
        ("/v1/evidence?from=1&from=2", 400, "bad_query"),
        ("/v1/evidence?from=%FF", 400, "bad_parameter"),
        ("/v1/evidence/%FF", 400, "bad_path"),
    ] {
        let answer = get(ports.clients, path, "").await;
        let (got, got_code, message) = answer.error();
        assert_eq!((got, got_code.as_str()), (status, code), "{path}: {message}");
        assert_eq!(answer.header("cache-control").as_deref(), Some("no-store"), "{path}");
        let problem = answer.json();
        assert!(problem["field"].is_string() && problem["fix"].is_string(), "{path}: {problem}");
        if status == 405 {
            assert_eq!(answer.header("allow").as_deref(), Some("POST"));
        }
    }
    let (status, code, _) = raw(ports.clients, b"nonsense\r\n\r\n", false).await.error();
    assert_eq!((status, code.as_str()), (400, "malformed"));
    let (status, code, _) = get(ports.probes, "/nothing", "").await.error();
    assert_eq!((status, code.as_str()), (404, "no_such_path"));
}

#[tokio::test]
async fn topics_of_another_encoding_do_not_become_one() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    // The letters é and è in Latin-1.
    for topic in ["%E9", "%E8"] {
        let path = format!("/v1/payloads?topic={topic}");
        let answer = post(ports.clients, &path, OCTETS, b"x").await;
        assert_eq!(answer.error().1, "bad_parameter", "{topic}");
        assert_eq!(answer.json()["field"], "topic");
    }
    assert!(ledger.taken.lock().unwrap().is_empty());
    let taken = post(ports.clients, "/v1/payloads?topic=%C3%A9", OCTETS, b"x").await;
    assert_eq!(taken.status, 200, "{}", taken.head);
}

#[tokio::test]
async fn an_early_refusal_is_the_last_answer_of_its_connection_and_says_so() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger)).await;
    for (path, headers, status) in [
        ("/v1/payloads", "Content-Type: text/html\r\n", 415),
        ("/v1/payloads?wait=x", OCTETS, 400),
        ("/nothing", OCTETS, 404),
        ("/v1/status", OCTETS, 405),
        ("/v1/payloads", OCTETS, 413),
    ] {
        let length = if status == 413 { 200_000 } else { 10 };
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n\
             Content-Length: {length}\r\n{headers}\r\n"
        );
        let answer = raw(ports.clients, head.as_bytes(), false).await;
        assert_eq!(answer.error().0, status, "{}", answer.head);
        assert_eq!(answer.header("connection").as_deref(), Some("close"), "{}", answer.head);
    }
}

#[tokio::test]
async fn what_executed_may_be_kept_and_is_not_sent_twice() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let id = submitted(&ports, &ledger, b"hello").await;
    ledger.decide(record(1));
    // An order may hide a payload, and a path may belong to another chain tomorrow.
    let (for_ever, while_it_holds) = ("max-age=31536000, immutable", "no-cache");
    for (path, caching) in [
        (format!("/v1/payloads/{id}"), while_it_holds),
        (format!("/v1/receipts/{id}"), for_ever),
        ("/v1/evidence/3".to_owned(), while_it_holds),
        ("/v1/records".to_owned(), while_it_holds),
        ("/v1/records/1".to_owned(), while_it_holds),
        ("/v1/vertices/2/1".to_owned(), while_it_holds),
        ("/v1/epochs".to_owned(), while_it_holds),
        ("/openapi.json".to_owned(), while_it_holds),
        ("/docs/swagger-ui-bundle.js".to_owned(), while_it_holds),
        ("/page/page.js".to_owned(), while_it_holds),
        ("/".to_owned(), while_it_holds),
    ] {
        let full = get(ports.clients, &path, "").await;
        let tag = full.header("etag").unwrap();
        assert_eq!(full.header("cache-control").as_deref(), Some(caching), "{}", full.head);
        let again = get(ports.clients, &path, &format!("If-None-Match: {tag}\r\n")).await;
        assert_eq!((again.status, again.body.len()), (304, 0), "{}", again.head);
        assert_eq!(again.header("content-length"), None, "that would be the length of the content");
        assert_eq!(again.header("etag"), Some(tag));
        let head = format!("HEAD {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let head = raw(ports.clients, head.as_bytes(), false).await;
        assert_eq!((head.status, head.body.len()), (200, 0));
        assert_eq!(head.header("content-length"), Some(full.body.len().to_string()));
    }
    let path = format!("/v1/payloads/{id}");
    let json = get(ports.clients, &path, "Accept: application/json\r\n").await;
    let bytes = get(ports.clients, &path, "").await;
    assert_ne!(json.header("etag"), bytes.header("etag"));
    assert_eq!(bytes.header("vary").as_deref(), Some("Accept"));
    let status = get(ports.clients, "/v1/status", "").await;
    assert_eq!(status.header("cache-control").as_deref(), Some("no-store"));
}

#[tokio::test]
async fn the_head_of_a_stream_names_no_length() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    let head = b"HEAD /v1/stream HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let answer = raw(ports.clients, head, false).await;
    assert_eq!((answer.status, answer.body.len()), (200, 0), "{}", answer.head);
    assert_eq!(answer.header("content-type").as_deref(), Some("text/event-stream"));
    assert_eq!(answer.header("content-length"), None);
}

#[tokio::test]
async fn the_served_openapi_document_is_the_one_in_the_docs() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    let served = get(ports.clients, "/openapi.json", "").await;
    let document: Value = served.json();
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1"), "{document}");
    let file = "../docs/openapi.json";
    if std::env::var_os("CRETO_WRITE_OPENAPI").is_some() {
        std::fs::write(file, &served.body).unwrap();
    }
    let kept: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    assert!(
        kept == document,
        "docs/openapi.json is not what the node serves; run this test with CRETO_WRITE_OPENAPI=1"
    );
    for path in ["/v1/payloads", "/v1/payloads/{id}", "/v1/evidence", "/v1/status"] {
        assert!(document["paths"][path].is_object(), "{path}");
    }
    assert!(document["components"]["schemas"]["NodeStatus"]["properties"]["storage"].is_object());
}

#[tokio::test]
async fn swagger_ui_is_served_by_the_node_itself() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    let moved = get(ports.clients, "/docs", "").await;
    assert_eq!((moved.status, moved.header("location").as_deref()), (308, Some("docs/")));
    let page = get(ports.clients, "/docs/", "").await;
    let text = String::from_utf8_lossy(&page.body).into_owned();
    assert!(page.status == 200 && text.contains("swagger-ui"), "{text}");
    assert!(!text.contains("https://") && !text.contains("//cdn"), "{text}");
    let script = get(ports.clients, "/docs/swagger-initializer.js", "").await;
    let script = String::from_utf8_lossy(&script.body).into_owned();
    assert!(script.contains("/openapi.json"), "{script}");
    assert!(
        script.contains("\"validatorUrl\": \"none\"") && !script.contains("https://"),
        "{script}"
    );
    assert_eq!(get(ports.clients, "/docs/swagger-ui-bundle.js", "").await.status, 200);
}

#[tokio::test]
async fn no_page_is_shown_in_a_frame_of_another() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    for path in ["/", "/docs/", "/docs/index.html"] {
        let page = get(ports.clients, path, "").await;
        assert!(page.header("content-type").unwrap().starts_with("text/html"), "{path}");
        let policy = "content-security-policy: frame-ancestors 'none'";
        assert!(page.head.to_lowercase().lines().any(|line| line == policy), "{}", page.head);
    }
}

#[tokio::test]
async fn the_page_needs_no_other_host_and_all_of_its_files_are_served() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    let page = get(ports.clients, "/", "").await;
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none'; script-src 'self' 'sha256-"), "{policy}");
    let (mut files, mut read) = (vec!["/".to_owned()], 0);
    while let Some(path) = files.get(read).cloned() {
        let file = get(ports.clients, &path, "").await;
        assert_eq!(file.status, 200, "{path}");
        assert_eq!(file.header("x-content-type-options").as_deref(), Some("nosniff"), "{path}");
        let text = String::from_utf8_lossy(&file.body).into_owned();
        let code = text.lines().filter(|line| !line.trim_start().starts_with(['*', '/']));
        for quoted in code.flat_map(|line| line.split('"')) {
            let directory = if path == "/" { "/" } else { "/page/" };
            let Some(name) = quoted.strip_prefix("./") else { continue };
            let named = format!("{directory}{name}");
            if named.starts_with("/page/") && !files.contains(&named) {
                files.push(named);
            }
        }
        read += 1;
    }
    assert_eq!(files.len(), 71, "{files:?}");
}
