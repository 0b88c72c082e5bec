//! The status and conditions of backups, of the archiver, and of what depends on them.

pub(super) mod anchors;
pub(super) mod archive;
pub(crate) mod backups;
pub(super) mod lag;
pub(crate) mod missed_backup;
pub(super) mod pruning;
pub(super) mod recovery_file;
pub(crate) mod rereads;
pub(super) mod successors;
