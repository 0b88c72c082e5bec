//! Decides whether a backup counts.
//!
//! Three objects tell what has happened to a backup. A verification that succeeds writes a catalog
//! entry, and then the marker `verified`. One that finds a lost object writes the marker `damaged`,
//! and removes the marker `verified`. Any of the three may be lost.
//!
//! 1. The marker `verified` wins, because the marker `damaged` stays after a later success.
//! 2. A catalog entry stands in for a lost marker `verified`, but not for one that was removed.
//! 3. A damaged backup still counts. Otherwise one bad object would shorten the ledger.
//! 4. Only a backup that has passed a verification can justify a delete. Nobody has checked which
//!    records the objects of any other one hold.
//!
//! For example, Monday's backup has records 1 to 90, and Tuesday's has 1 to 200. On Wednesday, a
//! verification finds that the object with 91 to 170 is gone. Tuesday's backup still counts, so the
//! ledger ends at 200 and has a hole, and does not just end at 90.

/// The objects that the bucket lists for one backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The marker of a successful verification.
    pub verified: bool,
    /// The entry in the catalog.
    pub cataloged: bool,
    /// The marker of a failed verification.
    pub damaged: bool,
}

/// The state of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupState {
    /// No verification has come to a result.
    Unverified,
    /// Its last verification found a lost object.
    Damaged {
        /// Whether an earlier one has succeeded.
        was_verified: bool,
    },
    /// Its last verification has succeeded.
    Verified,
}

impl BackupState {
    /// Applies rules 1 and 2.
    #[must_use]
    pub const fn of(markers: Markers) -> Self {
        match markers {
            Markers { verified: true, .. } | Markers { cataloged: true, damaged: false, .. } => {
                Self::Verified
            }
            Markers { damaged: true, cataloged, .. } => Self::Damaged { was_verified: cataloged },
            Markers { .. } => Self::Unverified,
        }
    }

    /// Whether the backup names the end of the ledger and supplies records (rule 3).
    #[must_use]
    pub const fn counts(self) -> bool {
        !matches!(self, Self::Unverified)
    }

    /// Whether its intact objects may replace other copies of their records (rule 4).
    #[must_use]
    pub const fn justifies_deletes(self) -> bool {
        matches!(self, Self::Verified | Self::Damaged { was_verified: true })
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupState::*, *};

    #[test]
    fn each_combination_of_markers_has_its_state() {
        for (verified, cataloged, damaged, state, counts, justifies_deletes) in [
            (false, false, false, Unverified, false, false),
            (false, false, true, Damaged { was_verified: false }, true, false),
            (false, true, true, Damaged { was_verified: true }, true, true),
            (false, true, false, Verified, true, true),
            (true, false, false, Verified, true, true),
            (true, false, true, Verified, true, true),
            (true, true, false, Verified, true, true),
            (true, true, true, Verified, true, true),
        ] {
            let markers = Markers { verified, cataloged, damaged };
            assert_eq!(BackupState::of(markers), state, "{markers:?}");
            assert_eq!((state.counts(), state.justifies_deletes()), (counts, justifies_deletes));
        }
    }
}
