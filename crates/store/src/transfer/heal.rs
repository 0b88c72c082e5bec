//! Replaces a damaged segment with its own intact blocks and records from peers.

use super::range::{PeerLacksRecords, RangeFetch, is_unavailable};
use crate::{sealed::salvage::Salvage, storage::Storage};
use cretoai_archive::SegmentInfo;
use cretoai_types::Sequence;
use rocksdb::WriteBatch;

/// The replacement of one damaged segment. After an error it must be dropped, unless
/// [`Self::can_continue`] returns true.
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
        let first = damaged.first.max(storage.chain.first()?);
        let fetch = RangeFetch::of_store(storage, first, (damaged.last, damaged.chain_hash))?;
        Ok(Self { damaged: damaged.clone(), first, fetch })
    }

    /// Reuses the intact blocks of the damaged file, and allows each later response to come from
    /// another peer. Returns true if that already replaced the segment.
    ///
    /// # Errors
    /// When the file holds another history, or the store fails.
    pub fn salvage(&mut self, storage: &Storage) -> anyhow::Result<bool> {
        self.fetch.combine(Salvage::scan(&storage.segments, &self.damaged));
        self.advance(storage)
    }

    /// Returns true if another peer may be tried after this error of [`Self::step`], provided that
    /// [`Self::salvage`] was called.
    #[must_use]
    pub fn can_continue(error: &anyhow::Error) -> bool {
        is_unavailable(error)
    }

    /// Accepts records with long gaps between their certificates, and keeps the certificates that
    /// are still readable. This is the last resort, because a peer could withhold its own.
    pub fn allow_gaps(&mut self, storage: &Storage) {
        self.fetch.allows_gaps = true;

        let Ok(Some(segment)) = storage.segments.segment(self.damaged.last) else { return };
        let blocks = (0..segment.info().blocks).filter_map(|number| segment.block(number).ok());
        let certificates = blocks.filter_map(|block| block.certificate().ok()?);
        self.fetch.importer.certificates.extend(certificates);
    }

    /// Returns the next request for the peer's [`crate::PeerServer::serve_history`].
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
        self.fetch.take_response(&storage.segment_writer, response)?;
        if self.fetch.first > self.first {
            return Err(PeerLacksRecords.into());
        }
        self.advance(storage)
    }

    /// Imports the local blocks that come next, and installs the segment if it is complete. Returns
    /// true in that case.
    fn advance(&mut self, storage: &Storage) -> anyhow::Result<bool> {
        self.fetch.take_local(&storage.segment_writer)?;
        let Some(segment) = self.fetch.finish() else { return Ok(false) };

        let staged = storage.segment_writer.stage_segment(segment, |_| Ok(()))?;
        let pruning = storage.chain.lock_pruning();
        if storage.segments.is_registered(&self.damaged) {
            storage.segment_writer.install_segment(staged, WriteBatch::default(), &pruning)?;
        }
        Ok(true)
    }
}
