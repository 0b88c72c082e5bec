//! Decides when the archiver reads old objects again.
//!
//! Only a read finds altered bytes. A merge reads no old object, so without scheduled backups such
//! damage would stay hidden while the nodes prune the last intact copies.
//!
//! 1. The archiver leaves the reads to the scheduled backups while one of them is recent.
//! 2. Otherwise it reads each object once per [`PERIOD_MS`], in one share a day.
//! 3. A share starts at the latest time up to which the reads are known to be done. A time in the
//!    future is from a wrong clock, and does not count.
//! 4. No share starts more than one period ago, because all objects are due then.
//!
//! For example, the last scheduled backup is of 1 March. On 9 March the archiver reads the objects
//! that were due in those eight days, and by 1 April it has read all.

const DAY_MS: i64 = 86_400_000;
/// The time within which each object is read once.
pub const PERIOD_MS: i64 = 30 * DAY_MS;
/// The age up to which a scheduled backup is recent. It allows for a weekly schedule.
const RECENT_MS: i64 = 8 * DAY_MS;

/// Applies rule 1 to the times of the verified backups that no archiver wrote. All times in this
/// module are in Unix milliseconds.
#[must_use]
pub fn is_left_to_backups(backups: &[i64], now: i64) -> bool {
    backups.iter().any(|made| now.saturating_sub(*made).saturating_abs() < RECENT_MS)
}

/// Returns the start of the next share, if that is due (rules 2 to 4). `done` has the times up to
/// which the reads are done.
#[must_use]
pub fn share_since(done: impl IntoIterator<Item = i64>, now: i64) -> Option<i64> {
    let passed = done.into_iter().filter(|done| *done <= now);
    let since = passed.fold(now.saturating_sub(PERIOD_MS), i64::max);
    (now.saturating_sub(since) >= DAY_MS).then_some(since)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 100 * DAY_MS;

    #[test]
    fn backup_within_eight_days_takes_the_reads_over() {
        for (day, expected) in [(91, false), (92, false), (93, true), (101, true), (400, false)] {
            assert_eq!(is_left_to_backups(&[0, day * DAY_MS], NOW), expected, "day {day}");
        }
    }

    #[test]
    fn share_is_due_daily_and_starts_at_the_latest_time_that_has_passed() {
        for (days, since) in [
            (&[][..], Some(70)),
            (&[20, 99], Some(99)),
            (&[20, 100], None),
            (&[80, 101], Some(80)),
            (&[20], Some(70)),
        ] {
            let done = days.iter().map(|day| day * DAY_MS);
            assert_eq!(share_since(done, NOW), since.map(|day: i64| day * DAY_MS), "{days:?}");
        }
    }
}
