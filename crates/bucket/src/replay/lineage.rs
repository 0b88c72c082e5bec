//! Reads the certificates of a backup, which also name the chains that its own continues.

use super::check::damaged;
use crate::{
    BackupError,
    format::manifest::{Manifest, Object},
    listing::Paging,
    repository::Repository,
};
use cretoai_archive::Lineage;
use cretoai_types::{Hash, decode};
use tracing::warn;

/// Reads the certificates of a backup. They are not verified yet.
///
/// # Errors
/// The bucket failed, or the certificates cannot be read or decoded.
pub async fn lineage(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
) -> Result<Lineage, BackupError> {
    read_lineage(repository, id, &manifest.lineage).await
}

/// Reads the unverified certificates of the backup `id` from `object`.
pub(crate) async fn read_lineage(
    repository: &Repository,
    id: &str,
    object: &Object,
) -> Result<Lineage, BackupError> {
    decode_lineage(id, object, &repository.blobs().get(object).await?)
}

/// Decodes the content of `object`. A failure counts as damage to the backup `id`.
pub(crate) fn decode_lineage(
    id: &str,
    object: &Object,
    encoded: &[u8],
) -> Result<Lineage, BackupError> {
    decode(encoded).map_err(|error| damaged(id, object, error.to_string()))
}

/// Returns the chains that this one continues, each with its last record in the ledger. They are
/// taken from the newest certificates that can be read.
pub(crate) async fn ancestors(repository: &Repository) -> Result<Vec<(Hash, u64)>, BackupError> {
    let narrowed = repository.clone().narrowed();
    let backups = narrowed.backups().list_with(Paging::Lazy).await?;
    for backup in backups.iter().rev() {
        let summary =
            backup.manifest.iter().find(|summary| repository.keys().decrypts(summary.key));
        let Some(summary) = summary else { continue };

        match read_lineage(repository, &backup.id, &summary.lineage).await {
            Ok(lineage) => {
                let origins = lineage.0.iter().flat_map(|chain| &chain.genesis.genesis.origin);
                return Ok(origins.map(|origin| (origin.chain_id, origin.sequence().0)).collect());
            }
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => warn!(%error, "cannot tell which chains this one continues"),
        }
    }
    Ok(Vec::new())
}
