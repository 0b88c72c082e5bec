//! Sends every write and every removal through [`cretoai_trash`], which has the rules.

use super::ChainDir;
use crate::{
    BackupError,
    backend::environment::Environment,
    dir::ChainStore,
    format::{ANCHORS, Directory},
};
use bytes::Bytes;
use cretoai_trash::{Error, MIN_DELAY, Written, original};
use object_store::{ObjectMeta, path::Path};
use std::time::Duration;

/// The variable that sets the time for which a removed object stays in the trash.
const DELAY_VARIABLE: &str = "CRETO_TRASH_DELAY";
pub(crate) const DEFAULT_DELAY: Duration = Duration::from_hours(7 * 24);

/// An object in the trash.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The directory of its original.
    pub(crate) directory: Directory,
    /// The name of its original.
    pub(crate) name: String,
    /// The metadata of the object in the trash.
    pub(crate) found: ObjectMeta,
}

impl Entry {
    /// Parses the name of an object in the trash. Returns `None` unless it names an original in a
    /// known directory.
    pub(crate) fn of(found: ObjectMeta) -> Option<Self> {
        let key = original(&Directory::Trash.key(found.location.filename()?))?;
        let (directory, name) = Directory::split_key(&key)?;
        Some(Self { directory, name: name.to_owned(), found })
    }

    /// Returns the ID of the backup, if this is either copy of a manifest.
    pub(crate) fn backup_id(&self) -> Option<&str> {
        self.directory.backup_id(&self.name)
    }
}

impl ChainDir {
    /// Removes an object. One that records depend on moves to the trash.
    pub async fn remove(&self, path: &Path) -> Result<(), BackupError> {
        let (dir, key) = self.locate(path);
        #[cfg(feature = "mutants")]
        if !crate::guard!(RemovalUsesTrash) {
            return self.lose(path).await;
        }

        let removed = Box::pin(cretoai_trash::remove(&ChainStore::new(&dir), &key)).await;
        removed.map_err(|error| self.explain("removing", path, error))
    }

    /// Returns the time for which a removed object stays in the trash.
    #[must_use]
    pub const fn trash_delay(&self) -> Duration {
        self.trash_delay
    }

    /// Writes bytes as they are, unless the name stands for content that is there and intact.
    pub(crate) async fn write_bytes(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> Result<Written, BackupError> {
        let (dir, key) = self.locate(path);
        // The write repairs any damage that it meets.
        let store = ChainStore { dir: &dir, marks_damage: false };
        let written = Box::pin(cretoai_trash::write(&store, &key, bytes)).await;
        written.map_err(|error| self.explain("replacing", path, error))
    }

    /// Lists the entries of the trash whose originals are in known directories, oldest first.
    pub(crate) async fn trash(&self) -> Result<Vec<Entry>, BackupError> {
        let listed = self.list(Directory::Trash).await?;
        let mut entries =
            Vec::from_iter(listed.into_iter().filter_map(|(_, meta)| Entry::of(meta)));
        entries.sort_by_key(|entry| entry.found.last_modified);
        Ok(entries)
    }

    /// Returns the directory below the prefix that has `path`, and the key in it. That directory
    /// does not show the trash.
    pub(crate) fn locate(&self, path: &Path) -> (Self, String) {
        let depth = self.root.parts().count();
        // The anchor logs lie beside the directories of the chains.
        let is_anchor = path.parts().nth(depth - 1).is_some_and(|part| part.as_ref() == ANCHORS);
        let depth = depth - usize::from(is_anchor);

        let root: Path = path.parts().take(depth).collect();
        let key: Path = path.parts().skip(depth).collect();
        (Self { root, ..self.without_trash() }, key.into())
    }

    /// Returns true if an administrator has told a prune to skip every wait.
    pub(crate) const fn is_emptying_now(&self) -> bool {
        self.empty_now.is_some()
    }

    /// Translates an error of [`cretoai_trash`] about the object at `path`.
    pub(crate) fn explain(
        &self,
        action: &'static str,
        path: &Path,
        error: Error<BackupError>,
    ) -> BackupError {
        let object = self.display_path(path);
        match error {
            Error::Store(error) => error,
            Error::NotCopied(error) if error.is_unreadable() => error,
            Error::NotCopied(BackupError::Bucket { why, .. }) => {
                BackupError::not_moved(object, why)
            }
            Error::NotCopied(error) => BackupError::not_moved(object, error.to_string()),
            Error::Damaged => {
                BackupError::Damaged { object, why: "it has another hash".to_owned() }
            }
            Error::BadCopy => {
                BackupError::not_moved(object, "its copy differs; check the disk".to_owned())
            }
            Error::Refused => BackupError::Settings(format!(
                "{action} {object} is refused: the ledger may need it"
            )),
            Error::UnknownDirectory => BackupError::Settings(format!(
                "{action} {object} is refused: it lies in no directory of an archive"
            )),
        }
    }
}

/// Returns the delay that the environment sets, raised to [`MIN_DELAY`] if it is shorter.
pub(crate) fn trash_delay(environment: &Environment) -> Result<Duration, BackupError> {
    let Some(text) = environment.get(DELAY_VARIABLE) else { return Ok(DEFAULT_DELAY) };
    let delay = cretoai_args::duration::parse(text).ok().filter(|delay| delay.as_secs() > 0);
    let delay = delay.ok_or_else(|| {
        BackupError::Settings(format!(
            "{DELAY_VARIABLE} is {text:?}; set it to a positive duration with a unit, such as 7d, \
             or run `cretoai-backup prune --empty-trash`"
        ))
    })?;

    if delay < MIN_DELAY {
        tracing::warn!("{DELAY_VARIABLE} is less than the least delay, so one day applies");
    }
    Ok(delay.max(MIN_DELAY))
}
