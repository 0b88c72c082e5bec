//! Operations on the store of a stopped node.

pub(crate) mod offline;
pub(crate) mod peers;
mod rebuild;
mod rebuild_writer;
mod rescue;
