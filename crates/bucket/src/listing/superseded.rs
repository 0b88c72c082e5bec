//! Keeps the archiver's requests constant in a bucket that refuses deletes.
//!
//! There, each merge leaves a backup and its increments behind. Pruning marks such a backup as
//! superseded, and the archiver and the history reader skip it. An inventory that finds a hole
//! looks at such backups too. Every other program ignores the marks of its own chain, so nobody can
//! hide a backup from a restore with them.

use super::{Backups, Listed};
use crate::{BackupError, format::Directory};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

/// What a scope without the superseded backups leaves out.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    /// The sequence from which increments are listed.
    first_increment: AtomicU64,
    /// Whether the last listing of the backups found one that is marked as superseded.
    has_backups: AtomicBool,
    /// Whether a narrowed clone of the scope has left out a backup.
    is_narrowed: AtomicBool,
}

impl<'a> Backups<'a> {
    /// Limits this scope to the increments from the sequence `first` on. It has no effect on a
    /// scope that shows the superseded backups.
    pub fn skip_increments_before(self, first: u64) {
        if let Some(skipped) = &self.scope.skipped {
            skipped.first_increment.store(first, Ordering::Relaxed);
        }
    }

    /// Returns true if this scope ignores the marks of superseded backups.
    pub(crate) const fn shows_superseded(self) -> bool {
        self.scope.skipped.is_none()
    }

    /// Returns the sequence from which this scope lists increments.
    pub(crate) fn first_increment(self) -> u64 {
        self.scope
            .skipped
            .as_ref()
            .map_or(0, |skipped| skipped.first_increment.load(Ordering::Relaxed))
    }

    /// Lists the IDs of the superseded backups that this scope leaves out.
    pub(crate) async fn hidden(self) -> Result<BTreeSet<String>, BackupError> {
        let Some(skipped) = &self.scope.skipped else { return Ok(BTreeSet::new()) };
        let marks = self.dir.list(Directory::Superseded).await?;
        skipped.has_backups.store(!marks.is_empty(), Ordering::Relaxed);
        Ok(marks.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns true if this scope left out a backup when it last listed them. It sends no request.
    pub(crate) fn hides_backups(self) -> bool {
        self.scope
            .skipped
            .as_ref()
            .is_some_and(|skipped| skipped.has_backups.load(Ordering::Relaxed))
            || self.omits_backups()
    }

    /// Returns true if this scope or a clone of it has left out a backup because it is narrowed.
    pub(crate) fn omits_backups(self) -> bool {
        self.scope
            .skipped
            .as_ref()
            .is_some_and(|skipped| skipped.is_narrowed.load(Ordering::Relaxed))
            || self.omitted_up_to().is_some()
    }

    /// Records for all clones of this scope that a narrowed one has left out a backup.
    pub(crate) fn note_narrowed(self) {
        if let Some(skipped) = &self.scope.skipped {
            skipped.is_narrowed.store(true, Ordering::Relaxed);
        }
    }

    /// Removes the marks of backups that are gone. A retention policy releases a mark later than
    /// its backup.
    pub(crate) async fn remove_stale_marks(self, backups: &[Listed]) -> Result<(), BackupError> {
        if self.scope.skipped.is_none() {
            for (id, _) in self.dir.list(Directory::Superseded).await? {
                if backups.iter().all(|backup| backup.id != id) {
                    self.dir.remove(&self.dir.path_in(Directory::Superseded, &id)).await?;
                }
            }
        }
        Ok(())
    }
}
