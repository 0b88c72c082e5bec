//! Decides where retention counts a backup from a clock that was ahead.
//!
//! Backups are ordered by their dates. A *postdated* one would therefore stay the newest until its
//! date, and keep records that have expired. The order only selects the candidates: each one still
//! goes only if a backup that stays has its records.
//!
//! 1. A backup is postdated if its date is more than a day ahead of this program's clock.
//! 2. An unverified backup keeps its place, because its verification may be under way.
//! 3. A postdated merged backup counts as the oldest, in a run that follows a verification.
//! 4. A scheduled backup keeps its place. This program's clock may be the wrong one, and people
//!    count on their newest states.
//!
//! For example, Monday's merge is dated next year. Once Tuesday's is verified, Monday's is outdated.

use crate::prune::{Backup, Summary};

/// The time by which a backup's date may be ahead of this program's clock.
const MAX_SKEW_MS: i64 = 86_400_000;

/// Applies rule 1. Times are in Unix milliseconds.
#[must_use]
pub const fn is_postdated(made_at: i64, now: i64) -> bool {
    made_at.saturating_sub(now) > MAX_SKEW_MS
}

/// Applies the other rules to `backups`, which are ordered by their dates, oldest first.
pub fn reorder<K>(backups: &mut [Backup<'_, K>], follows_verification: bool) {
    if follows_verification {
        // The sort is stable, so all other backups keep their order.
        backups.sort_by_key(|backup| !postdated(backup).is_some_and(|summary| summary.is_merged));
    }
}

/// Returns the summary of a backup that is verified and postdated.
fn postdated<'a, 'b, K>(backup: &'b Backup<'a, K>) -> Option<&'b Summary<'a, K>> {
    backup.summary.as_ref().filter(|summary| backup.is_verified && summary.is_postdated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{string::String, vec, vec::Vec};

    type Fixture = Backup<'static, ()>;

    /// Returns a verified scheduled backup of the records up to `end`.
    fn backup(id: &'static str, end: u64) -> Fixture {
        let summary = Summary {
            cluster: "x",
            records: 1..=end,
            key: (),
            is_too_old: false,
            is_merged: false,
            is_postdated: false,
        };
        Backup { id, is_verified: true, is_held: false, summary: Some(summary) }
    }

    fn with(mut backup: Fixture, change: impl FnOnce(&mut Summary<'static, ()>)) -> Fixture {
        if let Some(summary) = &mut backup.summary {
            change(summary);
        }
        backup
    }

    fn ahead(id: &'static str, end: u64) -> Fixture {
        with(backup(id, end), |summary| summary.is_postdated = true)
    }

    fn merged(backup: Fixture) -> Fixture {
        with(backup, |summary| summary.is_merged = true)
    }

    /// Returns the IDs in their new order.
    fn order(mut backups: Vec<Fixture>, follows_verification: bool) -> String {
        reorder(&mut backups, follows_verification);
        backups.iter().map(|backup| backup.id).collect()
    }

    #[test]
    fn date_may_be_a_day_ahead() {
        let dates = [i64::MIN, 1_000, 86_401_000, 86_401_001, i64::MAX];
        assert_eq!(dates.map(|date| is_postdated(date, 1_000)), [false, false, false, true, true]);
    }

    #[test]
    fn postdated_merges_are_the_oldest_only_after_a_verification() {
        let backups = [backup("a", 1), backup("b", 4), ahead("c", 2), ahead("d", 3)].map(merged);
        assert_eq!(order(backups.to_vec(), true), "cdab");
        assert_eq!(order(backups.to_vec(), false), "abcd");
    }

    #[test]
    fn unverified_and_unreadable_backups_keep_their_places() {
        let backups = vec![
            backup("a", 9),
            Backup { is_verified: false, ..ahead("b", 1) },
            Backup { is_verified: false, ..merged(ahead("c", 2)) },
            Backup { summary: None, ..ahead("d", 3) },
        ];
        assert_eq!(order(backups, true), "abcd");
    }

    #[test]
    fn slow_clock_leaves_scheduled_backups_in_their_order() {
        let backups = vec![backup("a", 1), backup("b", 2), ahead("c", 2), ahead("d", 3)];
        assert_eq!(order(backups, true), "abcd");
    }
}
