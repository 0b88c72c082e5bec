//! Answers to peers' fetches, straight from the store.

use crate::storage::{Storage, StorageError};
use cretoai_consensus::{
    MAX_FETCHED_BYTES, MAX_FETCHED_VERTICES, MAX_RECORDS, Message, VERTEX_BYTES,
};
use cretoai_types::{Epoch, Height, MAX_FRAME, NodeId, Proof, Sequence, Tip, encode};
use std::sync::Arc;

/// The bytes of an answer beside its records and their proof: its kind, the epoch, and the number
/// of records. What came in a full frame fits one again.
const HEAD: usize = 1 + 8 + 4;

impl Storage {
    /// Records of an epoch from `from` on, up to one whose proof is kept. The answer has as many
    /// records as fit one frame, and none of another epoch. If the epoch ended before `from`, the
    /// answer is its end. Without either there is no answer.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn records(&self, epoch: Epoch, from: Sequence) -> Result<Option<Message>, StorageError> {
        let mut records = Vec::new();
        let mut bytes = HEAD;
        let mut answer = None;
        let stable = self.stable()?;
        let last = from.0.saturating_add(MAX_RECORDS as u64);
        for sequence in (from.0..last).map(Sequence) {
            let finalized = match self.finalized(sequence) {
                // The records before a damaged one can still be served.
                Err(error) if answer.is_some() && error.is_damage() => break,
                finalized => finalized?,
            };
            let Some(finalized) = finalized.filter(|finalized| finalized.epoch == epoch) else {
                break;
            };
            bytes += encode(&finalized.record).len();
            records.push(finalized.record);
            if bytes > MAX_FRAME {
                break;
            }
            let proof = self.proof_but_stable(sequence)?.or_else(|| {
                let stable = stable.as_ref().filter(|stable| stable.state.sequence == sequence);
                stable.cloned().map(Proof::Checkpoint)
            });
            if let Some(proof) = proof
                && bytes + encode(&proof).len() <= MAX_FRAME
            {
                answer = Some((records.len(), proof));
            }
        }
        if let Some((count, proof)) = answer {
            records.truncate(count);
            return Ok(Some(Message::Records { epoch, records, proof }));
        }
        let end = self.epoch_certificate(epoch)?.filter(|end| end.state.sequence < from);
        if let Some(end) = end {
            return Ok(Some(Message::Stable(Arc::new(end))));
        }
        let first = self.base()?.map(|base| base.sequence.next());
        Ok(first.filter(|first| from < *first).map(|first| Message::Begins { first }))
    }

    /// Vertices of a lane with heights `above` < h <= `up_to`, ascending: all vertices of a slot,
    /// of any epoch. Each is read when the caller takes it.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn lane(
        &self,
        author: NodeId,
        above: Height,
        up_to: Height,
    ) -> Result<impl Iterator<Item = Result<Message, StorageError>>, StorageError> {
        let first = Height(above.0.saturating_add(1));
        let last = Height(up_to.0.min(above.0.saturating_add(MAX_FETCHED_VERTICES)));
        let mut tips = self.slots(author, first, last)?.into_iter();
        let (mut bytes, mut reached) = (0, above);
        Ok(std::iter::from_fn(move || {
            loop {
                let tip = tips.next()?;
                if tip.height != reached {
                    // An answer has whole slots, and leaves none out.
                    if tip.height != reached.next() || bytes > MAX_FETCHED_BYTES {
                        return None;
                    }
                    reached = tip.height;
                }
                match self.vertex(author, tip) {
                    Ok(None) => {}
                    Ok(Some(vertex)) => {
                        bytes += vertex.body_bytes() + VERTEX_BYTES;
                        return Some(Ok(Message::Fetched(Arc::new(vertex))));
                    }
                    Err(error) => return Some(Err(error)),
                }
            }
        }))
    }

    /// The vertex `tip` of a lane and its ancestors above `above`, from the top down. Each is the
    /// parent that the one before it names. The list ends at the first vertex that is not stored.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn branch(
        &self,
        author: NodeId,
        tip: Tip,
        above: Height,
    ) -> Result<Vec<Message>, StorageError> {
        let mut answer = Vec::new();
        let (mut wanted, mut bytes) = (tip, 0);
        while answer.len() < MAX_FETCHED_VERTICES as usize && bytes <= MAX_FETCHED_BYTES {
            if wanted.height <= above {
                break;
            }
            let Some(vertex) = self.vertex(author, wanted)? else { break };
            bytes += vertex.body_bytes() + VERTEX_BYTES;
            let below = Height(wanted.height.0.saturating_sub(1));
            wanted = Tip { height: below, id: vertex.header.parent };
            answer.push(Message::Fetched(Arc::new(vertex)));
        }
        Ok(answer)
    }
}
