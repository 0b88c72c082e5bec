//! Times in Unix milliseconds, as nodes and the disruption budget count them.

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};

/// The time of this machine.
#[must_use]
pub fn now_ms() -> u64 {
    to_ms(Timestamp::now())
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
