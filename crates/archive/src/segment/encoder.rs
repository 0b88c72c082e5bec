//! Groups frames into blocks.

use super::{Block, BlockInfo, BlockVersion, SegmentError, envelopes::Check};
use crate::{Frame, MAX_FRAME};
use cretoai_types::{CheckpointCertificate, Domain};

/// A point lookup decodes a whole block, so both limits bound its cost. Certificates usually end a
/// block after 64 records.
const BLOCK_BYTES: usize = 256 << 10;
const BLOCK_RECORDS: u64 = 128;

/// Frames that will share a block.
#[derive(Debug)]
struct Pending {
    info: BlockInfo,
    frames: Vec<Frame>,
    bytes: usize,
}

impl Pending {
    const fn new(info: BlockInfo) -> Self {
        Self { info, frames: Vec::new(), bytes: 0 }
    }

    fn has_room_for(&self, record: &Self) -> bool {
        self.info.starts_record()
            && self.info.domain == record.info.domain
            && self.bytes + record.bytes <= BLOCK_BYTES
            && record.info.last.0 - self.info.first.0 < BLOCK_RECORDS
    }
}

/// Encodes frames as a stream of blocks, without an index. After an error it must be discarded.
#[derive(Debug, Default)]
pub struct BlockEncoder {
    version: BlockVersion,
    pub(super) check: Check,
    /// Complete records. They wait for more records or for their certificate.
    ready: Option<Pending>,
    /// The record whose vertices are arriving.
    open: Option<Pending>,
    /// The last block that was returned.
    last: Option<BlockInfo>,
}

impl BlockEncoder {
    /// An encoder that writes blocks up to `version`. The default writes version 1.
    #[must_use]
    pub fn new(version: BlockVersion) -> Self {
        Self { version, ..Self::default() }
    }

    /// As [`Self::flush`], but the next record need not continue the last one.
    ///
    /// # Errors
    /// The last record lacks vertices.
    pub fn finish(&mut self) -> Result<Option<Block>, SegmentError> {
        std::mem::replace(self, Self { check: self.check, ..Self::new(self.version) }).flush()
    }

    /// Adds the next frame: a record, each of its vertices, and optionally its certificate. Returns
    /// the blocks that are complete. `domain` is that of the frame's record.
    ///
    /// # Errors
    /// The frame is out of order or too large, or a record does not continue the previous one.
    pub fn push(&mut self, domain: Domain, frame: Frame) -> Result<Vec<Block>, SegmentError> {
        let bytes = borsh::object_length(&frame)?;
        if bytes > MAX_FRAME {
            return Err(SegmentError::Invalid(format!("a frame of {bytes} bytes is too large")));
        }
        let mut blocks = Vec::new();
        let mut open = match (&frame, self.open.take()) {
            (Frame::Record(record), None) => {
                let info = BlockInfo::of_record(domain, record)?;
                let before = self.ready.as_ref().map(|ready| &ready.info).or(self.last.as_ref());
                before.map_or(Ok(()), |before| before.check_followed_by(&info))?;
                Pending::new(info)
            }
            (Frame::Checkpoint(certificate), None) if self.ready.is_some() => {
                return Ok(self.emit_ready(Some(certificate))?.into_iter().collect());
            }
            (_, Some(mut open)) => {
                if open.info.vertices > 0 && open.bytes + bytes > BLOCK_BYTES {
                    blocks.extend(self.emit_ready(None)?);
                    let next = Pending::new(open.info.continuation());
                    blocks.push(self.emit(std::mem::replace(&mut open, next), None)?);
                }
                open.info.add_vertex(&frame)?;
                open
            }
            (_, None) => {
                let reason = "a vertex or certificate does not follow its record".to_owned();
                return Err(SegmentError::Invalid(reason));
            }
        };
        open.frames.push(frame);
        open.bytes += bytes;
        if !open.info.ends_record() {
            self.open = Some(open);
        } else if let Some(ready) = self.ready.as_mut().filter(|ready| ready.has_room_for(&open)) {
            ready.info.add_records(&open.info);
            ready.frames.append(&mut open.frames);
            ready.bytes += open.bytes;
        } else {
            blocks.extend(self.emit_ready(None)?);
            self.ready = Some(open);
        }
        Ok(blocks)
    }

    /// Ends the current block. The next frame must be a record.
    ///
    /// # Errors
    /// The last record lacks vertices.
    pub fn flush(&mut self) -> Result<Option<Block>, SegmentError> {
        if let Some(open) = &self.open {
            return Err(SegmentError::Invalid(format!("record {} is incomplete", open.info.last)));
        }
        self.emit_ready(None)
    }

    fn emit_ready(
        &mut self,
        certificate: Option<&CheckpointCertificate>,
    ) -> Result<Option<Block>, SegmentError> {
        self.ready.take().map(|ready| self.emit(ready, certificate)).transpose()
    }

    fn emit(
        &mut self,
        pending: Pending,
        certificate: Option<&CheckpointCertificate>,
    ) -> Result<Block, SegmentError> {
        let Pending { info, frames, .. } = pending;
        let block = Block::encode(self.version, self.check, info, frames, certificate)?;
        self.last = Some(block.info().clone());
        Ok(block)
    }
}
