//! Builds the index of the objects in one chain's directory.
//!
//! A listing takes a request for every 1,000 objects. A large directory's is therefore reused for a
//! time that grows with it, up to a day, so that the rate of requests stays the same.
//!
//! The upload of a backup and the reader give up no copy, so they may assume that the objects of a
//! recently verified backup are intact, and list only once they meet damage.

use super::{ObjectLister, Paging};
use crate::{
    BackupError,
    dir::LIST_PAGE,
    format::{Directory, manifest::Object, view::ManifestView},
    stores::{CONCURRENCY, ObjectIndex, Objects, PageIndex, Stored, needs_listing},
};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// The time for which a listing is reused, for each object. A million objects are listed once a
/// day.
const TTL_PER_OBJECT: Duration = Duration::from_micros(86_400);
const MAX_TTL: Duration = Duration::from_hours(24);
/// If other backups have more pages than this beside the verified one's, a listing is cheaper.
const MAX_UNSHARED_PAGES: usize = 64;

impl<'a> ObjectLister<'a> {
    /// Lists all objects, or one response's worth after the name `after`. Also returns the last
    /// name, if more may follow.
    pub(crate) async fn list_objects(
        self,
        after: Option<&str>,
    ) -> Result<(Objects, Option<String>), BackupError> {
        // A large directory is listed after its pages are read, so that the listing is recent.
        if after.is_some() || self.indexes.cached().is_none() {
            let limit = after.map_or(self.pages.thresholds.reused_objects, |_| usize::MAX);
            let listed = self.list_into(Objects::new(), after, limit).await?;
            if listed.0.count < limit {
                return Ok(listed);
            }
        }

        let paged = Box::pin(self.read_page_index()).await?;
        self.list_into(Objects { paged, ..Objects::new() }, None, usize::MAX).await
    }

    /// Lists the objects, and caches the index if the directory is large. The caller holds the
    /// [lock](crate::stores::Indexes::lock_listing).
    pub(crate) async fn new_index(self) -> Result<ObjectIndex, BackupError> {
        let (objects, _) = self.list_objects(None).await?;
        let index = ObjectIndex::from(objects);
        if index.objects().count >= self.pages.thresholds.reused_objects {
            self.indexes.all().insert(self.indexes.key(), index.clone());
        } else {
            self.indexes.all().remove(&self.indexes.key());
        }
        Ok(index)
    }

    /// Returns the index that decides which pages a sparse manifest leaves unloaded. It may have
    /// expired, because a caller that checks the objects takes a [`super::Listing`].
    pub(crate) fn index_for_pages(self) -> BoxFuture<'a, Result<ObjectIndex, BackupError>> {
        async move {
            if let Some(index) = self.indexes.last(self.backups.scope.assumes_verified) {
                return Ok(index);
            }

            // Another task may have built the index while this one waited for the lock.
            let _lock = self.indexes.lock_listing().await;
            if let Some(index) = self.indexes.last(self.backups.scope.assumes_verified) {
                return Ok(index);
            }

            if !needs_listing(self.backups.scope.assumes_verified)
                && let Some(objects) = self.verified_objects().await?
            {
                let index = ObjectIndex::from(objects);
                self.indexes.all().insert(self.indexes.key(), index.clone());
                return Ok(index);
            }
            self.new_index().await
        }
        .boxed()
    }

    /// Adds at most `max_names` listed names to `objects`, or one response's worth after the name
    /// `after`. Also returns the last name, if more may follow.
    async fn list_into(
        self,
        mut objects: Objects,
        after: Option<&str>,
        max_names: usize,
    ) -> Result<(Objects, Option<String>), BackupError> {
        let path = self.dir.root.clone().join(Directory::Objects);
        let (listed, limit) = match after {
            Some(after) => (
                self.dir.store().list_with_offset(Some(&path), &self.pages.blobs.path(after)),
                LIST_PAGE,
            ),
            None => (self.dir.store().list(Some(&path)), max_names),
        };
        let mut listed = listed.take(limit).map_err(|error| self.dir.listing_failed(&path, error));

        let mut last = None;
        while let Some(meta) = listed.try_next().await? {
            let name = meta.location.filename().unwrap_or_default();
            if let Some(object) = Object::parse_name(name) {
                objects.set(&object, Some(Stored::from(&meta)));
            }
            objects.count += 1;
            last = (objects.count == limit).then(|| name.to_owned());
        }

        objects.paged.finish();
        objects.expires_at = Instant::now() + ttl(objects.count);
        Ok((objects, last))
    }

    /// Reads both copies of every backup's pages, and leaves out the pages with a lost copy. The
    /// caller passes each listed object to [`PageIndex::set`], and then calls
    /// [`PageIndex::finish`].
    async fn read_page_index(self) -> Result<PageIndex, BackupError> {
        let mut pages = BTreeMap::new();
        let collect_pages = |manifest: ManifestView, _| {
            pages.extend(manifest.pages.iter().map(|page| (page.hash, *page)))
        };
        self.backups.visit(Paging::Lazy, collect_pages).await?;

        let count = pages.values().map(|page| page.segments).fold(0, usize::saturating_add);
        let mut index = PageIndex::with_capacity(count);
        let reads = stream::iter(pages.into_values())
            .map(|page| async move { (page, self.pages.read_both_copies(page).await) });
        let mut reads = reads.buffered(CONCURRENCY);
        while let Some((page, segments)) = reads.next().await {
            match segments {
                Err(error) if error.is_unreadable() => {}
                segments => index.add(page, &segments?),
            }
        }

        index.sort();
        Ok(index)
    }

    /// Returns the objects of the newest verified backup under the current key, to stand in for a
    /// listing. Returns `None` if that backup is old or incomplete, or if any backup is damaged.
    async fn verified_objects(self) -> Result<Option<Objects>, BackupError> {
        let mut newest = None;
        let mut pages = BTreeSet::new();
        let visitor = |manifest: ManifestView, is_verified: bool| {
            pages.extend(manifest.pages.iter().map(|page| page.hash));
            if is_verified && manifest.lineage.key == self.dir.keys().current_id() {
                newest = Some(manifest);
            }
        };
        let backups = self.backups.visit(Paging::Lazy, visitor).await?;
        let Some(manifest) = newest else { return Ok(None) };

        let ttl = ttl(manifest.paged_segments());
        // Twice the time lets a daily backup rely on that of the day before.
        let max_age = (2 * ttl).max(self.pages.thresholds.assumed_age);
        if self.dir.now().duration_since(manifest.made_at).unsigned_abs() > max_age
            || pages.len() > manifest.pages.len() + MAX_UNSHARED_PAGES
            || self.backups.has_damaged(&backups).await?
            || self.backups.markers.is_incomplete(&manifest).await?
        {
            return Ok(None);
        }

        let paged = PageIndex::of_verified(&manifest);
        let expires_at = Instant::now() + ttl;
        let mut objects = Objects { paged, is_assumed: true, expires_at, ..Objects::new() };
        let modified = manifest.made_at.as_second();
        for object in manifest.objects() {
            objects.set(object, Some(Stored { size: object.stored, modified, nanos: 0 }));
        }
        Ok(Some(objects))
    }
}

/// Returns the time for which a listing of this many objects is reused.
fn ttl(objects: usize) -> Duration {
    TTL_PER_OBJECT.saturating_mul(u32::try_from(objects).unwrap_or(u32::MAX)).min(MAX_TTL)
}
