//! The marks of objects that the bucket lists, but that failed a read.
//!
//! A mark is `unreadable/CHAIN.DIRECTORY.NAME` in the running chain's directory, also for an
//! ancestor's object. It spares the inventory a download, and goes once the object can be read. Where
//! the bucket refuses that delete, a newer `MARK.repaired` cancels the mark.
//!
//! The mark of an object whose reads keep failing starts with `failing-`. Such an object may be
//! intact, and release 0.5, which would take it for damaged, ignores a mark with that name.

use super::{Repository, io::whole};
use crate::{BackupError, manifest::Object, view::ManifestView};
use bytes::Bytes;
use cretoai_archive_rules::copies::Failure;
use object_store::{ObjectMeta, path::Path};
use std::collections::{BTreeMap, BTreeSet};
use tracing::{info, warn};

pub(crate) const UNREADABLE: &str = "unreadable";
const REPAIRED: &str = ".repaired";
const FAILING: &str = "failing-";

/// The marked objects, each with the way in which it has failed.
pub(crate) type Marks = BTreeMap<Path, Failure>;

/// What this process knows beyond the marks in the bucket.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The objects whose mark could not be written, as with read-only credentials.
    unmarked: Marks,
    /// The objects that were read intact, but whose mark could not be removed.
    repaired: BTreeSet<Path>,
    /// The names of the objects that looked lost since [`Repository::has_met_damage`] last ran.
    pub(super) suspects: BTreeSet<String>,
    /// Whether this process writes no mark to the bucket.
    pub(super) is_local: bool,
}

/// Returns the name of the object or of the increment's content at `path`.
fn object_name(path: &Path) -> &str {
    path.filename().and_then(|name| name.rsplit('-').next()).unwrap_or_default()
}

impl Repository {
    /// Makes this repository and its clones keep their marks in memory. A mark in a replica would
    /// be replicated back, to a bucket in which the object is intact.
    #[must_use]
    pub fn with_local_marks(self) -> Self {
        self.caches.damage().is_local = true;
        self
    }

    pub(crate) fn has_local_marks(&self) -> bool {
        self.caches.damage().is_local
    }

    /// Marks the object at `path`, if `error` says that it is there. If the write fails, only this
    /// process remembers the damage.
    pub(crate) async fn mark_unreadable(&self, path: &Path, error: &BackupError) {
        if !crate::guard!(FailedReadLeavesMark, error.is_unreadable()) {
            return;
        }
        self.caches.damage().suspects.insert(object_name(path).to_owned());
        if matches!(error, BackupError::Missing(_)) {
            return;
        }
        let parts = path.parts().skip(self.shared().1.parts().count());
        let name = parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(".");
        let name = if error.is_failing() { format!("{FAILING}{name}") } else { name };
        self.caches.damage().repaired.remove(path);
        self.caches.damage().unmarked.insert(path.clone(), error.failure());
        if self.caches.damage().is_local {
            return;
        }
        match self.mark(&self.running_chain.clone().join(UNREADABLE).join(name)).await {
            Ok(()) => _ = self.caches.damage().unmarked.remove(path),
            Err(error) => warn!(%error, "cannot mark an object as unreadable"),
        }
    }

    /// Reads an object or an increment, and marks it if it is unreadable. Every read of records
    /// goes through here, so that the damage which one program meets reaches all others.
    pub(crate) async fn get_or_mark(
        &self,
        path: Path,
        object: &Object,
        size: Option<u64>,
    ) -> Result<Bytes, BackupError> {
        let read = whole(|| self.get_once(path.clone(), object, size)).await;
        if matches!(read, Err(BackupError::Missing(_))) {
            self.forget(object);
        }
        match &read {
            Ok(_) => _ = self.caches.damage().unmarked.remove(&path),
            Err(error) => Box::pin(self.mark_unreadable(&path, error)).await,
        }
        read
    }

    /// Returns each mark's name, the path of its object, and how that has failed.
    async fn marks(&self) -> Result<Vec<(String, Path, Failure)>, BackupError> {
        let listed: BTreeMap<_, _> = self.list(UNREADABLE).await?.into_iter().collect();
        let parse = |(mark, found): (&String, &ObjectMeta)| {
            let repaired = listed.get(&format!("{mark}{REPAIRED}"));
            if mark.ends_with(REPAIRED)
                || repaired.is_some_and(|repaired| repaired.last_modified >= found.last_modified)
            {
                return None;
            }
            let failure = if mark.starts_with(FAILING) { Failure::Failing } else { Failure::Lost };
            let mut parts = mark.trim_start_matches(FAILING).splitn(3, '.');
            let source = self.of_chain(parts.next()?.parse().ok()?);
            let path = source.path_in(parts.next()?, parts.next()?);
            Some((mark.clone(), path, failure))
        };
        Ok(listed.iter().filter_map(parse).collect())
    }

    /// Returns the marked objects. One that is known to be damaged does not count as failing.
    pub(crate) async fn unreadable(&self) -> Result<Marks, BackupError> {
        let (marked, mut marks) = (self.marks().await?, Marks::new());
        let damage = self.caches.damage();
        let marked = marked.into_iter().map(|(_, path, failure)| (path, failure));
        let marked = marked.filter(|(path, _)| !damage.repaired.contains(path));
        for (path, failure) in marked.chain(damage.unmarked.clone()) {
            marks.entry(path).and_modify(|known| *known = failure.min(*known)).or_insert(failure);
        }
        Ok(marks)
    }

    /// Returns the paths of the objects whose reads keep failing while others succeed.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn failing_objects(&self) -> Result<Vec<String>, BackupError> {
        let marks = self.unreadable().await?.into_iter();
        let failing = marks.filter(|(_, failure)| *failure == Failure::Failing);
        Ok(failing.map(|(path, _)| path.to_string()).collect())
    }

    /// Whether an object of `manifest` is marked, or has looked lost to this process since the last
    /// call, or is in an unloaded page that is no longer intact. It lists only the marks.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn has_met_damage(&self, manifest: &ManifestView) -> Result<bool, BackupError> {
        let is_marked = self.has_marked_object(manifest).await?;
        let suspects = std::mem::take(&mut self.caches.damage().suspects);
        let is_suspect = |object: &Object| suspects.contains(&object.name());
        Ok(is_marked || (!suspects.is_empty() && manifest.objects().any(is_suspect)))
    }

    /// Whether an object of `manifest` is marked, or may be because its page is no longer intact.
    pub(crate) async fn has_marked_object(
        &self,
        manifest: &ManifestView,
    ) -> Result<bool, BackupError> {
        let marked = self.unreadable().await?;
        let own = marked.keys().filter(|path| path.prefix_matches(&self.root));
        let names: BTreeSet<&str> = own.map(object_name).collect();
        let is_marked =
            !names.is_empty() && manifest.objects().any(|object| names.contains(&*object.name()));
        Ok(is_marked || !self.suspect_pages(manifest, marked).is_empty())
    }

    /// Reads a marked object. Returns its error, or `None` if it is repaired or gone.
    async fn recheck(&self, path: &Path) -> Result<Option<BackupError>, BackupError> {
        let Some(object) = Object::parse_name(object_name(path)) else { return Ok(None) };
        match self.get_once(path.clone(), &object, None).await {
            Ok(_) | Err(BackupError::Missing(_)) => Ok(None),
            Err(error) if error.is_outage() => Err(error),
            Err(error) => Ok(Some(error)),
        }
    }

    /// Reads the marked objects, and ignores the marks of the intact ones from now on. A replica
    /// may keep a mark long after the first bucket has removed it. This writes nothing.
    pub(crate) async fn ignore_stale_marks(&self) -> Result<(), BackupError> {
        for (_, path, _) in self.marks().await? {
            if crate::guard!(RestoreReadsMarkedObjects, self.recheck(&path).await?.is_none()) {
                self.caches.damage().repaired.insert(path);
            }
        }
        Ok(())
    }

    /// Reads the marked objects of this chain and its ancestors, and ignores the marks of the
    /// intact ones from now on.
    ///
    /// # Errors
    /// The bucket failed, or the ancestors cannot be determined.
    pub async fn ignore_stale_marks_in_lineage(&self) -> Result<(), BackupError> {
        self.ignore_stale_marks().await?;
        // The search narrows its view, which must not affect the check that follows.
        let separate = Self { skipped: None, ..self.clone() };
        for (ancestor, _) in separate.ancestors().await? {
            self.of_chain(ancestor).ignore_stale_marks().await?;
        }
        Ok(())
    }

    /// Reads the objects whose mark could not be written, and forgets them or tries again. Returns
    /// whether it forgot any.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn recheck_unmarked(&self) -> Result<bool, BackupError> {
        let (unmarked, mut has_changed) = (self.caches.damage().unmarked.clone(), false);
        for path in unmarked.into_keys() {
            match self.recheck(&path).await? {
                Some(error) => self.mark_unreadable(&path, &error).await,
                None => has_changed |= self.caches.damage().unmarked.remove(&path).is_some(),
            }
        }
        Ok(has_changed)
    }

    /// Reads the marked objects, and removes the marks of those that are repaired or gone. Returns
    /// whether there were any such.
    pub(crate) async fn recheck_unreadable(&self) -> Result<bool, BackupError> {
        let mut has_changed = self.recheck_unmarked().await?;
        for (mark, path, failure) in self.marks().await? {
            let error = self.recheck(&path).await?;
            self.caches.damage().repaired.remove(&path);
            match &error {
                // It can be read now, and turns out to be damaged.
                Some(error) if failure == Failure::Failing && error.is_lost() => {
                    self.mark_unreadable(&path, error).await;
                }
                Some(_) => continue,
                None => {}
            }
            has_changed = true;
            if self.has_local_marks() {
                self.caches.damage().repaired.extend(error.is_none().then_some(path));
                continue;
            }
            info!(object = %path, "removing the mark of an unreadable object");
            if self.remove(&self.path_in(UNREADABLE, &mark)).await.is_err()
                && let Err(refusal) = self.mark(&self.path_in(UNREADABLE, &(mark + REPAIRED))).await
            {
                warn!(error = %refusal, "other programs still take the object for unreadable");
                self.caches.damage().repaired.extend(error.is_none().then_some(path));
            }
        }
        Ok(has_changed)
    }
}
