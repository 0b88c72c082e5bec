//! The progress of unfinished backups, from which the next attempt resumes.

use super::{MAX_MANIFEST, ManifestStore};
use crate::{
    BackupError,
    format::{Directory, manifest::Manifest, view::ManifestView},
};
use cretoai_types::Hash;
use object_store::{ObjectMeta, path::Path};

/// The name of what the unfinished backup of a cluster notes.
pub(crate) fn note_of(cluster: &str) -> String {
    Hash::of_bytes(cluster.as_bytes()).to_string()
}

impl<'a> ManifestStore<'a> {
    fn note_path(self, name: &str) -> Path {
        self.dir.root.clone().join(Directory::Unfinished).join(name)
    }

    /// Notes what an unfinished backup has, in the place of what its cluster noted before. It is
    /// written as a manifest with fewer segments, below the id that tells whether it is damaged.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn note_view(self, unfinished: &ManifestView) -> Result<(), BackupError> {
        let path = self.note_path(&note_of(&unfinished.cluster));
        let unfinished = Box::pin(self.pages.paginate(unfinished)).await?;
        let content = [unfinished.id().as_bytes(), b"\n".as_slice(), &unfinished.encode()].concat();
        self.dir.write_raw(&path, content).await
    }

    /// The names of what unfinished backups noted, and when they did.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn notes(self) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        self.dir.list(Directory::Unfinished).await
    }

    pub(crate) async fn noted_once(self, name: &str) -> Result<Manifest, BackupError> {
        let path = self.note_path(name);
        let content = self.dir.read(&path, MAX_MANIFEST).await?;
        let mut parts = content.splitn(2, |byte| *byte == b'\n');
        let id = String::from_utf8_lossy(parts.next().unwrap_or_default());
        self.decode(&path, &id, parts.next().unwrap_or_default())
    }

    /// Removes what an unfinished backup noted.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_note(self, name: &str) -> Result<(), BackupError> {
        self.dir.remove(&self.note_path(name)).await
    }
}
