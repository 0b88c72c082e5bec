//! Derives the status and conditions about a cluster's backup destination, a bucket.
//!
//! Scheduled backups save the whole chain and verify it, and the archiver uploads each new record
//! in between. Other features depend on the bucket: pruning of old records from the validators, the
//! history reader that serves them afterwards, and the recovery file that opens the bucket. The
//! parent's module `components` calls these modules when their checks are due.
//!
//! Each condition has its module:
//!
//! - BackupHealthy: `backups`, with the help of `missed_backup` and `rereads`.
//! - ContinuousArchiving: `lag`, from the reports that `archive` collects.
//! - HistoryAvailable: `archive`.
//! - Witnessed, whether outside servers cosign the chain's hashes: `anchors`.
//! - PruningBlocked: `pruning`.
//! - RecoveryFileCurrent, whether a person has saved the current keys: `recovery_file`.
//! - Superseded, whether the chain has been restored elsewhere: `successors`.

pub(super) mod anchors;
pub(super) mod archive;
pub(crate) mod backups;
pub(super) mod lag;
pub(crate) mod missed_backup;
pub(super) mod pruning;
pub(super) mod recovery_file;
pub(crate) mod rereads;
pub(super) mod successors;
