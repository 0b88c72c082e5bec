//! Stores the running time that the next expiry has waited, so that it adds up across restarts.

use anyhow::Result;
use cretoai_bucket::{
    BackupError, commands::expire::age::RECENT_USE, format::Directory, repository::Repository,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tracing::warn;

/// How often the wait is saved within one delay.
pub(super) const SAVES: u32 = 24;
pub(super) const DAY_SECONDS: u64 = 24 * 3600;

/// The running time since the archiver read its clock for the next expiry.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Wait {
    /// The configured age. Only an archiver with the same one resumes the wait.
    pub(super) max_age: Duration,
    /// The time at which the wait began.
    pub(super) before: Timestamp,
    pub(super) waited: Duration,
}

/// Returns the age that was in force for an archiver within the last week.
pub(super) async fn running_age_days(repository: &Repository) -> Result<Option<u64>, BackupError> {
    let now = repository.now();
    let wait = match stored_wait(repository).await {
        // The age may then need a confirmation, and the next wait replaces the document.
        Err(error) if error.is_unreadable() => None,
        wait => wait?,
    };
    let recent = wait.filter(|wait| now.duration_since(wait.before) <= RECENT_USE);
    Ok(recent.map(|wait| wait.max_age.as_secs() / DAY_SECONDS))
}

/// Returns the wait of an earlier archiver with the same `max_age`. Without one, or if the
/// bucket fails, the wait starts over, which only delays an expiry.
pub(super) async fn load_wait(repository: &Repository, max_age: Duration) -> Option<Wait> {
    let wait = stored_wait(repository).await;
    let wait = wait.inspect_err(|error| warn!(%error, "the wait starts over"));
    wait.ok()?.filter(|wait| wait.max_age == max_age)
}

/// Stores `wait` under the next number, in place of the earlier documents.
pub(super) async fn save_wait(repository: &Repository, wait: &Wait) -> Result<()> {
    let previous = repository.documents().list(Directory::Expiry).await?;

    // Under a retention policy they pile up, so one is added only once the oldest can be removed.
    if let Some((oldest, _)) = previous.last().filter(|_| previous.len() >= SAVES as usize) {
        repository.documents().remove(Directory::Expiry, oldest).await?;
    }

    let newest = previous.first().and_then(|(name, _)| name.split('-').next()?.parse().ok());
    let number = newest.map_or(0, |newest: u64| newest.saturating_add(1));
    Ok(repository.documents().replace(Directory::Expiry, number, wait, &previous).await?)
}

/// Reads the newest stored wait.
async fn stored_wait(repository: &Repository) -> Result<Option<Wait>, BackupError> {
    let names = repository.documents().list(Directory::Expiry).await?;
    let Some((name, object)) = names.first() else { return Ok(None) };
    repository.documents().get(Directory::Expiry, name, object).await
}
