//! Responds to the fetch requests of peers that catch up, directly from the store.

use super::PeerServer;
use crate::{
    error::StorageError,
    schema::{CONSENSUS, keys::STATE},
};
use cretoai_archive::{Block, BlockVersion};
use cretoai_consensus::{
    MAX_FETCHED_BYTES, MAX_FETCHED_VERTICES, MAX_RECORDS, Message, VERTEX_BYTES, response,
};
use cretoai_types::{
    ChainState, CompactVertex, Epoch, Height, MAX_FRAME, NodeId, PROTOCOL_2, Proof, Sequence, Tip,
    encode, pack_outcomes,
};
use std::sync::Arc;

/// The maximum size of the epoch ends in one response.
const MAX_EPOCH_ENDS_BYTES: usize = 4 << 20;
/// The size of a response with outcomes, without the outcomes.
const OUTCOMES_OVERHEAD: usize = 64;

/// The size of a response without its records and their proof: its kind, the epoch, and the number
/// of records. It is exact, so that a range that arrived in a full frame fits a frame again.
const RECORDS_OVERHEAD: usize = 1 + 8 + 4;

/// The maximum decompressed size of the blocks in one response.
pub const MAX_BLOCK_BYTES: usize = 2 * MAX_FETCHED_BYTES;

/// Returns true if a block fits a frame, both compressed and decompressed.
#[must_use]
pub fn fits_frame(block: &Block) -> bool {
    block.as_bytes().len().max(block.decompressed_len()) <= MAX_FRAME
}

impl PeerServer {
    /// Returns the epoch ends that lead from `epoch` to the newest snapshot that may be served, and
    /// that snapshot if they all fit the response.
    ///
    /// If there is no such snapshot after the sequence `above`, the response names the first
    /// retained record instead.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn way_to_snapshot(
        &self,
        epoch: Epoch,
        above: Sequence,
    ) -> Result<Vec<Message>, StorageError> {
        let Some((genesis, newest)) =
            self.chain.genesis()?.zip(self.db.get::<ChainState>(CONSENSUS, STATE)?)
        else {
            return Ok(Vec::new());
        };

        let begins = || Ok(vec![Message::Begins { first: self.chain.first()? }]);
        let served = self.chain.served_snapshot(newest.time_ms)?;
        let Some(snapshot) = served.filter(|served| served.state.sequence > above) else {
            return begins();
        };

        let mut reached = epoch;
        let mut messages = Vec::new();
        if epoch < snapshot.state.epoch {
            for step in self.chain.epoch_ends(&genesis.genesis, epoch, MAX_EPOCH_ENDS_BYTES)? {
                if reached < snapshot.state.epoch {
                    reached = step.validators.epoch;
                    messages.push(Message::EpochEnd(Box::new(step)));
                }
            }
        }

        if reached == snapshot.state.epoch {
            messages.push(Message::Snapshot(Box::new(snapshot)));
        }
        Ok(messages)
    }

    /// Returns the outcomes of consecutive records from `from` on, as many as fit one frame.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn packed_outcomes(&self, from: Sequence) -> Result<Option<Message>, StorageError> {
        let mut records = Vec::new();
        let mut bytes = OUTCOMES_OVERHEAD;
        let last = from.0.saturating_add(MAX_RECORDS as u64);
        for sequence in (from.0..last).map(Sequence) {
            let Some(finalized) = self.history.finalized(sequence)? else { break };
            let packed = pack_outcomes(sequence, finalized.outcomes.iter().flatten());
            bytes += packed.len() + 4;
            if bytes > MAX_FRAME && !records.is_empty() {
                break;
            }
            records.push(packed);
        }
        Ok((!records.is_empty()).then_some(Message::Outcomes { from, records }))
    }

    /// Returns the records of `epoch` from `from` on, as many as fit one frame, ending at one whose
    /// proof is stored.
    ///
    /// Without such records, the response is the end of the epoch if it ended before `from`, or the
    /// first retained record if `from` is pruned. Otherwise there is no response.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn records(&self, epoch: Epoch, from: Sequence) -> Result<Option<Message>, StorageError> {
        self.range(epoch, from, false)
    }

    /// Returns the response to [`Message::FetchRanges`].
    ///
    /// # Errors
    /// When the first range cannot be read.
    pub fn ranges(&self, epoch: Epoch, from: Sequence) -> Result<Option<Message>, StorageError> {
        response::ranges(from, |from| match self.sealed_range(epoch, from) {
            None => self.range(epoch, from, true),
            range => Ok(range),
        })
    }

    /// Returns the range up to the next sealed checkpoint, which saves the lookup of a proof for
    /// each record. Returns `None` if that is not a complete response or cannot be read.
    fn sealed_range(&self, epoch: Epoch, from: Sequence) -> Option<Message> {
        let last = Sequence(from.0.saturating_add(MAX_RECORDS as u64 - 1));
        let certificate = self.segments.sealed_checkpoint(from, last).ok()??;
        let record = |sequence| {
            let stored = self.segments.sealed_record(Sequence(sequence)).ok()??;
            (stored.epoch == epoch).then_some(stored.record)
        };

        let records = (from.0..=certificate.state.sequence.0).map(record).collect::<Option<_>>()?;
        let range = Message::Records { epoch, records, proof: Proof::Checkpoint(certificate) };
        (borsh::object_length(&range).ok()? <= MAX_FRAME).then_some(range)
    }

    /// Returns the response to [`Message::FetchVertices`]: sealed blocks as they are stored, and
    /// then [`Self::certified_vertices`] for the rest. The requester ignores the vertices of a
    /// block that it did not request.
    #[must_use]
    pub fn blocks_and_vertices(
        &self,
        mut from: Sequence,
        mut skip: u32,
        to: Sequence,
        bytes: u32,
    ) -> (Vec<Block>, Vec<Message>) {
        let mut budget = MAX_FETCHED_BYTES.min(bytes as usize);
        let mut blocks = Vec::new();
        let mut decompressed = 0;
        while from <= to
            && let Ok(Some((block, decoded))) = self.segments.sealed_block(from, skip)
            && (block.version() == BlockVersion::V1
                || self.chain.block_version().is_ok_and(|newest| block.version() <= newest))
        {
            decompressed += block.decompressed_len();
            if !fits_frame(&block) || decompressed > MAX_BLOCK_BYTES {
                break;
            }

            blocks.push(block);
            // The requester waits for its budget in vertex bytes, which a block's header does not
            // give.
            for stored in &decoded.vertices {
                if (stored.sequence, stored.position) >= (from, skip) {
                    let body_bytes = stored.header.payload_bytes as usize;
                    budget = budget.saturating_sub(response::size_of(body_bytes));
                }
            }

            if budget == 0 {
                return (blocks, Vec::new());
            }

            let info = &decoded.info;
            (from, skip) = if info.ends_record() {
                (info.last.next(), 0)
            } else {
                (info.last, info.skipped + info.vertices)
            };
        }
        (blocks, self.certified_vertices(from, skip, to, budget as u32))
    }

    /// Returns the response to [`Message::FetchVertices`] without blocks. It ends before the first
    /// vertex that is missing or damaged, and the peer requests the rest from another node.
    #[must_use]
    pub fn certified_vertices(
        &self,
        from: Sequence,
        skip: u32,
        to: Sequence,
        bytes: u32,
    ) -> Vec<Message> {
        let decisions = (from.0..=to.0)
            .map_while(|sequence| self.history.decision(Sequence(sequence)).ok().flatten());
        let places = decisions.flat_map(|decision| {
            let sequence = decision.record.proposal.sequence;
            // `skip` applies to one record, so that no request reads more than it is charged for.
            let skip = if sequence == from { skip as usize } else { 0 };
            decision.places().skip(skip).map(|place| (sequence, place)).collect::<Vec<_>>()
        });

        let stored = places.map_while(|(sequence, (author, tip))| {
            self.history.compact_of(sequence, author, tip).ok()
        });
        response::vertices(stored, bytes)
    }

    /// Returns the certificates that prove the upgrade to protocol 2 to a peer whose `epoch` runs
    /// protocol 1. Returns none if the chain has not been upgraded.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn raise(&self, epoch: Epoch) -> Result<Vec<Message>, StorageError> {
        let Some(genesis) = self.chain.genesis()?.map(|signed| signed.genesis) else {
            return Ok(Vec::new());
        };

        let is_raised = |epoch| -> Result<bool, StorageError> {
            let validators = self.chain.validators(&genesis, epoch)?;
            Ok(validators.is_some_and(|validators| validators.protocol >= PROTOCOL_2))
        };
        if is_raised(epoch)? || !is_raised(self.chain.state(&genesis)?.epoch)? {
            return Ok(Vec::new());
        }
        Ok(response::raise(epoch, |ended| self.chain.epoch_ends(&genesis, ended, 0).ok()?.pop()))
    }

    /// Returns one range of records with its proof, as [`Self::records`] describes. With
    /// `to_checkpoint` it ends at the first retained checkpoint, under which the peer needs no
    /// vertex signatures.
    fn range(
        &self,
        epoch: Epoch,
        from: Sequence,
        to_checkpoint: bool,
    ) -> Result<Option<Message>, StorageError> {
        let mut records = Vec::new();
        let mut bytes = RECORDS_OVERHEAD;
        let mut response = None;
        let stable = self.chain.stable()?;
        let last = from.0.saturating_add(MAX_RECORDS as u64);

        for sequence in (from.0..last).map(Sequence) {
            let stored = match self.history.record_at(sequence) {
                // The records before a damaged one can still be served.
                Err(error) if response.is_some() && error.is_damage() => break,
                stored => stored?,
            };
            let Some(stored) = stored.filter(|stored| stored.epoch == epoch) else {
                break;
            };

            bytes += encode(&stored.record).len();
            records.push(stored.record);
            if bytes > MAX_FRAME {
                break;
            }

            let stable = stable.as_ref().filter(|stable| stable.state.sequence == sequence);
            let mut retained = self.proofs.proof_but_stable(sequence)?;
            if to_checkpoint && matches!(retained, Some(Proof::Commit(_))) {
                // Only a checkpoint lets the peer accept vertices without their signatures.
                let checkpoint = self.proofs.retained_checkpoint_at(sequence)?;
                if checkpoint.is_some() || stable.is_some() {
                    retained = checkpoint.map(Proof::Checkpoint);
                }
            }

            let is_last = to_checkpoint && matches!(retained, Some(Proof::Checkpoint(_)));
            let proof = retained.or_else(|| stable.cloned().map(Proof::Checkpoint));
            if let Some(proof) = proof
                && bytes + encode(&proof).len() <= MAX_FRAME
            {
                response = Some((records.len(), proof));
                if is_last {
                    break;
                }
            }
        }

        if let Some((count, proof)) = response {
            records.truncate(count);
            return Ok(Some(Message::Records { epoch, records, proof }));
        }

        let end = self.chain.epoch_certificate(epoch)?.filter(|end| end.state.sequence < from);
        if let Some(end) = end {
            return Ok(Some(Message::Stable(Arc::new(end))));
        }

        let first = self.chain.base()?.map(|base| base.sequence.next());
        Ok(first.filter(|first| from < *first).map(|first| Message::Begins { first }))
    }

    /// Returns the vertices of a lane with heights `above` < h <= `up_to`, ascending, including
    /// forks and all epochs. Each is read when the iterator reaches it. [`Message::COMPACTED`]
    /// replaces the first one without a signature, and ends the response.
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
        let mut tips = self.history.slots(author, first, last)?.into_iter();
        let mut bytes = 0;
        let mut reached = above;
        let mut has_ended = false;

        Ok(std::iter::from_fn(move || {
            loop {
                let tip = tips.next().filter(|_| !has_ended)?;
                if tip.height != reached {
                    // A response has whole slots, and leaves none out.
                    if tip.height != reached.next() || bytes > MAX_FETCHED_BYTES {
                        return None;
                    }
                    reached = tip.height;
                }

                let stored = self.history.compact_vertex(author, tip);
                match stored.map(|vertex| vertex.map(CompactVertex::into_signed)) {
                    Ok(None) => {}
                    Ok(Some(None)) => {
                        has_ended = true;
                        return Some(Ok(Message::COMPACTED));
                    }
                    Ok(Some(Some(vertex))) => {
                        bytes += vertex.body_bytes() + VERTEX_BYTES;
                        return Some(Ok(Message::Fetched(Arc::new(vertex))));
                    }
                    Err(error) => return Some(Err(error)),
                }
            }
        }))
    }

    /// Returns the vertex `tip` of a lane and its ancestors above `above`, from the top down. The
    /// list ends at the first vertex that is not stored, or with [`Message::COMPACTED`].
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn branch(
        &self,
        author: NodeId,
        tip: Tip,
        above: Height,
    ) -> Result<Vec<Message>, StorageError> {
        let mut response = Vec::new();
        let mut next = tip;
        let mut bytes = 0;
        while response.len() < MAX_FETCHED_VERTICES as usize && bytes <= MAX_FETCHED_BYTES {
            if next.height <= above {
                break;
            }

            let Some(vertex) = self.history.compact_vertex(author, next)? else { break };
            let Some(vertex) = vertex.into_signed() else {
                response.push(Message::COMPACTED);
                break;
            };

            bytes += vertex.body_bytes() + VERTEX_BYTES;
            let below = Height(next.height.0.saturating_sub(1));
            next = Tip { height: below, id: vertex.header.parent };
            response.push(Message::Fetched(Arc::new(vertex)));
        }
        Ok(response)
    }
}
