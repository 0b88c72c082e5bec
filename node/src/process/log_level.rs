//! The levels of the node's log, which the configuration may change while the node runs.

use cretoai_serve::logging::Log;
use std::sync::OnceLock;
use tracing_subscriber::{
    EnvFilter,
    fmt::{
        Formatter,
        format::{DefaultFields, Format},
    },
    reload::Handle,
};

/// The handle that changes the level of the process's log.
pub type Levels = Handle<EnvFilter, Formatter<DefaultFields, Format, Log>>;

/// Empty if `RUST_LOG` sets the levels.
static LEVELS: OnceLock<Levels> = OnceLock::new();

/// A filter that passes `level` and everything more severe.
#[must_use]
pub fn from(level: &str) -> EnvFilter {
    // This library warns of each malformed packet, and any stranger can send such packets.
    EnvFilter::new(format!("{level},stun_types=error"))
}

/// Lets the configuration change the level of the process's log.
pub fn follow(levels: Levels) {
    if LEVELS.set(levels).is_err() {
        tracing::warn!("the log level was initialised twice; keeping the first");
    }
}

/// Logs `level` and everything more severe, unless `RUST_LOG` sets the levels.
pub fn set(level: &str) {
    if let Some(levels) = LEVELS.get()
        && let Err(error) = levels.reload(from(level))
    {
        tracing::error!(%error, "cannot change the log level");
    }
}
