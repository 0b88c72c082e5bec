//! The catalog has one entry for each backup that was verified.
//!
//! An entry's content is the second copy of the manifest. Its name records how far the backup
//! reaches, so the end of the ledger is known even if neither copy can be read.

use super::ManifestStore;
use crate::{
    BackupError,
    format::{
        Directory,
        manifest::{Summary, owner_tag},
        view::ManifestView,
    },
};
use object_store::{ObjectMeta, path::Path};

/// An entry of the catalog, as its name `SEQUENCE-OWNER-ID` describes it.
pub(crate) struct CatalogEntry {
    /// The backup's last sequence.
    pub(crate) sequence: u64,
    /// The [`owner_tag`] of the backup's cluster.
    pub(crate) owner: String,
    pub(crate) id: String,
    pub(crate) path: Path,
    /// The time of its write, in Unix seconds.
    written: i64,
}

impl CatalogEntry {
    pub(crate) fn parse(name: &str, found: &ObjectMeta) -> Option<Self> {
        let (sequence, rest) = name.split_once('-')?;
        let (owner, id) = rest.split_once('-')?;
        Some(Self {
            sequence: sequence.parse().ok()?,
            owner: owner.into(),
            id: id.into(),
            path: found.location.clone(),
            written: found.last_modified.timestamp(),
        })
    }
}

impl<'a> ManifestStore<'a> {
    /// Returns the path that a backup's entry gets.
    pub(crate) fn entry_path(self, id: &str, manifest: &ManifestView) -> Path {
        let name = format!("{:020}-{}-{id}", manifest.sequence, owner_tag(&manifest.cluster));
        self.dir.path_in(Directory::Catalog, &name)
    }

    /// Lists the entries of the catalog.
    pub(crate) async fn catalog(self) -> Result<Vec<CatalogEntry>, BackupError> {
        let listed = self.dir.list(Directory::Catalog).await?;
        Ok(listed.iter().filter_map(|(name, found)| CatalogEntry::parse(name, found)).collect())
    }

    /// Returns the last record of the backups that were verified up to this Unix second, also of
    /// those that have been pruned since.
    pub(crate) async fn verified_end_at(self, second: i64) -> Result<u64, BackupError> {
        let mut entries = self.catalog().await?;
        let trash = self.dir.trash().await?;
        let removed = trash.into_iter().filter(|entry| entry.directory == Directory::Catalog);
        entries.extend(removed.filter_map(|entry| CatalogEntry::parse(&entry.name, &entry.found)));

        let earlier = entries.iter().filter(|entry| entry.written <= second);
        Ok(earlier.map(|entry| entry.sequence).fold(0, u64::max))
    }

    /// Returns the path of a backup's entry, or [`BackupError::Missing`].
    pub(crate) async fn find_entry(self, id: &str) -> Result<Path, BackupError> {
        let entry = self.catalog().await?.into_iter().find(|entry| entry.id == id);
        let missing = || BackupError::Missing(self.dir.display_path(&self.path(id)));
        entry.map(|entry| entry.path).ok_or_else(missing)
    }

    /// Reads the manifest in a catalog entry, which may be in the trash. Returns `None` if it is
    /// unreadable.
    pub(crate) async fn summary_at(
        self,
        entry: &CatalogEntry,
    ) -> Result<Option<Summary>, BackupError> {
        let read = async {
            let bytes = self.read_bytes_at(&entry.path, &entry.id).await?;
            self.decode(&entry.path, &entry.id, &bytes)
        };
        match read.await {
            Err(error) if error.is_unreadable() => Ok(None),
            manifest => Ok(Some(ManifestView::of_stored(&manifest?).summary())),
        }
    }
}
