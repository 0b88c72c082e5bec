//! The requests of [`cretoai_trash`]. No other file writes to a chain's directory or deletes there.

use crate::{
    BackupError,
    advice::reason,
    repository::{INCREMENTS, Listed, Repository, io::is_immutable},
    view::ManifestView,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_trash::{ANNOTATED, EmptyNow, Expiry, HELD, Integrity, Read, Store};
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, path::Path};
use std::{
    collections::BTreeMap,
    sync::{PoisonError, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{Mutex, OnceCell};

/// The directory of one chain.
pub(crate) struct ChainStore {
    pub(super) repository: Repository,
    /// Whether a failed read leaves a mark for other programs.
    pub(super) marks_damage: bool,
    /// The size that a manifest states for the one object that is read.
    pub(super) content_size: Option<u64>,
    /// The only backup whose objects are suggested. The default is those that were verified.
    pub(super) suggested_backup: Option<String>,
    /// What a chain that continues this one has given up of it.
    pub(super) inherited_expiry: Expiry,
    pub(super) backups: OnceCell<Vec<Listed>>,
    pub(super) manifests: Mutex<BTreeMap<String, ManifestView>>,
}

impl ChainStore {
    pub(crate) fn new(repository: &Repository) -> Self {
        Self {
            repository: repository.without_trash(),
            marks_damage: true,
            content_size: None,
            suggested_backup: None,
            inherited_expiry: Expiry::default(),
            backups: OnceCell::new(),
            manifests: Mutex::default(),
        }
    }

    pub(super) fn path(&self, key: &str) -> Result<Path, BackupError> {
        let path = Path::parse(format!("{}/{key}", self.repository.root));
        path.map_err(|error| BackupError::Settings(error.to_string()))
    }

    pub(super) async fn note_damage(&self, key: &str, error: &BackupError) {
        if self.marks_damage
            && let Some((directory @ ("objects" | INCREMENTS), name)) = key.split_once('/')
        {
            self.repository.mark_unreadable(&self.repository.path_in(directory, name), error).await;
        }
    }
}

#[async_trait]
impl Store for ChainStore {
    type Error = BackupError;

    async fn list(&self, directory: &str) -> Result<Vec<cretoai_trash::Listed>, BackupError> {
        let mut listed = self.repository.list(directory).await?;
        listed.retain(|_| directory != HELD || crate::guard!(TrashReadsHolds));
        listed.retain(|_| directory != ANNOTATED || crate::guard!(TrashReadsAnnotatedHolds));
        Ok(Vec::from_iter(listed.into_iter().map(|(name, found)| cretoai_trash::Listed {
            key: format!("{directory}/{name}"),
            written_ms: found.last_modified.timestamp_millis().max(0).unsigned_abs(),
        })))
    }

    async fn read(&self, key: &str) -> Result<Read<BackupError>, BackupError> {
        match self.repository.read_stored(&self.path(key)?, None).await {
            Err(BackupError::Missing(_)) => Ok(Read::Missing),
            Err(error) if error.is_unreadable() => {
                self.note_damage(key, &error).await;
                Ok(Read::Unreadable(error))
            }
            read => read.map(Read::Found),
        }
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BackupError> {
        let (repository, path) = (&self.repository, self.path(key)?);
        let lacks_conditions = &repository.caches.lacks_conditions;
        if !lacks_conditions.load(Ordering::Relaxed) {
            match repository
                .store
                .put_opts(&path, bytes.clone().into(), PutMode::Create.into())
                .await
            {
                Ok(_) => return Ok(true),
                Err(Error::AlreadyExists { .. }) => return Ok(false),
                // Not every server knows conditions. The caller has just seen the object missing.
                // `object_store` reports a 501 as `Error::Generic` with a source of a private type,
                // so S3's error code is available only in the text.
                Err(error) if reason(&error).contains("NotImplemented") => {
                    lacks_conditions.store(true, Ordering::Relaxed);
                }
                Err(error) => return Err(repository.failed("writing", &path, &error)),
            }
        }
        self.put(key, bytes).await.and(Ok(true))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let path = self.path(key)?;
        let written = self.repository.store.put(&path, bytes.into()).await;
        written.map(drop).map_err(|error| self.repository.failed("writing", &path, &error))
    }

    async fn delete(&self, key: &str) -> Result<(), BackupError> {
        let (repository, path) = (&self.repository, self.path(key)?);
        // In a versioned bucket each probe leaves a delete marker, so one counts until a delete fails.
        let passed =
            || repository.caches.passed_probes.lock().unwrap_or_else(PoisonError::into_inner);
        if passed().contains(&path) {
            return Ok(());
        }
        match repository.store.delete(&path).await {
            Ok(()) | Err(Error::NotFound { .. }) => {
                passed().extend(key.starts_with("probes/refused-").then_some(path));
                repository.caches.is_delete_denied.store(false, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => {
                passed().clear();
                let error = repository.failed("removing", &path, &error);
                let is_denied = error.is_forbidden() && !is_immutable(&error);
                repository.caches.is_delete_denied.store(is_denied, Ordering::Relaxed);
                Err(if is_immutable(&error) {
                    repository.caches.has_retention_policy.store(true, Ordering::Relaxed);
                    BackupError::retained(repository.shown(&path))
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
        self.repository.now().as_millisecond().max(0).unsigned_abs()
    }

    fn nonce(&self) -> u64 {
        self.repository.clock.nonce()
    }

    fn delay(&self) -> Duration {
        if crate::guard!(TrashWaits) { self.repository.trash_delay } else { Duration::ZERO }
    }

    fn empty_now(&self) -> Option<EmptyNow> {
        self.repository.empty_now
    }
}
