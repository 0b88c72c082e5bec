//! The marks of objects that the bucket lists, but that failed a read.
//!
//! A mark is `unreadable/CHAIN.DIRECTORY.NAME` in the running chain's directory, also for an
//! ancestor's object. It spares the inventory a download, and goes once the object can be read. Where
//! the bucket refuses that delete, a newer `MARK.repaired` cancels the mark.

use super::{Repository, io::whole};
use crate::{
    BackupError,
    manifest::{Manifest, Object},
};
use bytes::Bytes;
use object_store::{ObjectMeta, path::Path};
use std::collections::{BTreeMap, BTreeSet};
use tracing::{info, warn};

pub(crate) const UNREADABLE: &str = "unreadable";
const REPAIRED: &str = ".repaired";

/// What this process knows beyond the marks in the bucket.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The objects whose mark could not be written, as with read-only credentials.
    unmarked: BTreeSet<Path>,
    /// The objects that were read intact, but whose mark could not be removed.
    repaired: BTreeSet<Path>,
    /// The names of the objects that looked lost since [`Repository::has_new_damage`] last ran.
    pub(super) suspects: BTreeSet<String>,
}

/// Returns the name of the object or of the increment's content at `path`.
fn object_name(path: &Path) -> &str {
    path.filename().and_then(|name| name.rsplit('-').next()).unwrap_or_default()
}

impl Repository {
    /// Marks the object at `path`, if `error` says that it is there. If the write fails, only this
    /// process remembers the damage.
    pub(crate) async fn mark_unreadable(&self, path: &Path, error: &BackupError) {
        if !crate::guard!(FailedReadLeavesMark, error.is_lost()) {
            return;
        }
        self.caches.damage().suspects.insert(object_name(path).to_owned());
        if matches!(error, BackupError::Missing(_)) {
            return;
        }
        let parts = path.parts().skip(self.shared().1.parts().count());
        let name = parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(".");
        self.caches.damage().repaired.remove(path);
        self.caches.damage().unmarked.insert(path.clone());
        match self.mark(&self.running_chain.clone().join(UNREADABLE).join(name)).await {
            Ok(()) => drop(self.caches.damage().unmarked.remove(path)),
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
            Ok(_) => drop(self.caches.damage().unmarked.remove(&path)),
            Err(error) => Box::pin(self.mark_unreadable(&path, error)).await,
        }
        read
    }

    /// Returns each mark's name, and the path of its object.
    async fn marks(&self) -> Result<Vec<(String, Path)>, BackupError> {
        let listed: BTreeMap<_, _> = self.list(UNREADABLE).await?.into_iter().collect();
        let parse = |(mark, found): (&String, &ObjectMeta)| {
            let repaired = listed.get(&format!("{mark}{REPAIRED}"));
            if mark.ends_with(REPAIRED)
                || repaired.is_some_and(|repaired| repaired.last_modified >= found.last_modified)
            {
                return None;
            }
            let mut parts = mark.splitn(3, '.');
            let source = self.of_chain(parts.next()?.parse().ok()?);
            let path = source.path_in(parts.next()?, parts.next()?);
            Some((mark.clone(), path))
        };
        Ok(listed.iter().filter_map(parse).collect())
    }

    /// Returns the paths of the marked objects.
    pub(crate) async fn unreadable(&self) -> Result<BTreeSet<Path>, BackupError> {
        let marked = self.marks().await?.into_iter().map(|(_, path)| path);
        let damage = self.caches.damage();
        let marked = marked.filter(|path| !damage.repaired.contains(path));
        Ok(marked.chain(damage.unmarked.iter().cloned()).collect())
    }

    /// Whether an object of `manifest` is marked, or has looked lost to this process since the last
    /// call, or is behind the placeholder of a page that is no longer intact. It lists only the marks.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn has_new_damage(&self, manifest: &Manifest) -> Result<bool, BackupError> {
        let is_marked = self.has_marked_object(manifest).await?;
        let suspects = std::mem::take(&mut self.caches.damage().suspects);
        let is_suspect = |object: &Object| suspects.contains(&object.name());
        Ok(is_marked || (!suspects.is_empty() && manifest.objects().any(is_suspect)))
    }

    /// Whether an object of `manifest` is marked, or may be because its page is no longer intact.
    pub(crate) async fn has_marked_object(&self, manifest: &Manifest) -> Result<bool, BackupError> {
        let marked = self.unreadable().await?;
        let own = marked.iter().filter(|path| path.prefix_matches(&self.root));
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
            Err(error @ BackupError::Bucket { .. }) => Err(error),
            Err(error) => Ok(Some(error)),
        }
    }

    /// Reads the objects whose mark could not be written, and forgets them or tries again. Returns
    /// whether it forgot any.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn recheck_unmarked(&self) -> Result<bool, BackupError> {
        let (unmarked, mut has_changed) = (self.caches.damage().unmarked.clone(), false);
        for path in unmarked {
            match self.recheck(&path).await? {
                Some(error) => self.mark_unreadable(&path, &error).await,
                None => has_changed |= self.caches.damage().unmarked.remove(&path),
            }
        }
        Ok(has_changed)
    }

    /// Reads the marked objects, and removes the marks of those that are repaired or gone. Returns
    /// whether there were any such.
    pub(crate) async fn recheck_unreadable(&self) -> Result<bool, BackupError> {
        let mut has_changed = self.recheck_unmarked().await?;
        for (mark, path) in self.marks().await? {
            let error = self.recheck(&path).await?;
            self.caches.damage().repaired.remove(&path);
            if error.is_some() {
                continue;
            }
            info!(object = %path, "removing the mark of an unreadable object");
            has_changed = true;
            if self.remove(&self.path_in(UNREADABLE, &mark)).await.is_err()
                && let Err(error) = self.mark(&self.path_in(UNREADABLE, &(mark + REPAIRED))).await
            {
                warn!(%error, "other programs still take the object for unreadable");
                self.caches.damage().repaired.insert(path);
            }
        }
        Ok(has_changed)
    }
}
