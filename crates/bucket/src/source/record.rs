//! A record that was decoded from an object.

use super::ReadError;
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_types::{CheckpointCertificate, CompactVertex, Domain, Hash, Outcome, Record};
use std::{ops::ControlFlow, rc::Rc};

pub(super) struct FullRecord {
    pub(super) domain: Domain,
    pub(super) record: Record,
    pub(super) chain_hash: Hash,
    pub(super) vertices: Vec<(CompactVertex, Vec<Outcome>)>,
    pub(super) certificate: Option<CheckpointCertificate>,
}

/// A record whose vertices are all in memory. Clones share them.
#[derive(Clone)]
pub struct ArchivedRecord(pub(super) Rc<FullRecord>);

impl ArchivedRecord {
    pub(super) fn sequence(&self) -> u64 {
        self.0.record.proposal.sequence.0
    }
}

impl RecordData for ArchivedRecord {
    type Error = ReadError;

    fn head(&self) -> Head<'_> {
        Head { domain: self.0.domain, record: &self.0.record, chain_hash: self.0.chain_hash }
    }

    fn payload_count(&self) -> Result<u32, ReadError> {
        Ok(self.0.vertices.iter().map(|(_, outcomes)| outcomes.len() as u32).sum())
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, ReadError>) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        let vertices = self.0.vertices.iter().map(|(vertex, outcomes)| {
            (&vertex.header, Payloads::Decoded(&vertex.payloads), &outcomes[..])
        });
        selection.scan(vertices, visit)
    }
}
