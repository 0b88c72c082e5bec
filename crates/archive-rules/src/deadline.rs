//! Decides when records are overdue.
//!
//! A record's *deadline* is its time plus the age. Expiry always takes longer than that, because
//! whole objects expire, backups name them for a while, and the trash has its delay.
//!
//! A record is overdue once it is past its deadline by the delay and a margin. The margin is two
//! more delays, and at least a week. For example, with an age of 60 days and the default delay of 7,
//! a record is overdue after 81 days.

const DAY_MS: u64 = 86_400_000;

/// Returns the time before which records are overdue. Times are in milliseconds.
#[must_use]
pub fn overdue_before(now: u64, max_age_days: u64, delay: u64) -> u64 {
    let margin = delay.saturating_mul(2).max(7 * DAY_MS);
    let age = max_age_days.saturating_mul(DAY_MS);
    now.saturating_sub(age).saturating_sub(delay).saturating_sub(margin)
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
}
