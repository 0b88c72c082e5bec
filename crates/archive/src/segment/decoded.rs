//! A decoded block, arranged for lookups.

use super::{
    BlockInfo,
    payloads::{SplitFrame, StoredPayload},
};
use crate::Frame;
use cretoai_types::{
    CompactVertex, Hash, Item, Outcome, Record, Sequence, Signature, Tip, VertexHeader, items_bytes,
};

/// A vertex of a decoded block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVertex {
    /// The record that ordered it.
    pub sequence: Sequence,
    /// Its position in that record.
    pub position: u32,
    /// The vertex id.
    pub id: Hash,
    /// The header.
    pub header: VertexHeader,
    signature: Option<Signature>,
    /// The payloads, in execution order.
    pub payloads: Vec<StoredPayload>,
    items: Vec<Item>,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

impl StoredVertex {
    /// Copies the vertex out of its block.
    #[must_use]
    pub fn to_vertex(&self) -> CompactVertex {
        CompactVertex {
            header: self.header.clone(),
            signature: self.signature.clone(),
            payloads: self.payloads.iter().map(StoredPayload::to_payload).collect(),
            items: self.items.clone(),
        }
    }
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
    pub(super) fn new(info: BlockInfo, frames: Vec<SplitFrame<StoredPayload>>) -> Self {
        let (mut sequence, mut position) = (info.first, info.skipped);
        let mut records: Vec<(Record, Hash)> = Vec::new();
        let mut vertices = Vec::with_capacity(frames.len());
        for SplitFrame { frame, payloads } in frames {
            if let Frame::Record(record) = frame {
                (sequence, position) = (record.proposal.sequence, 0);
                if let Some((_, chain_hash)) = records.last_mut() {
                    *chain_hash = record.proposal.prev;
                }
                records.push((record, info.chain_hash));
            } else if let Some((vertex, outcomes)) = frame.into_vertex() {
                let CompactVertex { header, signature, items, .. } = vertex;
                let id = header.id(&info.domain);
                vertices.push(StoredVertex {
                    sequence,
                    position,
                    id,
                    header,
                    signature,
                    payloads,
                    items,
                    outcomes,
                });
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
        let vertices = self.vertices.iter().map(|vertex| {
            let each = size_of::<StoredPayload>() + size_of::<Outcome>();
            // The payloads keep the whole body alive, with its copy of each signature.
            size_of::<StoredVertex>()
                + size_of_val(vertex.header.links.as_slice())
                + vertex.signature.as_ref().map_or(0, |_| 2 * Signature::SIZE)
                + vertex.payloads.iter().map(|it| each + it.weight()).sum::<usize>()
                + items_bytes(&vertex.items)
        });
        records.chain(vertices).sum()
    }
}
