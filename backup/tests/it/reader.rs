//! The history reader, and the summaries that it searches.

use crate::{chain::Chain, continuous::Cluster};
use cretoai_backup::reader::{
    Reader,
    serve::{serve, serve_probes},
    summarize,
};
use cretoai_bucket::{
    commands::{delete::delete_backup, trash::lose_object, verify::mark_verified},
    format::key::BackupKey,
    repository::Repository,
};
use cretoai_client::{Answer, Credentials, Server};
use cretoai_control::{
    keys::{MlDsa87, SecretKey},
    tls::Expect,
};
use cretoai_entry::{Counts, EntryPage, EntryView, Metadata};
use cretoai_http_api::history::HistoryRange;
use cretoai_serve::{Limits, Listener};
use cretoai_types::{Receipt, VALIDITY_WINDOW_MS};
use futures::TryStreamExt;
use object_store::{
    ObjectStore, ObjectStoreExt,
    memory::InMemory,
    path::Path,
    throttle::{ThrottleConfig, ThrottledStore},
};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::sync::watch;

pub const TIMEOUT: Duration = Duration::from_secs(60);

fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&[seed; 32]).unwrap()
}

/// A reader with empty caches.
pub struct Served {
    api: Server,
    pub probes: Server,
    close: watch::Sender<bool>,
}

impl Served {
    pub fn at(api: SocketAddr, probes: SocketAddr) -> Self {
        Self {
            api: Server::known(&format!("https://{api}"), &key(7), Expect::Any).unwrap(),
            probes: Server::new(&format!("http://{probes}"), &Credentials::default()).unwrap(),
            close: watch::Sender::new(false),
        }
    }

    pub async fn start(repository: &Repository) -> Self {
        let bind = || Listener::bind(([127, 0, 0, 1], 0).into(), "reader", Limits::new(64));
        let (api, probes) = (bind().await.unwrap(), bind().await.unwrap());
        let served = Self::at(api.local_addr().unwrap(), probes.local_addr().unwrap());
        let (reader, closing) =
            (Reader::new(repository.clone(), 8 << 20), served.close.subscribe());
        reader.refresh().await;
        tokio::spawn(serve_probes(probes, Arc::clone(&reader), closing.clone()));
        tokio::spawn(async move { serve(api, reader, &key(7), closing).await });
        served
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.api.get(&format!("/v1/{path}"), TIMEOUT).await.unwrap()
    }

    /// Returns the URL of a proxy to the API, which stands in for a gateway.
    pub async fn proxy(&self) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, api) = (format!("http://{}", listener.local_addr().unwrap()), self.api.clone());
        let router = axum::Router::new().fallback(async move |head: http::request::Parts| {
            let request = http::Request::from_parts(head, bytes::Bytes::new());
            let Answer { status, headers, body, .. } = api.call(request, TIMEOUT).await.unwrap();
            (status, headers, body)
        });
        tokio::spawn(axum::serve(listener, router).into_future());
        url
    }

    pub async fn range(&self) -> HistoryRange {
        let response = self.get("status").await.success().unwrap();
        HistoryRange::parse(response.header(HistoryRange::HEADER).unwrap()).unwrap()
    }

    pub async fn code(&self, path: &str) -> String {
        self.get(path).await.problem().expect(path).code
    }

    /// The hole that the reader reports to the operator.
    pub async fn problem(&self) -> String {
        let status = self.probes.get_json("/status", TIMEOUT).await.unwrap();
        status.json::<cretoai_client::api::NodeStatus>().unwrap().waiting_for
    }

    pub async fn downloads(&self) -> usize {
        self.metric("creto_history_downloads_total").await
    }

    pub async fn metric(&self, name: &str) -> usize {
        let body = self.probes.get("/metrics", TIMEOUT).await.unwrap().body;
        let mut lines = str::from_utf8(&body).unwrap().lines();
        lines.find_map(|it| it.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }

    pub async fn search(&self, query: &str) -> Vec<EntryView> {
        let (mut entries, mut cursor) = (Vec::new(), String::new());
        loop {
            let before = self.downloads().await;
            let page: EntryPage =
                self.get(&format!("entries?{query}{cursor}")).await.json().unwrap();
            assert!(page.complete && self.downloads().await - before <= 8);
            entries.extend(page.entries);
            let Some(next) = page.next else { return entries };
            cursor = format!("&cursor={next}");
        }
    }

    pub async fn sequences(&self, query: &str) -> Vec<u64> {
        self.search(query).await.iter().map(|entry| entry.sequence).collect()
    }

    pub async fn verify_receipt(&self, entry: &EntryView, chain: &Chain) {
        let bytes = self.get(&format!("receipts/{}", entry.id)).await.octets().unwrap();
        Receipt::decode(&bytes).unwrap().verify(chain.genesis(), &MlDsa87).unwrap();
    }
}

/// A chain whose backup has so many objects, each with one entry about the subject `user/N`.
pub fn chain_of(objects: u64) -> Chain {
    let mut chain = Chain::raised();
    chain.topic = Some("audit".parse().unwrap());
    for number in 1..=objects {
        let metadata = Metadata {
            id: number.to_string(),
            sender: "shop".into(),
            content_type: "text/plain".into(),
            subject: Some(format!("user/{number}")),
            attributes: [].into(),
        };
        chain.append(1, &metadata.inline(format!("event {number}").as_bytes()).unwrap());
    }
    chain
}

pub fn encrypted(store: &Arc<InMemory>, chain: &Chain) -> Repository {
    let key = BackupKey::read(&"7".repeat(64)).unwrap();
    Repository::new(store.clone(), "bucket", "", chain.id, Some(key))
}

pub async fn summaries(store: &InMemory, chain: &Chain) -> Vec<Path> {
    let prefix = Path::from(format!("{}/summaries", chain.id));
    store.list(Some(&prefix)).map_ok(|it| it.location).try_collect().await.unwrap()
}

/// Looks one entry up by subject, digest, id and word, each with a new reader.
pub async fn check_lookups(repository: &Repository, objects: u64) {
    let id = chain_of(objects).verified_backup(repository, "prod").await;
    let is_encrypted =
        repository.backups().manifest(&id).await.unwrap().segments[0].object.key.is_some();
    assert_eq!(summarize(repository).await.unwrap() as u64, objects);
    let readers = futures::future::join_all([repository; 3].map(Served::start)).await;
    let found = readers[0].search("subject=user/3").await;
    let [EntryView { id, sequence: 3, sha256: Some(digest), .. }] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!(readers[1].search(&format!("sha256={digest}")).await, found);
    assert_eq!(readers[2].get(&format!("entries/{id}")).await.body, "event 3");
    for reader in readers {
        assert_eq!(reader.downloads().await, usize::from(!is_encrypted));
    }
    let reader = Served::start(repository).await;
    let counts: Counts = reader.get("counts?q=NOT+actor:*&by=sender&to=40").await.json().unwrap();
    assert_eq!((counts.total, reader.downloads().await), (objects.min(40), 0));
    // The advice on these unrecognized events reads an example, however many objects there are.
    let counts: Counts = reader.get("counts?q=NOT+actor:ada&by=sender&to=40").await.json().unwrap();
    assert_eq!(counts.total, objects.min(40));
    assert!(reader.downloads().await <= 2 * usize::from(!is_encrypted));
    assert_eq!(reader.search("q=3").await, found);
    assert!(reader.downloads().await <= 10);
}

#[tokio::test]
async fn lookup_among_a_thousand_objects_reads_one_block() {
    check_lookups(&encrypted(&Arc::default(), &Chain::new()), 1_000).await;
}

#[tokio::test]
async fn results_are_the_same_with_missing_and_damaged_summaries() {
    let (store, chain) = (Arc::default(), chain_of(30));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    let check = async || {
        let mut newest_first = Served::start(&repository).await.sequences("order=desc").await;
        newest_first.reverse();
        assert_eq!(newest_first, Vec::from_iter(1..=30));
        assert_eq!(Served::start(&repository).await.sequences("sender=shop").await, newest_first);
        assert_eq!(Served::start(&repository).await.sequences("subject=user/29").await, [29]);
    };
    let unknown = format!("payloads/{}", chain.id);
    check().await;
    assert_eq!(Served::start(&repository).await.code(&unknown).await, "history_indexing");

    let archiver = Cluster::of(&chain).archiver(&repository);
    archiver.round().await.unwrap();
    let written = async {
        while summaries(&store, &chain).await.len() < 30 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = archiver.run_summaries() => unreachable!(),
        result = tokio::time::timeout(TIMEOUT, written) => result.unwrap(),
    }
    assert_eq!(summarize(&repository).await.unwrap(), 0);
    assert_eq!(Served::start(&repository).await.code(&unknown).await, "unknown_payload");
    check().await;

    let paths = summaries(&store, &chain).await;
    let sealed = store.get(&paths[0]).await.unwrap().bytes().await.unwrap();
    assert!(!sealed.windows(5).any(|it| it == b"audit" || it == b"CRETO"));
    store.copy(&paths[0], &paths[1]).await.unwrap();
    store.put(&paths[2], sealed.slice(..100).into()).await.unwrap();
    check().await;
}

#[tokio::test]
async fn unreadable_objects_are_named_errors() {
    let (store, mut chain) = (Arc::<InMemory>::default(), chain_of(3));
    let (repository, mut fork) = (encrypted(&store, &chain), chain.clone());
    let id = chain.grow(1, 1).grow(1, 1).verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let mut manifest = repository.backups().manifest(&id).await.unwrap();
    // A certified object of a fork takes the place of the fourth.
    let elsewhere = crate::in_memory(&chain);
    let forked = fork.grow(1, 2).verified_backup(&elsewhere, "prod").await;
    let forked = elsewhere.backups().manifest(&forked).await.unwrap().segments[3].object;
    manifest.segments[3].object =
        repository.blobs().write(elsewhere.blobs().get(&forked).await.unwrap()).await.unwrap().0;
    mark_verified(&repository, &repository.manifests().publish(&manifest).await.unwrap())
        .await
        .unwrap();
    delete_backup(&repository, &id).await.unwrap();
    let path = |nth: usize| {
        Path::from(format!("{}/objects/{}", chain.id, manifest.segments[nth].object.name()))
    };
    store.delete(&path(0)).await.unwrap();
    store.put(&path(1), "rot".into()).await.unwrap();

    let reader = Served::start(&repository).await;
    for (at, code) in [(1, "history_missing"), (2, "history_damaged"), (4, "history_forked")] {
        for path in [
            format!("records/{at}"),
            format!("entries?from={at}"),
            format!("extracts/audit?cursor={at}.0.5"),
        ] {
            assert_eq!(reader.code(&path).await, code, "{path}");
        }
        let events = reader.get(&format!("stream?from={at}")).await;
        assert!(events.message().contains(code), "{events:?}");
    }
    assert_eq!(reader.sequences("from=3&to=3").await, [3]);
    let keyless = Repository::new(store, "bucket", "", chain.id, None);
    assert_eq!(Served::start(&keyless).await.code("records/3").await, "history_encrypted");
}

#[tokio::test]
async fn record_is_served_only_if_its_certificate_can_be_reached() {
    let (mock, mut chain) = (crate::mock::Mock::start("access-key").await, Chain::new());
    let repository = crate::bucket("chains", &mock.url).repository(chain.id).unwrap();
    // Objects of protocol 1 have no certificates here, so only the last record has one.
    let id = chain.grow(6, 0).verified_backup(&repository, "prod").await;
    assert_eq!(Served::start(&repository).await.get("records/1").await.status, 200);
    let last = repository.backups().manifest(&id).await.unwrap().segments[2].object.name();
    mock.state().archived.insert(format!("some/team a/{}/objects/{last}", chain.id));
    assert_eq!(Served::start(&repository).await.code("records/1").await, "history_archived");
}

#[tokio::test]
async fn restored_chain_reads_what_its_backups_lack_from_its_ancestor() {
    let (store, mut old) = (Arc::default(), chain_of(2));
    old.rotate(2);
    old.verified_backup(&encrypted(&store, &old), "prod").await;
    let mut new = old.grow(3, 1).restored();
    // One increment has records 5 to 7, and two that the restore discarded.
    Cluster::of(old.grow(2, 2)).archiver(&encrypted(&store, &old)).round().await.unwrap();
    let repository = encrypted(&store, new.grow(2, 3));
    for first in [8, 6, 3] {
        new.first = first;
        let id = new.verified_backup(&repository, "prod").await;
        assert_eq!(repository.backups().manifest(&id).await.unwrap().first(), first);
        summarize(&repository).await.unwrap();
        let reader = Served::start(&repository).await;
        assert_eq!(reader.sequences("").await, Vec::from_iter(1..=9));
        for entry in reader.search("").await {
            reader.verify_receipt(&entry, if entry.sequence <= 7 { &old } else { &new }).await;
        }
        delete_backup(&repository, &id).await.unwrap();
    }
}

#[tokio::test]
async fn reader_refreshes_for_records_that_the_nodes_have_pruned() {
    let mut chain = chain_of(2);
    let repository = crate::in_memory(&chain);
    chain.verified_backup(&repository, "prod").await;
    let reader = Served::start(&repository).await;
    chain.grow(2, 0).verified_backup(&repository, "prod").await;
    assert_eq!(reader.range().await.last, 2);
    let request = http::Request::get("/v1/records/4").header(HistoryRange::NEEDED, 4);
    let response = reader.api.call(request.body(bytes::Bytes::new()).unwrap(), TIMEOUT).await;
    assert_eq!(response.unwrap().status, 200);
}

#[tokio::test]
async fn reader_serves_only_its_own_key() {
    let reader = Served::start(&crate::in_memory(&Chain::new())).await;
    assert_eq!(reader.code("records/1").await, "history_unavailable");
    let url = reader.api.address();
    let plain = Server::new(&url.replace("https", "http"), &Credentials::default()).unwrap();
    assert_eq!(plain.get("/v1/status", TIMEOUT).await.unwrap().status, 426);
    Server::known(url, &key(8), Expect::Any).unwrap().get("/v1/status", TIMEOUT).await.unwrap_err();
    assert_eq!(reader.probes.get("/v1/records/1", TIMEOUT).await.unwrap().status, 404);
    assert_eq!(reader.probes.get("/ready", TIMEOUT).await.unwrap().status, 503);
}

#[tokio::test]
async fn manifest_cannot_pass_a_fork_off_under_the_live_chain_hash() {
    let (mut chain, mut fork) = (chain_of(1), chain_of(1));
    let repository = crate::in_memory(&chain);
    let id = fork.grow(1, 1).verified_backup(&repository, "prod").await;
    let mut manifest = repository.backups().manifest(&id).await.unwrap();
    manifest.chain_hash = chain.grow(1, 2).hash;
    mark_verified(&repository, &repository.manifests().publish(&manifest).await.unwrap())
        .await
        .unwrap();
    delete_backup(&repository, &id).await.unwrap();
    assert_eq!(Served::start(&repository).await.code("records/2").await, "history_damaged");
}

#[tokio::test]
async fn reader_with_a_key_ignores_unencrypted_summaries() {
    let (store, chain) = (Arc::<InMemory>::default(), chain_of(3));
    let plain = Repository::new(store.clone(), "bucket", "", chain.id, None);
    chain.verified_backup(&plain, "prod").await;
    summarize(&plain).await.unwrap();
    let reader = Served::start(&encrypted(&store, &chain)).await;
    assert_eq!((reader.sequences("subject=user/2").await, reader.downloads().await), (vec![2], 3));
    assert_eq!(summarize(&encrypted(&store, &chain)).await.unwrap(), 3);
}

#[tokio::test]
async fn lookup_for_a_retry_reads_only_its_validity_window() {
    // Without summaries, a lookup in all of these objects fails with `history_indexing`.
    let chain = chain_of(30);
    let repository = crate::in_memory(&chain);
    chain.verified_backup(&repository, "prod").await;
    let third = Served::start(&repository).await.search("from=3&to=3").await.remove(0);
    let last_ms = third.time_ms + VALIDITY_WINDOW_MS;
    for (valid_until_ms, status) in [(third.time_ms, 200), (1, 404), (last_ms + 20, 404)] {
        let request = http::Request::get(format!("/v1/payloads/{}", third.id));
        let request = request.header(HistoryRange::VALID_UNTIL, valid_until_ms);
        let reader = Served::start(&repository).await;
        let response = reader.api.call(request.body(bytes::Bytes::new()).unwrap(), TIMEOUT).await;
        assert_eq!(response.unwrap().status, status, "{valid_until_ms}");
    }
}

#[tokio::test]
async fn summary_is_written_beside_one_of_another_format() {
    let (store, chain) = (Arc::default(), chain_of(1));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let own = summaries(&store, &chain).await.remove(0);
    let format = str::from_utf8(cretoai_search::SUMMARY_FORMAT).unwrap();
    let other = Path::from(own.as_ref().replace(format, "OTHER"));
    store.rename(&own, &other).await.unwrap();
    assert_eq!(summarize(&repository).await.unwrap(), 1);
    assert_eq!(summaries(&store, &chain).await, [own, other]);
}

#[tokio::test]
async fn summary_of_the_previous_release_serves_until_it_is_replaced() {
    let (store, chain) = (Arc::default(), chain_of(5));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let format = str::from_utf8(cretoai_search::SUMMARY_FORMAT).unwrap();
    for own in summaries(&store, &chain).await {
        store.rename(&own, &Path::from(own.as_ref().replace(format, "CRETOSI8"))).await.unwrap();
    }
    let reader = Served::start(&repository).await;
    assert_eq!((reader.sequences("subject=user/3").await, reader.downloads().await), (vec![3], 0));
    assert_eq!(summarize(&repository).await.unwrap(), 5);
    assert_eq!(summaries(&store, &chain).await.len(), 10);
}

#[tokio::test]
async fn archive_with_only_older_summaries_is_searched_completely() {
    // These objects take more than one page, and are too few for a merged filter.
    let (store, chain) = (Arc::default(), chain_of(12));
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let format = str::from_utf8(cretoai_search::SUMMARY_FORMAT).unwrap();
    for own in summaries(&store, &chain).await {
        store.rename(&own, &Path::from(own.as_ref().replace(format, "CRETOSI7"))).await.unwrap();
    }

    let reader = Served::start(&repository).await;
    assert_eq!(reader.sequences("sender=shop").await, Vec::from_iter(1..=12));
    assert!(reader.downloads().await > 0);
    assert_eq!(Served::start(&repository).await.sequences("subject=user/11").await, [11]);
    assert_eq!(summarize(&repository).await.unwrap(), 12);
}

#[tokio::test]
async fn repeated_search_does_not_ask_for_missing_summaries_again() {
    let chain = chain_of(3);
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let repository = Repository::new(store.clone(), "bucket", "", chain.id, None);
    chain.verified_backup(&repository, "prod").await;
    let reader = Served::start(&repository).await;
    assert_eq!(reader.sequences("subject=user/2").await, [2]);
    // No further read of the bucket would return in time.
    store.config_mut(|config| config.wait_get_per_call = TIMEOUT);
    assert_eq!(reader.sequences("subject=user/2").await, [2]);
}

#[tokio::test]
async fn failed_reads_are_counted() {
    let chain = chain_of(3);
    let repository = crate::in_memory(&chain);
    let id = chain.verified_backup(&repository, "prod").await;
    let reader = Served::start(&repository).await;
    let oldest = repository.backups().manifest(&id).await.unwrap().segments[0].object;
    lose_object(&repository, &oldest.name()).await.unwrap();
    reader.get("records/3").await.success().unwrap();
    assert_eq!(reader.metric("creto_history_errors_total").await, 0);
    assert_eq!(reader.code("records/1").await, "history_missing");
    assert_eq!(reader.metric("creto_history_errors_total").await, 1);
}

/// Starts a reader of a backup without summaries. Each later read of the bucket takes `latency`.
async fn slow_reader(chain: &Chain, latency: Duration) -> Served {
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let repository = Repository::new(store.clone(), "bucket", "", chain.id, None);
    chain.verified_backup(&repository, "prod").await;
    let reader = Served::start(&repository).await;
    store.config_mut(|config| config.wait_get_per_call = latency);
    reader
}

#[tokio::test]
async fn page_from_a_slow_bucket_ends_before_released_clients_give_up() {
    let reader = slow_reader(&chain_of(8), Duration::from_secs(1)).await;
    let page: serde_json::Value = reader.get("records?from=1&limit=8").await.json().unwrap();
    // Each record takes a second, and clients wait 4 s.
    let count = page["records"].as_array().unwrap().len();
    assert!((1..=3).contains(&count), "{count} records");
    assert_eq!(page["next"], count + 1);
}

#[tokio::test]
async fn reader_reads_nothing_while_idle_and_then_only_the_new_manifest() {
    let chain = chain_of(200);
    let store = Arc::default();
    let (writer, repository) = (encrypted(&store, &chain), encrypted(&store, &chain));
    for _ in 0..4 {
        chain.verified_backup(&writer, "prod").await;
    }
    let reader = Reader::new(repository.clone(), 8 << 20);
    reader.refresh().await;
    let cold = repository.dir().bytes_read();
    reader.refresh().await;
    assert_eq!(repository.dir().bytes_read(), cold);

    let id = chain.verified_backup(&writer, "other").await;
    let manifest = writer.backups().manifest(&id).await.unwrap().encode().len() as u64;
    reader.refresh().await;
    // Both refreshes read the same certificates, and the first one also read four manifests.
    let read = repository.dir().bytes_read() - cold;
    assert!(read > 0 && read + 2 * manifest < cold, "{read} of {cold}, each manifest {manifest}");
}

#[tokio::test]
async fn lookup_ends_when_its_client_leaves() {
    let chain = chain_of(16);
    let reader = slow_reader(&chain, Duration::from_millis(100)).await;
    let path = format!("payloads/{}", chain.id);
    let started = async {
        while reader.downloads().await == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        _ = reader.get(&path) => panic!("the lookup has ended by itself"),
        () = started => {}
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let downloads = reader.downloads().await;
    assert!(downloads < 8, "{downloads} of 16 objects");
}

#[tokio::test]
async fn count_by_members_downloads_no_object_and_its_columns_are_encrypted() {
    let (store, mut chain) = (Arc::<InMemory>::default(), chain_of(0));
    for status in [403, 200, 403] {
        chain.append(1, format!(r#"{{"status":{status},"clerk":"lovelace"}}"#).as_bytes());
    }
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let reader = Served::start(&repository).await;
    for by in ["clerk", "actor&rule=audit=actor:/clerk&order=desc"] {
        let counts: Counts =
            reader.get(&format!("counts?q=status:403&by={by}")).await.json().unwrap();
        let top = &counts.fields[0].values[0];
        assert_eq!((&*top.value, top.count, reader.downloads().await), ("lovelace", 2, 0), "{by}");
    }
    for path in summaries(&store, &chain).await {
        let sealed = store.get(&path).await.unwrap().bytes().await.unwrap();
        assert!(!sealed.windows(5).any(|bytes| bytes == b"clerk" || bytes == b"lovel"));
    }
}

#[tokio::test]
async fn scan_of_consecutive_objects_fetches_ahead_within_its_range_and_its_page() {
    let chain = chain_of(12);
    let repository = crate::in_memory(&chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    // A full page has read one match more than it lists, and at most two objects are ahead.
    for (query, downloads) in [("limit=4", 5..=7), ("limit=4&order=desc", 5..=7), ("to=5", 5..=5)] {
        let reader = Served::start(&repository).await;
        reader.get(&format!("scan?contains=ven&{query}")).await.success().unwrap();
        assert!(downloads.contains(&reader.downloads().await), "{query}");
    }
}

#[tokio::test]
async fn next_page_uses_the_objects_that_were_fetched_ahead() {
    // Only the fifth object fills the page, which the first four give no reason to expect.
    let mut chain = chain_of(4);
    chain.append(9, b"needle");
    (0..4).for_each(|_| _ = chain.append(1, b"event"));
    let repository = crate::in_memory(&chain);
    chain.verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let reader = Served::start(&repository).await;
    for query in ["limit=4", "from=14&to=15"] {
        reader.get(&format!("scan?contains=eedl&{query}")).await.success().unwrap();
        assert_eq!(reader.downloads().await, 7, "{query}");
    }
}
