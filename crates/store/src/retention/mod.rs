//! Deletes the oldest records when they exceed the age or size limit, one bounded batch at a time.
//!
//! Invariant: the records after the newest snapshot that may be served are never deleted, because a
//! joining node needs them. The certificate and the last header of each epoch are kept for ever,
//! and so is evidence. A backup reads a frozen copy, which keeps its own files.
//!
//! Damaged records are deleted like all others. They would otherwise block the deletion of all
//! later ones, and no peer may still have them for a repair.

pub(crate) mod clock;
pub(crate) mod delete;
pub(crate) mod size_limit;
pub(crate) mod wait;
pub(crate) mod watermark;

use crate::{
    chain::Chain,
    db::Database,
    error::{StorageError, undamaged},
    read::History,
    reclaim::Reclaimer,
    schema::{CONSENSUS, keys::STATE, rows::StoredRecord},
    sync::lock,
};
use cretoai_types::{ChainState, Sequence};
use delete::RecordDeleter;
use size_limit::{Reclaim, SizeLimit};
use std::sync::{Arc, Mutex};
use wait::{PruningWait, RECORDS};
use watermark::ArchiveGuard;

/// The result of one attempt to delete the oldest records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Deleted,
    /// Nothing was deleted. There is a reason if records exceed a limit.
    Kept(Option<PruningWait>),
}

/// The retention limits from node.toml. Whatever they are, the records that a joining node needs
/// are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The age at which records are deleted, in milliseconds of chain time.
    pub age_ms: Option<u64>,
    /// The maximum size of the store, not counting the bytes that it can reclaim.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Returns true if any limit is set.
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.age_ms.is_some() || self.bytes.is_some()
    }
}

/// Pauses retention until it is dropped.
pub struct RetentionHold {
    _holds: Arc<()>,
}

/// Decides which records retention deletes, and reports why others stay.
pub struct Pruner {
    db: Arc<Database>,
    chain: Arc<Chain>,
    history: Arc<History>,
    reclaimer: Arc<Reclaimer>,
    archive_guard: Arc<ArchiveGuard>,
    size_limit: Arc<SizeLimit>,
    deleter: Arc<RecordDeleter>,
    /// Each [`RetentionHold`] has a clone.
    retention_holds: Arc<()>,
    pruning_wait: Mutex<Option<PruningWait>>,
}

impl Pruner {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        history: &Arc<History>,
        reclaimer: &Arc<Reclaimer>,
        archive_guard: &Arc<ArchiveGuard>,
        size_limit: &Arc<SizeLimit>,
        deleter: &Arc<RecordDeleter>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            history: Arc::clone(history),
            reclaimer: Arc::clone(reclaimer),
            archive_guard: Arc::clone(archive_guard),
            size_limit: Arc::clone(size_limit),
            deleter: Arc::clone(deleter),
            retention_holds: Arc::default(),
            pruning_wait: Mutex::default(),
        }
    }

    /// Returns why the last call of [`Self::prune`] kept records that exceed a limit. Does no I/O.
    #[must_use]
    pub fn pruning_wait(&self) -> Option<PruningWait> {
        lock(&self.pruning_wait).filter(|_| !planted!(WaitUnreported))
    }

    fn set_pruning_wait(&self, wait: Option<PruningWait>) {
        *lock(&self.pruning_wait) = wait;
    }

    /// Deletes one batch of the oldest records, if they exceed a limit. Returns true if there may
    /// be more to delete.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune(&self, retention: Retention) -> Result<bool, StorageError> {
        self.prune_at(retention, u64::MAX)
    }

    /// Deletes one batch like [`Self::prune`], but a record must also have reached its age at the
    /// local time `wall_ms`.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune_at(&self, retention: Retention, wall_ms: u64) -> Result<bool, StorageError> {
        let mut step = self.delete_due(retention, wall_ms)?;
        if let Some(limit) = retention.bytes
            && step != Step::Deleted
            && !self.is_retention_held()
        {
            match self.size_limit.reclaim_for_limit(limit)? {
                Reclaim::NotDue => {}
                Reclaim::Continues => step = Step::Kept(Some(PruningWait::Reclaiming)),
                Reclaim::Measured => step = self.delete_due(retention, wall_ms)?,
            }
        }

        self.set_pruning_wait(if let Step::Kept(wait) = step { wait } else { None });

        self.reclaimer.free_segments(&self.chain.lock_pruning())?;
        if let Some(limit) = retention.bytes {
            self.reclaimer.free_tables(limit)?;
        }
        self.reclaimer.free_vertex_files(&self.chain.lock_pruning())?;
        Ok(matches!(step, Step::Deleted | Step::Kept(Some(PruningWait::Reclaiming))))
    }

    /// Deletes the next batch if it exceeds a limit, no joining node needs it, and the archive
    /// guard allows it. Otherwise returns the reason to wait.
    fn delete_due(&self, retention: Retention, wall_ms: u64) -> Result<Step, StorageError> {
        // Installing a snapshot waits for this lock, so it is not held during compactions.
        let _pruning = self.chain.lock_pruning();
        let Some((genesis, newest)) =
            self.chain.genesis()?.zip(self.db.get::<ChainState>(CONSENSUS, STATE)?)
        else {
            return Ok(Step::Kept(None));
        };

        let is_old = |stored: &StoredRecord, now_ms: u64| {
            let time_ms = stored.record.proposal.time_ms;
            retention.age_ms.is_some_and(|age_ms| time_ms.saturating_add(age_ms) < now_ms)
        };

        let is_over_size = match retention.bytes {
            Some(limit) => self.size_limit.lasting_bytes()?.is_some_and(|lasting| lasting > limit),
            None => false,
        };

        let first = self.chain.first()?;
        let wait = |reason| {
            let is_due = is_over_size
                || (retention.age_ms.is_some()
                    && undamaged(self.history.record_at(first))?
                        .is_some_and(|oldest| is_old(&oldest, wall_ms)));
            Ok(Step::Kept(is_due.then_some(reason)))
        };
        if self.is_retention_held() {
            return wait(PruningWait::BackupRunning);
        }

        let snapshot = self.chain.served_snapshot(newest.time_ms)?;
        let snapshot_sequence = snapshot.map(|snapshot| snapshot.state.sequence);
        let mut last = Sequence(first.0.saturating_add(RECORDS - 1));

        // The last record of the batch becomes the base, so it must be readable.
        let last_record = loop {
            if last > newest.sequence {
                return wait(PruningWait::PartialBatch(last));
            }
            if Some(last) > snapshot_sequence {
                return wait(PruningWait::NoSnapshot(last));
            }

            if let Some(readable) = undamaged(self.history.record_at(last))? {
                break readable;
            }
            last = self.history.skip_damage(last);
        };

        // Either clock alone may be ahead.
        if !is_over_size && !is_old(&last_record, wall_ms) {
            return wait(PruningWait::PartialBatch(last));
        }
        if !is_over_size && !is_old(&last_record, newest.time_ms) {
            return wait(PruningWait::ChainTime(last));
        }

        if !self.archive_guard.may_prune(last)? {
            return Ok(Step::Kept(Some(PruningWait::NotArchived(last))));
        }

        self.deleter.delete_oldest(&genesis.genesis, first, last)?;
        Ok(Step::Deleted)
    }

    /// Pauses retention, so that a reader of the live store finds all records from
    /// [`crate::Chain::first`] on.
    #[must_use]
    pub fn hold_retention(&self) -> RetentionHold {
        // Waits for a deletion in progress.
        let _pruning = self.chain.lock_pruning();
        RetentionHold { _holds: Arc::clone(&self.retention_holds) }
    }

    fn is_retention_held(&self) -> bool {
        Arc::strong_count(&self.retention_holds) > 1
    }

    /// Deletes one batch like [`Self::prune_at`]. With `require_archived`, records after
    /// [`crate::ArchiveGuard::archived`] are kept.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune_guarded(
        &self,
        retention: Retention,
        wall_ms: u64,
        require_archived: bool,
    ) -> Result<bool, StorageError> {
        self.archive_guard.set_require_archived(require_archived);

        // While retention is paused, pruning does not determine which records are due.
        let is_held = self.is_retention_held();
        if !retention.is_on() {
            self.set_pruning_wait(None);
        }

        let more = retention.is_on() && self.prune_at(retention, wall_ms)?;
        self.archive_guard.finish_pruning(is_held);
        Ok(more)
    }
}
