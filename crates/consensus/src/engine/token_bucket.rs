//! A rate limit with bursts.

use std::time::Duration;

/// A token bucket that gains one token each `interval` and holds `BURST` of them.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    /// When the bucket is full again.
    full: Duration,
}

/// The number of events that may follow each other without a pause.
const BURST: u32 = 4;

impl TokenBucket {
    /// When the next token is available.
    pub(super) fn next(&self, interval: Duration) -> Duration {
        self.full.saturating_sub(interval * (BURST - 1))
    }

    /// Takes a token. An empty bucket incurs no debt.
    pub(super) fn take(&mut self, now: Duration, interval: Duration) {
        self.full = (self.full.max(now) + interval).min(now + interval * BURST);
    }
}
