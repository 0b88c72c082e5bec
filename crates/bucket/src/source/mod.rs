//! The verified backups in a bucket as a source of records for [`cretoai_ledger`].
//!
//! Invariant: a record is served only after it was replayed up to a certificate, and an object that
//! cannot be read is never skipped.

mod catalog;
mod error;
pub(crate) mod filter;
mod filter_pages;
mod index;
mod ledger;
mod object;
mod prefetch;
mod record;
mod scan;
mod search;
mod spans;
mod summarize;
mod summary;

pub use catalog::{Catalog, CatalogRange};
pub use error::ReadError;
pub use record::ArchivedRecord;
pub use scan::Scan;
pub use summarize::{Summarizer, summarize};

use crate::{
    BackupError,
    cache::Cache,
    inventory::MARKER_DIRECTORIES,
    repository::{ERASURES, Repository},
};
use bytes::Bytes;
use cretoai_types::Hash;
use futures::future::{try_join, try_join_all};
use object::Replayed;
use prefetch::UnusedDownload;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// The most summaries, or pages of filters, that a request reads at a time.
const FAN_OUT: usize = 32;
/// The memory for the progress of lookups that a client may repeat.
const SEARCHED_BYTES: usize = 256 << 10;

/// The names that decide a [`Catalog`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MarkerListing {
    /// Those of the verified backups.
    pub verified: Vec<String>,
    /// All others.
    pub others: Vec<String>,
}

/// A repository, and the caches that all [`Scan`]s of it share.
pub struct Archive {
    repository: Repository,
    objects: Cache<Hash, Arc<Replayed>>,
    pages: Cache<(Hash, u64), Bytes>,
    /// For a lookup, the sequence from which on no record has its key.
    searched: Cache<Hash, u64>,
    unused_download: UnusedDownload,
    downloads: AtomicU64,
}

impl Archive {
    /// Returns an archive whose caches hold at most `cache_bytes`.
    #[must_use]
    pub fn new(repository: Repository, cache_bytes: usize) -> Self {
        Self {
            repository: repository.without_superseded().with_manifest_cache(),
            objects: Cache::new(cache_bytes / 2),
            pages: Cache::new(cache_bytes / 2),
            searched: Cache::new(SEARCHED_BYTES),
            unused_download: UnusedDownload::default(),
            downloads: AtomicU64::new(0),
        }
    }

    /// Returns the repository that is read.
    pub const fn repository(&self) -> &Repository {
        &self.repository
    }

    /// Returns the number of data objects that scans have downloaded.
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
        let directories = MARKER_DIRECTORIES.into_iter().chain([filter::DIRECTORY]);
        let directories = directories.chain(crate::guard!(ReaderWatchesOrders).then_some(ERASURES));
        let listings = try_join_all(directories.map(|name| self.repository.list(name)));
        let (verified, others) = try_join(self.verified_markers(), listings).await?;
        Ok(MarkerListing {
            verified,
            others: others.into_iter().flatten().map(|(name, _)| name).collect(),
        })
    }

    /// Lists only the markers of verified backups.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn verified_markers(&self) -> Result<Vec<String>, BackupError> {
        Ok(self.repository.list("verified").await?.into_iter().map(|(name, _)| name).collect())
    }
}
