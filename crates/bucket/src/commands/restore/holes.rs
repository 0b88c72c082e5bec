//! Lists the records that the bucket lacks, up to the end of a restore.

use crate::{
    BackupError, format::view::ManifestView, inventory::Inventory, listing::Paging,
    replay::timeline::TimelineView, repository::Repository,
};
use cretoai_archive::Lineage;
use std::ops::RangeInclusive;

/// Lists the ledger's holes up to the timeline's end, each with whether its loss was accepted.
/// `head` is the timeline's backup, if that has no marker and so no inventory would find it.
pub(super) async fn holes(
    repository: &Repository,
    timeline: &TimelineView,
    head: Option<(ManifestView, Lineage)>,
) -> Result<Vec<(RangeInclusive<u64>, bool)>, BackupError> {
    let inventory = match head {
        Some((head, lineage)) => {
            Inventory::up_to(repository, head, lineage, Paging::Sparse).await?
        }
        None => Box::pin(inventory_for(repository, timeline)).await?,
    };

    let holes = inventory.holes().into_iter().chain(inventory.gaps_of(timeline));
    Ok(holes.map(|hole| (hole.first..=hole.last, hole.accepted)).collect())
}

/// Takes an inventory that reaches the end of the timeline's backup.
///
/// If the longest backups are incomplete, the inventory and the restore each fall back to another
/// one. For example, the former may end at record 5 and the latter at 17. A hole at 6 would then
/// go unnoticed.
async fn inventory_for(
    repository: &Repository,
    timeline: &TimelineView,
) -> Result<Inventory, BackupError> {
    let inventory = Inventory::open_sparse(repository).await?;
    let first_increment = timeline.increments.first().map(|increment| increment.first);
    let end = first_increment.map_or(timeline.manifest.sequence, |first| first.saturating_sub(1));
    if !crate::guard!(InventoryReachesSelection, timeline.is_latest && inventory.last() < end) {
        return Ok(inventory);
    }

    let TimelineView { mut manifest, lineage, .. } =
        TimelineView::load(repository, &timeline.id, Paging::Lazy).await?;
    if manifest.sequence <= inventory.last() {
        return Ok(inventory);
    }

    let paging = match repository.backups().view(&timeline.id).await {
        Err(error) if error.is_unreadable() => {
            if !crate::guard!(PreflightSeeksBehindLostPage) {
                return Ok(inventory);
            }
            drop_through_lost_page(repository, &mut manifest).await?;
            Paging::Eager
        }
        view => {
            manifest = view?;
            Paging::Sparse
        }
    };
    Inventory::up_to(repository, manifest, lineage, paging).await
}

/// Drops a backup's newest lost page, and all before it. An inventory then seeks those records in
/// the other backups, and names the rest as holes.
async fn drop_through_lost_page(
    repository: &Repository,
    manifest: &mut ManifestView,
) -> Result<(), BackupError> {
    for page in manifest.pages.clone().into_iter().rev() {
        match repository.pages().load_records(manifest, page.last..=page.last).await {
            Err(error) if error.is_unreadable() => {
                manifest.skip(manifest.count_through(page.last));
                manifest.pages.retain(|later| later.last > page.last);
                break;
            }
            loaded => _ = loaded?,
        }
    }
    Ok(())
}
