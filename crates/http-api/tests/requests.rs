//! The router against a backend that records what it is given.

#![allow(clippy::unwrap_used, missing_docs)]

#[path = "requests/costly_reads.rs"]
mod costly_reads;
#[path = "requests/departures.rs"]
mod departures;
#[path = "requests/positions.rs"]
mod positions;
#[path = "requests/posted_reads.rs"]
mod posted_reads;
#[path = "requests/retries.rs"]
mod retries;

use axum::{
    body::Body,
    http::{HeaderMap, Request},
};
use cretoai_client::api::{EvidenceList, NodeStatus, RecordPage, VertexView};
use cretoai_control::api::encode_base64;
use cretoai_entry::{ANONYMOUS, EntryView, Metadata, SourceList};
use cretoai_http_api::{
    ApiError, AuthenticatedGateway, BackendFuture, Backends, Description, Found, Layered, Located,
    Lookup, Progress, RELAYED, ReadBackend, Search, Submitted, TopicGrant, WriteBackend,
    api_router, cancel_on_drop, unknown_payload,
};
use cretoai_intake::Rules;
use cretoai_search::{Cancellation, Scan, Scanned};
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, MAX_PAYLOAD_DATA, NodeId, Payload, Proposal, Receipt, Sequence,
    SignedGenesis, Topic, View,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{
    FutureExt,
    future::{pending, ready},
};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::{
    collections::HashSet,
    num::NonZeroU64,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

const NOW: u64 = 1_767_225_600_000;
const UNTIL: (&str, &str) = ("valid-until", "1767225620000");
const JSON: (&str, &str) = ("content-type", "application/json");
const OCTETS: (&str, &str) = ("content-type", "application/octet-stream");
const BATCH: &str = "/v1/payloads:batch";

#[derive(Default)]
struct Backend {
    submitted: Mutex<Vec<Payload>>,
    /// Records that precede the first one here.
    missing: u64,
    newest: Option<Sequence>,
    /// The receipt of every payload, a step that stands for each epoch, and its reads.
    receipt: Option<(Receipt, EpochStep)>,
    epoch_reads: AtomicUsize,
    accepts_relays: bool,
    /// Whether every time is refused as pruned, as by the nodes of a gateway that hold the least.
    refuses_times: bool,
    /// The result of every search. Without one, searches are refused.
    found: Option<Found>,
    has_older_second_page: bool,
    fails_lookups: bool,
    /// If set, searches and lookups read it.
    ledger: Option<costly_reads::Ledger>,
    /// If set, it executes the submitted payloads, and tells the time.
    chain: Option<Mutex<retries::Chain>>,
    /// If set, searches never end. Each sends its cancellation.
    searches: Option<mpsc::UnboundedSender<Cancellation>>,
    /// The server's chain, after those that it continues.
    chains: Vec<SignedGenesis>,
}

fn ok<'a, T: Send + 'a>(value: T) -> BackendFuture<'a, T> {
    ready(Ok(value)).boxed()
}

impl Backend {
    fn chain(&self) -> Option<MutexGuard<'_, retries::Chain>> {
        self.chain.as_ref().map(|chain| chain.lock().unwrap())
    }
}

impl Backend {
    fn find(&self, id: Hash) -> BackendFuture<'_, Option<Lookup>> {
        if self.fails_lookups {
            return ready(Err(ApiError::overloaded("it is busy"))).boxed();
        }
        let executed = self.chain().and_then(|chain| chain.lookup(id));
        ok(executed.or_else(|| self.ledger.as_ref()?.lookup(id)))
    }
}

impl WriteBackend for Backend {
    fn time_ms(&self) -> Result<u64, ApiError> {
        Ok(self.chain().map_or(NOW, |chain| chain.time_ms()))
    }

    fn accepts_relayed_entries(&self) -> bool {
        self.accepts_relays
    }

    fn is_too_late(&self, payload: Payload) -> BackendFuture<'_, bool> {
        ok(self.chain().is_none_or(|chain| chain.is_too_late(&payload)))
    }

    fn submit(&self, payload: Payload, _: Duration) -> BackendFuture<'_, Submitted> {
        let id = payload.id(Hash::ZERO);
        if let Some(mut chain) = self.chain() {
            if chain.refuses() {
                return ready(Err(ApiError::no_space("the disk is full"))).boxed();
            }
            return ok(Submitted { id, progress: chain.submit(payload) });
        }
        self.submitted.lock().unwrap().push(payload);
        ok(Submitted { id, progress: Progress::Pending })
    }

    fn evidence(&self, _: usize, _: usize) -> BackendFuture<'_, EvidenceList> {
        ok(EvidenceList { chain_id: String::new(), total: 0, items: Vec::new(), next: None })
    }

    fn intake_rules(&self) -> Option<Rules> {
        None
    }

    fn older_id<'a>(&'a self, _: &'a Payload) -> BackendFuture<'a, Option<Hash>> {
        ok(None)
    }
}

impl ReadBackend for Backend {
    fn lookup(&self, id: Hash, _: Option<u64>) -> BackendFuture<'_, Located> {
        let found = self.find(id);
        let absent = move || Located::Absent(unknown_payload(self, &id));
        async move { Ok(found.await?.map_or_else(absent, Located::Found)) }.boxed()
    }

    fn sources(&self, _: Search, _: Option<NonZeroU64>) -> BackendFuture<'_, SourceList> {
        ready(Err(ApiError::not_ready("it has no index"))).boxed()
    }

    fn extract_page(&self, _: Scope, _: Cursor) -> BackendFuture<'_, Page> {
        ready(Err(ApiError::not_ready("it makes no extracts"))).boxed()
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        let receipt = self.receipt.as_ref().map(|(receipt, _)| Box::new(receipt.clone()));
        ready(receipt.ok_or_else(|| unknown_payload(self, &id))).boxed()
    }

    fn search(&self, mut search: Search) -> BackendFuture<'_, Found> {
        if let Some(ledger) = &self.ledger {
            return ledger.search(search).map(Ok).boxed();
        }
        if let Some(searches) = &self.searches {
            let cancel = cancel_on_drop(&mut search);
            searches.send(search.cancellation).unwrap();
            return pending().map(move |()| Err(ApiError::internal(format!("{cancel:?}")))).boxed();
        }
        if self.has_older_second_page && search.cursor.is_some() {
            let older = ApiError::new(503.try_into().unwrap(), "older_nodes", "");
            return ready(search.event.accepts_any_revision.then(Found::default).ok_or(older))
                .boxed();
        }
        ready(self.found.clone().ok_or_else(|| ApiError::not_ready("it has no index"))).boxed()
    }

    fn scan(&self, _: Scan) -> BackendFuture<'_, Scanned> {
        ready(Err(ApiError::not_ready("it cannot scan"))).boxed()
    }

    fn records(&self, from: Sequence, _: usize, _: Option<Topic>) -> BackendFuture<'_, RecordPage> {
        ok(RecordPage { records: Vec::new(), next: from.0, newest: None })
    }

    /// One record each millisecond.
    fn first_since(&self, _: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        if self.refuses_times {
            return ready(Err(ApiError::pruned("time", Sequence(9)))).boxed();
        }
        ok(Sequence(time_ms))
    }

    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        ok(Some(Proposal {
            sequence,
            prev: Hash::ZERO,
            time_ms: NOW,
            origin_view: View(0),
            cut: vec![],
        }))
    }

    fn ordered(&self, _: NodeId, _: Height) -> BackendFuture<'_, Sequence> {
        ok(Sequence(1))
    }

    fn vertex(&self, _: NodeId, _: Height) -> BackendFuture<'_, Option<VertexView>> {
        ok(None)
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        Ok(self.chains.last().map(SignedGenesis::encode).unwrap_or_default())
    }

    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        ok(self.chains.iter().find(|chain| chain.genesis.chain_id() == chain_id).cloned())
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        self.epoch_reads.fetch_add(1, Ordering::Relaxed);
        let mut steps: Vec<_> = self.receipt.iter().map(|(_, step)| step.clone()).collect();
        steps.iter_mut().for_each(|step| step.validators.epoch = from.next());
        ok(steps)
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(Sequence(self.missing + 1))
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(watch::channel(self.newest).1)
    }

    fn status(&self) -> NodeStatus {
        let chain_id = self.chain.as_ref().map(|_| Hash::ZERO.to_string());
        NodeStatus { chain_id, ..NodeStatus::default() }
    }
}

fn router(backend: Arc<Backend>, default_wait_ms: u64, description: Description) -> Layered {
    let backends = Backends { reads: backend.clone(), writes: backend };
    api_router(move |_| backends.clone(), default_wait_ms, description, None)
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    text: String,
    json: Value,
}

impl Reply {
    fn ids(&self) -> Vec<String> {
        let id = |one: &Value| one["payload"]["id"].as_str().unwrap().to_owned();
        self.json["answers"].as_array().unwrap().iter().map(id).collect()
    }

    #[track_caller]
    fn assert_error(&self, status: u16, words: &str) {
        assert!(self.status == status && self.text.contains(words), "{words}: {}", self.text);
    }
}

#[derive(Default)]
struct Api(Arc<Backend>);

impl Api {
    async fn send(&self, request: Request<Body>) -> Reply {
        let description = Description { title: "CretoAI node", tokens: false, rates: false };
        let (head, body) =
            router(self.0.clone(), 0, description).handle(request).await.into_parts();
        let text = String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned();
        let json = serde_json::from_str(&text).unwrap_or_default();
        Reply { status: head.status.as_u16(), headers: head.headers, text, json }
    }

    async fn get(&self, path: &str) -> Reply {
        self.send(Request::get(path).body(Body::empty()).unwrap()).await
    }

    async fn post(&self, path: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Reply {
        let request = headers
            .iter()
            .fold(Request::post(path), |all, one| all.header(one.0, one.1.as_bytes()));
        self.send(request.body(body.into()).unwrap()).await
    }

    fn submitted(&self) -> Vec<Payload> {
        self.0.submitted.lock().unwrap().clone()
    }
}

fn batch(data: &[&str]) -> String {
    let payloads: Vec<Value> = data.iter().map(|data| json!({ "data": data })).collect();
    json!({ "payloads": payloads }).to_string()
}

#[tokio::test]
async fn oversized_long_receipt_is_refused_for_good_and_the_short_one_reads_no_epoch() {
    let vector = include_bytes!("../../../clients/vectors/cases/epoch-2.receipt");
    let mut receipt = Receipt::decode(vector).unwrap();
    let mut step = std::mem::take(&mut receipt.epochs).remove(0);
    step.validators.members[0].name = "x".repeat(1 << 20);
    if let cretoai_types::ReceiptProof::Checkpoint(certificate) = &mut receipt.proof {
        certificate.state.epoch = Epoch(1_000);
    }
    let path = format!("/v1/receipts/{}", receipt.leaf.payload);
    let backend = Arc::new(Backend { receipt: Some((receipt, step)), ..Backend::default() });
    let description = Description { title: "", tokens: false, rates: false };
    let router = router(backend.clone(), 0, description);
    for (query, status, words, reads) in [
        ("?form=short", 200, "", 0),
        ("?form=tiny", 400, "long or short", 0),
        ("", 400, "?form=short", 64),
        ("?form=long", 400, "receipt_too_large", 64),
    ] {
        let request = Request::get(format!("{path}{query}")).body(Body::empty()).unwrap();
        let (head, body) = router.handle(request).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains(words), "{query}");
        assert!(!head.headers.contains_key("retry-after"));
        let found = (head.status.as_u16(), backend.epoch_reads.load(Ordering::Relaxed));
        assert_eq!(found, (status, reads), "{query}");
    }
}

#[tokio::test]
async fn grant_restricts_reads_and_writes() {
    let names = Arc::new(["orders".to_owned()].into());
    let (api, topics) = (Api::default(), TopicGrant::Only { names, prefixes: Arc::default() });
    for request in
        [Request::get("/v1/records?topic=bills"), Request::post("/v1/payloads?topic=bills")]
    {
        let request = request.header(OCTETS.0, OCTETS.1).extension(topics.clone());
        api.send(request.body("x".into()).unwrap()).await.assert_error(403, "forbidden_topic");
    }
}

#[tokio::test]
async fn batch_retry_keeps_ids_and_equal_payloads_stay_separate() {
    let api = Api::default();
    let headers = [JSON, UNTIL, ("idempotency-key", "import 7")];
    let first = api.post(BATCH, &headers, batch(&["YQ==", "YQ==", "Yg==", "YQ=="])).await.ids();
    assert_eq!(first.iter().collect::<HashSet<_>>().len(), 4);
    let retry = api.post(BATCH, &headers, batch(&["YQ==", "YQ==", "Yg==", "YQ=="])).await.ids();
    assert_eq!(retry, first);
    assert_eq!(api.post(BATCH, &headers, batch(&["Yg=="])).await.ids(), first[2..3]);
    let alone = api.post("/v1/payloads", &[OCTETS, UNTIL, headers[2]], "b").await;
    assert_eq!(alone.json["id"], first[2]);
    let other = [JSON, UNTIL, ("idempotency-key", "import 8")];
    assert!(!first.contains(&api.post(BATCH, &other, batch(&["Yg=="])).await.ids()[0]));
}

/// The clients in other languages derive the same keys.
#[tokio::test]
async fn batch_keys_follow_the_documented_derivation() {
    let api = Api::default();
    api.post(BATCH, &[JSON, UNTIL, ("idempotency-key", "abc")], batch(&["YQ==", "YQ=="])).await;
    let keys: Vec<String> = api.submitted().iter().map(|one| hex::encode(one.key)).collect();
    assert_eq!(keys, ["6437b3ac38465133ffb63b75273a8db5", "47b1ba3f45c4c234d71acd047b6a26d9"]);
}

#[tokio::test]
async fn payload_fields_override_the_batch_defaults() {
    let api = Api::default();
    let own = json!({"data": "YQ==", "topic": "own", "idempotencyKey": "07".repeat(16),
        "validUntil": NOW + 5_000});
    let body = json!({"payloads": [{"data": "YQ=="}, own]}).to_string();
    api.post("/v1/payloads:batch?topic=orders", &[JSON, UNTIL, ("idempotency-key", "k")], body)
        .await;
    let [plain, own] = api.submitted().try_into().unwrap();
    assert_eq!((plain.topic.unwrap().as_str(), plain.valid_until_ms), ("orders", NOW + 20_000));
    assert_eq!((own.topic.unwrap().as_str(), own.valid_until_ms), ("own", NOW + 5_000));
    assert_eq!(own.key, [7; 16]);
}

#[tokio::test]
async fn unusable_key_time_or_topic_rejects_the_whole_request() {
    let api = Api::default();
    let key = ("idempotency-key", "k");
    for (query, headers, words) in [
        ("", vec![key], "needs Valid-Until"),
        ("", vec![key, key, UNTIL], "not one value"),
        ("", vec![("idempotency-key", ""), UNTIL], "1 to 255"),
        ("", vec![key, ("valid-until", "1767225620")], "seconds"),
        ("", vec![("valid-until", "1767225720000")], "45 s"),
        ("?topic=", vec![], "a topic"),
    ] {
        for (path, kind) in [(BATCH, JSON), ("/v1/payloads", OCTETS)] {
            let headers = [&headers[..], &[kind]].concat();
            let reply = api.post(&format!("{path}{query}"), &headers, batch(&["YQ=="])).await;
            reply.assert_error(400, words);
        }
    }
    assert_eq!(api.submitted(), []);
}

#[tokio::test]
async fn string_key_and_the_key_in_the_response_give_one_id() {
    let api = Api::default();
    let first =
        api.post("/v1/payloads", &[OCTETS, UNTIL, ("idempotency-key", "café 1")], "a").await;
    for key in [json!("café 1"), first.json["idempotencyKey"].clone()] {
        let body = json!({"data": "YQ==", "idempotencyKey": key, "validUntil": NOW + 20_000});
        let again = api.post("/v1/payloads", &[JSON], body.to_string()).await;
        assert_eq!((again.status, &again.json["id"]), (202, &first.json["id"]));
    }
}

#[tokio::test]
async fn misspelt_parameter_is_rejected_and_unrelated_one_is_ignored() {
    let api = Api::default();
    for (path, kind) in [(BATCH, JSON), ("/v1/payloads", OCTETS)] {
        for name in ["topics", "Topic", "topic%5B%5D", "topci", "idempotency_key", "validUntil"] {
            let reply = api.post(&format!("{path}?{name}=a"), &[kind], batch(&["YQ=="])).await;
            reply.assert_error(400, name);
        }
    }
    assert_eq!(api.submitted(), []);
    for path in
        ["records?start=4", "records?From=4", "stream?time=4", "evidence?start=1", "epochs?form=1"]
    {
        api.get(&format!("/v1/{path}")).await.assert_error(400, "?from=");
    }
    let extra = "_=1&t=2&timestamp=3&utm_source=a&key=b&to=c&trace";
    assert_eq!(api.post(&format!("/v1/payloads?{extra}"), &[OCTETS], "a").await.status, 202);
    assert_eq!(api.get(&format!("/v1/records?{extra}&from=4&start=4")).await.json["next"], 4);
}

#[tokio::test]
async fn bad_data_names_its_cause() {
    let large = encode_base64(&vec![0; MAX_PAYLOAD_DATA + 1]);
    let cases = [
        ("YWFh\nYWFh", 400, "line break"),
        ("-_-_", 400, "URL-safe"),
        ("YQ", 400, "lacks its = padding"),
        ("", 400, "empty"),
        (large.as_str(), 413, "131073"),
    ];
    let reply = Api::default().post(BATCH, &[JSON], batch(&cases.map(|case| case.0))).await;
    for (nth, (_, status, words)) in cases.into_iter().enumerate() {
        let result = &reply.json["answers"][nth];
        assert!(result["status"] == status && result.to_string().contains(words), "{result}");
    }
}

#[tokio::test]
async fn json_body_may_have_a_bom_and_errors_are_bounded() {
    let api = Api::default();
    for (path, body) in [(BATCH, batch(&["YQ=="])), ("/v1/payloads", r#"{"data":"YQ=="}"#.into())] {
        let marked = format!("\u{feff}{body}\r\n");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(api.post(path, &[JSON], marked).await.status < 300);
        api.post(path, &[JSON], utf16).await.assert_error(400, "UTF-16");
        let reply = api.post(path, &[JSON], format!("{{\"{}\":1}}", "é".repeat(99_999))).await;
        assert!(reply.status == 400 && reply.text.len() < 1_000);
    }
    let twice = r#"{"data":"YQ==","data":"Yg=="}"#;
    api.post("/v1/payloads", &[JSON], twice).await.assert_error(400, "duplicate");
    assert_eq!(api.submitted().len(), 2);
}

#[tokio::test]
async fn time_takes_milliseconds_or_rfc_3339_but_not_seconds() {
    let api = Api::default();
    for time in ["1767225600000", "2026-01-01", "2026-01-01T00:00:00Z", "2026-01-01T01:00:00+01:00"]
    {
        assert_eq!(api.get(&format!("/v1/records?time={time}")).await.json["next"], NOW, "{time}");
    }
    api.get("/v1/records?time=1767225600").await.assert_error(400, "looks like seconds");
    api.get("/v1/records?time=01.01.2026").await.assert_error(400, "Unix milliseconds");
    let closed = api.post("/v1/periods:close?until=1767225600", &[JSON], "").await;
    closed.assert_error(400, "looks like seconds");
}

#[tokio::test]
async fn unknown_payload_mentions_a_missing_chain_start() {
    let path = format!("/v1/payloads/{}", Hash::ZERO);
    let joined = Api(Arc::new(Backend { missing: 458, ..Backend::default() }));
    joined.get(&path).await.assert_error(404, "before 459");
    assert!(!Api::default().get(&path).await.text.contains("before"));
}

#[tokio::test]
async fn links_keep_a_path_prefix() {
    let api = Api::default();
    for (prefix, begins) in [("/ledger/", "/ledger/v1/"), ("//other.test", "/v1/"), ("", "/v1/")] {
        let reply = api.post("/v1/payloads", &[OCTETS, ("x-forwarded-prefix", prefix)], "a").await;
        assert!(reply.headers["location"].to_str().unwrap().starts_with(begins), "{prefix}");
    }
    let page = api.get("/").await.text;
    assert!(!page.contains("=\"/") && !page.contains(": \"/"), "{page}");
    assert_eq!(api.get("/docs").await.headers["location"], "docs/");
    assert!(api.get("/docs/swagger-initializer.js").await.text.contains("\"../openapi.json\""));
    assert_eq!(api.get("/openapi.json").await.json["servers"], json!([{"url": "."}]));
}

#[tokio::test]
async fn documented_examples_are_accepted_and_bytes_are_binary() {
    let api = Api::default();
    let document = api.get("/openapi.json").await.json;
    for (path, schema) in [(BATCH, "Batch"), ("/v1/payloads", "BatchedPayload")] {
        let example = &document["components"]["schemas"][schema]["example"];
        api.post(path, &[JSON], example.to_string()).await;
    }
    assert_eq!(api.submitted().len(), 2);
    let genesis = &document["paths"]["/v1/genesis"]["get"]["responses"]["200"]["content"];
    assert_eq!(genesis[OCTETS.1]["schema"], json!({"type": "string", "format": "binary"}));
}

#[tokio::test]
async fn relayed_entry_names_a_sender_only_if_its_gateway_is_authenticated() {
    let entry = |sender: &str| {
        Metadata { sender: sender.into(), ..Metadata::default() }.inline(b"paid").unwrap()
    };
    let mut two_senders = entry(ANONYMOUS);
    two_senders.pop();
    two_senders.extend(br#","sender":"shop"}"#);
    let reordered = br#"{"sender":"shop","type":"ai.creto.entry.v1"}"#.to_vec();
    for (accepts_relays, is_authenticated, data, status) in [
        (true, true, entry("shop"), 202),
        (true, false, entry(ANONYMOUS), 202),
        (true, false, entry("shop"), 400),
        (true, false, two_senders, 400),
        (true, false, reordered, 400),
        (false, true, entry("shop"), 400),
        (false, false, entry(ANONYMOUS), 400),
    ] {
        let api = Api(Arc::new(Backend { accepts_relays, ..Backend::default() }));
        let request = Request::post("/v1/payloads").header(OCTETS.0, OCTETS.1).header(RELAYED, "1");
        let mut request = request.body(data.into()).unwrap();
        if is_authenticated {
            request.extensions_mut().insert(AuthenticatedGateway);
        }
        let reply = api.send(request).await;
        assert_eq!(reply.status, status, "{}", reply.text);
        assert_eq!(api.submitted().len(), usize::from(status == 202));
        assert_eq!(reply.headers["cache-control"], "no-store");
        assert_eq!(reply.headers["x-content-type-options"], "nosniff");
    }
}

#[tokio::test]
async fn sources_and_their_histogram_warn_of_a_period_in_the_future() {
    let api = Api(Arc::new(Backend { newest: Some(Sequence(1)), ..Backend::default() }));
    let future = Some("future_period");
    for (since, warning) in
        [("2200-01-01", future), ("2200-01-01&interval=1000", future), ("1h", None)]
    {
        let reply = api.get(&format!("/v1/sources?since={since}")).await;
        assert_eq!((reply.status, reply.json["warningCodes"][0].as_str()), (200, warning));
        assert_eq!(reply.json["warning"].is_string(), warning.is_some(), "{since}");
    }
}

#[tokio::test]
async fn refused_time_gives_an_empty_page_only_if_it_precedes_the_first_record() {
    let api = Api(Arc::new(Backend {
        refuses_times: true,
        newest: Some(Sequence(20)),
        ..Backend::default()
    }));
    for (path, (until, status)) in ["entries", "sources"]
        .into_iter()
        .flat_map(|path| [(path, (NOW, 200)), (path, (NOW + 1, 404))])
    {
        let request = Request::get(format!("/v1/{path}?until={until}")).body(Body::empty());
        let reply = api.send(request.unwrap()).await;
        assert_eq!(reply.status, status, "{path} until {until}: {}", reply.text);
    }
}

fn finding(entries: Vec<EntryView>, unevaluated: u64) -> Api {
    let found = Some(Found { entries, unevaluated, ..Found::default() });
    Api(Arc::new(Backend { found, newest: Some(Sequence(1)), ..Backend::default() }))
}

#[tokio::test]
async fn seventeenth_unread_export_is_refused_with_a_status_and_delays_no_search() {
    let entry = EntryView { data: Some(encode_base64(&[b'x'; 100_000])), ..EntryView::default() };
    let description = Description { title: "", tokens: false, rates: false };
    let router = router(finding(vec![entry; 6], 0).0, 0, description);
    let get = |path| router.handle(Request::get(path).body(Body::empty()).unwrap());
    let mut unread = Vec::new();
    for _ in 0..16 {
        let (head, mut body) = get("/v1/export").await.into_parts();
        assert_eq!(head.status, 200);
        // The header line and the first chunk, as a connection's buffer holds them.
        let frames = [body.frame().await, body.frame().await].map(|it| it.unwrap().unwrap());
        unread.push((frames, body));
    }
    let refused = get("/v1/export").await;
    assert_eq!(refused.status(), 503);
    assert!(refused.headers().contains_key("retry-after"));
    assert_eq!(get("/v1/entries").await.status(), 200);
    let (_, body) = unread.pop().unwrap();
    assert!(!body.collect().await.unwrap().to_bytes().is_empty());
    assert_eq!(get("/v1/export").await.status(), 200);
}

#[tokio::test]
async fn export_whose_first_event_cannot_be_read_is_refused_with_a_status() {
    let id = Hash::ZERO.to_string();
    let entry = EntryView { id, parts: Some(2), size: Some(200_000), ..EntryView::default() };
    let mut api = finding(vec![entry], 0);
    Arc::get_mut(&mut api.0).unwrap().fails_lookups = true;
    api.get("/v1/export").await.assert_error(503, "cannot be read");
    assert_eq!(api.get("/v1/entries").await.json["entries"][0]["incomplete"], Value::Null);
}

#[tokio::test]
async fn unevaluated_events_are_counted_in_a_page_and_fail_an_export() {
    let page = finding(Vec::new(), 2).get("/v1/entries").await.json;
    assert_eq!(page["unevaluated"], 2);
    assert!(page["warning"].is_string());
    assert_eq!(page["warningCodes"], json!(["unevaluated"]));
    finding(Vec::new(), 2).get("/v1/export").await.assert_error(400, "budget on 2 events");
    // A gateway compares this page with those of nodes of 0.9.
    let ordinary = json!({ "entries": [], "from": 1, "to": 1, "complete": true });
    assert_eq!(finding(Vec::new(), 0).get("/v1/entries").await.json, ordinary);
}

#[tokio::test]
async fn search_that_names_the_version_of_the_profiles_counts_unevaluated_events() {
    let page = finding(Vec::new(), 2).get("/v1/entries?actor=ada&fieldsVersion=3").await.json;
    assert_eq!(page["unevaluated"], 2);
}

#[tokio::test]
async fn size_of_profiles_is_checked_before_their_content() {
    let profile = format!("profile=%7B%22unknown%22:%22{}%22%7D", "x".repeat(5_000));
    let reply = finding(Vec::new(), 0).get(&format!("/v1/entries?{profile}&{profile}")).await;
    reply.assert_error(400, "10028 bytes");
}

#[tokio::test]
async fn search_is_cancelled_after_its_client_closes_the_connection() {
    struct Unwatched;
    impl Watch for Unwatched {
        fn refused(&self, _: &'static str) {}
    }
    let (sender, mut searches) = mpsc::unbounded_channel();
    let backend =
        Backend { searches: Some(sender), newest: Some(Sequence(1)), ..Backend::default() };
    let description = Description { title: "", tokens: false, rates: false };
    let router = router(Arc::new(backend), 0, description);
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "api", Limits::new(8)).await.unwrap();
    let (address, (_open, closing)) = (listener.local_addr().unwrap(), watch::channel(false));
    let service = move |request: Request<Arriving>| router.handle(request.map(Body::new));
    tokio::spawn(async move { listener.serve(service, Arc::new(Unwatched), closing).await });
    for path in ["/v1/entries", "/v1/export"] {
        let mut client = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let cancellation = searches.recv().await.unwrap();
        assert!(!cancellation.is_set());
        drop(client);
        let cancelled = async {
            while !cancellation.is_set() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(20), cancelled).await.unwrap();
    }
}

#[tokio::test]
async fn export_continues_a_long_line_in_the_next_chunk() {
    let event = "x".repeat(100_000);
    let entry = EntryView { data: Some(encode_base64(event.as_bytes())), ..EntryView::default() };
    let path = format!("/v1/export?format=csv-exact{}", "&column=event".repeat(25));
    let line = |cell: &str| vec![format!("\"{cell}\""); 25].join(",") + "\r\n";
    let text = finding(vec![entry; 2], 0).get(&path).await.text;
    assert!(text == line("event") + &line(&event).repeat(2));
}

#[tokio::test]
async fn frames_hold_whole_lines_and_end_before_a_line_of_several_parts() {
    let entry = |(index, size)| EntryView {
        index,
        data: Some(encode_base64(&vec![b'x'; size])),
        ..EntryView::default()
    };
    let entries = (0..).zip([3_000, 3_000, 1, 100_000, 1]).map(entry).collect();
    let path = format!("/v1/export?format=csv-exact{}", "&column=event".repeat(25));
    let request = Request::get(path).header("accept", cretoai_entry::ExportFrame::MEDIA_TYPE);
    let text = finding(entries, 0).send(request.body(Body::empty()).unwrap()).await.text;
    let (mut rest, mut frames) = (text.as_str(), Vec::new());
    while let Some((head, body)) = rest.split_once('\n') {
        let frame: cretoai_entry::ExportFrame = serde_json::from_str(head).unwrap();
        assert_eq!(body[..frame.bytes].lines().count() as u64, frame.entries);
        rest = &body[frame.bytes..];
        frames.push((frame.entries, frame.next.unwrap()));
    }
    assert_eq!((frames, rest), (vec![(2, "0-1".into()), (1, "0-2".into())], ""));
}

#[tokio::test]
async fn export_is_aborted_if_only_a_later_page_is_of_another_release() {
    let entry = EntryView { sequence: 1, ..EntryView::default() };
    let found =
        Some(Found { next: Some(entry.cursor()), entries: vec![entry], ..Found::default() });
    let backend = Backend {
        found,
        newest: Some(Sequence(2)),
        has_older_second_page: true,
        ..Backend::default()
    };
    let description = Description { title: "", tokens: false, rates: false };
    let request = Request::get("/v1/export?actor=ada").body(Body::empty()).unwrap();
    let response = router(Arc::new(backend), 0, description).handle(request).await;
    let error = response.into_body().collect().await.unwrap_err();
    assert!(error.to_string().contains("another release"), "{error}");
}
