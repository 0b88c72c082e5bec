//! A rate limit with bursts.

use cretoai_types::mutants::mutant;
use std::time::Duration;

/// A token bucket that gains one token each `interval` and holds `BURST` of them.
///
/// The interval may differ from call to call. The next token is never more than the current
/// interval after the last one taken.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    /// When the last token was taken.
    taken: Duration,
    /// The interval at that time.
    interval: Duration,
    /// How long the bucket then needed to fill, at that interval.
    refill: Duration,
}

/// The number of events that may follow each other without a pause.
const BURST: u32 = 4;

impl TokenBucket {
    /// When the next token is available.
    pub(super) fn next(&self, interval: Duration) -> Duration {
        self.full(interval).saturating_sub(interval * (BURST - 1))
    }

    /// Takes a token. An empty bucket incurs no debt.
    pub(super) fn take(&mut self, now: Duration, interval: Duration) {
        let refill = (self.full(interval).saturating_sub(now) + interval).min(interval * BURST);
        *self = Self { taken: now, interval, refill };
    }

    /// When the bucket is full again, if the missing tokens arrive at this interval.
    fn full(&self, interval: Duration) -> Duration {
        if interval == self.interval || mutant!(BucketNotRescaled) {
            return self.taken + self.refill;
        }
        let scaled = self.refill.as_nanos() * interval.as_nanos();
        let nanos = scaled.checked_div(self.interval.as_nanos()).unwrap_or_default();
        self.taken + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn after(tokens: u32, now: Duration, interval: Duration) -> TokenBucket {
        let mut bucket = TokenBucket::default();
        (0..tokens).for_each(|_| bucket.take(now, interval));
        bucket
    }

    #[test]
    fn bucket_allows_a_burst_and_incurs_no_debt() {
        assert_eq!(after(3, ms(1_000), ms(50)).next(ms(50)), ms(1_000));
        assert_eq!(after(4, ms(1_000), ms(50)).next(ms(50)), ms(1_050));
        assert_eq!(after(9, ms(1_000), ms(50)).next(ms(50)), ms(1_050));
    }

    #[test]
    fn empty_bucket_waits_one_current_interval() {
        let mut bucket = after(BURST, ms(1_000), ms(56));
        for interval in [0, 8, 56, 500] {
            assert_eq!(bucket.next(ms(interval)), ms(1_000 + interval));
        }
        bucket.take(ms(1_008), ms(8));
        assert_eq!(bucket.next(ms(8)), ms(1_016));
    }

    #[test]
    fn remaining_tokens_survive_a_change_of_the_interval() {
        for interval in [ms(8), ms(200)] {
            let mut bucket = after(2, ms(1_000), ms(56));
            bucket.take(ms(1_000), interval);
            assert_eq!(bucket.next(interval), ms(1_000));
            bucket.take(ms(1_000), interval);
            assert_eq!(bucket.next(interval), ms(1_000) + interval);
        }
    }

    #[test]
    fn zero_interval_uses_no_tokens() {
        assert_eq!(after(9, ms(1_000), Duration::ZERO).next(ms(50)), ms(850));
    }
}
