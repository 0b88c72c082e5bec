//! Content-addressed objects: compressed, encrypted, and checked against their hash.

use super::{Indexes, Stored};
use crate::{
    BackupError,
    dir::{ChainDir, compute, is_immutable, or_second_copy, retry_if_damaged, stored_limit},
    format::{
        Directory,
        manifest::Object,
        pack::{pack, pack_raw},
    },
};
use bytes::Bytes;
use cretoai_archive::Block;
use cretoai_trash::Written;
use cretoai_types::Hash;
use object_store::{GetOptions, ObjectMeta, path::Path};
use std::collections::BTreeMap;

/// Reads and writes the objects that are named by their content.
#[derive(Clone, Copy)]
pub struct BlobStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) indexes: Indexes<'a>,
}

impl<'a> BlobStore<'a> {
    /// Reads content, and checks that it matches its hash. A damaged object is marked, and its
    /// replica is read if it has one.
    ///
    /// # Errors
    /// [`BackupError::Key`], [`BackupError::Missing`], [`BackupError::Damaged`] or
    /// [`BackupError::Bucket`].
    pub async fn get(self, object: &Object) -> Result<Bytes, BackupError> {
        let name = object.name();
        let read = self.get_or_mark(self.path(&name), object, Some(object.bytes)).await;
        or_second_copy(read, self.get_at(self.dir.path_in(Directory::Replicas, &name), object))
            .await
    }

    /// Writes content under its hash, unless the bucket has it intact. Returns whether it was
    /// written. An object that is there is always read.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn write(self, content: Bytes) -> Result<(Object, bool), BackupError> {
        let object = self.describe(&content);
        let written = self.pack_and_write(self.path(&object.name()), object, content).await;
        if !matches!(written, Ok((_, false))) {
            self.indexes.note_write(&object);
        }

        match written {
            // The verification reports a damaged object that a retention policy keeps.
            Err(error) if is_immutable(&error) => {
                let stored = self.stat(&object).await?.ok_or(error)?;
                Ok((Object { stored: stored.size, ..object }, false))
            }
            written => written,
        }
    }

    /// Lists the objects by name, without the files whose names start with no hash.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list(self) -> Result<BTreeMap<String, ObjectMeta>, BackupError> {
        let is_object =
            |name: &str| name.split('.').next().is_some_and(|stem| stem.parse::<Hash>().is_ok());
        let listed = self.dir.list(Directory::Objects).await?.into_iter();
        Ok(listed.filter(|(name, _)| is_object(name)).collect())
    }

    /// Moves an object to the trash.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove(self, name: &str) -> Result<(), BackupError> {
        self.dir.remove(&self.path(name)).await?;
        if let Some(object) = Object::parse_name(name) {
            self.indexes.forget(&object);
        }
        Ok(())
    }

    /// Requests the size and time of one object. Returns `None` if it is missing.
    pub(crate) async fn stat(self, object: &Object) -> Result<Option<Stored>, BackupError> {
        let path = self.path(&object.name());
        let response = self.dir.get_object(&path, GetOptions::new().with_head(true)).await;
        match response.map_err(|error| self.dir.failed("looking for", &path, &error)) {
            Err(BackupError::Missing(_)) => Ok(None),
            response => Ok(Some(Stored::from(&response?.meta))),
        }
    }

    /// Reads either copy of an object, and marks neither. This is for a manifest that may be
    /// forged, in which a false size must not mark a good object.
    pub(crate) async fn get_unmarked(self, object: &Object) -> Result<Bytes, BackupError> {
        let name = object.name();
        let read = self.get_at(self.path(&name), object).await;
        or_second_copy(read, self.get_at(self.dir.path_in(Directory::Replicas, &name), object))
            .await
    }

    /// Reads the content of `object` from `path`, and retries while it seems damaged. It marks
    /// nothing.
    pub(crate) async fn get_at(self, path: Path, object: &Object) -> Result<Bytes, BackupError> {
        retry_if_damaged(|| self.get_once(path.clone(), object, Some(object.bytes))).await
    }

    /// Reads an object whose size no manifest states, and marks it if it is unreadable. It tries no
    /// replica.
    pub(crate) async fn get_unsized(self, object: &Object) -> Result<Bytes, BackupError> {
        self.get_or_mark(self.path(&object.name()), object, None).await
    }

    /// Reads, unpacks and checks an object once. Without its key it fails before any request.
    pub(crate) async fn get_once(
        self,
        path: Path,
        object: &Object,
        size: Option<u64>,
    ) -> Result<Bytes, BackupError> {
        self.dir.keys().key_of(object)?;
        let packed = self.dir.read(&path, stored_limit(size)).await?;
        self.dir.unpacked(&path, object, size, packed).await
    }

    /// Reads stored bytes as they are. With `content`, it checks that they unpack to that object.
    pub(crate) async fn read_stored(
        self,
        path: &Path,
        content: Option<&Object>,
    ) -> Result<Bytes, BackupError> {
        let size = content.map(|object| object.bytes);
        let packed = self.dir.read(path, stored_limit(size)).await?;
        if let Some(object) = content {
            self.dir.unpacked(path, object, size, packed.clone()).await?;
        }
        Ok(packed)
    }

    /// Reads an object or an increment, and marks it if it is unreadable. Every read of records
    /// goes through here, so that the damage which one program meets reaches all others.
    pub(crate) async fn get_or_mark(
        self,
        path: Path,
        object: &Object,
        size: Option<u64>,
    ) -> Result<Bytes, BackupError> {
        let read = retry_if_damaged(|| self.get_once(path.clone(), object, size)).await;
        if matches!(read, Err(BackupError::Missing(_))) {
            self.indexes.forget(object);
        }

        match &read {
            Ok(_) => _ = self.dir.state.damage().unmarked.remove(&path),
            Err(error) => Box::pin(self.dir.marks().mark_unreadable(&path, error)).await,
        }
        read
    }

    /// Compresses, encrypts and writes the content of `object`.
    pub(crate) async fn write_at(
        self,
        path: Path,
        object: Object,
        content: Bytes,
    ) -> Result<Object, BackupError> {
        Ok(self.pack_and_write(path, object, content).await?.0)
    }

    /// Returns the object that `content` becomes under the current key, without its size in the
    /// bucket.
    pub(crate) fn describe(self, content: &[u8]) -> Object {
        let hash = Hash::of_bytes(content);
        let bytes = content.len() as u64;
        Object { hash, bytes, stored: 0, key: self.dir.keys().current_id() }
    }

    /// Returns the error for an object that a listing lacks.
    pub(crate) fn missing(self, object: &Object) -> BackupError {
        BackupError::Missing(self.dir.display_path(&self.path(&object.name())))
    }

    pub(crate) fn path(self, name: &str) -> Path {
        self.dir.root.clone().join(Directory::Objects).join(name)
    }

    /// Compresses, encrypts and writes content. Returns the object with its size in the bucket, and
    /// false if an intact copy was there already.
    async fn pack_and_write(
        self,
        path: Path,
        object: Object,
        content: Bytes,
    ) -> Result<(Object, bool), BackupError> {
        let hash = object.hash;
        let key = self.dir.keyring.key.clone();
        let packed = compute(content.len(), move || {
            // Without a key nothing would vouch for a single block, so the object is read whole.
            let is_read_by_range = key.is_some() && Block::has_magic(&content);
            let mut packed = if is_read_by_range { pack_raw(&content)? } else { pack(&content)? };
            if let Some(key) = key {
                key.seal(hash, &mut packed)?;
            }
            Ok(packed)
        });
        let packed = packed.await;
        let packed = packed
            .map_err(|error| error.to_string())
            .and_then(|packed| packed)
            .map_err(|why| BackupError::outage("packing", path.to_string(), why))?;

        let stored = packed.len() as u64;
        Ok(match self.dir.write_bytes(&path, packed.into()).await? {
            Written::Stored => (Object { stored, ..object }, true),
            Written::Kept(size) => (Object { stored: size as u64, ..object }, false),
        })
    }
}
