//! Reads blocks and frames in order, without an index.

use super::{
    Block, INDEX_MAGIC, PREFIX, SegmentError, TRAILER_MAGIC, ZSTD_MAGIC, block::Header, damaged,
    parse_prefix,
};
use crate::{Frame, FrameError};
use std::io::{self, Read};
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

/// Objects of protocol 1 have a window of 2 MiB.
const MAX_WINDOW_LOG: u32 = 23;
const CHUNK: usize = 128 << 10;

/// The blocks of a block stream, or of segments. Indexes and trailers are skipped. The iterator
/// ends after an error.
#[derive(Debug)]
pub struct Blocks<R> {
    input: R,
    offset: u64,
    failed: bool,
}

impl<R: Read> Blocks<R> {
    /// Reads `input` to its end.
    pub const fn new(input: R) -> Self {
        Self { input, offset: 0, failed: false }
    }

    /// Appends up to `length` bytes, and returns how many there were.
    fn read_up_to(&mut self, length: usize, bytes: &mut Vec<u8>) -> Result<usize, SegmentError> {
        let read = self.input.by_ref().take(length as u64).read_to_end(bytes)?;
        self.offset += read as u64;
        Ok(read)
    }

    fn read(&mut self, length: usize, bytes: &mut Vec<u8>) -> Result<(), SegmentError> {
        bytes.reserve(length);
        if self.read_up_to(length, bytes)? < length {
            return Err(self.truncated());
        }
        Ok(())
    }

    fn truncated(&self) -> SegmentError {
        damaged(self.offset, "it is truncated")
    }

    fn prefix(&mut self) -> Result<Option<[u8; PREFIX]>, SegmentError> {
        let mut bytes = Vec::with_capacity(PREFIX);
        if self.read_up_to(PREFIX, &mut bytes)? == 0 {
            return Ok(None);
        }
        bytes.try_into().map(Some).map_err(|_| self.truncated())
    }

    /// The next block, given the prefix that was just read.
    fn block(&mut self, mut prefix: [u8; PREFIX]) -> Result<Option<Block>, SegmentError> {
        while let (INDEX_MAGIC | TRAILER_MAGIC, length) = parse_prefix(prefix) {
            let skipped = io::copy(&mut self.input.by_ref().take(length as u64), &mut io::sink())?;
            self.offset += skipped;
            if skipped < length as u64 {
                return Err(self.truncated());
            }
            let Some(next) = self.prefix()? else { return Ok(None) };
            prefix = next;
        }
        let start = self.offset - PREFIX as u64;
        let mut bytes = prefix.to_vec();
        self.read(Header::length(prefix, start)?, &mut bytes)?;
        let header = Header::parse(bytes.get(PREFIX..).unwrap_or_default(), start)?;
        self.read(header.body_bytes() + header.certificate_bytes(), &mut bytes)?;
        Block::new(header, bytes, start).map(Some)
    }
}

impl<R: Read> Iterator for Blocks<R> {
    type Item = Result<Block, SegmentError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let block = self.prefix().and_then(|prefix| prefix.map_or(Ok(None), |it| self.block(it)));
        self.failed = block.is_err();
        block.transpose()
    }
}

/// The state of decompressing an object of protocol 1: one zstd frame of plain frames.
struct Plain {
    context: DCtx<'static>,
    compressed: Vec<u8>,
    /// Decompressed bytes that are not a whole frame yet.
    bytes: Vec<u8>,
    is_complete: bool,
}

impl Plain {
    fn new(prefix: [u8; PREFIX]) -> Result<Self, SegmentError> {
        let mut context = DCtx::try_create().ok_or(io::Error::from(io::ErrorKind::OutOfMemory))?;
        context
            .set_parameter(DParameter::WindowLogMax(MAX_WINDOW_LOG))
            .map_err(|code| damaged(0, zstd_safe::get_error_name(code)))?;
        Ok(Self { context, compressed: prefix.to_vec(), bytes: Vec::new(), is_complete: false })
    }

    /// The frames of the next chunk, or nothing at the end.
    fn frames(
        &mut self,
        input: &mut Blocks<impl Read>,
    ) -> Result<Option<Vec<Frame>>, SegmentError> {
        if self.compressed.is_empty() {
            input.read_up_to(CHUNK, &mut self.compressed)?;
        }
        let offset = input.offset;
        if self.is_complete {
            return match (self.compressed.is_empty(), self.bytes.is_empty()) {
                (true, true) => Ok(None),
                (true, false) => Err(damaged(offset, FrameError::Cut)),
                (false, _) => Err(damaged(offset, "bytes follow the zstd frame")),
            };
        }
        let mut chunk = vec![0; CHUNK];
        let mut source = InBuffer::around(&self.compressed);
        let mut output = OutBuffer::around(chunk.as_mut_slice());
        let hint = self.context.decompress_stream(&mut output, &mut source);
        self.is_complete = hint.map_err(|it| damaged(offset, zstd_safe::get_error_name(it)))? == 0;
        let (consumed, produced) = (source.pos(), output.pos());
        if consumed == 0 && produced == 0 && !self.is_complete {
            return Err(input.truncated());
        }
        self.compressed.drain(..consumed);
        chunk.truncate(produced);
        self.bytes.append(&mut chunk);
        let (mut frames, mut rest) = (Vec::new(), self.bytes.as_slice());
        while let Some((frame, length)) = Frame::read(rest).map_err(|it| damaged(offset, it))? {
            frames.push(frame);
            rest = rest.get(length..).unwrap_or_default();
        }
        let used = self.bytes.len() - rest.len();
        self.bytes.drain(..used);
        Ok(Some(frames))
    }
}

/// The frames of a block stream, of segments, or of a backup object of protocol 1. The iterator
/// ends after an error.
pub struct SegmentFrames<R> {
    input: Blocks<R>,
    plain: Option<Plain>,
    frames: std::vec::IntoIter<Frame>,
}

impl<R: Read> SegmentFrames<R> {
    /// Reads `input` to its end.
    pub fn new(input: R) -> Self {
        Self { input: Blocks::new(input), plain: None, frames: Vec::new().into_iter() }
    }

    fn more(&mut self) -> Result<Option<Vec<Frame>>, SegmentError> {
        if let Some(plain) = &mut self.plain {
            return plain.frames(&mut self.input);
        }
        let Some(prefix) = self.input.prefix()? else { return Ok(None) };
        if self.input.offset == PREFIX as u64 && parse_prefix(prefix).0 == ZSTD_MAGIC {
            self.plain = Some(Plain::new(prefix)?);
            return Ok(Some(Vec::new()));
        }
        self.input.block(prefix)?.map(|block| block.frames()).transpose()
    }
}

impl<R: Read> Iterator for SegmentFrames<R> {
    type Item = Result<Frame, SegmentError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.frames.len() == 0 && !self.input.failed {
            match self.more() {
                Ok(frames) => self.frames = frames?.into_iter(),
                Err(error) => {
                    self.input.failed = true;
                    return Some(Err(error));
                }
            }
        }
        self.frames.next().map(Ok)
    }
}
