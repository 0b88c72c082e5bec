//! A record that was decoded from an object.

use super::ReadError;
use cretoai_archive::StoredVertex;
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_types::{
    CheckpointCertificate, CompactVertex, Domain, Hash, Outcome, Record, VertexHeader,
};
use std::{ops::ControlFlow, rc::Rc};

/// A vertex in the form in which its object holds it.
pub(super) enum ArchivedVertex {
    /// A vertex of an object without blocks.
    Framed(CompactVertex, Vec<Outcome>),
    /// A vertex of a block. Its envelopes are rebuilt only when they are read.
    Stored(StoredVertex),
}

impl ArchivedVertex {
    pub(super) fn parts(&self) -> (&VertexHeader, Payloads<'_, ReadError>, &[Outcome]) {
        match self {
            Self::Framed(vertex, outcomes) => {
                (&vertex.header, Payloads::Decoded(&vertex.payloads), outcomes)
            }
            Self::Stored(vertex) => {
                (&vertex.header, Payloads::Stored(&vertex.payloads), &vertex.outcomes)
            }
        }
    }
}

pub(super) struct FullRecord {
    pub(super) domain: Domain,
    pub(super) record: Record,
    pub(super) chain_hash: Hash,
    pub(super) vertices: Vec<ArchivedVertex>,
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
        Ok(self.0.vertices.iter().map(|vertex| vertex.parts().2.len() as u32).sum())
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, ReadError>) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        selection.scan(self.0.vertices.iter().map(ArchivedVertex::parts), visit)
    }
}
