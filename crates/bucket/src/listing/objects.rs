//! Decides from a listing whether an object is intact: it is listed, has no mark, and has its
//! recorded size. This is the only place that decides it.

use super::ObjectLister;
use crate::{
    BackupError,
    dir::{Marks, object_name},
    format::{
        key::KeyId,
        manifest::{Object, Page},
        view::{ManifestView, Part},
    },
    stores::{ObjectIndex, Stored},
};
use cretoai_archive_rules::copies::Failure;
use std::{
    collections::BTreeSet,
    ops::Deref,
    sync::atomic::{AtomicUsize, Ordering},
};

/// The number of objects that are looked up one by one before a reused listing is refreshed.
const MAX_LOOKUPS: usize = 256;

/// The objects of one chain's directory, and the marks of unreadable ones.
pub(crate) struct Listing<'a> {
    pub(crate) lister: ObjectLister<'a>,
    index: ObjectIndex,
    /// The lookups that may still correct the index. It is 0 if that is current.
    lookups_left: AtomicUsize,
    pub(crate) unreadable: Marks,
}

impl Listing<'_> {
    /// Returns the current size and time of an object, even if the index is an older one.
    pub(crate) async fn current(&self, object: &Object) -> Result<Option<Stored>, BackupError> {
        let take_one = |left: usize| left.checked_sub(1);
        match self.lookups_left.try_update(Ordering::Relaxed, Ordering::Relaxed, take_one) {
            // The index is current.
            Err(_) => {}
            // One listing replaces all further lookups.
            Ok(1) => self.refresh().await?,
            Ok(_) => {
                let stored = Box::pin(self.lister.pages.blobs.stat(object)).await?;
                self.index.objects().set(object, stored);
            }
        }
        Ok(self.listed(object))
    }

    /// Returns the size and time that the index has for an object. It sends no request.
    pub(crate) fn listed(&self, object: &Object) -> Option<Stored> {
        self.index.objects().get(object)
    }

    /// Returns the pages that backups named when a large directory was listed.
    pub(crate) fn pages(&self) -> Vec<Page> {
        self.index.objects().paged.pages.clone()
    }

    /// Returns true if all objects of a page are intact and have this `key`, and the key ring has
    /// it.
    pub(crate) fn is_page_intact(&self, page: &Page, key: Option<KeyId>) -> bool {
        self.lister.dir.keys().decrypts(key) && self.is_page_listed(page, key)
    }

    /// Returns true if all objects of a page are intact and have this `key`, whether or not the key
    /// ring has it.
    pub(crate) fn is_page_listed(&self, page: &Page, key: Option<KeyId>) -> bool {
        self.index.objects().paged.is_intact(page, key)
    }

    /// Loads the pages that are not intact, so that the remaining ones need no check.
    /// Returns whether it loaded any.
    pub(crate) async fn load_suspects(
        &self,
        manifest: &mut ManifestView,
    ) -> Result<bool, BackupError> {
        self.apply_marks();

        // An assumed index that has met damage gives way to a listing, which only one task makes.
        if self.index.objects().is_refuted {
            let _lock = self.lister.indexes.lock_listing().await;
            if self.index.objects().is_refuted {
                self.refresh().await?;
            }
        }

        let key = manifest.lineage.key;
        self.lister.pages.load_if(manifest, |page| !self.is_page_intact(page, key)).await
    }

    /// Loads the pages that name an object which `is_selected` accepts. Returns whether it loaded
    /// any.
    pub(crate) async fn load_pages_with(
        &self,
        manifest: &mut ManifestView,
        is_selected: impl Fn(Stored) -> bool,
    ) -> Result<bool, BackupError> {
        let pages = self.index.objects().paged.pages_with(is_selected);
        self.lister.pages.load_if(manifest, |page| pages.contains(&page.hash)).await
    }

    /// Returns the objects that `is_selected` accepts, oldest first. Their content's size is
    /// unknown. It skips those that [`Self::pages`] name.
    pub(crate) fn select(&self, is_selected: impl Fn(&Object, Stored) -> bool) -> Vec<Object> {
        let objects = self.index.objects();
        let all = objects.loose.iter().map(|(&(hash, key), stored)| {
            (Object { hash, bytes: 0, stored: stored.size, key }, *stored)
        });

        let mut selected: Vec<_> =
            all.filter(|(object, stored)| is_selected(object, *stored)).collect();
        selected.sort_by_key(|(_, stored)| stored.modified);
        selected.into_iter().map(|(object, _)| object).collect()
    }

    /// Returns why `object` is not intact, or `None` if it is.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub(crate) async fn fault(&self, object: &Object) -> Result<Option<BackupError>, BackupError> {
        if self.unrecorded(object) == Some(*object) {
            return Ok(None);
        }

        let lister = self.lister;
        let name = object.name();
        let path = lister.pages.blobs.path(&name);
        let mark = self.unreadable.get(&path).filter(|_| crate::guard!(ListingChecksMarks));

        // A request for its size may fail as its reads do.
        if mark == Some(&Failure::Failing) && self.listed(object).is_some() {
            let why = "earlier reads have failed";
            return Ok(Some(BackupError::failing(lister.dir.display_path(&path), why)));
        }

        let Some(stored) = self.current(object).await? else {
            lister.indexes.forget(object);
            lister.dir.state.damage().suspects.insert(name);
            return Ok(Some(lister.pages.blobs.missing(object)));
        };

        let damaged = |why| BackupError::Damaged { object: lister.dir.display_path(&path), why };
        if let Some(failure) = mark {
            let why = "an earlier read failed";
            return Ok(Some(match failure {
                Failure::Lost => damaged(why.to_owned()),
                _ => BackupError::failing(lister.dir.display_path(&path), why),
            }));
        }

        let is_resized =
            crate::guard!(ListingChecksSizes, stored.size != object.stored || stored.size == 0);
        if !is_resized {
            return Ok(None);
        }

        // Another version of zstd may have rewritten the object, so a read decides.
        let resized = (path.clone(), stored.size);
        if lister.indexes.cache.resized.get(&resized).is_some() {
            return Ok(None);
        }
        lister.dir.state.damage().suspects.insert(name);

        match lister.pages.blobs.get_or_mark(path.clone(), object, Some(object.bytes)).await {
            Ok(_) => {
                lister.indexes.cache.resized.insert(resized, (), path.as_ref().len());
                Ok(None)
            }
            Err(error) if error.is_outage() => Err(error),
            Err(error) if error.is_unreadable() => Ok(Some(error)),
            Err(_) => {
                Ok(Some(damaged(format!("it has {} of {} bytes", stored.size, object.stored))))
            }
        }
    }

    /// Returns the first of `objects` that is not intact, with its error.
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

    /// Returns the objects of a backup that [`Self::fault`] has to check. A sparse manifest
    /// must have passed [`Self::load_suspects`].
    pub(crate) fn suspects(&self, manifest: &ManifestView) -> Vec<Object> {
        let is_suspect = |object: &&Object| self.unrecorded(object) != Some(**object);
        manifest.objects().filter(is_suspect).copied().collect()
    }

    /// Returns `object` with its listed size, unless it is known to be bad. This is for objects
    /// whose size no manifest records yet, which the verification of the new backup reads.
    pub(crate) fn unrecorded(&self, object: &Object) -> Option<Object> {
        let listed = self.listed(object)?;
        let is_marked = !self.unreadable.is_empty()
            && self.unreadable.contains_key(&self.lister.pages.blobs.path(&object.name()));
        (listed.size > 0 && !is_marked).then_some(Object { stored: listed.size, ..*object })
    }

    /// Replaces the index with a new listing.
    async fn refresh(&self) -> Result<(), BackupError> {
        let (objects, _) = Box::pin(self.lister.list_objects(None)).await?;
        *self.index.objects() = objects;
        self.apply_marks();
        Ok(())
    }

    /// Tells the index about this chain's marked objects, so that their pages no longer count as
    /// intact.
    fn apply_marks(&self) {
        let own = self.unreadable.keys().filter(|path| path.prefix_matches(&self.lister.dir.root));
        for object in own.filter_map(|path| Object::parse_name(path.filename()?)) {
            if crate::guard!(PageChecksMarks) {
                self.index.objects().set_unreadable(&object);
            }
        }
    }
}

/// A listing that the bucket has given and that has not expired. Unlike a plain one, it is never
/// assumed from an earlier verification, so a marker, a watermark or a delete may rest on it.
pub(crate) struct CheckedListing<'a>(Listing<'a>);

impl<'a> Deref for CheckedListing<'a> {
    type Target = Listing<'a>;

    fn deref(&self) -> &Listing<'a> {
        &self.0
    }
}

impl CheckedListing<'_> {
    /// Fails unless every object of a backup is intact.
    async fn check(&self, manifest: &ManifestView) -> Result<(), BackupError> {
        let mut manifest = manifest.clone();
        self.load_suspects(&mut manifest).await?;

        loop {
            if let Some((_, fault)) = self.first_fault(self.suspects(&manifest)).await? {
                return Err(fault);
            }
            // The lookups may have caused a new listing.
            if !self.load_suspects(&mut manifest).await? {
                return Ok(());
            }
        }
    }
}

impl<'a> ObjectLister<'a> {
    /// Fails unless every object of a backup is intact, as far as a listing shows.
    pub async fn check_listed(self, manifest: &ManifestView) -> Result<(), BackupError> {
        self.checked_listing().await?.check(manifest).await
    }

    /// Checks the objects of a backup within one page of the listing, which starts after the name
    /// `after`. Returns the value of `after` for the next call, which is empty at the end.
    pub async fn check_listed_after(
        self,
        manifest: &ManifestView,
        after: &str,
    ) -> Result<String, BackupError> {
        let unreadable = self.dir.marks().unreadable().await?;
        let (index, end) = self.list_objects(Some(after.max("0"))).await?;
        let listing =
            Listing { lister: self, index: index.into(), lookups_left: 0.into(), unreadable };

        // Correct the cached index with this newer part of the listing.
        if let Some(index) = self.indexes.cached() {
            let start = (!after.is_empty()).then(|| Object::parse_name(after));
            let end = end.as_deref().map(Object::parse_name);
            // A foreign name does not tell where the range is.
            if start != Some(None) && end != Some(None) {
                index.objects().paged.audit(
                    start.flatten(),
                    end.flatten(),
                    listing.select(|_, _| true).into_iter(),
                );
            }
        }

        let pages = self.suspect_pages(manifest, listing.unreadable.clone());
        let mut manifest = manifest.clone();
        self.pages.load_if(&mut manifest, |page| pages.contains(page)).await?;

        let mut suspects = listing.suspects(&manifest);
        suspects.retain(|object| {
            let name = object.name();
            *name > *after && end.as_ref().is_none_or(|end| name <= *end)
        });
        match listing.first_fault(suspects).await? {
            Some((_, fault)) => Err(fault),
            None => Ok(end.unwrap_or_default()),
        }
    }

    /// Returns true if an object of `manifest` is marked, has seemed lost to this process since the
    /// last call, or is in an unloaded page that is no longer intact. It lists only the marks.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn has_met_damage(self, manifest: &ManifestView) -> Result<bool, BackupError> {
        let is_marked = self.has_marked_object(manifest).await?;
        let suspects = std::mem::take(&mut self.dir.state.damage().suspects);
        let is_suspect = |object: &Object| suspects.contains(&object.name());
        Ok(is_marked || (!suspects.is_empty() && manifest.objects().any(is_suspect)))
    }

    /// Lists the objects and the marks. If the scope allows it, a recent verification may stand in
    /// for the listing of the objects.
    pub(crate) async fn listing(self) -> Result<Listing<'a>, BackupError> {
        self.listing_with(self.backups.scope.assumes_verified).await
    }

    /// Lists the objects and the marks. It may reuse a listing, but never assumes one from a
    /// verification, whatever the scope allows.
    pub(crate) async fn checked_listing(self) -> Result<CheckedListing<'a>, BackupError> {
        self.listing_with(false).await.map(CheckedListing)
    }

    /// Lists the objects and the marks with requests that start after this call.
    pub(crate) async fn current_listing(self) -> Result<CheckedListing<'a>, BackupError> {
        {
            // A listing that another task has under way began before this call.
            let _lock = self.indexes.lock_listing().await;
            self.indexes.all().remove(&self.indexes.key());
        }
        self.checked_listing().await
    }

    /// Returns true if an object of `manifest` is marked, or may be because its page is no longer
    /// intact.
    pub(crate) async fn has_marked_object(
        self,
        manifest: &ManifestView,
    ) -> Result<bool, BackupError> {
        let marked = self.dir.marks().unreadable().await?;
        let own = marked.keys().filter(|path| path.prefix_matches(&self.dir.root));
        let names: BTreeSet<&str> = own.map(object_name).collect();
        let is_marked =
            !names.is_empty() && manifest.objects().any(|object| names.contains(&*object.name()));
        Ok(is_marked || !self.suspect_pages(manifest, marked).is_empty())
    }

    /// Returns the unloaded pages of a manifest that are no longer known to be intact,
    /// given these marks. It uses even an expired listing, and sends no request.
    pub(crate) fn suspect_pages(self, manifest: &ManifestView, unreadable: Marks) -> Vec<Page> {
        let mut pages: Vec<_> = manifest.parts.iter().filter_map(Part::page).copied().collect();
        if let Some(index) = self.indexes.cached() {
            let listing = Listing { lister: self, index, lookups_left: 0.into(), unreadable };
            listing.apply_marks();
            pages.retain(|page| !listing.is_page_intact(page, manifest.lineage.key));
        }
        pages
    }

    /// Lists the marks, and lists the objects unless an earlier index can be reused.
    async fn listing_with(self, may_assume: bool) -> Result<Listing<'a>, BackupError> {
        let unreadable = self.dir.marks().unreadable().await?;

        let (index, lookups_left) = match self.indexes.reusable(may_assume) {
            Some(index) => (index, MAX_LOOKUPS),
            None => {
                let _lock = self.indexes.lock_listing().await;
                match self.indexes.reusable(may_assume) {
                    Some(index) => (index, MAX_LOOKUPS),
                    None => (Box::pin(self.new_index()).await?, 0),
                }
            }
        };

        let listing =
            Listing { lister: self, index, lookups_left: lookups_left.into(), unreadable };
        listing.apply_marks();
        Ok(listing)
    }
}
