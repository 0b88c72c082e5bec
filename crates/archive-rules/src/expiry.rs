//! Decides up to which record the archive expires.
//!
//! 1. An age is counted on the earliest of several clocks, so that one that is ahead deletes
//!    nothing.
//! 2. Only whole objects of a backup expire, and no increment does.
//! 3. The last object that is old enough stays. An extract from the cutoff on starts its proof with
//!    the record before the period.
//!
//! For example, records expire after 365 days, and three of ten objects end before that time. The
//! cutoff is the end of the second object.

/// Returns the time from which all records stay (rule 1). All values are in milliseconds.
#[must_use]
pub fn horizon(clocks: impl IntoIterator<Item = u64>, max_age: u64) -> u64 {
    clocks.into_iter().min().map_or(0, |now| now.saturating_sub(max_age))
}

/// Returns the index of the last object that expires (rules 2 and 3). The first `old` ones end
/// before the horizon, and the first `backed_up` ones belong to a backup.
#[must_use]
pub fn last_expired(old: usize, backed_up: usize) -> Option<usize> {
    old.min(backed_up).checked_sub(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_clock_decides() {
        assert_eq!(horizon([900, 500, 700], 100), 400);
        assert_eq!((horizon([50], 100), horizon([], 0)), (0, 0));
    }

    #[test]
    fn last_old_object_and_all_increments_stay() {
        let expired = [(1, 10), (2, 10), (3, 10), (9, 4)].map(|(old, all)| last_expired(old, all));
        assert_eq!(expired, [None, Some(0), Some(1), Some(2)]);
    }
}
