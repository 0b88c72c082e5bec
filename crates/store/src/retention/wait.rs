//! The reasons why a store keeps records that exceed a retention limit.

use cretoai_control::report::PruningWaitStatus;
use cretoai_types::Sequence;

/// The maximum number of records that retention deletes in one batch.
pub(crate) const RECORDS: u64 = 256;

/// Why the oldest records are still here, although they exceed a limit. A sequence is that of the
/// last record in the batch that is deleted next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PruningWait {
    /// A backup holds the records.
    #[error("a backup is reading the records")]
    BackupRunning,
    /// The archive watermark is below the batch.
    #[error("no verified backup has the records up to {0}; check the backups or the archiver")]
    NotArchived(Sequence),
    /// A joining node would need the batch.
    #[error(
        "joining nodes need the records up to {0} until a later snapshot is a minute older than \
         the newest record; an idle chain gets there only with further payloads"
    )]
    NoSnapshot(Sequence),
    /// The batch is old enough by the node's clock, but not by the chain's.
    #[error(
        "record {0} is not old enough by the time of the newest record; an idle chain's time \
         advances with its next payload"
    )]
    ChainTime(Sequence),
    /// The end of the batch is not decided yet, or is too young.
    #[error("records are deleted {RECORDS} at a time, and those up to {0} are not all due yet")]
    PartialBatch(Sequence),
    /// The store is being sealed and compacted, which may meet the size limit.
    #[error("the node is reclaiming space, which may meet the size limit without a deletion")]
    Reclaiming,
}

impl From<PruningWait> for PruningWaitStatus {
    fn from(wait: PruningWait) -> Self {
        let code = match wait {
            PruningWait::BackupRunning => "backup_running",
            PruningWait::NotArchived(_) => "not_archived",
            PruningWait::NoSnapshot(_) => "no_snapshot",
            PruningWait::ChainTime(_) => "chain_time",
            PruningWait::PartialBatch(_) => "partial_batch",
            PruningWait::Reclaiming => "reclaiming",
        };
        Self { code: code.to_owned(), detail: wait.to_string() }
    }
}
