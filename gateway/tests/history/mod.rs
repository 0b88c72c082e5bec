//! What a gateway accepts from a history reader. The node's tests run a real one.

use crate::world::{
    Gateway,
    Manner::{Dead, Honest, Lies, Pruned},
    PARTIAL, World, gateway, key, server,
};
use axum::{
    Json,
    http::{Request, Uri},
    response::{IntoResponse, Response},
};
use cretoai_client::api::{NodeStatus, PayloadStatus, Place, RecordPage};
use cretoai_control::tls::server_config;
use cretoai_entry::{Counts, EntryPage, EntryView};
use cretoai_erasure::{COUNT_HEADER, OrderList};
use cretoai_http_api::{ApiError, history::HistoryRange};
use cretoai_serve::{Limits, Listener, Watch};
use cretoai_types::{Hash, Outcome, Proposal, PublicKey, Sequence, View, encode};
use serde_json::json;
use std::{
    ops::RangeInclusive,
    sync::{
        Arc, Barrier, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{sync::watch, task::block_in_place};

const LIMIT: Duration = Duration::from_secs(60);

struct Unwatched;

impl Watch for Unwatched {
    fn refused(&self, _: &'static str) {}
}

async fn code(gateway: &Gateway, path: &str) -> (u16, String) {
    let response = server(gateway.clients).get(path, LIMIT).await.unwrap();
    (response.status.as_u16(), response.problem().map(|it| it.code).unwrap_or_default())
}

/// Starts a mock reader, which stops when the sender is dropped. Returns the gateway's flag for it.
async fn start_reader(
    respond: impl Fn(&Uri) -> Response + Clone + Send + Sync + 'static,
) -> (String, watch::Sender<bool>) {
    let tls = server_config(&key(77), Arc::new(|_: &PublicKey| true), b"http/1.1").unwrap();
    let reader =
        Listener::bind(([127, 0, 0, 1], 0).into(), "reader", Limits::new(64)).await.unwrap();
    let flag = format!("--history=https://{}", reader.local_addr().unwrap());
    let (open, closing) = watch::channel(false);
    let service = move |request: Request<_>| std::future::ready(respond(request.uri()));
    tokio::spawn(reader.with_tls(tls).serve(service, Arc::new(Unwatched), closing));
    (flag, open)
}

async fn start_gateway(world: &World, reader: &str, seed: u8, followed: usize) -> Gateway {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, key(seed).seed()).unwrap();
    let (_, gateway) =
        gateway(world, &[reader, "--history-key", file.path().to_str().unwrap()]).await;
    crate::follows(&gateway, followed).await;
    gateway
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_response_must_come_from_an_archive_that_joins_the_live_chain() {
    let world = World::new([Pruned; 4]).await;
    (0..10).for_each(|number| world.decide(number));
    let (records, (claim, claimed)) = (world.records(), watch::channel(String::new()));
    let page = RecordPage { records: records[1..2].to_vec(), next: 3, newest: None };
    let respond = move |_: &Uri| {
        let header = [(HistoryRange::HEADER, claimed.borrow().clone())];
        (header, Json(page.clone())).into_response()
    };
    let (url, _open) = start_reader(respond).await;
    let start = |seed| start_gateway(&world, &url, seed, 4);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_response_of_the_reader_does_not_bring_back_expired_records() {
    let world = World::new([Pruned; 4]).await;
    (0..10).for_each(|number| world.decide(number));
    let records = world.records();
    let chain_hash = records[9].chain_hash.parse().unwrap();
    let chain_id = world.chain_id();
    let before_expiry = HistoryRange { chain_id, first: 1, last: 10, chain_hash, expired: false };
    let after_expiry = HistoryRange { first: 2, expired: true, ..before_expiry };

    // The response for record 3 is made before the expiry, and sent after that for record 2.
    let barrier = Arc::new(Barrier::new(2));
    let has_expired = Arc::new(AtomicBool::new(false));
    let (reader_barrier, reader_has_expired) = (barrier.clone(), has_expired.clone());
    let (url, _open) = start_reader(move |uri| {
        let range = if reader_has_expired.load(SeqCst) { after_expiry } else { before_expiry };
        let is_late = uri.query().is_some_and(|query| query.starts_with("from=3"));
        if is_late {
            block_in_place(|| (reader_barrier.wait(), reader_barrier.wait()));
        }
        let record = records[if is_late { 2 } else { 1 }].clone();
        let page = RecordPage { next: record.sequence + 1, records: vec![record], newest: None };
        ([(HistoryRange::HEADER, range.to_string())], Json(page)).into_response()
    })
    .await;
    let gateway = Arc::new(start_gateway(&world, &url, 77, 4).await);

    let late = tokio::spawn({
        let gateway = gateway.clone();
        async move { code(&gateway, "/v1/records/3").await }
    });
    block_in_place(|| barrier.wait());
    has_expired.store(true, SeqCst);
    assert_eq!(code(&gateway, "/v1/records/2").await.0, 200);
    block_in_place(|| barrier.wait());
    assert_eq!(late.await.unwrap().0, 200);

    assert_eq!(code(&gateway, "/v1/records/1").await, (410, "records_expired".into()));
}

/// Two nodes claim the records before [`PARTIAL`], but only one of them can serve those.
async fn uneven_world() -> World {
    let world = World::new([Pruned, Pruned, Honest, Lies]).await;
    (0..10).for_each(|number| world.decide(number));
    world
}

/// Starts a gateway whose reader has these records, with one entry each. Earlier ones have expired.
async fn with_archive(world: &World, held: RangeInclusive<u64>) -> (Gateway, watch::Sender<bool>) {
    let (first, last) = held.into_inner();
    let (chain_id, records) = (world.chain_id(), world.records()[..last as usize].to_vec());
    let chain_hash = records.last().unwrap().chain_hash.parse().unwrap();
    let range = HistoryRange { chain_id, first, last, chain_hash, expired: first > 1 };
    let (flag, open) = start_reader(move |uri| {
        let number =
            |name| uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.parse().ok());
        let (from, to) =
            (number("from=").max(number("time=")).unwrap_or(first), number("to=").unwrap_or(last));
        let header = [(HistoryRange::HEADER, range.to_string())];
        if number("from=").is_some_and(|from| from < first) {
            return (header, range.out_of_range("from")).into_response();
        }
        if let Some(record) = uri.path().strip_suffix("/proposal") {
            let time_ms = record.rsplit_once('/').unwrap().1.parse().unwrap();
            let (sequence, prev, origin_view) = (Sequence(time_ms), Hash::ZERO, View(0));
            let proposal = Proposal { sequence, prev, time_ms, origin_view, cut: Vec::new() };
            return (header, encode(&proposal)).into_response();
        }
        let entries: Vec<_> =
            (from..=to).map(|sequence| EntryView { sequence, ..Default::default() }).collect();
        if uri.path() == "/v1/scan" {
            let mut counts = Counts::default();
            counts.complete = true;
            let page = json!({ "entries": entries, "counts": counts, "fields": {} });
            return (header, Json(page)).into_response();
        }
        if uri.path() == "/v1/entries" {
            let page = EntryPage { entries, next: None, from, to, complete: true, warning: None };
            return (header, Json(page)).into_response();
        }
        let records = records.iter().skip(from as usize - 1).cloned().collect();
        (header, Json(RecordPage { records, next: last + 1, newest: None })).into_response()
    })
    .await;
    (start_gateway(world, &flag, 77, 4).await, open)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_serves_the_times_and_records_that_too_few_nodes_can() {
    let world = uneven_world().await;
    let (gateway, _reader) = with_archive(&world, 1..=8).await;
    let get = async |path: &str| server(gateway.clients).get(path, LIMIT).await.unwrap();
    for (query, first) in [
        ("since=1970-01-01T00:00:00.003Z", 3),
        ("from=2", 2),
        ("since=1970-01-01T00:00:00.007Z", 7),
        ("", 1),
    ] {
        let page: EntryPage = get(&format!("/v1/entries?{query}")).await.json().unwrap();
        let found: Vec<u64> = page.entries.iter().map(|entry| entry.sequence).collect();
        assert_eq!((found, page.complete), ((first..=10).collect(), true), "{query}");
    }
    let page: RecordPage = get("/v1/records?time=3").await.json().unwrap();
    assert_eq!(page.records[0].sequence, 3);
    let end: RecordPage = get("/v1/records?time=3&from=11").await.json().unwrap();
    assert_eq!((end.records.len(), end.next), (0, 11));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_start_at_what_can_be_served_if_nodes_claim_older_records_and_refuse_them() {
    let world = uneven_world().await;
    for (cutoff, query, first, complete) in [
        (3, "", 3, false),
        (3, "since=1970-01-01T00:00:00.002Z", 3, false),
        (3, "since=1970-01-01T00:00:00.004Z", 4, true),
        // The Byzantine node must not hide what the three honest nodes have.
        (8, "", PARTIAL, false),
        (8, "since=1970-01-01T00:00:00.002Z", PARTIAL, false),
    ] {
        let (gateway, _reader) = with_archive(&world, cutoff..=8).await;
        let get = async |path: String| server(gateway.clients).get(&path, LIMIT).await.unwrap();
        let page: EntryPage = get(format!("/v1/entries?{query}")).await.json().unwrap();
        let found: Vec<u64> = page.entries.iter().map(|entry| entry.sequence).collect();
        assert_eq!((found, page.complete), ((first..=10).collect(), complete), "{cutoff} {query}");
        let export = get(format!("/v1/export?{query}")).await;
        let export = export.success().unwrap();
        assert_eq!(export.header("x-creto-complete"), Some(&*complete.to_string()));
        assert_eq!(String::from_utf8_lossy(&export.body).lines().count(), page.entries.len());

        // The refusal affects no other request.
        assert_eq!(code(&gateway, "/v1/entries?from=2").await, (410, "records_expired".into()));
        assert_eq!(get("/v1/status".into()).await.json::<NodeStatus>().unwrap().first, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_that_nobody_can_resolve_is_an_error() {
    let world = uneven_world().await;
    let (gateway, _reader) = with_archive(&world, 1..=2).await;
    assert_eq!(
        code(&gateway, "/v1/entries?since=1970-01-01T00:00:00.004Z").await,
        (503, "history_gap".into())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_confirms_an_execution_that_only_one_running_node_holds() {
    let world = World::new([Pruned, Pruned, Honest, Dead]).await;
    (0..10).for_each(|number| world.decide(number));
    let (records, receipt) = (world.records(), Arc::new(OnceLock::<Vec<u8>>::new()));
    let [id, expired, unarchived, forged] =
        [0, 1, 2, 3].map(|nth| records[nth].payloads[0].id.clone());
    let place = records[0].place(&records[0].payloads[0]).unwrap();
    let executed = PayloadStatus::ordered(&id.parse().unwrap(), &place).with(&world.payloads()[0]);
    let (chain_id, chain_hash) = (world.chain_id(), records[9].chain_hash.parse().unwrap());
    let range = HistoryRange { chain_id, first: 1, last: 10, chain_hash, expired: false };
    let (archived, stored) = (executed.clone(), Arc::clone(&receipt));
    let (late, other) = (expired.clone(), forged.clone());
    let (flag, _reader) = start_reader(move |uri| {
        let response = match uri.path().rsplit_once('/').unwrap() {
            ("/v1/payloads", id) if id == archived.id || id == other => {
                Json(&archived).into_response()
            }
            ("/v1/payloads", id) if id == late => {
                let place = Place { outcome: Outcome::Expired, ..place };
                Json(PayloadStatus::ordered(&id.parse().unwrap(), &place)).into_response()
            }
            ("/v1/receipts", _) => stored.get().cloned().unwrap().into_response(),
            _ => ApiError::unknown_payload(&Hash::ZERO).into_response(),
        };
        ([(HistoryRange::HEADER, range.to_string())], response).into_response()
    })
    .await;
    let gateway = start_gateway(&world, &flag, 77, 3).await;
    let server = server(gateway.clients);
    let get = async |path: &str| server.get_json(&format!("/v1/{path}"), LIMIT).await.unwrap();
    assert_eq!(get(&format!("payloads/{id}")).await.json::<PayloadStatus>().unwrap(), executed);
    for other in [expired, unarchived, forged] {
        assert_eq!(code(&gateway, &format!("/v1/payloads/{other}")).await.1, "no_agreement");
    }

    // One node's receipt proves itself only until its epoch ends.
    let path = format!("/v1/receipts/{id}?form=short");
    let fetch = async || server.get(&path, LIMIT).await.unwrap().octets().unwrap().to_vec();
    receipt.set(fetch().await).unwrap();
    world.pass_epochs(1);
    world.decide(10);
    let epoch = async || get("status").await.json::<NodeStatus>().unwrap().epoch;
    crate::until_true("the next epoch", async || epoch().await == 1).await;
    assert_eq!(Some(&fetch().await), receipt.get());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_that_lacks_an_erasure_order_returns_nothing_that_it_hides() {
    let world = World::new([Pruned; 4]).await;
    (0..10).for_each(|number| world.decide(number));
    world.end_epoch(|next| next.protocol = cretoai_types::PROTOCOL_3);
    let records = world.records();
    let id = records[0].payloads[0].id.clone();
    let place = records[0].place(&records[0].payloads[0]).unwrap();
    let archived = PayloadStatus::ordered(&id.parse().unwrap(), &place).with(&world.payloads()[0]);
    let chain_hash = records[9].chain_hash.parse().unwrap();
    let range =
        HistoryRange { chain_id: world.chain_id(), first: 1, last: 10, chain_hash, expired: false };

    let (archive_order, orders) = watch::channel(OrderList::default());
    let (flag, _reader) = start_reader(move |uri| {
        let orders = orders.borrow().clone();
        let headers = [
            (HistoryRange::HEADER, range.to_string()),
            (COUNT_HEADER, orders.orders.len().to_string()),
        ];
        let empty = EntryPage {
            entries: Vec::new(),
            next: None,
            from: 1,
            to: 2,
            complete: true,
            warning: None,
        };
        let body = match uri.path() {
            "/v1/erasures" => Json(orders).into_response(),
            "/v1/entries" => Json(empty).into_response(),
            "/v1/records" => {
                Json(RecordPage { records: records[..1].to_vec(), next: 2, newest: None })
                    .into_response()
            }
            _ => Json(&archived).into_response(),
        };
        (headers, body).into_response()
    })
    .await;
    let gateway = start_gateway(&world, &flag, 77, 4).await;
    let lookup = format!("/v1/payloads/{id}");
    assert_eq!(code(&gateway, &lookup).await.0, 200);

    let order = world.hide_first_entry("orders");
    crate::until_true("the order", async || code(&gateway, "/v1/records/11").await.0 == 200).await;
    assert_eq!(code(&gateway, &lookup).await, (410, "erased".into()));
    for path in ["/v1/entries?from=1&to=2", "/v1/extracts/orders?cursor=1.0.2"] {
        assert_eq!(code(&gateway, path).await, (503, "history_unavailable".into()), "{path}");
    }
    assert_eq!(code(&gateway, "/v1/entries?from=1&to=2&topic=other").await.0, 200);

    archive_order.send_modify(|list| list.orders.push(order));
    assert_eq!(code(&gateway, "/v1/entries?from=1&to=2").await.0, 200);
}
