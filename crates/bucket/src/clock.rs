//! The wall clock by which backups and objects age, expire and are scheduled.
//!
//! A [`Repository`](crate::repository::Repository) carries it. Waits and timeouts use Tokio's
//! monotonic clock, which tests can pause.

use jiff::Timestamp;
use std::{
    fmt::Debug,
    hash::{BuildHasher, RandomState},
};

/// A source of wall time. It may jump in either direction.
pub trait Clock: Debug + Send + Sync {
    /// Returns the current time.
    fn now(&self) -> Timestamp;

    /// Returns a number that no other call returns. A simulation replaces it to stay reproducible.
    fn nonce(&self) -> u64 {
        RandomState::new().hash_one(self.now())
    }
}

/// The clock of the operating system.
#[derive(Debug)]
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// Converts a record's time in Unix milliseconds.
#[must_use]
pub fn timestamp(time_ms: u64) -> Timestamp {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}
