//! Writes the verified records of a restore or a backfill as rows in RocksDB, and not as segments.

use super::{RecordWriter, indexer::Indexer};
use crate::{
    error::StorageError,
    schema::{
        CONSENSUS, FINALIZED,
        keys::checkpoint_key,
        rows::{Finalized, places_of},
    },
    tail::lanes::VertexMetadata,
};
use cretoai_archive::{Block, Decoded, Finished, SegmentError, Taken};
use cretoai_types::{CheckedVertex, CheckpointCertificate, Hash, Outcome, Sequence, encode};
use rocksdb::WriteBatch;
use std::collections::BTreeMap;

/// A record with its vertices, and the checkpoint certificate that ends at it, if any.
pub(crate) struct FullRecord {
    pub(crate) finalized: Finalized,
    pub(crate) vertices: Vec<CheckedVertex>,
    pub(crate) certificate: Option<CheckpointCertificate>,
}

/// Decodes the next of a run of verified blocks into `records`.
pub(crate) fn decode_into(
    records: &mut BTreeMap<Sequence, FullRecord>,
    block: &Block,
) -> Result<(), SegmentError> {
    let Decoded { info, records: started, vertices } = block.decode()?;
    for (record, chain_hash) in started {
        let sequence = record.proposal.sequence;
        let epoch = info.domain.epoch;
        let finalized = Finalized { epoch, record, chain_hash, places: vec![], outcomes: vec![] };
        records.insert(sequence, FullRecord { finalized, vertices: vec![], certificate: None });
    }

    let missing = || SegmentError::Invalid("a vertex has no record".to_owned());
    for stored in vertices {
        let record = records.get_mut(&stored.sequence).ok_or_else(missing)?;
        record.finalized.places.push((stored.header.author, stored.header.height));
        let vertex = CheckedVertex::trusted(stored.to_vertex().into_vertex(), &info.domain);
        record.vertices.push(vertex);
        record.finalized.outcomes.push(stored.outcomes);
    }

    records.get_mut(&info.last).ok_or_else(missing)?.certificate = block.certificate()?;
    Ok(())
}

/// Records that will be written in one batch.
#[derive(Default)]
pub struct Import {
    pub(crate) batch: WriteBatch,
    pub(crate) indexer: Indexer,
    /// The vertices of the incomplete record.
    open: Vec<(CheckedVertex, Vec<Outcome>)>,
    /// The sequence, chain hash and time of the last record.
    pub(crate) newest: Option<(Sequence, Hash, u64)>,
}

impl Import {
    /// Creates an import for records that precede those in the store.
    pub(crate) fn descending() -> Self {
        Self { indexer: Indexer::executed_only(), ..Self::default() }
    }

    /// Adds the content of a replayed frame.
    pub(crate) fn add_frame(
        &mut self,
        writer: &RecordWriter,
        frame: Taken,
    ) -> Result<(), StorageError> {
        self.open.extend(frame.vertex.map(|replayed| (replayed.vertex, replayed.outcomes)));

        if let Some(Finished { domain, record, chain_hash }) = frame.finished {
            let (vertices, outcomes): (Vec<_>, _) = self.open.drain(..).unzip();
            writer.topics.put_filed(&mut self.batch, record.proposal.sequence)?;
            let epoch = domain.epoch;
            let places = places_of(&vertices);
            let finalized = Finalized { epoch, record, chain_hash, places, outcomes };
            self.add(writer, &FullRecord { finalized, vertices, certificate: None })?;
        }

        frame.checkpoint.map_or(Ok(()), |certificate| self.add_certificate(writer, &certificate))
    }

    /// Adds a complete record with its index rows.
    pub(crate) fn add(
        &mut self,
        writer: &RecordWriter,
        record: &FullRecord,
    ) -> Result<(), StorageError> {
        let FullRecord { finalized, vertices, certificate } = record;
        let batch = &mut self.batch;
        let proposal = &finalized.record.proposal;
        let sequence = proposal.sequence;

        for ((index, vertex), outcomes) in (0..).zip(vertices).zip(&finalized.outcomes) {
            writer.tail.put_past(batch, vertex, VertexMetadata { finalized: sequence, index })?;
            writer.topics.put_topics(batch, sequence, &vertex.vertex().payloads)?;
            self.indexer.add(&writer.ids, (sequence, index), vertex.payloads(), outcomes)?;
        }

        self.indexer.flush(&writer.ids, batch)?;
        writer.db.put(batch, FINALIZED, &sequence.0.to_be_bytes(), &encode(finalized))?;
        self.newest = Some((sequence, finalized.chain_hash, proposal.time_ms));
        certificate.as_ref().map_or(Ok(()), |certificate| self.add_certificate(writer, certificate))
    }

    fn add_certificate(
        &mut self,
        writer: &RecordWriter,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let key = checkpoint_key(certificate.state.sequence);
        writer.db.put(&mut self.batch, CONSENSUS, &key, &encode(certificate))
    }
}
