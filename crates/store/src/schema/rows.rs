//! The rows of `finalized` and `payloads`.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    CheckedVertex, Epoch, Hash, Height, NodeId, Outcome, OutcomeLeaf, Record, Sequence, Tip,
    outcome_leaves,
};

/// A stored decision. The outcomes take most of its size, so readers that need none decode it as
/// `Finalized<()>`.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Finalized<O = Vec<Vec<Outcome>>> {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// The author and height of each vertex of the record.
    pub places: Vec<(NodeId, Height)>,
    /// The outcomes of the payloads, for each vertex of the record.
    pub outcomes: O,
}

/// A record without its vertices and outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
}

/// Returns the author and the height of each vertex.
pub(crate) fn places_of<'v>(
    vertices: impl IntoIterator<Item = &'v CheckedVertex>,
) -> Vec<(NodeId, Height)> {
    vertices.into_iter().map(|vertex| (vertex.header().author, vertex.header().height)).collect()
}

impl<O> Finalized<O> {
    /// Returns the author, height and id of the record's vertex at `index`.
    #[must_use]
    pub fn place(&self, index: usize) -> Option<(NodeId, Tip)> {
        let ((author, height), id) = self.places.get(index).zip(self.record.vertices.get(index))?;
        Some((*author, Tip { height: *height, id: *id }))
    }

    /// Returns the author, height and id of each of the record's vertices, in order.
    pub fn places(&self) -> impl Iterator<Item = (NodeId, Tip)> + '_ {
        (0..self.places.len()).filter_map(|index| self.place(index))
    }
}

impl Finalized {
    /// Returns the leaves of the record's outcome tree, in order. `vertices` are those of the
    /// record.
    pub(crate) fn leaves(&self, vertices: &[CheckedVertex]) -> Vec<OutcomeLeaf> {
        outcome_leaves(vertices.iter().zip(self.outcomes.iter().map(Vec::as_slice)))
    }
}

/// The position of a payload in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Location {
    /// The sequence that ordered the payload.
    pub sequence: Sequence,
    /// The payload's position among all payloads of that sequence.
    pub index: u32,
    /// The position of its vertex among those of the sequence.
    pub vertex: u32,
    /// The payload's position in that vertex.
    pub position: u32,
    /// The payload's outcome there.
    pub outcome: Outcome,
}
