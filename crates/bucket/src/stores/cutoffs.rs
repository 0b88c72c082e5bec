//! The point up to which a cluster's records have expired.
//!
//! A cutoff is the only permission to drop records that no other backup has. Backups start after
//! it, and a [prune](crate::commands::prune) requires containment only from there on. Invariant: a
//! cutoff that cannot be read, is not authentic or has another chain hash does not count, so a
//! fault keeps more.
//!
//! Its document also has the headers of the expired records that [end
//! epochs](crate::commands::expire::epoch_ends). Each new document takes them over from the
//! previous ones.

use super::{DocumentStore, PageStore};
use crate::{
    BackupError,
    dir::ChainDir,
    format::{
        Directory,
        manifest::{Object, Position, owner, owner_tag},
        view::{ManifestView, Part},
    },
};
use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_control::archiver::Cutoff;
use cretoai_types::{decode, encode};
use cretoai_verify::anchor::RecordHeader;
use serde::{Deserialize, Serialize};

/// The prefix of a withdrawal's marker.
pub const WITHDRAWN: &str = "withdrawn-";
/// The number of newest documents whose headers are read. Outdated ones pile up in a bucket that
/// refuses deletes, and each has the headers of those before it.
const MAX_READ_DOCUMENTS: usize = 4;

/// Reads and writes cutoffs and their withdrawals.
#[derive(Clone, Copy)]
pub struct CutoffStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) documents: DocumentStore<'a>,
    pub(crate) pages: PageStore<'a>,
}

impl<'a> CutoffStore<'a> {
    /// Returns the newest cutoff of the cluster that a manifest names.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn newest(self, cluster: &str) -> Result<Option<Cutoff>, BackupError> {
        Ok(self.find(cluster).await?.map(|(cutoff, ..)| cutoff))
    }

    /// Stores a cutoff in the place of the previous one, unless that is later. `epoch_ends` are the
    /// headers of the records that end epochs, and that expire with it.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn store(
        self,
        cutoff: &Cutoff,
        epoch_ends: Vec<RecordHeader>,
    ) -> Result<(), BackupError> {
        let previous = self.find(&cutoff.cluster).await?;
        // The same cutoff is stored again only to move it to the current key.
        if previous.as_ref().is_some_and(|(old, _, object)| {
            (old.sequence, object.key == self.dir.keys().current_id()) >= (cutoff.sequence, true)
        }) {
            return Ok(());
        }

        let previous = previous.map(|(_, name, object)| (name, object));
        let document = self.document(cutoff, epoch_ends).await?;
        self.documents
            .replace(Directory::Cutoffs, cutoff.sequence, &document, previous.as_slice())
            .await
    }

    /// Returns the cutoff's sequence if a backup has its chain hash, or 0. It loads the page with
    /// the cutoff.
    ///
    /// # Errors
    /// Those of `PageStore::load_records`.
    pub async fn expired_up_to(
        self,
        cutoff: Option<&Cutoff>,
        manifest: &mut ManifestView,
    ) -> Result<u64, BackupError> {
        if let Some(cutoff) = cutoff.filter(|cutoff| cutoff.sequence >= manifest.first()) {
            self.pages.load_records(manifest, cutoff.sequence..=cutoff.sequence).await?;
        }
        Ok(expired(cutoff, manifest.start, &manifest.parts))
    }

    /// Returns true if the marker of a withdrawal voids this cutoff.
    pub(crate) async fn is_withdrawn(self, cutoff: &Cutoff) -> Result<bool, BackupError> {
        let markers = self.dir.names(Directory::Inventory).await?;
        Ok(markers.iter().any(|marker| voids(marker, cutoff) == Some(true)))
    }

    /// Reads the cutoffs of all clusters, including the withdrawn ones.
    pub(crate) async fn all(self) -> Result<Vec<Cutoff>, BackupError> {
        let mut cutoffs = Vec::new();
        for (name, object) in self.documents.list(Directory::Cutoffs).await? {
            cutoffs.extend(self.documents.get::<Cutoff>(Directory::Cutoffs, &name, &object).await?);
        }
        Ok(cutoffs)
    }

    /// Withdraws the cutoff `old`, unless that is done, and stores `earlier` for its cluster. If
    /// `earlier` has the sequence 0, none is stored.
    pub(crate) async fn move_back(self, old: &Cutoff, earlier: &Cutoff) -> Result<(), BackupError> {
        if self.is_withdrawn(old).await? {
            return Ok(());
        }

        if earlier.sequence > 0 {
            let earlier = Cutoff {
                chain_id: old.chain_id.clone(),
                cluster: old.cluster.clone(),
                ..earlier.clone()
            };
            let document = self.document(&earlier, Vec::new()).await?;
            self.documents.write(Directory::Cutoffs, earlier.sequence, &document).await?;
        }

        let tag = owner_tag(&old.cluster);
        let marker = format!("{WITHDRAWN}{}-{}-{tag}", earlier.sequence, computed_ms(old));
        self.dir.mark_twice(Directory::Inventory, &marker).await
    }

    /// Returns the unverified headers in the cutoffs of this directory.
    pub(crate) async fn kept_epoch_ends(self) -> Result<Vec<RecordHeader>, BackupError> {
        let documents = self.documents.list(Directory::Cutoffs).await?;

        let mut headers = Vec::new();
        for (name, object) in documents.iter().take(MAX_READ_DOCUMENTS) {
            let document = self.documents.get::<Document>(Directory::Cutoffs, name, object).await?;
            let texts = document.into_iter().flat_map(|document| document.epoch_ends);
            headers.extend(texts.filter_map(|text| decode(&STANDARD.decode(text).ok()?).ok()));
        }
        Ok(headers)
    }

    /// Returns the newest cutoff of a cluster, and moves it to the current key.
    pub(crate) async fn reencrypt(self, cluster: &str) -> Result<Option<Cutoff>, BackupError> {
        let Some((cutoff, name, object)) = self.find(cluster).await? else {
            return Ok(None);
        };

        if object.key != self.dir.keys().current_id() {
            let document = self.document(&cutoff, Vec::new()).await?;
            self.documents
                .replace(Directory::Cutoffs, cutoff.sequence, &document, &[(name, object)])
                .await?;
        }
        Ok(Some(cutoff))
    }

    /// Returns a cluster's highest cutoff that is not withdrawn, with its document's name and
    /// object.
    async fn find(self, cluster: &str) -> Result<Option<(Cutoff, String, Object)>, BackupError> {
        for (name, object) in self.documents.list(Directory::Cutoffs).await? {
            if let Some(cutoff) =
                self.documents.get::<Cutoff>(Directory::Cutoffs, &name, &object).await?
                && cutoff.cluster == owner(cluster)
                && self.dir.is_of_chain(&cutoff.chain_id)
                && !self.is_withdrawn(&cutoff).await?
            {
                return Ok(Some((cutoff, name, object)));
            }
        }
        Ok(None)
    }

    /// Returns the document of `cutoff`, with these headers and those that the directory keeps.
    async fn document(
        self,
        cutoff: &Cutoff,
        mut headers: Vec<RecordHeader>,
    ) -> Result<Document, BackupError> {
        headers.extend(self.kept_epoch_ends().await?);
        headers.retain(|header| {
            crate::guard!(CutoffKeepsEpochEnds, header.proposal.sequence.0 <= cutoff.sequence)
        });
        headers.sort_by_cached_key(|header| (header.proposal.sequence, encode(header)));
        headers.dedup();

        let epoch_ends = headers.iter().map(|header| STANDARD.encode(encode(header))).collect();
        Ok(Document { cutoff: cutoff.clone(), epoch_ends })
    }
}

/// A cutoff as it is stored.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    #[serde(flatten)]
    cutoff: Cutoff,
    /// Each header in borsh and Base64, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    epoch_ends: Vec<String>,
}

/// Returns the cutoff's sequence if a backup with this start and these parts has its chain hash, or
/// else 0.
pub fn expired(cutoff: Option<&Cutoff>, start: Option<Position>, parts: &[Part]) -> u64 {
    let mut positions = start.into_iter().chain(parts.iter().map(Part::end));
    let matches = |cutoff: &&Cutoff| {
        positions.any(|position| {
            position.sequence == cutoff.sequence
                && position.chain_hash.to_string() == cutoff.chain_hash
        })
    };
    cutoff.filter(matches).map_or(0, |cutoff| cutoff.sequence)
}

/// Returns the number of a backup's parts that end at or before the sequence `cutoff`. The last one
/// never counts, because it ties the backup to its certificate.
pub fn expired_segments(manifest: &ManifestView, cutoff: u64) -> usize {
    manifest.count_through(cutoff).min(manifest.parts.len().saturating_sub(1))
}

/// Returns the time from which the archiver has counted the age for a cutoff.
pub(crate) const fn computed_ms(cutoff: &Cutoff) -> u64 {
    cutoff.before_ms.saturating_add(cutoff.max_age_seconds.saturating_mul(1000))
}

/// Returns whether the marker `withdrawn-SEQUENCE-TIME-OWNER` voids a cutoff, or `None` for another
/// name. It voids its cluster's cutoffs after that sequence that were computed by then.
fn voids(marker: &str, cutoff: &Cutoff) -> Option<bool> {
    let mut parts = marker.strip_prefix(WITHDRAWN)?.split('-');
    let sequence: u64 = parts.next()?.parse().ok()?;
    let time_ms: u64 = parts.next()?.parse().ok()?;
    let is_own = parts.next()? == owner_tag(&cutoff.cluster);
    Some(is_own && cutoff.sequence > sequence && computed_ms(cutoff) <= time_ms)
}
