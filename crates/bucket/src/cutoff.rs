//! The point up to which a cluster's records have expired.
//!
//! A cutoff is the only permission to drop records that no other backup has. Backups start after
//! it, and [`crate::prune`] requires containment only from there on. Invariant: a cutoff that cannot
//! be read, is not authentic or has another chain hash does not count, so a fault keeps more.

use crate::{
    BackupError,
    manifest::{Object, Position, owner},
    repository::Repository,
    view::{ManifestView, Part},
};
use cretoai_control::archiver::Cutoff;

const DIRECTORY: &str = "cutoffs";

/// The cutoff's sequence if a backup with this start and these parts has its chain hash, or 0.
pub fn expired(cutoff: Option<&Cutoff>, start: Option<Position>, parts: &[Part]) -> u64 {
    let mut positions = start.into_iter().chain(parts.iter().map(Part::end));
    let matches = |cutoff: &&Cutoff| {
        positions.any(|it| {
            it.sequence == cutoff.sequence && it.chain_hash.to_string() == cutoff.chain_hash
        })
    };
    cutoff.filter(matches).map_or(0, |cutoff| cutoff.sequence)
}

/// The number of a backup's parts that end at or before the sequence `cutoff`. The last one
/// never counts, because it ties the backup to its certificate.
pub fn expired_segments(manifest: &ManifestView, cutoff: u64) -> usize {
    manifest.count_through(cutoff).min(manifest.parts.len().saturating_sub(1))
}

impl Repository {
    /// Returns the cutoff's sequence if a backup has its chain hash, or 0. It loads the page with
    /// the cutoff.
    ///
    /// # Errors
    /// Those of [`Self::load_records`].
    pub async fn expired_up_to(
        &self,
        cutoff: Option<&Cutoff>,
        manifest: &mut ManifestView,
    ) -> Result<u64, BackupError> {
        if let Some(cutoff) = cutoff.filter(|cutoff| cutoff.sequence >= manifest.first()) {
            self.load_records(manifest, cutoff.sequence..=cutoff.sequence).await?;
        }
        Ok(expired(cutoff, manifest.start, &manifest.parts))
    }

    /// The newest cutoff of the cluster that a manifest names.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn cutoff(&self, cluster: &str) -> Result<Option<Cutoff>, BackupError> {
        Ok(self.find_cutoff(cluster).await?.map(|(cutoff, ..)| cutoff))
    }

    /// As [`Self::cutoff`], and moves the cutoff to the current key.
    pub(crate) async fn reencrypt_cutoff(
        &self,
        cluster: &str,
    ) -> Result<Option<Cutoff>, BackupError> {
        let Some((cutoff, name, object)) = self.find_cutoff(cluster).await? else {
            return Ok(None);
        };
        if object.key != self.key_id() {
            self.replace_documents(DIRECTORY, cutoff.sequence, &cutoff, &[(name, object)]).await?;
        }
        Ok(Some(cutoff))
    }

    async fn find_cutoff(
        &self,
        cluster: &str,
    ) -> Result<Option<(Cutoff, String, Object)>, BackupError> {
        for (name, object) in self.document_names(DIRECTORY).await? {
            if let Some(cutoff) = self.document::<Cutoff>(DIRECTORY, &name, &object).await?
                && cutoff.cluster == owner(cluster)
                && self.is_of_chain(&cutoff.chain_id)
                && !self.is_withdrawn(&cutoff).await?
            {
                return Ok(Some((cutoff, name, object)));
            }
        }
        Ok(None)
    }

    /// Stores a cutoff in the place of the previous one, unless that is later.
    pub async fn put_cutoff(&self, cutoff: &Cutoff) -> Result<(), BackupError> {
        let previous = self.find_cutoff(&cutoff.cluster).await?;
        if previous.as_ref().is_some_and(|(old, _, object)| {
            (old.sequence, object.key == self.key_id()) >= (cutoff.sequence, true)
        }) {
            return Ok(());
        }
        let previous = previous.map(|(_, name, object)| (name, object));
        self.replace_documents(DIRECTORY, cutoff.sequence, cutoff, previous.as_slice()).await
    }
}
