//! Lists, reads and writes increments: the small objects that the archiver writes between backups.

use super::{BlobStore, OrderStore};
use crate::{
    BackupError,
    dir::ChainDir,
    format::{Directory, increment::IncrementName, key::KeyId},
};
use bytes::Bytes;
use cretoai_archive::Increment;
use cretoai_types::{decode, encode};
use jiff::Timestamp;
use object_store::path::Path;

/// Reads and writes the increments of one chain.
#[derive(Clone, Copy)]
pub struct IncrementStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) blobs: BlobStore<'a>,
    pub(crate) orders: OrderStore<'a>,
    /// Listings leave out the increments that start before this sequence.
    pub(crate) first_listed: u64,
}

impl<'a> IncrementStore<'a> {
    /// Lists the increments that are encrypted with `key`, ordered by their first sequence.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list_with_key(
        self,
        key: Option<KeyId>,
    ) -> Result<Vec<IncrementName>, BackupError> {
        let mut names = self.list_from(0).await?;
        names.retain(|name| name.object.key == key);
        Ok(names)
    }

    /// Lists the increments that the key ring decrypts, ordered by their first sequence.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn list_readable(self) -> Result<Vec<IncrementName>, BackupError> {
        let mut names = self.list_from(0).await?;
        names.retain(|name| self.dir.keys().decrypts(name.object.key));
        Ok(names)
    }

    /// Lists at least the increments that start at or after `first`, whatever their keys. Those
    /// before the start of the repository's scope are left out.
    pub async fn list_from(self, first: u64) -> Result<Vec<IncrementName>, BackupError> {
        let first = first.max(self.first_listed);
        let offset = (first > 0).then(|| format!("{first:020}"));
        let listed = self.dir.list_after(Directory::Continuous, offset).await?.into_iter();

        let mut names: Vec<_> =
            listed.filter_map(|(name, meta)| IncrementName::parse(&name, meta.size)).collect();
        names.sort_by_key(|name| (name.first, name.last));
        Ok(names)
    }

    /// Writes an increment. Every record that was certified before `complete_at` is in it or
    /// precedes it. The erasure orders that its replay found are written first.
    pub async fn write(
        self,
        (first, last): (u64, u64),
        complete_at: Timestamp,
        increment: &Increment,
    ) -> Result<IncrementName, BackupError> {
        if crate::guard!(OrdersPrecedeIncrement) {
            self.orders.store().await?;
        }

        let content = Bytes::from(encode(&(complete_at.as_millisecond(), increment)));
        let name = IncrementName { first, last, object: self.blobs.describe(&content) };
        let path = self.path(&name.to_string());
        let object = self.blobs.write_at(path, name.object, content).await?;
        Ok(IncrementName { object, ..name })
    }

    /// Returns the last sequence that the archiver has stored, and the time of that increment.
    ///
    /// # Errors
    /// Those of `BlobStore::get`.
    pub async fn last(self) -> Result<Option<(u64, Timestamp)>, BackupError> {
        let names = self.list_readable().await?;
        let Some(name) = names.iter().max_by_key(|name| name.last) else {
            return Ok(None);
        };
        let (time, _) = self.get(name).await?;
        Ok(Some((name.last, time)))
    }

    /// Reads an increment and its time. Its records are not verified yet.
    pub(crate) async fn get(
        self,
        name: &IncrementName,
    ) -> Result<(Timestamp, Increment), BackupError> {
        let path = self.path(&name.to_string());
        let damaged =
            |why: String| BackupError::Damaged { object: self.dir.display_path(&path), why };
        let content =
            self.blobs.get_or_mark(path.clone(), &name.object, Some(name.object.bytes)).await?;

        let (time, increment) = decode(&content).map_err(|error| damaged(error.to_string()))?;
        let time = Timestamp::from_millisecond(time).map_err(|error| damaged(error.to_string()))?;
        Ok((time, increment))
    }

    pub(crate) fn path(self, name: &str) -> Path {
        self.dir.root.clone().join(Directory::Continuous).join(name)
    }
}
