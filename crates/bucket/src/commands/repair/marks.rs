//! Ignores outdated marks of unreadable objects, along a whole lineage.

use crate::{BackupError, replay::lineage::ancestors, repository::Repository};

/// Reads the marked objects of this chain and its ancestors, and ignores the marks of the
/// intact ones from now on.
///
/// # Errors
/// The bucket failed, or the ancestors cannot be determined.
pub async fn ignore_stale_marks_in_lineage(repository: &Repository) -> Result<(), BackupError> {
    repository.blobs().ignore_stale_marks().await?;
    // The search narrows its view, which must not affect the check that follows.
    let separate = repository.clone().detached();
    for (ancestor, _) in ancestors(&separate).await? {
        repository.of_chain(ancestor).blobs().ignore_stale_marks().await?;
    }
    Ok(())
}
