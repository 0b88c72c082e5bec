//! The wall clock, and times in Unix milliseconds, as nodes and the disruption budget count them.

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
    /// A clock that asks `now`.
    pub fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    /// The clock of this machine.
    #[must_use]
    pub fn system() -> Self {
        Self::new(Timestamp::now)
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }

    /// The current time in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        to_ms(self.now())
    }
}

/// A time, or 0 if that is before 1970.
pub(crate) fn to_ms(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or_default()
}

/// A time of Kubernetes, or nothing if that is before 1970.
#[must_use]
pub fn unix_ms(time: &Time) -> Option<u64> {
    u64::try_from(time.0.as_millisecond()).ok()
}
