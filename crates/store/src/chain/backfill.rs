//! The durable state of a backfill, which copies the records below the base from peers.
//!
//! | key in `consensus` | value |
//! |---|---|
//! | `backfill` | [`Join`], after a snapshot |
//! | `restored/backfill` | the sequence of the [`Base`], on a node that replays a restored chain |
//! | `backfill/missing` | the newest record that the last backfill found on no peer, or 0 |
//!
//! The first two rows repeat the sequence of the base. Retention moves the base without updating
//! them, and that mismatch ends the copy. A backfill therefore stops at the node's retention
//! limits, subject to the same checks as pruning.

use super::{Chain, base::Base};
use crate::{
    db::Database,
    error::StorageError,
    schema::{CONSENSUS, keys::BASE},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_control::report::BackfillStatus;
use cretoai_types::{CheckpointCertificate, Hash, Sequence, Snapshot, encode};
use rocksdb::WriteBatch;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

const JOIN: &[u8] = b"backfill";
const RESTORED: &[u8] = b"restored/backfill";
const MISSING: &[u8] = b"backfill/missing";

/// The snapshot at which this node joined. The backfill copies the records up to it.
#[derive(BorshSerialize, BorshDeserialize)]
pub(crate) struct Join {
    /// The sequence of the base, as the snapshot or the backfill last set it.
    base: Sequence,
    pub(crate) certificate: CheckpointCertificate,
    /// The hash over all evidence up to the snapshot.
    pub(crate) evidence: Hash,
}

/// The progress of a backfill, in its rows and in counters that a status report reads.
pub struct BackfillState {
    db: Arc<Database>,
    chain: Arc<Chain>,
    /// The newest record that a backfill copies, or 0 if none is pending.
    backfill_end: AtomicU64,
    /// The newest record that the last backfill found on no peer, or 0.
    backfill_missing: AtomicU64,
    /// Whether the records of older chains are missing although there is no base yet.
    awaits_lineage: AtomicBool,
}

impl BackfillState {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            backfill_end: AtomicU64::default(),
            backfill_missing: AtomicU64::default(),
            awaits_lineage: AtomicBool::default(),
        }
    }

    /// Returns the number of older records that the last backfill found on no peer, until retention
    /// passes them. Does no I/O.
    #[must_use]
    pub fn missing_records(&self) -> Option<u64> {
        let is_finished = self.backfill_end.load(Ordering::Acquire) == 0;
        let missing = self.backfill_missing.load(Ordering::Relaxed);
        let is_retained = self.chain.pruned.load(Ordering::Relaxed) <= missing;
        (is_finished && missing > 0 && is_retained).then_some(missing)
    }

    /// Returns the progress of the pending backfill, if there is one. Does no I/O.
    #[must_use]
    pub fn backfill_status(&self) -> Option<BackfillStatus> {
        let end = self.backfill_end.load(Ordering::Relaxed);
        let remaining_records = match self.chain.pruned() {
            Some(first) => first.0 - 1,
            None if self.awaits_lineage.load(Ordering::Relaxed) => end,
            None => 0,
        };
        let copied_records = end.saturating_sub(remaining_records);
        (end > 0).then_some(BackfillStatus { copied_records, remaining_records })
    }

    /// Schedules a backfill, in the batch that installs a snapshot.
    pub(crate) fn put_join(
        &self,
        batch: &mut WriteBatch,
        Snapshot { certificate, state }: &Snapshot,
    ) -> Result<(), StorageError> {
        let join = Join {
            base: state.sequence,
            certificate: certificate.clone(),
            evidence: state.evidence,
        };
        self.db.put(batch, CONSENSUS, JOIN, &encode(&join))
    }

    /// Starts to report the backfill below a snapshot that was just written.
    pub(crate) fn publish_join(&self) -> Result<(), StorageError> {
        let end = self.join()?.map_or(0, |join| join.certificate.state.sequence.0);
        self.backfill_end.store(end, Ordering::Relaxed);
        Ok(())
    }

    /// Starts to report the records that the last backfill found on no peer.
    pub(crate) fn publish_missing(&self) -> Result<(), StorageError> {
        let missing = self.db.get(CONSENSUS, MISSING)?.unwrap_or_default();
        self.backfill_missing.store(missing, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the snapshot whose backfill is pending. Returns `None` under protocol 1, whose
    /// stores have no segments.
    pub(crate) fn join(&self) -> Result<Option<Join>, StorageError> {
        let Some(join) = self.db.get(CONSENSUS, JOIN)? else { return Ok(None) };
        Ok(self.chain.is_compact()?.then_some(join))
    }

    /// Returns the base, if a backfill or its snapshot was the last to move it.
    pub(crate) fn backfill_base(&self) -> Result<Option<Base>, StorageError> {
        let expected = self.join()?.map(|join| join.base).or(self.db.get(CONSENSUS, RESTORED)?);
        Ok(self.chain.base()?.filter(|base| Some(base.sequence) == expected))
    }

    /// Adds the new base to `batch`, and records that the backfill has moved it.
    pub(crate) fn put_backfill_base(
        &self,
        batch: &mut WriteBatch,
        base: &Base,
    ) -> Result<(), StorageError> {
        self.db.put(batch, CONSENSUS, BASE, &encode(base))?;
        match self.join()? {
            Some(join) => {
                self.db.put(batch, CONSENSUS, JOIN, &encode(&Join { base: base.sequence, ..join }))
            }
            None => self.db.put(batch, CONSENSUS, RESTORED, &encode(&base.sequence)),
        }
    }

    /// Adds the end of the backfill to `batch`. The records that it did not copy are recorded as
    /// missing, unless retention has ended it.
    pub(crate) fn delete_backfill(&self, batch: &mut WriteBatch) -> Result<(), StorageError> {
        let is_pruned = self.backfill_base()? != self.chain.base()?;
        let missing = if is_pruned { 0 } else { self.chain.first()?.0 - 1 };
        self.db.put(batch, CONSENSUS, MISSING, &encode(&missing))?;

        let family = self.db.family(CONSENSUS)?;
        batch.delete_cf(&family, JOIN);
        batch.delete_cf(&family, RESTORED);

        // After a snapshot the base stays, because a restart needs the snapshot's time.
        let base = self.chain.base()?;
        if base.is_some_and(|base| base.sequence == Sequence(0) && base.joined_ms.is_none()) {
            batch.delete_cf(&family, BASE);
        }
        Ok(())
    }

    /// Returns the newest record that the pending backfill copies, or 0 if none is pending.
    pub(crate) fn end(&self) -> Sequence {
        Sequence(self.backfill_end.load(Ordering::Relaxed))
    }

    pub(crate) fn publish_end(&self, end: Sequence) {
        self.backfill_end.store(end.0, Ordering::Relaxed);
    }

    /// Reports that no backfill is pending. Call it after [`Self::publish_missing`].
    pub(crate) fn publish_done(&self) {
        self.backfill_end.store(0, Ordering::Release);
    }

    pub(crate) fn set_awaits_lineage(&self, awaits_lineage: bool) {
        self.awaits_lineage.store(awaits_lineage, Ordering::Relaxed);
    }
}
