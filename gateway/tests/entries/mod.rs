//! The intake and search while some nodes are Byzantine or hold a part of the history.

use crate::world::{
    Gateway,
    Manner::{self, Denies, Full, Honest, Lies, Overloaded, Pruned, Sheds, Starting},
    World, gateway, server,
};
use axum::{http::StatusCode, response::IntoResponse};
use cretoai_client::Answer;
use cretoai_entry::EntryPage;
use cretoai_http_api::ApiError;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

async fn setup(manners: [Manner; 4], flags: &[&str]) -> (World, Gateway) {
    let world = World::new(manners).await;
    (0..9).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, flags).await;
    crate::follows(&gateway, 4).await;
    (world, gateway)
}

async fn search(gateway: &Gateway) -> Answer {
    server(gateway.clients).get("/v1/entries?to=8", LIMIT).await.unwrap()
}

async fn ingest(gateway: &Gateway) -> Answer {
    let server = server(gateway.clients);
    server.post("/v1/intake/audit", b"event".to_vec(), 1 << 16, LIMIT).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_ignores_a_node_that_forges_or_omits_entries() {
    for manners in [[Lies, Honest, Honest, Honest], [Denies, Pruned, Honest, Honest]] {
        let (_world, gateway) = setup(manners, &[]).await;
        // Each request asks the nodes in another order.
        for _ in 0..4 {
            let page: EntryPage = search(&gateway).await.json().unwrap();
            let senders: Vec<_> = page.entries.iter().map(|it| it.sender.as_deref()).collect();
            assert_eq!((page.complete, senders), (true, vec![Some("true"); 8]), "{manners:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_that_one_node_covers_is_not_reported_as_complete() {
    let (_world, gateway) = setup([Denies, Pruned, Pruned, Honest], &[]).await;
    let response = search(&gateway).await;
    let status = response.status.as_u16();
    let page = response.json::<EntryPage>().ok();
    assert!(page.map_or(matches!(status, 404 | 503), |page| !page.complete), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_by_actor_continues_beyond_the_first_page_of_the_nodes() {
    let world = World::new([Honest; 4]).await;
    (0..150).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    let export = server(gateway.clients).get("/v1/export?actor=ada&column=cursor", LIMIT).await;
    assert_eq!(String::from_utf8_lossy(&export.unwrap().body).lines().count(), 150);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_does_not_take_the_sequence_of_nodes_that_are_starting() {
    let world = World::new([Honest, Starting, Starting, Starting]).await;
    (0..9).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    let page = server(gateway.clients).get("/v1/entries", LIMIT).await.unwrap();
    assert_eq!(page.json::<EntryPage>().unwrap().to, 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_by_a_field_says_so_if_the_nodes_have_other_profiles() {
    let (world, gateway) = setup([Honest; 4], &[]).await;
    let get = async |filter: &str| {
        server(gateway.clients).get(&format!("/v1/entries?to=8&{filter}"), LIMIT).await.unwrap()
    };
    let warns = async |filter| get(filter).await.json::<EntryPage>().unwrap().warning.is_some();
    assert!(!warns("actor=ada").await);
    world.downgrade();
    assert!(warns("actor=ada").await && !warns("subject=a/b&related=true").await);
    assert!(warns("result=denied").await && warns("q=actor:ada").await);
    let page: serde_json::Value = get("actor=ada").await.json().unwrap();
    assert!(!page["adviceCodes"].to_string().contains("fields_unchecked"), "{page}");

    // The nodes cannot read the query at any revision.
    let unknown = ApiError::new(StatusCode::BAD_REQUEST, "bad_query", "a parameter is unknown");
    world.serve_scans(move |_, _| unknown.clone().into_response());
    assert_eq!(get("q=actor:ada").await.problem().unwrap().code, "older_nodes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intake_succeeds_only_for_entries_in_agreed_records() {
    let (world, gateway) = setup([Lies, Full, Full, Honest], &[]).await;
    for _ in 0..4 {
        let before = world.records().len();
        assert_eq!(ingest(&gateway).await.status, 200);
        assert!(world.records().len() > before);
    }
    let (_world, gateway) = setup([Lies, Full, Full, Full], &[]).await;
    let response = ingest(&gateway).await;
    assert_eq!((response.status.as_u16(), response.header("retry-after")), (503, Some("1")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intake_succeeds_when_all_nodes_are_slow() {
    let (_world, gateway) = setup([Overloaded; 4], &[]).await;
    let response = ingest(&gateway).await;
    assert_eq!(response.status, 200, "{}", response.message());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intake_retries_when_all_nodes_shed_load() {
    let (_world, gateway) = setup([Sheds; 4], &[]).await;
    let response = ingest(&gateway).await;
    assert_eq!(response.status, 200, "{}", response.message());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limit_is_503_at_the_intake() {
    let (_world, gateway) = setup([Honest; 4], &["--requests-per-second", "1"]).await;
    let server = server(gateway.clients);
    // The second request waits for its turn, and leaves a debt that outlasts the third one's wait.
    for events in [1, 100] {
        let request =
            hyper::Request::post("/v1/intake/audit").body("event\n".repeat(events).into());
        assert_eq!(server.call(request.unwrap(), LIMIT).await.unwrap().status, 200);
    }
    let response = ingest(&gateway).await;
    let problem = response.problem().unwrap();
    assert_eq!((problem.status, problem.code.as_str()), (503, "rate_limited"));
    assert!(response.header("retry-after").is_some());

    // Each request of a batch waits in the same queue.
    let request = serde_json::json!({
        "data": "e30=",
        "contentType": "application/json",
        "idempotencyKey": "one",
        "validUntil": cretoai_http_api::unix_ms() + 40_000,
    });
    let batch = hyper::Request::post("/v1/intake:batch?topic=audit")
        .header("content-type", "application/json")
        .body(serde_json::json!({ "requests": [request] }).to_string().into());
    let response = server.call(batch.unwrap(), LIMIT).await.unwrap();
    let answer = &response.json::<serde_json::Value>().unwrap()["answers"][0];
    assert!(answer["status"] == 503 && answer["problem"]["code"] == "rate_limited", "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_is_told_of_hidden_entries_whose_order_is_pruned() {
    // A restored chain may have orders at any protocol version.
    let world = World::restored([Honest; 4], &[1]).await;
    (0..9).for_each(|number| world.decide(number));
    world.prune(5);
    world.keep_pruned_order("audit");
    let (client, gateway) = gateway(&world, &[]).await;
    crate::follows(&gateway, 4).await;
    for (topic, expected) in [("audit", Some("true")), ("other", None)] {
        let path = format!("/v1/intake/{topic}?listAbsent=true");
        let response = client.post(&path, "application/json", "[]".into()).await.unwrap();
        assert_eq!(response.success().unwrap().header("x-creto-hidden"), expected, "{topic}");
    }
}
