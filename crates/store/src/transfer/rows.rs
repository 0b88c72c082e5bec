//! The sink that writes verified records of an older chain as rows.

use crate::{
    CONSENSUS, FINALIZED, Finalized, Storage, StorageError, VertexMetadata,
    consensus::proofs::checkpoint, index::Indexer, places_of,
};
use cretoai_archive::{Block, Decoded, Finished, SegmentError, Taken};
use cretoai_types::{CheckedVertex, CheckpointCertificate, Hash, Outcome, Sequence, encode};
use rocksdb::WriteBatch;
use std::collections::BTreeMap;

/// A record with everything that belongs to it.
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
        let (sequence, epoch) = (record.proposal.sequence, info.domain.epoch);
        let finalized = Finalized { epoch, record, chain_hash, places: vec![], outcomes: vec![] };
        records.insert(sequence, FullRecord { finalized, vertices: vec![], certificate: None });
    }
    let missing = || SegmentError::Invalid("a vertex has no record".to_owned());
    for stored in vertices {
        let record = records.get_mut(&stored.sequence).ok_or_else(missing)?;
        record.finalized.places.push((stored.header.author, stored.header.height));
        record
            .vertices
            .push(CheckedVertex::trusted(stored.to_vertex().into_vertex(), &info.domain));
        record.finalized.outcomes.push(stored.outcomes);
    }
    records.get_mut(&info.last).ok_or_else(missing)?.certificate = block.certificate()?;
    Ok(())
}

/// Records that will be written in one batch.
#[derive(Default)]
pub struct Import {
    pub(crate) batch: WriteBatch,
    pub(super) indexer: Indexer,
    /// The vertices of the incomplete record.
    open: Vec<(CheckedVertex, Vec<Outcome>)>,
    /// The sequence, chain hash and time of the last record.
    pub(super) newest: Option<(Sequence, Hash, u64)>,
}

impl Import {
    /// For records that precede those in the store.
    pub(super) fn descending() -> Self {
        Self { indexer: Indexer::executed_only(), ..Self::default() }
    }

    /// Adds the content of a replayed frame.
    pub(super) fn add_frame(
        &mut self,
        storage: &Storage,
        taken: Taken,
    ) -> Result<(), StorageError> {
        self.open.extend(taken.vertex.map(|it| (it.vertex, it.outcomes)));
        if let Some(Finished { domain, record, chain_hash }) = taken.finished {
            let (vertices, outcomes): (Vec<_>, _) = self.open.drain(..).unzip();
            storage.put_filed(&mut self.batch, record.proposal.sequence)?;
            let (epoch, places) = (domain.epoch, places_of(&vertices));
            let finalized = Finalized { epoch, record, chain_hash, places, outcomes };
            self.add(storage, &FullRecord { finalized, vertices, certificate: None })?;
        }
        taken.checkpoint.map_or(Ok(()), |it| self.add_certificate(storage, &it))
    }

    pub(crate) fn add(
        &mut self,
        storage: &Storage,
        record: &FullRecord,
    ) -> Result<(), StorageError> {
        let FullRecord { finalized, vertices, certificate } = record;
        let (batch, proposal) = (&mut self.batch, &finalized.record.proposal);
        let sequence = proposal.sequence;
        for ((index, vertex), outcomes) in (0..).zip(vertices).zip(&finalized.outcomes) {
            storage.put_past(batch, vertex, VertexMetadata { finalized: sequence, index })?;
            storage.put_topics(batch, sequence, &vertex.vertex().payloads)?;
            self.indexer.add(storage, (sequence, index), vertex.payloads(), outcomes)?;
        }
        self.indexer.flush(storage, batch)?;
        storage.put(batch, FINALIZED, &sequence.0.to_be_bytes(), &encode(finalized))?;
        self.newest = Some((sequence, finalized.chain_hash, proposal.time_ms));
        certificate.as_ref().map_or(Ok(()), |it| self.add_certificate(storage, it))
    }

    fn add_certificate(
        &mut self,
        storage: &Storage,
        certificate: &CheckpointCertificate,
    ) -> Result<(), StorageError> {
        let key = checkpoint(certificate.state.sequence);
        storage.put(&mut self.batch, CONSENSUS, &key, &encode(certificate))
    }
}
