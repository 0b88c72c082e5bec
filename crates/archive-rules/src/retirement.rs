//! Decides whether an earlier destination can be retired.
//!
//! An administrator who hears that may delete the whole bucket. The present destination therefore
//! takes its place only with a [`Permit`], which only this module can make.
//!
//! 1. The present destination must have each record that the earlier one can supply, unless that
//!    has expired.
//! 2. A hole of the earlier destination may still be repaired. It counts unless the present one has
//!    those records, or an administrator has accepted their loss on either side.
//! 3. A permit expires after seven days.
//!
//! For example, the earlier destination has records 1 to 90 and 171 to 200, and the present one has
//! 171 to 260. It needs 1 to 90, and then either 91 to 170 or the acceptance of their loss.

use crate::ranges::{Records, overlap};
use alloc::vec::Vec;
use core::time::Duration;

/// The time for which the comparison of two destinations counts.
const MAX_AGE: Duration = Duration::from_hours(168);

/// The state of some records in a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// They can be read.
    Readable,
    /// They are a hole.
    Hole,
    /// They are a hole that an administrator has accepted.
    Accepted,
}

/// What listings and reads have shown of the present destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The records of its ledger.
    pub records: Records,
    /// Whether the records before those have expired.
    pub starts_at_cutoff: bool,
    /// The holes among them.
    pub holes: Vec<(Records, State)>,
    /// The time of the last listing or pass of reads, on a monotonic clock.
    pub observed_at: Duration,
}

/// The permission to say that the earlier destination can be retired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    observed_at: Duration,
}

impl Permit {
    /// Whether it has not expired (rule 3).
    #[must_use]
    pub fn is_valid(self, now: Duration) -> bool {
        now.saturating_sub(self.observed_at) < MAX_AGE
    }
}

/// Applies rules 1 and 2 to the parts of the earlier destination.
///
/// # Errors
/// The first part that `target` lacks.
pub fn judge<T>(
    source: impl IntoIterator<Item = (T, Records, State)>,
    target: &Target,
) -> Result<Permit, T> {
    for (part, records, state) in source {
        let mut holes = target.holes.iter().filter(|(hole, _)| overlap(hole, &records));
        let is_lacking = match state {
            State::Readable => {
                (records.start() < target.records.start() && !target.starts_at_cutoff)
                    || records.end() > target.records.end()
                    || holes.next().is_some()
            }
            State::Hole => holes.any(|(_, state)| *state == State::Hole),
            State::Accepted => false,
        };
        if is_lacking {
            return Err(part);
        }
    }
    Ok(Permit { observed_at: target.observed_at })
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};
    use alloc::vec;

    fn target(starts_at_cutoff: bool) -> Target {
        let holes = vec![(30..=39, Hole), (50..=59, Accepted)];
        Target { records: 10..=90, starts_at_cutoff, holes, observed_at: Duration::from_secs(1) }
    }

    #[test]
    fn destination_stays_while_it_has_or_may_regain_a_record_that_the_other_lacks() {
        for (records, state, starts_at_cutoff, is_needed) in [
            (10..=29, Readable, false, false),
            (60..=90, Readable, false, false),
            (9..=29, Readable, false, true),
            (9..=29, Readable, true, false),
            (60..=91, Readable, true, true),
            (20..=30, Readable, false, true),
            (59..=60, Readable, false, true),
            (10..=29, Hole, false, false),
            (39..=40, Hole, false, true),
            (50..=59, Hole, false, false),
            (30..=39, Accepted, false, false),
        ] {
            let source = [("intact", 40..=49, Readable), ("part", records.clone(), state)];
            let lacking = judge(source, &target(starts_at_cutoff)).err();
            assert_eq!(lacking, is_needed.then_some("part"), "{records:?} {state:?}");
        }
    }

    #[test]
    fn permit_expires_with_the_observation() {
        let permit = judge([((), 10..=29, Readable)], &target(false));
        let is_valid = |now| permit.map(|permit| permit.is_valid(now));
        assert_eq!(is_valid(MAX_AGE), Ok(true));
        assert_eq!(is_valid(MAX_AGE + Duration::from_secs(1)), Ok(false));
    }
}
