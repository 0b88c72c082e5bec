//! Writes a segment.

use super::{
    Block, BlockEncoder, BlockVersion, SegmentError, SegmentInfo, envelopes::Check,
    index::IndexBuilder,
};
use crate::Frame;
use cretoai_types::Domain;
use std::io::Write;

/// Writes consecutive records as a segment. After an error it must be discarded.
#[derive(Debug)]
pub struct Writer<W> {
    output: W,
    encoder: BlockEncoder,
    index: IndexBuilder,
}

impl<W: Write> Writer<W> {
    /// Starts a segment at the beginning of `output`.
    pub fn new(output: W) -> Self {
        Self::with_version(output, BlockVersion::V1)
    }

    /// The same, but [`Self::push`] writes blocks up to `version`.
    pub fn with_version(output: W, version: BlockVersion) -> Self {
        Self { output, encoder: BlockEncoder::new(version), index: IndexBuilder::default() }
    }

    /// Leaves it to the caller to prove that new blocks decode to their frames. The writer then
    /// hashes no event and decodes no block.
    ///
    /// The caller must [replay](crate::Replay::take_block) every block before it relies on the
    /// segment. That fails if a payload imitates an envelope with a wrong digest. Such records need
    /// a writer that does its own checks.
    pub const fn leave_checks_to_replay(&mut self) {
        self.encoder.check = Check::ByReplay;
    }

    /// Adds the next frame, as [`BlockEncoder::push`] does.
    ///
    /// # Errors
    /// The frame does not continue the segment, or the output fails.
    pub fn push(&mut self, domain: Domain, frame: Frame) -> Result<(), SegmentError> {
        self.encoder.push(domain, frame)?.iter().try_for_each(|block| self.write(block))
    }

    /// Copies the next block without decoding it.
    ///
    /// # Errors
    /// The block does not continue the segment, or the output fails.
    pub fn append(&mut self, block: &Block) -> Result<(), SegmentError> {
        self.flush()?;
        self.write(block)
    }

    /// The bytes written so far, without the frames that wait for their block to fill.
    pub fn bytes(&self) -> u64 {
        self.index.bytes()
    }

    /// Writes the index and the trailer, and flushes the output. The caller makes it durable.
    ///
    /// # Errors
    /// The segment is empty or ends within a record, or the output fails.
    pub fn finish(mut self) -> Result<(W, SegmentInfo), SegmentError> {
        self.flush()?;
        let (bytes, info) = self.index.finish()?;
        self.output.write_all(&bytes)?;
        self.output.flush()?;
        Ok((self.output, info))
    }

    fn flush(&mut self) -> Result<(), SegmentError> {
        self.encoder.finish()?.map_or(Ok(()), |block| self.write(&block))
    }

    fn write(&mut self, block: &Block) -> Result<(), SegmentError> {
        self.index.add(block)?;
        Ok(self.output.write_all(block.as_bytes())?)
    }
}
