//! The small objects of continuous archiving. Each holds certified records, and the certificates
//! that prove them to a reader who has the records before.
//!
//! A name is only a hint for finding an increment; nothing counts before it is replayed.

use crate::{
    BackupError,
    key::KeyId,
    manifest::{MAX_OBJECT, Object, Summary},
    repository::{INCREMENTS, Repository},
};
use bytes::Bytes;
use cretoai_archive::{Increment, Lineage};
use cretoai_archive_rules::map::tail::reach;
use cretoai_types::{decode, encode};
use jiff::Timestamp;
use std::fmt;

/// The name of an increment: `FIRST-LAST-BYTES-HASH[.KEY]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncrementName {
    /// Its first sequence.
    pub first: u64,
    /// Its last sequence.
    pub last: u64,
    /// Its content.
    pub object: Object,
}

impl fmt::Display for IncrementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, object } = self;
        write!(f, "{first:020}-{last:020}-{}-{}", object.bytes, object.name())
    }
}

impl IncrementName {
    pub(crate) fn parse(text: &str, stored: u64) -> Option<Self> {
        let mut parts = text.split(['-', '.']);
        let mut number = || parts.next()?.parse::<u64>().ok();
        let (first, last, bytes) = (number()?, number()?, number()?);
        let hash = parts.next()?.parse().ok()?;
        let key = parts.next().map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;
        let object = Object { hash, bytes, stored, key };
        let name = Self { first, last, object };
        (bytes <= MAX_OBJECT && name.to_string() == text).then_some(name)
    }
}

/// The sequence up to which `increments`, in order, continue a backup without a gap, judging by
/// their names.
#[must_use]
pub fn continued_to(backup: &Summary, increments: &[IncrementName]) -> Option<u64> {
    let end = reach(backup.sequence, increments.iter().map(|name| name.first..=name.last));
    Some(end).filter(|end| *end > backup.sequence)
}

/// `lineage` up to the checkpoint of an increment, if that has one. It is not verified yet.
pub(crate) fn extend_lineage(lineage: &Lineage, increment: &Increment) -> Option<Lineage> {
    let mut lineage = lineage.clone().up_to(increment.checkpoint.clone()?);
    if let Some((chain, first)) = lineage.0.last_mut().zip(increment.epochs.first()) {
        chain.epochs.retain(|end| end.certificate.state.epoch < first.certificate.state.epoch);
        chain.epochs.extend_from_slice(&increment.epochs);
    }
    Some(lineage)
}

impl Repository {
    /// The increments that are encrypted with `key`, ordered by their first sequence.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn increments(&self, key: Option<KeyId>) -> Result<Vec<IncrementName>, BackupError> {
        let mut names = self.increments_from(0).await?;
        names.retain(|name| name.object.key == key);
        Ok(names)
    }

    /// The increments that the key ring decrypts, ordered by their first sequence.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn readable_increments(&self) -> Result<Vec<IncrementName>, BackupError> {
        let mut names = self.increments_from(0).await?;
        names.retain(|name| self.decrypts(name.object.key));
        Ok(names)
    }

    /// At least the increments that start at or after `first`, whatever their keys.
    pub async fn increments_from(&self, first: u64) -> Result<Vec<IncrementName>, BackupError> {
        let first = first.max(self.first_increment());
        let offset = (first > 0).then(|| format!("{first:020}"));
        let listed = self.list_after(INCREMENTS, offset).await?.into_iter();
        let mut names: Vec<_> =
            listed.filter_map(|(name, found)| IncrementName::parse(&name, found.size)).collect();
        names.sort_by_key(|name| (name.first, name.last));
        Ok(names)
    }

    /// Writes an increment. Every record that was certified before `complete_at` is in it or
    /// precedes it. The erasure orders that its replay found are written first.
    pub async fn put_increment(
        &self,
        (first, last): (u64, u64),
        complete_at: Timestamp,
        increment: &Increment,
    ) -> Result<IncrementName, BackupError> {
        if crate::guard!(OrdersPrecedeIncrement) {
            self.store_orders().await?;
        }
        let content = Bytes::from(encode(&(complete_at.as_millisecond(), increment)));
        let name = IncrementName { first, last, object: self.describe(&content) };
        let path = self.increment_path(&name.to_string());
        Ok(IncrementName { object: self.write_at(path, name.object, content).await?, ..name })
    }

    /// Returns the last sequence that the archiver has stored, and the time of that increment.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn last_increment(&self) -> Result<Option<(u64, Timestamp)>, BackupError> {
        let names = self.readable_increments().await?;
        let Some(name) = names.iter().max_by_key(|name| name.last) else {
            return Ok(None);
        };
        let (time, _) = self.increment(name).await?;
        Ok(Some((name.last, time)))
    }

    /// Reads an increment and its time. Its records are not verified yet.
    pub(crate) async fn increment(
        &self,
        name: &IncrementName,
    ) -> Result<(Timestamp, Increment), BackupError> {
        let path = self.increment_path(&name.to_string());
        let damaged = |why: String| BackupError::Damaged { object: self.shown(&path), why };
        let content = self.get_or_mark(path.clone(), &name.object, Some(name.object.bytes)).await?;
        let (time, increment) = decode(&content).map_err(|error| damaged(error.to_string()))?;
        let time = Timestamp::from_millisecond(time).map_err(|error| damaged(error.to_string()))?;
        Ok((time, increment))
    }
}
