//! The small objects of continuous archiving. Each holds certified records, and the certificates
//! that prove them to a reader who has the records before.
//!
//! A name is only a hint for finding an increment; nothing counts before it is replayed.

use super::{
    key::KeyId,
    manifest::{MAX_OBJECT, Object, Summary},
};
use cretoai_archive::{Increment, Lineage};
use cretoai_archive_rules::map::tail::reach;
use std::fmt;

/// The name of an increment: `FIRST-LAST-BYTES-HASH[.KEY]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncrementName {
    /// The sequence of the first record.
    pub first: u64,
    /// The sequence of the last record.
    pub last: u64,
    /// The object that holds the records.
    pub object: Object,
}

impl fmt::Display for IncrementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, object } = self;
        write!(f, "{first:020}-{last:020}-{}-{}", object.bytes, object.name())
    }
}

impl IncrementName {
    /// Parses the name of an increment that has `stored` bytes in the bucket. It accepts only the
    /// spelling that `Display` writes.
    pub(crate) fn parse(text: &str, stored: u64) -> Option<Self> {
        let mut parts = text.split(['-', '.']);
        let mut number = || parts.next()?.parse::<u64>().ok();
        let first = number()?;
        let last = number()?;
        let bytes = number()?;
        let hash = parts.next()?.parse().ok()?;
        let key = parts.next().map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;

        let object = Object { hash, bytes, stored, key };
        let name = Self { first, last, object };
        (bytes <= MAX_OBJECT && name.to_string() == text).then_some(name)
    }
}

/// Returns the sequence up to which the sorted `increments` continue a backup without a gap,
/// according to their names. Returns `None` if they add nothing.
#[must_use]
pub fn continued_to(backup: &Summary, increments: &[IncrementName]) -> Option<u64> {
    let end = reach(backup.sequence, increments.iter().map(|name| name.first..=name.last));
    Some(end).filter(|end| *end > backup.sequence)
}

/// Returns `lineage` up to the checkpoint of an increment, if that has one. The result is not
/// verified yet.
pub(crate) fn extend_lineage(lineage: &Lineage, increment: &Increment) -> Option<Lineage> {
    let mut lineage = lineage.clone().up_to(increment.checkpoint.clone()?);
    if let Some((chain, first)) = lineage.0.last_mut().zip(increment.epochs.first()) {
        chain.epochs.retain(|end| end.certificate.state.epoch < first.certificate.state.epoch);
        chain.epochs.extend_from_slice(&increment.epochs);
    }
    Some(lineage)
}
