//! Decides when records are overdue, and when an expiry is so large that a person should look.
//!
//! A record's *deadline* is its time plus the age. Expiry always takes longer than that, because
//! whole objects expire, backups name them for a while, and the trash has its delay.
//!
//! 1. A record is overdue once it is past its deadline by the delay and a margin. The margin is two
//!    more delays, and at least a week.
//! 2. An expiry is large if the records that only the trash has span more than four delays, and
//!    more than 30 days. Ordinarily they span one delay.
//!
//! For example, with an age of 60 days and the default delay of 7, a record is overdue after 81
//! days. If that age is lowered to 6, the trash gets 54 days of records at once, which is large.

const DAY_MS: u64 = 86_400_000;

/// Returns the time before which records are overdue (rule 1). Times are in milliseconds.
#[must_use]
pub fn overdue_before(now: u64, max_age_days: u64, delay: u64) -> u64 {
    let margin = delay.saturating_mul(2).max(7 * DAY_MS);
    let age = max_age_days.saturating_mul(DAY_MS);
    now.saturating_sub(age).saturating_sub(delay).saturating_sub(margin)
}

/// Whether records from the time `first` to the time `last` make a large expiry (rule 2).
#[must_use]
pub fn is_large(first: u64, last: u64, delay: u64) -> bool {
    last.saturating_sub(first) > delay.saturating_mul(4).max(30 * DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_overdue_after_three_delays_and_at_least_a_week_more_than_one() {
        for (delay_days, overdue_days) in [(0, 67), (1, 68), (7, 81), (30, 150)] {
            let before = overdue_before(1000 * DAY_MS, 60, delay_days * DAY_MS);
            assert_eq!(before, (1000 - overdue_days) * DAY_MS, "with a delay of {delay_days}");
        }
        assert_eq!(overdue_before(1000 * DAY_MS, u64::MAX, 0), 0);
    }

    #[test]
    fn expiry_is_large_beyond_the_longer_of_30_days_and_four_delays() {
        for (delay_days, limit_days) in [(1, 30), (7, 30), (10, 40)] {
            let spans =
                [0, 1].map(|ms| is_large(5, 5 + limit_days * DAY_MS + ms, delay_days * DAY_MS));
            assert_eq!(spans, [false, true], "with a delay of {delay_days}");
        }
    }
}
