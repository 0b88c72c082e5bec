//! Decrypts and decompresses stored bytes, and checks them against their hash.

use super::ChainDir;
use crate::{
    BackupError,
    format::{
        key::ADDED,
        manifest::{MAX_OBJECT, Object},
        pack::{most_packed, stated_length, unpack},
    },
};
use bytes::Bytes;
use cretoai_types::Hash;
use object_store::path::Path;

const MIN_OFFLOADED_BYTES: usize = 64 << 10;

/// Runs work on so many bytes in a thread of its own, unless the handover would cost more.
pub(crate) async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    if bytes < MIN_OFFLOADED_BYTES { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

fn content_limit(size: Option<u64>) -> usize {
    usize::try_from(size.unwrap_or(MAX_OBJECT)).unwrap_or(usize::MAX)
}

/// The most bytes that the bucket stores for content of this size.
pub(crate) fn stored_limit(size: Option<u64>) -> u64 {
    most_packed(content_limit(size)) + ADDED
}

impl ChainDir {
    pub(crate) async fn unpacked(
        &self,
        path: &Path,
        object: &Object,
        size: Option<u64>,
        packed: Bytes,
    ) -> Result<Bytes, BackupError> {
        let (key, hash, limit) =
            (self.keys().key_of(object)?.cloned(), object.hash, content_limit(size));
        let damaged = |why| BackupError::Damaged { object: self.shown(path), why };
        let unpacked = compute(size.map_or(packed.len(), |_| limit), move || {
            let decompress = |packed: &[u8]| {
                unpack(packed, if size.is_some() { limit } else { stated_length(packed, limit)? })
            };
            let content = match key {
                None => decompress(&packed)?,
                Some(key) => decompress(key.open(hash, &mut Vec::from(packed))?)?,
            };
            if Hash::of_bytes(&content) != hash {
                return Err("its content has another hash".to_owned());
            }
            Ok(content)
        });
        let unpacked = unpacked.await.map_err(|error| damaged(error.to_string()))?;
        Ok(unpacked.map_err(damaged)?.into())
    }
}
