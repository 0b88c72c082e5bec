//! Decides for how long evidence supports a watermark, which lets the nodes prune.
//!
//! 1. A program that reads the bucket needs a verified backup whose objects a listing has shown.
//! 2. Any other program may have marked one of them as unreadable since. The last look at the marks
//!    therefore counts only for [`MAX_MARKS_AGE`].
//! 3. The operator does not read the bucket, and relies on the verification of a backup. Beside an
//!    archiver, it stops after two hours, so that it does not vouch for an object that the archiver
//!    has found lost. Otherwise it stops after 35 days, which allows for a monthly schedule.
//! 4. Expired records are no gap, so a backup that starts at the cutoff covers the whole ledger.
//!
//! For example, a cluster without an archiver had its last backup on 1 March. From 5 April on, its
//! nodes prune nothing more until another backup is verified.

use core::time::Duration;

/// The age up to which a listing of the marks counts (rule 2).
pub const MAX_MARKS_AGE: Duration = Duration::from_secs(60);

/// Whether the operator still renews the watermark of a backup that was verified `age` ago (rule
/// 3).
#[must_use]
pub fn is_renewed(age: Duration, has_archiver: bool) -> bool {
    age <= Duration::from_hours(if has_archiver { 2 } else { 35 * 24 })
}

/// Returns the first sequence of the watermark of a backup that starts at `first` (rule 4).
#[must_use]
pub const fn first_sequence(first: u64, expired: u64) -> u64 {
    if first <= expired.saturating_add(1) { 1 } else { first }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_stops_at_the_limits_that_the_manual_states() {
        for (has_archiver, seconds) in [(true, 7_200), (false, 3_024_000)] {
            let renews = |seconds| is_renewed(Duration::from_secs(seconds), has_archiver);
            assert!(renews(seconds) && !renews(seconds + 1));
        }
    }

    #[test]
    fn backup_that_follows_the_cutoff_covers_the_start() {
        assert_eq!([89, 90, 91].map(|expired| first_sequence(91, expired)), [91, 1, 1]);
    }
}
