//! A decoded record, and its forms in the API.

use cretoai_client::api::{Place, RecordView, VertexView};
use cretoai_entry::{Cursor, EntryView};
use cretoai_http_api::ordered_payload;
use cretoai_types::{
    CheckpointCertificate, Domain, Hash, Height, NodeId, Outcome, OutcomeLeaf, Payload, Record,
    Topic, VertexHeader,
};
use std::ops::Range;

pub(super) struct FullRecord {
    pub(super) domain: Domain,
    pub(super) record: Record,
    /// Each vertex, with the indexes of its payloads.
    pub(super) vertices: Vec<(VertexHeader, Range<usize>)>,
    pub(super) payloads: Vec<(OutcomeLeaf, Payload)>,
    pub(super) certificate: Option<CheckpointCertificate>,
}

impl FullRecord {
    pub(super) const fn sequence(&self) -> u64 {
        self.record.proposal.sequence.0
    }

    pub(super) const fn time_ms(&self) -> u64 {
        self.record.proposal.time_ms
    }

    pub(super) fn chain_hash(&self) -> Hash {
        self.record.chain_hash(&self.domain)
    }

    pub(super) fn leaves(&self) -> impl Iterator<Item = &OutcomeLeaf> {
        self.payloads.iter().map(|(leaf, _)| leaf)
    }

    pub(super) fn place(&self, leaf: &OutcomeLeaf) -> Place {
        Place {
            sequence: self.record.proposal.sequence,
            index: leaf.index,
            chain_hash: self.chain_hash(),
            time_ms: self.time_ms(),
            outcome: leaf.outcome,
        }
    }

    pub(super) fn entry(&self, index: u32) -> Option<EntryView> {
        let (leaf, payload) = self.payloads.get(index as usize)?;
        let topic = leaf.topic.as_ref().filter(|_| leaf.outcome == Outcome::Executed)?;
        let at = Cursor { sequence: self.sequence(), index };
        EntryView::new(&leaf.payload, at, self.time_ms(), topic.as_str(), &payload.data)
    }

    pub(super) fn view(&self, topic: Option<&Topic>) -> RecordView {
        let leaves = self.leaves().filter(|leaf| topic.is_none() || leaf.topic.as_ref() == topic);
        RecordView {
            sequence: self.sequence(),
            epoch: self.domain.epoch.0,
            chain_hash: self.chain_hash().to_string(),
            time_ms: self.time_ms(),
            lanes: self.record.proposal.cut.iter().map(|tip| tip.height.0).collect(),
            payloads: leaves.cloned().map(ordered_payload).collect(),
        }
    }

    pub(super) fn vertex(&self, lane: NodeId, height: Height) -> Option<VertexView> {
        let (header, indexes) =
            self.vertices.iter().find(|(it, _)| (it.author, it.height) == (lane, height))?;
        let leaves = self.leaves().take(indexes.end).skip(indexes.start);
        Some(VertexView {
            author: lane.0,
            height: height.0,
            id: header.id(&self.domain).to_string(),
            sequence: self.sequence(),
            timestamp_ms: header.timestamp_ms,
            payloads: leaves.cloned().map(ordered_payload).collect(),
        })
    }
}
