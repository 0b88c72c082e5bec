//! What a gateway accepts from a history reader. The node's tests run a real one.

use crate::world::{Gateway, Manner::Pruned, PARTIAL, World, gateway, key, server};
use axum::{Json, response::IntoResponse};
use cretoai_client::api::{NodeStatus, RecordPage};
use cretoai_control::tls::server_config;
use cretoai_http_api::history::HistoryRange;
use cretoai_serve::{Limits, Listener, Watch};
use cretoai_types::{Hash, PublicKey};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

const LIMIT: Duration = Duration::from_secs(60);

struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

async fn code(gateway: &Gateway, path: &str) -> (u16, String) {
    let response = server(gateway.clients).get(path, LIMIT).await.unwrap();
    (response.status.as_u16(), response.problem().map(|it| it.code).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_response_must_come_from_an_archive_that_joins_the_live_chain() {
    let world = World::new([Pruned; 4]).await;
    (0..10).for_each(|number| world.decide(number));
    let (records, (claim, claimed)) = (world.records(), watch::channel(String::new()));
    let page = RecordPage { records: records[1..2].to_vec(), next: 3, newest: None };
    let respond = move |_| {
        let header = [(HistoryRange::HEADER, claimed.borrow().clone())];
        std::future::ready((header, Json(page.clone())).into_response())
    };
    let tls = server_config(&key(77), Arc::new(|_: &PublicKey| true), b"http/1.1").unwrap();
    let reader =
        Listener::bind(([127, 0, 0, 1], 0).into(), "reader", Limits::new(64)).await.unwrap();
    let url = format!("--history=https://{}", reader.local_addr().unwrap());
    let (_open, closing) = watch::channel(false);
    tokio::spawn(reader.with_tls(tls).serve(respond, Arc::new(Unwatched), closing));
    let file = tempfile::NamedTempFile::new().unwrap();
    let start = async |seed: u8| {
        std::fs::write(&file, key(seed).seed()).unwrap();
        let flags = [&url, "--history-key", file.path().to_str().unwrap()];
        let (_, gateway) = gateway(&world, &flags).await;
        crate::follows(&gateway, 4).await;
        gateway
    };
    let (gateway, with_another_key) = (start(77).await, start(78).await);

    let status: NodeStatus =
        server(gateway.clients).get("/v1/status", LIMIT).await.unwrap().json().unwrap();
    let (chain_id, chain_hash) =
        (status.chain_id.unwrap().parse().unwrap(), records[9].chain_hash.parse().unwrap());
    let real = HistoryRange { chain_id, first: 1, last: 10, chain_hash, expired: false };
    for (range, expected) in [
        (real, ""),
        (HistoryRange { chain_hash: Hash::ZERO, ..real }, "history_forked"),
        (HistoryRange { chain_id: Hash::ZERO, ..real }, "history_forked"),
        (HistoryRange { last: PARTIAL - 2, ..real }, "history_gap"),
        (HistoryRange { last: 99, ..real }, "history_unavailable"),
        (HistoryRange { first: 2, expired: true, ..real }, ""),
    ] {
        claim.send_replace(range.to_string());
        assert_eq!(code(&gateway, "/v1/records/2").await.1, expected, "{range}");
    }
    for path in ["/v1/records/1", "/v1/stream?from=1", "/v1/entries?from=1", "/v1/extracts/orders"]
    {
        assert_eq!(code(&gateway, path).await, (410, "records_expired".into()), "{path}");
    }
    assert_eq!(code(&with_another_key, "/v1/records/2").await, (503, "history_unavailable".into()));
}
