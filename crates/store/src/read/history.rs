//! The chain as it was decided, read in order.

use crate::{History, METADATA, StorageError, VertexMetadata, tail::lanes::Place};
use cretoai_ledger::{Decided, OrderedVertex, RecordSource};
use cretoai_types::{Epoch, Hash, Height, NodeId, Sequence, SignedGenesis, Topic, decode};

impl History {
    /// The vertex that a decision ordered at a height of a lane.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn ordered_vertex(
        &self,
        chain_id: Hash,
        author: NodeId,
        height: Height,
    ) -> Result<Option<OrderedVertex>, StorageError> {
        let first = self.first()?;
        let ordered = self.ordered(author, height)?.filter(|ordered| *ordered >= first);
        let Some(sequence) = ordered else { return Ok(None) };
        let Some(record) = self.source(chain_id).record(sequence)? else { return Ok(None) };
        cretoai_ledger::ordered_vertex(&record, author, height)
    }

    /// The decision of one sequence, or nothing if this node does not have it. With a topic, the
    /// outcomes of other payloads are left out. Reads its vertices.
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

    /// The sequence that ordered the vertex at a height of a lane. If its record was deleted, the
    /// last sequence whose record was.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn ordered(
        &self,
        author: NodeId,
        height: Height,
    ) -> Result<Option<Sequence>, StorageError> {
        let opening = self.opening()?;
        for row in self.lane_rows(METADATA, author, height, height)? {
            let (key, value) = row.map_err(|e| self.failed(e))?;
            // A client may name any lane, also one among the keys of the files' rows.
            if key.len() != size_of::<Place>() {
                continue;
            }
            let found: VertexMetadata = decode(&value).map_err(|e| self.unreadable(&e))?;
            // Skip the records of an older chain that this one continues. Its lanes are others.
            if found.finalized > opening {
                return Ok(Some(found.finalized));
            }
        }
        // A record counts as pruned shortly before the base moves.
        if let Some(sequence) = self.sealed_slot_with_pruned(author, height, |it| it.sequence)? {
            let last_pruned = self.pruned().map_or(0, |first| first.0 - 1);
            return Ok(Some(sequence.max(Sequence(last_pruned))));
        }
        // The base is read last: it moves in the batch that deletes the rows below it.
        let Some(base) = self.base()? else { return Ok(None) };
        let is_gone = base.tips.iter().any(|(id, tip)| *id == author && height <= tip.height);
        let was_ordered = is_gone || self.end_of_lane(author)?.is_some_and(|end| height <= end);
        Ok(was_ordered.then_some(base.sequence))
    }

    /// The last height in the lane of a validator that left the chain. The ends of all epochs are
    /// kept, even if no record of the lane is.
    fn end_of_lane(&self, author: NodeId) -> Result<Option<Height>, StorageError> {
        let Some(SignedGenesis { genesis, .. }) = self.genesis()? else { return Ok(None) };
        let has_left = |epoch: u64| -> Result<bool, StorageError> {
            let validators = self.validators(&genesis, Epoch(epoch))?;
            Ok(validators.is_some_and(|validators| {
                author < validators.next_id && validators.member(author).is_none()
            }))
        };
        let (mut low, mut high) = (0_u64, self.state(&genesis)?.epoch.0);
        if !has_left(high)? {
            return Ok(None);
        }
        // An id is never used again, so a binary search finds the first epoch without the
        // validator.
        while low < high {
            let middle = low.midpoint(high);
            if has_left(middle)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        let last = Epoch(low.saturating_sub(1));
        let validators = self.validators(&genesis, last)?;
        let position = validators.and_then(|validators| validators.position(author));
        let end = position.zip(self.epoch_certificate(last)?);
        Ok(end.and_then(|(at, end)| Some(end.state.tips.get(at)?.height)))
    }
}
