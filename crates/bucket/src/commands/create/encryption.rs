//! Keeps a program that was started without its key from continuing an archive in plaintext.

use crate::{
    BackupError,
    format::{
        key::KeyId,
        manifest::{Object, owner},
    },
    repository::Repository,
};
use cretoai_archive::Lineage;

/// Fails if no key is set, and `cluster` has so far encrypted this chain or its ancestor. The
/// newest chain that shows how it was stored decides.
///
/// # Errors
/// [`BackupError::Plaintext`] or [`BackupError::Bucket`].
pub async fn check_encryption(
    repository: &Repository,
    cluster: &str,
    lineage: &Lineage,
) -> Result<(), BackupError> {
    let needs_consent = crate::guard!(
        PlaintextNeedsConsent,
        repository.keys().current_id().is_none() && !repository.allows_plaintext
    );
    if !needs_consent {
        return Ok(());
    }

    for chain in lineage.0.iter().rev() {
        let directory = repository.of_chain(chain.genesis.genesis.chain_id()).narrowed();
        match previous_key(&directory, cluster).await? {
            Some(Some(key)) => return Err(BackupError::Plaintext(key)),
            Some(None) => break,
            None => {}
        }
    }
    Ok(())
}

/// Returns the key with which `cluster` has encrypted this chain, or `Some(None)` for plaintext.
///
/// The cluster's longest backup decides. Without a backup, any encrypted object does whose key no
/// other cluster uses. Returns `None` if there is no such object either.
async fn previous_key(
    repository: &Repository,
    cluster: &str,
) -> Result<Option<Option<KeyId>>, BackupError> {
    let backups = repository.backups().list().await?;
    let (own, foreign): (Vec<_>, Vec<_>) = backups
        .iter()
        .flat_map(|backup| &backup.manifest)
        .partition(|summary| owner(&summary.cluster) == owner(cluster));
    if let Some(longest) = own.iter().max_by_key(|summary| summary.sequence) {
        return Ok(Some(longest.key));
    }

    let objects = repository.blobs().list().await?;
    let mut keys = objects.keys().filter_map(|name| Object::parse_name(name)?.key).map(Some);
    Ok(keys.find(|key| foreign.iter().all(|summary| summary.key != *key)))
}
