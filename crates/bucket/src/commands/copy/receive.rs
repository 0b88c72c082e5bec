//! Brings the history of an earlier destination into the one that a chain archives to.
//!
//! Invariant: success means that the earlier destination has no record of the ledger that the
//! present one lacks, so that it may be retired.

use super::copy_with;
use crate::{
    BackupError,
    commands::{
        copy::{copy_orders_to, held_backups},
        expire::age,
    },
    format::view::ManifestView,
    inventory::{Inventory, Span},
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
    repository::Repository,
};
use cretoai_archive_rules::retirement::{Permit, State, Target, judge};

/// Copies what `to` lacks of the ledger in `from`. `current` is the timeline of `to`, which must
/// have reached the nodes: whatever they have pruned before its start is then in `from`.
///
/// # Errors
/// A bucket failed, or `from` has another history or a hole that `to` has too. The
/// same call continues the copy.
pub async fn receive_history(
    from: &Repository,
    to: &Repository,
    current: &TimelineView,
) -> Result<(), BackupError> {
    let source = Inventory::open(from).await?;
    to.identity().check_differs_from(from.identity()).await?;

    let ManifestView { sequence, chain_hash, .. } =
        TimelineView::load(from, LATEST, Paging::Eager).await?.manifest;
    if sequence > current.manifest.sequence
        || current.chain_hash(to, sequence).await?.is_some_and(|own| own != chain_hash)
    {
        return Err(BackupError::Settings(format!(
            "the validators lack its record {sequence}, as after a rollback"
        )));
    }

    let has_all =
        |target: &Inventory| target.holes.is_empty() && permit_to_retire(target, &source).is_ok();
    let target = Inventory::open(to).await?;
    if !crate::guard!(ReceiveChecksTarget) {
        return Ok(());
    }

    // Holds are copied only once, because they may have been released here since.
    if has_all(&target)
        && (held_backups(&source).await?.0.is_empty()
            || to.identity().has_replaced(from.identity()).await?)
    {
        let target = target.replay_all().await?;
        if has_all(&target) {
            return take_over(&target, &source).await;
        }
    }

    let (_, source) = copy_with(from, to).await?;
    take_over(&Inventory::open(to).await?, &source).await
}

/// Lets the archive of `inventory` replace that of `source`, unless the source has records which it
/// lacks.
pub(crate) async fn take_over(
    inventory: &Inventory,
    source: &Inventory,
) -> Result<(), BackupError> {
    let permit = permit_to_retire(inventory, source).map_err(|span| {
        BackupError::Settings(match span.fault {
            Some(_) => source.describe_hole(span),
            None => format!(
                "the copy of {span} cannot be read; run `cretoai-backup repair` on the new \
                 destination"
            ),
        })
    })?;

    let increments = source.repository().increments().list_readable().await?;
    let lacks_later = inventory.last() <= source.last()
        || increments.iter().any(|name| name.last > inventory.last())
        || inventory.holes.iter().any(|hole| !hole.accepted && hole.last > source.last());
    if lacks_later {
        // The source may have them in a damaged increment, or in a backup that lacks its
        // manifest or its key.
        let tail = source.tail(None).await?;
        tail.check()?;
        check_increments_up_to(inventory, tail.timeline.manifest.sequence).await?;
    }

    copy_orders_to(source, inventory.repository()).await?;
    age::copy_log(source, inventory, inventory.repository()).await?;
    inventory.orders().await?.check(inventory.first())?;
    inventory.repository().identity().succeed(source.repository().identity(), permit).await
}

/// Fails unless the increments continue `inventory` up to `end`. An increment that failed during a
/// copy may be readable again when the source is checked.
async fn check_increments_up_to(inventory: &Inventory, end: u64) -> Result<(), BackupError> {
    if end <= inventory.last() {
        return Ok(());
    }

    let tail = inventory.tail(None).await?;
    let has_hole = tail.holes.iter().any(|hole| !hole.accepted && hole.first <= end);
    if has_hole || tail.timeline.manifest.sequence < end {
        return Err(BackupError::Settings(format!(
            "the destination lacks some of the increments up to sequence {end}; copy again"
        )));
    }
    Ok(())
}

/// Returns the permit to retire `source`. Fails with its first span that `inventory` lacks, and
/// that the source can supply or may supply after a repair.
fn permit_to_retire<'a>(inventory: &Inventory, source: &'a Inventory) -> Result<Permit, &'a Span> {
    let of_hole = |is_accepted| if is_accepted { State::Accepted } else { State::Hole };
    let holes = inventory.holes.iter().map(|hole| (hole.first..=hole.last, of_hole(hole.accepted)));
    let target = Target {
        records: inventory.first()..=inventory.last(),
        starts_at_cutoff: inventory.is_expired,
        holes: holes.collect(),
        observed_at: inventory.observed_at,
    };

    let parts = source.spans.iter().map(|span| {
        let state = span.fault.map_or(State::Readable, |_| of_hole(span.is_accepted));
        (span, span.first..=span.last, state)
    });
    judge(parts, &target)
}
