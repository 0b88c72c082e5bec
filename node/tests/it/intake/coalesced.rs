//! Batches of named intake requests, and the packed vertices that large batches become.

use super::{Caller, JSON, cluster, code};
use cretoai_control::api::encode_base64;
use cretoai_http_api::unix_ms;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_of_a_batch_has_the_result_that_it_has_alone() {
    let cluster = cluster().await;
    let shop = Caller::new(cluster.gateway, "shop");
    let until = unix_ms() + 40_000;
    let request = |key: &str, body: &str, subject: Option<&str>, until: u64| {
        json!({
            "data": encode_base64(body.as_bytes()),
            "contentType": "application/json",
            "subject": subject,
            "idempotencyKey": key,
            "validUntil": until,
        })
    };
    let post = async |topic: &str, requests: &[Value]| {
        let body = json!({ "requests": requests }).to_string();
        shop.try_post(&format!("/v1/intake:batch?topic={topic}"), &[JSON], body.as_bytes()).await
    };

    let event = r#"[{"order":17}]"#;
    let requests = [
        request("first", event, None, until),
        request("early", event, None, until + 600_000),
        request("second", event, Some("a&b ä"), until),
    ];
    let response: Value = post("orders", &requests).await.json().unwrap();
    let answers = response["answers"].as_array().unwrap();
    assert_eq!(Vec::from_iter(answers.iter().map(|answer| &answer["status"])), [200, 400, 200]);

    // A retry of its own gets the same entry.
    let until = until.to_string();
    for (key, query, answer) in [
        ("first", "", &answers[0]),
        ("second", "&subject=a%26b%20%C3%A4&overrideSubject=true", &answers[2]),
    ] {
        let headers = [JSON, ("idempotency-key", key), ("valid-until", &until)];
        let path = format!("/v1/intake/orders?ids=true{query}");
        let alone: Value = shop.try_post(&path, &headers, event.as_bytes()).await.json().unwrap();
        assert_eq!(alone, answer["result"], "{key}");
    }

    // Neither a malformed batch nor one for another topic stores anything.
    let new = request("third", event, None, unix_ms() + 40_000);
    let mut malformed = new.clone();
    malformed["data"] = "not Base64".into();
    assert_eq!(code(&post("orders", &[new.clone(), malformed]).await), (400, "bad_batch".into()));
    assert_eq!(code(&post("orders", &[]).await), (400, "bad_batch".into()));
    assert_eq!(code(&post("syslog", &[new]).await), (403, "forbidden_topic".into()));

    let entries = shop.search("topic=orders").await;
    let mut subjects = Vec::from_iter(entries.into_iter().filter_map(|entry| entry.subject));
    subjects.sort();
    assert_eq!(subjects, ["17", "a&b ä"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validators_send_each_other_fewer_bytes_than_a_large_batch_has() {
    let cluster = cluster().await;
    let root = Caller::new(cluster.gateway, "root");
    let line = |n: u32| json!({ "order": n, "clerk": "ada", "note": "paid in full ".repeat(15) });
    let lines = Vec::from_iter((0..1_000).map(|n| line(n).to_string()));
    let body = lines.join("\n");
    root.ingest("orders", &[("content-type", "application/x-ndjson")], body.as_bytes()).await;

    let mut sent = 0;
    for node in &cluster.all {
        let metrics = Caller::new(node.metrics, "root").get("/metrics").await.body;
        let series = r#"cretoai_sent_frame_bytes_total{class="data"} "#;
        let line = str::from_utf8(&metrics).unwrap().lines().find_map(|it| it.strip_prefix(series));
        sent += line.unwrap().parse::<usize>().unwrap();
    }
    assert!(0 < sent && sent < body.len(), "{sent} bytes for {}", body.len());
    assert!(root.texts("topic=orders&limit=1000").await == lines);
}
