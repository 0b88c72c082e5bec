//! The IDs by which nodes recognize the archive that they prune against.

use crate::{
    BackupError,
    dir::ChainDir,
    format::{Directory, view::ManifestView},
};
use cretoai_archive_rules::retirement::Permit;
use cretoai_control::archiver::ArchiveIdentity;
use cretoai_types::Hash;
use std::collections::BTreeSet;

/// The variable with which an administrator gives up all earlier destinations.
pub(crate) const ABANDON_EARLIER: &str = "CRETO_BACKUP_ABANDON_EARLIER";

/// Reads and writes the IDs of an archive, and compares two archives.
#[derive(Clone, Copy)]
pub struct IdentityStore<'a> {
    pub(crate) dir: &'a ChainDir,
    /// Whether an administrator has given up all earlier destinations.
    pub(crate) replaces_others: bool,
}

impl<'a> IdentityStore<'a> {
    /// Returns the identity for a watermark. An archive without an ID derives one from `backup`.
    /// `is_complete` says that it holds the whole ledger, apart from expiry and accepted losses.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn for_watermark(
        self,
        backup: &ManifestView,
        is_complete: bool,
    ) -> Result<ArchiveIdentity, BackupError> {
        let mut ids = self.archive_ids().await?;
        if ids.is_empty() {
            let id = self.new_archive_id(&backup.to_stored().id());
            ids = self.adopt([id].into()).await?;
        }

        // An empty mount point becomes complete if a node has not pruned yet.
        let is_directory = crate::guard!(DirectoryReplacesNoArchive, self.is_directory());
        Ok(ArchiveIdentity {
            ids,
            replaces_others: self.replaces_others || (is_complete && !is_directory),
        })
    }

    /// Lets this archive replace those with these IDs. Returns all its IDs.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn adopt(self, ids: BTreeSet<String>) -> Result<BTreeSet<String>, BackupError> {
        let own = self.archive_ids().await?;
        for id in ids.difference(&own) {
            self.dir.mark_twice(Directory::Identity, id).await?;
        }
        Ok(&own | &ids)
    }

    /// Writes a small object, and removes it if the bucket allows that.
    ///
    /// # Errors
    /// The write has failed.
    pub async fn check_writable(self) -> Result<(), BackupError> {
        let name = self.new_archive_id(&self.dir.now().to_string());
        let probe = self.dir.path_in(Directory::Probes, &name);
        self.dir.mark(&probe).await?;
        if let Err(error) = self.dir.remove(&probe).await {
            tracing::debug!(%error, "a probe stays in the bucket");
        }
        Ok(())
    }

    /// Returns true if this archive has already replaced `source`: it has all IDs of that, and
    /// more.
    pub(crate) async fn has_replaced(self, source: Self) -> Result<bool, BackupError> {
        let own = self.archive_ids().await?;
        let theirs = source.archive_ids().await?;
        Ok(!theirs.is_empty() && own != theirs && own.is_superset(&theirs))
    }

    /// Replaces `source`, whose history has arrived here. One more ID keeps the two apart.
    pub(crate) async fn succeed(self, source: Self, permit: Permit) -> Result<(), BackupError> {
        if !permit.is_valid(self.dir.uptime()) {
            let why = "the comparison of the two destinations is outdated; copy again";
            return Err(BackupError::Settings(why.to_owned()));
        }

        let mut ids = source.archive_ids().await?;
        let seed: String = ids.iter().map(String::as_str).collect();
        ids.insert(self.new_archive_id(&seed));
        self.adopt(ids).await.map(drop)
    }

    /// Fails if `source` is this archive under another name, such as a symbolic link or an alias of
    /// the endpoint. The IDs cannot tell, because a copy by another tool has the same ones.
    pub(crate) async fn check_differs_from(self, source: Self) -> Result<(), BackupError> {
        let name = self.new_archive_id(&self.dir.now().to_string());
        let mut is_shared = self.has_in_common(source, Directory::Probes, &name).await?;

        // In a file system, a link or a mount can also share a single directory.
        for directory in
            [Directory::Objects, Directory::Continuous].into_iter().filter(|_| self.is_directory())
        {
            is_shared |= self.has_in_common(source, directory, &format!("probe-{name}")).await?;
        }

        if is_shared {
            return Err(BackupError::Settings(format!(
                "the source {} is this destination itself under another name, or shares its \
                 objects, so do not retire it; name another source or none, in Kubernetes by \
                 listing it in spec.backup.abandonedDestinations",
                source.dir.location()
            )));
        }
        Ok(())
    }

    /// Lists this archive's own IDs, and those of the archives that it has replaced.
    async fn archive_ids(self) -> Result<BTreeSet<String>, BackupError> {
        let mut ids = self.dir.names(Directory::Identity).await?;
        ids.retain(|id| ArchiveIdentity::is_id(id));
        Ok(ids)
    }

    /// Derives an ID from this archive's location and `seed`.
    fn new_archive_id(self, seed: &str) -> String {
        let input = format!("{} {seed}", self.dir.location());
        format!("{:.16}", Hash::of_bytes(input.as_bytes()).to_string())
    }

    /// Returns true if a probe that is written into one of this archive's directories appears in
    /// `source`.
    async fn has_in_common(
        self,
        source: Self,
        directory: Directory,
        name: &str,
    ) -> Result<bool, BackupError> {
        let probe = self.dir.path_in(directory, name);
        self.dir.mark(&probe).await?;

        // The name without its last character sorts just before the probe.
        let offset = name.get(..name.len() - 1).map(Into::into);
        let listed = source.dir.list_after(directory, offset).await;
        if let Err(error) = self.dir.remove(&probe).await {
            tracing::debug!(%error, "a probe stays in the bucket");
        }
        Ok(listed?.iter().any(|(listed, _)| listed == name))
    }

    /// Returns true if the archive is in a file system.
    fn is_directory(self) -> bool {
        self.dir.bucket.starts_with("file://")
    }
}
