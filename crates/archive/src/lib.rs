//! The archive of a chain: its records and vertices as a stream that proves itself.
//!
//! A backup holds an archive, and a restored node reads one. An archive has two parts. The
//! [`Lineage`] is small and comes first: it leads from a genesis over the ends of all epochs to a
//! checkpoint that a quorum signed. The [`Frame`]s are the records up to that checkpoint, with
//! their vertices. [`Replay`] verifies both with the chain id alone.
//!
//! A [`Segment`] stores frames in compressed [`Block`]s with an index. The node's store, catch-up
//! and backups share that format; `docs/reference/segments.md` describes it.
//!
//! The rule: an archive holds only decisions of the chain and certificates that quorums signed for
//! others to see. It holds no key, no single vote and no node's own view.

#[cfg(feature = "counters")]
pub mod counters;
mod error;
mod frame;
mod lineage;
mod replay;
mod segment;
mod tail;
pub mod varint;

pub use error::ArchiveError;
pub use frame::{Frame, FrameError, Frames, MAX_FRAME, OrderedVertex, UnsignedVertex};
pub use lineage::{ChainProof, Era, Increment, Lineage};
pub use replay::{Finished, Placed, PlacedUnsigned, Replay, Taken};
pub use segment::{
    Block, BlockEncoder, BlockInfo, BlockVersion, Blocks, Decoded, LaneRange, MAX_BLOCK,
    PackedEnvelope, PackedVertex, ReadAt, Segment, SegmentError, SegmentFrames, SegmentInfo,
    StoredPayload, StoredVertex, Writer,
};
pub use tail::{Tail, TailPayload, TailRecord, VerifiedTail};
