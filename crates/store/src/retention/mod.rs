//! Retention: the oldest records go, a bounded number at a time.
//!
//! The rule: nothing goes that a node needs which begins at the newest snapshot that is served.
//! The certificate and the last header of each epoch stay for ever, and so does evidence. A backup
//! reads a frozen copy, which keeps its own files. Damaged records go like all others. They would
//! otherwise keep all later ones here, and no other node may have them any more for a repair.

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

/// What a look at the oldest records did.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Deleted,
    /// Nothing was deleted. There is a reason if records exceed a limit.
    Kept(Option<PruningWait>),
}

/// The part of the records that node.toml asks to keep. At the least, all that a joining node needs
/// stays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Records are kept for so many milliseconds of the chain's time.
    pub age_ms: Option<u64>,
    /// The store has at most so many bytes, not counting those that it can reclaim.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Whether anything ever goes.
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

    /// Why the last call of [`Self::prune`] kept records that exceed a limit. This never waits for
    /// the disk.
    #[must_use]
    pub fn pruning_wait(&self) -> Option<PruningWait> {
        lock(&self.pruning_wait).filter(|_| !planted!(WaitUnreported))
    }

    fn set_pruning_wait(&self, wait: Option<PruningWait>) {
        *lock(&self.pruning_wait) = wait;
    }

    /// Deletes the oldest records, as many as fit one batch, if retention does not ask for them.
    /// Returns whether there may be more to delete.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn prune(&self, retention: Retention) -> Result<bool, StorageError> {
        self.prune_at(retention, u64::MAX)
    }

    /// As [`Self::prune`], but a record must also have reached its age at the local time `wall_ms`.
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

    fn delete_due(&self, retention: Retention, wall_ms: u64) -> Result<Step, StorageError> {
        // A node that begins at a snapshot waits for this, and not for tables to be written anew.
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

        let is_large = match retention.bytes {
            Some(limit) => self.size_limit.lasting_bytes()?.is_some_and(|lasting| lasting > limit),
            None => false,
        };

        let first = self.chain.first()?;
        let wait = |reason| {
            let is_due = is_large
                || (retention.age_ms.is_some()
                    && undamaged(self.history.record_at(first))?
                        .is_some_and(|oldest| is_old(&oldest, wall_ms)));
            Ok(Step::Kept(is_due.then_some(reason)))
        };

        if self.is_retention_held() {
            return wait(PruningWait::BackupRunning);
        }

        let needed =
            self.chain.served_snapshot(newest.time_ms)?.map(|needed| needed.state.sequence);
        let mut last = Sequence(first.0.saturating_add(RECORDS - 1));

        // The last record that goes tells where the others begin.
        let newest_to_go = loop {
            if last > newest.sequence {
                return wait(PruningWait::PartialBatch(last));
            }

            if Some(last) > needed {
                return wait(PruningWait::NoSnapshot(last));
            }

            if let Some(readable) = undamaged(self.history.record_at(last))? {
                break readable;
            }
            last = self.history.skip_damage(last);
        };

        // Either clock alone may be ahead.
        if !is_large && !is_old(&newest_to_go, wall_ms) {
            return wait(PruningWait::PartialBatch(last));
        }

        if !is_large && !is_old(&newest_to_go, newest.time_ms) {
            return wait(PruningWait::ChainTime(last));
        }

        if !self.archive_guard.may_prune(last)? {
            return Ok(Step::Kept(Some(PruningWait::NotArchived(last))));
        }

        self.deleter.delete_oldest(&genesis.genesis, first, last)?;
        Ok(Step::Deleted)
    }

    /// Keeps all records from [`crate::Chain::first`] on, for a reader of the live store.
    #[must_use]
    pub fn hold_retention(&self) -> RetentionHold {
        // Waits for a deletion in progress.
        let _pruning = self.chain.lock_pruning();
        RetentionHold { _holds: Arc::clone(&self.retention_holds) }
    }

    fn is_retention_held(&self) -> bool {
        Arc::strong_count(&self.retention_holds) > 1
    }

    /// Like [`Self::prune_at`]. With `require_archived` it stops at
    /// [`crate::ArchiveGuard::archived`].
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
        // A held retention does not find out what is due.
        let is_held = self.is_retention_held();
        if !retention.is_on() {
            self.set_pruning_wait(None);
        }
        let more = retention.is_on() && self.prune_at(retention, wall_ms)?;
        self.archive_guard.finish_pruning(is_held);
        Ok(more)
    }
}
