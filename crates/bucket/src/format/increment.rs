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
    /// Its first sequence.
    pub first: u64,
    /// Its last sequence.
    pub last: u64,
    /// Its content.
    pub object: Object,
}

impl fmt::Display for IncrementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, object } = self;
        write!(f, "{first:020}-{last:020}-{}-{}", object.bytes, object.name())
    }
}

impl IncrementName {
    pub(crate) fn parse(text: &str, stored: u64) -> Option<Self> {
        let mut parts = text.split(['-', '.']);
        let mut number = || parts.next()?.parse::<u64>().ok();
        let (first, last, bytes) = (number()?, number()?, number()?);
        let hash = parts.next()?.parse().ok()?;
        let key = parts.next().map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;
        let object = Object { hash, bytes, stored, key };
        let name = Self { first, last, object };
        (bytes <= MAX_OBJECT && name.to_string() == text).then_some(name)
    }
}

/// The sequence up to which `increments`, in order, continue a backup without a gap, judging by
/// their names.
#[must_use]
pub fn continued_to(backup: &Summary, increments: &[IncrementName]) -> Option<u64> {
    let end = reach(backup.sequence, increments.iter().map(|name| name.first..=name.last));
    Some(end).filter(|end| *end > backup.sequence)
}

/// `lineage` up to the checkpoint of an increment, if that has one. It is not verified yet.
pub(crate) fn extend_lineage(lineage: &Lineage, increment: &Increment) -> Option<Lineage> {
    let mut lineage = lineage.clone().up_to(increment.checkpoint.clone()?);
    if let Some((chain, first)) = lineage.0.last_mut().zip(increment.epochs.first()) {
        chain.epochs.retain(|end| end.certificate.state.epoch < first.certificate.state.epoch);
        chain.epochs.extend_from_slice(&increment.epochs);
    }
    Some(lineage)
}
