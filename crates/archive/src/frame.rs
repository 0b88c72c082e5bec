//! The pieces of an archive, in the order of the chain: a record, its vertices, its checkpoint.
//!
//! On the wire and on disk a frame is its length in four bytes (little endian) and its canonical
//! encoding. A frame never holds more than one vertex, so that no reader needs more memory than
//! [`MAX_FRAME`] for one.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CheckpointCertificate, CompactVertex, DecodeError, Item, Outcome, Payload, Record, Vertex,
    VertexHeader, decode, encode,
};
use std::io;

/// The largest encoding of a frame, in bytes. A vertex has at most 256 KiB of payloads, 2,048
/// outcomes and its header; a record fits a frame of the peers' protocol.
pub const MAX_FRAME: usize = 1 << 20;

const LENGTH: usize = 4;

/// A vertex as a record ordered it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct OrderedVertex {
    /// The vertex.
    pub vertex: Vertex,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

/// A vertex as a record ordered it, without its signature.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct UnsignedVertex {
    /// The header.
    pub header: VertexHeader,
    /// The payloads, in execution order.
    pub payloads: Vec<Payload>,
    /// The system items.
    pub items: Vec<Item>,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

/// A piece of an archive.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Frame {
    /// A record. The vertices that it names follow, in its order.
    Record(Record),
    /// The next vertex of the record.
    Vertex(Box<OrderedVertex>),
    /// The checkpoint after the record, if the node keeps one. A restored node serves receipts with
    /// it.
    Checkpoint(Box<CheckpointCertificate>),
    /// The next vertex of the record, without its signature. Only the certified chain hash proves
    /// it. Readers that know only protocol 1 reject this frame.
    Unsigned(Box<UnsignedVertex>),
}

/// The bytes hold no frames.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A length beyond [`MAX_FRAME`].
    #[error("a frame of {0} bytes is longer than any frame is")]
    Length(usize),
    /// The bytes end within a frame.
    #[error("it ends within a frame")]
    Cut,
    /// The bytes of a frame are none.
    #[error("{0}")]
    Encoding(#[from] DecodeError),
}

impl Frame {
    /// The frame for a vertex with or without a signature.
    #[must_use]
    pub fn of_vertex(vertex: CompactVertex, outcomes: Vec<Outcome>) -> Self {
        let CompactVertex { header, signature, payloads, items } = vertex;
        match signature {
            Some(signature) => {
                let vertex = Vertex { header, signature, payloads, items };
                Self::Vertex(Box::new(OrderedVertex { vertex, outcomes }))
            }
            None => Self::Unsigned(Box::new(UnsignedVertex { header, payloads, items, outcomes })),
        }
    }

    /// The vertex and its outcomes, if this is either kind of vertex frame.
    #[must_use]
    pub fn into_vertex(self) -> Option<(CompactVertex, Vec<Outcome>)> {
        match self {
            Self::Vertex(ordered) => Some((ordered.vertex.into(), ordered.outcomes)),
            Self::Unsigned(unsigned) => {
                let UnsignedVertex { header, payloads, items, outcomes } = *unsigned;
                Some((CompactVertex { header, signature: None, payloads, items }, outcomes))
            }
            Self::Record(_) | Self::Checkpoint(_) => None,
        }
    }

    /// The header and the payloads, if this is either kind of vertex frame.
    #[must_use]
    pub fn vertex(&self) -> Option<(&VertexHeader, &[Payload])> {
        match self {
            Self::Vertex(ordered) => Some((&ordered.vertex.header, &ordered.vertex.payloads)),
            Self::Unsigned(unsigned) => Some((&unsigned.header, &unsigned.payloads)),
            Self::Record(_) | Self::Checkpoint(_) => None,
        }
    }

    /// The frame with its length before it.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(&self.with_length())
    }

    /// [`Self::to_bytes`] of each frame, in one buffer that never grows.
    pub(crate) fn concat(frames: &[Self]) -> io::Result<Vec<u8>> {
        let frames: Vec<_> = frames.iter().map(Self::with_length).collect();
        let length = frames.iter().map(|(length, _)| LENGTH + *length as usize).sum();
        let mut bytes = Vec::with_capacity(length);
        frames.iter().try_for_each(|frame| frame.serialize(&mut bytes))?;
        Ok(bytes)
    }

    fn with_length(&self) -> (u32, &Self) {
        // Every frame is bounded far below 4 GiB.
        let length = borsh::object_length(self).ok().and_then(|length| u32::try_from(length).ok());
        (length.unwrap_or(u32::MAX), self)
    }

    /// Reads the first frame of `bytes` and returns it with its length. Returns nothing while the
    /// frame is incomplete.
    ///
    /// # Errors
    /// [`FrameError`].
    pub fn read(bytes: &[u8]) -> Result<Option<(Self, usize)>, FrameError> {
        let Some((length, rest)) = bytes.split_first_chunk::<LENGTH>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > MAX_FRAME {
            return Err(FrameError::Length(length));
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        Ok(Some((decode(body)?, LENGTH + length)))
    }
}

/// The frames of bytes that hold whole ones only.
#[derive(Clone, Debug)]
pub struct Frames<'a>(&'a [u8]);

impl<'a> Frames<'a> {
    /// Reads `bytes`.
    #[must_use]
    pub const fn of(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl Iterator for Frames<'_> {
    type Item = Result<Frame, FrameError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let read = Frame::read(self.0).and_then(|read| read.ok_or(FrameError::Cut));
        // After an error there is no next frame.
        let (frame, rest) = match read {
            Ok((frame, length)) => (Ok(frame), self.0.get(length..).unwrap_or_default()),
            Err(error) => (Err(error), [].as_slice()),
        };
        self.0 = rest;
        Some(frame)
    }
}
