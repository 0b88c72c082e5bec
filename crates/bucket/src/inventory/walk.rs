//! Asks the map which object supplies each record, and reads what the map needs for that.

use super::{
    Cause, Span,
    candidates::{Candidate, Candidates, SourceBackup},
    duty::Duty,
};
use crate::{
    BackupError,
    content::Content,
    history::claimed_hash,
    manifest::{Manifest, Object},
};
use cretoai_archive::Era;
use cretoai_archive_rules::map::{Extent, Health, Kind, Ledger, Step, Walk};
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
    let chain_id = head.chain_id.to_string();
    let chain_id = chain_id.as_str();
    let (mut spans, mut ranks) =
        (Vec::with_capacity(all.len().max(head.segments.len())), BTreeSet::new());
    let others = all.into_iter().map(|Candidate { span, rank }| extent(span, rank, chain_id));
    let unrivalled = Span::of_manifest(&duty.directory, head)
        .rev()
        .map_while(|span| (span.segment.last > lacking).then(|| extent(span, 0, chain_id)));
    let mut walk = Walk::new(ledger, unrivalled, others.collect());
    while let Some(step) = walk.step() {
        let span = match step {
            Step::Supply(extent) => {
                ranks.insert(extent.rank);
                supplied(extent)
            }
            Step::Gap(records) => {
                let span = Span::new(&duty.directory, NO_OBJECT, *records.start(), *records.end());
                Span { fault: Some(Cause::NoBackup), ..span }
            }
            Step::LoadPage(page) => {
                let parts = page.place.load().await?;
                walk.add(parts.into_iter().map(|span| extent(span, page.rank, chain_id)));
                continue;
            }
            Step::ReadIncrement(mut extent, sequence) => {
                match (increment_hashes(&extent.place, sequence).await?, &mut extent.kind) {
                    (Some((before, after)), Kind::Increment(hashes)) => {
                        hashes.push((sequence, after));
                        extent.before = Some(before);
                    }
                    _ => {
                        extent.health = Health::Unreadable;
                        extent.place.fault = Some(Cause::Unreadable);
                    }
                }
                walk.add([extent]);
                continue;
            }
        };
        let is_accepted = span.fault.is_some() && duty.accepts(span.first, span.segment.last);
        spans.push(Span { is_accepted, ..span });
    }
    spans.reverse();
    let used = ranks.into_iter().filter_map(|rank| backups.get(rank)).flatten();
    Ok((spans, used.cloned().collect()))
}

/// Describes a span to the map of the chain `chain_id`.
fn extent(span: Span, rank: usize, chain_id: &str) -> Extent<Span, Hash> {
    Extent {
        kind: match (&span.page, &span.increment) {
            (Some(_), _) => Kind::Page,
            (_, Some(_)) => Kind::Increment(Vec::new()),
            _ => Kind::Object,
        },
        first: span.first,
        last: span.segment.last,
        before: span.previous,
        // Only a manifest states the chain hash at the end of an object.
        after: span.payloads.map(|_| span.segment.chain_hash),
        health: match span.fault {
            None => Health::Readable,
            Some(Cause::Missing) => Health::Missing,
            Some(_) => Health::Unreadable,
        },
        is_inherited: rank > 0 && !span.source.is_of_chain(chain_id),
        rank,
        place: span,
    }
}

/// Returns the part of a span that the map has chosen.
fn supplied(extent: Extent<Span, Hash>) -> Span {
    let Extent { place: mut span, first, last, before, after, .. } = extent;
    let is_whole = (first, last) == (span.first, span.segment.last);
    (span.first, span.previous, span.payloads) =
        (first, before, span.payloads.filter(|_| is_whole));
    (span.segment.last, span.segment.chain_hash) = (last, after.unwrap_or(span.segment.chain_hash));
    span
}

/// Returns the chain hashes that an increment claims before its first record and after `last`, or
/// `None` if it is damaged. No manifest states them, so they are cached.
async fn increment_hashes(span: &Span, last: u64) -> Result<Option<(Hash, Hash)>, BackupError> {
    let Some(name) = &span.increment else { return Ok(None) };
    let (cache, key) =
        (&span.source.caches.increments, (name.object.hash, name.object.stored, last));
    if let Some(hashes) = cache.get(&key) {
        return Ok(Some(hashes));
    }
    let increment = match span.source.increment(name).await {
        Err(error) if error.is_unreadable() => return Ok(None),
        read => read?.1,
    };
    let end = claimed_hash(&increment, last);
    let first = Content::of_blocks(increment.blocks.into()).proposals().next();
    let hashes =
        first.filter(|first| first.sequence.0 == span.first).map(|first| first.prev).zip(end);
    Ok(hashes.inspect(|hashes| cache.insert(key, *hashes, 0)))
}
