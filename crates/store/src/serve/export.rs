//! Reads records as frames, or as blocks that are copied from segments or encoded from the tail.
//!
//! Invariant: only chain data leaves the node. Its identity, votes, marks and views are never
//! exported, because a backup must not hold anything that a node could go on signing with.

use crate::{
    chain::Chain, db::Database, error::StorageError, proofs::Proofs, read::History,
    schema::rows::Finalized, sealed::Segments,
};
use cretoai_archive::{Block, BlockEncoder, Frame, SegmentError};
use cretoai_types::{Sequence, Tip};
use std::sync::Arc;

/// The vertex signatures to keep when records of the tail are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signatures {
    /// Keeps all, for a store of protocol 1, which holds only signed vertices.
    All,
    /// Keeps those of each lane's last vertex in the range and in each epoch, like a sealed
    /// segment.
    Last,
    /// Keeps none, for a backup: no lane continues after a restore.
    None,
}

/// Reads records as frames or blocks, for backups and for peers.
pub struct Exporter {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    proofs: Arc<Proofs>,
    history: Arc<History>,
}

impl Exporter {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        segments: &Arc<Segments>,
        proofs: &Arc<Proofs>,
        history: &Arc<History>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            proofs: Arc::clone(proofs),
            history: Arc::clone(history),
        }
    }

    /// Passes the frames of one record to `sink`, until it returns false. Returns false if there is
    /// no such record.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn frames(
        &self,
        sequence: Sequence,
        mut sink: impl FnMut(Frame) -> bool,
    ) -> Result<bool, StorageError> {
        let Some(finalized) = self.history.finalized(sequence)? else { return Ok(false) };
        self.visit_frames(finalized, |_| true, |frame| Ok(sink(frame)))?;
        Ok(true)
    }

    /// Passes blocks with exactly the records `first..=last` to `sink`, until it returns false.
    ///
    /// # Errors
    /// When the store cannot be read, or lacks one of the records.
    pub fn blocks(
        &self,
        first: Sequence,
        last: Sequence,
        signatures: Signatures,
        mut sink: impl FnMut(Block) -> bool,
    ) -> Result<(), StorageError> {
        let genesis =
            self.chain.genesis()?.ok_or_else(|| self.db.damaged("there is no genesis"))?;
        let chain_id = genesis.genesis.chain_id();
        let failed = |error| self.encoding_failed(error);
        let version = self.chain.block_version()?;
        let mut encoder = BlockEncoder::new(version);
        let mut sequence = first;

        // The tips whose signatures are kept in the epoch of the current record.
        let mut kept = None;
        while sequence <= last {
            if let Some(segment) = self.segments.segment(sequence)? {
                if !encoder.finish().map_err(failed)?.is_none_or(&mut sink) {
                    return Ok(());
                }

                for block in segment.blocks(sequence, last) {
                    // A restored chain may have blocks from its backup that are newer than its own
                    // protocol allows.
                    let block = block.and_then(|block| block.downgrade(version));
                    let block = block
                        .map_err(|error| self.segments.segment_failed(segment.info(), error))?;
                    if !sink(block) {
                        return Ok(());
                    }
                }

                sequence = segment.info().last.next();
                continue;
            }

            let finalized = self.history.record(sequence)?;
            let domain = self.chain.domain_of(chain_id, sequence, finalized.epoch)?;
            if signatures == Signatures::Last
                && kept.as_ref().is_none_or(|(previous, _)| *previous != domain)
            {
                let mut tips = self.history.record(last)?.record.proposal.cut;
                let end = self.chain.epoch_certificate(domain.epoch)?;
                tips.extend(end.into_iter().flat_map(|end| end.state.tips));
                kept = Some((domain, tips));
            }

            let keep = |tip: &Tip| {
                signatures == Signatures::All || kept.iter().any(|(_, tips)| tips.contains(tip))
            };

            let push = |frame| {
                let blocks = encoder.push(domain, frame).map_err(failed)?;
                Ok(blocks.into_iter().all(&mut sink))
            };
            if !self.visit_frames(finalized, keep, push)? {
                return Ok(());
            }
            sequence = sequence.next();
        }

        encoder.flush().map_err(failed)?.map(sink);
        Ok(())
    }

    /// Returns the error for stored records that do not form a block.
    pub fn encoding_failed(&self, error: SegmentError) -> StorageError {
        self.db.damaged(format!("the stored records are inconsistent: {error}"))
    }

    /// Passes the frames of a record to `visit`. Stops and returns false when `visit` does.
    fn visit_frames(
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
            let vertex = self.history.compact_of(sequence, author, tip)?;
            let vertex = if keep_signature(&tip) { vertex } else { vertex.unsigned() };
            if !visit(Frame::of_vertex(vertex, outcomes))? {
                return Ok(false);
            }
        }

        let certificate = self.proofs.checkpoint_at(sequence)?;
        certificate.map_or(Ok(true), |certificate| visit(Frame::Checkpoint(Box::new(certificate))))
    }
}
