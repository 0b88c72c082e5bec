//! Removes the tails whose records have expired.

use crate::{BackupError, commands::gc::remove_expired, repository::Repository};
use cretoai_archive_rules::expiry::Expired;

/// Deletes the tails up to the stored cutoff of `cluster`, and returns the number of objects.
/// A chain has such tails if its quorum has returned.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn remove_expired_tails(
    repository: &Repository,
    cluster: &str,
) -> Result<usize, BackupError> {
    let Some(cutoff) = repository.cutoffs().newest(cluster).await? else { return Ok(0) };
    let expired = Expired { sequence: cutoff.sequence, discarded_before_ms: None };
    let paths = repository.tails().expired(expired).await?;
    remove_expired(repository, &paths).await
}
