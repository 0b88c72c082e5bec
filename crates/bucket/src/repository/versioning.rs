//! Object Lock and undeletion in versioned S3 buckets.

use super::Repository;
use crate::{BackupError, manifest::Manifest};
use jiff::Timestamp;

/// Starts the warning about a refused extension.
pub const LOCK_WARNING: &str = "Object Lock was not extended";

impl Repository {
    /// Under S3 Object Lock, locks the objects of a backup for as long as its manifest.
    pub async fn extend_locks(&self, id: &str, manifest: &Manifest) -> Result<(), String> {
        let Some(s3) = &self.s3 else { return Ok(()) };
        let objects = manifest.objects().map(|object| self.object(&object.name())).collect();
        s3.extend(&self.manifest_path(id), objects).await.map_err(|why| {
            format!(
                "{LOCK_WARNING} on reused objects; allow s3:GetObjectRetention and \
                 s3:PutObjectRetention ({why})"
            )
        })
    }

    /// Recovers what was deleted from a versioned S3 bucket at or after `since`. Returns the number
    /// of delete markers that it removed.
    ///
    /// # Errors
    /// [`BackupError::Bucket`], and [`BackupError::Settings`] for other stores.
    pub async fn undelete(&self, since: Timestamp) -> Result<usize, BackupError> {
        let why = "undelete supports only S3; on Azure and Google, restore soft-deleted objects";
        let s3 = self.s3.as_ref().ok_or_else(|| BackupError::Settings(why.to_owned()))?;
        s3.undelete(&self.root, since).await.map_err(|why| BackupError::Bucket {
            action: "undeleting",
            object: self.location(),
            why: format!("{why}; this needs s3:ListBucketVersions and s3:DeleteObjectVersion"),
        })
    }
}
