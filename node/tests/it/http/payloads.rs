//! Payloads that are submitted and read back, their receipts, and evidence.

use super::*;
use cretoai_store_harness::origin;

#[tokio::test]
async fn a_payload_is_final_duplicate_pending_or_given_up() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let answer = post(ports.clients, "/v1/payloads", OCTETS, b"hello").await;
    let json = answer.json();
    assert_eq!(answer.status, 200, "{json}");
    assert_eq!(
        (json["status"].as_str(), json["outcome"].as_str()),
        (Some("final"), Some("executed"))
    );
    assert_eq!(
        (json["sequence"].as_u64(), json["index"].as_u64(), json["timeMs"].as_u64()),
        (Some(7), Some(2), Some(1_234))
    );
    assert_eq!(json["chainHash"], Hash([9; 32]).to_string());
    assert!(json["latencyMs"].as_f64().unwrap() < 300.0);
    let valid_until = json["validUntil"].as_u64().unwrap();
    assert!((now_ms() + 25_000..now_ms() + 31_000).contains(&valid_until));
    let named = json["idempotencyKey"].as_str().unwrap().to_owned();
    assert_eq!(hex::decode(&named).unwrap().len(), 16);

    ledger.answers(Answer::Duplicate);
    let headers = format!("{OCTETS}Idempotency-Key: {named}\r\nValid-Until: {valid_until}\r\n");
    let again = post(ports.clients, "/v1/payloads", &headers, b"hello").await.json();
    assert_eq!(again["id"], json["id"], "the same bytes are the same payload");
    assert_eq!(
        (again["outcome"].as_str(), again["executedAt"].as_u64()),
        (Some("duplicate"), Some(5))
    );

    ledger.answers(Answer::Never);
    for (path, headers) in [("/v1/payloads", &*headers), ("/v1/payloads?wait=0", OCTETS)] {
        let pending = post(ports.clients, path, headers, b"later").await;
        assert_eq!((pending.status, pending.json()["status"].as_str()), (202, Some("pending")));
        assert!(
            pending.json()["idempotencyKey"].is_string() && pending.json()["validUntil"].is_u64()
        );
    }
    ledger.answers(Answer::GiveUp);
    let (status, code, message) =
        post(ports.clients, "/v1/payloads", OCTETS, b"lost").await.error();
    assert_eq!((status, code.as_str()), (503, "not_kept"));
    assert!(
        message.contains("Idempotency-Key: ") && message.contains("Valid-Until: "),
        "{message}"
    );
    assert_eq!(ports.server.metrics.payloads_accepted.get(), 5);
    assert_eq!(ports.server.metrics.payloads_refused.get(), 1);
}

#[tokio::test]
async fn plain_write_that_is_not_final_gets_503_and_the_headers_of_a_retry_without_a_copy() {
    let json = "Content-Type: application/json\r\n";
    let batch = br#"{"payloads":[{"data":"eA=="},{"data":"eQ=="},{"data":"eA=="}]}"#;
    for (path, kind, body, count) in
        [("/v1/payloads", OCTETS, &b"x"[..], 1), ("/v1/payloads:batch", json, batch, 3)]
    {
        let ledger = Arc::new(Fake::default());
        let ports = ports(Some(ledger.clone())).await;
        ledger.answers(Answer::Never);
        let undecided = post(ports.clients, path, kind, body).await;
        assert_eq!((undecided.status, &*undecided.error().1), (503, "undecided"), "{path}");

        let key = undecided.header("idempotency-key").unwrap();
        let until = undecided.header("valid-until").unwrap();
        assert_eq!(undecided.json()["idempotencyKey"], key);
        let headers = format!("{kind}Idempotency-Key: {key}\r\nValid-Until: {until}\r\n");
        ledger.answers(Answer::Execute);
        assert_eq!(post(ports.clients, path, &headers, body).await.status, 200, "{path}");

        // The ledger keeps payloads by id. Equal ones of one batch stay separate.
        assert_eq!(ledger.taken.lock().unwrap().len(), count, "{path}");
    }
}

#[tokio::test]
async fn bad_payloads_are_refused_each_with_its_status_and_nothing_is_taken_in() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let to = ports.clients;
    let expect = async |headers: &str, body: &[u8], status: u16, code: &str, words: &str| {
        let (got, got_code, message) = post(to, "/v1/payloads", headers, body).await.error();
        assert_eq!((got, got_code.as_str()), (status, code), "{message}");
        assert!(message.contains(words), "{message}: no {words}");
    };
    expect(OCTETS, b"", 400, "empty", "at least 1 byte").await;
    expect("", b"x", 415, "content_type", "application/octet-stream").await;
    expect("Content-Type: text/json\r\n", b"{}", 415, "content_type", "text/json").await;
    expect(&format!("{OCTETS}Content-Encoding: gzip\r\n"), b"x", 415, "content_type", "gzip").await;
    expect(OCTETS, &vec![0; 128 * 1024 + 1], 413, "too_large", "131072").await;
    expect(OCTETS, &vec![0; 3 << 20], 413, "too_large", "131072").await;
    let now = now_ms();
    expect(
        &format!("{OCTETS}Idempotency-Key: {}\r\n", "0".repeat(32)),
        b"x",
        400,
        "bad_header",
        "Valid-Until: ",
    )
    .await;
    expect(
        &format!(
            "{OCTETS}Idempotency-Key: {}\r\nValid-Until: {}\r\n",
            "z".repeat(256),
            now + 9_000
        ),
        b"x",
        400,
        "bad_header",
        "zz",
    )
    .await;
    let (key, other) = ("a".repeat(32), "b".repeat(32));
    expect(
        &format!(
            "{OCTETS}Idempotency-Key: {key}\r\nIdempotency-Key: {other}\r\nValid-Until: {}\r\n",
            now + 9_000
        ),
        b"x",
        400,
        "bad_header",
        &format!("{key}, {other} is not"),
    )
    .await;
    expect(&format!("{OCTETS}Valid-Until: soon\r\n"), b"x", 400, "bad_header", "soon").await;
    expect(&format!("{OCTETS}Valid-Until: {}\r\n", now - 1), b"x", 400, "bad_header", "passed")
        .await;
    let far = format!("{OCTETS}Valid-Until: {}\r\n", now + 60_000);
    expect(&far, b"x", 400, "bad_header", "45 s").await;
    expect(&far, b"x", 400, "bad_header", "correct your clock").await;
    for wait in ["-1", "60001", "x", ""] {
        let (status, code, _) =
            post(to, &format!("/v1/payloads?wait={wait}"), OCTETS, b"x").await.error();
        assert_eq!((status, code.as_str()), (400, "bad_parameter"));
    }
    // Chunked, so that the length is not announced.
    let chunk = format!(
        "POST /v1/payloads HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
         Transfer-Encoding: chunked\r\n{OCTETS}\r\n20001\r\n"
    );
    let answer =
        raw(to, &[chunk.as_bytes(), &vec![0; 0x20001], b"\r\n0\r\n\r\n"].concat(), false).await;
    assert_eq!(answer.error().0, 413);
    // Half a body, then the client goes away.
    let head = format!(
        "POST /v1/payloads HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
         Content-Length: 10\r\n{OCTETS}\r\nhalf"
    );
    let answer = raw(to, head.as_bytes(), true).await;
    assert_eq!(answer.status, 400, "{}", answer.head);
    assert!(ledger.taken.lock().unwrap().is_empty(), "a refused payload was taken in");
    assert_eq!(ports.server.metrics.payloads_accepted.get(), 0);

    ledger.answers(Answer::Full);
    let full = post(to, "/v1/payloads", OCTETS, b"x").await;
    assert_eq!((full.status, full.header("retry-after").as_deref()), (429, Some("2")));
    assert_eq!(full.error().1, "full");
    ledger.answers(Answer::Execute);
    assert_eq!(post(to, "/v1/payloads", OCTETS, &vec![1; 128 * 1024]).await.status, 200);
}

#[tokio::test]
async fn a_late_retry_after_a_restore_is_told_that_its_payload_executed_before() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let (first, second) = (Hash([4; 32]), Hash([5; 32]));
    *ledger.origins.lock().unwrap() = vec![origin(first, 100_000), origin(second, 200_000)];

    for (valid_until_ms, chain) in
        [(99_999, first), (100_000, second), (199_999, second), (200_000, CHAIN)]
    {
        let payload = Payload { key: [0xaa; 16], valid_until_ms, topic: None, data: b"x".to_vec() };
        let id = payload.id(chain);
        ledger.taken.lock().unwrap().insert(id, payload);
        let told = retry(ports.clients, valid_until_ms, b"x").await;
        assert_eq!((told.status, told.json()["id"].as_str()), (200, Some(id.to_string().as_str())));
    }
    assert_eq!(retry(ports.clients, 99_999, b"y").await.error().1, "bad_header");
    // A node that joined later lacks the records from before the restore.
    ledger.continues.store(20, Ordering::SeqCst);
    assert_eq!(retry(ports.clients, 99_999, b"y").await.error().1, "pruned");
}

#[tokio::test]
async fn a_payload_may_come_as_json_with_all_that_names_it() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let json = "Content-Type: application/json; charset=utf-8\r\n";
    let (key, until) = ("ab".repeat(16), now_ms() + 20_000);
    let body = format!(
        r#"{{"data":"aGVsbG8=","topic":"orders","idempotencyKey":"{key}","validUntil":{until}}}"#
    );
    let named = post(ports.clients, "/v1/payloads", json, body.as_bytes()).await;
    let headers = format!("{OCTETS}Idempotency-Key: {key}\r\nValid-Until: {until}\r\n");
    let bytes = post(ports.clients, "/v1/payloads?topic=orders", &headers, b"hello").await;
    assert_eq!((named.status, bytes.status), (200, 200), "{}", named.head);
    assert_eq!(named.json()["id"], bytes.json()["id"], "it is the same payload");
    let taken = ledger.taken.lock().unwrap().len();
    for (path, more, body, field) in [
        ("", "", "hello", "data"),
        ("", "", r#"{"topic":"orders"}"#, "data"),
        ("", "", r#"{"data":"hello"}"#, "data"),
        ("", "", r#"{"data":"aGVsbG8=","more":1}"#, "data"),
        ("", "", r#"["aGVsbG8="]"#, "data"),
        ("?topic=orders", "", r#"{"data":"aGVsbG8="}"#, "topic"),
        ("", "Valid-Until: 5\r\n", r#"{"data":"aGVsbG8="}"#, "Valid-Until"),
    ] {
        let headers = format!("{json}{more}");
        let path = format!("/v1/payloads{path}");
        let refused = post(ports.clients, &path, &headers, body.as_bytes()).await;
        assert_eq!(
            (refused.status, refused.json()["field"].as_str()),
            (400, Some(field)),
            "{body}"
        );
    }
    assert_eq!(ledger.taken.lock().unwrap().len(), taken, "a refused payload was taken in");
}

#[tokio::test]
async fn a_payload_is_read_back_as_bytes_or_json() {
    let ledger = Arc::new(Fake::default());
    let ports = ports(Some(ledger.clone())).await;
    let data: Vec<u8> = (0..=255).collect();
    let id = post(ports.clients, "/v1/payloads", OCTETS, &data).await.json()["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let bytes = get(ports.clients, &format!("/v1/payloads/{id}"), "").await;
    assert_eq!((bytes.status, &bytes.body), (200, &data));
    assert_eq!(bytes.header("content-type").as_deref(), Some("application/octet-stream"));
    assert_eq!(
        (bytes.header("x-creto-sequence").as_deref(), bytes.header("x-creto-index").as_deref()),
        (Some("7"), Some("2"))
    );
    assert_eq!(bytes.header("x-creto-chain-hash").unwrap(), Hash([9; 32]).to_string());
    let json = get(ports.clients, &format!("/v1/payloads/{id}"), "Accept: application/json\r\n")
        .await
        .json();
    assert_eq!((json["status"].as_str(), json["sequence"].as_u64()), (Some("final"), Some(7)));
    assert_eq!(cretoai_control::api::decode_base64(json["data"].as_str().unwrap()).unwrap(), data);
    ledger.answers(Answer::Never);
    assert_eq!(get(ports.clients, &format!("/v1/payloads/{id}"), "").await.status, 202);
    assert_eq!(
        get(ports.clients, &format!("/v1/payloads/{}", "0".repeat(64)), "").await.error().0,
        404
    );
    assert_eq!(get(ports.clients, "/v1/payloads/abc", "").await.error().0, 400);
    assert_eq!(get(ports.clients, "/v2", "").await.error().0, 404);
    assert_eq!(get(ports.clients, "/v1/payloads", "").await.error().0, 405);
    assert_eq!(get(ports.clients, "/v1/status", "").await.json()["sequence"], 7);
}

#[tokio::test]
async fn node_that_is_catching_up_reports_neither_content_nor_absence() {
    let fake = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&fake))).await;
    let id = post(ports.clients, "/v1/payloads", OCTETS, b"hello").await.json()["id"].clone();
    let id = id.as_str().unwrap();
    fake.is_catching_up.store(true, Ordering::SeqCst);

    let known = ["payloads", "entries"].map(|kind| format!("{kind}/{id}"));
    let unknown = ["payloads", "entries", "receipts"].map(|kind| format!("{kind}/{:064}", 0));
    let by_number = ["records/999", "records/999/proposal", "anchors/999", "evidence/999"];
    let lists = ["entries?to=1", "counts", "export", "sources", "scan", "erasures", "evidence"];
    let others = ["extracts/audit", "stream/entries", "stream/entries?stale=true"];
    let by_id = known.iter().chain(&unknown).map(String::as_str);
    let check = async |route: &str| {
        let (status, code, _) = get(ports.clients, &format!("/v1/{route}"), "").await.error();
        assert_eq!((status, code.as_str()), (503, "not_current"), "{route}");
    };
    futures::future::join_all(by_id.chain(by_number).chain(lists).chain(others).map(check)).await;

    for exempt in [format!("/v1/receipts/{id}"), "/v1/epochs?stale=true".to_owned()] {
        assert_eq!(get(ports.clients, &exempt, "").await.status, 200, "{exempt}");
    }
}

#[tokio::test]
async fn read_beyond_the_newest_record_gets_404_only_from_a_current_node() {
    let fake = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&fake))).await;
    for (path, absent) in [
        ("/v1/erasures?to=999", "unknown_record"),
        ("/v1/scan?to=999", "unknown_record"),
        ("/v1/extracts/audit?cursor=999.0.999", "unknown_record"),
        ("/v1/anchors/latest", "period_not_reached"),
    ] {
        for (is_behind, expected) in [(false, (404, absent)), (true, (503, "not_current"))] {
            fake.is_catching_up.store(is_behind, Ordering::SeqCst);
            let (status, code, _) = get(ports.clients, path, "").await.error();
            assert_eq!((status, code.as_str()), expected, "{path}");
        }
    }
}

#[tokio::test]
async fn stale_read_says_its_age_only_while_the_node_is_catching_up() {
    let fake = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&fake))).await;
    let id = post(ports.clients, "/v1/payloads", OCTETS, b"hello").await.json()["id"].clone();
    let lookup = format!("/v1/payloads/{}", id.as_str().unwrap());

    for is_behind in [false, true] {
        fake.is_catching_up.store(is_behind, Ordering::SeqCst);
        for (path, has_warnings) in
            [("/v1/erasures", true), ("/v1/evidence", true), (&lookup, false)]
        {
            let response = get(ports.clients, &format!("{path}?stale=true"), "").await;
            assert_eq!(response.status, 200, "{path}");
            assert_eq!(response.header("x-creto-stale-since").is_some(), is_behind, "{path}");
            let warning = (is_behind && has_warnings).then_some("stale");
            assert_eq!(response.header("x-creto-warning-codes").as_deref(), warning, "{path}");
        }
    }
}

#[tokio::test]
async fn lookup_of_a_late_retry_names_its_validity() {
    let fake = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&fake))).await;
    let until = super::now_ms() - 5_000;
    let headers = format!("{OCTETS}Idempotency-Key: late\r\nValid-Until: {until}\r\n");
    post(ports.clients, "/v1/payloads", &headers, b"hello").await;
    assert_eq!(fake.validities.lock().unwrap().first(), Some(&until));
}

#[tokio::test]
async fn a_receipt_is_handed_out_as_a_file_once_there_is_one() {
    let fake = Arc::new(Fake::default());
    let ports = ports(Some(Arc::clone(&fake))).await;
    let id = post(ports.clients, "/v1/payloads", OCTETS, b"hello").await.json()["id"].clone();
    let path = format!("/v1/receipts/{}", id.as_str().unwrap());
    let file = get(ports.clients, &path, "").await;
    assert_eq!(file.status, 200);
    assert_eq!(file.body, a_receipt(id.as_str().unwrap().parse().unwrap()).encode());
    fake.answers(Answer::Never);
    let (status, code, _) = get(ports.clients, &path, "").await.error();
    assert_eq!((status, code.as_str()), (404, "receipt_not_ready"));
    let other = format!("/v1/receipts/{}", "0".repeat(64));
    assert_eq!(get(ports.clients, &other, "").await.error().1, "unknown_payload");
    assert_eq!(get(ports.clients, "/v1/receipts/x", "").await.error().0, 400);
}

#[tokio::test]
async fn evidence_is_listed_in_pages_and_handed_out_one_by_one() {
    let ports = ports(Some(Arc::new(Fake::default()))).await;
    let first = get(ports.clients, "/v1/evidence", "").await.json();
    assert_eq!((first["total"].as_u64(), first["next"].as_u64()), (Some(70), Some(64)));
    assert_eq!(
        (first["items"].as_array().unwrap().len(), &first["chainId"]),
        (64, &Value::from(CHAIN.to_string()))
    );
    let second = get(ports.clients, "/v1/evidence?from=64", "").await.json();
    assert_eq!((second["items"].as_array().unwrap().len(), second["next"].as_u64()), (6, None));
    let one = get(ports.clients, "/v1/evidence/64", "").await;
    assert_eq!((one.status, &one.json()), (200, &second["items"][0]));
    assert_eq!(
        (one.json()["accused"]["name"].as_str(), one.json()["height"].as_u64()),
        (Some("prod-2"), Some(9))
    );
    assert!(one.json().get("view").is_none());
    let (status, code, message) = get(ports.clients, "/v1/evidence/70", "").await.error();
    assert_eq!((status, code.as_str()), (404, "unknown_evidence"), "{message}");
    assert_eq!(get(ports.clients, "/v1/evidence/x", "").await.error().0, 400);
    assert_eq!(get(ports.clients, "/v1/evidence?from=-1", "").await.error().0, 400);
}

#[tokio::test]
async fn both_ports_say_why_the_ledger_cannot_be_read() {
    let ports = ports(Some(Arc::default())).await;
    let reason = "the ledger cannot be read: the validators of epoch 9 are missing";
    let path = format!("/v1/epochs?from={UNREADABLE}");
    let (status, code, sentence) = get(ports.clients, &path, "").await.error();
    assert_eq!((status, code.as_str()), (500, "internal"));
    assert!(sentence.contains(reason), "{sentence}");
    let control = ControlClient::new(&key(200)).unwrap();
    match control.epoch_ends(ports.control, UNREADABLE).await {
        Err(ControlError::Refused { status, message, .. }) => {
            assert_eq!((status.as_u16(), message), (500, sentence))
        }
        other => panic!("{other:?}"),
    }
}
