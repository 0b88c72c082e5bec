//! Keeps a program that was started without its key from continuing an archive in plaintext.

use super::Repository;
use crate::{
    BackupError,
    key::KeyId,
    manifest::{Object, owner},
};
use cretoai_archive::Lineage;

impl Repository {
    /// Lets a program without a key continue an encrypted archive.
    #[must_use]
    pub fn with_plaintext_allowed(self, allows_plaintext: bool) -> Self {
        Self { allows_plaintext, ..self }
    }

    /// Fails if no key is set, and `cluster` has so far encrypted this chain or its ancestor.
    ///
    /// # Errors
    /// [`BackupError::Plaintext`] or [`BackupError::Bucket`].
    pub async fn check_encryption(
        &self,
        cluster: &str,
        lineage: &Lineage,
    ) -> Result<(), BackupError> {
        let needs_consent =
            crate::guard!(PlaintextNeedsConsent, self.key.is_none() && !self.allows_plaintext);
        if !needs_consent {
            return Ok(());
        }
        for chain in lineage.0.iter().rev() {
            let directory = self.of_chain(chain.genesis.genesis.chain_id()).narrowed();
            match directory.encryption(cluster).await? {
                Some(Some(key)) => return Err(BackupError::Plaintext(key)),
                Some(None) => break,
                None => {}
            }
        }
        Ok(())
    }

    /// Returns the key of a cluster's longest backup. Without a backup, it is that of any object
    /// which no other cluster accounts for, or `None` if there is no such object.
    async fn encryption(&self, cluster: &str) -> Result<Option<Option<KeyId>>, BackupError> {
        let backups = self.backups().await?;
        let (own, foreign): (Vec<_>, Vec<_>) = backups
            .iter()
            .flat_map(|backup| &backup.manifest)
            .partition(|summary| owner(&summary.cluster) == owner(cluster));
        if let Some(longest) = own.iter().max_by_key(|summary| summary.sequence) {
            return Ok(Some(longest.key));
        }
        let objects = self.objects().await?;
        let mut keys = objects.keys().filter_map(|name| Object::parse_name(name)?.key).map(Some);
        Ok(keys.find(|key| foreign.iter().all(|summary| summary.key != *key)))
    }
}
