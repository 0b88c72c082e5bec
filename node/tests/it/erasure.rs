//! `cretoai-node erase` on four processes. e2e/robustness adds the gateway and the bucket.

use crate::{
    cluster::{try_http, until},
    http::now_ms,
    init::{command, run},
    members::Chain,
};
use cretoai_client::api::{OutcomeWord, RecordPage};
use serde_json::Value;
use std::fs;

pub(crate) async fn get(chain: &Chain, node: usize, path: &str) -> (u16, String) {
    let request = format!("GET {path}");
    let send = async || try_http(chain.address(node, 8080), &request, b"").await;
    let (status, body) = until(path, async || send().await.filter(|it| it.0 != 503)).await;
    (status, String::from_utf8_lossy(&body).into())
}

/// Stores lines as one named request, and returns their ids.
async fn store(chain: &Chain, key: &str, valid_until_ms: u64, lines: &str) -> Vec<String> {
    let headers = format!(
        "Content-Type: text/plain\r\nIdempotency-Key: {key}\r\nValid-Until: {valid_until_ms}\r\n"
    );
    let send = crate::cluster::round_trip(
        chain.address(0, 8080),
        "POST /v1/intake/audit?ids=true",
        &headers,
        lines.as_bytes(),
    );
    let response = String::from_utf8(send.await.unwrap()).unwrap();
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    serde_json::from_value(body["ids"].clone()).expect(&response)
}

/// Returns whether `erase` succeeded, and all that it printed.
pub(crate) fn erase(chain: &Chain, arguments: &[&str]) -> (bool, String) {
    let server = format!("http://{}", chain.address(0, 8080));
    let mut command = command();
    command.arg("erase").args(arguments).current_dir(&chain.directory).env("CRETO_SERVER", server);
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
pub(crate) fn assert_says((is_success, text): (bool, String), succeeds: bool, words: &[&str]) {
    assert!(is_success == succeeds && words.iter().all(|words| text.contains(words)), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entry_stays_hidden_on_a_restarted_and_a_replaced_validator_until_it_is_shown() {
    let (volume, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut chain = Chain::start(volume.path().join("chain"), (26, 4), &["--protocol=1"]);
    chain.command(&["protocol", "2"]).await.unwrap();
    crate::init::finalised(chain.address(0, 8080), b"ready").await;
    let (lines, valid_until_ms) = ("login\npassword hunter2\nlogout", now_ms() + 10_000);
    let ids = store(&chain, "first", valid_until_ms, lines).await;
    // The retry leaves unexecuted copies in a later record.
    store(&chain, "first", valid_until_ms, lines).await;
    store(&chain, "large", now_ms() + 30_000, &("hay ".repeat(40_000) + "hunter2")).await;
    let (lookup, search) =
        (format!("/v1/payloads/{}", ids[1]), "/v1/entries?topic=audit&q=hunter2");
    let before = get(&chain, 0, &lookup).await;

    assert_says(erase(&chain, &["plan", "absent"]), false, &["no plan was written"]);
    let whole = erase(&chain, &["plan", "hunter2", "--whole-requests", "-o", "whole.json"]);
    assert_says(whole, true, &["neighbours 2"]);
    let planned = erase(&chain, &["plan", "hunter2", "--reason=secret"]);
    assert_says(planned, true, &["matches 2, copies 0, parts 2", "2 other payloads share a key"]);
    assert!(!fs::read_to_string(chain.directory.join("erasure.json")).unwrap().contains("hunter2"));
    assert_says(erase(&chain, &["hide"]), false, &["cretoai-node protocol 3"]);
    chain.command(&["protocol", "3"]).await.unwrap();
    assert_says(
        erase(&chain, &["hide", "--admin-key=control/control.key"]),
        false,
        &["not an admin"],
    );
    let forged = try_http(chain.address(0, 8080), "POST /v1/payloads?topic=creto.erasure", b"x");
    assert_eq!(forged.await.unwrap().0, 400);

    chain.nodes[3] = None;
    crate::init::finalised(chain.address(0, 8080), b"without node-3").await;
    let pending = erase(&chain, &["hide", "--timeout=0"]);
    assert_says(pending, false, &[": pending", "waiting for validator node-3"]);
    chain.nodes[3] = Some(run(&chain.directory, 3));
    assert_says(erase(&chain, &["hide"]), true, &[": hidden", "the bytes remain"]);

    let home = chain.directory.join("node-2");
    (chain.nodes[1], chain.nodes[2]) = (None, None);
    let config = fs::read(home.join("node.toml")).unwrap();
    fs::remove_dir_all(&home).unwrap();
    fs::create_dir(&home).unwrap();
    fs::write(home.join("node.toml"), config).unwrap();
    (chain.nodes[1], chain.nodes[2]) =
        (Some(run(&chain.directory, 1)), Some(run(&chain.directory, 2)));
    let key = chain.key(2).await.to_string();
    chain.members(&["replace", "node-2", "--key", &key]).await;
    for node in 0..4 {
        assert_eq!(get(&chain, node, &lookup).await.0, 410);
        assert_eq!(get(&chain, node, &format!("/v1/receipts/{}", ids[1])).await.0, 200);
        let (_, page) = get(&chain, node, search).await;
        assert!(page.contains(r#""entries":[]"#) && page.contains("hidden entries"), "{page}");
    }
    let records: RecordPage =
        serde_json::from_str(&get(&chain, 2, "/v1/records?from=1&topic=audit").await.1).unwrap();
    let payloads: Vec<_> = records.records.into_iter().flat_map(|record| record.payloads).collect();
    assert!(payloads.iter().any(|payload| payload.outcome == OutcomeWord::Duplicate));
    for payload in payloads {
        let expected = if [&ids[0], &ids[2]].contains(&&payload.id) { 200 } else { 410 };
        assert_eq!(get(&chain, 2, &format!("/v1/payloads/{}", payload.id)).await.0, expected);
    }
    let (_, extract) =
        get(&chain, 2, &format!("/v1/extracts/audit?cursor=1.0.{}", records.next - 1)).await;
    assert!(extract.contains("logout") && !extract.contains("hunter2") && extract.len() < 50_000);
    until("the end of the validity", async || (now_ms() > valid_until_ms).then_some(())).await;
    assert_eq!(store(&chain, "first", valid_until_ms, lines).await, ids, "a late retry");
    let metrics = try_http(chain.address(0, 9090), "GET /metrics", b"").await.unwrap().1;
    let metrics = String::from_utf8(metrics).unwrap();
    let alerted = metrics
        .lines()
        .find_map(|it| it.strip_prefix("cretoai_erasure_last_order_timestamp_seconds "));
    assert!(alerted.unwrap().parse::<u64>().unwrap() + 11 >= valid_until_ms / 1_000);

    assert_says(erase(&chain, &["show"]), true, &[": shown"]);
    assert_eq!(get(&chain, 2, &lookup).await, before);
    let (_, page) = get(&chain, 2, search).await;
    assert!(page.contains(&ids[1]) && !page.contains("warning"), "{page}");

    // The nodes know that there is a bucket, although no flag names it.
    chain.back_up(bucket.path()).await;
    let pending = erase(&chain, &["hide", "--timeout=0"]);
    assert_says(pending, false, &["waiting for the bucket", "waiting for history readers"]);
}

#[tokio::test]
async fn joining_node_serves_no_content_before_it_has_caught_up() {
    let volume = tempfile::tempdir().unwrap();
    let mut chain = Chain::start(volume.path().join("chain"), (25, 1), &[]);
    chain.nodes.clear();
    let home = chain.directory.join("node-0");
    for name in ["keys", "db"].into_iter().filter(|name| home.join(name).exists()) {
        fs::remove_dir_all(home.join(name)).unwrap();
    }
    let mut learner = tokio::process::Command::from(command());
    learner.args(["run", "--learner", "--config"]).arg(home.join("node.toml"));
    let _learner = learner.kill_on_drop(true).spawn().unwrap();
    until("the refusal", async || {
        // Not even a stale read gets content, whose erasure orders the node may still lack.
        let request = "GET /v1/extracts/a?cursor=1.0.1&stale=true";
        let (status, body) = try_http(chain.address(0, 8080), request, b"").await?;
        assert_eq!(status, 503);
        String::from_utf8_lossy(&body).contains("until it has caught up").then_some(())
    })
    .await;
}
