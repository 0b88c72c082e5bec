//! An object that was replayed. It stays compressed, and is decoded one chunk at a time.

use super::{
    ReadError,
    catalog::{Catalog, Span},
    record::{ArchivedRecord, ArchivedVertex, FullRecord},
};
use crate::{
    BackupError,
    content::{Content, Fault},
};
use cretoai_archive::{ArchiveError, Blocks, Frame, FrameError, Frames};
use cretoai_types::{Record, Sequence};
use std::{ops::Range, rc::Rc};

/// The size from which uncompressed frames start a new chunk.
const CHUNK_BYTES: usize = 256 << 10;

pub(super) struct Replayed {
    pub(super) span: Span,
    /// The last record that a certificate in this object covers, or 0.
    pub(super) certified: u64,
    /// The time of each record.
    pub(super) times: Vec<u64>,
    content: Content,
    /// The first sequence and the bytes of each run of whole records.
    chunks: Vec<(u64, Range<usize>)>,
}

impl From<FrameError> for Fault {
    fn from(error: FrameError) -> Self {
        Self::Damaged(error.to_string())
    }
}

fn chunks(content: &Content) -> Result<Vec<(u64, Range<usize>)>, Fault> {
    let (mut starts, mut offset) = (Vec::<(u64, usize)>::new(), 0);
    if content.blocks {
        for block in Blocks::new(&*content.bytes) {
            let block = block?;
            if block.info().starts_record() {
                starts.push((block.info().first.0, offset));
            }
            offset += block.as_bytes().len();
        }
    } else {
        while let Some((frame, length)) = Frame::read(&content.bytes[offset..])? {
            if let Frame::Record(record) = frame
                && starts.last().is_none_or(|(_, start)| offset - start >= CHUNK_BYTES)
            {
                starts.push((record.proposal.sequence.0, offset));
            }
            offset += length;
        }
    }
    let ends = starts.iter().skip(1).map(|(_, start)| *start).chain([offset]);
    Ok(starts.iter().zip(ends).map(|(&(first, start), end)| (first, start..end)).collect())
}

impl Replayed {
    /// Checks that the content leads from the span's first chain hash to its last.
    pub(super) fn new(
        catalog: &Catalog,
        span: &Span,
        content: &Content,
    ) -> Result<Self, BackupError> {
        Self::replay(catalog, span, content).map_err(|fault| span.error(fault))
    }

    fn replay(catalog: &Catalog, span: &Span, content: &Content) -> Result<Self, Fault> {
        let mut times = Vec::new();
        let (content, replay) = span.replay(&catalog.eras, content, |taken| {
            times.extend(taken.finished.map(|it| it.record.proposal.time_ms));
        })?;
        let certified = replay.certified().map_or(0, |sequence| sequence.0);
        Ok(Self { span: span.clone(), certified, times, chunks: chunks(&content)?, content })
    }

    pub(super) fn stored_bytes(&self) -> usize {
        self.content.bytes.len()
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>()
            + self.content.bytes.len()
            + size_of_val(&*self.times)
            + size_of_val(&*self.chunks)
    }

    /// The first sequence of each chunk.
    pub(super) fn chunk_starts(&self) -> impl Iterator<Item = u64> {
        self.chunks.iter().map(|(first, _)| *first)
    }

    /// The records of the chunk that holds `sequence`.
    pub(super) fn chunk(
        &self,
        catalog: &Catalog,
        sequence: u64,
    ) -> Result<Vec<ArchivedRecord>, ReadError> {
        let records = self.decode(catalog, sequence);
        let records = records.map_err(|fault| ReadError::of(&self.span, self.span.error(fault)))?;
        Ok(records.into_iter().map(Rc::new).map(ArchivedRecord).collect())
    }

    fn decode(&self, catalog: &Catalog, sequence: u64) -> Result<Vec<FullRecord>, Fault> {
        let unproven = || ArchiveError::Unproven(Sequence(sequence));
        let chunk = self.chunks.iter().rfind(|(first, _)| *first <= sequence);
        let (first, range) = chunk.ok_or_else(unproven)?;
        let (bytes, mut records) = (&self.content.bytes[range.clone()], Vec::new());
        let begin = |record: Record| {
            let domain = catalog.era(record.proposal.sequence.0).ok_or_else(unproven)?.domain;
            let (chain_hash, vertices) = (record.chain_hash(&domain), Vec::new());
            Ok::<_, Fault>(FullRecord { domain, record, chain_hash, vertices, certificate: None })
        };
        if !self.content.blocks {
            for frame in Frames::of(bytes) {
                match (frame?, records.last_mut()) {
                    (Frame::Record(record), _) => records.push(begin(record)?),
                    (Frame::Checkpoint(certificate), Some(open)) => {
                        open.certificate = Some(*certificate);
                    }
                    (frame, open) => {
                        let ((vertex, outcomes), open) =
                            frame.into_vertex().zip(open).ok_or_else(unproven)?;
                        open.vertices.push(ArchivedVertex::Framed(vertex, outcomes));
                    }
                }
            }
            return Ok(records);
        }
        for block in Blocks::new(bytes) {
            let block = block?;
            let decoded = block.decode()?;
            for (record, _) in decoded.records {
                records.push(begin(record)?);
            }
            for vertex in decoded.vertices {
                let position = vertex.sequence.0.checked_sub(*first);
                let owner = position.and_then(|position| records.get_mut(position as usize));
                owner.ok_or_else(unproven)?.vertices.push(ArchivedVertex::Stored(vertex));
            }
            if let Some(certificate) = block.certificate()? {
                records.last_mut().ok_or_else(unproven)?.certificate = Some(certificate);
            }
        }
        Ok(records)
    }
}
