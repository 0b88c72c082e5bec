//! Replays an archive record by record, and believes nothing that does not follow from the chain
//! id.
//!
//! A record that the replay accepts is only consistent with the records before it. It is verified
//! once a certificate covers it: see [`Replay::certified`].

use crate::{
    ArchiveError, Block, Era, Frame, Increment, Lineage, SegmentError, UnsignedVertex,
    lineage::Frontier,
};
use cretoai_types::{
    CheckedVertex, CheckpointCertificate, CompactVertex, Domain, Hash, Outcome, OutcomeLeaf,
    Payload, Record, Sequence, Verifier, Vertex, merkle_root,
};
use std::{collections::VecDeque, sync::Arc};

/// A vertex that was verified, and its place in the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The record that ordered it.
    pub sequence: Sequence,
    /// The position of its first payload among all that the record ordered.
    pub first: u32,
    /// The vertex.
    pub vertex: CheckedVertex,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

/// A vertex without a signature that its record names, and its place in the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedUnsigned {
    /// The record that ordered it.
    pub sequence: Sequence,
    /// The position of its first payload among all that the record ordered.
    pub first: u32,
    /// The vertex id.
    pub id: Hash,
    /// The vertex.
    pub vertex: CompactVertex,
    /// The ids of its payloads, in order.
    pub payload_ids: Vec<Hash>,
    /// The outcomes of its payloads, in order.
    pub outcomes: Vec<Outcome>,
}

/// A record that matches all its vertices and continues the record before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// The chain and the epoch that decided it.
    pub domain: Domain,
    /// The record.
    pub record: Record,
    /// The chain hash after it.
    pub chain_hash: Hash,
}

/// The content of a frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// The vertex, if it was a signed one.
    pub vertex: Option<Placed>,
    /// The vertex, if it was one without a signature.
    pub unsigned: Option<PlacedUnsigned>,
    /// The record that is complete with this frame.
    pub finished: Option<Finished>,
    /// The checkpoint of the record before it, if it was one.
    pub checkpoint: Option<CheckpointCertificate>,
}

/// A record whose vertices are still to come.
#[derive(Debug)]
struct Open {
    record: Record,
    position: usize,
    leaves: Vec<Hash>,
}

impl Open {
    /// Adds the next vertex. Returns the position of its first payload in the record.
    fn add<'p>(
        &mut self,
        id: Hash,
        payloads: impl ExactSizeIterator<Item = (Hash, &'p Payload)>,
        outcomes: &[Outcome],
    ) -> Result<u32, ArchiveError> {
        let (sequence, position) = (self.record.proposal.sequence, self.position);
        if self.record.vertices.get(position) != Some(&id) {
            return Err(ArchiveError::OtherVertex { sequence, position });
        }
        let first = u32::try_from(self.leaves.len()).ok();
        let first = first.filter(|_| payloads.len() == outcomes.len());
        let first = first.ok_or(ArchiveError::Outcomes(sequence))?;
        let leaves = (first..).zip(payloads).zip(outcomes);
        self.leaves.extend(leaves.map(|((index, (payload, content)), outcome)| {
            let topic = content.topic.clone();
            OutcomeLeaf { index, topic, payload, outcome: *outcome }.hash()
        }));
        self.position += 1;
        Ok(first)
    }
}

/// Verifies the records of an archive, in order.
pub struct Replay {
    eras: VecDeque<Era>,
    sequence: Sequence,
    chain_hash: Hash,
    end: (Sequence, Hash),
    open: Option<Open>,
    payloads: u64,
    certified: Option<Sequence>,
    frontier: Option<Frontier>,
    verifier: Arc<dyn Verifier>,
}

impl Replay {
    /// Begins at the first record of the archive of the chain `chain_id`.
    ///
    /// # Errors
    /// The first certificate that is wrong.
    pub fn begin(
        lineage: &Lineage,
        chain_id: Hash,
        verifier: Arc<dyn Verifier>,
    ) -> Result<Self, ArchiveError> {
        let eras = lineage.verify(chain_id, &*verifier)?;
        let newest = lineage.0.last().ok_or(ArchiveError::Empty)?;
        let opening = (newest.genesis.genesis.opening(), chain_id);
        let end = eras.last().filter(|era| era.domain.chain_id == chain_id);
        Ok(Self {
            sequence: Sequence(0),
            chain_hash: eras.first().map_or(chain_id, |era| era.previous),
            end: end.map_or(opening, |era| (era.end, era.chain_hash)),
            frontier: Some(newest.frontier()),
            ..Self::of_eras(eras, verifier)
        })
    }

    /// Replays consecutive eras that the caller trusts. An era may be any part of an epoch.
    #[must_use]
    pub fn of_eras(eras: Vec<Era>, verifier: Arc<dyn Verifier>) -> Self {
        let start = eras.first().map(|era| (era.opening, era.previous));
        let (sequence, chain_hash) = start.unwrap_or((Sequence(0), Hash::ZERO));
        Self {
            sequence,
            chain_hash,
            end: eras.last().map_or((sequence, chain_hash), |era| (era.end, era.chain_hash)),
            eras: eras.into(),
            open: None,
            payloads: 0,
            certified: None,
            frontier: None,
            verifier,
        }
    }

    /// Verifies the new certificates of an increment and moves the end to its checkpoint. An
    /// increment that is not newer changes nothing.
    ///
    /// # Errors
    /// A certificate is invalid, or the replay did not begin with a lineage of that chain.
    pub fn extend(&mut self, increment: &Increment) -> Result<(), ArchiveError> {
        let mut frontier = self.frontier.clone().ok_or(ArchiveError::Empty)?;
        let (found, expected) = (increment.chain_id, frontier.chain_id);
        if found != expected {
            return Err(ArchiveError::OtherChain { found, expected });
        }
        let newer = increment.checkpoint.as_ref().filter(|it| it.state.sequence > self.end.0);
        let Some(checkpoint) = newer else { return Ok(()) };
        let domain = Domain { chain_id: expected, epoch: frontier.validators.epoch };
        let known =
            increment.epochs.partition_point(|it| it.certificate.state.epoch < domain.epoch);
        let epochs = increment.epochs.get(known..).unwrap_or_default();
        let eras = frontier.advance(epochs, Some(checkpoint), &*self.verifier)?;
        // The first new era replaces the shorter one of the same epoch.
        self.eras.retain(|era| era.domain != domain);
        self.eras.extend(eras);
        self.end = (checkpoint.state.sequence, checkpoint.state.chain_hash);
        self.frontier = Some(frontier);
        Ok(())
    }

    /// Continues after `sequence`, whose chain hash is known from elsewhere. If the hash is wrong,
    /// the records that follow do not lead to the state that the quorum signed.
    #[must_use]
    pub fn after(mut self, sequence: Sequence, chain_hash: Hash, payloads: u64) -> Self {
        (self.sequence, self.chain_hash, self.payloads) = (sequence, chain_hash, payloads);
        self
    }

    /// The last whole record.
    #[must_use]
    pub const fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The chain hash after the last whole record.
    #[must_use]
    pub const fn chain_hash(&self) -> Hash {
        self.chain_hash
    }

    /// The chain and the epoch of the record that the last frame belongs to.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.eras.front().map(|era| era.domain)
    }

    /// The number of payloads so far.
    #[must_use]
    pub const fn payloads(&self) -> u64 {
        self.payloads
    }

    /// The sequence and the chain hash to which the archive must lead.
    #[must_use]
    pub const fn end(&self) -> (Sequence, Hash) {
        self.end
    }

    /// Whether no vertex of the last record is missing.
    #[must_use]
    pub const fn is_between_records(&self) -> bool {
        self.open.is_none()
    }

    /// Takes the next frame.
    ///
    /// # Errors
    /// The fault of the frame. The archive is worth nothing from there on.
    pub fn take(&mut self, frame: Frame) -> Result<Taken, ArchiveError> {
        match frame {
            Frame::Record(record) => self.record(record),
            Frame::Vertex(ordered) => self.signed(ordered.vertex, ordered.outcomes),
            Frame::Unsigned(unsigned) => {
                let UnsignedVertex { header, payloads, items, outcomes } = *unsigned;
                self.unsigned(CompactVertex { header, signature: None, payloads, items }, outcomes)
            }
            Frame::Checkpoint(certificate) => self.checkpoint(*certificate),
        }
    }

    /// Takes the frames of the next block, and checks the block's header against the chain. Once
    /// its records are certified, the block can be copied as it is.
    ///
    /// # Errors
    /// The block is damaged, or one of its frames is invalid.
    pub fn take_block(&mut self, block: &Block) -> Result<Vec<Taken>, SegmentError> {
        let info = block.info();
        let skipped = self.open.as_ref().map_or(0, |open| open.position);
        let frames = block.frames()?.into_iter();
        let taken = frames.map(|frame| self.take(frame)).collect::<Result<Vec<_>, _>>()?;
        // Decoding has checked the header against the block's own records, but cannot check the
        // domain, or what the header says of a record that began in an earlier block.
        let last = taken.iter().rev().find_map(|taken| taken.finished.as_ref());
        let (record, remaining) = match &self.open {
            Some(open) => (Some(&open.record), open.record.vertices.len() - open.position),
            None => (last.map(|finished| &finished.record), 0),
        };
        let matches = |record: &Record| {
            let proposal = &record.proposal;
            (proposal.sequence, proposal.time_ms) == (info.last, info.last_time_ms)
                && record.chain_hash(&info.domain) == info.chain_hash
                && (info.first != info.last || proposal.prev == info.previous)
        };
        if self.domain() != Some(info.domain)
            || (skipped, remaining) != (info.skipped as usize, info.remaining as usize)
            || !record.is_some_and(matches)
        {
            let first = info.first;
            let reason = format!("the header of the block at record {first} contradicts the chain");
            return Err(SegmentError::Invalid(reason));
        }
        Ok(taken)
    }

    /// The newest replayed record that a certificate or the end of an era covers. Only records up
    /// to this one are verified.
    #[must_use]
    pub const fn certified(&self) -> Option<Sequence> {
        self.certified
    }

    /// Checks that nothing is missing.
    ///
    /// # Errors
    /// [`ArchiveError::Incomplete`] or [`ArchiveError::Short`].
    pub fn finish(&self) -> Result<(), ArchiveError> {
        if let Some(open) = &self.open {
            return Err(ArchiveError::Incomplete(open.record.proposal.sequence));
        }
        if self.sequence != self.end.0 {
            return Err(ArchiveError::Short { found: self.sequence, expected: self.end.0 });
        }
        Ok(())
    }

    fn record(&mut self, record: Record) -> Result<Taken, ArchiveError> {
        if let Some(open) = &self.open {
            return Err(ArchiveError::Incomplete(open.record.proposal.sequence));
        }
        let (expected, found) =
            (Sequence(self.sequence.0.saturating_add(1)), record.proposal.sequence);
        if found != expected {
            return Err(ArchiveError::Gap { expected, found });
        }
        while self.eras.front().is_some_and(|era| era.end < found) {
            self.eras.pop_front();
        }
        let era = self.eras.front().ok_or(ArchiveError::Unproven(found))?;
        // The first record of a chain names the chain id, and that of an epoch the hash before it.
        let previous = if found.0 == era.opening.0 + 1 { era.previous } else { self.chain_hash };
        if record.proposal.prev != previous {
            return Err(ArchiveError::OtherHistory(found));
        }
        let finished = self.advance(Open { record, position: 0, leaves: Vec::new() })?;
        Ok(Taken { finished, ..Taken::default() })
    }

    /// The record that expects a vertex, and its era.
    fn expecting(&mut self) -> Result<(Open, &Era), ArchiveError> {
        let next = Sequence(self.sequence.0.saturating_add(1));
        self.open.take().zip(self.eras.front()).ok_or(ArchiveError::Incomplete(next))
    }

    fn signed(&mut self, vertex: Vertex, outcomes: Vec<Outcome>) -> Result<Taken, ArchiveError> {
        let verifier = Arc::clone(&self.verifier);
        let (mut open, era) = self.expecting()?;
        let (sequence, position) = (open.record.proposal.sequence, open.position);
        let key = |id| era.validators.member(id).map(|member| &member.key);
        let vertex = CheckedVertex::check(vertex, &era.domain, &*verifier, key)
            .map_err(|why| ArchiveError::Vertex { sequence, position, why })?;
        let payloads: Vec<_> = vertex.payloads().collect();
        let first = open.add(vertex.id(), payloads.into_iter(), &outcomes)?;
        let vertex = Some(Placed { sequence, first, vertex, outcomes });
        Ok(Taken { vertex, finished: self.advance(open)?, ..Taken::default() })
    }

    fn unsigned(
        &mut self,
        vertex: CompactVertex,
        outcomes: Vec<Outcome>,
    ) -> Result<Taken, ArchiveError> {
        let (mut open, era) = self.expecting()?;
        let (sequence, position) = (open.record.proposal.sequence, open.position);
        let payload_ids = vertex.verify_body(&era.domain).map_err(|why| ArchiveError::Vertex {
            sequence,
            position,
            why,
        })?;
        let id = vertex.header.id(&era.domain);
        let first = open.add(id, payload_ids.iter().copied().zip(&vertex.payloads), &outcomes)?;
        let unsigned = Some(PlacedUnsigned { sequence, first, id, vertex, payload_ids, outcomes });
        Ok(Taken { unsigned, finished: self.advance(open)?, ..Taken::default() })
    }

    /// Completes the record if it has all its vertices, and otherwise waits for the next one.
    fn advance(&mut self, open: Open) -> Result<Option<Finished>, ArchiveError> {
        if open.position == open.record.vertices.len() {
            return self.complete(open).map(Some);
        }
        self.open = Some(open);
        Ok(None)
    }

    fn checkpoint(&mut self, certificate: CheckpointCertificate) -> Result<Taken, ArchiveError> {
        let (sequence, state) = (self.sequence, &certificate.state);
        let wrong = |why| ArchiveError::Checkpoint { sequence, why };
        let era = self.eras.iter().find(|era| era.end >= sequence);
        let era = era.ok_or(ArchiveError::Unproven(sequence))?;
        if self.open.is_some() || (state.sequence, state.chain_hash) != (sequence, self.chain_hash)
        {
            return Err(ArchiveError::OtherHistory(state.sequence));
        }
        certificate.verify(era.domain.chain_id, &era.validators, &*self.verifier).map_err(wrong)?;
        self.certified = Some(sequence);
        Ok(Taken { checkpoint: Some(certificate), ..Taken::default() })
    }

    fn complete(&mut self, open: Open) -> Result<Finished, ArchiveError> {
        let Open { record, leaves, .. } = open;
        let sequence = record.proposal.sequence;
        let era = self.eras.front().ok_or(ArchiveError::Unproven(sequence))?;
        if merkle_root(&leaves) != record.outcomes {
            return Err(ArchiveError::Outcomes(sequence));
        }
        let chain_hash = record.chain_hash(&era.domain);
        if sequence == era.end && chain_hash != era.chain_hash {
            let certified = era.chain_hash;
            return Err(ArchiveError::Diverged { sequence, found: chain_hash, certified });
        }
        if sequence == era.end {
            self.certified = Some(sequence);
        }
        (self.sequence, self.chain_hash) = (sequence, chain_hash);
        self.payloads += leaves.len() as u64;
        Ok(Finished { domain: era.domain, record, chain_hash })
    }
}
