//! The point up to which a cluster's records have expired.
//!
//! A cutoff is the only permission to drop records that no other backup has. Backups start after
//! it, and [`crate::prune`] requires containment only from there on. Invariant: a cutoff that cannot
//! be read, is not authentic or has another chain hash does not count, so a fault keeps more.
//!
//! Its document also has the headers of the expired records that [end epochs](crate::epoch_ends).
//! Each new document takes them over from the previous ones. Releases before 0.9 ignore them.

use crate::{
    BackupError,
    manifest::{Object, Position, owner},
    repository::Repository,
    view::{ManifestView, Part},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_control::archiver::Cutoff;
use cretoai_types::{decode, encode};
use cretoai_verify::anchor::RecordHeader;
use serde::{Deserialize, Serialize};

const DIRECTORY: &str = "cutoffs";
/// The newest documents whose headers are read. Outdated ones pile up in a bucket that refuses
/// deletes, and each has the headers of those before it.
const MAX_READ_DOCUMENTS: usize = 4;

/// A cutoff as it is stored.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Document {
    #[serde(flatten)]
    cutoff: Cutoff,
    /// Each header in borsh and Base64, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    epoch_ends: Vec<String>,
}

impl Document {
    /// Returns the document of `cutoff`, with these headers and those that the directory keeps.
    pub(crate) async fn of(
        directory: &Repository,
        cutoff: &Cutoff,
        mut headers: Vec<RecordHeader>,
    ) -> Result<Self, BackupError> {
        headers.extend(kept_epoch_ends(directory).await?);
        headers.retain(|header| {
            crate::guard!(CutoffKeepsEpochEnds, header.proposal.sequence.0 <= cutoff.sequence)
        });
        headers.sort_by_cached_key(|header| (header.proposal.sequence, encode(header)));
        headers.dedup();
        let epoch_ends = headers.iter().map(|header| STANDARD.encode(encode(header))).collect();
        Ok(Self { cutoff: cutoff.clone(), epoch_ends })
    }
}

/// Returns the unverified headers in the cutoffs of one directory.
pub(crate) async fn kept_epoch_ends(
    directory: &Repository,
) -> Result<Vec<RecordHeader>, BackupError> {
    let mut headers = Vec::new();
    for (name, object) in directory.document_names(DIRECTORY).await?.iter().take(MAX_READ_DOCUMENTS)
    {
        let document = directory.document::<Document>(DIRECTORY, name, object).await?;
        let texts = document.into_iter().flat_map(|document| document.epoch_ends);
        headers.extend(texts.filter_map(|text| decode(&STANDARD.decode(text).ok()?).ok()));
    }
    Ok(headers)
}

/// Stores a cutoff in the place of the previous one, unless that is later. `epoch_ends` are the
/// headers of the records that end epochs, and that expire with it.
///
/// # Errors
/// [`BackupError::Bucket`].
#[doc(hidden)]
pub async fn store_cutoff(
    repository: &Repository,
    cutoff: &Cutoff,
    epoch_ends: Vec<RecordHeader>,
) -> Result<(), BackupError> {
    let previous = repository.find_cutoff(&cutoff.cluster).await?;
    if previous.as_ref().is_some_and(|(old, _, object)| {
        (old.sequence, object.key == repository.key_id()) >= (cutoff.sequence, true)
    }) {
        return Ok(());
    }
    let previous = previous.map(|(_, name, object)| (name, object));
    let document = Document::of(repository, cutoff, epoch_ends).await?;
    repository.replace_documents(DIRECTORY, cutoff.sequence, &document, previous.as_slice()).await
}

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
            let document = Document::of(self, &cutoff, Vec::new()).await?;
            self.replace_documents(DIRECTORY, cutoff.sequence, &document, &[(name, object)])
                .await?;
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
}
