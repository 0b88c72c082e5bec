//! The markers of verified, damaged, held and superseded backups, and of the records that the
//! bucket must have.

use super::Thresholds;
use crate::{
    BackupError,
    dir::{ChainDir, ChainStore},
    format::{Directory, view::ManifestView},
};
use cretoai_control::archiver::Loss;
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::path::Path;
use std::collections::BTreeSet;

/// The marker of a directory that was empty while the nodes pruned only archived records.
pub(crate) const REQUIRED: &str = "required";

/// Reads and writes the small objects whose existence states a fact.
#[derive(Clone, Copy)]
pub struct MarkerStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) thresholds: &'a Thresholds,
}

impl<'a> MarkerStore<'a> {
    /// Returns the re-read cursor of a verified backup, unless its marker is missing or unreadable.
    pub async fn reread_cursor(self, id: &str) -> Result<Option<Timestamp>, BackupError> {
        Ok(self.verification(id).await?.map(|verification| verification.cursor))
    }

    /// Lists the IDs of the backups that are exempt from retention, by a command or by an
    /// annotation.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn held(self) -> Result<BTreeSet<String>, BackupError> {
        cretoai_trash::holds(&ChainStore::new(&self.dir.without_trash())).await
    }

    /// Subjects a backup to retention again.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn release(self, id: &str) -> Result<(), BackupError> {
        cretoai_trash::release_hold(&ChainStore::new(&self.dir.without_trash()), id).await
    }

    /// Records that the chain has an entry for an accepted loss.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn mark_logged(self, loss: &Loss) -> Result<(), BackupError> {
        self.dir.mark(&self.dir.path_in(Directory::Inventory, &logged_marker(loss))).await
    }

    /// Records that this directory must have the whole ledger, unless it has a backup or a start.
    ///
    /// That is right if the nodes prune only archived records, because whatever they have pruned is
    /// then in an earlier destination. It is also right if the directory has lost all its backups.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn require_whole_ledger(self) -> Result<(), BackupError> {
        if self.dir.list(Directory::Backups).await?.is_empty()
            && self.dir.list(Directory::Inventory).await?.is_empty()
        {
            self.dir.mark_twice(Directory::Inventory, REQUIRED).await?;
        }
        Ok(())
    }

    /// Reads the marker of a verified backup, unless it is missing or unreadable.
    pub(crate) async fn verification(self, id: &str) -> Result<Option<Verification>, BackupError> {
        let bytes = match self.dir.read(&self.verified_path(id), 64).await {
            Err(error) if error.is_unreadable() => return Ok(None),
            bytes => bytes?,
        };

        let text = String::from_utf8_lossy(&bytes);
        let is_foreign = text.ends_with(']') && !text.ends_with(&self.destination_annotation());
        Ok(text.parse().ok().map(|cursor| Verification { cursor, is_foreign }))
    }

    /// Records that a backup does not verify, because an object is lost or damaged.
    pub(crate) async fn mark_damaged(self, id: &str) -> Result<(), BackupError> {
        // Without this mark, the next backup would trust what an older one shares with this one.
        let written = self.dir.mark(&self.damaged_path(id)).await;
        self.dir.remove(&self.verified_path(id)).await.and(written)
    }

    /// Returns true if an inventory has found a bad object in this backup, or in a later one.
    pub(crate) async fn is_incomplete(self, manifest: &ManifestView) -> Result<bool, BackupError> {
        let time: Option<Timestamp> = match self.dir.read(&self.incomplete_path(), 64).await {
            Err(BackupError::Missing(_)) => return Ok(false),
            Err(error) if error.is_unreadable() => None,
            text => String::from_utf8_lossy(&text?).parse().ok(),
        };
        if let Some(time) = time {
            return Ok(time >= manifest.made_at);
        }

        // The marker is damaged, but was written after the time that it had.
        let listed = self.dir.list(Directory::Incomplete).await?;
        let made_at = manifest.made_at.as_second();
        Ok(listed.iter().any(|(_, meta)| meta.last_modified.timestamp() >= made_at))
    }

    /// Keeps other programs from assuming that a large backup is intact.
    ///
    /// A missing object has no mark of its own. Without this marker, the next verification fails,
    /// and only the backup after it lists the objects.
    pub(crate) async fn mark_incomplete(self, manifest: &ManifestView) -> Result<(), BackupError> {
        let is_local = self.dir.state.damage().is_local;
        if !is_local
            && manifest.paged_segments() >= self.thresholds.sparse_segments
            && !self.is_incomplete(manifest).await?
        {
            let made_at = manifest.made_at.to_string();
            self.dir.overwrite(&self.incomplete_path(), made_at.into()).await?;
        }
        Ok(())
    }

    /// Lists the IDs of the backups that a verification has ever found damaged.
    pub(crate) async fn damaged(self) -> Result<BTreeSet<String>, BackupError> {
        Ok(self.dir.list(Directory::Damaged).await?.into_iter().map(|(id, _)| id).collect())
    }

    /// Records that another backup has all records of this one.
    pub(crate) async fn mark_superseded(self, id: &str) -> Result<(), BackupError> {
        self.dir.mark(&self.dir.path_in(Directory::Superseded, id)).await
    }

    /// Returns an annotation for a timestamp (RFC 9557) that names this destination. Parsers skip
    /// it.
    pub(crate) fn destination_annotation(self) -> String {
        format!("[at={:.16}]", Hash::of_bytes(self.dir.location().as_bytes()).to_string())
    }

    pub(crate) fn verified_path(self, id: &str) -> Path {
        self.dir.root.clone().join(Directory::Verified).join(id)
    }

    pub(crate) fn damaged_path(self, id: &str) -> Path {
        self.dir.root.clone().join(Directory::Damaged).join(id)
    }

    pub(crate) fn hold_path(self, id: &str) -> Path {
        self.dir.root.clone().join(Directory::Held).join(id)
    }

    fn incomplete_path(self) -> Path {
        self.dir.path_in(Directory::Incomplete, "newest")
    }
}

/// The content of a verified backup's marker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verification {
    /// The time up to which all re-reads are done.
    pub(crate) cursor: Timestamp,
    /// Whether its objects were read at another destination, from which a tool has copied them.
    pub(crate) is_foreign: bool,
}

/// Returns the name of the marker which says that the chain has an entry for this loss.
pub(crate) fn logged_marker(loss: &Loss) -> String {
    format!("logged-{}-{}", loss.first, loss.last)
}
