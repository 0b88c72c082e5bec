//! Sends the requests of [`cretoai_trash`] to the bucket.
//!
//! No other file writes to a chain's directory or deletes there.

use super::{ChainDir, is_immutable, stored_limit};
use crate::{
    BackupError,
    backend::advice::reason,
    format::{
        COPY, Directory,
        manifest::{Manifest, Object},
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_trash::{EmptyNow, Integrity, Read, Store};
use cretoai_types::Hash;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, path::Path};
use std::{
    sync::{PoisonError, atomic::Ordering},
    time::Duration,
};

/// The directory of one chain, as [`cretoai_trash`] uses it.
pub(crate) struct ChainStore<'a> {
    pub(crate) dir: &'a ChainDir,
    /// Whether a failed read leaves a mark for other programs.
    pub(crate) marks_damage: bool,
}

impl<'a> ChainStore<'a> {
    pub(crate) const fn new(dir: &'a ChainDir) -> Self {
        Self { dir, marks_damage: true }
    }

    /// Returns the content of stored bytes, if it matches the hash in their key.
    pub(crate) async fn open(&self, key: &str, bytes: &Bytes) -> Result<Bytes, BackupError> {
        let path = self.path(key)?;
        let id = Directory::split_key(key).and_then(|(directory, name)| directory.backup_id(name));
        if let Some(id) = id {
            let damaged = |why| BackupError::Damaged { object: self.dir.display_path(&path), why };
            return Manifest::check_id(id, bytes).map(|_| bytes.clone()).map_err(damaged);
        }

        let (_, name) = key.split_once('/').unwrap_or_default();
        let object = name.rsplit('-').next().and_then(Object::parse_name);
        let mut object =
            object.ok_or_else(|| BackupError::Settings(format!("{key} has no hash")))?;

        // The tombstone of an erasure order has its own name as its content.
        let stem = name.trim_start_matches(COPY).split('.').next().unwrap_or_default();
        if stem.starts_with("forgotten-") {
            object.hash = Hash::of_bytes(stem.as_bytes());
        }
        self.dir.unpacked(&path, &object, None, bytes.clone()).await
    }

    pub(crate) fn path(&self, key: &str) -> Result<Path, BackupError> {
        let path = Path::parse(format!("{}/{key}", self.dir.root));
        path.map_err(|error| BackupError::Settings(error.to_string()))
    }

    /// Marks an object or an increment that has failed a read, if this store marks damage.
    pub(crate) async fn note_damage(&self, key: &str, error: &BackupError) {
        if self.marks_damage
            && let Some((directory @ (Directory::Objects | Directory::Continuous), name)) =
                Directory::split_key(key)
        {
            self.dir.marks().mark_unreadable(&self.dir.path_in(directory, name), error).await;
        }
    }
}

#[async_trait]
impl Store for ChainStore<'_> {
    type Error = BackupError;

    async fn list(&self, name: &str) -> Result<Vec<cretoai_trash::Listed>, BackupError> {
        let unknown = || BackupError::Settings(format!("an archive has no directory {name}"));
        let directory = Directory::parse(name).ok_or_else(unknown)?;

        let mut listed = self.dir.list(directory).await?;
        listed.retain(|_| directory != Directory::Held || crate::guard!(TrashReadsHolds));
        listed.retain(|_| {
            directory != Directory::Annotated || crate::guard!(TrashReadsAnnotatedHolds)
        });

        Ok(Vec::from_iter(listed.into_iter().map(|(name, meta)| cretoai_trash::Listed {
            key: format!("{directory}/{name}"),
            written_ms: meta.last_modified.timestamp_millis().max(0).unsigned_abs(),
        })))
    }

    async fn read(&self, key: &str) -> Result<Read<BackupError>, BackupError> {
        match self.dir.read(&self.path(key)?, stored_limit(None)).await {
            Err(BackupError::Missing(_)) => Ok(Read::Missing),
            Err(error) if error.is_unreadable() => {
                self.note_damage(key, &error).await;
                Ok(Read::Unreadable(error))
            }
            read => read.map(Read::Found),
        }
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BackupError> {
        let dir = self.dir;
        let path = self.path(key)?;
        let lacks_conditions = &dir.state.lacks_conditions;
        if !lacks_conditions.load(Ordering::Relaxed) {
            match dir.store.put_opts(&path, bytes.clone().into(), PutMode::Create.into()).await {
                Ok(_) => return Ok(true),
                Err(Error::AlreadyExists { .. }) => return Ok(false),
                // Not every server knows conditions. The caller has just seen the object missing.
                // `object_store` reports a 501 as `Error::Generic` with a source of a private type,
                // so S3's error code is available only in the text.
                Err(error) if reason(&error).contains("NotImplemented") => {
                    lacks_conditions.store(true, Ordering::Relaxed);
                }
                Err(error) => return Err(dir.failed("writing", &path, &error)),
            }
        }

        self.put(key, bytes).await.and(Ok(true))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let path = self.path(key)?;
        let written = self.dir.store.put(&path, bytes.into()).await;
        written.map(drop).map_err(|error| self.dir.failed("writing", &path, &error))
    }

    async fn delete(&self, key: &str) -> Result<(), BackupError> {
        let dir = self.dir;
        let path = self.path(key)?;

        // In a versioned bucket each probe leaves a delete marker, so a probe that has passed is
        // not repeated until a delete fails.
        let passed = || dir.state.passed_probes.lock().unwrap_or_else(PoisonError::into_inner);
        if passed().contains(&path) {
            return Ok(());
        }

        match dir.store.delete(&path).await {
            Ok(()) | Err(Error::NotFound { .. }) => {
                let is_probe = key.starts_with(&Directory::Probes.key("refused-"));
                passed().extend(is_probe.then_some(path));
                dir.state.is_delete_denied.store(false, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => {
                passed().clear();
                let error = dir.failed("removing", &path, &error);
                let is_denied = error.is_forbidden() && !is_immutable(&error);
                dir.state.is_delete_denied.store(is_denied, Ordering::Relaxed);

                Err(if is_immutable(&error) {
                    dir.state.has_retention_policy.store(true, Ordering::Relaxed);
                    BackupError::retained(dir.display_path(&path))
                } else {
                    error
                })
            }
        }
    }

    async fn integrity(&self, key: &str, bytes: &Bytes) -> Integrity {
        match self.open(key, bytes).await {
            Ok(_) => Integrity::Intact,
            Err(error) if error.is_lost() => Integrity::Damaged,
            Err(_) => Integrity::Unknown,
        }
    }

    fn now_ms(&self) -> u64 {
        self.dir.now().as_millisecond().max(0).unsigned_abs()
    }

    fn nonce(&self) -> u64 {
        self.dir.clock.nonce()
    }

    fn delay(&self) -> Duration {
        if crate::guard!(TrashWaits) { self.dir.trash_delay } else { Duration::ZERO }
    }

    fn empty_now(&self) -> Option<EmptyNow> {
        self.dir.empty_now
    }
}

#[cfg(feature = "mutants")]
impl ChainDir {
    /// Deletes an object without the trash. Only a test may do that.
    pub(crate) async fn lose(&self, path: &Path) -> Result<(), BackupError> {
        let (dir, key) = self.locate(path);
        ChainStore::new(&dir).delete(&key).await
    }
}
