//! Holds a record that was decoded from an object, and exposes it to [`cretoai_ledger`].

use crate::ReadError;
use cretoai_archive::StoredVertex;
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_types::{
    CheckpointCertificate, CompactVertex, Domain, Hash, Outcome, Record, VertexHeader,
};
use std::{ops::ControlFlow, rc::Rc};

/// A vertex in the form in which its object holds it.
pub(crate) enum ArchivedVertex {
    /// A vertex of an object without blocks.
    Framed(CompactVertex, Vec<Outcome>),
    /// A vertex of a block. Its envelopes are rebuilt only when they are read.
    Stored(StoredVertex),
}

impl ArchivedVertex {
    /// Returns the header, the payloads and their outcomes.
    pub(crate) fn parts(&self) -> (&VertexHeader, Payloads<'_, ReadError>, &[Outcome]) {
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

/// A record with its vertices, and the certificate that follows it, if there is one.
pub(crate) struct FullRecord {
    pub(crate) domain: Domain,
    pub(crate) record: Record,
    pub(crate) chain_hash: Hash,
    /// The vertices, each with the index of its first payload.
    pub(crate) vertices: Vec<(u32, ArchivedVertex)>,
    /// The index of the payload after those of `vertices`.
    pub(crate) next_index: u32,
    pub(crate) certificate: Option<CheckpointCertificate>,
}

impl FullRecord {
    pub(crate) fn push(&mut self, vertex: ArchivedVertex) {
        let first_index = self.next_index;
        let (_, _, outcomes) = vertex.parts();
        self.next_index += outcomes.len() as u32;
        self.vertices.push((first_index, vertex));
    }
}

/// A record whose vertices are in memory. Clones share them. A record that was read for some of its
/// entries may lack the vertices of the others, and never leaves this crate.
#[derive(Clone)]
pub struct ArchivedRecord(pub(crate) Rc<FullRecord>);

impl ArchivedRecord {
    pub(crate) fn sequence(&self) -> u64 {
        self.0.record.proposal.sequence.0
    }
}

impl RecordData for ArchivedRecord {
    type Error = ReadError;

    fn head(&self) -> Head<'_> {
        Head { domain: self.0.domain, record: &self.0.record, chain_hash: self.0.chain_hash }
    }

    fn payload_count(&self) -> Result<u32, ReadError> {
        Ok(self.0.next_index)
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        mut visit: impl FnMut(VertexRef<'_, ReadError>) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        for &(first_index, ref vertex) in &self.0.vertices {
            let (header, payloads, outcomes) = vertex.parts();
            let indexes = first_index..first_index + outcomes.len() as u32;
            if selection.includes((header.author, header.height), &indexes)
                && visit(VertexRef { header, first_index, payloads, outcomes })?.is_break()
            {
                break;
            }
        }
        Ok(())
    }
}
