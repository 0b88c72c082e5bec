//! Decides what follows from failed reads of an object that is stored twice.
//!
//! 1. If both reads fail, the less conclusive failure stands. The content is lost only if both
//!    copies are known to be lost.
//! 2. A copy is overwritten only if the failure is its own, and the other copy has passed a read.
//!
//! For example, the first copy of a manifest is missing, and each read of the second one fails with
//! an I/O error. The manifest is then failing, and not lost: it may return with its disk.

/// The reason why a read has failed. A greater one says less about the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The object is missing or has other content, or its storage class cannot be read.
    Lost,
    /// Its reads keep failing while other objects can be read. The cause may be a bad sector, but
    /// also a disabled KMS key or a throttled prefix, so its content may well be intact.
    Failing,
    /// Nothing is known about the object, as during an outage or without its key.
    Unknown,
}

/// One of the two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The copy that is read first.
    First,
    /// The other one.
    Second,
}

/// Returns the copy whose error stands if both reads have failed (rule 1).
#[must_use]
pub fn decisive(first: Failure, second: Failure) -> Side {
    if second > first { Side::Second } else { Side::First }
}

/// What to do about the two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Both are intact.
    Nothing,
    /// Overwrite this copy with the other one.
    Rewrite(Side),
    /// Report the error of this copy.
    Fail(Side),
}

/// Applies rule 2 to the reads of both copies. `None` is a successful read.
#[must_use]
pub fn action(first: Option<Failure>, second: Option<Failure>) -> Action {
    match (first, second) {
        (None, None) => Action::Nothing,
        (Some(first), Some(second)) => Action::Fail(decisive(first, second)),
        (Some(Failure::Unknown), None) => Action::Fail(Side::First),
        (None, Some(Failure::Unknown)) => Action::Fail(Side::Second),
        (Some(_), None) => Action::Rewrite(Side::First),
        (None, Some(_)) => Action::Rewrite(Side::Second),
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Failure::*, Side::*, *};

    #[test]
    fn copy_is_rewritten_only_for_its_own_failure_and_from_an_intact_one() {
        let reads = [None, Some(Lost), Some(Failing), Some(Unknown)];
        let expected = [
            [Nothing, Rewrite(Second), Rewrite(Second), Fail(Second)],
            [Rewrite(First), Fail(First), Fail(Second), Fail(Second)],
            [Rewrite(First), Fail(First), Fail(First), Fail(Second)],
            [Fail(First), Fail(First), Fail(First), Fail(First)],
        ];
        assert_eq!(reads.map(|first| reads.map(|second| action(first, second))), expected);
    }
}
