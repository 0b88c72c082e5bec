//! The relay over HTTP. Its own tests check the scheduling, on a virtual clock.

use crate::{
    follows, metrics,
    world::{Gateway, Manner, World, gateway, server},
};
use cretoai_client::api::BatchAnswers;
use cretoai_control::api::encode_base64;
use cretoai_http_api::PAYLOAD_LIST;
use hyper::Request;
use serde_json::json;
use std::time::Duration;

/// Submits the bytes 0 to `count - 1` as a batch, and returns the status of each.
async fn submit_batch(gateway: &Gateway, count: u8) -> Vec<u16> {
    let payloads: Vec<_> = (0..count).map(|byte| json!({"data": encode_base64(&[byte])})).collect();
    let request = Request::post("/v1/payloads:batch?wait=20000")
        .header("content-type", "application/json")
        .body(json!({"payloads": payloads}).to_string().into());
    let response = server(gateway.clients).call(request.unwrap(), Duration::from_secs(60)).await;
    let results: BatchAnswers = response.unwrap().json().unwrap();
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
