//! The marks of objects that the bucket lists, but that failed a read.
//!
//! A mark is `unreadable/CHAIN.DIRECTORY.NAME` in the running chain's directory, also for an
//! ancestor's object. It spares the inventory a download, and goes once the object can be read. Where
//! the bucket refuses that delete, a newer `MARK.repaired` cancels the mark.

use super::{INCREMENTS, Repository};
use crate::{BackupError, increment::IncrementName, manifest::Object};
use bytes::Bytes;
use object_store::{ObjectMeta, path::Path};
use std::collections::{BTreeMap, BTreeSet};
use tracing::{info, warn};

pub(crate) const UNREADABLE: &str = "unreadable";
const REPAIRED: &str = ".repaired";

impl Repository {
    /// Marks the object at `path`, if `error` says that it is there. A refused write is logged.
    pub(crate) async fn mark_unreadable(&self, path: &Path, error: &BackupError) {
        if !matches!(error, BackupError::Damaged { .. } | BackupError::Archived(_)) {
            return;
        }
        let parts = path.parts().skip(self.shared().1.parts().count());
        let name = parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(".");
        if let Err(error) = self.mark(&self.path_in(UNREADABLE, &name)).await {
            warn!(%error, "cannot mark an object as unreadable");
        }
    }

    /// As [`Self::get`], and marks the object if it is unreadable.
    pub(crate) async fn get_or_mark(&self, object: &Object) -> Result<Bytes, BackupError> {
        let read = self.get(object).await;
        if let Err(error) = &read {
            self.mark_unreadable(&self.object(&object.name()), error).await;
        }
        read
    }

    /// Returns each mark's name, and the directory and the path of its object.
    async fn marks(&self) -> Result<Vec<(String, Self, Path)>, BackupError> {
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
            Some((mark.clone(), source, path))
        };
        Ok(listed.iter().filter_map(parse).collect())
    }

    /// Returns the paths of the marked objects.
    pub(crate) async fn unreadable(&self) -> Result<BTreeSet<Path>, BackupError> {
        Ok(self.marks().await?.into_iter().map(|(.., path)| path).collect())
    }

    /// Lists the objects that are not marked.
    pub(crate) async fn intact_objects(&self) -> Result<BTreeMap<String, ObjectMeta>, BackupError> {
        let (unreadable, mut objects) = (self.unreadable().await?, self.objects().await?);
        objects.retain(|_, found| !unreadable.contains(&found.location));
        Ok(objects)
    }

    /// Reads the marked objects, and removes the marks of those that are repaired or gone. Returns
    /// whether it removed any.
    pub(crate) async fn recheck_unreadable(&self) -> Result<bool, BackupError> {
        let mut has_removed = false;
        for (mark, source, path) in self.marks().await? {
            let name = path.filename().unwrap_or_default();
            let is_increment = path == source.path_in(INCREMENTS, name);
            let read = match (IncrementName::parse(name, 0), Object::parse_name(name)) {
                (Some(name), _) if is_increment => source.increment(&name).await.map(drop),
                (_, Some(object)) => source.get_unsized(&object).await.map(drop),
                _ => continue,
            };
            match read {
                Ok(()) | Err(BackupError::Missing(_)) => {
                    info!(object = %path, "removing the mark of an unreadable object");
                    let mut removed = self.remove(&self.path_in(UNREADABLE, &mark)).await;
                    if removed.is_err() {
                        removed = self.mark(&self.path_in(UNREADABLE, &(mark + REPAIRED))).await;
                    }
                    match removed {
                        Ok(()) => has_removed = true,
                        Err(error) => warn!(%error, "the object still counts as unreadable"),
                    }
                }
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(has_removed)
    }
}
