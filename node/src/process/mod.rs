//! The operating-system process: startup checks, log level, version, and how it ends.

pub(crate) mod cpus;
pub mod log_level;
pub mod preflight;
pub(crate) mod safety;
pub mod termination;
pub mod version;
