//! The sizes and times of the objects in one chain's directory, as of its last listing.
//!
//! A listing takes a request for every 1,000 objects. A large directory's is therefore reused for a
//! time that grows with it, up to a day, so that the rate of requests stays the same. An index that
//! is reused may miss a loss until then, but never reports one without asking the bucket.

use super::Repository;
use crate::{BackupError, key::KeyId, manifest::Object};
use cretoai_types::Hash;
use futures::{StreamExt, TryStreamExt};
use object_store::{GetOptions, ObjectMeta, ObjectStore};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The names in one response of a listing.
pub(super) const LIST_PAGE: usize = 1000;
/// The number of objects from which an index is reused.
pub(super) const MIN_REUSED_OBJECTS: usize = 5 * LIST_PAGE;
/// A million objects are listed once a day.
const TTL_PER_OBJECT: Duration = Duration::from_micros(86_400);
const MAX_TTL: Duration = Duration::from_hours(24);

/// What the bucket says of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) size: u64,
    /// The time of its last write, in Unix seconds.
    pub(crate) modified: i64,
}

impl From<&ObjectMeta> for Stored {
    fn from(found: &ObjectMeta) -> Self {
        Self { size: found.size, modified: found.last_modified.timestamp() }
    }
}

type Objects = BTreeMap<(Hash, Option<KeyId>), Stored>;

#[derive(Debug)]
pub(super) struct ObjectIndex {
    objects: Mutex<Objects>,
    expires_at: Instant,
}

impl ObjectIndex {
    pub(super) fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, object: &Object) -> Option<Stored> {
        self.objects().get(&(object.hash, object.key)).copied()
    }

    pub(super) fn set(&self, object: &Object, stored: Option<Stored>) {
        match stored {
            Some(stored) => self.objects().insert((object.hash, object.key), stored),
            None => self.objects().remove(&(object.hash, object.key)),
        };
    }
}

impl Repository {
    /// Lists at most `limit` objects after the name `after`. Also returns the last name, if the
    /// limit was reached.
    pub(super) async fn list_objects(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(ObjectIndex, Option<String>), BackupError> {
        let path = self.root.clone().join("objects");
        let listed = match after {
            Some(after) => self.store.list_with_offset(Some(&path), &self.object(after)),
            None => self.store.list(Some(&path)),
        };
        let mut listed = listed.take(limit).map_err(|error| self.failed("listing", &path, &error));
        let (mut objects, mut count, mut last) = (Objects::new(), 0, None);
        while let Some(found) = listed.try_next().await? {
            let name = found.location.filename().unwrap_or_default();
            if let Some(object) = Object::parse_name(name) {
                objects.insert((object.hash, object.key), Stored::from(&found));
            }
            count += 1;
            last = (count == limit).then(|| name.to_owned());
        }
        let ttl = TTL_PER_OBJECT.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        Ok((
            ObjectIndex {
                objects: Mutex::new(objects),
                expires_at: Instant::now() + ttl.min(MAX_TTL),
            },
            last,
        ))
    }

    /// Returns the index of an earlier listing, unless it has expired.
    pub(super) fn reusable_index(&self) -> Option<Arc<ObjectIndex>> {
        let mut indexes = self.caches.indexes();
        indexes.retain(|_, index| {
            Instant::now() < index.expires_at || crate::planted!(ListingNeverExpires)
        });
        indexes.get(&self.root).cloned()
    }

    pub(super) async fn new_index(&self) -> Result<Arc<ObjectIndex>, BackupError> {
        let index = Arc::new(self.list_objects(None, usize::MAX).await?.0);
        if index.objects().len() >= self.min_reused_objects {
            self.caches.indexes().insert(self.root.clone(), Arc::clone(&index));
        }
        Ok(index)
    }

    /// Makes the next listing ask the bucket about this object, which is gone or has changed.
    pub(super) fn forget(&self, object: &Object) {
        self.reusable_index().iter().for_each(|index| index.set(object, None));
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
