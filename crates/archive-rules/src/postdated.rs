//! Decides where retention counts a backup from a clock that was ahead.
//!
//! Backups are ordered by their dates. A *postdated* one would therefore stay the newest until its
//! date, and keep records that have expired. The order only selects the candidates: each one still
//! goes only if a backup that stays has its records.
//!
//! 1. A backup is postdated if its date is more than a day ahead of this program's clock.
//! 2. An unverified backup keeps its place, because its verification may be under way.
//! 3. A postdated merged backup counts as the oldest, in a run that follows a verification.
//! 4. People count on their newest scheduled backups, and this program's clock may be the wrong
//!    one. Such a backup therefore moves only as far as the ledger shows, which only grows: before
//!    its *successor*, the first verified backup of its cluster that has more records and is not
//!    postdated.
//! 5. It is too old once its successor is.
//!
//! For example, Monday's scheduled backup ends at record 90, and Wednesday's at 260. Tuesday's ends
//! at 200, and is dated next year. It counts between the two, so a count of 2 keeps it until
//! Thursday.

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

    for index in 0..backups.len() {
        let scheduled = postdated(&backups[index]).filter(|summary| !summary.is_merged);
        let Some(own) = scheduled else { continue };
        let Some((place, is_too_old)) = find_successor(&backups[..index], own) else { continue };

        if let Some(summary) = &mut backups[index].summary {
            summary.is_too_old |= is_too_old;
        }
        backups[place..=index].rotate_right(1);
    }
}

/// Returns the index of the successor of `own` among `backups`, and whether that is too old.
fn find_successor<K>(backups: &[Backup<'_, K>], own: &Summary<'_, K>) -> Option<(usize, bool)> {
    backups.iter().enumerate().find_map(|(index, backup)| {
        let other = backup.summary.as_ref()?;
        let is_successor = backup.is_verified
            && !other.is_postdated
            && other.cluster == own.cluster
            && other.records.end() > own.records.end();
        is_successor.then_some((index, other.is_too_old))
    })
}

/// Returns the summary of a backup that is verified and postdated.
fn postdated<'a, 'b, K>(backup: &'b Backup<'a, K>) -> Option<&'b Summary<'a, K>> {
    backup.summary.as_ref().filter(|summary| backup.is_verified && summary.is_postdated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prune::Plan;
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
    fn postdated_scheduled_backups_count_before_the_first_one_with_more_records() {
        let backups =
            vec![backup("a", 1), backup("b", 4), backup("c", 5), ahead("d", 2), ahead("e", 3)];
        assert_eq!(order(backups.clone(), true), "adebc");
        assert_eq!(order(backups, false), "adebc");
    }

    #[test]
    fn successor_is_verified_not_postdated_and_of_the_same_cluster() {
        let backups = vec![
            Backup { is_verified: false, ..backup("a", 9) },
            with(backup("b", 9), |summary| summary.cluster = "y"),
            ahead("c", 9),
            ahead("d", 1),
        ];
        assert_eq!(order(backups, true), "abcd");
    }

    #[test]
    fn postdated_backup_is_too_old_once_its_successor_is() {
        let old = with(backup("a", 2), |summary| summary.is_too_old = true);
        let mut backups = vec![old, backup("b", 4), ahead("c", 1), ahead("d", 3)];
        reorder(&mut backups, true);
        assert_eq!(Plan::new(backups, None, Some("b")).clusters[0].outdated, ["c", "a"]);
    }

    #[test]
    fn count_keeps_the_newest_states_whichever_clock_is_wrong() {
        // Each bit says whether one of five consecutive backups has a date in the future.
        for bits in 0..32_u64 {
            let made = ["a", "b", "c", "d", "e"].into_iter().zip(0_u64..).map(|(id, number)| {
                let is_ahead = (bits >> number) & 1 == 1;
                with(backup(id, number + 1), |summary| summary.is_postdated = is_ahead)
            });
            let mut backups = Vec::from_iter(made);
            backups.sort_by_key(|backup| postdated(backup).is_some());

            reorder(&mut backups, false);
            let plan = Plan::new(backups, Some(2), None);
            assert_eq!(plan.clusters[0].outdated, ["a", "b", "c"], "{bits:05b}");
        }
    }

    #[test]
    fn slow_clock_leaves_scheduled_backups_in_their_order() {
        let backups = vec![backup("a", 1), backup("b", 2), ahead("c", 2), ahead("d", 3)];
        assert_eq!(order(backups, true), "abcd");
    }
}
