//! Opens a repository from the settings of a bucket and from the environment.

use super::Repository;
use crate::{
    BackupError,
    backend::{bucket::Bucket, environment::Environment},
    dir::trash_delay,
    format::key::{ALLOW_PLAINTEXT, BackupKey, OLD_KEYS, VARIABLE},
    stores::ABANDON_EARLIER,
};
use cretoai_types::Hash;
use std::sync::Arc;

impl Bucket {
    /// Opens the archive of `chain` with the static credentials of these settings.
    ///
    /// # Errors
    /// Those of [`Self::repository_with`].
    pub fn repository(&self, chain: Hash) -> Result<Repository, BackupError> {
        self.repository_with(chain, &Environment::default())
    }

    /// Opens the archive of `chain`. Credentials that these settings lack come from `environment`.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if the settings or the encryption key are invalid.
    pub fn repository_with(
        &self,
        chain: Hash,
        environment: &Environment,
    ) -> Result<Repository, BackupError> {
        let key = self.encryption_key.as_deref().map(BackupKey::read).transpose()?;
        let old_keys = BackupKey::read_old(environment.get(OLD_KEYS).unwrap_or_default())?;
        if key.is_none() && !old_keys.is_empty() {
            // The next backup would store the decrypted history.
            return Err(BackupError::Settings(format!("{OLD_KEYS} is set; set {VARIABLE} too")));
        }

        let (store, s3) = self.connect(environment)?;
        let (url, prefix) = self.location()?;

        let mut repository = Repository::new(store, url.root, prefix, chain, key)
            .with_old_keys(old_keys)
            .with_plaintext_allowed(environment.flag(ALLOW_PLAINTEXT)?)
            .with_earlier_abandoned(environment.flag(ABANDON_EARLIER)?);
        repository.dir.trash_delay = trash_delay(environment)?;
        repository.s3 = s3.map(Arc::new);
        Ok(repository)
    }

    /// Lists the chains below the prefix.
    ///
    /// # Errors
    /// The settings are invalid, or the listing failed.
    pub async fn chains(&self, environment: &Environment) -> Result<Vec<Hash>, BackupError> {
        let (url, prefix) = self.location()?;
        Repository::chains(&*self.open_with(environment)?, url.root, prefix).await
    }
}
