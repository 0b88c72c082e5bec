//! The records in one object: segment blocks, or the frames that protocol 1 writes.

use super::manifest::Segment;
use bytes::Bytes;
use cretoai_archive::{
    ArchiveError, Blocks, Frame, FrameError, Frames, Replay, SegmentError, Taken,
};
use cretoai_types::{CheckpointCertificate, Proposal, Record, Sequence};
use std::ops::RangeInclusive;

/// Whole records, in order.
#[derive(Clone, Debug)]
pub struct Content {
    /// The encoded records.
    pub bytes: Bytes,
    /// Whether the bytes are segment blocks.
    pub blocks: bool,
}

impl Content {
    /// Returns the content of a segment's object.
    pub const fn of(segment: &Segment, bytes: Bytes) -> Self {
        Self { bytes, blocks: segment.blocks }
    }

    /// Wraps segment blocks without checking them.
    pub const fn of_blocks(bytes: Bytes) -> Self {
        Self { bytes, blocks: true }
    }

    /// Replays the records, and passes each result to `visit`.
    pub fn replay(&self, replay: &mut Replay, mut visit: impl FnMut(Taken)) -> Result<(), Fault> {
        if self.blocks {
            for block in Blocks::new(&*self.bytes) {
                replay.take_block(&block?)?.into_iter().for_each(&mut visit);
            }
            return Ok(());
        }

        for frame in Frames::of(&self.bytes) {
            let frame = frame.map_err(|error| Fault::Damaged(error.to_string()))?;
            visit(replay.take(frame)?);
        }
        Ok(())
    }

    /// Returns the unverified last sequence and its time in milliseconds, up to the first damage.
    pub fn last(&self) -> Option<(Sequence, u64)> {
        if !self.blocks {
            return self.proposals().last().map(|last| (last.sequence, last.time_ms));
        }
        let block = Blocks::new(&*self.bytes).map_while(Result::ok).last()?;
        Some((block.info().last, block.info().last_time_ms))
    }

    /// Returns the unverified times of the first and the last record, in Unix milliseconds.
    pub fn times(&self) -> Option<RangeInclusive<u64>> {
        Some(self.proposals().next()?.time_ms..=self.last()?.1)
    }

    /// Returns the unverified record with this sequence, without its payloads.
    pub fn record(&self, sequence: u64) -> Option<Record> {
        self.clip(sequence..=sequence).ok()?.frames().find_map(|frame| match frame {
            Frame::Record(record) => Some(record),
            _ => None,
        })
    }

    /// Returns the records within `range`.
    pub fn clip(&self, range: RangeInclusive<u64>) -> Result<Self, Fault> {
        let first = Sequence(*range.start());
        let last = Sequence(*range.end());
        if !self.blocks {
            let end = self.offset(|sequence| sequence > last);
            let start = self.offset(|sequence| sequence >= first).min(end);
            return Ok(Self { bytes: self.bytes.slice(start..end), blocks: false });
        }

        // Most objects lie wholly within their range, and a copy would double their memory.
        let kept = Blocks::new(&*self.bytes).map_while(Result::ok).map_while(|block| {
            (first <= block.info().first && block.info().last <= last)
                .then(|| block.as_bytes().len())
        });
        if kept.sum::<usize>() == self.bytes.len() {
            return Ok(self.clone());
        }

        let mut bytes = Vec::new();
        for block in Blocks::new(&*self.bytes) {
            let block = block?;
            if block.info().last >= first && block.info().first <= last {
                bytes.extend_from_slice(block.clip(first, last)?.as_bytes());
            }
        }
        Ok(Self::of_blocks(bytes.into()))
    }

    /// Recognizes the content of an object that no manifest describes. Returns it with its first
    /// proposal and its last sequence, both unverified, or `None` if it holds no records.
    pub(crate) fn detect(bytes: &Bytes) -> Option<(Self, Proposal, u64)> {
        [true, false].into_iter().find_map(|blocks| {
            let content = Self { bytes: bytes.clone(), blocks };
            let first = content.proposals().next()?;
            let (last, _) = content.last()?;
            Some((content, first, last.0))
        })
    }

    /// Returns the last certificate among the records, unverified.
    pub(crate) fn last_checkpoint(&self) -> Option<CheckpointCertificate> {
        self.frames().fold(None, |last, frame| match frame {
            Frame::Checkpoint(certificate) => Some(*certificate),
            _ => last,
        })
    }

    /// Yields the unverified proposals of the records, up to the first damage.
    pub(crate) fn proposals(&self) -> impl Iterator<Item = Proposal> {
        self.frames().filter_map(|frame| match frame {
            Frame::Record(record) => Some(record.proposal),
            _ => None,
        })
    }

    /// Yields the unverified frames of either encoding, up to the first damage.
    fn frames(&self) -> Box<dyn Iterator<Item = Frame> + '_> {
        if self.blocks {
            let blocks = Blocks::new(&*self.bytes);
            Box::new(blocks.map_while(|block| block.ok()?.frames().ok()).flatten())
        } else {
            Box::new(Frames::of(&self.bytes).map_while(Result::ok))
        }
    }

    /// Returns the offset of the first record frame whose sequence matches, or else the end.
    fn offset(&self, matches: impl Fn(Sequence) -> bool) -> usize {
        let mut offset = 0;
        while let Some(Ok(Some((frame, length)))) = self.bytes.get(offset..).map(Frame::read) {
            if matches!(&frame, Frame::Record(record) if matches(record.proposal.sequence)) {
                break;
            }
            offset += length;
        }
        offset
    }
}

/// The reason why content is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// It cannot be decoded.
    #[error("{0}")]
    Damaged(String),
    /// It does not belong to the chain.
    #[error(transparent)]
    Refused(#[from] ArchiveError),
}

impl From<FrameError> for Fault {
    fn from(error: FrameError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<SegmentError> for Fault {
    fn from(error: SegmentError) -> Self {
        match error {
            SegmentError::Archive(reason) => Self::Refused(reason),
            other => Self::Damaged(other.to_string()),
        }
    }
}
