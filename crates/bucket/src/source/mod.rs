//! The verified backups in a bucket as a source of records for [`cretoai_ledger`].
//!
//! Invariant: a record is served only after it was replayed up to a certificate, and an object that
//! cannot be read is never skipped.

mod cache;
mod catalog;
mod error;
mod ledger;
mod object;
mod record;
mod scan;
mod search;
mod summarize;
mod summary;

pub use catalog::{Catalog, CatalogRange};
pub use error::ReadError;
pub use record::ArchivedRecord;
pub use scan::Scan;
pub use summarize::summarize;

use crate::{BackupError, repository::Repository};
use bytes::Bytes;
use cache::Cache;
use cretoai_types::Hash;
use object::Replayed;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// A repository, and the caches that all [`Scan`]s of it share.
pub struct Archive {
    repository: Repository,
    objects: Cache<Hash, Arc<Replayed>>,
    pages: Cache<(Hash, u64), Bytes>,
    downloads: AtomicU64,
}

impl Archive {
    /// Returns an archive whose caches hold at most `cache_bytes`.
    #[must_use]
    pub fn new(repository: Repository, cache_bytes: usize) -> Self {
        Self {
            repository: repository.without_superseded(),
            objects: Cache::new(cache_bytes / 2),
            pages: Cache::new(cache_bytes / 2),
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

    /// Lists the verified backups and cutoffs. A [`Catalog`] is current until they change.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn markers(&self) -> Result<Vec<String>, BackupError> {
        let mut listed = self.repository.list("verified").await?;
        listed.extend(self.repository.list("cutoffs").await?);
        Ok(listed.into_iter().map(|(name, _)| name).collect())
    }
}
