//! Reads decisions, and finds the decision that ordered a vertex.

use super::History;
use crate::{
    error::{StorageError, unless_segment},
    schema::METADATA,
    tail::{keys::Place, lanes::VertexMetadata},
};
use cretoai_ledger::{Decided, OrderedVertex, RecordSource};
use cretoai_types::{Hash, Height, NodeId, Sequence, Topic, decode};

impl History {
    /// Returns the chain hashes of the `count` decisions up to `executed`, oldest first. If one of
    /// them is in a damaged segment, only those after it are returned.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn recent_chain_hashes(
        &self,
        executed: Sequence,
        count: u64,
    ) -> Result<Vec<(Sequence, Hash)>, StorageError> {
        let first = executed.0.saturating_sub(count).max(self.chain.before_first()?.0) + 1;
        let mut hashes = Vec::new();
        for sequence in (first..=executed.0).map(Sequence) {
            match unless_segment(self.required_record(sequence).map(Some))? {
                Some(record) => hashes.push((sequence, record.chain_hash)),
                None => hashes.clear(),
            }
        }
        Ok(hashes)
    }

    /// Returns the vertex that a decision ordered at a height of a lane.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn ordered_vertex(
        &self,
        chain_id: Hash,
        author: NodeId,
        height: Height,
    ) -> Result<Option<OrderedVertex>, StorageError> {
        let first = self.chain.first()?;
        let ordered = self.ordered(author, height)?.filter(|ordered| *ordered >= first);
        let Some(sequence) = ordered else { return Ok(None) };
        let Some(record) = self.source(chain_id).record(sequence)? else { return Ok(None) };
        cretoai_ledger::ordered_vertex(&record, author, height)
    }

    /// Returns the decision of `sequence`, or `None` if this node does not have it. With a topic,
    /// the outcomes of other payloads are left out. Reads the decision's vertices.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn decided(
        &self,
        chain_id: Hash,
        sequence: Sequence,
        topic: Option<&Topic>,
    ) -> Result<Option<Decided>, StorageError> {
        let record = self.source(chain_id).record(sequence)?;
        record.map(|record| cretoai_ledger::decided(&record, topic)).transpose()
    }

    /// Returns the sequence that ordered the vertex at a height of a lane. If that record is
    /// pruned, returns the last pruned sequence instead.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn ordered(
        &self,
        author: NodeId,
        height: Height,
    ) -> Result<Option<Sequence>, StorageError> {
        let opening = self.chain.opening()?;
        for row in self.tail.lane_rows(METADATA, author, height, height)? {
            let (key, value) = row.map_err(|e| self.db.failed(e))?;

            // A client may name any lane, even one whose prefix matches the catalog rows of files.
            if key.len() != size_of::<Place>() {
                continue;
            }

            let metadata: VertexMetadata = decode(&value).map_err(|e| self.db.unreadable(&e))?;
            // Skip the vertices of an ancestor chain, whose lanes are unrelated to this chain's.
            if metadata.finalized > opening {
                return Ok(Some(metadata.finalized));
            }
        }

        // A record counts as pruned shortly before the base moves.
        let sealed =
            self.segments.sealed_slot_with_pruned(author, height, |stored| stored.sequence)?;
        if let Some(sequence) = sealed {
            let last_pruned = self.chain.pruned().map_or(0, |first| first.0 - 1);
            return Ok(Some(sequence.max(Sequence(last_pruned))));
        }

        // The base is read last: it moves in the batch that deletes the rows below it.
        let Some(base) = self.chain.base()? else { return Ok(None) };
        let is_pruned = base.tips.iter().any(|(id, tip)| *id == author && height <= tip.height);
        let was_ordered =
            is_pruned || self.chain.end_of_lane(author)?.is_some_and(|end| height <= end);
        Ok(was_ordered.then_some(base.sequence))
    }
}
