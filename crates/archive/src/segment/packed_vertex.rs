//! A vertex in the encoding of block version 2, as its author sends it to the other validators.
//!
//! The bytes are [`MAGIC`], the length of the vertex's frame as a little-endian u32, and the body of
//! a block that has only this frame. They are not signed, and no ID covers them. So a receiver
//! decodes them within the limits of a block, and then checks the vertex like any other.

use super::{
    SegmentError,
    body::{self, BlockVersion},
    damaged,
    envelopes::{self, Check},
    narrow,
    payloads::SplitFrame,
};
use crate::Frame;
use bytes::Bytes;
use cretoai_types::{MAX_FRAME, Outcome, Signature, Vertex, encode};

/// No message of the protocol and no block starts with its first byte.
const MAGIC: [u8; 4] = *b"\xfeCV2";
/// A smaller vertex is mostly its signature, which does not compress.
const MIN_BODY_BYTES: usize = 16 << 10;

/// The encoding of one vertex, whose size is within the limits.
#[derive(Clone, Copy, Debug)]
pub struct PackedVertex<'b> {
    unpacked_len: usize,
    body: &'b [u8],
}

impl<'b> PackedVertex<'b> {
    /// Packs a vertex, unless it is small or has no entry of the intake.
    ///
    /// # Errors
    /// The compression fails.
    pub fn encode(vertex: &Vertex) -> Result<Option<Vec<u8>>, SegmentError> {
        let has_entry = vertex.payloads.iter().any(|payload| envelopes::is_entry(&payload.data));
        if vertex.body_bytes() < MIN_BODY_BYTES || !has_entry {
            return Ok(None);
        }

        // This is the encoding of `Frame::Vertex`, which would need a copy of each payload.
        let frame = (super::payloads::SIGNED, vertex, Vec::<Outcome>::new());
        let plain = Bytes::from(encode(&(narrow(borsh::object_length(&frame)?)?, frame)));

        // A payload may imitate an envelope with a wrong digest. Receivers would rebuild another
        // payload from it and blame the author, so the encoder hashes each event.
        let Some(sections) = envelopes::pack(&plain, Check::ByEncoder) else { return Ok(None) };
        let mut packed = [MAGIC, narrow(plain.len())?.to_le_bytes()].concat();
        for section in sections {
            packed.extend(body::compress(&section)?);
        }

        let pays = packed.len() < plain.len() && PackedVertex::parse(&packed).is_ok();
        Ok(pays.then_some(packed))
    }

    /// Whether `bytes` start as a packed vertex does.
    #[must_use]
    pub fn has_magic(bytes: &[u8]) -> bool {
        bytes.starts_with(&MAGIC)
    }

    /// Checks the sizes of an encoding, and decompresses nothing.
    ///
    /// # Errors
    /// The bytes are no packed vertex, or exceed a limit.
    pub fn parse(bytes: &'b [u8]) -> Result<Self, SegmentError> {
        let (length, body) = bytes
            .strip_prefix(&MAGIC)
            .and_then(<[u8]>::split_first_chunk)
            .ok_or_else(|| damaged(0, "no packed vertex starts here"))?;
        let unpacked_len = u32::from_le_bytes(*length) as usize;
        if unpacked_len > MAX_FRAME {
            return Err(damaged(0, "the packed vertex is larger than a frame"));
        }

        // A real signature does not compress. This bounds the work that each received byte causes.
        if body.len() < Signature::SIZE {
            return Err(damaged(0, "the packed vertex is shorter than its signature"));
        }
        Ok(Self { unpacked_len, body })
    }

    /// The length of the unpacked vertex. Unpacking fails if the encoding understates it.
    #[must_use]
    pub const fn unpacked_len(self) -> usize {
        self.unpacked_len
    }

    /// Returns the vertex, which is not checked yet.
    ///
    /// # Errors
    /// The body is malformed, or is not exactly one signed vertex.
    pub fn unpack(self) -> Result<Vertex, SegmentError> {
        let frames = body::parse(BlockVersion::V2, self.body, self.unpacked_len, 0)?;
        match <[_; 1]>::try_from(frames).map(|[frame]| SplitFrame::into_frame(frame)) {
            Ok(Frame::Vertex(signed)) if signed.outcomes.is_empty() => Ok(signed.vertex),
            _ => Err(damaged(0, "the body is not exactly one signed vertex")),
        }
    }
}
