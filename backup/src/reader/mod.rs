//! Serves the records in a bucket to a gateway: `cretoai-backup serve`.
//!
//! The reader only reads, and keeps nothing but caches. Invariant: a record is served only after
//! it was replayed up to a certificate, and an object that cannot be read is never skipped. Each
//! response names the end of the archive, which the gateway compares with the live chain.

mod backend;
mod cache;
mod catalog;
mod error;
mod object;
mod queries;
mod record;
mod scan;
mod search;
pub mod serve;
mod summarize;
mod summary;

pub use summarize::summarize;

use crate::repository::Repository;
use bytes::Bytes;
use cache::Cache;
use catalog::Catalog;
use cretoai_http_api::ApiError;
use cretoai_types::Hash;
use object::Replayed;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::{Mutex, Semaphore, watch};

/// Requests that read at the same time. Each holds up to two objects beside the cache.
const CONCURRENCY: usize = 4;
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// The reader of one chain, and of those that it continues.
pub struct Reader {
    repository: Repository,
    catalog: watch::Sender<Result<Arc<Catalog>, ApiError>>,
    /// The verified backups and cutoffs that the catalog was made from.
    markers: Mutex<Vec<String>>,
    objects: Cache<Hash, Arc<Replayed>>,
    pages: Cache<(Hash, u64), Bytes>,
    permits: Arc<Semaphore>,
    downloads: AtomicU64,
}

impl Reader {
    /// A reader whose caches hold at most `cache_bytes`. It serves after a [`Self::refresh`].
    #[must_use]
    pub fn new(repository: Repository, cache_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            repository: repository.without_superseded(),
            catalog: watch::Sender::new(Err(ApiError::not_ready("the reader is starting"))),
            markers: Mutex::default(),
            objects: Cache::new(cache_bytes / 2),
            pages: Cache::new(cache_bytes / 2),
            permits: Arc::new(Semaphore::new(CONCURRENCY)),
            downloads: AtomicU64::new(0),
        })
    }

    fn catalog(&self) -> Result<Arc<Catalog>, ApiError> {
        self.catalog.borrow().clone()
    }

    /// Reads the manifests again if the bucket has other backups. Requests report a failure.
    pub async fn refresh(&self) {
        let mut known = self.markers.lock().await;
        let refreshed = async {
            let mut listed = self.repository.list("verified").await?;
            listed.extend(self.repository.list("cutoffs").await?);
            let markers: Vec<String> = listed.into_iter().map(|(name, _)| name).collect();
            match self.catalog() {
                Ok(catalog) if markers == *known => Ok(catalog),
                _ => Catalog::open(&self.repository)
                    .await
                    .map(Arc::new)
                    .inspect(|_| *known = markers),
            }
        };
        let catalog = refreshed.await.map_err(|error| error::describe("the archive", &error));
        self.catalog.send_modify(|current| *current = catalog);
    }

    /// Refreshes until it is dropped.
    pub async fn follow(&self) {
        loop {
            self.refresh().await;
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }
}
