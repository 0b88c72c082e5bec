//! Sends every write and every removal through [`cretoai_trash`], which has the rules.

mod decoder;
mod discard;
mod empty;
mod held;
mod kept;
mod overlay;
#[cfg(feature = "mutants")]
mod sabotage;
mod store;
mod take_back;
mod watch;
mod withdrawal;

pub use discard::discard;
pub use empty::Emptied;
pub(crate) use empty::{ANCESTORS_EXPIRE, empty_trash};
pub(crate) use held::{Held, read_held};
pub use kept::KeptEntry;
#[doc(hidden)]
pub use overlay::with_later_removals;
pub(crate) use store::ChainStore;
pub(crate) use watch::refuses_deletes_by_policy;
pub use watch::{ExpiryReport, OnlyInTrash, TrashWatch};
pub(crate) use withdrawal::WITHDRAWN;
pub use withdrawal::Withdrawn;

use super::Repository;
use crate::{BackupError, environment::Environment, manifest::Object, view::ManifestView};
use bytes::Bytes;
use cretoai_trash::{Consent, EmptyNow, Error, MIN_DELAY, Reader, TRASH, Written, original};
use object_store::{ObjectMeta, path::Path};
use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

/// The variable that sets the time for which a removed object stays in the trash.
const DELAY_VARIABLE: &str = "CRETO_TRASH_DELAY";
pub(super) const DEFAULT_DELAY: Duration = Duration::from_hours(7 * 24);
/// The directory of the markers of backups that were deleted on purpose.
pub(super) const DELETED: &str = "deleted";

/// Returns the delay that the environment sets.
pub(crate) fn trash_delay(environment: &Environment) -> Result<Duration, BackupError> {
    let Some(text) = environment.get(DELAY_VARIABLE) else { return Ok(DEFAULT_DELAY) };
    cretoai_args::duration::parse(text).ok().filter(|delay| delay.as_secs() > 0).ok_or_else(|| {
        BackupError::Settings(format!(
            "{DELAY_VARIABLE} is {text:?}; set it to a positive duration with a unit, such as 7d, \
             or run `cretoai-backup prune --empty-trash`"
        ))
    })
}

/// An object in the trash.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The directory of its original.
    pub(crate) directory: String,
    /// The name of its original.
    pub(crate) name: String,
    pub(crate) found: ObjectMeta,
}

impl Entry {
    fn of(found: ObjectMeta) -> Option<Self> {
        let key = original(&format!("{TRASH}/{}", found.location.filename()?))?;
        let (directory, name) = key.split_once('/')?;
        Some(Self { directory: directory.to_owned(), name: name.to_owned(), found })
    }

    /// Returns the ID of the backup, if this is either copy of a manifest.
    fn backup_id(&self) -> Option<&str> {
        decoder::backup_id(&self.directory, &self.name)
    }
}

impl Repository {
    /// Sets the time for which a removed object stays in the trash, unless that is too short.
    #[must_use]
    pub(crate) fn with_trash_delay(self, delay: Duration) -> Self {
        if delay < MIN_DELAY {
            tracing::warn!("{DELAY_VARIABLE} is less than the least delay, so one day applies");
        }
        Self { trash_delay: delay.max(MIN_DELAY), ..self }
    }

    /// Lets a prune empty the trash at once. It then also waits for no unfinished backup and no
    /// replica, so all other writers must have been stopped.
    #[must_use]
    pub fn emptying_now(self, order: EmptyNow) -> Self {
        Self { empty_now: Some(order), ..self }
    }

    /// Whether a person has ordered a prune to skip every wait.
    pub(crate) const fn is_emptying_now(&self) -> bool {
        self.empty_now.is_some()
    }

    /// Returns the time for which a removed object stays in the trash.
    #[must_use]
    pub const fn trash_delay(&self) -> Duration {
        self.trash_delay
    }

    /// Lists the trash, oldest first.
    pub(crate) async fn trash(&self) -> Result<Vec<Entry>, BackupError> {
        let listed = self.list(TRASH).await?.into_iter();
        let mut entries = Vec::from_iter(listed.filter_map(|(_, found)| Entry::of(found)));
        entries.sort_by_key(|entry| entry.found.last_modified);
        Ok(entries)
    }

    /// Returns the directory below the prefix that has `path`, and the key in it.
    fn locate(&self, path: &Path) -> (ChainStore, String) {
        let depth = self.root.parts().count();
        // The anchor logs lie beside the directories of the chains.
        let is_anchor = path.parts().nth(depth - 1).is_some_and(|part| part.as_ref() == "anchors");
        let depth = depth - usize::from(is_anchor);
        let (root, key): (Path, Path) =
            (path.parts().take(depth).collect(), path.parts().skip(depth).collect());
        (ChainStore::new(&Self { root, ..self.clone() }), key.into())
    }

    fn explain(&self, action: &'static str, path: &Path, error: Error<BackupError>) -> BackupError {
        let object = self.shown(path);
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

    /// Writes bytes as they are, unless the name stands for content that is there and intact.
    pub(crate) async fn write_bytes(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> Result<Written, BackupError> {
        let (mut store, key) = self.locate(path);
        // The write repairs any damage that it meets.
        store.marks_damage = false;
        let written = Box::pin(cretoai_trash::write(&store, &key, bytes)).await;
        written.map_err(|error| self.explain("replacing", path, error))
    }

    /// Removes an object. One that records depend on moves to the trash.
    pub(crate) async fn remove(&self, path: &Path) -> Result<(), BackupError> {
        let (store, key) = self.locate(path);
        #[cfg(feature = "mutants")]
        if !crate::guard!(RemovalUsesTrash) {
            return self.lose(path).await;
        }
        let removed = Box::pin(cretoai_trash::remove(&store, &key)).await;
        removed.map_err(|error| self.explain("removing", path, error))
    }

    /// As [`discard()`], without the consent to lose a record.
    ///
    /// # Errors
    /// Those of [`discard()`].
    pub async fn discard(&self, name: &str) -> Result<(), BackupError> {
        discard(self, name, &Consent::default()).await
    }

    /// Subjects a backup to retention again.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn release(&self, id: &str) -> Result<(), BackupError> {
        cretoai_trash::release_hold(&ChainStore::new(self), id).await
    }

    fn reader(&self) -> Arc<Reader> {
        let mut readers = self.caches.readers.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(readers.entry(self.root.clone()).or_default())
    }

    /// As [`Self::get`], and lets a watermark advance over the records in the object.
    pub(crate) async fn get_for_watermark(&self, object: &Object) -> Result<Bytes, BackupError> {
        let mut store = ChainStore::new(self);
        store.content_size = Some(object.bytes);
        self.reader().read(&store, &format!("objects/{}", object.name())).await
    }

    /// Stores which records [`Self::get_for_watermark`] has read.
    pub(crate) async fn save_reads(&self) -> Result<(), BackupError> {
        Box::pin(self.reader().save(&ChainStore::new(self))).await.map(drop)
    }

    /// Fails unless each record of a backup has been read in the bucket, or has expired.
    pub(crate) async fn confirm_read(
        &self,
        id: &str,
        backup: &ManifestView,
    ) -> Result<(), BackupError> {
        if !crate::guard!(WatermarkNeedsRead) {
            return Ok(());
        }
        let (mut store, records) = (ChainStore::new(self), backup.first()..=backup.sequence);
        store.suggested_backup = Some(id.to_owned());
        match Box::pin(self.reader().first_unread(&store, records)).await? {
            Some(sequence) => Err(BackupError::Damaged {
                object: format!("backup {id}"),
                why: format!("none of its objects has record {sequence}"),
            }),
            None => Ok(()),
        }
    }
}
