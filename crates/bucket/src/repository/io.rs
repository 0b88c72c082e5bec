//! Reads, writes, listings and deletes at any path, and their errors.

use super::Repository;
use crate::{
    BackupError,
    advice::{failed, reason},
    http::Most,
};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{
    Error, Extensions, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, path::Path,
};
use std::sync::atomic::Ordering;
use tracing::warn;

/// The number of reads after which an object is called damaged. Before that, the answer may have
/// been damaged on its way.
const READS: usize = 3;

impl Repository {
    pub(super) fn failed(&self, action: &'static str, path: &Path, error: &Error) -> BackupError {
        let says = |codes: [&str; 2]| codes.iter().any(|code| reason(error).contains(code));
        match error {
            Error::NotFound { .. } if !says(["NoSuchBucket", "ContainerNotFound"]) => {
                BackupError::Missing(self.shown(path))
            }
            _ if says(["InvalidObjectState", "BlobArchived"]) => {
                BackupError::Archived(self.shown(path))
            }
            _ => failed(action, self.shown(path), error),
        }
    }

    /// Reads an object that has at most `most` bytes, and nothing of a larger one.
    pub(super) async fn read(&self, path: &Path, most: u64) -> Result<Bytes, BackupError> {
        let failed = |error| self.failed("reading", path, &error);
        let mut extensions = Extensions::new();
        extensions.insert(Most(most));
        let options = GetOptions::new().with_extensions(extensions);
        let found = self.store.get_opts(path, options).await.map_err(failed)?;
        if found.meta.size > most {
            let why = format!("it has {} bytes, and at most {most} were written", found.meta.size);
            return Err(BackupError::Damaged { object: self.shown(path), why });
        }
        self.bytes_read.fetch_add(found.meta.size, Ordering::Relaxed);
        found.bytes().await.map_err(failed)
    }

    /// Reads stored bytes as they are. The range may reach past their end.
    pub(crate) async fn read_range(
        &self,
        path: &Path,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, BackupError> {
        let failed = |error| self.failed("reading", path, &error);
        let mut extensions = Extensions::new();
        extensions.insert(Most(range.end - range.start));
        let options = GetOptions::new().with_range(Some(range)).with_extensions(extensions);
        let found = self.store.get_opts(path, options).await.map_err(failed)?;
        self.bytes_read.fetch_add(found.range.end - found.range.start, Ordering::Relaxed);
        found.bytes().await.map_err(failed)
    }

    /// Writes bytes as they are.
    pub(crate) async fn write_raw(&self, path: &Path, bytes: Vec<u8>) -> Result<(), BackupError> {
        let written = self.store.put(path, bytes.into()).await;
        written.map(drop).map_err(|error| self.failed("writing", path, &error))
    }

    pub(crate) async fn list(
        &self,
        folder: &str,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        self.list_after(folder, None).await
    }

    /// Lists at least the names that sort after `offset`.
    pub(crate) async fn list_after(
        &self,
        folder: &str,
        offset: Option<String>,
    ) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        let path = self.root.clone().join(folder);
        let listed = match offset {
            Some(offset) => self.store.list_with_offset(Some(&path), &path.clone().join(offset)),
            None => self.store.list(Some(&path)),
        };
        let listed = listed.try_collect::<Vec<_>>().await;
        let listed = listed.map_err(|error| self.failed("listing", &path, &error))?;
        let named = |meta: ObjectMeta| Some((meta.location.filename()?.to_owned(), meta));
        Ok(listed.into_iter().filter_map(named).collect())
    }

    pub(crate) async fn remove(&self, path: &Path) -> Result<(), BackupError> {
        match self.store.delete(path).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => match self.failed("removing", path, &error) {
                error if is_immutable(&error) => Err(BackupError::Bucket {
                    action: "removing",
                    object: self.shown(path),
                    why: "the bucket's retention policy refuses deletes".to_owned(),
                }),
                error => Err(error),
            },
        }
    }
}

/// Whether an Azure immutability policy or a Google retention policy refused an overwrite.
pub(super) fn is_immutable(error: &BackupError) -> bool {
    let BackupError::Bucket { why, .. } = error else { return false };
    ["BlobImmutableDueTo", "RetentionPolicyNotMet"].iter().any(|code| why.contains(code))
}

/// Reads an object again that seems to be damaged.
pub(super) async fn whole<T, F>(read: impl Fn() -> F) -> Result<T, BackupError>
where
    F: Future<Output = Result<T, BackupError>>,
{
    for _ in 1..READS {
        match read().await {
            Err(BackupError::Damaged { object, why }) => {
                warn!(object, why, "object looks damaged; retrying")
            }
            ended => return ended,
        }
    }
    read().await
}
