//! Writes the records of a restore directly as segments.
//!
//! Invariant: a segment is installed, together with the restore's progress, only when a certificate
//! covers its last record. An interrupted restore continues after the last installed segment.

use super::{
    index::BlockIndexer,
    range::era_ends,
    restore::{PROGRESS, Progress},
};
use crate::{CONSENSUS, Storage, StorageError, sealed::files::NewSegment, sync::lock};
use cretoai_archive::{Block, Frame, Lineage, Replay, SegmentError};
use cretoai_types::{CheckpointCertificate, CompactVertex, Sequence, encode};

/// The size and the payloads after which a segment ends at the next certificate. The latter bounds
/// the index rows that wait in memory.
const SEGMENT_BYTES: u64 = 64 << 20;
const SEGMENT_PAYLOADS: u64 = 250_000;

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

/// The segment that a restore is writing. After an error it must be dropped.
pub struct SegmentImport {
    /// The certificates that end the eras, for records that come without theirs.
    ends: Vec<CheckpointCertificate>,
    /// The segment, and the payloads before it.
    open: Option<(NewSegment, u64)>,
    /// The newest record whose certificate was written.
    certified: Option<Sequence>,
}

impl SegmentImport {
    /// Imports records of a verified lineage.
    #[must_use]
    pub fn new(lineage: &Lineage) -> Self {
        Self { ends: era_ends(lineage), open: None, certified: None }
    }

    /// Verifies the next block and copies it.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add_block(
        &mut self,
        storage: &Storage,
        replay: &mut Replay,
        block: Block,
    ) -> Result<(), ImportError> {
        let block = block.certified_by(&self.ends).map_err(ImportError::Refused)?;
        let payloads = replay.payloads();
        replay.take_block(&block).map_err(ImportError::Refused)?;
        self.write(storage, payloads, |segment| segment.writer.append(&block))?;
        if block.info().certified {
            self.on_certificate(storage, replay)?;
        }
        Ok(())
    }

    /// Verifies the next frame and writes it. A vertex loses its signature.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add_frame(
        &mut self,
        storage: &Storage,
        replay: &mut Replay,
        frame: Frame,
    ) -> Result<(), ImportError> {
        let payloads = replay.payloads();
        let taken = replay.take(frame.clone()).map_err(|it| ImportError::Refused(it.into()))?;
        // An era's certificate was written with its record, and may also come as a frame.
        let is_written = taken.checkpoint.is_some()
            && (self.open.is_none() || self.certified == Some(replay.sequence()));
        let Some(domain) = replay.domain().filter(|_| !is_written) else { return Ok(()) };
        let frame = match frame {
            Frame::Vertex(signed) => {
                Frame::of_vertex(CompactVertex::from(signed.vertex).unsigned(), signed.outcomes)
            }
            other => other,
        };
        self.write(storage, payloads, |segment| segment.writer.push(domain, frame))?;
        let end = taken.finished.and_then(|finished| {
            self.ends.iter().find(|end| end.state.chain_hash == finished.chain_hash).cloned()
        });
        let is_certified = end.is_some() || taken.checkpoint.is_some();
        if let Some(end) = end {
            let frame = Frame::Checkpoint(Box::new(end));
            self.write(storage, payloads, |segment| segment.writer.push(domain, frame))?;
        }
        if is_certified {
            self.on_certificate(storage, replay)?;
        }
        Ok(())
    }

    /// Installs the open segment, if a certificate covers all of it.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn commit(&mut self, storage: &Storage, replay: &Replay) -> Result<(), StorageError> {
        let is_certified = replay.is_between_records() && self.certified == Some(replay.sequence());
        let Some((segment, _)) = self.open.take_if(|_| is_certified) else { return Ok(()) };
        let mut indexer = BlockIndexer::ascending();
        let staged = storage.stage_segment(segment, |block| indexer.add(storage, block))?;
        let progress = Progress {
            sequence: staged.info.last,
            chain_hash: staged.info.chain_hash,
            payloads: replay.payloads(),
            time_ms: staged.info.last_time_ms,
        };
        let mut batch = indexer.batch;
        storage.put_filed(&mut batch, progress.sequence)?;
        storage.put(&mut batch, CONSENSUS, PROGRESS, &encode(&progress))?;
        storage.install_segment(staged, batch, &lock(&storage.pruning))
    }

    fn on_certificate(&mut self, storage: &Storage, replay: &Replay) -> Result<(), StorageError> {
        self.certified = Some(replay.sequence());
        let is_full = self.open.as_ref().is_some_and(|(segment, before)| {
            segment.writer.bytes() >= SEGMENT_BYTES
                || replay.payloads() - before >= SEGMENT_PAYLOADS
        });
        if is_full { self.commit(storage, replay) } else { Ok(()) }
    }

    fn write(
        &mut self,
        storage: &Storage,
        payloads: u64,
        write: impl FnOnce(&mut NewSegment) -> Result<(), SegmentError>,
    ) -> Result<(), ImportError> {
        let (segment, _) = match &mut self.open {
            Some(open) => open,
            empty => empty.insert((storage.create_segment()?, payloads)),
        };
        write(segment).map_err(|error| match error {
            SegmentError::Io(_) => storage.segment_write_failed(error).into(),
            error => ImportError::Refused(error),
        })
    }
}
