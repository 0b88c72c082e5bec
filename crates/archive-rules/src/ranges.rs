//! Ranges of record sequences.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// Consecutive records, by their first and last sequence.
pub type Records = RangeInclusive<u64>;

/// Whether two ranges have a record in common.
#[must_use]
pub fn overlap(one: &Records, other: &Records) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}

/// Whether each of the `wanted` records is in one of `ranges`, which may be in any order.
#[must_use]
pub fn covers(ranges: impl IntoIterator<Item = Records>, wanted: &Records) -> bool {
    let mut ranges: Vec<_> = ranges.into_iter().map(RangeInclusive::into_inner).collect();
    ranges.sort_unstable();
    let mut next = *wanted.start();
    for (first, last) in ranges {
        if (first..=last).contains(&next) {
            if last >= *wanted.end() {
                return true;
            }
            next = last + 1;
        }
    }
    wanted.is_empty()
}

/// Returns the number of records that are in any of `ranges`, which may overlap.
#[must_use]
pub fn count(ranges: impl IntoIterator<Item = Records>) -> u64 {
    let mut ranges: Vec<_> = ranges.into_iter().map(RangeInclusive::into_inner).collect();
    ranges.sort_unstable();
    let (mut count, mut next) = (0, 0);
    for (first, last) in ranges {
        let end = last.saturating_add(1);
        count += end.saturating_sub(first.max(next));
        next = next.max(end);
    }
    count
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
mod tests {
    use super::*;

    fn all_ranges() -> impl Iterator<Item = Records> {
        (0..5).flat_map(|first| (0..5).map(move |last| first..=last))
    }

    #[test]
    fn count_agrees_with_a_test_of_each_record() {
        for one in all_ranges() {
            for other in all_ranges() {
                let held = (0..5).filter(|record| one.contains(record) || other.contains(record));
                assert_eq!(count([one.clone(), other.clone()]), held.count() as u64);
            }
        }
    }

    #[test]
    fn covers_agrees_with_a_test_of_each_record() {
        for one in all_ranges() {
            for other in all_ranges() {
                for wanted in all_ranges() {
                    let is_held = |record| one.contains(&record) || other.contains(&record);
                    let expected = wanted.clone().all(is_held);
                    let ranges = [one.clone(), other.clone()];
                    assert_eq!(covers(ranges, &wanted), expected, "{one:?} {other:?} {wanted:?}");
                }
            }
        }
        assert!(covers([0..=u64::MAX], &(7..=u64::MAX)));
    }

    #[test]
    fn ranges_overlap_if_they_share_a_record() {
        for one in all_ranges().filter(|range| !range.is_empty()) {
            for other in all_ranges().filter(|range| !range.is_empty()) {
                let expected = one.clone().any(|record| other.contains(&record));
                assert_eq!(overlap(&one, &other), expected, "{one:?} {other:?}");
            }
        }
    }
}
