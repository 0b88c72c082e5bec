//! Saves the progress of unfinished backups, from which the next attempt resumes.
//!
//! Each cluster has at most one such object, which is called its note.

use super::{MAX_MANIFEST, ManifestStore};
use crate::{
    BackupError,
    format::{Directory, manifest::Manifest, view::ManifestView},
};
use cretoai_types::Hash;
use object_store::{ObjectMeta, path::Path};

impl<'a> ManifestStore<'a> {
    /// Saves the progress of an unfinished backup in the place of its cluster's previous note. The
    /// note is a manifest with fewer segments, after a line with its ID, which reveals damage.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn note_view(self, unfinished: &ManifestView) -> Result<(), BackupError> {
        let path = self.note_path(&note_of(&unfinished.cluster));
        let unfinished = Box::pin(self.pages.paginate(unfinished)).await?;
        let content = [unfinished.id().as_bytes(), b"\n".as_slice(), &unfinished.encode()].concat();
        self.dir.write_raw(&path, content).await
    }

    /// Lists the notes of unfinished backups, each with its name and its metadata.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn notes(self) -> Result<Vec<(String, ObjectMeta)>, BackupError> {
        self.dir.list(Directory::Unfinished).await
    }

    /// Removes the note of an unfinished backup.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_note(self, name: &str) -> Result<(), BackupError> {
        self.dir.remove(&self.note_path(name)).await
    }

    /// Reads a note once, and checks it against the ID in its first line.
    pub(crate) async fn noted_once(self, name: &str) -> Result<Manifest, BackupError> {
        let path = self.note_path(name);
        let content = self.dir.read(&path, MAX_MANIFEST).await?;

        let mut parts = content.splitn(2, |byte| *byte == b'\n');
        let id = String::from_utf8_lossy(parts.next().unwrap_or_default());
        self.decode(&path, &id, parts.next().unwrap_or_default())
    }

    fn note_path(self, name: &str) -> Path {
        self.dir.root.clone().join(Directory::Unfinished).join(name)
    }
}

/// Returns the name of the note of a cluster's unfinished backup.
pub(crate) fn note_of(cluster: &str) -> String {
    Hash::of_bytes(cluster.as_bytes()).to_string()
}
