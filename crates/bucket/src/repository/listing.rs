//! The one test of whether a copy is intact: it is listed, has no mark, and has its recorded size.

use super::Repository;
use crate::{
    BackupError,
    manifest::{Manifest, Object},
};
use futures::{StreamExt, TryStreamExt};
use object_store::{ObjectMeta, ObjectStore, path::Path};
use std::collections::{BTreeMap, BTreeSet};

/// The names in one response of a listing.
const PAGE: usize = 1000;

/// The objects of one chain's directory, and the marks of unreadable ones.
pub(crate) struct Listing<'a> {
    repository: &'a Repository,
    pub(crate) objects: BTreeMap<String, ObjectMeta>,
    pub(crate) unreadable: BTreeSet<Path>,
}

impl Listing<'_> {
    /// Returns why `object` is not intact, or `None` if it is.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub(crate) async fn fault(&self, object: &Object) -> Result<Option<BackupError>, BackupError> {
        let (repository, name) = (self.repository, object.name());
        let Some(found) = self.objects.get(&name) else {
            repository.caches.damage().suspects.insert(name);
            return Ok(Some(repository.missing(object)));
        };
        let damaged = |why| BackupError::Damaged { object: repository.shown(&found.location), why };
        if self.unreadable.contains(&found.location) && !crate::planted!(ListingIgnoresMarks) {
            return Ok(Some(damaged("an earlier read failed".to_owned())));
        }
        if (found.size == object.stored && found.size > 0) || crate::planted!(ListingIgnoresSizes) {
            return Ok(None);
        }
        // Another version of zstd may have rewritten the object, so a read decides.
        let resized = (found.location.clone(), found.size);
        if repository.caches.resized.get(&resized).is_some() {
            return Ok(None);
        }
        repository.caches.damage().suspects.insert(name);
        match repository.get_or_mark(found.location.clone(), object, Some(object.bytes)).await {
            Ok(_) => {
                repository.caches.resized.insert(resized, (), found.location.as_ref().len());
                Ok(None)
            }
            Err(error @ BackupError::Bucket { .. }) => Err(error),
            Err(error) if error.is_lost() => Ok(Some(error)),
            Err(_) => {
                Ok(Some(damaged(format!("it has {} of {} bytes", found.size, object.stored))))
            }
        }
    }

    /// Returns the first of `objects` that is not intact, and why.
    pub(crate) async fn first_fault(
        &self,
        objects: Vec<Object>,
    ) -> Result<Option<(Object, BackupError)>, BackupError> {
        for object in objects {
            if let Some(fault) = self.fault(&object).await? {
                return Ok(Some((object, fault)));
            }
        }
        Ok(None)
    }

    /// Returns the objects of a backup that [`Self::fault`] has to look at.
    pub(crate) fn suspects(&self, manifest: &Manifest) -> Vec<Object> {
        let is_suspect = |object: &&Object| self.unrecorded(object) != Some(**object);
        manifest.objects().filter(is_suspect).copied().collect()
    }

    /// Fails unless every object of a backup is intact.
    pub(crate) async fn check(&self, manifest: &Manifest) -> Result<(), BackupError> {
        self.first_fault(self.suspects(manifest)).await?.map_or(Ok(()), |(_, fault)| Err(fault))
    }

    /// Returns `object` with its listed size, unless it is known to be bad. This is for objects whose
    /// size no manifest records yet, which the verification of the new backup reads.
    pub(crate) fn unrecorded(&self, object: &Object) -> Option<Object> {
        let found = self.objects.get(&object.name())?;
        (found.size > 0 && !self.unreadable.contains(&found.location))
            .then_some(Object { stored: found.size, ..*object })
    }
}

impl Repository {
    pub(crate) async fn listing(&self) -> Result<Listing<'_>, BackupError> {
        let unreadable = self.unreadable().await?;
        Ok(Listing { repository: self, objects: self.objects().await?, unreadable })
    }

    /// Fails unless every object of a backup is intact, as far as a listing shows.
    pub async fn check_present(&self, manifest: &Manifest) -> Result<(), BackupError> {
        self.listing().await?.check(manifest).await
    }

    /// Like [`Self::check_present`], for the one page of the listing after the name `after`.
    /// Returns the value for the next call.
    pub async fn check_page(
        &self,
        manifest: &Manifest,
        after: &str,
    ) -> Result<String, BackupError> {
        let (path, unreadable) = (self.root.clone().join("objects"), self.unreadable().await?);
        let page = self.store.list_with_offset(Some(&path), &self.object(after.max("0")));
        let named = |found: ObjectMeta| (found.location.filename().unwrap_or("").to_owned(), found);
        let page = page.take(PAGE).map_ok(named).try_collect::<BTreeMap<_, _>>().await;
        let objects = page.map_err(|error| self.failed("listing", &path, &error))?;
        let end = objects.keys().next_back().filter(|_| objects.len() == PAGE).cloned();
        let listing = Listing { repository: self, objects, unreadable };
        let mut suspects = listing.suspects(manifest);
        suspects.retain(|object| {
            let name = object.name();
            *name > *after && end.as_ref().is_none_or(|end| name <= *end)
        });
        let fault = listing.first_fault(suspects).await?;
        fault.map_or_else(|| Ok(end.unwrap_or_default()), |(_, fault)| Err(fault))
    }
}
