//! Extends `latest` backwards with the records of other backups, so that its start does not depend
//! on which backup has its end.

use crate::{
    BackupError,
    format::{
        manifest::{Position, Summary, owner},
        view::ManifestView,
    },
    inventory::Inventory,
    listing::Paging,
    replay::{
        check::Check,
        map::{Candidate, RecordMap},
        span::Span,
        timeline::TimelineView,
    },
    repository::Repository,
};
use cretoai_archive_rules::{map::Ledger, restore::stand_in};
use std::{collections::BTreeSet, iter::empty, sync::Arc};
use tracing::info;

/// The number of omitted manifests above which an inventory is cheaper than reading them.
const MANY_OMITTED: usize = 32;

/// Returns the backups of the timeline's cluster that count, the preferred one last.
async fn usable_backups(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<Vec<(String, Summary)>, BackupError> {
    let backups = repository.backups().list_with(Paging::Lazy).await?;
    let backups = repository.backups().counted(&backups).await?;
    let cluster = owner(&timeline.manifest.cluster);
    let readable =
        backups.into_iter().filter_map(|(backup, _)| Some((backup.id, backup.manifest.ok()?)));
    Ok(readable
        .filter(|(_, summary)| {
            owner(&summary.cluster) == cluster && repository.keys().decrypts(summary.key)
        })
        .collect())
}

/// Returns the sequence of the cutoff of the timeline's cluster, or 0.
pub(super) async fn last_expired(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<u64, BackupError> {
    let cutoff = repository.cutoffs().newest(&timeline.manifest.cluster).await?;
    Ok(cutoff.map_or(0, |cutoff| cutoff.sequence))
}

/// Opens the longest backup that starts before `timeline`, to stand in for `latest`, unless the
/// earlier records have expired.
pub(super) async fn open_earlier(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<Option<TimelineView>, BackupError> {
    let expired = last_expired(repository, timeline).await?;
    let usable = usable_backups(&repository.widened(), timeline).await?;
    let backups = usable.iter().map(|(id, summary)| (id, summary.first..=summary.sequence));
    let Some(id) = stand_in(backups, timeline.manifest.first(), expired) else { return Ok(None) };

    let mut earlier = TimelineView::load_across_gaps(repository, id, Paging::Lazy).await?;
    earlier.is_latest = true;
    prepend_earlier(repository, &mut earlier).await?;
    Ok(Some(earlier))
}

/// Puts the records that other backups of the chain have just before `timeline` in front of it,
/// unless they have expired.
pub(super) async fn prepend_earlier(
    repository: &Repository,
    timeline: &mut TimelineView,
) -> Result<(), BackupError> {
    if !crate::guard!(RestoreJoinsBackups) {
        return Ok(());
    }

    let expired = last_expired(repository, timeline).await?;
    let Some(end) = timeline.manifest.start.filter(|start| start.sequence > expired) else {
        return Ok(());
    };

    let ledger = Ledger::part(&(expired + 1..=end.sequence), end.chain_hash);
    let candidates = candidates(repository, timeline, end.sequence).await?;
    let mut map = RecordMap::new(timeline.manifest.chain_id, ledger, empty(), candidates);

    // Until they are reversed, the segments are newest first, and count only their own payloads.
    let mut segments = Vec::new();
    let mut start = None;
    while let Some(span) = map.next_object().await?
        && let Some(object) = span.object()
    {
        // The newest object is read in any case, because the caller may just have found it lost.
        let payloads = match span.payloads.filter(|_| !segments.is_empty()) {
            Some(payloads) => payloads,
            None => match count_payloads(timeline, &span).await {
                Err(error) if error.is_unreadable() => {
                    info!(%error, "cannot take earlier records from this object");
                    map.reject();
                    continue;
                }
                payloads => payloads?,
            },
        };

        timeline.joints.extend(span.payloads.is_none().then_some(span.last));
        segments.push(span.segment(object, payloads));
        start = position_before(&span);
    }
    if segments.is_empty() {
        return Ok(());
    }

    // In a manifest, the segments are oldest first, and their payload counts are cumulative.
    segments.reverse();
    let mut total = 0_u64;
    for segment in &mut segments {
        total = total.saturating_add(segment.payloads);
        segment.payloads = total;
    }

    repository.pages().load_records(&mut timeline.manifest, 0..=u64::MAX).await?;
    timeline.manifest.prepend(start, &segments);
    info!(first = timeline.manifest.first(), "taking earlier records from other backups");
    Ok(())
}

/// Returns the objects and pages in which the cluster's backups have records up to `last`. It does
/// not check them against a listing, because the restore reads each one anyway.
async fn candidates(
    repository: &Repository,
    timeline: &TimelineView,
    last: u64,
) -> Result<Vec<Candidate>, BackupError> {
    let source = Arc::new(repository.clone());
    let mut seen = BTreeSet::new();
    let mut all = Vec::new();

    // A late start is permanent, so it must not make every check read all manifests of a replica.
    let is_explained = repository.backups().omitted_backups() > MANY_OMITTED
        && Box::pin(Inventory::open_sparse(repository))
            .await
            .is_ok_and(|inventory| inventory.explains_absence(last));
    let view = if is_explained { repository.clone() } else { repository.widened() };
    let mut usable = usable_backups(&view, timeline).await?;
    usable.retain(|(_, summary)| summary.first <= last);

    for (rank, (id, _)) in (1..).zip(usable.into_iter().rev()) {
        let manifest = match repository.backups().view_with(&id, Paging::Lazy).await {
            // Pruning may have removed it since the listing.
            Err(error) if error.is_unreadable() => continue,
            manifest => manifest?,
        };
        for span in Span::of_manifest(&source, &manifest) {
            if span.first <= last && seen.insert((span.first, span.path())) {
                all.push(Candidate { span, rank });
            }
        }
    }
    Ok(all)
}

/// Returns the position before a span, from which payloads are counted. `None` is the start of the
/// chain.
fn position_before(span: &Span) -> Option<Position> {
    span.previous.map(|chain_hash| Position { sequence: span.first - 1, chain_hash, payloads: 0 })
}

/// Replays the records of a span, whose object may have more, and returns their number of payloads.
async fn count_payloads(timeline: &TimelineView, span: &Span) -> Result<u64, BackupError> {
    let damaged = |reason: String| BackupError::Damaged { object: span.to_string(), why: reason };
    let content = span.download().await?;

    // The timeline's certificates also prove these records, even if the backup has lost its own.
    let from_span =
        ManifestView { start: position_before(span), ..timeline.manifest.with_parts(Vec::new()) };
    let check = Check::of(&timeline.id, &from_span, &timeline.lineage)?;
    let replayed = content.clip(0..=span.last).and_then(|records| check.position_after(&records));
    let end = replayed.map_err(|fault| damaged(fault.to_string()))?;

    if (end.sequence, end.chain_hash) != (span.last, span.chain_hash) {
        return Err(damaged("it has another chain hash".to_owned()));
    }
    Ok(end.payloads)
}
