//! Reads that meet slow searches, and events that have lost their parts.

use super::{Api, Backend, router};
use axum::{body::Body, http::Request};
use cretoai_client::api::Place;
use cretoai_entry::{Cursor, EntryView, Metadata};
use cretoai_http_api::{Description, Found, Lookup, Search};
use cretoai_types::{Hash, Outcome, Payload, Sequence};
use futures::StreamExt;
use serde_json::Value;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Entries, each in a record of its own.
#[derive(Default)]
pub(super) struct Ledger {
    entries: Vec<EntryView>,
    payloads: HashMap<Hash, Lookup>,
    /// The time that a search takes for each of its matches.
    cost: Duration,
    /// The record whose event exceeds a bound of decoding.
    unevaluated: Option<u64>,
}

impl Ledger {
    fn add(&mut self, data: Vec<u8>) -> Hash {
        let key = (self.payloads.len() as u128).to_le_bytes();
        let payload = Payload { key, valid_until_ms: 0, topic: "audit".parse().ok(), data };
        let (id, sequence) = (payload.id(Hash::ZERO), self.payloads.len() as u64 + 1);
        let at = Cursor { sequence, index: 0 };
        self.entries.extend(EntryView::new(&id, at, 0, "audit", &payload.data));
        let (sequence, outcome) = (Sequence(sequence), Outcome::Executed);
        let place = Place { sequence, index: 0, chain_hash: Hash::ZERO, time_ms: 0, outcome };
        self.payloads.insert(id, Lookup::Final { place, payload });
        id
    }

    pub(super) fn lookup(&self, id: Hash) -> Option<Lookup> {
        self.payloads.get(&id).cloned()
    }

    pub(super) async fn search(&self, search: Search) -> Found {
        let mut ahead = self.entries.iter().filter(|entry| Some(entry.cursor()) > search.cursor);
        let entries: Vec<_> = ahead.by_ref().take(search.limit).cloned().collect();
        tokio::time::sleep(self.cost * entries.len() as u32).await;
        let has_costly = entries.iter().any(|entry| Some(entry.sequence) == self.unevaluated);
        Found {
            next: ahead.next().and(entries.last()).map(EntryView::cursor),
            entries,
            unevaluated: u64::from(has_costly && !search.event.ignores_bounds),
            ..Found::default()
        }
    }

    fn serve(self) -> Api {
        Api(Arc::new(Backend {
            ledger: Some(self),
            newest: Some(Sequence(5_000)),
            ..Backend::default()
        }))
    }
}

#[tokio::test(start_paused = true)]
async fn slow_search_gives_more_pages_unless_a_gateway_compares_them() {
    for (cost_us, query, pages) in
        [(100, "", 2..=2), (8_000, "", 8..=16), (8_000, "&to=5000", 2..=2)]
    {
        let mut ledger = Ledger { cost: Duration::from_micros(cost_us), ..Ledger::default() };
        let ids: Vec<String> = (0..1_500).map(|_| ledger.add(vec![]).to_string()).collect();
        let (api, mut listed, mut count) = (ledger.serve(), Vec::new(), 0);
        let mut cursor = Some(String::new());
        while let Some(at) = cursor {
            let started = Instant::now();
            let page = api.get(&format!("/v1/entries?actor=ada&limit=1000{query}{at}")).await.json;
            assert!(!query.is_empty() || started.elapsed() < Duration::from_millis(1_500));
            listed.extend(page["entries"].as_array().unwrap().iter().map(|it| it["id"].clone()));
            cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
            count += 1;
        }
        assert!(listed == ids && pages.contains(&count), "{cost_us} µs{query}: {count} pages");
    }
}

#[tokio::test]
async fn export_has_all_lines_and_tells_of_an_unevaluated_event_on_any_page() {
    const ENTRIES: usize = 1_500;
    for (unevaluated, has_warning, is_aborted) in
        [(None, false, false), (Some(1), true, false), (Some(1_400), false, true)]
    {
        let mut ledger = Ledger { unevaluated, ..Ledger::default() };
        for _ in 0..ENTRIES {
            ledger.add(vec![]);
        }
        let description = Description { title: "", tokens: false, rates: false };
        let router = router(ledger.serve().0, 0, description);
        let request = Request::get("/v1/export?actor=ada&column=id").body(Body::empty()).unwrap();
        let (head, body) = router.handle(request).await.into_parts();

        let chunks: Vec<_> = body.into_data_stream().collect().await;
        let text: Vec<u8> = chunks.iter().flatten().flatten().copied().collect();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.lines().count(), ENTRIES, "{text:.400}");
        assert_eq!(head.headers.get("x-creto-warning-codes").is_some(), has_warning);
        assert_eq!(chunks.last().unwrap().is_err(), is_aborted, "{unevaluated:?}");
    }
}

#[tokio::test]
async fn event_that_has_lost_a_part_is_listed_and_marked_and_fails_no_other() {
    let (mut ledger, event) = (Ledger::default(), "hay ".repeat(40_000));
    let metadata = Metadata { content_type: "text/plain".into(), ..Metadata::default() };
    let [(lost, cut), (_, whole)] = [(); 2].map(|()| {
        let ids: Vec<Hash> =
            metadata.parts(event.as_bytes()).map(|part| ledger.add(part)).collect();
        (ids[0], ledger.add(metadata.in_parts(event.as_bytes(), &ids)))
    });
    let small = ledger.add(metadata.inline(b"small").unwrap());
    ledger.payloads.remove(&lost);
    let api = ledger.serve();
    let column =
        |rows: &[Value], name: &str| Vec::from_iter(rows.iter().map(|row| row[name].clone()));
    let export = async |query: &str| -> Vec<Value> {
        let reply = api.get(&format!("/v1/export?topic=audit{query}")).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
        reply.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let (ids, marks) =
        ([cut, whole, small].map(|id| id.to_string()), [true.into(), Value::Null, Value::Null]);

    let page = api.get("/v1/entries?topic=audit").await.json;
    assert_eq!(column(page["entries"].as_array().unwrap(), "incomplete"), marks);
    let rows = export("").await;
    assert_eq!(column(&rows, "incomplete"), marks);
    assert!(column(&rows, "event") == [Value::Null, event.as_str().into(), "small".into()]);
    assert!(column(&export("&column=event").await, "event") == ["(incomplete)", &event, "small"]);
    assert_eq!(column(&export("&column=id").await, "id"), ids);
    let refusal = api.get(&format!("/v1/entries/{cut}")).await;
    assert_eq!((refusal.status, refusal.json["code"].as_str()), (404, Some("missing_part")));
}

#[tokio::test]
async fn server_that_cannot_sample_the_fields_says_so() {
    let api = Ledger::default().serve();
    let page = api.get("/v1/entries?actor=ada").await.json;
    assert_eq!(page["adviceCodes"], serde_json::json!(["fields_unchecked"]));
    let export = api.get("/v1/export?actor=ada").await;
    assert_eq!(export.headers["x-creto-advice-codes"], "fields_unchecked");
    assert!(api.get("/v1/entries?topic=audit").await.json["adviceCodes"].is_null());
}
