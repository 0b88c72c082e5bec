//! Checks and repairs of the files of a database, before RocksDB opens it.

pub(super) mod files;
pub(super) mod log_format;
pub(super) mod manifest;
pub(super) mod power_loss;
pub(super) mod wal;
