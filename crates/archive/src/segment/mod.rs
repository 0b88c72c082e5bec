//! The segment format: compressed blocks of frames, an index and a trailer.
//!
//! Checksums detect damage, and no input makes a reader allocate more than a constant. Neither
//! proves that records belong to a chain: only [`Replay`](crate::Replay) does.

mod block;
mod body;
mod decoded;
mod encoder;
mod envelopes;
mod index;
mod info;
mod packed;
mod packed_vertex;
mod payloads;
mod predictor;
mod reader;
mod stream;
mod writer;

pub use block::{Block, MAX_BLOCK};
pub use body::BlockVersion;
pub use decoded::{Decoded, StoredVertex};
pub use encoder::BlockEncoder;
pub use info::{BlockInfo, LaneRange, SegmentInfo};
pub use packed::PackedEnvelope;
pub use packed_vertex::PackedVertex;
pub use payloads::StoredPayload;
pub use reader::{ReadAt, Segment};
pub use stream::{Blocks, SegmentFrames};
pub use writer::Writer;

use crate::ArchiveError;
use std::{fmt::Display, io};

/// The magic number of a zstd frame.
const ZSTD_MAGIC: u32 = 0xFD2F_B528;
/// Magic numbers of zstd skippable frames, one for each part that is not compressed.
const HEADER_MAGIC: u32 = 0x184D_2A5C;
const CERTIFICATE_MAGIC: u32 = 0x184D_2A5D;
const INDEX_MAGIC: u32 = 0x184D_2A5E;
const TRAILER_MAGIC: u32 = 0x184D_2A5F;
/// The magic number and the length that begin a skippable frame.
const PREFIX: usize = 8;
const CHECKSUM: usize = 4;

/// An error in reading or writing a segment.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// The underlying reader or writer failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The bytes are truncated, fail a checksum or cannot be decoded.
    #[error("the segment is damaged at byte {offset}: {reason}")]
    Damaged {
        /// The start of the damaged block, index entry or trailer.
        offset: u64,
        /// What is wrong there.
        reason: String,
    },
    /// Frames or blocks are out of order, or exceed a limit of the format.
    #[error("{0}")]
    Invalid(String),
    /// The records do not verify.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

fn damaged(offset: u64, reason: impl Display) -> SegmentError {
    SegmentError::Damaged { offset, reason: reason.to_string() }
}

/// Converts a count or length to its width in the format.
fn narrow(number: usize) -> Result<u32, SegmentError> {
    u32::try_from(number)
        .map_err(|_| SegmentError::Invalid(format!("{number} exceeds the segment format's limit")))
}

/// A skippable frame with this content.
fn skippable(magic: u32, content: &[u8]) -> Result<Vec<u8>, SegmentError> {
    Ok([&magic.to_le_bytes(), &narrow(content.len())?.to_le_bytes(), content].concat())
}

/// The magic number and the content length of a skippable frame.
const fn parse_prefix(prefix: [u8; PREFIX]) -> (u32, usize) {
    let [a, b, c, d, e, f, g, h] = prefix;
    (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]) as usize)
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// The content of bytes that end with their checksum.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk::<CHECKSUM>()?;
    (crc32fast::hash(content) == u32::from_le_bytes(*checksum)).then_some(content)
}
