//! Keeps two copies of everything that the ledger needs and that is not a record.
//!
//! A copy is only ever overwritten after it has failed a read, and with bytes that have passed one.

use super::{REPLICAS, Repository, io::whole};
use crate::{
    BackupError,
    manifest::{Manifest, Object},
};
use bytes::Bytes;
use object_store::path::Path;
use std::collections::BTreeSet;
use tracing::warn;

/// Starts the name of the second copy of a marker or a document.
pub(crate) const COPY: &str = "copy-";
/// The directories whose documents are stored twice.
pub(crate) const DOCUMENTS: [&str; 3] = ["cutoffs", "losses", "clients"];
/// The newest documents of a directory that are repaired. Outdated ones pile up in a bucket that
/// refuses deletes.
const MAX_DOCUMENTS: usize = 16;

impl Repository {
    /// Returns the paths of both copies of a marker or a document.
    pub(crate) fn both_paths(&self, directory: &str, name: &str) -> [Path; 2] {
        [self.path_in(directory, name), self.path_in(directory, &format!("{COPY}{name}"))]
    }

    /// Lists the markers or documents of which either copy is there.
    pub(crate) async fn names(&self, directory: &str) -> Result<BTreeSet<String>, BackupError> {
        let listed = self.list(directory).await?;
        Ok(listed.iter().map(|(name, _)| name.trim_start_matches(COPY).to_owned()).collect())
    }

    /// Writes both copies of a marker, whose name says everything.
    pub(crate) async fn mark_twice(&self, directory: &str, name: &str) -> Result<(), BackupError> {
        for path in self.both_paths(directory, name) {
            self.overwrite(&path, self.now().to_string().into()).await?;
        }
        Ok(())
    }

    /// Rewrites the copy that `read` finds lost from the other one. Fails if both are lost.
    async fn replicate<F>(
        &self,
        [first, second]: [Path; 2],
        read: impl Fn(Path) -> F,
    ) -> Result<(), BackupError>
    where
        F: Future<Output = Result<Bytes, BackupError>>,
    {
        let reads = (whole(|| read(first.clone())).await, whole(|| read(second.clone())).await);
        let (path, bytes, error) = match reads {
            (Ok(_), Ok(_)) => return Ok(()),
            (Err(error), _) | (_, Err(error)) if !error.is_lost() => return Err(error),
            (Err(error), Err(_)) => return Err(error),
            (Ok(bytes), Err(error)) => (&second, bytes, error),
            (Err(error), Ok(bytes)) => (&first, bytes, error),
        };
        if *path == first || !matches!(error, BackupError::Missing(_)) {
            warn!(%error, "repairing this object from its other copy");
        }
        self.overwrite(path, bytes.into()).await.map(drop)
    }

    async fn replicate_object(&self, paths: [Path; 2], object: Object) -> Result<(), BackupError> {
        self.replicate(paths, |path| async move { self.read_stored(&path, Some(&object)).await })
            .await
    }

    /// Makes sure that a backup's certificates, snapshot and manifest each have two intact copies.
    /// The second one of the manifest enters the backup into the catalog.
    pub(crate) async fn replicate_backup(
        &self,
        id: &str,
        manifest: &Manifest,
    ) -> Result<(), BackupError> {
        for object in manifest.certificates() {
            let name = object.name();
            let paths = [self.object(&name), self.path_in(REPLICAS, &name)];
            match self.replicate_object(paths, object).await {
                // The manifest still names the records, which newer certificates can prove.
                Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => {
                    warn!(%error, id, "the certificates of this backup cannot be read");
                }
                replicated => replicated?,
            }
        }
        let paths = [self.manifest_path(id), self.entry_path(id, manifest)];
        self.replicate(paths, |path| async move { self.manifest_bytes_at(&path, id).await }).await
    }

    /// Does the same for the documents, and for the markers in these directories.
    pub(crate) async fn replicate_metadata(&self, markers: [&str; 2]) -> Result<(), BackupError> {
        for directory in markers {
            let listed = self.list(directory).await?;
            for (name, _) in &listed {
                for path in self.both_paths(directory, name.trim_start_matches(COPY)) {
                    if listed.iter().all(|(_, found)| found.location != path) {
                        self.mark(&path).await?;
                    }
                }
            }
        }
        for directory in DOCUMENTS {
            let names = self.document_names(directory).await?;
            for (name, object) in names.into_iter().take(MAX_DOCUMENTS) {
                match self.replicate_object(self.both_paths(directory, &name), object).await {
                    Err(error) if error.is_lost() => warn!(%error, "both copies are lost"),
                    replicated => replicated?,
                }
            }
        }
        Ok(())
    }
}
