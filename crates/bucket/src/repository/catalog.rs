//! The catalog has one entry for each backup that was verified.
//!
//! An entry's content is the second copy of the manifest. Its name records how far the backup
//! reaches, so the end of the ledger is known even if neither copy can be read.

use super::Repository;
use crate::{BackupError, manifest::owner_tag, view::ManifestView};
use object_store::path::Path;

const DIRECTORY: &str = "catalog";

/// The name of an entry: `SEQUENCE-OWNER-ID`.
pub(crate) struct CatalogEntry {
    pub(crate) sequence: u64,
    /// The [`owner_tag`] of the backup's cluster.
    pub(crate) owner: String,
    pub(crate) id: String,
    pub(crate) path: Path,
}

impl Repository {
    pub(super) fn entry_path(&self, id: &str, manifest: &ManifestView) -> Path {
        let name = format!("{:020}-{}-{id}", manifest.sequence, owner_tag(&manifest.cluster));
        self.path_in(DIRECTORY, &name)
    }

    pub(crate) async fn catalog(&self) -> Result<Vec<CatalogEntry>, BackupError> {
        let entries = self.list(DIRECTORY).await?.into_iter().filter_map(|(name, found)| {
            let (sequence, rest) = name.split_once('-')?;
            let (owner, id) = rest.split_once('-')?;
            let (sequence, path) = (sequence.parse().ok()?, found.location);
            Some(CatalogEntry { sequence, owner: owner.to_owned(), id: id.to_owned(), path })
        });
        Ok(entries.collect())
    }

    /// Returns the path of a backup's entry, or [`BackupError::Missing`].
    pub(super) async fn find_entry(&self, id: &str) -> Result<Path, BackupError> {
        let entry = self.catalog().await?.into_iter().find(|entry| entry.id == id);
        let missing = || BackupError::Missing(self.shown(&self.manifest_path(id)));
        entry.map(|entry| entry.path).ok_or_else(missing)
    }
}
