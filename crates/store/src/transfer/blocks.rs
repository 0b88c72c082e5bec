//! Reads records as segment blocks: copied from sealed segments, or encoded from the tail.

use crate::{Finalized, History, StorageError};
use cretoai_archive::{Block, BlockEncoder, BlockVersion, Frame, SegmentError};
use cretoai_types::{Sequence, Tip};
use std::sync::atomic::Ordering;

/// The vertex signatures to keep when records of the tail are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signatures {
    /// For a store of protocol 1, which holds only signed vertices.
    All,
    /// Those of each lane's last vertex in the range and in each epoch, as a sealed segment has.
    Last,
    /// For a backup: no lane continues after a restore.
    None,
}

impl History {
    /// The newest block version that this node may write or send. Like the version of a backup's
    /// manifest, it follows the protocol of the stable checkpoint.
    pub(crate) fn block_version(&self) -> Result<BlockVersion, StorageError> {
        if self.segments.is_protocol_3.load(Ordering::Relaxed) {
            return Ok(BlockVersion::V2);
        }
        let Some((signed, stable)) = self.genesis()?.zip(self.stable()?) else {
            return Ok(BlockVersion::V1);
        };
        let protocol = self.validators_of(&signed.genesis, stable.state.epoch)?.protocol;
        let version = BlockVersion::of_protocol(protocol);
        self.segments.is_protocol_3.fetch_or(version == BlockVersion::V2, Ordering::Relaxed);
        Ok(version)
    }

    /// Passes blocks with exactly the records `first..=last` to `take`, until it returns false.
    ///
    /// # Errors
    /// When the store cannot be read, or lacks one of the records.
    pub fn blocks(
        &self,
        first: Sequence,
        last: Sequence,
        signatures: Signatures,
        mut take: impl FnMut(Block) -> bool,
    ) -> Result<(), StorageError> {
        let genesis = self.genesis()?.ok_or_else(|| self.damaged("there is no genesis"))?;
        let chain_id = genesis.genesis.chain_id();
        let failed = |error| self.encoding_failed(error);
        let version = self.block_version()?;
        let (mut encoder, mut sequence) = (BlockEncoder::new(version), first);
        // The tips whose signatures are kept in the epoch of the current record.
        let mut kept = None;
        while sequence <= last {
            if let Some(segment) = self.segment(sequence)? {
                if !encoder.finish().map_err(failed)?.is_none_or(&mut take) {
                    return Ok(());
                }
                for block in segment.blocks(sequence, last) {
                    // A restored chain has the blocks of its backup before it is raised itself.
                    let block = block.and_then(|block| block.downgrade(version));
                    if !take(block.map_err(|error| self.segment_failed(segment.info(), error))?) {
                        return Ok(());
                    }
                }
                sequence = segment.info().last.next();
                continue;
            }
            let finalized = self.record(sequence)?;
            let domain = self.domain_of(chain_id, sequence, finalized.epoch)?;
            if signatures == Signatures::Last && kept.as_ref().is_none_or(|(of, _)| *of != domain) {
                let mut tips = self.record(last)?.record.proposal.cut;
                let end = self.epoch_certificate(domain.epoch)?;
                tips.extend(end.into_iter().flat_map(|end| end.state.tips));
                kept = Some((domain, tips));
            }
            let keep = |tip: &Tip| {
                signatures == Signatures::All || kept.iter().any(|(_, tips)| tips.contains(tip))
            };
            let push = |frame| {
                let blocks = encoder.push(domain, frame).map_err(failed)?;
                Ok(blocks.into_iter().all(&mut take))
            };
            if !self.visit_frames(finalized, keep, push)? {
                return Ok(());
            }
            sequence = sequence.next();
        }
        encoder.flush().map_err(failed)?.map(take);
        Ok(())
    }

    /// The error for stored records that do not form a block.
    pub fn encoding_failed(&self, error: SegmentError) -> StorageError {
        self.damaged(format!("the stored records are inconsistent: {error}"))
    }

    /// Passes the frames of a record to `visit`. Stops and returns false when `visit` does.
    pub(super) fn visit_frames(
        &self,
        finalized: Finalized,
        keep_signature: impl Fn(&Tip) -> bool,
        mut visit: impl FnMut(Frame) -> Result<bool, StorageError>,
    ) -> Result<bool, StorageError> {
        let places: Vec<_> = finalized.places().collect();
        let Finalized { record, outcomes, .. } = finalized;
        let sequence = record.proposal.sequence;
        if !visit(Frame::Record(record))? {
            return Ok(false);
        }
        for ((author, tip), outcomes) in places.into_iter().zip(outcomes) {
            let vertex = self.compact_of(sequence, author, tip)?;
            let vertex = if keep_signature(&tip) { vertex } else { vertex.unsigned() };
            if !visit(Frame::of_vertex(vertex, outcomes))? {
                return Ok(false);
            }
        }
        let certificate = self.checkpoint_at(sequence)?;
        certificate.map_or(Ok(true), |it| visit(Frame::Checkpoint(Box::new(it))))
    }
}
