//! Decides whether an object may be deleted.
//!
//! A manifest only claims that an object has some records, and a listing only shows its size. The
//! collector therefore deletes an object only with a [`Permit`], which only this module can make.
//!
//! 1. An object with records needs reads of other objects that together have all those records.
//! 2. A read counts for [`MAX_AGE`], and a permit expires with its oldest read.
//! 3. Certificates that no manifest names stay until a later backup is verified, because the
//!    records of a backup that has lost its manifest cannot be proved without them.
//! 4. An orphan that is lost may go once a listing shows an intact copy of every record.
//! 5. An orphan whose reads keep failing stays. Nobody knows what it holds, and it may return.
//! 6. Expired records need no other copy, but a read of the stored cutoff.
//!
//! For example, an orphan has records 171 to 200. The collector reads the object with 171 to 260,
//! and gets a permit. If that read fails, the orphan may be the last copy. All orphans stay then,
//! because its manifest needs them once it is recovered.
//!
//! Times are durations since any fixed moment, on a monotonic clock.

use crate::ranges::{Records, covers};
use core::time::Duration;

/// The time for which a read counts. Pruning after a change of the key reads the whole archive
/// before it deletes anything, which may take days.
pub const MAX_AGE: Duration = Duration::from_hours(7 * 24);

/// A successful read of an object, whose content has matched its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The records that a verified backup has in this object.
    pub records: Records,
    /// The time of the read.
    pub at: Duration,
}

/// The permission to delete one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The time of the oldest observation that it rests on.
    observed_at: Duration,
}

impl Permit {
    /// Applies rule 1 to an object of which `records` have not expired. For an object without such
    /// records, no read is needed.
    #[must_use]
    pub fn for_replaced(records: &Records, reads: &[Read], now: Duration) -> Option<Self> {
        let recent = || reads.iter().filter(|read| is_recent(read.at, now));
        let observed_at = recent().map(|read| read.at).min().unwrap_or(now);
        covers(recent().map(|read| read.records.clone()), records).then_some(Self { observed_at })
    }

    /// Returns the permit for objects that need no other copy, as was seen at `observed_at`. They
    /// are the certificates, the snapshot or the pages of a backup that another one has replaced,
    /// or their records end at or before a cutoff (rule 6).
    #[must_use]
    pub const fn for_unneeded(observed_at: Duration) -> Self {
        Self { observed_at }
    }

    /// Whether it has not expired (rule 2).
    #[must_use]
    pub fn is_valid(self, now: Duration) -> bool {
        is_recent(self.observed_at, now)
    }
}

/// Whether an observation of this time still counts (rule 2).
#[must_use]
pub fn is_recent(at: Duration, now: Duration) -> bool {
    now.saturating_sub(at) < MAX_AGE
}

/// The result of reading an orphan, which is an object that no manifest names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Orphan<'a> {
    /// It holds records.
    Records {
        /// Those that have not expired.
        records: Records,
        /// The reads of other objects with these records.
        reads: &'a [Read],
    },
    /// It holds certificates or a snapshot.
    Certificates,
    /// It holds something else, such as a part of an upload that was interrupted.
    Other,
    /// It is damaged, or needs a key that the program lacks.
    Lost {
        /// Whether a listing shows an intact copy of every record of the ledger.
        is_ledger_listed: bool,
    },
    /// Its reads keep failing.
    Failing,
}

/// What happens to an orphan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is deleted.
    Delete(Permit),
    /// It stays, because no backup is known to replace it.
    Keep,
    /// It may be the last copy of its records, so all orphans stay.
    LastCopy,
}

/// Judges an orphan. `has_successor` says that a verified backup was published after it.
#[must_use]
pub fn judge(orphan: &Orphan<'_>, has_successor: bool, now: Duration) -> Verdict {
    let is_redundant = match orphan {
        Orphan::Records { records, reads } => {
            let permit = Permit::for_replaced(records, reads, now);
            return permit.map_or(Verdict::LastCopy, Verdict::Delete);
        }
        Orphan::Certificates => has_successor,
        Orphan::Other => true,
        Orphan::Lost { is_ledger_listed } => has_successor && *is_ledger_listed,
        Orphan::Failing => false,
    };
    if is_redundant { Verdict::Delete(Permit { observed_at: now }) } else { Verdict::Keep }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn permit_needs_a_recent_read_of_each_record_and_expires_with_the_oldest() {
        let reads = [Read { records: 4..=9, at: 5 * SECOND }, Read { records: 1..=3, at: SECOND }];
        let permit = |records, now| Permit::for_replaced(&records, &reads, now);
        assert_eq!(permit(2..=10, 5 * SECOND), None);
        let granted = permit(2..=9, 5 * SECOND)
            .map(|permit| [MAX_AGE, MAX_AGE + SECOND].map(|now| permit.is_valid(now)));
        assert_eq!(granted, Some([true, false]));
        assert_eq!(permit(2..=9, MAX_AGE + SECOND), None);
        assert!(permit(4..=9, MAX_AGE + SECOND).is_some());
        assert_eq!(MAX_AGE.as_secs(), 604_800, "the manual states this limit");
    }

    #[test]
    fn orphan_goes_only_if_something_is_known_to_replace_it() {
        let reads = &[Read { records: 1..=9, at: SECOND }];
        let delete = Verdict::Delete(Permit::for_unneeded(SECOND));
        let expired = Records::new(5, 4);
        for (orphan, without_successor, with_successor) in [
            (Orphan::Records { records: 5..=9, reads }, delete, delete),
            (Orphan::Records { records: 5..=10, reads }, Verdict::LastCopy, Verdict::LastCopy),
            (Orphan::Records { records: expired, reads: &[] }, delete, delete),
            (Orphan::Certificates, Verdict::Keep, delete),
            (Orphan::Other, delete, delete),
            (Orphan::Lost { is_ledger_listed: true }, Verdict::Keep, delete),
            (Orphan::Lost { is_ledger_listed: false }, Verdict::Keep, Verdict::Keep),
            (Orphan::Failing, Verdict::Keep, Verdict::Keep),
        ] {
            let verdicts = [false, true].map(|has_successor| judge(&orphan, has_successor, SECOND));
            assert_eq!(verdicts, [without_successor, with_successor], "{orphan:?}");
        }
    }
}
