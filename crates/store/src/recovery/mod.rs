//! Checks and repairs of the files of a database, before RocksDB opens it.

pub(crate) mod files;
mod log_format;
mod manifest;
pub(crate) mod power_loss;
pub(crate) mod wal;
