//! Verifies imported history. Every import reads a source, passes it through [`Replay`], and writes
//! it to a sink.
//!
//! | caller | source | sink |
//! |---|---|---|
//! | restore | a backup | segments, or rows under protocol 1 |
//! | backfill | a peer | segments, or rows under protocol 1 |
//! | healing | the damaged file and all peers | a segment |
//! | repair | the damaged store and all peers | rows of a new store |
//!
//! A replayed record is only consistent with the one before it. [`Importer`] therefore collects
//! records in a temporary segment, which callers use once a known chain hash or a certificate
//! covers its end. `write::import` is the sink for rows.
//!
//! Repair completes the unsealed tail with the engine's fetch messages instead. Blocks end at a
//! peer's stable checkpoint, and cannot combine peers that each lack another vertex of a record.

use crate::{
    error::StorageError,
    sealed::files::{NewSegment, SegmentWriter},
};
use cretoai_archive::{Block, Frame, Replay, SegmentError, Taken};
use cretoai_types::{CheckpointCertificate, CompactVertex, Item, Sequence};

/// An error in importing records.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The records are damaged or do not verify.
    #[error("the archive is refused: {0}")]
    Refused(SegmentError),
    /// The store cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Replays blocks or frames into a temporary segment. After an error it must be dropped.
#[derive(Default)]
pub(crate) struct Importer {
    /// Verified certificates, for records that come without theirs.
    pub(crate) certificates: Vec<CheckpointCertificate>,
    /// Whether the vertex frames lose their signatures.
    pub(crate) strips_signatures: bool,
    pub(crate) segment: Option<NewSegment>,
    /// The newest record whose certificate was written.
    pub(crate) certified: Option<Sequence>,
    /// The number of imported vertices of the incomplete record.
    pub(crate) open_vertices: u32,
    /// The number of all imported vertices.
    pub(crate) vertices: u64,
    /// Whether a vertex lacks its signature, or has an item that protocol 1 cannot decode.
    pub(crate) needs_protocol_2: bool,
}

impl Importer {
    /// Verifies the next block and copies it.
    pub(crate) fn add_block(
        &mut self,
        writer: &SegmentWriter,
        replay: &mut Replay,
        block: Block,
    ) -> Result<(), ImportError> {
        let block = block.certified_by(&self.certificates).map_err(ImportError::Refused)?;
        for replayed in &replay.take_block(&block).map_err(ImportError::Refused)? {
            self.note(replayed);
        }

        // A restore copies blocks unchanged: it has no genesis yet, and has planned its space by
        // the size of the backup.
        let is_restore = writer.is_restoring()?;
        self.write(writer, |segment| {
            let block = if is_restore { block } else { block.transcode(segment.version)? };
            segment.writer.append(&block)
        })
    }

    /// Verifies the next frame and writes it.
    pub(crate) fn add_frame(
        &mut self,
        writer: &SegmentWriter,
        replay: &mut Replay,
        frame: Frame,
    ) -> Result<(), ImportError> {
        let replayed =
            replay.take(frame.clone()).map_err(|error| ImportError::Refused(error.into()))?;

        // A known certificate was written with its record, and may also come as a frame.
        let is_written = replayed.checkpoint.is_some()
            && (self.segment.is_none() || self.certified == Some(replay.sequence()));
        let Some(domain) = replay.domain().filter(|_| !is_written) else { return Ok(()) };

        self.note(&replayed);
        let frame = match frame {
            Frame::Vertex(signed) if self.strips_signatures => {
                Frame::of_vertex(CompactVertex::from(signed.vertex).unsigned(), signed.outcomes)
            }
            other => other,
        };

        self.write(writer, |segment| segment.writer.push(domain, frame))?;

        let known = replayed.finished.and_then(|finished| {
            self.certificates
                .iter()
                .find(|known| known.state.chain_hash == finished.chain_hash)
                .cloned()
        });
        known.map_or(Ok(()), |known| {
            self.add_frame(writer, replay, Frame::Checkpoint(Box::new(known)))
        })
    }

    /// Updates the counters and flags for a replayed frame.
    fn note(&mut self, replayed: &Taken) {
        let is_vertex = replayed.vertex.is_some() || replayed.unsigned.is_some();
        self.vertices += u64::from(is_vertex);
        self.open_vertices =
            if replayed.finished.is_some() { 0 } else { self.open_vertices + u32::from(is_vertex) };

        self.certified = replayed
            .checkpoint
            .as_ref()
            .map(|certificate| certificate.state.sequence)
            .or(self.certified);

        let mut items = replayed.vertex.iter().flat_map(|signed| &signed.vertex.vertex().items);
        self.needs_protocol_2 |= replayed.unsigned.is_some() || items.any(Item::needs_protocol_2);
    }

    /// Calls `write` with the temporary segment, which is created at the first call.
    fn write(
        &mut self,
        writer: &SegmentWriter,
        write: impl FnOnce(&mut NewSegment) -> Result<(), SegmentError>,
    ) -> Result<(), ImportError> {
        let segment = match &mut self.segment {
            Some(segment) => segment,
            empty => empty.insert(writer.create_segment()?),
        };
        write(segment).map_err(|error| match error {
            SegmentError::Io(_) => writer.segment_write_failed(error).into(),
            error => ImportError::Refused(error),
        })
    }
}
