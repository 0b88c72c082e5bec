//! Continuous archiving: newly certified records, read from the live store for a standing reader.

use super::response::{Pacer, write_blocks};
use crate::{
    metrics::Metrics,
    storage::{Storage, StorageError, run_nicer},
    sync::lock,
};
use cretoai_archive::{Increment, Lineage};
use cretoai_control::archiver::{ArchiveIdentity, PruningStatus, WatermarkSource};
use cretoai_store::Flag;
use cretoai_store::Watermark;
use cretoai_types::{Epoch, Genesis, Hash, Sequence, Snapshot};
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most concurrent reads. Each holds its whole response in memory.
const READS: usize = 2;
/// How much nicer than the node the encoding of an increment is. Like a flush it has seconds; at
/// the priority of sealing, a saturated node would exceed the permitted lag.
const NICE: i32 = 5;

/// The reason why an increment is not served.
#[derive(Debug, thiserror::Error)]
pub enum IncrementError {
    /// The next record is not kept. The first one that is follows.
    #[error("records before {0} are pruned here")]
    Pruned(Sequence),
    /// The store cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The node's side of continuous archiving.
pub struct Archiver {
    storage: Arc<Storage>,
    metrics: Arc<Metrics>,
    reader: Mutex<Option<Hash>>,
    reads: Arc<Semaphore>,
    /// Held from the comparison of an archive until its watermark is set.
    archive: Mutex<()>,
}

impl Archiver {
    pub(super) fn new(storage: Arc<Storage>, metrics: Arc<Metrics>) -> Self {
        Self {
            storage,
            metrics,
            reader: Mutex::default(),
            archive: Mutex::default(),
            reads: Arc::new(Semaphore::new(READS)),
        }
    }

    /// Replaces the key that may read.
    pub fn set_reader(&self, reader: Option<Hash>) {
        *lock(&self.reader) = reader;
        if reader.is_none() {
            self.storage.archive_guard().set_watermark(WatermarkSource::Archiver as u8, None);
        }
    }

    /// Notes that the chain has a bucket, which an erasure order must then reach too. A failure
    /// must not stop the backup of a damaged or full node. Blocks.
    pub fn note_backup(&self) {
        if let Err(error) = self.storage.database().set_flag(Flag::NeverBackedUp, false) {
            tracing::warn!(%error, "cannot record that this chain has backups");
        }
    }

    /// Returns `None` if this node was never backed up. Otherwise it returns the last sequence of a current
    /// watermark, or 0. Blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn backed_up(&self) -> Result<Option<u64>, StorageError> {
        let has_bucket = !self.storage.database().flag(Flag::NeverBackedUp)?;
        Ok(self.storage.archive_guard().archived()?.map(|last| last.0).or(has_bucket.then_some(0)))
    }

    /// Replaces or withdraws a watermark. Blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn set_watermark(
        &self,
        source: WatermarkSource,
        watermark: Option<Watermark>,
    ) -> Result<PruningStatus, StorageError> {
        if watermark.is_some() {
            self.note_backup();
        }
        self.storage.archive_guard().set_watermark(source as u8, watermark);
        Ok(PruningStatus {
            required: self.storage.archive_guard().requires_archived(),
            archived: self.storage.archive_guard().archived()?.map(|sequence| sequence.0),
            blocked: self.storage.archive_guard().is_pruning_blocked(),
            ..PruningStatus::default()
        })
    }

    /// As [`Self::set_watermark`]. If `archive` has not taken the place of the one that this node
    /// prunes against, the source's watermark is withdrawn instead.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn set_watermark_of(
        &self,
        archive: Option<&ArchiveIdentity>,
        source: WatermarkSource,
        watermark: Option<Watermark>,
    ) -> Result<PruningStatus, StorageError> {
        let _archive = lock(&self.archive);
        let Some(archive) = archive else { return self.set_watermark(source, watermark) };
        let (remembered, is_required) = (
            self.storage.archive_guard().archive_ids()?,
            self.storage.archive_guard().requires_archived(),
        );
        let awaited_archives = archive.awaited(&remembered);
        if !awaited_archives.is_empty() {
            let status = self.set_watermark(source, None)?;
            return Ok(if is_required {
                PruningStatus { awaited_archives, ..status }
            } else {
                status
            });
        }
        if is_required && remembered != archive.ids {
            self.storage.archive_guard().set_archive_ids(&archive.ids)?;
        }
        self.set_watermark(source, watermark)
    }

    /// Whether the holder of this key may read.
    #[must_use]
    pub fn admits(&self, key: Hash) -> bool {
        *lock(&self.reader) == Some(key)
    }

    /// A permit for one read, unless the limit of concurrent reads is reached.
    #[must_use]
    pub fn try_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.reads).try_acquire_owned().ok()
    }

    /// All certificates up to the stable checkpoint. Blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn lineage(&self) -> Result<Lineage, StorageError> {
        self.storage.chain().lineage()
    }

    /// The newest snapshot, if there is one. Blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn snapshot(&self) -> Result<Option<Snapshot>, StorageError> {
        self.storage.chain().newest_snapshot()
    }

    /// The certified records after `after`, and the ends of the epochs from `epoch` on. Blocks.
    ///
    /// # Errors
    /// [`IncrementError`].
    pub fn increment(
        &self,
        genesis: &Genesis,
        after: Sequence,
        epoch: Epoch,
    ) -> Result<Increment, IncrementError> {
        let _hold = self.storage.pruner().hold_retention();
        let (first, from) = (self.storage.chain().first()?, Sequence(after.0.saturating_add(1)));
        if from < first {
            return Err(IncrementError::Pruned(first));
        }
        let checkpoint = self.storage.chain().stable()?;
        let state = checkpoint.as_ref().map(|checkpoint| &checkpoint.state);
        let mut epochs = Vec::new();
        if let Some(state) = state.filter(|state| epoch < state.epoch) {
            epochs = self.storage.chain().epoch_ends(genesis, epoch, usize::MAX)?;
            epochs.retain(|end| end.certificate.state.epoch < state.epoch);
        }
        let last = state.map_or(genesis.opening(), |state| state.sequence);
        let blocks = at_low_priority(|| {
            let (mut blocks, mut pacer) = (Vec::new(), Pacer::new(Arc::clone(&self.metrics)));
            write_blocks(&self.storage, from..=last, checkpoint.as_ref(), |block, cost| {
                blocks.extend_from_slice(block.as_bytes());
                pacer.count(cost);
                true
            })?;
            Ok::<_, StorageError>(blocks)
        })?;
        Ok(Increment { chain_id: genesis.chain_id(), first, epochs, checkpoint, blocks })
    }
}

/// Runs `work` on a thread that yields to consensus, or on this one if none can be started.
fn at_low_priority<T: Send>(work: impl Fn() -> T + Sync) -> T {
    run_nicer("creto-increment", NICE, &work).unwrap_or_else(|_| work())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{NICE, at_low_priority};
    use rustix::process::getpriority_process;

    #[test]
    fn work_runs_at_a_lower_priority_and_the_caller_keeps_its_own() {
        let priority = || getpriority_process(None).unwrap();
        let own = priority();
        assert_eq!(at_low_priority(priority), (own + NICE).min(19));
        assert_eq!(priority(), own);
    }
}
