//! Reads old objects again where no scheduled backup does, by the rules of
//! [`cretoai_archive_rules::scrub`].

use crate::{
    BackupError,
    format::Directory,
    inventory::{Inventory, Span},
    readahead::AHEAD,
    replay::reread::Reread,
};
use cretoai_archive_rules::scrub::{PERIOD_MS, is_left_to_backups, share_since};
use futures::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use tracing::{info, warn};

/// The most bytes that are read before the cursor is saved, and so the most that a restart repeats.
const BATCH_BYTES: u64 = 1 << 30;

/// Reads a batch of the objects that are due, and marks those that are unreadable. Returns true if
/// the caller should take the inventory again, because an object was unreadable or more are due.
///
/// # Errors
/// The bucket failed, or refuses writes.
pub async fn scrub(inventory: &Inventory) -> Result<bool, BackupError> {
    let repository = inventory.repository();
    let now = repository.now();
    if is_left_to_backups(&inventory.scheduled_ms, now.as_millisecond()) {
        return Ok(false);
    }

    let cursors = repository.documents().list(Directory::Scrub).await?;
    let cursor = match (cursors.first(), &inventory.id) {
        (Some((name, object)), _) => {
            match repository.documents().get(Directory::Scrub, name, object).await {
                Err(error) if error.is_unreadable() => None,
                cursor => cursor?,
            }
        }
        // The cursor of a verification says nothing about the records before its backup.
        (None, Some(id)) if inventory.older.is_empty() => {
            repository.markers().reread_cursor(id).await?
        }
        (None, _) => None,
    };

    let done = inventory.scheduled_ms.iter().copied().chain(cursor.map(Timestamp::as_millisecond));
    let since = share_since(done, now.as_millisecond());
    let Some(since) = since.filter(|_| crate::guard!(ArchiverScrubs)) else { return Ok(false) };
    let since = Timestamp::from_millisecond(since).unwrap_or(Timestamp::MIN);

    let reread =
        Reread { period: SignedDuration::from_millis(PERIOD_MS), limit: Some(BATCH_BYTES) };
    let readable = inventory.spans.clone().into_iter().filter(is_readable);
    let share = reread.share_of(readable, since, now).await?;
    info!(objects = share.due.len(), "reading old objects again");

    // A download checks the content against its hash, and that content was replayed before.
    let reads = stream::iter(share.due).map(|span| async move { span.download().await });
    let mut reads = reads.buffered(AHEAD);
    let mut has_damage = false;
    while let Some(read) = reads.next().await {
        match read {
            Err(error) if error.is_unreadable() => {
                warn!(%error, "an old object is unreadable");
                has_damage = true;
            }
            read => drop(read?),
        }
    }

    // The documents are counted, so that one from a clock that was ahead is replaced too.
    let newest = cursors.first().and_then(|(name, _)| name.split('-').next()?.parse().ok());
    let number = newest.map_or(0, |newest: u64| newest.saturating_add(1));
    repository.documents().replace(Directory::Scrub, number, &share.cursor, &cursors).await?;
    Ok(has_damage || share.overdue > 0)
}

const fn is_readable(span: &Span) -> bool {
    span.fault.is_none()
}
