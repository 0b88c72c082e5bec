//! Gathers the evidence for a watermark, which tells the nodes which records they may prune.
//!
//! A watermark gives up the nodes' copies of its records. It therefore comes only from a
//! [`Permit`], which only requests to the bucket can make or renew. The rules are in
//! [`cretoai_archive_rules::watermark`].

use crate::{
    BackupError, commands::trash::confirm_read, format::view::ManifestView, listing::Paging,
    repository::Repository,
};
use cretoai_archive_rules::watermark::{MAX_MARKS_AGE, first_sequence};
use cretoai_control::archiver::{ArchiveIdentity, Watermark};
use tokio::time::Instant;

/// A bucket counts as unavailable if this many checks of a backup's objects were all too slow.
const MAX_CHECKS: usize = 3;

/// The evidence that a backup is verified, that its records were read in the bucket, and that a
/// listing has shown all its objects.
#[derive(Clone, Debug)]
pub struct Permit {
    watermark: Watermark,
    /// The start of the last listing of the damage marks, which named none of the backup's objects.
    marks_listed_at: Instant,
}

impl Permit {
    /// Makes the permit of the backup `id`, which has this manifest.
    ///
    /// # Errors
    /// The bucket failed, an object is not intact, or the backup is not verified.
    pub async fn of_backup(
        repository: &Repository,
        id: &str,
        manifest: &ManifestView,
    ) -> Result<Self, BackupError> {
        confirm_read(repository, id, manifest).await?;

        let mut first = manifest.first();
        let sequence = manifest.sequence;
        if first > 1 {
            let cutoff = repository.cutoffs().newest(&manifest.cluster).await?;
            let expired =
                repository.cutoffs().expired_up_to(cutoff.as_ref(), &mut manifest.clone()).await?;
            first = first_sequence(first, expired);
        }
        let chain_hash = manifest.chain_hash.to_string();
        let watermark = Watermark { first, sequence, chain_hash, archive: None };

        for _ in 0..MAX_CHECKS {
            let permit = Self { watermark: watermark.clone(), marks_listed_at: Instant::now() };
            repository.objects().check_listed(manifest).await?;
            check_verified(repository, id).await?;
            if permit.is_valid() {
                return Ok(permit);
            }

            // The listing of a large archive takes minutes, and the next check reuses it. Only
            // that check can tell whether a suspicion is right.
            if let Some(renewed) = permit.renewed(repository, manifest).await? {
                return Ok(renewed);
            }
        }

        let reason = "each listing has taken so long that its result was in doubt".to_owned();
        Err(BackupError::outage("listing", format!("backup {id}"), reason))
    }

    /// Lists the damage marks again. Returns `None` if an object of `manifest` may have become
    /// unreadable meanwhile. `manifest` is that of the backup, and may also name later increments.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn renewed(
        self,
        repository: &Repository,
        manifest: &ManifestView,
    ) -> Result<Option<Self>, BackupError> {
        let marks_listed_at = Instant::now();
        let has_damage = repository.objects().has_met_damage(manifest).await?;
        Ok((!has_damage).then_some(Self { marks_listed_at, ..self }))
    }

    fn is_valid(&self) -> bool {
        self.marks_listed_at.elapsed() <= MAX_MARKS_AGE
    }

    /// Returns the watermark for the archive with this identity, unless the permit has expired.
    #[must_use]
    pub fn watermark(&self, archive: Option<ArchiveIdentity>) -> Option<Watermark> {
        let archive = archive.filter(|_| crate::guard!(WatermarkNamesArchive));
        self.is_valid().then(|| Watermark { archive, ..self.watermark.clone() })
    }
}

/// Fails unless the backup `id` counts as verified.
async fn check_verified(repository: &Repository, id: &str) -> Result<(), BackupError> {
    // The catalog may stand in for a lost marker.
    if repository.markers().reread_cursor(id).await?.is_none() {
        let backups = repository.backups().list_with(Paging::Lazy).await?;
        if !backups.iter().any(|backup| backup.id == id && backup.verified) {
            let reason = "its last verification failed".to_owned();
            return Err(BackupError::Damaged { object: format!("backup {id}"), why: reason });
        }
    }
    Ok(())
}
