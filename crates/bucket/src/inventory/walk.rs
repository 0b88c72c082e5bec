//! Turns the map of a ledger into the spans of its inventory.

use super::{
    Cause, Span,
    candidates::{Candidates, SourceBackup},
    duty::Duty,
};
use crate::{
    BackupError,
    manifest::{Manifest, Object},
    map::{Part, RecordMap},
};
use cretoai_archive::Era;
use cretoai_archive_rules::map::Ledger;
use cretoai_types::Hash;
use std::collections::BTreeSet;

/// The object of a span that no backup names.
const NO_OBJECT: Object = Object { hash: Hash::ZERO, bytes: 0, stored: 0, key: None };

/// Returns consecutive spans, oldest first, and the older backups that name them.
pub(super) async fn select(
    candidates: Candidates,
    head: &Manifest,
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
    let (mut spans, mut ranks) =
        (Vec::with_capacity(all.len().max(head.segments.len())), BTreeSet::new());
    let unrivalled = Span::of_manifest(&duty.directory, head)
        .rev()
        .take_while(move |span| span.segment.last > lacking);
    let mut map = RecordMap::new(head.chain_id, ledger, unrivalled, all);
    while let Some(part) = map.next().await? {
        let span = match part {
            Part::Supplied(supplied) => {
                ranks.insert(supplied.rank);
                supplied.span
            }
            Part::Gap(records) => {
                let span = Span::new(&duty.directory, NO_OBJECT, *records.start(), *records.end());
                Span { fault: Some(Cause::NoBackup), ..span }
            }
        };
        let is_accepted = span.fault.is_some() && duty.accepts(span.first, span.segment.last);
        spans.push(Span { is_accepted, ..span });
    }
    spans.reverse();
    let used = ranks.into_iter().filter_map(|rank| backups.get(rank)).flatten();
    Ok((spans, used.cloned().collect()))
}
