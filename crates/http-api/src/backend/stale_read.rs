//! The state that a stale read reflects, and the warning that reports its age.
//!
//! A *stale read* (`?stale=true`) is served by a server that may lack the newest *records*, the
//! numbered blocks of the ledger. It may thus miss new events, and show events that an *erasure
//! order* of the admins has hidden since.

use cretoai_control::clock::unix_ms;
use cretoai_search::Notice;
use jiff::{SignedDuration, Timestamp};

/// The state from which a server that may be behind serves a stale read. The `freshness` middleware
/// adds it to the extensions of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleRead {
    /// The number of the last record that the response reflects.
    pub sequence: u64,
    /// Events and erasure orders after this time may be missing, in Unix milliseconds.
    pub since_ms: u64,
}

impl StaleRead {
    /// Returns `since_ms` as a timestamp, rounded down to a second.
    pub(super) fn since(self) -> Timestamp {
        let seconds = i64::try_from(self.since_ms / 1_000).unwrap_or(i64::MAX);
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
    }

    /// Returns the warning that tells the caller how old the result may be.
    pub(super) fn warning(self) -> Notice {
        let age_seconds = unix_ms().saturating_sub(self.since_ms) / 1_000;
        let age = SignedDuration::from_secs(age_seconds.cast_signed());
        let message = format!(
            "this is a stale read, which may lack what was written or hidden after {} ({age:#} ago)",
            self.since()
        );
        Notice::new("stale", message)
    }
}
