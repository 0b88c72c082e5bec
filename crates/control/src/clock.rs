//! The local wall clock.

use std::time::UNIX_EPOCH;

/// Unix milliseconds, or 0 before 1970.
#[must_use]
pub fn unix_ms() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
