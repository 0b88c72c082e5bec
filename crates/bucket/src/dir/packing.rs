//! Decrypts and decompresses stored bytes, and checks them against their hash.

use super::ChainDir;
use crate::{
    BackupError,
    format::{
        key::ENCRYPTION_OVERHEAD,
        manifest::{MAX_OBJECT, Object},
        pack::{max_packed_size, stated_length, unpack},
    },
};
use bytes::Bytes;
use cretoai_types::Hash;
use object_store::path::Path;

/// The size from which work moves to a blocking thread.
const MIN_OFFLOADED_BYTES: usize = 64 << 10;

impl ChainDir {
    /// Decrypts and decompresses the stored bytes of `object`, and checks them against its hash.
    /// Without `size`, the frame's header states the size. `path` only names the object in errors.
    pub(crate) async fn unpacked(
        &self,
        path: &Path,
        object: &Object,
        size: Option<u64>,
        packed: Bytes,
    ) -> Result<Bytes, BackupError> {
        let key = self.keys().key_of(object)?.cloned();
        let hash = object.hash;
        let limit = content_limit(size);
        let unpacked = compute(size.map_or(packed.len(), |_| limit), move || {
            let decompress = |packed: &[u8]| {
                let length = if size.is_some() { limit } else { stated_length(packed, limit)? };
                unpack(packed, length)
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

        let damaged = |why| BackupError::Damaged { object: self.display_path(path), why };
        let unpacked = unpacked.await.map_err(|error| damaged(error.to_string()))?;
        Ok(unpacked.map_err(damaged)?.into())
    }
}

/// Runs CPU-bound work on `bytes` bytes in a blocking thread, unless the handover would cost more.
pub(crate) async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    if bytes < MIN_OFFLOADED_BYTES { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

/// Returns the most bytes that the bucket stores for content of this size.
pub(crate) fn stored_limit(size: Option<u64>) -> u64 {
    max_packed_size(content_limit(size)) + ENCRYPTION_OVERHEAD
}

/// Returns the stated size of some content, or else the largest that an object may have.
fn content_limit(size: Option<u64>) -> usize {
    usize::try_from(size.unwrap_or(MAX_OBJECT)).unwrap_or(usize::MAX)
}
