//! Reads the state that the engine resumes from when a node starts.

use super::ConsensusLog;
use crate::{
    error::{StorageError, unless_segment},
    schema::{
        CONSENSUS, METADATA,
        keys::{
            COMMIT, NEW_VIEW, PREPARE, PREPARED, PROPOSED, STALE, STATE, SUCCESSOR, VIEW_CHANGE,
        },
    },
    tail::{keys::place, lanes::VertexMetadata},
};
use cretoai_consensus::engine::{Certified, Limits, Recovered};
use cretoai_types::{
    ChainState, CheckedVertex, Domain, Epoch, Genesis, Height, NodeId, Opening, PublicKey,
    Sequence, Tip, Vertex, Vote,
};
use std::sync::Arc;

impl ConsensusLog {
    /// Reads the state after the newest decision, and the newest signatures of the node with this
    /// key.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn recover(&self, genesis: &Genesis, key: &PublicKey) -> Result<Recovered, StorageError> {
        let mut recovered = Recovered::at_genesis(genesis);
        let chain_id = genesis.chain_id();

        if let Some(state) = self.db.get::<ChainState>(CONSENSUS, STATE)? {
            recovered.validators = self.chain.validators_of(genesis, state.epoch)?;
            if let Some(before) = state.epoch.0.checked_sub(1).map(Epoch) {
                recovered.previous = Some(self.chain.validators_of(genesis, before)?);
                let certificate = self.chain.epoch_certificate(before)?;
                let certificate = certificate.ok_or_else(|| {
                    self.db.damaged(format!("the end of epoch {before} is missing"))
                })?;
                let end = &certificate.state;
                recovered.opening = Opening { sequence: end.sequence, chain_hash: end.chain_hash };
                recovered.opened_by = Some(Arc::new(certificate));
            }

            if state.successor.is_some() {
                recovered.successor = self.db.get(CONSENSUS, SUCCESSOR)?.map(Arc::new);
            }

            let first = recovered.opening.sequence.max(self.chain.before_first()?);
            recovered.certified = self.certified(first, state.sequence)?;
            recovered.state = state;
        }

        recovered.recent = self.recent.recent(recovered.state.time_ms)?;

        let domain = Domain { chain_id, epoch: recovered.validators.epoch };
        let lanes: Vec<(NodeId, Tip)> =
            recovered.validators.ids().zip(recovered.state.tips.iter().copied()).collect();
        let own_id = recovered.validators.by_key(key).map(|member| member.id);
        for (author, tip) in lanes {
            self.recover_lane(&domain, author, tip, &mut recovered.undecided)?;
            if Some(author) == own_id {
                recovered.left_behind = self.left_behind(&domain, author, tip)?;
            }
        }

        recovered.view_change = self.db.get(CONSENSUS, VIEW_CHANGE)?.map(Arc::new);
        recovered.new_view = self.db.get(CONSENSUS, NEW_VIEW)?.map(Arc::new);
        recovered.prepared = self.db.get(CONSENSUS, PREPARED)?;
        recovered.proposal = self.db.get(CONSENSUS, PROPOSED)?;
        let votes: [Option<Vote>; 2] =
            [self.db.get(CONSENSUS, PREPARE)?, self.db.get(CONSENSUS, COMMIT)?];
        recovered.votes = votes.into_iter().flatten().collect();

        recovered.joined_ms = self.chain.base()?.and_then(|base| base.joined_ms);
        recovered.has_records = self.chain.first()? <= recovered.state.sequence;
        recovered.mark = self.signer.mark()?.unwrap_or_default();
        recovered.stale = self.db.get::<()>(CONSENSUS, STALE)?.is_some();
        recovered.checkpoint = self.signer.own_checkpoint()?;
        recovered.stable = self.chain.stable()?.map(Arc::new);
        Ok(recovered)
    }

    /// Returns the newest sequence in `opening` < s <= `executed` that has a stored proof.
    fn certified(
        &self,
        opening: Sequence,
        executed: Sequence,
    ) -> Result<Option<Certified>, StorageError> {
        for sequence in (opening.next().0..=executed.0).rev().map(Sequence) {
            if let Some(proof) = self.proofs.proof(sequence)? {
                let stable = self.chain.stable()?;
                let chain_hash = match stable.filter(|stable| stable.state.sequence == sequence) {
                    Some(stable) if self.segments.is_sealed(sequence) => stable.state.chain_hash,
                    _ => self.history.required_record(sequence)?.chain_hash,
                };
                return Ok(Some(Certified { sequence, chain_hash, proof }));
            }
        }
        Ok(None)
    }

    /// Appends the vertex at a lane's decided tip and all stored vertices above it to `into`, by
    /// height.
    ///
    /// Every branch of a fork is included, because the engine's votes decide which one counts.
    /// Vertices of older epochs are left out.
    fn recover_lane(
        &self,
        domain: &Domain,
        author: NodeId,
        decided: Tip,
        into: &mut Vec<Arc<CheckedVertex>>,
    ) -> Result<(), StorageError> {
        let mut push_if_current = |vertex: Vertex| {
            if vertex.header.epoch == domain.epoch {
                into.push(Arc::new(CheckedVertex::trusted(vertex, domain)));
            }
        };

        if let Some(tip) = unless_segment(self.history.vertex(author, decided))? {
            push_if_current(tip);
        }

        let mut height = decided.height.next();
        loop {
            let slot = self.tail.tail_slots(author, height, height)?;
            if slot.is_empty() {
                return Ok(());
            }

            for tip in slot {
                let missing =
                    || self.db.damaged(format!("vertex {} is indexed but missing", tip.id));
                let stored = self.tail.tail_vertex(author, tip)?.ok_or_else(missing)?;

                // An unsigned vertex counts only together with the record that orders it.
                if let Some(vertex) = stored.into_signed() {
                    push_if_current(vertex);
                }
            }
            height = height.next();
        }
    }

    /// Returns a lane's undecided vertices of older epochs, by height. They are above the tip at
    /// which this epoch began. The node puts their payloads and items into its new vertices first.
    fn left_behind(
        &self,
        domain: &Domain,
        author: NodeId,
        decided: Tip,
    ) -> Result<Vec<Arc<CheckedVertex>>, StorageError> {
        let mut undecided = Vec::new();
        let mut height =
            Height(decided.height.0.saturating_sub(Limits::default().lane as u64)).next();
        loop {
            let slot = self.tail.tail_slots(author, height, height)?;
            if slot.is_empty() && height > decided.height {
                return Ok(undecided);
            }

            for tip in slot {
                // Most of them are decided, and their payloads need not be read.
                if self.db.get::<VertexMetadata>(METADATA, &place(author, tip))?.is_some() {
                    continue;
                }

                let vertex = self.history.vertex(author, tip)?;
                if let Some(vertex) = vertex.filter(|vertex| vertex.header.epoch < domain.epoch) {
                    let domain = Domain { epoch: vertex.header.epoch, ..*domain };
                    undecided.push(Arc::new(CheckedVertex::trusted(vertex, &domain)));
                }
            }
            height = height.next();
        }
    }
}
