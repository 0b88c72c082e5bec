//! Operations on the store of a stopped node.

pub(super) mod format1;
pub(super) mod offline;
pub(super) mod rebuild;
mod rebuild_writer;
