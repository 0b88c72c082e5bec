//! Keeps the archiver's requests constant in a bucket that refuses deletes.
//!
//! There, each merge leaves a backup and its increments behind. Pruning marks such a backup as
//! superseded, and the archiver reads neither again. Every other reader ignores the marks, so
//! nobody can hide a backup from a restore with them.

use super::{Listed, Repository};
use crate::BackupError;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

pub(super) const DIRECTORY: &str = "superseded";

impl Repository {
    /// A view without the superseded backups, and without the increments that
    /// [`Self::skip_increments_before`] excludes.
    pub fn without_superseded(self) -> Self {
        Self { first_increment: Some(Arc::default()), ..self }
    }

    /// The view of everything.
    pub fn with_superseded(&self) -> Self {
        Self { first_increment: None, ..self.clone() }
    }

    /// Makes this view list only the increments from the sequence `first` on.
    pub fn skip_increments_before(&self, first: u64) {
        self.first_increment.iter().for_each(|it| it.store(first, Ordering::Relaxed));
    }

    pub(crate) fn first_increment(&self) -> u64 {
        self.first_increment.as_ref().map_or(0, |it| it.load(Ordering::Relaxed))
    }

    /// The IDs of the backups that this view leaves out.
    pub(crate) async fn hidden(&self) -> Result<BTreeSet<String>, BackupError> {
        if self.first_increment.is_none() {
            return Ok(BTreeSet::new());
        }
        Ok(self.list(DIRECTORY).await?.into_iter().map(|(id, _)| id).collect())
    }

    /// Removes the marks of backups that are gone. A retention policy releases a mark later than
    /// its backup.
    pub(crate) async fn remove_stale_marks(&self, backups: &[Listed]) -> Result<(), BackupError> {
        if self.first_increment.is_none() {
            for (id, _) in self.list(DIRECTORY).await? {
                if backups.iter().all(|backup| backup.id != id) {
                    self.remove(&self.path_in(DIRECTORY, &id)).await?;
                }
            }
        }
        Ok(())
    }

    /// Records that another backup has all records of this one.
    pub(crate) async fn mark_superseded(&self, id: &str) -> Result<(), BackupError> {
        self.mark(&self.path_in(DIRECTORY, id)).await
    }
}
