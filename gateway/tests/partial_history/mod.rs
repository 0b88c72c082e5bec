//! Reads while some nodes hold only a part of the history.

use crate::world::{
    Gateway,
    Manner::{self, Backfilling, Denies, Honest, Joined, LacksIds, Loaded, Pruned},
    PARTIAL, World, gateway, server,
};
use cretoai_client::{
    Answer, Naming, Submission,
    api::{PayloadStatus, RecordPage},
};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

/// A chain of ten records and a gateway. Returns the id of the payload in the first record.
async fn setup(manners: [Manner; 4]) -> (World, Gateway, String) {
    let world = World::new(manners).await;
    let id = world.repeat();
    (0..8).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    crate::follows(&gateway, 4).await;
    (world, gateway, id)
}

async fn get(gateway: &Gateway, path: &str) -> Answer {
    server(gateway.clients).get(&format!("/v1/{path}"), LIMIT).await.unwrap()
}

/// Submits the payload of the first record again, after its validity.
async fn late_retry(gateway: &Gateway) -> Answer {
    let naming = Naming { key: [0; 16], valid_until_ms: 1 };
    let retry = Submission { data: vec![1_u8].into(), topic: None, naming };
    server(gateway.clients).call(retry.request(Duration::ZERO).unwrap(), LIMIT).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_slow_archive_nodes_outvote_two_fast_nodes_without_the_record() {
    for other in [Pruned, Joined, Denies, Backfilling] {
        let (_world, gateway, id) = setup([Pruned, other, Loaded, Loaded]).await;
        let response = get(&gateway, &format!("payloads/{id}")).await;
        assert_eq!(response.status, 200, "{other:?}: {}", response.message());
        let retry = late_retry(&gateway).await.json::<PayloadStatus>().unwrap();
        assert_eq!((retry.id, retry.sequence), (id, Some(1)), "{other:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_retry_needs_only_the_ids_of_its_validity_window() {
    let (_world, gateway, id) = setup([LacksIds; 4]).await;
    let retry = late_retry(&gateway).await.json::<PayloadStatus>().unwrap();
    assert_eq!((&retry.id, retry.sequence), (&id, Some(1)));
    assert_eq!(get(&gateway, &format!("payloads/{id}")).await.status, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payload_that_one_archive_node_holds_is_never_called_unexecuted() {
    let (_world, gateway, id) = setup([Denies, Pruned, Pruned, Honest]).await;
    for _ in 0..4 {
        assert_eq!(late_retry(&gateway).await.problem().unwrap().code, "pruned");
        let problem = get(&gateway, &format!("payloads/{id}")).await.problem().unwrap();
        assert!(problem.detail.contains(&format!("before {PARTIAL}")), "{}", problem.detail);
        let receipt = get(&gateway, &format!("receipts/{id}")).await;
        assert_eq!(receipt.status, 200, "a receipt proves itself: {}", receipt.message());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_never_held_old_records_do_not_shorten_a_list() {
    let (world, gateway, _) = setup([Joined, Joined, Honest, Honest]).await;
    for (query, first) in
        [("topic=orders&from=1", 3), ("time=2", 2), ("vertex=1/4", 4), ("from=1", 1)]
    {
        // Each pair of nodes is asked first once.
        for _ in 0..4 {
            let page: RecordPage = get(&gateway, &format!("records?{query}")).await.json().unwrap();
            assert_eq!(page.records.first(), world.records().get(first - 1), "{query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_from_a_backfilling_node_does_not_count() {
    let (_world, gateway, id) = setup([Denies, Backfilling, Backfilling, Honest]).await;
    assert_eq!(get(&gateway, &format!("payloads/{id}")).await.status, 503);
    let absent = get(&gateway, &format!("payloads/{}", "0".repeat(64))).await;
    assert_eq!(absent.status, 404, "two complete nodes suffice");
}
