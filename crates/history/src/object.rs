//! Holds an object whose records were verified by a replay. It stays compressed, and is decoded one
//! chunk at a time.

use crate::{
    ReadError,
    catalog::{Catalog, Span},
    record::{ArchivedRecord, ArchivedVertex, FullRecord},
};
use cretoai_archive::{ArchiveError, Block, Blocks, Era, Frame, Frames};
use cretoai_bucket::{
    BackupError,
    format::content::{Content, Fault},
};
use cretoai_types::{Record, Sequence};
use std::{ops::Range, rc::Rc, sync::Arc};
use tokio::task::spawn_blocking;

/// The size from which uncompressed frames start a new chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// An object whose content leads from its span's first chain hash to the last one.
pub(crate) struct Replayed {
    pub(crate) span: Span,
    /// The last record that a certificate in this object covers, or 0.
    pub(crate) certified: u64,
    /// The time of each record.
    pub(crate) times: Vec<u64>,
    content: Content,
    /// The first sequence and the bytes of each run of whole records.
    chunks: Vec<(u64, Range<usize>)>,
}

/// Splits the content into runs of whole records. Returns the first sequence and the bytes of each.
fn chunks(content: &Content) -> Result<Vec<(u64, Range<usize>)>, Fault> {
    let mut starts = Vec::<(u64, usize)>::new();
    let mut offset = 0;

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
    pub(crate) fn new(eras: &[Era], span: &Span, content: &Content) -> Result<Self, BackupError> {
        Self::replay(eras, span, content).map_err(|fault| span.error(fault))
    }

    /// Downloads and replays the object of a span. Also returns all of its content.
    pub(crate) async fn download(
        eras: Arc<[Era]>,
        span: Span,
    ) -> Result<(Self, Content), BackupError> {
        let content = span.download().await?;
        let replayed = spawn_blocking(move || Ok((Self::new(&eras, &span, &content)?, content)));
        replayed.await.map_err(|error| BackupError::Settings(error.to_string()))?
    }

    fn replay(eras: &[Era], span: &Span, content: &Content) -> Result<Self, Fault> {
        let mut times = Vec::new();
        let (content, replay) = span.replay(eras, content, |step| {
            times.extend(step.finished.map(|finished| finished.record.proposal.time_ms));
        })?;
        let certified = replay.certified().map_or(0, |sequence| sequence.0);
        Ok(Self { span: span.clone(), certified, times, chunks: chunks(&content)?, content })
    }

    /// Returns the bytes of memory that the object takes in a cache.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>()
            + self.content.bytes.len()
            + size_of_val(&*self.times)
            + size_of_val(&*self.chunks)
    }

    /// Returns the first sequence of each chunk.
    pub(crate) fn chunk_starts(&self) -> impl Iterator<Item = u64> {
        self.chunks.iter().map(|(first, _)| *first)
    }

    /// Decodes the records of the chunk that holds `sequence`.
    pub(crate) fn chunk(
        &self,
        catalog: &Catalog,
        sequence: u64,
    ) -> Result<Vec<ArchivedRecord>, ReadError> {
        self.decode(catalog, sequence)
            .map_err(|fault| ReadError::of(&self.span, self.span.error(fault)))
    }

    fn decode(&self, catalog: &Catalog, sequence: u64) -> Result<Vec<ArchivedRecord>, Fault> {
        let unproven = || ArchiveError::Unproven(Sequence(sequence));
        let chunk = self.chunks.iter().rfind(|(first, _)| *first <= sequence);
        let (_, range) = chunk.ok_or_else(unproven)?;
        let bytes = &self.content.bytes[range.clone()];

        let mut decoder = Decoder::new(catalog);
        if self.content.blocks {
            for block in Blocks::new(bytes) {
                decoder.add_block(&block?, None)?;
            }
            return Ok(decoder.finish());
        }

        for frame in Frames::of(bytes) {
            match (frame?, decoder.records.last_mut()) {
                (Frame::Record(record), _) => decoder.begin(record)?,
                (Frame::Checkpoint(certificate), Some(open)) => {
                    open.certificate = Some(*certificate)
                }
                (frame, open) => {
                    let ((vertex, outcomes), open) =
                        frame.into_vertex().zip(open).ok_or_else(unproven)?;
                    open.push(ArchivedVertex::Framed(vertex, outcomes));
                }
            }
        }
        Ok(decoder.finish())
    }
}

/// Assembles consecutive records from blocks or frames.
pub(crate) struct Decoder<'a> {
    catalog: &'a Catalog,
    records: Vec<FullRecord>,
}

impl<'a> Decoder<'a> {
    pub(crate) const fn new(catalog: &'a Catalog) -> Self {
        Self { catalog, records: Vec::new() }
    }

    /// Starts the next record, whose vertices follow.
    fn begin(&mut self, record: Record) -> Result<(), Fault> {
        let sequence = record.proposal.sequence;
        let domain = self.catalog.era(sequence.0).ok_or(ArchiveError::Unproven(sequence))?.domain;
        let chain_hash = record.chain_hash(&domain);
        let vertices = Vec::new();
        self.records.push(FullRecord {
            domain,
            record,
            chain_hash,
            vertices,
            next_index: 0,
            certificate: None,
        });
        Ok(())
    }

    /// Adds the next block. If blocks of its record were skipped, `first_index` must be the index
    /// of its first payload.
    pub(crate) fn add_block(
        &mut self,
        block: &Block,
        first_index: Option<u32>,
    ) -> Result<(), Fault> {
        let decoded = block.decode()?;
        let info = block.info();
        let unproven = || ArchiveError::Unproven(info.first);
        if let Some(index) = first_index.filter(|_| !info.starts_record()) {
            self.records.last_mut().ok_or_else(unproven)?.next_index = index;
        }

        for (record, _) in decoded.records {
            self.begin(record)?;
        }

        let first = self.records.first().ok_or_else(unproven)?.record.proposal.sequence.0;
        for vertex in decoded.vertices {
            let position = vertex.sequence.0.checked_sub(first);
            let owner = position.and_then(|position| self.records.get_mut(position as usize));
            owner.ok_or_else(unproven)?.push(ArchivedVertex::Stored(vertex));
        }

        if let Some(certificate) = block.certificate()? {
            self.records.last_mut().ok_or_else(unproven)?.certificate = Some(certificate);
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Vec<ArchivedRecord> {
        self.records.into_iter().map(Rc::new).map(ArchivedRecord).collect()
    }
}
