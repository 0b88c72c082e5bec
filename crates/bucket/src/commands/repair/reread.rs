//! Replays the objects before the newest backup in turn, because no verification covers them.

use crate::{BackupError, format::Directory, inventory::Inventory, replay::reread::Reread};
use jiff::Timestamp;

/// Replays the share of the objects before the newest backup that is due. Verifications of that
/// backup cover its own objects. Returns the inventory after that, and the overdue bytes.
///
/// # Errors
/// Those of [`Inventory::replay_all`].
pub async fn reread_older(
    inventory: Inventory,
    reread: Reread,
) -> Result<(Inventory, u64), BackupError> {
    let older: Vec<_> = inventory.older_spans().cloned().collect();
    if older.is_empty() {
        return Ok((inventory, 0));
    }

    let repository = inventory.repository();
    let now = repository.now();
    let cursors = repository.documents().list(Directory::Rereads).await?;
    let mut since = now.checked_sub(reread.period).unwrap_or(Timestamp::MIN);
    if let Some((name, object)) = cursors.first().filter(|_| reread.period.as_secs() > 0) {
        since =
            repository.documents().get(Directory::Rereads, name, object).await?.unwrap_or(since);
    }

    let reread = Reread { limit: reread.limit.filter(|_| reread.period.as_secs() > 0), ..reread };
    let share = reread.share_of(older.into_iter(), since, now).await?;
    let failed = inventory.replay(&share.due, 0..share.due.len()).await?;

    let number = now.as_millisecond().unsigned_abs();
    repository.documents().replace(Directory::Rereads, number, &share.cursor, &cursors).await?;
    let inventory = if failed.is_empty() { inventory } else { inventory.retake().await? };
    Ok((inventory, share.overdue))
}
