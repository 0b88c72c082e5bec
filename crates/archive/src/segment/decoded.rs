//! A decoded block, arranged for lookups.

use super::BlockInfo;
use crate::Frame;
use cretoai_types::{CompactVertex, Hash, Outcome, Payload, Record, Sequence, Tip, items_bytes};

/// A vertex of a decoded block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVertex {
    /// The record that ordered it.
    pub sequence: Sequence,
    /// Its position in that record.
    pub position: u32,
    /// The vertex id.
    pub id: Hash,
    /// The vertex.
    pub vertex: CompactVertex,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

/// The records and vertices of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The block's header.
    pub info: BlockInfo,
    /// The records that start in this block, each with the chain hash after it.
    pub records: Vec<(Record, Hash)>,
    /// The vertices, in execution order.
    pub vertices: Vec<StoredVertex>,
}

impl Decoded {
    /// Arranges the frames that `info` describes.
    pub(super) fn new(info: BlockInfo, frames: Vec<Frame>) -> Self {
        let (mut sequence, mut position) = (info.first, info.skipped);
        let mut records: Vec<(Record, Hash)> = Vec::new();
        let mut vertices = Vec::with_capacity(frames.len());
        for frame in frames {
            if let Frame::Record(record) = frame {
                (sequence, position) = (record.proposal.sequence, 0);
                if let Some((_, chain_hash)) = records.last_mut() {
                    *chain_hash = record.proposal.prev;
                }
                records.push((record, info.chain_hash));
            } else if let Some((vertex, outcomes)) = frame.into_vertex() {
                let id = vertex.header.id(&info.domain);
                vertices.push(StoredVertex { sequence, position, id, vertex, outcomes });
                position = position.saturating_add(1);
            }
        }
        Self { info, records, vertices }
    }

    /// The record and the chain hash after it, if it starts in this block.
    #[must_use]
    pub fn record(&self, sequence: Sequence) -> Option<&(Record, Hash)> {
        self.records.get(usize::try_from(sequence.0.checked_sub(self.info.first.0)?).ok()?)
    }

    /// Those vertices of a record that are in this block.
    #[must_use]
    pub fn vertices_of(&self, sequence: Sequence) -> &[StoredVertex] {
        let start = self.vertices.partition_point(|vertex| vertex.sequence < sequence);
        let end = self.vertices.partition_point(|vertex| vertex.sequence <= sequence);
        self.vertices.get(start..end).unwrap_or_default()
    }

    /// An estimate of the memory that it takes, in bytes.
    #[must_use]
    pub fn weight(&self) -> usize {
        let records = self.records.iter().map(|(record, _)| {
            size_of::<(Record, Hash)>()
                + size_of::<Tip>() * (record.proposal.cut.len() + record.vertices.len())
        });
        let vertices = self.vertices.iter().map(|StoredVertex { vertex, .. }| {
            let each = size_of::<Payload>() + size_of::<Outcome>();
            size_of::<StoredVertex>()
                + size_of_val(vertex.header.links.as_slice())
                + vertex.signature.as_ref().map_or(0, |signature| signature.as_bytes().len())
                + vertex.payloads.iter().map(|it| each + it.encoded_len()).sum::<usize>()
                + items_bytes(&vertex.items)
        });
        records.chain(vertices).sum()
    }
}
