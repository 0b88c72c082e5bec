//! The sizes and times of the objects in one chain's directory, as of its last listing.
//!
//! A listing takes a request for every 1,000 objects. A large directory's is therefore reused for a
//! time that grows with it, up to a day, so that the rate of requests stays the same. An index that
//! is reused may miss a loss until then, but never reports one without asking the bucket.
//!
//! The upload of a backup and the reader give up no copy, so they may assume that the objects of a
//! recently verified backup are intact, and list only once they meet damage.

use super::{Paging, Repository, Stored, page_index::PageIndex};
use crate::{BackupError, key::KeyId, manifest::Object, view::ManifestView};
use cretoai_types::Hash;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture};
use object_store::{GetOptions, ObjectStore};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::OwnedMutexGuard, time::Instant};

/// The names in one response of a listing.
pub(super) const LIST_PAGE: usize = 1000;
/// A million objects are listed once a day.
const TTL_PER_OBJECT: Duration = Duration::from_micros(86_400);
const MAX_TTL: Duration = Duration::from_hours(24);
/// If other backups have more pages than this beside the verified one's, a listing is cheaper.
const MAX_UNSHARED_PAGES: usize = 64;

fn ttl(objects: usize) -> Duration {
    TTL_PER_OBJECT.saturating_mul(u32::try_from(objects).unwrap_or(u32::MAX)).min(MAX_TTL)
}

fn needs_listing(may_assume: bool) -> bool {
    crate::guard!(VerifyNeedsListing, !may_assume)
}

#[derive(Debug)]
pub(super) struct Objects {
    /// The objects that are not in `paged`.
    pub(super) loose: BTreeMap<(Hash, Option<KeyId>), Stored>,
    pub(super) paged: PageIndex,
    /// The number of listed names.
    count: usize,
    /// Whether a verified backup stands in for the listing.
    is_assumed: bool,
    /// Whether that assumption has met damage.
    pub(super) is_refuted: bool,
    expires_at: Instant,
}

impl Objects {
    fn new() -> Self {
        let (loose, paged) = (BTreeMap::new(), PageIndex::default());
        Self {
            loose,
            paged,
            count: 0,
            is_assumed: false,
            is_refuted: false,
            expires_at: Instant::now(),
        }
    }

    pub(super) fn get(&self, object: &Object) -> Option<Stored> {
        self.loose.get(&(object.hash, object.key)).copied().or_else(|| self.paged.get(object))
    }

    pub(super) fn set(&mut self, object: &Object, stored: Option<Stored>) {
        self.is_refuted |= self.is_assumed && stored.is_none();
        if !self.paged.set(object, stored) {
            match stored {
                Some(stored) => self.loose.insert((object.hash, object.key), stored),
                None => self.loose.remove(&(object.hash, object.key)),
            };
        }
    }

    /// Records that an object has failed a read.
    pub(super) fn set_unreadable(&mut self, object: &Object) {
        self.is_refuted |= self.is_assumed;
        self.paged.invalidate_object(object);
    }

    fn is_expired(&self) -> bool {
        crate::guard!(ListingExpires, Instant::now() >= self.expires_at)
    }
}

/// The [`Objects`] that all tasks of a process share.
#[derive(Clone, Debug)]
pub(super) struct ObjectIndex(Arc<Mutex<Objects>>);

impl From<Objects> for ObjectIndex {
    fn from(objects: Objects) -> Self {
        Self(Arc::new(Mutex::new(objects)))
    }
}

impl ObjectIndex {
    pub(super) fn objects(&self) -> MutexGuard<'_, Objects> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Repository {
    /// Makes the next operation list the objects again, as a new process would.
    pub fn forget_listings(&self) {
        self.caches.indexes().clear();
    }

    /// Lists all objects, or one response's worth after the name `after`. Also returns the last
    /// name, if more may follow.
    pub(super) async fn list_objects(
        &self,
        after: Option<&str>,
    ) -> Result<(Objects, Option<String>), BackupError> {
        // A large directory is listed after its pages are read, so that the listing is recent.
        if after.is_some() || self.cached_index().is_none() {
            let small = after.map_or(self.thresholds.reused_objects, |_| usize::MAX);
            let listed = self.list_into(Objects::new(), after, small).await?;
            if listed.0.count < small {
                return Ok(listed);
            }
        }
        let paged = Box::pin(PageIndex::read(self)).await?;
        self.list_into(Objects { paged, ..Objects::new() }, None, usize::MAX).await
    }

    /// As [`Self::list_objects`], and gives up after `most` names.
    async fn list_into(
        &self,
        mut objects: Objects,
        after: Option<&str>,
        most: usize,
    ) -> Result<(Objects, Option<String>), BackupError> {
        let mut last = None;
        let path = self.root.clone().join("objects");
        let (listed, limit) = match after {
            Some(after) => {
                (self.store.list_with_offset(Some(&path), &self.object(after)), LIST_PAGE)
            }
            None => (self.store.list(Some(&path)), most),
        };
        let mut listed = listed.take(limit).map_err(|error| self.listing_failed(&path, error));
        while let Some(found) = listed.try_next().await? {
            let name = found.location.filename().unwrap_or_default();
            if let Some(object) = Object::parse_name(name) {
                objects.set(&object, Some(Stored::from(&found)));
            }
            objects.count += 1;
            last = (objects.count == limit).then(|| name.to_owned());
        }
        objects.paged.finish();
        objects.expires_at = Instant::now() + ttl(objects.count);
        Ok((objects, last))
    }

    /// Returns a view in which a recent verification may stand in for a listing, other than a
    /// [`super::CheckedListing`].
    pub(crate) fn assuming_verified(&self, assumes_verified: bool) -> Self {
        Self { assumes_verified, ..self.clone() }
    }

    /// Returns the last index, even if it has expired or this view may not use it.
    pub(super) fn cached_index(&self) -> Option<ObjectIndex> {
        self.caches.indexes().get(&self.index_key()).cloned()
    }

    fn last_index(&self, may_assume: bool) -> Option<ObjectIndex> {
        self.cached_index()
            .filter(|index| !needs_listing(may_assume) || !index.objects().is_assumed)
    }

    /// Returns the index of an earlier listing, unless it has expired.
    pub(super) fn reusable_index(&self, may_assume: bool) -> Option<ObjectIndex> {
        self.last_index(may_assume).filter(|index| !index.objects().is_expired())
    }

    /// Waits until no other task of this process lists this directory. The caller may then find
    /// that it can reuse that task's listing.
    pub(super) async fn lock_listing(&self) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks =
                self.caches.listing_locks.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(locks.entry(self.root.clone()).or_default())
        };
        lock.lock_owned().await
    }

    /// Lists the objects. The caller holds the [lock](Self::lock_listing).
    pub(super) async fn new_index(&self) -> Result<ObjectIndex, BackupError> {
        let index = ObjectIndex::from(self.list_objects(None).await?.0);
        if index.objects().count >= self.thresholds.reused_objects {
            self.caches.indexes().insert(self.index_key(), index.clone());
        } else {
            self.caches.indexes().remove(&self.index_key());
        }
        Ok(index)
    }

    /// Returns the index that decides which pages a sparse manifest leaves out. It may have expired,
    /// because whoever judges the objects takes a [`super::Listing`].
    pub(super) fn index_for_pages(&self) -> BoxFuture<'_, Result<ObjectIndex, BackupError>> {
        async {
            if let Some(index) = self.last_index(self.assumes_verified) {
                return Ok(index);
            }
            let _lock = self.lock_listing().await;
            if let Some(index) = self.last_index(self.assumes_verified) {
                return Ok(index);
            }
            if !needs_listing(self.assumes_verified)
                && let Some(objects) = self.verified_objects().await?
            {
                let index = ObjectIndex::from(objects);
                self.caches.indexes().insert(self.index_key(), index.clone());
                return Ok(index);
            }
            self.new_index().await
        }
        .boxed()
    }

    /// Returns the objects of the newest verified backup, unless it is old or any backup is damaged.
    async fn verified_objects(&self) -> Result<Option<Objects>, BackupError> {
        let (mut newest, mut pages) = (None, BTreeSet::new());
        let look = |manifest: ManifestView, is_verified: bool| {
            pages.extend(manifest.pages.iter().map(|page| page.hash));
            if is_verified && manifest.lineage.key == self.key_id() {
                newest = Some(manifest);
            }
        };
        let backups = self.visit_manifests(Paging::Lazy, look).await?;
        let Some(manifest) = newest else { return Ok(None) };
        let ttl = ttl(manifest.paged_segments());
        // Twice the time lets a daily backup rely on that of the day before.
        let max_age = (2 * ttl).max(self.thresholds.assumed_age);
        if self.now().duration_since(manifest.made_at).unsigned_abs() > max_age
            || pages.len() > manifest.pages.len() + MAX_UNSHARED_PAGES
            || self.has_damaged(&backups).await?
            || self.is_incomplete(&manifest).await?
        {
            return Ok(None);
        }
        let (paged, expires_at) = (PageIndex::of_verified(&manifest), Instant::now() + ttl);
        let mut objects = Objects { paged, is_assumed: true, expires_at, ..Objects::new() };
        let modified = manifest.made_at.as_second();
        for object in manifest.objects() {
            objects.set(object, Some(Stored { size: object.stored, modified, nanos: 0 }));
        }
        Ok(Some(objects))
    }

    /// Makes the next listing ask the bucket about this object, which is gone or has changed.
    pub(super) fn forget(&self, object: &Object) {
        self.cached_index().iter().for_each(|index| index.objects().set(object, None));
    }

    /// Expires an index that has an outdated time for this object, because a verification decides
    /// by that time whether to read it. No verification uses an assumed index.
    pub(super) fn note_write(&self, object: &Object) {
        let Some(index) = self.cached_index() else { return };
        let mut objects = index.objects();
        if !objects.is_assumed && objects.get(object).is_some() {
            objects.expires_at = Instant::now();
        }
    }

    /// Asks the bucket about one object.
    pub(crate) async fn stat(&self, object: &Object) -> Result<Option<Stored>, BackupError> {
        let path = self.object(&object.name());
        let found = self.get_object(&path, GetOptions::new().with_head(true)).await;
        match found.map_err(|error| self.failed("looking for", &path, &error)) {
            Err(BackupError::Missing(_)) => Ok(None),
            found => Ok(Some(Stored::from(&found?.meta))),
        }
    }
}
