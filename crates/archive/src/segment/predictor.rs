//! Removes from a block what its reader can recompute.
//!
//! Hashes do not compress, and most of those in a record follow from the rest of the block. Each
//! such field is stored as its difference from a prediction: XOR for a hash, wrapping subtraction
//! for a number. A correct prediction leaves zeros, which zstd removes. A wrong one costs space
//! only, so the transform is lossless for any frames.
//!
//! One function serves both directions, and predicts only from values that it has restored.

use super::payloads::{SplitFrame, StoredPayload};
use crate::Frame;
use cretoai_types::{
    Domain, Hash, Height, NodeId, Outcome, OutcomeLeaf, Payload, Record, Tip, Topic, VertexHeader,
    merkle_root,
};
use std::collections::{BTreeMap, HashMap};

/// The roots of a larger vertex are stored: next to its body they cost little, and recomputing them
/// would slow every read.
const SMALL_PAYLOADS: usize = 8;
const SMALL_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Encode,
    Decode,
}

impl Direction {
    /// Transforms a field, and returns its real value.
    fn number(self, field: &mut u64, predicted: u64) -> u64 {
        let before = *field;
        if self == Self::Encode {
            *field = before.wrapping_sub(predicted);
            return before;
        }
        *field = before.wrapping_add(predicted);
        *field
    }

    /// Transforms a field, and returns its real value.
    fn hash(self, field: &mut Hash, predicted: Hash) -> Hash {
        let before = *field;
        field.0.iter_mut().zip(predicted.0).for_each(|(byte, predicted)| *byte ^= predicted);
        if self == Self::Encode { before } else { *field }
    }
}

/// A payload as the encoder or the decoder holds it.
pub(super) trait AnyPayload {
    fn encoded_len(&self) -> usize;
    fn valid_until_ms(&mut self) -> &mut u64;
    fn topic(&self) -> Option<&Topic>;
    fn id(&self, chain_id: Hash) -> Hash;
}

impl AnyPayload for Payload {
    fn encoded_len(&self) -> usize {
        self.encoded_len()
    }

    fn valid_until_ms(&mut self) -> &mut u64 {
        &mut self.valid_until_ms
    }

    fn topic(&self) -> Option<&Topic> {
        self.topic.as_ref()
    }

    fn id(&self, chain_id: Hash) -> Hash {
        self.id(chain_id)
    }
}

impl AnyPayload for StoredPayload {
    fn encoded_len(&self) -> usize {
        self.encoded_len()
    }

    fn valid_until_ms(&mut self) -> &mut u64 {
        &mut self.valid_until_ms
    }

    fn topic(&self) -> Option<&Topic> {
        self.topic()
    }

    fn id(&self, chain_id: Hash) -> Hash {
        self.to_payload().id(chain_id)
    }
}

/// What the vertices of a record predict about it.
#[derive(Default)]
struct Contents {
    ids: Vec<Hash>,
    /// The last vertex of each lane that advances.
    tips: BTreeMap<NodeId, Tip>,
    leaves: Vec<Hash>,
    has_large_vertex: bool,
}

/// What the earlier frames of a block predict about the next ones.
struct Predictor {
    direction: Direction,
    domain: Domain,
    sequence: u64,
    chain_hash: Hash,
    time_ms: u64,
    cut: Vec<Tip>,
    validity_ms: u64,
    heights: HashMap<NodeId, u64>,
    ids: HashMap<(NodeId, Height), Hash>,
}

/// Transforms the frames of a block of whole records.
pub(super) fn transform(
    direction: Direction,
    domain: Domain,
    frames: &mut [SplitFrame<impl AnyPayload>],
) {
    let mut predictor = Predictor {
        direction,
        domain,
        sequence: 0,
        chain_hash: Hash::ZERO,
        time_ms: 0,
        cut: Vec::new(),
        validity_ms: 0,
        heights: HashMap::new(),
        ids: HashMap::new(),
    };
    for group in frames.chunk_by_mut(|_, next| !matches!(next.frame, Frame::Record(_))) {
        if let Some((SplitFrame { frame: Frame::Record(record), .. }, vertices)) =
            group.split_first_mut()
        {
            predictor.record(record, vertices);
        }
    }
}

impl Predictor {
    fn record(&mut self, record: &mut Record, vertices: &mut [SplitFrame<impl AnyPayload>]) {
        let direction = self.direction;
        let original = (direction == Direction::Encode).then(|| record.chain_hash(&self.domain));
        let mut contents = Contents::default();
        for SplitFrame { frame, payloads } in vertices {
            let (header, outcomes) = match frame {
                Frame::Vertex(it) => (&mut it.vertex.header, &it.outcomes),
                Frame::Unsigned(it) => (&mut it.header, &it.outcomes),
                Frame::Record(_) | Frame::Checkpoint(_) => continue,
            };
            self.vertex(header, payloads, outcomes, &mut contents);
        }
        let proposal = &mut record.proposal;
        self.sequence = direction.number(&mut proposal.sequence.0, self.sequence.wrapping_add(1));
        direction.hash(&mut proposal.prev, self.chain_hash);
        self.time_ms = direction.number(&mut proposal.time_ms, self.time_ms);
        self.cut.resize(proposal.cut.len(), Tip::default());
        // The cut is ordered by author, like the lanes that advance.
        let mut advanced = contents.tips.into_values().peekable();
        for (tip, before) in proposal.cut.iter_mut().zip(&mut self.cut) {
            let height = Height(direction.number(&mut tip.height.0, before.height.0));
            let new = advanced.next_if(|new| new.height == height && height != before.height);
            *before = Tip { height, id: direction.hash(&mut tip.id, new.unwrap_or(*before).id) };
        }
        for (id, predicted) in record.vertices.iter_mut().zip(contents.ids) {
            direction.hash(id, predicted);
        }
        if !contents.has_large_vertex {
            direction.hash(&mut record.outcomes, merkle_root(&contents.leaves));
        }
        self.chain_hash = original.unwrap_or_else(|| record.chain_hash(&self.domain));
    }

    fn vertex<P: AnyPayload>(
        &mut self,
        header: &mut VertexHeader,
        payloads: &mut [P],
        outcomes: &[Outcome],
        contents: &mut Contents,
    ) {
        let direction = self.direction;
        let original = (direction == Direction::Encode).then(|| header.id(&self.domain));
        let author = header.author;
        let height = direction.number(&mut header.height.0, self.height(author).wrapping_add(1));
        direction.hash(&mut header.parent, self.id(author, height.wrapping_sub(1)));
        for link in &mut header.links {
            let height = direction.number(&mut link.tip.height.0, self.height(link.author));
            direction.hash(&mut link.tip.id, self.id(link.author, height));
        }
        self.time_ms = direction.number(&mut header.timestamp_ms, self.time_ms);
        let bytes = payloads.iter().map(P::encoded_len).sum::<usize>();
        header.payload_bytes ^= bytes as u32;
        let is_small = payloads.len() <= SMALL_PAYLOADS && bytes <= SMALL_BYTES;
        let mut ids = Vec::new();
        for payload in payloads.iter_mut() {
            let id = |payload: &P| is_small.then(|| payload.id(self.domain.chain_id));
            ids.extend((direction == Direction::Encode).then(|| id(payload)).flatten());
            let predicted = self.time_ms.wrapping_add(self.validity_ms);
            let valid_until_ms = direction.number(payload.valid_until_ms(), predicted);
            ids.extend((direction == Direction::Decode).then(|| id(payload)).flatten());
            self.validity_ms = valid_until_ms.wrapping_sub(self.time_ms);
        }
        if is_small {
            direction.hash(&mut header.payload_root, merkle_root(&ids));
        }
        contents.has_large_vertex |= !is_small;
        for ((payload, content), outcome) in ids.into_iter().zip(&*payloads).zip(outcomes) {
            let (index, topic) = (contents.leaves.len() as u32, content.topic().cloned());
            contents.leaves.push(OutcomeLeaf { index, topic, payload, outcome: *outcome }.hash());
        }
        let id = original.unwrap_or_else(|| header.id(&self.domain));
        self.heights.insert(author, height);
        self.ids.insert((author, Height(height)), id);
        contents.ids.push(id);
        contents.tips.insert(author, Tip { height: Height(height), id });
    }

    fn height(&self, author: NodeId) -> u64 {
        self.heights.get(&author).copied().unwrap_or_default()
    }

    fn id(&self, author: NodeId, height: u64) -> Hash {
        self.ids.get(&(author, Height(height))).copied().unwrap_or(Hash::ZERO)
    }
}
