//! Decides which backup stands in for `latest` if a restore cannot reach its point there.
//!
//! A restore must end at a checkpoint. Few objects hold one, but each backup ends with one.
//!
//! 1. For a point before the start of `latest`, the longest backup that starts earlier stands in,
//!    unless the earlier records have expired.
//! 2. If the closest checkpoint of `latest` is before the point, the backups that end in between
//!    are tried, the closest one first.
//!
//! For example, Monday's backup has records 1 to 90. Tuesday's starts at 171, after a hole. A
//! restore of `latest` up to record 50 takes Monday's backup.

use crate::ranges::Records;
use alloc::vec::Vec;

/// Applies rule 1. `latest` starts at `first`, and the records up to `expired` have expired. Of
/// equally long `backups`, the last one wins.
pub fn stand_in<T>(
    backups: impl IntoIterator<Item = (T, Records)>,
    first: u64,
    expired: u64,
) -> Option<T> {
    if first.saturating_sub(1) <= expired {
        return None;
    }
    let earlier = backups.into_iter().filter(|(_, records)| *records.start() < first);
    earlier.max_by_key(|(_, records)| *records.end()).map(|(backup, _)| backup)
}

/// Applies rule 2 to the last sequences of backups. `latest` has a checkpoint at `reached`.
pub fn closer_ends<T: Ord>(
    ends: impl IntoIterator<Item = (u64, T)>,
    reached: u64,
    wanted: u64,
) -> Vec<(u64, T)> {
    let mut ends = Vec::from_iter(ends);
    ends.retain(|(end, _)| reached < *end && *end <= wanted);
    ends.sort_unstable_by(|one, other| other.cmp(one));
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_backup_that_starts_earlier_stands_in_for_records_that_have_not_expired() {
        let backups = || [('a', 1..=90), ('b', 41..=90), ('c', 1..=40), ('d', 171..=200)];
        assert_eq!(stand_in(backups(), 171, 169), Some('b'));
        assert_eq!(stand_in(backups(), 41, 0), Some('a'));
        assert_eq!(stand_in(backups(), 171, 170), None);
    }

    #[test]
    fn backups_between_the_checkpoint_and_the_point_are_tried_closest_first() {
        let ends = [(3, 'a'), (4, 'b'), (5, 'c'), (8, 'd'), (8, 'e'), (9, 'f')];
        assert_eq!(closer_ends(ends, 4, 8), [(8, 'e'), (8, 'd'), (5, 'c')]);
    }
}
