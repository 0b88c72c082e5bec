//! Content-addressed objects: compressed, encrypted, and checked against their hash.

use super::{
    REPLICAS, Repository,
    io::{is_immutable, or_replica, whole},
};
use crate::{
    BackupError,
    key::ADDED,
    manifest::{MAX_OBJECT, Object},
    pack::{most_packed, pack, pack_raw, stated_length, unpack},
};
use bytes::Bytes;
use cretoai_archive::Block;
use cretoai_trash::Written;
use cretoai_types::Hash;
use object_store::{ObjectMeta, path::Path};
use std::collections::BTreeMap;

const MIN_OFFLOADED_BYTES: usize = 64 << 10;

/// What the bucket says of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) size: u64,
    /// The time of its last write, in Unix seconds.
    pub(crate) modified: i64,
    /// The nanoseconds after that second, or 0 if they are unknown.
    pub(super) nanos: u32,
}

impl Stored {
    /// Returns the time of its last write, as exactly as it is known.
    pub(crate) const fn written_at(self) -> (i64, u32) {
        (self.modified, self.nanos)
    }
}

impl From<&ObjectMeta> for Stored {
    fn from(found: &ObjectMeta) -> Self {
        let time = found.last_modified;
        Self { size: found.size, modified: time.timestamp(), nanos: time.timestamp_subsec_nanos() }
    }
}

impl Repository {
    pub(crate) fn object(&self, name: &str) -> Path {
        self.root.clone().join("objects").join(name)
    }

    /// The error for an object that a listing lacks.
    pub(crate) fn missing(&self, object: &Object) -> BackupError {
        BackupError::Missing(self.shown(&self.object(&object.name())))
    }

    /// Writes content under its hash, unless the bucket has it intact. Returns whether it was
    /// written. An object that is there is always read.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn put_object(&self, content: Bytes) -> Result<(Object, bool), BackupError> {
        let object = self.describe(&content);
        let written = self.pack_and_write(self.object(&object.name()), object, content).await;
        if !matches!(written, Ok((_, false))) {
            self.note_write(&object);
        }
        match written {
            // The verification reports a damaged object that a retention policy keeps.
            Err(error) if is_immutable(&error) => {
                let found = self.stat(&object).await?.ok_or(error)?;
                Ok((Object { stored: found.size, ..object }, false))
            }
            written => written,
        }
    }

    /// The object that `content` becomes, without its size in the bucket.
    pub(crate) fn describe(&self, content: &[u8]) -> Object {
        let (hash, bytes) = (Hash::of_bytes(content), content.len() as u64);
        Object { hash, bytes, stored: 0, key: self.key_id() }
    }

    /// Compresses, encrypts and writes the content of `object`.
    pub(crate) async fn write_at(
        &self,
        path: Path,
        object: Object,
        content: Bytes,
    ) -> Result<Object, BackupError> {
        Ok(self.pack_and_write(path, object, content).await?.0)
    }

    async fn pack_and_write(
        &self,
        path: Path,
        object: Object,
        content: Bytes,
    ) -> Result<(Object, bool), BackupError> {
        let (hash, key) = (object.hash, self.key.clone());
        let packed = compute(content.len(), move || {
            // Without a key nothing would vouch for a single block, so such an object is read whole.
            let is_read_by_range = key.is_some() && Block::has_magic(&content);
            let mut packed = if is_read_by_range { pack_raw(&content)? } else { pack(&content)? };
            if let Some(key) = key {
                key.seal(hash, &mut packed)?;
            }
            Ok(packed)
        });
        let packed = packed.await;
        let packed =
            packed.map_err(|error| error.to_string()).and_then(|packed| packed).map_err(|why| {
                BackupError::Bucket { action: "packing", object: path.to_string(), why }
            })?;
        let stored = packed.len() as u64;
        Ok(match self.write_bytes(&path, packed.into()).await? {
            Written::Stored => (Object { stored, ..object }, true),
            Written::Kept(size) => (Object { stored: size as u64, ..object }, false),
        })
    }

    /// Reads content, and checks that it matches its hash. A damaged object is marked, and its
    /// replica is read if it has one.
    ///
    /// # Errors
    /// [`BackupError::Key`], [`BackupError::Missing`], [`BackupError::Damaged`] or
    /// [`BackupError::Bucket`].
    pub async fn get(&self, object: &Object) -> Result<Bytes, BackupError> {
        let name = object.name();
        let read = self.get_or_mark(self.object(&name), object, Some(object.bytes)).await;
        or_replica(read, self.get_at(self.path_in(REPLICAS, &name), object)).await
    }

    /// As [`Self::get`], for a manifest that may be forged. A false size must not mark a good
    /// object.
    pub(crate) async fn get_unmarked(&self, object: &Object) -> Result<Bytes, BackupError> {
        let name = object.name();
        let read = self.get_at(self.object(&name), object).await;
        or_replica(read, self.get_at(self.path_in(REPLICAS, &name), object)).await
    }

    pub(crate) async fn get_at(&self, path: Path, object: &Object) -> Result<Bytes, BackupError> {
        whole(|| self.get_once(path.clone(), object, Some(object.bytes))).await
    }

    /// As [`Self::get`], for an object whose size no manifest states.
    pub(crate) async fn get_unsized(&self, object: &Object) -> Result<Bytes, BackupError> {
        self.get_or_mark(self.object(&object.name()), object, None).await
    }

    pub(crate) async fn get_once(
        &self,
        path: Path,
        object: &Object,
        size: Option<u64>,
    ) -> Result<Bytes, BackupError> {
        self.key_of(object)?;
        let packed = self.read(&path, stored_limit(size)).await?;
        self.unpacked(&path, object, size, packed).await
    }

    /// Reads stored bytes as they are. With `content`, it checks that they unpack to that object.
    pub(crate) async fn read_stored(
        &self,
        path: &Path,
        content: Option<&Object>,
    ) -> Result<Bytes, BackupError> {
        let size = content.map(|object| object.bytes);
        let packed = self.read(path, stored_limit(size)).await?;
        if let Some(object) = content {
            self.unpacked(path, object, size, packed.clone()).await?;
        }
        Ok(packed)
    }

    pub(crate) async fn unpacked(
        &self,
        path: &Path,
        object: &Object,
        size: Option<u64>,
        packed: Bytes,
    ) -> Result<Bytes, BackupError> {
        let (key, hash, limit) = (self.key_of(object)?.cloned(), object.hash, content_limit(size));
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

    /// The objects that are there, by name.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn objects(&self) -> Result<BTreeMap<String, ObjectMeta>, BackupError> {
        let ours = |name: &str| name.split('.').next().is_some_and(|it| it.parse::<Hash>().is_ok());
        let listed = self.list("objects").await?.into_iter();
        Ok(listed.filter(|(name, _)| ours(name)).collect())
    }

    /// Moves an object to the trash.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_object(&self, name: &str) -> Result<(), BackupError> {
        self.remove(&self.object(name)).await?;
        Object::parse_name(name).iter().for_each(|object| self.forget(object));
        Ok(())
    }
}

/// Runs work on so many bytes in a thread of its own, unless the handover would cost more.
pub(super) async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, tokio::task::JoinError> {
    if bytes < MIN_OFFLOADED_BYTES { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

fn content_limit(size: Option<u64>) -> usize {
    usize::try_from(size.unwrap_or(MAX_OBJECT)).unwrap_or(usize::MAX)
}

/// The most bytes that the bucket stores for content of this size.
fn stored_limit(size: Option<u64>) -> u64 {
    most_packed(content_limit(size)) + ADDED
}
