//! Decides whether an orphan, which is an object that no manifest names, moves to the trash.
//!
//! Manifests and a listing are evidence enough, because the trash reads the other copies before it
//! deletes anything.
//!
//! 1. An orphan with records goes if verified backups have all those that have not expired.
//! 2. Certificates stay until a later backup is verified, because the records of a backup that has
//!    lost its manifest cannot be proved without them.
//! 3. An orphan that is lost may go once a listing shows an intact copy of every record.
//! 4. An orphan whose reads keep failing stays. Nobody knows what it holds, and it may return.
//!
//! For example, an orphan has records 171 to 200, and the object with 171 to 260 is missing. The
//! orphan may be the last copy. All orphans stay then, because a new manifest would need them.

/// The result of reading an orphan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Orphan {
    /// It holds records.
    Records {
        /// Whether a listing shows another intact copy of each one that has not expired.
        is_replaced: bool,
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
    /// It moves to the trash.
    Remove,
    /// It stays, because no backup is known to replace it.
    Keep,
    /// It may be the last copy of its records, so all orphans stay.
    LastCopy,
}

/// Judges an orphan. `has_successor` says that a verified backup was published after it.
#[must_use]
pub const fn judge(orphan: Orphan, has_successor: bool) -> Verdict {
    match orphan {
        Orphan::Records { is_replaced: false } => Verdict::LastCopy,
        Orphan::Records { .. } | Orphan::Other => Verdict::Remove,
        Orphan::Certificates | Orphan::Lost { is_ledger_listed: true } if has_successor => {
            Verdict::Remove
        }
        _ => Verdict::Keep,
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn orphan_goes_only_if_something_is_known_to_replace_it() {
        for (orphan, without_successor, with_successor) in [
            (Orphan::Records { is_replaced: true }, Remove, Remove),
            (Orphan::Records { is_replaced: false }, LastCopy, LastCopy),
            (Orphan::Certificates, Keep, Remove),
            (Orphan::Other, Remove, Remove),
            (Orphan::Lost { is_ledger_listed: true }, Keep, Remove),
            (Orphan::Lost { is_ledger_listed: false }, Keep, Keep),
            (Orphan::Failing, Keep, Keep),
        ] {
            let verdicts = [false, true].map(|has_successor| judge(orphan, has_successor));
            assert_eq!(verdicts, [without_successor, with_successor], "{orphan:?}");
        }
    }
}
