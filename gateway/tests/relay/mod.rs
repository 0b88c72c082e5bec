//! The relay over HTTP. Its own tests check the scheduling, on a virtual clock.

use crate::{
    follows, metrics,
    world::{Gateway, Manner, World, gateway, server},
};
use cretoai_client::api::BatchAnswers;
use cretoai_control::api::encode_base64;
use cretoai_http_api::PAYLOAD_LIST;
use futures::{StreamExt, stream::FuturesUnordered};
use hyper::Request;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

/// Submits the bytes 0 to `count - 1` as a batch, and returns the status of each.
async fn submit_batch(gateway: &Gateway, count: u8) -> Vec<u16> {
    let payloads: Vec<_> = (0..count).map(|byte| json!({"data": encode_base64(&[byte])})).collect();
    submit(gateway, &payloads).await
}

async fn submit(gateway: &Gateway, payloads: &[Value]) -> Vec<u16> {
    let request = Request::post("/v1/payloads:batch?wait=20000")
        .header("content-type", "application/json")
        .body(json!({"payloads": payloads}).to_string().into());
    let response = server(gateway.clients).call(request.unwrap(), Duration::from_secs(60)).await;
    let results: BatchAnswers = serde_json::from_slice(&response.unwrap().body).unwrap();
    results.answers.iter().map(|result| result.status).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_reaches_a_node_in_one_request() {
    let world = World::new([Manner::Honest; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    assert_eq!(submit_batch(&gateway, 30).await, [200; 30]);
    // A busy host adds hedges.
    assert!(world.posts().len() < 15);
    assert!(metrics(&gateway).await.contains("cretoai_api_relay_payloads_total 30\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partly_refused_batch_has_exact_results_in_json_and_in_binary() {
    let world = World::new([Manner::RefusesOdd; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    follows(&gateway, 4).await;
    // The refused payloads go to every node, and each offers the binary form in its response.
    for form in ["application/json", PAYLOAD_LIST] {
        assert_eq!(submit_batch(&gateway, 4).await, [200, 429, 200, 429]);
        assert_eq!(world.posts()[0], form);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_queue_refuses_a_new_payload_undecoded_but_not_a_retry_that_may_execute() {
    let world = World::new([Manner::Hangs; 4]).await;
    let (_, gateway) = gateway(&world, &[]).await;
    let until = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 44_000;
    let keyed = json!({"data": "AA==", "idempotencyKey": "retry", "validUntil": until});
    let mut batch = vec![json!({"data": "AQ=="}); 255];
    batch.push(keyed);
    // These fill the queue. The undecodable payload gets 400 in a batch that is admitted.
    batch[0] = json!({"data": "not Base64"});
    let mut flood: FuturesUnordered<_> = (0..110).map(|_| submit(&gateway, &batch)).collect();
    while let Some(statuses) = flood.next().await {
        if statuses[0] == 429 {
            assert_eq!(statuses[1..255], [429; 254]);
            assert_eq!(statuses[255], 503);
            return;
        }
    }
    panic!("every batch was decoded");
}
