//! The result of a request to delete for good, with the reason if the object stays.

use crate::store::Records;

/// What has happened to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is gone.
    Deleted,
    /// It stays for this reason. It holds these records, unless it has none or cannot be decoded.
    Kept(Reason, Option<Records>),
    /// It stays, because it is neither an increment nor an entry that is due.
    NotDue,
}

/// The reason why an object stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// No other copy of something in it could be read.
    LastCopy,
    /// The archive has another record with the sequence of one of its records.
    Fork,
    /// A cutoff covers the sequence of one of its records, but not that record's time.
    WrongCutoff,
    /// It does not match its hash.
    Damaged,
    /// Its reads keep failing, or it is in an archive storage class. It may be intact.
    Unreadable,
    /// It needs a key that the ring lacks, or has an unknown format.
    Undecodable,
    /// A backup is held.
    Held,
    /// It has expired, but this program has no age.
    NoAge,
    /// It has expired, but is younger than this program's age.
    WithinAge,
    /// It has expired with a later chain, but this program does not expire ancestors.
    OfAncestor,
}

impl Reason {
    /// Whether the present settings keep the object. The other reasons are faults.
    #[must_use]
    pub const fn is_setting(self) -> bool {
        matches!(self, Self::Held | Self::NoAge | Self::WithinAge | Self::OfAncestor)
    }
}
