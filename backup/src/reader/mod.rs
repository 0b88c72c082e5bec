//! Serves the records in a bucket to a gateway: `cretoai-backup serve`.
//!
//! The reader keeps nothing but caches, and writes only the marks of damaged objects, if it may.
//! Each response names the end of the archive, which the gateway compares with the live chain.

mod backend;
mod error;
mod follow;
pub mod serve;

pub use cretoai_history::summarize;

use cretoai_bucket::{commands::rollback::Relatives, repository::Repository};
use cretoai_history::{Archive, Catalog, CatalogRange, MarkerListing};
use cretoai_http_api::{ApiError, ReadBackend, history::HistoryRange};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};
use tokio::sync::{Mutex, Semaphore, watch};

/// Requests that read at the same time. Each holds up to two whole objects beside the cache.
const CONCURRENCY: usize = 4;

/// The reader of one chain, and of those that it continues.
pub struct Reader {
    archive: Archive,
    catalog: watch::Sender<Result<Arc<Catalog>, ApiError>>,
    /// The markers that the catalog was made from.
    markers: Mutex<MarkerListing>,
    activity: follow::Activity,
    /// The chains whose erasure orders apply too.
    relatives: Mutex<Option<Relatives>>,
    /// Whether a read has met a lost object since. Another object may have its records.
    is_stale: AtomicBool,
    permits: Arc<Semaphore>,
    /// The number of reads that have failed or timed out.
    errors: AtomicU64,
}

impl Reader {
    /// A reader whose caches hold at most `cache_bytes`. It serves after a [`Self::refresh`].
    #[must_use]
    pub fn new(repository: Repository, cache_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            archive: Archive::new(repository, cache_bytes),
            catalog: watch::Sender::new(Err(ApiError::not_ready("the reader is starting"))),
            markers: Mutex::default(),
            activity: follow::Activity::default(),
            relatives: Mutex::default(),
            is_stale: AtomicBool::new(false),
            permits: Arc::new(Semaphore::new(CONCURRENCY)),
            errors: AtomicU64::new(0),
        })
    }

    /// Also withholds what these relatives of its repository hide, from the next refresh on.
    pub async fn obey(&self, relatives: Relatives) {
        *self.relatives.lock().await = Some(relatives);
    }

    /// Returns the read routes without a server.
    pub fn backend(self: &Arc<Self>) -> impl ReadBackend + use<> {
        backend::BucketBackend::new(Arc::clone(self))
    }

    fn catalog(&self) -> Result<Arc<Catalog>, ApiError> {
        self.catalog.borrow().clone()
    }

    /// Takes the inventory again if the bucket has other backups, or the archive has a hole. Requests
    /// report a failure.
    pub async fn refresh(&self) {
        self.refresh_and(|| ()).await;
    }

    /// As [`Self::refresh`]. If the old catalog lacks no order, `on_same_orders` is called before
    /// the slow part.
    async fn refresh_and(&self, on_same_orders: impl FnOnce()) {
        let mut known = self.markers.lock().await;
        let refreshed = async {
            let mut markers = self.archive.markers().await?;
            if let Some(relatives) = &mut *self.relatives.lock().await {
                markers.orders.extend(Box::pin(relatives.apply_orders()).await?);
            }
            if markers.orders == known.orders {
                on_same_orders();
            }
            let is_current = !self.is_stale.swap(false, Ordering::Relaxed) && markers == *known;
            match self.catalog() {
                Ok(catalog) if is_current && catalog.problem.is_none() => Ok(catalog),
                _ => Catalog::open(self.archive.repository())
                    .await
                    .map(Arc::new)
                    .inspect(|_| *known = markers),
            }
        };
        let catalog = refreshed.await.map_err(|error| error::describe("the archive", &error));
        self.catalog.send_modify(|current| *current = catalog);
    }
}

/// Returns the range of a catalog in the form that gateways receive.
const fn range_of(catalog: &Catalog) -> HistoryRange {
    let CatalogRange { chain_id, first, last, chain_hash, expired } = catalog.range;
    HistoryRange { chain_id, first, last, chain_hash, expired }
}
