//! Decides what a verification must read, and whether a backup may be marked as verified.
//!
//! The nodes prune against a verified backup, so its marker gives up their copies. It is therefore
//! written only with a [`Permit`], which only this module can make.
//!
//! 1. A verification may skip the objects that it shares with an earlier verified backup, its base.
//!    That holds only for an object that was last written before the base was published, because
//!    an object that replaces a lost one has the same name.
//! 2. A copy of a backup inherits the marker only if the source has it, and every object was read
//!    in the destination and is still listed as intact.
//! 3. A permit expires like any other [evidence](crate::evidence).
//!
//! For example, Monday's backup is verified, and then its second object is lost. Tuesday's backup
//! uploads that object again, and the bucket stores it wrongly. Both manifests name the same
//! objects up to Monday's end, so only the time of the write makes the verification read this one.

use crate::evidence::is_recent;
use core::time::Duration;

/// Whether a verification must read an object that it shares with its base (rule 1). Both times are
/// on the bucket's clock.
#[must_use]
pub fn is_rewritten<T: Ord>(written_at: &T, base_published_at: &T) -> bool {
    written_at > base_published_at
}

/// What a copy has observed of one backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    /// Whether the source has marked the backup as verified.
    pub is_verified: bool,
    /// Whether all its objects were read in the destination, and a listing shows them as intact.
    pub is_whole: bool,
}

/// The permission to mark one backup as verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The end of the reads that it rests on, on a monotonic clock.
    observed_at: Duration,
}

impl Permit {
    /// Returns the permit for a replay that has reached the backup's certificate at `ended_at`.
    #[must_use]
    pub const fn for_replay(ended_at: Duration) -> Self {
        Self { observed_at: ended_at }
    }

    /// Applies rule 2.
    #[must_use]
    pub fn for_copy(copied: Copied, listed_at: Duration) -> Option<Self> {
        (copied.is_verified && copied.is_whole).then_some(Self { observed_at: listed_at })
    }

    /// Whether it has not expired (rule 3).
    #[must_use]
    pub fn is_valid(self, now: Duration) -> bool {
        is_recent(self.observed_at, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::MAX_AGE;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_an_object_that_is_newer_than_the_base_is_read_again() {
        assert_eq!([4, 5, 6].map(|written_at| is_rewritten(&written_at, &5)), [false, false, true]);
    }

    #[test]
    fn only_a_whole_copy_of_a_verified_backup_gets_a_permit_and_that_expires() {
        let permit =
            |is_verified, is_whole| Permit::for_copy(Copied { is_verified, is_whole }, SECOND);
        assert_eq!([permit(false, false), permit(true, false), permit(false, true)], [None; 3]);
        let granted = Permit::for_replay(SECOND);
        assert_eq!(permit(true, true), Some(granted));
        assert_eq!([MAX_AGE, MAX_AGE + SECOND].map(|now| granted.is_valid(now)), [true, false]);
    }
}
