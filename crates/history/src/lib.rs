//! Searches the ledger's records in a bucket, including those that the nodes have pruned.
//!
//! A [`Catalog`] maps each sequence to the object that holds it. A [`Scan`] serves one request from
//! that catalog, through the traits of [`cretoai_ledger`]. An [`Archive`] holds the caches that all
//! scans share. To spare most downloads, [`summarize()`] stores a search index (a *summary*) for
//! each object, and Bloom filters that each cover many summaries.
//!
//! A *span* is a run of records with the object that holds them. A *pass* runs one query over the
//! summaries of consecutive spans.
//!
//! ```text
//! requests    scan, search, ledger    one request: its limits, its lookups and its pages
//! passes      pass, window            summaries are queried in parallel, and used in order
//! filters     filter, filter_pages    the spans that may have a term
//! summaries   summary, block_table    the records and the blocks that may have it
//! records     object, blocks, record  whole objects or single blocks, checked and decoded
//! downloads   prefetch, ranges        read-ahead and range requests
//! catalog     catalog, spans          the object that holds each record
//! writing     summarize, index        the archiver builds the summaries and the filters
//! ```
//!
//! Invariant: a record is served only after it was replayed up to a certificate, and an object that
//! cannot be read is never skipped. The reader replays the whole object itself, unless a [`Scan`]
//! may read by blocks. It then relies on the archiver's replay, for which the backup key vouches.

mod block_table;
mod blocks;
mod catalog;
mod error;
pub(crate) mod filter;
mod filter_pages;
mod index;
mod ledger;
mod object;
mod pass;
mod prefetch;
mod ranges;
mod record;
mod scan;
mod search;
mod spans;
mod summarize;
mod summary;
mod window;

pub use catalog::{Catalog, CatalogRange};
pub use error::ReadError;
pub use record::ArchivedRecord;
pub use scan::Scan;
pub use summarize::{Summarizer, summarize};

use bytes::Bytes;
use cretoai_bucket::{
    BackupError, cache::Cache, format::Directory, inventory::MARKER_DIRECTORIES,
    repository::Repository, stores::WITHDRAWN,
};
use cretoai_types::Hash;
use futures::future::{try_join, try_join_all};
use object::Replayed;
use prefetch::Downloads;
use ranges::Requests;
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};
use tokio::sync::Semaphore;

/// The most summaries, or pages of filters, that a request reads at a time.
const FAN_OUT: usize = 64;
/// The memory for the progress of lookups that a client may repeat, and for that of pages.
const PROGRESS_CACHE_BYTES: usize = 256 << 10;
/// The most threads that evaluate rows ahead of their result pages. Each holds its decoded columns.
const MAX_ROW_EVALUATORS: usize = 4;

/// A large cache entry: data that a pass has read, and that the next result page may need again.
#[derive(Clone)]
enum Bulk {
    Object(Arc<Replayed>),
    /// A block, or a page of a summary.
    Bytes(Bytes),
}

/// The second part of the key under which [`Archive::bulk`] holds a whole object.
const WHOLE_OBJECT: u64 = u64::MAX;

/// The names of the markers from which a [`Catalog`] is built. A change makes the catalog stale.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MarkerListing {
    /// The markers of the verified backups.
    pub verified: Vec<String>,
    /// The erasure orders.
    pub orders: Vec<String>,
    /// The other markers, and the merged filters.
    pub others: Vec<String>,
}

/// A repository, and the caches that all [`Scan`]s of it share.
pub struct Archive {
    repository: Repository,
    /// Replayed objects, blocks, and the pages of summaries after their headers.
    bulk: Cache<(Hash, u64), Bulk>,
    /// The data that every query needs: the headers of summaries, and pages of filters. It also
    /// holds the summaries that this reader has built. The cache is separate, so that one pass does
    /// not evict them.
    pages: Cache<(Hash, u64), Bytes>,
    /// The first sequences of the spans whose records were read last.
    recent: Cache<u64, u64>,
    /// For a lookup, the sequence from which on no record has its key.
    searched: Cache<Hash, u64>,
    /// For the position of a span at which a page may continue, and for its direction, the
    /// number of summaries that the previous page has needed.
    windows: Cache<(usize, bool), usize>,
    /// The objects that are being downloaded before a request needs them.
    ahead: Downloads,
    requests: Requests,
    /// Limits the threads that evaluate rows.
    judges: Semaphore,
    /// The number of passes that are under way.
    passes: AtomicUsize,
    /// The number of whole objects that were downloaded.
    downloads: AtomicU64,
}

impl Archive {
    /// Returns an archive whose caches hold at most `cache_bytes`.
    #[must_use]
    pub fn new(repository: Repository, cache_bytes: usize) -> Self {
        Self {
            repository: repository.without_superseded().with_manifest_cache(),
            bulk: Cache::new(cache_bytes / 2),
            pages: Cache::new(cache_bytes / 2),
            recent: Cache::new(PROGRESS_CACHE_BYTES),
            searched: Cache::new(PROGRESS_CACHE_BYTES),
            windows: Cache::new(PROGRESS_CACHE_BYTES),
            ahead: Downloads::default(),
            requests: Requests::default(),
            judges: Semaphore::new(MAX_ROW_EVALUATORS),
            passes: AtomicUsize::new(0),
            downloads: AtomicU64::new(0),
        }
    }

    fn cached_object(&self, span: Hash) -> Option<Arc<Replayed>> {
        if let Some(Bulk::Object(object)) = self.bulk.get(&(span, WHOLE_OBJECT)) {
            Some(object)
        } else {
            None
        }
    }

    fn cache_object(&self, object: &Arc<Replayed>) {
        self.bulk.insert(
            (object.span.id(), WHOLE_OBJECT),
            Bulk::Object(Arc::clone(object)),
            object.size(),
        );
    }

    fn cached_bytes(&self, key: (Hash, u64)) -> Option<Bytes> {
        if let Some(Bulk::Bytes(bytes)) = self.bulk.get(&key) { Some(bytes) } else { None }
    }

    fn cache_bytes(&self, key: (Hash, u64), bytes: &Bytes) {
        self.bulk.insert(key, Bulk::Bytes(bytes.clone()), bytes.len());
    }

    /// Returns the repository that is read.
    pub const fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Returns the number of data objects that scans have downloaded whole.
    pub fn downloads(&self) -> u64 {
        self.downloads.load(Ordering::Relaxed)
    }

    /// Lists the markers of verified backups, cutoffs, losses and unreadable objects, the merged
    /// filters and the erasure orders. A [`Catalog`] is current until they change, or an object
    /// goes or returns.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn markers(&self) -> Result<MarkerListing, BackupError> {
        let directories = MARKER_DIRECTORIES.into_iter().chain([Directory::Filters]);
        let watches_orders = cretoai_bucket::guard!(ReaderWatchesOrders);
        let directories = directories.chain(watches_orders.then_some(Directory::Erasures));

        let listings = try_join_all(directories.map(|name| self.repository.dir().list(name)));
        let (verified, mut others) = try_join(self.verified_markers(), listings).await?;

        let orders = if watches_orders { others.pop() } else { None };
        Ok(MarkerListing {
            verified,
            orders: orders.into_iter().flatten().map(|(name, _)| name).collect(),
            others: others.into_iter().flatten().map(|(name, _)| name).collect(),
        })
    }

    /// Lists only the markers of verified backups.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn verified_markers(&self) -> Result<Vec<String>, BackupError> {
        let markers = self.repository.dir().list(Directory::Verified).await?;
        Ok(markers.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns true if a cutoff has been withdrawn since `known` was listed.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn has_new_withdrawal(&self, known: &MarkerListing) -> Result<bool, BackupError> {
        let markers = self.repository.dir().list(Directory::Inventory).await?;
        Ok(markers
            .iter()
            .any(|(name, _)| name.starts_with(WITHDRAWN) && !known.others.contains(name)))
    }
}
