//! The operating-system process: startup checks, log level, version and termination message.

pub(crate) mod cpus;
pub mod log_level;
pub mod preflight;
pub mod termination;
pub mod version;
