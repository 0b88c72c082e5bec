//! Chooses one span for each record of a ledger, by walking its map from the end to the start.

use super::{
    Span,
    candidates::{Candidates, SourceBackup},
    duty::Duty,
};
use crate::{
    BackupError,
    format::view::ManifestView,
    replay::{
        map::{Mapped, RecordMap},
        span::Location,
    },
};
use cretoai_archive::Era;
use cretoai_archive_rules::map::Ledger;
use std::collections::BTreeSet;

/// Returns consecutive spans, oldest first, and the older backups that name them. Records that no
/// candidate has get a span with a fault.
pub(super) async fn select(
    candidates: Candidates,
    head: &ManifestView,
    eras: &[Era],
    duty: &Duty,
) -> Result<(Vec<Span>, Vec<SourceBackup>), BackupError> {
    let Candidates { all, backups, cutoff, lacking, .. } = candidates;
    let ledger = Ledger {
        first: duty.first,
        end: (head.sequence, head.chain_hash),
        epoch_ends: eras.iter().map(|era| (era.end.0, era.chain_hash)).collect(),
        cutoff: duty.cutoff,
        matched_cutoff: cutoff,
        expired: duty.expired,
        accepted: duty.accepted().collect(),
    };

    let mut spans = Vec::with_capacity(all.len().max(head.parts.len()));
    let mut ranks = BTreeSet::new();
    let unrivalled =
        Span::of_manifest(&duty.directory, head).rev().take_while(move |span| span.last > lacking);
    let mut map = RecordMap::new(head.chain_id, ledger, unrivalled, all);

    while let Some(part) = map.next().await? {
        let span = match part {
            Mapped::Supplied(supplied) => {
                ranks.insert(supplied.rank);
                supplied.span
            }
            Mapped::Gap(records) => {
                Span::new(&duty.directory, Location::Nowhere, *records.start(), *records.end())
            }
        };
        let is_accepted = span.fault.is_some() && duty.accepts(span.first, span.last);
        spans.push(Span { is_accepted, ..span });
    }
    spans.reverse();

    let used = ranks.into_iter().filter_map(|rank| backups.get(rank)).flatten();
    Ok((spans, used.cloned().collect()))
}
