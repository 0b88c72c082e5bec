//! The archive watermark keeps retention from deleting records that no backup has.
//!
//! Watermarks are kept in memory only. After a restart or a return to an older copy of the volume,
//! the node waits for a new one. The IDs of their archive are stored.

use crate::{
    chain::{Chain, backfill::BackfillState},
    db::Database,
    error::StorageError,
    read::History,
    schema::CONSENSUS,
    sync::lock,
};
use cretoai_types::{Hash, Sequence, encode};
use rocksdb::WriteBatch;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

/// How long a watermark is valid. It expires because a source that has stopped cannot withdraw it.
const LEASE: Duration = Duration::from_hours(2);
const ARCHIVE_IDS: &[u8] = b"retention/archive";

/// The range of records that a verified backup contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// The first sequence.
    pub first: Sequence,
    /// The last sequence.
    pub last: Sequence,
    /// The chain hash after the last record.
    pub chain_hash: Hash,
}

#[derive(Default)]
pub(crate) struct Watermarks {
    required: bool,
    is_backfill_stalled: bool,
    by_source: BTreeMap<u8, (Watermark, Instant)>,
    /// The last record of the batch that the running call of `prune` was not allowed to delete.
    refused: Option<Sequence>,
    /// The last record of the batch that the previous call was not allowed to delete.
    awaited: Option<Sequence>,
}

/// Tracks which records a verified backup has, and so which ones may be pruned.
pub struct ArchiveGuard {
    db: Arc<Database>,
    chain: Arc<Chain>,
    backfill: Arc<BackfillState>,
    history: Arc<History>,
    watermarks: Mutex<Watermarks>,
}

impl ArchiveGuard {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        backfill: &Arc<BackfillState>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            backfill: Arc::clone(backfill),
            history: Arc::clone(history),
            watermarks: Mutex::default(),
        }
    }

    /// Records which batch, if any, waits for a backup after a call of `prune`. While retention is
    /// paused (`is_held`) that call checks no batch, so the earlier one still waits.
    pub(super) fn finish_pruning(&self, is_held: bool) {
        let mut watermarks = lock(&self.watermarks);
        watermarks.awaited = watermarks.refused.take().or(watermarks.awaited.filter(|_| is_held));
    }

    /// Replaces or withdraws the watermark of one source.
    pub fn set_watermark(&self, source: u8, watermark: Option<Watermark>) {
        let by_source = &mut lock(&self.watermarks).by_source;
        match watermark {
            Some(watermark) => by_source.insert(source, (watermark, Instant::now())),
            None => by_source.remove(&source),
        };
    }

    /// Returns the IDs of the archive that this store prunes against. The set is empty until a
    /// watermark has named one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn archive_ids(&self) -> Result<BTreeSet<String>, StorageError> {
        Ok(self.db.get(CONSENSUS, ARCHIVE_IDS)?.unwrap_or_default())
    }

    /// Stores the IDs of that archive durably. Withdraws all watermarks, because they may belong to
    /// the previous archive.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn set_archive_ids(&self, ids: &BTreeSet<String>) -> Result<(), StorageError> {
        lock(&self.watermarks).by_source.clear();
        let mut batch = WriteBatch::default();
        self.db.put(&mut batch, CONSENSUS, ARCHIVE_IDS, &encode(ids))?;
        self.db.commit(batch, true)
    }

    /// Notes whether the backfill lacks space or peers. Retention may then end it even if no backup
    /// has the records that are still to be copied: they stay on the peers, under the same guard.
    pub fn set_backfill_stalled(&self, is_stalled: bool) {
        lock(&self.watermarks).is_backfill_stalled = is_stalled;
    }

    /// Returns the sequence up to which a backup has all records of this store.
    ///
    /// A watermark counts only if its lease is valid, it leaves out no older record, and its chain
    /// hash matches this store's.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn archived(&self) -> Result<Option<Sequence>, StorageError> {
        let watermarks = lock(&self.watermarks).by_source.clone();
        let first = self.chain.first()?;
        let mut archived = None;
        let unexpired = watermarks
            .values()
            .filter(|(_, set_at)| set_at.elapsed() < LEASE)
            .map(|(mark, _)| *mark);

        // Pruning ends a backfill, so the backup must also have what is still to be copied.
        let is_copying =
            self.backfill.backfill_base()?.is_some() && !lock(&self.watermarks).is_backfill_stalled;
        let oldest = if is_copying { Sequence(1) } else { first };

        for watermark in unexpired.filter(|mark| mark.first <= oldest && first <= mark.last) {
            let decision = match self.history.decision(watermark.last) {
                Err(error) if error.is_damage() => None,
                decision => decision?,
            };
            if decision.is_some_and(|decision| decision.chain_hash == watermark.chain_hash) {
                archived = archived.max(Some(watermark.last));
            }
        }
        Ok(archived)
    }

    /// Sets what [`Self::requires_archived`] reports until the next pruning.
    pub fn set_require_archived(&self, require_archived: bool) {
        lock(&self.watermarks).required = require_archived;
    }

    /// Returns true if pruning stops at the watermark.
    #[must_use]
    pub fn requires_archived(&self) -> bool {
        lock(&self.watermarks).required
    }

    /// Returns true if records are due for deletion but wait for a backup.
    #[must_use]
    pub fn is_pruning_blocked(&self) -> bool {
        let awaited = lock(&self.watermarks).awaited;
        awaited.is_some() && awaited > self.archived().unwrap_or_default()
    }

    /// Returns true if the records up to `last`, which are due, may be deleted. Remembers a denial
    /// for [`Self::is_pruning_blocked`].
    pub(super) fn may_prune(&self, last: Sequence) -> Result<bool, StorageError> {
        let is_allowed = !self.requires_archived() || self.archived()? >= Some(last);
        lock(&self.watermarks).refused = (!is_allowed).then_some(last);
        Ok(is_allowed)
    }
}
