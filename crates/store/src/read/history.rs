//! The chain as it was decided, read in order.

use crate::{Finalized, History, METADATA, StorageError, VertexMetadata, tail::lanes::Place};
use cretoai_types::{
    EncodedVertex, Epoch, Hash, Height, NodeId, OutcomeLeaf, Sequence, SignedGenesis, Topic,
    VertexHeader, decode,
};

use std::ops::Range;

/// The decision of one sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The sequence.
    pub sequence: Sequence,
    /// The epoch in which it was decided.
    pub epoch: Epoch,
    /// The chain hash there.
    pub chain_hash: Hash,
    /// The decision's time, Unix milliseconds.
    pub time_ms: u64,
    /// The height that it reached in each lane.
    pub lanes: Vec<u64>,
    /// The outcomes of its payloads, in order. If the reader named a topic, only those of the topic.
    pub outcomes: Vec<OutcomeLeaf>,
    /// The number of all its payloads.
    pub payloads: usize,
    /// Their size. The node reads all of them to find their outcomes.
    pub bytes: usize,
}

/// A vertex that a decision ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedVertex {
    /// The sequence that ordered it.
    pub sequence: Sequence,
    /// Its id.
    pub id: Hash,
    /// The time of sealing as its author claims it, Unix milliseconds.
    pub timestamp_ms: u64,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<OutcomeLeaf>,
}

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
        let Some(finalized) = self.finalized(sequence)? else { return Ok(None) };
        let mut places = (0..).zip(finalized.places());
        let found = places.find(|(_, (id, tip))| (*id, tip.height) == (author, height));
        let Some((nth, (_, tip))) = found else { return Ok(None) };
        let chain_id = self.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
        let (headers, outcomes) = self.outcomes(chain_id, &finalized, nth..nth + 1, None)?;
        Ok(headers.first().map(|header| OrderedVertex {
            sequence,
            id: tip.id,
            timestamp_ms: header.timestamp_ms,
            outcomes,
        }))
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
        let Some(finalized) = self.finalized(sequence)? else { return Ok(None) };
        let chain_id = self.domain_of(chain_id, sequence, finalized.epoch)?.chain_id;
        let vertices = 0..finalized.places.len();
        let (headers, outcomes) = self.outcomes(chain_id, &finalized, vertices, topic)?;
        Ok(Some(Decided {
            sequence,
            epoch: finalized.epoch,
            chain_hash: finalized.chain_hash,
            time_ms: finalized.record.proposal.time_ms,
            lanes: finalized.record.proposal.cut.iter().map(|tip| tip.height.0).collect(),
            outcomes,
            payloads: finalized.outcomes.iter().map(Vec::len).sum(),
            bytes: headers.iter().map(|header| header.payload_bytes as usize).sum(),
        }))
    }

    /// The headers of some vertices of a decision, and the outcomes of their payloads, in order.
    /// With a topic, other payloads are left out. Each id is a hash of its payload, so only
    /// payloads that are wanted are hashed.
    pub(crate) fn outcomes(
        &self,
        chain_id: Hash,
        finalized: &Finalized,
        vertices: Range<usize>,
        topic: Option<&Topic>,
    ) -> Result<(Vec<VertexHeader>, Vec<OutcomeLeaf>), StorageError> {
        let sequence = finalized.record.proposal.sequence;
        let before = finalized.outcomes.iter().take(vertices.start).map(Vec::len).sum::<usize>();
        let mut positions = before as u32..;
        let (mut headers, mut leaves) = (Vec::new(), Vec::new());
        for nth in vertices {
            let found = finalized.place(nth).zip(finalized.outcomes.get(nth));
            let Some(((author, tip), outcomes)) = found else { continue };
            let bytes = self.encoded_vertex(sequence, author, tip)?;
            let vertex = EncodedVertex::parse(&bytes).map_err(|e| self.unreadable(&e))?;
            for ((payload, outcome), index) in
                vertex.payloads.into_iter().zip(outcomes).zip(&mut positions)
            {
                if topic.is_none_or(|topic| payload.topic.as_ref() == Some(topic)) {
                    let id = payload.id(chain_id);
                    let (topic, outcome) = (payload.topic, *outcome);
                    leaves.push(OutcomeLeaf { index, topic, payload: id, outcome });
                }
            }
            headers.push(vertex.header);
        }
        Ok((headers, leaves))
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
