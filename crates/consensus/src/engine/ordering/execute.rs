//! EXECUTE: a decision of a quorum becomes final, in the same order and with the same outcomes on
//! every node.

use crate::engine::{Engine, Execution, Now, Stop, Write, mutants, state::Proven};
use cretoai_types::{
    Certificate, CheckedVertex, Hash, Outcome, Phase, Proof, Proposal, Record, Sequence,
    outcome_leaves, outcomes_root,
};
use std::sync::Arc;

impl Engine {
    /// Executes the proposal that a quorum committed in this view, or that all members prepared,
    /// once all its data is here. Returns whether it made progress.
    pub(in crate::engine) fn execute_decided(&mut self, now: Now) -> bool {
        if self.epoch.successor.is_some() {
            return false;
        }
        // A commit certificate is smaller than a fast one, and receipts can use it.
        let q = self.quorum().q;
        let committed = self.view.round.decided(q);
        let committed = committed.and_then(|digest| self.certificate(Phase::Commit, digest, q));
        let Some(certificate) = committed.or_else(|| self.fast_certificate()) else { return false };
        if certificate.phase == Phase::Prepare && !self.expects_fast_decision() && self.commit(now)
        {
            // Another member may lack a PREPARE, and depend on this COMMIT.
            return true;
        }
        let proposed = self.view.round.proposed.as_ref();
        let Some(proposed) = proposed.filter(|p| p.digest == certificate.digest) else {
            return false;
        };
        let proposal = proposed.proposal.clone();
        if proposal.prev != self.chain.state.chain_hash {
            self.stop_for_history(proposal.sequence, proposal.prev);
            return false;
        }
        let Some(vertices) = self.order(&proposal) else { return false };
        let mut learnt = None;
        if !self.chain.can_judge(proposal.time_ms) {
            learnt = self.learnt_outcomes(now, proposal.sequence, &vertices, None);
            if learnt.is_none() {
                return false;
            }
        }
        if self.view.round.prepared().is_some() {
            let prepared = self.view.round.quorum_at.unwrap_or(now.at);
            let is_fast = certificate.phase == Phase::Prepare;
            self.process.rhythm.decided(now.at, is_fast.then_some(prepared));
        }
        self.settle_fast_path(now, &certificate);
        self.execute(now, proposal, vertices, learnt, Some(Proof::Commit(certificate)));
        true
    }

    /// The vertices that a proposal makes final, in their order: by height above the lane's decided
    /// tip, then by lane, beginning with another lane in each sequence. Nothing while some are
    /// missing.
    pub(in crate::engine) fn order(&self, proposal: &Proposal) -> Option<Vec<Arc<CheckedVertex>>> {
        let n = self.epoch.lanes.len() as u64;
        let mut ordered = Vec::new();
        for (index, (tip, lane)) in (0_u64..).zip(proposal.cut.iter().zip(&self.epoch.lanes)) {
            for (above, vertex) in lane.between(*tip)?.enumerate() {
                ordered.push((above, (index + proposal.sequence.0) % n, Arc::clone(vertex)));
            }
        }
        ordered.sort_by_key(|(above, turn, _)| (*above, *turn));
        Some(ordered.into_iter().map(|(_, _, vertex)| vertex).collect())
    }

    /// Makes a decision final. The caller has its proof, or that of a later record.
    pub(in crate::engine) fn execute(
        &mut self,
        now: Now,
        proposal: Proposal,
        vertices: Vec<Arc<CheckedVertex>>,
        learnt: Option<Vec<Vec<Outcome>>>,
        proof: Option<Proof>,
    ) -> Arc<Execution> {
        let Proposal { sequence, time_ms, origin_view, .. } = proposal;
        let previous_ms = self.chain.state.time_ms;
        self.process.rhythm.ordered(&vertices);
        self.chain.recent.forget_before(time_ms);
        let outcomes = match learnt {
            Some(outcomes) => {
                self.remember_executed(&vertices, &outcomes, sequence);
                outcomes
            }
            None => self.judge_payloads(&vertices, sequence, time_ms),
        };
        let leaves = outcome_leaves(
            vertices.iter().map(AsRef::as_ref).zip(outcomes.iter().map(Vec::as_slice)),
        );
        let record = Record {
            vertices: vertices.iter().map(|v| v.id()).collect(),
            outcomes: outcomes_root(&leaves),
            proposal,
        };
        let chain_hash = record.chain_hash(&self.domain());
        let chain_hash = mutants::chain_hash(chain_hash, self.view.number);
        for (tip, lane) in record.proposal.cut.iter().zip(&mut self.epoch.lanes) {
            lane.decide(*tip);
        }
        let validators = Arc::clone(&self.epoch.validators);
        self.chain.state.executed(
            &validators,
            sequence,
            origin_view,
            chain_hash,
            time_ms,
            record.proposal.cut.clone(),
        );
        let judged = self.chain.state.judge_items(
            self.config.chain_id,
            &validators,
            self.epoch.previous.as_deref(),
            &vertices,
            &*self.config.verifier,
        );
        self.epoch.successor.clone_from(&judged.successor);
        self.chain.note_hash(sequence, chain_hash);
        if let Some(proof) = &proof {
            self.prove(sequence, chain_hash, proof.clone());
            // A decision of this view shows that it has begun.
            if matches!(proof, Proof::Commit(certificate) if certificate.view == self.view.number)
                && !self.view.active
            {
                self.view.active = true;
                self.process.status_due = true;
            }
        }
        self.drop_needless_items();
        self.take_back_void_items(&vertices);
        self.take_back_crowded(now, &vertices, &outcomes);
        self.remember_votes(sequence);
        self.view.round = std::mem::take(&mut self.view.next_round);
        self.view.round_since = now.at;
        self.chain.last_executed = now.at;
        // Regular heartbeats are rare while the budget binds.
        self.process.status_due |= self.throttled_to(now).is_some();
        self.view.election.executed(sequence);
        self.epoch.catch_up.moved_on();
        self.epoch.checkpoints.executed();
        self.agree_on_checkpoint(previous_ms);
        let execution = Arc::new(Execution {
            epoch: validators.epoch,
            record,
            chain_hash,
            proof,
            vertices: vertices.into_iter().zip(outcomes).collect(),
            state: self.chain.state.clone(),
            evidence: judged.counted,
            successor: judged.successor,
        });
        self.persist(Write::Execution(Arc::clone(&execution)));
        self.turn.executions.push(Arc::clone(&execution));
        self.checkpoint_if_due(now);
        execution
    }

    fn judge_payloads(
        &mut self,
        vertices: &[Arc<CheckedVertex>],
        sequence: Sequence,
        time_ms: u64,
    ) -> Vec<Vec<Outcome>> {
        let share = self.payload_share();
        let recent = &mut self.chain.recent;
        let of_vertex = |vertex: &Arc<CheckedVertex>| -> Vec<Outcome> {
            let author = vertex.header().author;
            let payloads = vertex.payloads();
            payloads
                .map(|(id, payload)| recent.execute(author, share, id, payload, sequence, time_ms))
                .collect()
        };
        vertices.iter().map(of_vertex).collect()
    }

    /// Remembers the payloads that executed according to outcomes that others told.
    fn remember_executed(
        &mut self,
        vertices: &[Arc<CheckedVertex>],
        outcomes: &[Vec<Outcome>],
        sequence: Sequence,
    ) {
        for (vertex, outcomes) in vertices.iter().zip(outcomes) {
            let author = vertex.header().author;
            let told = vertex.payloads().zip(outcomes);
            for ((id, payload), _) in told.filter(|(_, told)| **told == Outcome::Executed) {
                self.chain.recent.remember(author, id, payload.valid_until_ms, sequence);
            }
        }
    }

    /// Keeps the proof of all that this node has executed up to a sequence. Certificates that were
    /// prepared at or below it are decided.
    pub(in crate::engine) fn prove(&mut self, sequence: Sequence, chain_hash: Hash, proof: Proof) {
        self.epoch.proven = Proven { sequence, chain_hash, proof: Some(proof) };
        if self
            .epoch
            .prepared
            .as_ref()
            .is_some_and(|prepared| prepared.certificate.sequence <= sequence)
        {
            self.epoch.prepared = None;
        }
    }

    /// Stops this node, because a quorum decided a sequence on top of another history.
    pub(in crate::engine) fn stop_for_history(&mut self, sequence: Sequence, certified: Hash) {
        let state = &self.chain.state;
        let (executed, own) = (state.sequence, state.chain_hash);
        self.stop(Stop::OtherHistory { sequence, certified, executed, own });
    }

    /// The commit or fast certificate of the newest executed sequence, if that is its proof.
    pub(in crate::engine) fn certified_by_votes(&self) -> Option<&Certificate> {
        match &self.epoch.proven.proof {
            Some(Proof::Commit(certificate)) => Some(certificate),
            _ => None,
        }
    }
}
