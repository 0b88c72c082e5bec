//! The cost of routine work by the number of objects in the archive.

use crate::{HEAP, HEAP_USER, chain::Chain};
use async_trait::async_trait;
use cretoai_backup::{
    archiver::{Archiver, LiveSource, Nodes},
    jobs::{self, Verification},
};
use cretoai_bucket::{
    commands::{
        delete::delete_backup,
        prune::{Retention, Tracked},
        restore::{self, open_view},
        verify::mark_verified,
    },
    format::{
        manifest::{Object, Segment},
        point::Point,
    },
    listing::Paging,
    replay::{reread::Reread, timeline::Retained},
    repository::Repository,
};
use cretoai_history::Catalog;
use cretoai_trash::EmptyNow;
use cretoai_types::Hash;
use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use jiff::SignedDuration;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory, path::Path,
};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

/// Counts requests and bytes. Its synthetic objects are listed, but cannot be read.
#[derive(Debug, Default)]
struct Counted {
    store: InMemory,
    synthetic: u64,
    requests: Arc<AtomicU64>,
    /// The listings of the objects that were read to their end.
    listings: Arc<AtomicU64>,
    bytes: AtomicU64,
    costs: Mutex<Vec<Cost>>,
}

#[derive(Clone, Debug)]
struct Cost {
    work: &'static str,
    requests: u64,
    listings: u64,
    bytes: u64,
    heap: u64,
}

const LISTING: &str = "daily backup: the listing";

/// The segments in a page and after the last one, on average. Left to chance, the latter would decide
/// the ratios.
const PAGED: u64 = 1024;
const UNPAGED: u64 = 640;

fn synthetic(sequence: u64, count: u64) -> Segment {
    let hash = Hash::of_bytes(&sequence.to_le_bytes());
    let object = Object { hash, bytes: 16 << 20, stored: 16 << 20, key: None };
    let mut chain_hash = Hash::of_bytes(&hash.0);
    let ends_page = (count - sequence) % PAGED == UNPAGED;
    chain_hash.0[..2].fill(u8::from(!ends_page));
    Segment { object, last: sequence, chain_hash, payloads: 0, blocks: true }
}

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Counted {
    async fn put_opts(
        &self,
        path: &Path,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.requests.fetch_add(1, Relaxed);
        self.bytes.fetch_add(body.content_length() as u64, Relaxed);
        self.store.put_opts(path, body, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.requests.fetch_add(1, Relaxed);
        let found = self.store.get_opts(path, options.clone()).await?;
        self.bytes.fetch_add(if options.head { 0 } else { found.meta.size }, Relaxed);
        Ok(found)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.requests.fetch_add(1, Relaxed);
        self.store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let Some(directory) = prefix.filter(|path| path.filename() == Some("objects")).cloned()
        else {
            let listed = self.store.list(prefix).count().now_or_never().unwrap() as u64;
            self.requests.fetch_add(listed.div_ceil(1000).max(1), Relaxed);
            return self.store.list(prefix);
        };
        let count = self.synthetic;
        // A listing that is given up counts as one request for every 1,000 names that it has read.
        let (requests, listings) = (Arc::clone(&self.requests), Arc::clone(&self.listings));
        let own = Arc::clone(&requests);
        let count_request = move |sequence: &u64| {
            own.fetch_add(u64::from(sequence % 1000 == 1), Relaxed);
        };
        let end = stream::poll_fn(move |_| {
            requests.fetch_sub(count.div_ceil(1000), Relaxed);
            listings.fetch_add(1, Relaxed);
            Poll::Ready(None)
        });
        let objects = (1..=count)
            .inspect(count_request)
            .map(move |sequence| synthetic(sequence, count))
            .map(move |Segment { object, .. }| {
                let (location, size) = (directory.clone().join(object.name()), object.stored);
                Ok(ObjectMeta {
                    location,
                    last_modified: <_>::default(),
                    size,
                    e_tag: None,
                    version: None,
                })
            });
        stream::iter(objects).chain(self.store.list(prefix)).chain(end).boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("this request is not counted")
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("this request is not counted")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("this request is not counted")
    }
}

impl Counted {
    async fn measure<T>(&self, name: &'static str, work: impl Future<Output = T>) -> T {
        let take =
            || [&*self.requests, &*self.listings, &self.bytes].map(|count| count.swap(0, Relaxed));
        take();
        HEAP.reset_peak_usage();
        let before = HEAP.current_usage();
        let result = work.await;
        let [requests, listings, bytes] = take();
        let heap = HEAP.peak_usage().saturating_sub(before) as u64;
        self.costs.lock().unwrap().push(Cost { work: name, requests, listings, bytes, heap });
        result
    }
}

struct OneNode(Arc<dyn LiveSource>);

#[async_trait]
impl Nodes for OneNode {
    async fn resolve(&self) -> BTreeMap<String, Arc<dyn LiveSource>> {
        [("a".to_owned(), Arc::clone(&self.0))].into()
    }
}

#[tokio::test]
async fn only_the_daily_listing_makes_more_requests_in_a_larger_archive() {
    let _heap = HEAP_USER.lock().await;
    for (small, large) in costs(6_000).await.into_iter().zip(costs(6_000 + 6 * PAGED).await) {
        assert_eq!(large.listings, u64::from(large.work == LISTING), "{large:?}");
        // The newest records may fill a page.
        assert!(
            large.work == LISTING || large.requests <= small.requests + 4,
            "{small:?} {large:?}"
        );
    }
}

#[tokio::test]
#[ignore = "a benchmark; CRETO_OBJECTS sets the larger size"]
async fn cost_by_number_of_objects() {
    let count = std::env::var("CRETO_OBJECTS").map_or(1_000_000, |it| it.parse().unwrap());
    println!(
        "| 10000 and {count} objects | listings of objects | other requests | KiB | heap, KiB |"
    );
    for (small, large) in costs(10_000).await.into_iter().zip(costs(count).await) {
        let pair = |of: fn(&Cost) -> u64| {
            let (small, large) = (of(&small), of(&large));
            format!("{small}, {large} ({:.1} times)", large as f64 / small as f64)
        };
        let pairs = [
            pair(|cost| cost.requests),
            pair(|cost| cost.bytes >> 10),
            pair(|cost| cost.heap >> 10),
        ];
        println!("| {} | {} | {} |", large.work, large.listings, pairs.join(" | "));
    }
}

async fn costs(count: u64) -> Vec<Cost> {
    let mut chain = Chain::raised();
    chain.raise().skip(count - 2).grow(1, 0).grow(1, 0);
    let (store, chain_id) =
        (Arc::new(Counted { synthetic: count, ..Counted::default() }), chain.id);
    let process = || Repository::new(store.clone(), "bucket", "", chain_id, None);
    let setup = process();
    let short = chain.backup(&setup, "prod").await.unwrap().id;
    let mut manifest = setup.backups().manifest(&short).await.unwrap();
    manifest.segments.splice(..0, (1..=count).map(move |sequence| synthetic(sequence, count)));
    manifest.segments[count as usize - 1].chain_hash = manifest.start.take().unwrap().chain_hash;
    delete_backup(&setup, &short).await.unwrap();
    mark_verified(&setup, &setup.manifests().publish(&manifest).await.unwrap()).await.unwrap();
    drop((setup, manifest));

    chain.grow(1, 1);
    let upload = async { chain.backup(&process(), "prod").await.unwrap().id };
    let id = store.measure("daily backup: upload", upload).await;
    let verifier = process();
    store.measure(LISTING, verifier.backups().view(&id)).await.unwrap();
    let daily = async {
        let reread = Reread { period: SignedDuration::from_hours(168), limit: Some(0) };
        let prune = Some((Retention { count: Some(1), max_age: None }, Tracked::default()));
        let options = Verification { reread, prune, ..Verification::default() };
        let result = jobs::verify(&verifier, &id, options, || Ok(None::<OneNode>)).await.unwrap();
        assert!(
            result["missingRecords"].is_null() && result["pruned"]["failure"].is_null(),
            "{result}"
        );
    };
    store.measure("daily backup: verify and prune", daily).await;
    let due = verifier.clone().emptying_now(EmptyNow::from_command_line());
    let emptied = store
        .measure(
            "emptying the trash",
            cretoai_bucket::commands::trash::empty_trash(&due, Default::default()),
        )
        .await
        .unwrap();
    assert!(emptied.deleted > 0 && emptied.kept.is_empty(), "{emptied:?}");
    store.measure("reader's start", async { Catalog::open(&process()).await.unwrap() }).await;
    // This measures the search for a point, without the listing.
    let restore = async {
        let (repository, point) = (process(), Some(Point::Sequence(count + 2)));
        let timeline = open_view(&repository, "latest", None, Paging::Lazy).await.unwrap();
        let newest = Retained { max_age: None, max_size: Some(1) };
        restore::replay_selection(&repository, timeline, point, newest).await.unwrap()
    };
    store.measure("restore point", restore).await;

    let lag = Duration::from_secs(60);
    let archiver = Archiver::new(process(), OneNode(Arc::new(chain)), (chain_id, "prod"), lag);
    let merge = async || {
        archiver.merge().await.unwrap();
        assert!(archiver.round().await.unwrap());
    };
    merge().await;
    store.measure("merge", merge()).await;
    store.costs.lock().unwrap().clone()
}
