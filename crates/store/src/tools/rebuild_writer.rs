//! Writes the verified records of a repair into the new store.
//!
//! A record that the old store has sealed goes straight into a segment. As rows, a run of log
//! events takes more than ten times the space, and it could be sealed only at its next certificate.
//! Nothing is written to the WAL either, because an interrupted repair starts again.

use crate::{
    error::StorageError,
    sealed::{files::NewSegment, settings::Sealing},
    storage::Storage,
    write::{
        import::{FullRecord, Import},
        indexer::Indexer,
    },
};
use cretoai_archive::{BlockVersion, Frame};
use cretoai_types::{Domain, Proof, REMEMBERED_MS, Sequence};
use rocksdb::WriteBatch;

/// Rows are sealed once they have a quarter of the old store's size, and at least this many bytes.
const MIN_ROW_BYTES: u64 = 1 << 20;

/// Where a record came from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Provenance {
    /// It belongs to an ancestor chain.
    Restored,
    /// One source had all of it, with its certificate if there is one.
    Whole,
    /// Its parts were collected one by one, and its certificate may be lost.
    Pieced,
}

pub(super) struct RebuildWriter<'s> {
    old: &'s Storage,
    new: &'s Storage,
    /// The time of the newest record, Unix milliseconds.
    newest_ms: u64,
    segment: Option<NewSegment>,
    /// Whether the last record was written as rows.
    is_in_rows: bool,
    /// The size of the rows that were written since the last sealing.
    row_bytes: u64,
    /// The size at which those rows are sealed.
    max_row_bytes: u64,
}

impl<'s> RebuildWriter<'s> {
    pub(super) fn new(old: &'s Storage, new: &'s Storage, newest_ms: u64) -> Self {
        let max_row_bytes = MIN_ROW_BYTES.max(old.reclaimer.sizes().live / 4);
        Self { old, new, newest_ms, segment: None, is_in_rows: false, row_bytes: 0, max_row_bytes }
    }

    /// Writes the next record, which `domain` decided.
    pub(super) fn add(
        &mut self,
        domain: Domain,
        record: FullRecord,
        provenance: Provenance,
    ) -> Result<(), StorageError> {
        let sequence = record.finalized.record.proposal.sequence;
        let end = self.old.segments.catalog().containing(sequence).map(|info| info.last);
        // Rows before a segment can be sealed only if a certificate ends them.
        let is_sealed = end.is_some()
            && provenance != Provenance::Pieced
            && (!self.is_in_rows
                || self.new.proofs.checkpoint_at(Sequence(sequence.0 - 1))?.is_some())
            && !planted!(RepairExpandsSegments);
        self.is_in_rows = !is_sealed;
        if is_sealed {
            self.add_to_segment(domain, record, provenance)?;
            if end == Some(sequence) { self.finish_segment() } else { Ok(()) }
        } else {
            self.finish_segment()?;
            self.add_as_rows(&record, provenance)
        }
    }

    /// Writes a batch without the WAL.
    fn commit(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let mut unlogged = self.new.db.lock_writes();
        *unlogged = true;
        self.new.db.write_unsynced(batch, &unlogged)
    }

    fn add_as_rows(
        &mut self,
        record: &FullRecord,
        provenance: Provenance,
    ) -> Result<(), StorageError> {
        let new = self.new;
        let mut import = Import::default();
        if provenance == Provenance::Restored {
            import.add(&new.records, record)?;
        } else {
            let FullRecord { finalized, vertices, certificate } = record;
            let batch = &mut import.batch;
            vertices.iter().try_for_each(|vertex| new.tail.put_vertex(batch, vertex))?;
            new.records.put_finalized(
                batch,
                &mut Indexer::default(),
                finalized,
                vertices.iter(),
            )?;
            new.topics.put_filed(batch, finalized.record.proposal.sequence)?;
            if let Some(certificate) = certificate {
                new.proofs.put_kept(batch, &Proof::Checkpoint(certificate.clone()))?;
            }
        }

        self.row_bytes += import.batch.size_in_bytes() as u64;
        self.commit(import.batch)?;
        if self.row_bytes >= self.max_row_bytes && self.old.segments.sealed() > Sequence(0) {
            self.row_bytes = 0;
            while new.sealer.seal(&Sealing { records: 1, ..Sealing::default() })? {}
            new.reclaimer.reclaim_sealed(true)?;
        }
        Ok(())
    }

    fn add_to_segment(
        &mut self,
        domain: Domain,
        FullRecord { finalized, vertices, certificate }: FullRecord,
        provenance: Provenance,
    ) -> Result<(), StorageError> {
        let new = self.new;
        let mut segment =
            self.segment.take().map_or_else(|| new.segment_writer.create_segment(), Ok)?;
        let mut indexer = match segment.version {
            BlockVersion::V1 => Indexer::default(),
            BlockVersion::V2 => Indexer::without_executed(),
        };

        let mut batch = WriteBatch::default();
        let proposal = &finalized.record.proposal;
        let sequence = proposal.sequence;
        for ((position, vertex), outcomes) in (0..).zip(&vertices).zip(&finalized.outcomes) {
            new.topics.put_topics(&mut batch, sequence, &vertex.vertex().payloads)?;
            indexer.add(&new.ids, (sequence, position), vertex.payloads(), outcomes)?;
        }

        indexer.flush(&new.ids, &mut batch)?;
        if provenance != Provenance::Restored {
            new.topics.put_filed(&mut batch, sequence)?;
            let is_recent = proposal.time_ms.saturating_add(REMEMBERED_MS) >= self.newest_ms;
            if is_recent && !planted!(RepairForgetsRecent) {
                new.recent.put_recent(&mut batch, &finalized, vertices.iter())?;
            }
        }
        self.commit(batch)?;

        let vertices = vertices.iter().zip(finalized.outcomes);
        let vertex_frames =
            vertices.map(|(vertex, outcomes)| Frame::of_vertex(vertex.to_compact(), outcomes));
        let frames = [Frame::Record(finalized.record)]
            .into_iter()
            .chain(vertex_frames)
            .chain(certificate.map(|certificate| Frame::Checkpoint(Box::new(certificate))));
        for frame in frames {
            segment
                .writer
                .push(domain, frame)
                .map_err(|error| new.segment_writer.segment_write_failed(error))?;
        }

        self.segment = Some(segment);
        Ok(())
    }

    /// Registers and indexes the open segment, if there is one. Only then can its records be read.
    pub(super) fn finish_segment(&mut self) -> Result<(), StorageError> {
        let Some(segment) = self.segment.take() else { return Ok(()) };
        let new = self.new;
        let has_id_file = segment.version == BlockVersion::V2;
        let staged = new.segment_writer.stage_segment(segment, |_| Ok(()))?;
        new.segment_writer.install_segment(
            staged,
            WriteBatch::default(),
            &new.chain.lock_pruning(),
        )?;

        while new.id_builder.index_sealed(&Sealing::default(), false)? {}
        if has_id_file && new.id_builder.unindexed()?.is_some() {
            let what = "the disk has no room for its id file".to_owned();
            return Err(StorageError::Seal { path: new.db.path.clone(), what });
        }
        Ok(())
    }
}
