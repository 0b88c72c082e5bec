//! Reads marked objects again, and removes the marks of those that are intact or gone.

use super::BlobStore;
use crate::{
    BackupError,
    dir::{REPAIRED, object_name},
    format::{Directory, manifest::Object},
};
use cretoai_archive_rules::copies::Failure;
use object_store::path::Path;
use tracing::{info, warn};

impl<'a> BlobStore<'a> {
    /// Reads the objects whose mark could not be written, and forgets them or tries again. Returns
    /// whether it forgot any.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn recheck_unmarked(self) -> Result<bool, BackupError> {
        let unmarked = self.dir.state.damage().unmarked.clone();
        let mut has_changed = false;
        for path in unmarked.into_keys() {
            match self.recheck(&path).await? {
                Some(error) => self.dir.marks().mark_unreadable(&path, &error).await,
                None => has_changed |= self.dir.state.damage().unmarked.remove(&path).is_some(),
            }
        }
        Ok(has_changed)
    }

    /// Reads the marked objects, and removes the marks of those that are repaired or gone. Returns
    /// whether there were any such.
    pub(crate) async fn recheck_unreadable(self) -> Result<bool, BackupError> {
        let mut has_changed = self.recheck_unmarked().await?;
        for (mark, path, failure) in self.dir.marks().list().await? {
            let error = self.recheck(&path).await?;
            self.dir.state.damage().repaired.remove(&path);
            match &error {
                // It can be read now, and turns out to be damaged.
                Some(error) if failure == Failure::Failing && error.is_lost() => {
                    self.dir.marks().mark_unreadable(&path, error).await;
                }
                Some(_) => continue,
                None => {}
            }
            has_changed = true;
            if self.dir.marks().are_local() {
                self.dir.state.damage().repaired.extend(error.is_none().then_some(path));
                continue;
            }

            // Where the bucket refuses the delete, a second marker cancels the mark.
            info!(object = %path, "removing the mark of an unreadable object");
            let mark_path = self.dir.path_in(Directory::Unreadable, &mark);
            let repaired_path = self.dir.path_in(Directory::Unreadable, &(mark + REPAIRED));
            if self.dir.remove(&mark_path).await.is_err()
                && let Err(write_error) = self.dir.mark(&repaired_path).await
            {
                warn!(error = %write_error, "other programs still take the object for unreadable");
                self.dir.state.damage().repaired.extend(error.is_none().then_some(path));
            }
        }
        Ok(has_changed)
    }

    /// Reads the marked objects, and ignores the marks of the intact ones from now on. A replica
    /// may keep a mark long after the first bucket has removed it. This writes nothing.
    pub(crate) async fn ignore_stale_marks(self) -> Result<(), BackupError> {
        for (_, path, _) in self.dir.marks().list().await? {
            if crate::guard!(RestoreReadsMarkedObjects, self.recheck(&path).await?.is_none()) {
                self.dir.state.damage().repaired.insert(path);
            }
        }
        Ok(())
    }

    /// Reads a marked object. Returns its error, or `None` if it is repaired or gone.
    async fn recheck(self, path: &Path) -> Result<Option<BackupError>, BackupError> {
        let Some(object) = Object::parse_name(object_name(path)) else { return Ok(None) };
        match self.get_once(path.clone(), &object, None).await {
            Ok(_) | Err(BackupError::Missing(_)) => Ok(None),
            Err(error) if error.is_outage() => Err(error),
            Err(error) => Ok(Some(error)),
        }
    }
}
