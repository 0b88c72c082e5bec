//! The sizes and times of the objects in one chain's directory, as of its last listing.
//!
//! An index that is reused may miss a loss until it expires, but never reports one without asking
//! the bucket. The stores correct it whenever they write an object or find one lost.

use super::{PageIndex, Stored};
use crate::{
    cache::Cache,
    dir::ChainDir,
    format::{Directory, key::KeyId, manifest::Object},
};
use cretoai_types::Hash;
use object_store::path::Path;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::{sync::OwnedMutexGuard, time::Instant};

const RESIZED_CACHE_BYTES: usize = 1 << 20;

/// The cached index of one chain's directory.
#[derive(Clone, Copy)]
pub struct Indexes<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) cache: &'a IndexCache,
}

impl<'a> Indexes<'a> {
    /// Makes the next operation list the objects again, as a new process would.
    pub fn forget_listings(self) {
        self.all().clear();
    }

    /// Locks the indexes of all directories.
    pub(crate) fn all(self) -> MutexGuard<'a, BTreeMap<Path, ObjectIndex>> {
        self.cache.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last index, even if it has expired or is only assumed.
    pub(crate) fn cached(self) -> Option<ObjectIndex> {
        self.all().get(&self.key()).cloned()
    }

    /// Returns the last index, even if it has expired. An assumed one needs `may_assume`.
    pub(crate) fn last(self, may_assume: bool) -> Option<ObjectIndex> {
        self.cached().filter(|index| !needs_listing(may_assume) || !index.objects().is_assumed)
    }

    /// Returns the index of an earlier listing, unless it has expired.
    pub(crate) fn reusable(self, may_assume: bool) -> Option<ObjectIndex> {
        self.last(may_assume).filter(|index| !index.objects().is_expired())
    }

    /// Waits until no other task of this process lists this directory. The caller may then find
    /// that it can reuse that task's listing.
    pub(crate) async fn lock_listing(self) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.cache.listing_locks.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(locks.entry(self.dir.root.clone()).or_default())
        };
        lock.lock_owned().await
    }

    /// Makes the next listing ask the bucket about this object, which is gone or has changed.
    pub(crate) fn forget(self, object: &Object) {
        if let Some(index) = self.cached() {
            index.objects().set(object, None);
        }
    }

    /// Expires an index that has an outdated time for this object, because a verification decides
    /// by that time whether to read it. No verification uses an assumed index.
    pub(crate) fn note_write(self, object: &Object) {
        let Some(index) = self.cached() else { return };
        let mut objects = index.objects();
        if !objects.is_assumed && objects.get(object).is_some() {
            objects.expires_at = Instant::now();
        }
    }

    /// Returns the key of this directory's cached index. An index with the trash must not pass for
    /// one without.
    pub(crate) fn key(self) -> Path {
        if self.dir.shows_trash() {
            self.dir.root.clone().join(Directory::Trash)
        } else {
            self.dir.root.clone()
        }
    }
}

/// The indexes that all tasks of a process share, by the directory of their chain.
#[derive(Debug)]
pub(crate) struct IndexCache {
    indexes: Mutex<BTreeMap<Path, ObjectIndex>>,
    /// The lock of each directory, which a task holds while it lists the objects.
    listing_locks: Mutex<BTreeMap<Path, Arc<tokio::sync::Mutex<()>>>>,
    /// The objects that were read intact at another size than a manifest records.
    pub(crate) resized: Cache<(Path, u64), ()>,
}

impl IndexCache {
    pub(crate) fn new() -> Self {
        Self {
            indexes: Mutex::default(),
            listing_locks: Mutex::default(),
            resized: Cache::new(RESIZED_CACHE_BYTES),
        }
    }
}

/// The [`Objects`] that all tasks of a process share.
#[derive(Clone, Debug)]
pub(crate) struct ObjectIndex(Arc<Mutex<Objects>>);

impl From<Objects> for ObjectIndex {
    fn from(objects: Objects) -> Self {
        Self(Arc::new(Mutex::new(objects)))
    }
}

impl ObjectIndex {
    pub(crate) fn objects(&self) -> MutexGuard<'_, Objects> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The objects of one directory, from a listing or assumed from a verified backup.
#[derive(Debug)]
pub(crate) struct Objects {
    /// The objects that are not in `paged`.
    pub(crate) loose: BTreeMap<(Hash, Option<KeyId>), Stored>,
    /// The objects that pages name.
    pub(crate) paged: PageIndex,
    /// The number of listed names.
    pub(crate) count: usize,
    /// Whether a verified backup stands in for the listing.
    pub(crate) is_assumed: bool,
    /// Whether that assumption has met damage.
    pub(crate) is_refuted: bool,
    pub(crate) expires_at: Instant,
}

impl Objects {
    pub(crate) fn new() -> Self {
        Self {
            loose: BTreeMap::new(),
            paged: PageIndex::default(),
            count: 0,
            is_assumed: false,
            is_refuted: false,
            expires_at: Instant::now(),
        }
    }

    pub(crate) fn get(&self, object: &Object) -> Option<Stored> {
        self.loose.get(&(object.hash, object.key)).copied().or_else(|| self.paged.get(object))
    }

    /// Records an object's size and time, or with `None` its absence.
    pub(crate) fn set(&mut self, object: &Object, stored: Option<Stored>) {
        self.is_refuted |= self.is_assumed && stored.is_none();
        if !self.paged.set(object, stored) {
            match stored {
                Some(stored) => self.loose.insert((object.hash, object.key), stored),
                None => self.loose.remove(&(object.hash, object.key)),
            };
        }
    }

    /// Records that an object has failed a read.
    pub(crate) fn set_unreadable(&mut self, object: &Object) {
        self.is_refuted |= self.is_assumed;
        self.paged.invalidate_object(object);
    }

    fn is_expired(&self) -> bool {
        crate::guard!(ListingExpires, Instant::now() >= self.expires_at)
    }
}

/// Returns true if only a listing by the bucket will do, and no assumed index.
pub(crate) fn needs_listing(may_assume: bool) -> bool {
    crate::guard!(VerifyNeedsListing, !may_assume)
}
