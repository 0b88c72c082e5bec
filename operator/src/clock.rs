//! The wall clock, and conversions to Unix milliseconds.
//!
//! That is the unit in which the nodes report times, and in which the operator works out whether a
//! node has been ready for long enough that another one may restart.

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use std::{fmt, sync::Arc};

/// The only source of wall-clock time in the operator. A test can replace it.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Clock").field(&self.now()).finish()
    }
}

impl Clock {
    /// Creates a clock that calls `now` for the time.
    pub fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    /// Returns the system clock.
    #[must_use]
    pub fn system() -> Self {
        Self::new(Timestamp::now)
    }

    /// Returns the current time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }

    /// Returns the current time in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        to_ms(self.now())
    }
}

/// Converts `time` to Unix milliseconds. Returns 0 for a time before 1970.
pub(crate) fn to_ms(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or_default()
}

/// Converts a Kubernetes time to Unix milliseconds. Returns `None` for a time before 1970.
#[must_use]
pub fn unix_ms(time: &Time) -> Option<u64> {
    u64::try_from(time.0.as_millisecond()).ok()
}
