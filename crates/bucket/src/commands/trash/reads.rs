//! Keeps track of the records that were read in the bucket, over which a watermark may advance.

use super::ChainDecoder;
use crate::{
    BackupError,
    format::{Directory, manifest::Object, view::ManifestView},
    repository::Repository,
};
use bytes::Bytes;
use cretoai_trash::Reader;
use std::sync::{Arc, PoisonError};

/// Reads an object, and lets a watermark advance over the records in it.
pub(crate) async fn get_for_watermark(
    repository: &Repository,
    object: &Object,
) -> Result<Bytes, BackupError> {
    let mut store = ChainDecoder::new(repository);
    store.content_size = Some(object.bytes);
    reader(repository).read(&store, &Directory::Objects.key(object.name())).await
}

/// Stores which records `get_for_watermark` has read.
pub(crate) async fn save_reads(repository: &Repository) -> Result<(), BackupError> {
    Box::pin(reader(repository).save(&ChainDecoder::new(repository))).await.map(drop)
}

/// Fails unless each record of a backup has been read in the bucket, or has expired.
pub(crate) async fn confirm_read(
    repository: &Repository,
    id: &str,
    backup: &ManifestView,
) -> Result<(), BackupError> {
    if !crate::guard!(WatermarkNeedsRead) {
        return Ok(());
    }

    let records = backup.first()..=backup.sequence;
    let mut store = ChainDecoder::new(repository);
    store.suggested_backup = Some(id.to_owned());
    match Box::pin(reader(repository).first_unread(&store, records)).await? {
        Some(sequence) => Err(BackupError::Damaged {
            object: format!("backup {id}"),
            why: format!("none of its objects has record {sequence}"),
        }),
        None => Ok(()),
    }
}

/// Returns the shared [`Reader`] of this chain's directory.
fn reader(repository: &Repository) -> Arc<Reader> {
    let mut readers = repository.caches.readers.lock().unwrap_or_else(PoisonError::into_inner);
    Arc::clone(readers.entry(repository.dir().root.clone()).or_default())
}
