//! Brings the history of an earlier destination into the one that a chain archives to.
//!
//! Invariant: success means that the earlier destination has no record of the ledger that the
//! present one lacks, so that it may be retired.

use super::{
    Inventory, Span,
    copy::{Plaintext, copy_with},
};
use crate::{
    BackupError, history::LATEST, manifest::Manifest, repository::Repository, timeline::Timeline,
};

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
    to.check_differs_from(from).await?;
    let Manifest { sequence, chain_hash, .. } =
        Timeline::open_buffered(from, LATEST, 0).await?.manifest;
    if sequence > current.manifest.sequence
        || current.chain_hash(to, sequence).await?.is_some_and(|own| own != chain_hash)
    {
        return Err(BackupError::Settings(format!(
            "the validators lack its record {sequence}, as after a rollback"
        )));
    }
    let has_all =
        |target: &Inventory| target.holes.is_empty() && target.first_lacking(&source).is_none();
    let target = Inventory::open(to).await?;
    if !crate::guard!(ReceiveChecksTarget) {
        return Ok(());
    }
    if has_all(&target) {
        let target = target.replay_all().await?;
        if has_all(&target) {
            return target.take_over(&source).await;
        }
    }
    let (_, source) = copy_with(from, to, Plaintext::Refused).await?;
    Inventory::open(to).await?.take_over(&source).await
}

impl Inventory {
    /// Lets this archive take the place of `source`, unless that has records which it lacks.
    pub(super) async fn take_over(&self, source: &Self) -> Result<(), BackupError> {
        if let Some(span) = self.first_lacking(source) {
            return Err(BackupError::Settings(match span.fault {
                Some(_) => source.describe_hole(span),
                None => format!(
                    "the copy of {span} cannot be read; `cretoai-backup check` has the cause"
                ),
            }));
        }
        let lacks_later = self.last() <= source.last()
            || self.holes.iter().any(|hole| !hole.accepted && hole.last > source.last());
        if lacks_later {
            // The source may have them in a backup that lacks its manifest or its key.
            Timeline::open_buffered(source.repository(), LATEST, 0).await?.check_complete()?;
        }
        source.copy_orders_to(self.repository()).await?;
        self.orders().await?.check(self.first())?;
        self.repository().succeed(source.repository()).await
    }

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
