//! Detects a restore that rolls a cluster back, such as one from a manifest left in Git.

use crate::{BackupError, manifest::owner, repository::Repository};
use jiff::Timestamp;

/// Describes the newest verified backup of `cluster` in `repositories` that was made after
/// `restored_at`. The bucket is not trusted, so a person can overrule this.
///
/// # Errors
/// [`BackupError::Bucket`].
pub async fn newer_backup(
    repositories: &[Repository],
    cluster: &str,
    restored_at: Timestamp,
) -> Result<Option<String>, BackupError> {
    let mut newer = Vec::new();
    for repository in repositories {
        for backup in repository.backups().await?.into_iter().filter(|backup| backup.verified) {
            let Ok(summary) = backup.manifest else { continue };
            if owner(&summary.cluster) == cluster && summary.made_at > restored_at {
                newer.push((summary.made_at, summary.sequence, backup.id, repository.location()));
            }
        }
    }
    Ok(newer.into_iter().max().map(|(time, sequence, id, location)| {
        format!("backup {id} in {location}, made at {time}, up to sequence {sequence}")
    }))
}
