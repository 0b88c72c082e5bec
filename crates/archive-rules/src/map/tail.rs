//! Continues the map after the newest backup, where only increments have records.
//!
//! No manifest states where the increments end, so they are taken forwards, in the order of their
//! first records. A name is only a hint: the caller replays each increment before it counts.
//!
//! 1. An increment continues the map if it has the record after the map's end.
//! 2. The records before a later increment are a gap, and the map goes on after it.
//! 3. No gap is crossed if an increment that needs another key has some of its records. They are
//!    not lost.
//! 4. No gap is crossed after an invalid increment. That may be of another history, which the later
//!    ones would continue.
//!
//! For example, a backup ends at record 90, and the increments have 91 to 95 and 99 to 100. The map
//! continues to 95, has a gap from 96 to 98, and ends at 100.

use crate::ranges::Records;
use alloc::vec::Vec;

/// Returns the last record up to which `increments` continue `end` without a gap (rule 1).
#[must_use]
pub fn reach(end: u64, increments: impl IntoIterator<Item = Records>) -> u64 {
    increments.into_iter().fold(end, |end, records| {
        if *records.start() <= end.saturating_add(1) { end.max(*records.end()) } else { end }
    })
}

/// Decides which gaps among the increments the map crosses.
#[derive(Clone, Debug)]
pub struct Gaps {
    /// The records of the increments whose keys the program lacks.
    encrypted: Vec<Records>,
    has_invalid: bool,
}

impl Gaps {
    /// Starts with the records of the increments whose keys the program lacks.
    #[must_use]
    pub const fn new(encrypted: Vec<Records>) -> Self {
        Self { encrypted, has_invalid: false }
    }

    /// Notes that an increment has failed its replay (rule 4).
    pub const fn note_invalid(&mut self) {
        self.has_invalid = true;
    }

    /// Whether a map that ends at `end` crosses a gap to an increment that starts at `first`.
    #[must_use]
    pub fn crosses(&self, end: u64, first: u64) -> bool {
        let needs_key = |records: &Records| end < *records.end() && *records.start() < first;
        first > end.saturating_add(1) && !self.has_invalid && !self.encrypted.iter().any(needs_key)
    }
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn increments_reach_up_to_the_first_gap() {
        assert_eq!(reach(90, [80..=85, 88..=92, 93..=95, 93..=94, 97..=100]), 95);
        assert_eq!(reach(90, [92..=95]), 90);
    }

    #[test]
    fn gap_is_crossed_unless_it_needs_a_key_or_follows_an_invalid_increment() {
        for (encrypted, first, crosses) in [
            (vec![], 96, false),
            (vec![], 97, true),
            (vec![91..=95, 99..=100], 99, true),
            (vec![91..=96], 99, false),
            (vec![98..=100], 99, false),
        ] {
            let mut gaps = Gaps::new(encrypted);
            assert_eq!(gaps.crosses(95, first), crosses, "{gaps:?} {first}");
            gaps.note_invalid();
            assert!(!gaps.crosses(95, first));
        }
    }
}
