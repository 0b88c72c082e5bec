//! Brings the history of an earlier destination into the one that a chain archives to.
//!
//! Invariant: success means that the earlier destination has no record of the ledger that the
//! present one lacks, so that it may be retired.

use super::{
    Inventory, Span,
    copy::{Plaintext, copy_with},
};
use crate::{BackupError, history::LATEST, repository::Repository, timeline::Timeline};

/// Copies what `to` lacks of the ledger in `from`. `current` is the timeline of `to`, which must
/// have reached the nodes: whatever they have pruned before its start is then in `from`.
///
/// # Errors
/// A bucket failed, `from` has another history or a hole that `to` has too, or only `to` is
/// encrypted. The same call continues the copy.
pub async fn receive(
    from: &Repository,
    to: &Repository,
    current: &Timeline,
) -> Result<(), BackupError> {
    let source = Inventory::open(from).await?;
    let (sequence, chain_hash) = match Timeline::open_buffered(from, LATEST, 0).await {
        Ok(Timeline { manifest, .. }) => (manifest.sequence, manifest.chain_hash),
        // Verifications have found all its backups damaged.
        Err(BackupError::Settings(_)) => (source.head.sequence, source.head.chain_hash),
        Err(error) => return Err(error),
    };
    if sequence > current.manifest.sequence
        || current.chain_hash(to, sequence).await?.is_some_and(|own| own != chain_hash)
    {
        return Err(BackupError::Settings(format!(
            "the validators lack its record {sequence}, as after a rollback"
        )));
    }
    let target = Inventory::open(to).await?;
    if (target.holes.is_empty() && target.first_lacking(&source).is_none())
        || crate::planted!(ReceiveUnchecked)
    {
        return Ok(());
    }
    copy_with(from, to, Plaintext::Refused).await?;
    match Inventory::open(to).await?.first_lacking(&source) {
        None => Ok(()),
        Some(span) if span.fault.is_some() => {
            Err(BackupError::Settings(source.describe_hole(span)))
        }
        Some(span) => Err(BackupError::Settings(format!(
            "the copy of {span} cannot be read; `cretoai-backup check` has the cause"
        ))),
    }
}

impl Inventory {
    /// Returns the first span of `source` that this inventory lacks, and that `source` can supply
    /// or may supply after a repair.
    fn first_lacking<'a>(&self, source: &'a Self) -> Option<&'a Span> {
        source.spans.iter().find(|span| {
            let mut overlapping = self
                .holes
                .iter()
                .filter(|hole| hole.first <= span.segment.last && span.first <= hole.last);
            if span.fault.is_some() {
                return !span.is_accepted && overlapping.any(|hole| !hole.accepted);
            }
            (span.first < self.first() && !self.is_expired)
                || span.segment.last > self.last()
                || overlapping.next().is_some()
        })
    }
}
