//! Plans the expiry of the oldest records.
//!
//! 1. An age is counted on the earliest of several clocks, so that one that is ahead deletes
//!    nothing.
//! 2. Only whole objects of a backup expire, and no increment does.
//! 3. The last object that is old enough stays. An extract from the cutoff on starts its proof with
//!    the record before the period.
//! 4. Only a later cutoff replaces the stored one, even if that is of another history.
//! 5. A cutoff is stored only once the chain has logged it. That takes a while, so the holds are
//!    checked before and after.
//! 6. An ancestor's records expire only on request. Those that a restore has discarded go once all
//!    that it has kept are gone, and only if they are as old.
//! 7. A backup adds no records to an object that would then span [`MAX_OBJECT_SPAN_MS`]. By rules 2
//!    and 3, a record outlives its age by the spans of two objects.
//!
//! For example, records expire after 365 days, and three of ten objects end before that time. The
//! cutoff is the end of the second object.

use alloc::vec::Vec;

/// The time from an object's first record within which later ones are added to it (rule 7).
pub const MAX_OBJECT_SPAN_MS: u64 = 86_400_000;

/// Whether records from `first_ms` to `last_ms` are too far apart to be joined (rule 7).
#[must_use]
pub const fn exceeds_object_span(first_ms: u64, last_ms: u64) -> bool {
    last_ms.saturating_sub(first_ms) >= MAX_OBJECT_SPAN_MS
}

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

/// A cutoff that the age of the records allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate<C> {
    /// The document that the caller would store.
    pub cutoff: C,
    /// The last sequence that would expire.
    pub sequence: u64,
    /// Whether that record is before the newest backup, and so may be an ancestor's.
    pub is_older: bool,
}

/// One step of an expiry. A step that fails ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<C> {
    /// Fail if another chain may need the records of an ancestor.
    CheckAncestors,
    /// Fail if a backup is held.
    CheckHolds,
    /// Fail if another cluster would inherit the cutoff.
    CheckOwners,
    /// Log the cutoff in the chain, and wait until that entry is archived.
    Announce(C),
    /// Store the cutoff in the bucket.
    Store(C),
    /// Delete the expired objects of the ancestors.
    RemoveAncestors,
}

/// Applies rules 4 to 6. `stored` is the sequence of the bucket's cutoff, or 0.
pub fn plan<C: Copy>(
    candidate: Option<Candidate<C>>,
    stored: u64,
    includes_ancestors: bool,
) -> Vec<Step<C>> {
    let mut steps = Vec::new();
    if let Some(Candidate { cutoff, is_older, .. }) = candidate.filter(|it| it.sequence > stored) {
        steps.extend(is_older.then_some(Step::CheckAncestors));
        steps.extend([Step::CheckHolds, Step::CheckOwners, Step::Announce(cutoff)]);
        steps.extend([Step::CheckHolds, Step::Store(cutoff)]);
    }
    if includes_ancestors {
        steps.extend([Step::CheckHolds, Step::RemoveAncestors]);
    }
    steps
}

/// The records of one ancestor that have expired (rule 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The last such sequence that belongs to the ledger.
    pub sequence: u64,
    /// Once all of those have expired, the time before which discarded records have too.
    pub discarded_before_ms: Option<u64>,
}

impl Expired {
    /// Applies a cutoff to an ancestor whose records after `end` were discarded.
    #[must_use]
    pub fn of_ancestor(end: u64, cutoff: u64, before_ms: u64) -> Self {
        let discarded_before_ms = (end <= cutoff).then_some(before_ms);
        Self { sequence: cutoff.min(end), discarded_before_ms }
    }

    /// Whether this includes records that end at `last`, and no later than `time_ms`.
    #[must_use]
    pub fn includes(self, last: u64, time_ms: u64) -> bool {
        last <= self.sequence || self.discarded_before_ms.is_some_and(|before| time_ms < before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_cutoff_is_stored_and_only_after_it_is_logged() {
        use Step::*;
        let at = |sequence, is_older| Some(Candidate { cutoff: (), sequence, is_older });
        let steps = [CheckHolds, CheckOwners, Announce(()), CheckHolds, Store(())];
        assert_eq!(plan(at(6, false), 5, false), steps);
        assert_eq!(plan(at(5, false), 5, false), []);
        let removal = [CheckHolds, RemoveAncestors];
        assert_eq!(plan(at(4, true), 5, true), removal);
        assert_eq!(plan(at(6, true), 5, true), [&[CheckAncestors][..], &steps, &removal].concat());
    }

    #[test]
    fn discarded_records_expire_by_their_age_once_the_kept_ones_have() {
        let partly = Expired::of_ancestor(10, 9, 100);
        assert_eq!([partly.includes(9, 500), partly.includes(10, 0)], [true, false]);
        for cutoff in [10, 20] {
            let wholly = Expired::of_ancestor(10, cutoff, 100);
            let cases = [(10, 500), (11, 99), (11, 100)];
            assert_eq!(cases.map(|(last, ms)| wholly.includes(last, ms)), [true, true, false]);
        }
    }

    #[test]
    fn object_closes_once_it_would_span_a_day() {
        let closes = [0, 86_400_004, 86_400_005].map(|last_ms| exceeds_object_span(5, last_ms));
        assert_eq!(closes, [false, false, true]);
    }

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
