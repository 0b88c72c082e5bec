//! Replaces a damaged segment with records from a peer.

use super::range::{PeerLacksRecords, RangeFetch, era_ends};
use crate::{Storage, sync::lock};
use cretoai_archive::SegmentInfo;
use cretoai_control::keys::MlDsa87;
use cretoai_types::Sequence;
use rocksdb::WriteBatch;

/// The healing of one segment from one peer. After an error it must be dropped.
pub struct Healing {
    damaged: SegmentInfo,
    /// The first record of the segment that retention keeps.
    first: Sequence,
    fetch: RangeFetch,
}

impl Healing {
    /// Prepares to replace `damaged`. The chain hash in its catalog row decides what is accepted.
    ///
    /// # Errors
    /// When the store's certificates cannot be read.
    pub fn new(storage: &Storage, damaged: &SegmentInfo) -> anyhow::Result<Self> {
        let (lineage, mut eras) = (storage.lineage()?, Vec::new());
        // Chain by chain, because a node that joined later may lack the older ones.
        for chain in &lineage.0 {
            eras.extend(chain.eras(&MlDsa87)?);
        }
        let mut certificates = era_ends(&lineage);
        // Peers may have no certificate at exactly this record.
        let segment = storage.segment(damaged.last).ok().flatten();
        certificates.extend(segment.and_then(|it| it.certificate_from(damaged.last).ok()?));
        let first = damaged.first.max(storage.first()?);
        let fetch =
            RangeFetch::new(&eras, &certificates, first, (damaged.last, damaged.chain_hash));
        Ok(Self { damaged: damaged.clone(), first, fetch })
    }

    /// Accepts records with long gaps between their certificates, and keeps the certificates that
    /// are still readable. This is the last resort, because a peer could withhold its own.
    pub fn allow_gaps(&mut self, storage: &Storage) {
        self.fetch.allows_gaps = true;
        let Ok(Some(segment)) = storage.segment(self.damaged.last) else { return };
        let blocks = (0..segment.info().blocks).filter_map(|number| segment.block(number).ok());
        self.fetch.certificates.extend(blocks.filter_map(|block| block.certificate().ok()?));
    }

    /// The next request for the peer's [`Storage::serve_history`].
    #[must_use]
    pub fn request(&self) -> Vec<u8> {
        self.fetch.request()
    }

    /// Verifies the response to [`Self::request`]. Returns true once the segment is replaced, or
    /// retention has deleted it.
    ///
    /// # Errors
    /// When the peer lacks the records, its response is invalid, or the store fails.
    pub fn step(&mut self, storage: &Storage, response: &[u8]) -> anyhow::Result<bool> {
        let segment = self.fetch.step(storage, response)?;
        if self.fetch.first > self.first {
            return Err(PeerLacksRecords.into());
        }
        let Some(segment) = segment else { return Ok(false) };
        let staged = storage.stage_segment(segment, |_| Ok(()))?;
        let pruning = lock(&storage.pruning);
        if storage.is_registered(&self.damaged) {
            storage.install_segment(staged, WriteBatch::default(), &pruning)?;
        }
        Ok(true)
    }
}
