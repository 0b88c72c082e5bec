//! Checkpoints: signed at fixed sequences, at an epoch's end, at the last sequence before a pause,
//! and on request. A checkpoint is *stable* once a quorum has signed it and this node has executed
//! its sequence. Votes and certificates up to a stable checkpoint may be forgotten.
//!
//! A receipt needs a checkpoint of its sequence or the next decision. A node signs its executed
//! sequence when a receipt waits for it or a peer has signed it. Either a quorum is at that
//! sequence and joins in, or the next one is decided.
//!
//! A fast certificate is in no receipt, and under load no quorum stays at one sequence for long
//! enough. So while a request is open, all nodes sign at sequences that follow from the chain.

use crate::{
    engine::{Engine, Now, OwnKey, Recipient, Stop, ViolationKind, Write, mutants},
    message::Message,
};
use cretoai_types::{
    Checkpoint, CheckpointCertificate, CheckpointState, NodeId, Phase, Proof, Sequence,
    mutants::{mutant, rule},
};
use std::{sync::Arc, time::Duration};

/// The average time between two requested checkpoints, at least. Each costs every member a
/// signature and an fsync.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// The agreed sequences: the first of each such period of chain time, and, in case that time stands
/// still, the multiples of a number.
const AGREED_MS: u64 = 100;
const AGREED_EVERY: u64 = 16;

#[derive(Debug)]
pub(in crate::engine) struct Checkpoints {
    /// This node's newest checkpoint.
    pub(in crate::engine) own: Option<Checkpoint>,
    /// The stable one, of this epoch or the one before.
    pub(in crate::engine) stable: Option<Arc<CheckpointCertificate>>,
    /// A verified certificate above this node's newest executed sequence.
    ahead: Option<Arc<CheckpointCertificate>>,
    /// The newest certificate of a replayed record. Stores seal only below a stable checkpoint.
    pub(in crate::engine) replayed: Option<Arc<CheckpointCertificate>>,
    /// Each member's newest verified checkpoints: off the interval, and on it. Stores retain the
    /// latter, so the former must not displace them.
    collected: Vec<[Option<Checkpoint>; 2]>,
    /// The newest sequence that a receipt waits for.
    requested: Sequence,
    /// The newest sequence that is signed at once for an open request.
    agreed: Sequence,
    /// Whether a checkpoint may have become stable.
    changed: bool,
}

impl Checkpoints {
    pub(in crate::engine) fn new(
        members: usize,
        own: Option<Checkpoint>,
        stable: Option<Arc<CheckpointCertificate>>,
    ) -> Self {
        Self {
            own,
            stable,
            ahead: None,
            replayed: None,
            collected: vec![[None, None]; members],
            requested: Sequence(0),
            agreed: Sequence(0),
            changed: true,
        }
    }

    /// Notes that a receipt waits for a proof of this sequence.
    pub(in crate::engine) fn request(&mut self, sequence: Sequence) {
        self.requested = self.requested.max(sequence);
    }

    /// Whether the certificate of this sequence came with its record.
    pub(in crate::engine) fn is_replayed(&self, sequence: Sequence) -> bool {
        self.replayed.as_ref().is_some_and(|replayed| replayed.state.sequence == sequence)
    }

    fn collected(&self) -> impl Iterator<Item = &Checkpoint> {
        self.collected.iter().flatten().flatten()
    }

    pub(in crate::engine) fn stable_sequence(&self) -> Sequence {
        self.stable.as_ref().map_or(Sequence(0), |stable| stable.state.sequence)
    }

    pub(in crate::engine) fn newest_of(&self, node: NodeId) -> Option<Checkpoint> {
        let signed = self.collected().filter(|checkpoint| checkpoint.node == node);
        signed.max_by_key(|checkpoint| checkpoint.state.sequence).cloned().or_else(|| {
            let stable = self.stable.as_ref()?;
            let (_, signature) = stable.signatures.iter().find(|(id, _)| *id == node)?;
            Some(Checkpoint { state: stable.state.clone(), node, signature: signature.clone() })
        })
    }

    /// A certificate of a sequence above the executed one is here.
    pub(in crate::engine) const fn is_behind(&self) -> bool {
        self.ahead.is_some()
    }

    /// Notes an executed sequence: signatures that came before it may now make a checkpoint stable.
    pub(in crate::engine) fn executed(&mut self) {
        self.changed = true;
    }

    /// Begins an epoch. Signatures of the old epoch's members no longer count.
    pub(in crate::engine) fn of_next_epoch(&mut self, members: usize) -> Self {
        Self::new(members, self.own.take(), self.stable.take())
    }
}

impl Engine {
    /// The stable sequence, and at the beginning of an epoch its opening.
    pub(in crate::engine) fn stable_or_opening(&self) -> Sequence {
        self.epoch.checkpoints.stable_sequence().max(self.epoch.opening.sequence)
    }

    /// The state after the executed sequence, as it is signed.
    pub(in crate::engine) fn checkpoint_state(&self) -> CheckpointState {
        self.chain.state.checkpoint(&self.epoch.validators)
    }

    fn is_on_interval(&self, sequence: Sequence) -> bool {
        sequence.0.is_multiple_of(self.epoch.validators.parameters.checkpoint_interval)
    }

    /// Where a member's checkpoint of this sequence is kept.
    fn slot(&mut self, node: NodeId, sequence: Sequence) -> Option<&mut Option<Checkpoint>> {
        let is_retained = self.is_on_interval(sequence) && !mutant!(RegularCheckpointLost);
        let position = self.position(node)?;
        self.epoch.checkpoints.collected.get_mut(position)?.get_mut(usize::from(is_retained))
    }

    /// Whether this node may sign its executed sequence, and no certificate makes that needless.
    fn may_checkpoint(&self) -> bool {
        let sequence = self.chain.state.sequence;
        let own = self.epoch.checkpoints.own.as_ref().map_or(Sequence(0), |own| own.state.sequence);
        let is_replaying = self.is_raised() && self.epoch.catch_up.certified > sequence;
        sequence > own.max(self.signing.mark.checkpoint)
            && sequence > self.stable_or_opening()
            && self.epoch.proven.sequence == sequence
            && self.may_sign()
            && !is_replaying
            && !self.epoch.checkpoints.is_replayed(sequence)
    }

    /// Has the sequence that was just executed signed if it is an agreed one and a request is open.
    /// A commit certificate serves the requests before it. `previous_ms` is the time before it.
    pub(super) fn agree_on_checkpoint(&mut self, previous_ms: u64) {
        if !self.epoch.validators.has_fast_path() {
            return;
        }
        let (state, stable) = (&self.chain.state, self.stable_or_opening());
        let is_committed = self
            .certified_by_votes()
            .is_some_and(|it| (it.phase, it.sequence) == (Phase::Commit, state.sequence));
        let checkpoints = &mut self.epoch.checkpoints;
        if is_committed && checkpoints.requested < state.sequence {
            checkpoints.requested = Sequence(0);
        }
        let is_open = |sequence: Sequence| stable < sequence && sequence <= state.sequence;
        let is_wanted = is_open(checkpoints.requested)
            || checkpoints.collected().any(|signed| is_open(signed.state.sequence));
        let is_agreed = state.time_ms / AGREED_MS != previous_ms / AGREED_MS
            || state.sequence.0.is_multiple_of(AGREED_EVERY);
        if is_wanted && is_agreed && !mutant!(CheckpointUnagreed) {
            checkpoints.agreed = state.sequence;
        }
    }

    /// When to sign the executed sequence, if a receipt or a peer waits for that.
    fn request_due(&self) -> Option<Duration> {
        let (checkpoints, sequence) = (&self.epoch.checkpoints, self.chain.state.sequence);
        let joins = checkpoints.collected().any(|signed| signed.state.sequence == sequence)
            && !mutant!(CheckpointNotJoined);
        // Fast decisions leave the request of an earlier sequence open.
        let is_late = self.epoch.validators.has_fast_path()
            && (self.stable_or_opening().next()..sequence).contains(&checkpoints.requested);
        if checkpoints.requested != sequence && !is_late && !joins {
            return None;
        }
        // The next decision proves this one at no cost, so it gets a moment if it is under way.
        let is_busy = self.epoch.lanes.iter().any(|lane| lane.undecided() > 0);
        let wait = if is_busy { self.timing.retry / 2 } else { Duration::ZERO };
        let mut token = self.process.requested_checkpoints.next(REQUEST_INTERVAL);
        if mutant!(CheckpointsUnlimited) {
            token = Duration::ZERO;
        }
        Some(token.max(self.chain.last_executed + wait))
    }

    /// When a checkpoint becomes due without another decision.
    pub(in crate::engine) fn checkpoint_due(&self) -> Option<Duration> {
        // Under protocol 1 heartbeats are frequent until then.
        let pause = self.runs_protocol_2().then(|| self.chain.last_executed + self.timing.idle);
        self.request_due().into_iter().chain(pause).min().filter(|_| self.may_checkpoint())
    }

    /// Signs the state after a sequence that needs a checkpoint. This happens in the turn of the
    /// execution, because the state moves on.
    pub(in crate::engine) fn checkpoint_if_due(&mut self, now: Now) {
        if !self.may_checkpoint() {
            return;
        }
        let sequence = self.chain.state.sequence;
        let regular = self.is_on_interval(sequence) || self.epoch.successor.is_some();
        // A pause counts even while work waits, because the work may be waiting for this
        // checkpoint.
        let pause = now.at.saturating_sub(self.chain.last_executed) >= self.timing.idle;
        // All nodes get exactly to the end of the window, wherever it began.
        let full = sequence.next().0
            > self.stable_or_opening().0.saturating_add(self.epoch.validators.parameters.window);
        if !regular && !pause && !full {
            let is_agreed = self.epoch.checkpoints.agreed == sequence;
            if !is_agreed && self.request_due().is_none_or(|due| due > now.at) {
                return;
            }
            self.process.requested_checkpoints.take(now.at, REQUEST_INTERVAL);
        }
        let Some(OwnKey { id: node, signer }) = self.epoch.own.clone() else { return };
        let state = self.checkpoint_state();
        let signature = signer.sign(&state.signing_message(self.config.chain_id));
        let checkpoint = Checkpoint { state, node, signature };
        self.signing.mark.checkpoint = sequence;
        self.persist(Write::Checkpoint(checkpoint.clone()));
        self.epoch.checkpoints.own = Some(checkpoint.clone());
        self.count_own_checkpoint();
        self.send(Recipient::All, Message::Checkpoint(checkpoint));
    }

    /// Counts this node's own signature like those of the others, even after a restart.
    pub(in crate::engine) fn count_own_checkpoint(&mut self) {
        let Some(own) = self
            .epoch
            .checkpoints
            .own
            .clone()
            .filter(|own| own.state.epoch == self.epoch.validators.epoch)
        else {
            return;
        };
        if let Some(slot) = self.slot(own.node, own.state.sequence) {
            *slot = Some(own);
            self.epoch.checkpoints.changed = true;
        }
    }

    /// Signs a checkpoint that is due since a restart or a pause. Returns whether it signed one.
    pub(in crate::engine) fn checkpoint(&mut self, now: Now) -> bool {
        let before = self.signing.mark.checkpoint;
        self.checkpoint_if_due(now);
        self.signing.mark.checkpoint != before
    }

    pub(in crate::engine) fn receive_checkpoint(&mut self, from: NodeId, checkpoint: Checkpoint) {
        let state = &checkpoint.state;
        // In a later epoch the sender may have another id.
        if state.epoch != self.epoch.validators.epoch {
            return;
        }
        if checkpoint.node != from {
            return self.violation(from, ViolationKind::Malformed);
        }
        if state.sequence <= self.stable_or_opening() || state.tips.len() != self.epoch.lanes.len()
        {
            return;
        }
        let sequence = state.sequence;
        let Some(known) = self.slot(from, sequence) else { return };
        if known.as_ref().is_some_and(|known| sequence <= known.state.sequence) {
            return;
        }
        if !checkpoint.verifies(
            self.config.chain_id,
            &self.epoch.validators,
            &*self.config.verifier,
        ) {
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        if let Some(slot) = self.slot(from, sequence) {
            *slot = Some(checkpoint);
            self.epoch.checkpoints.changed = true;
        }
    }

    /// Takes a certificate of this epoch, which proves itself.
    pub(in crate::engine) fn receive_stable(
        &mut self,
        now: Now,
        from: NodeId,
        certificate: Arc<CheckpointCertificate>,
    ) {
        let sequence = certificate.state.sequence;
        let known =
            self.epoch.checkpoints.ahead.as_ref().map_or(Sequence(0), |ahead| ahead.state.sequence);
        if certificate.state.epoch != self.epoch.validators.epoch
            || sequence <= self.stable_or_opening().max(known)
        {
            return;
        }
        if certificate
            .verify(self.config.chain_id, &self.epoch.validators, &*self.config.verifier)
            .is_err()
        {
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        self.epoch.checkpoints.ahead = Some(certificate);
        self.epoch.checkpoints.changed = true;
        if sequence > self.chain.state.sequence {
            self.heard_of(from, sequence);
            self.fetch_records(now);
        }
    }

    /// Makes a checkpoint stable that a quorum signed and whose sequence this node has executed.
    /// Returns whether it did.
    pub(in crate::engine) fn stabilise(&mut self) -> bool {
        if !self.epoch.checkpoints.changed {
            return false;
        }
        let Some(certificate) = self.certificate_above_stable() else {
            self.epoch.checkpoints.changed = false;
            return false;
        };
        let sequence = certificate.state.sequence;
        let known =
            self.chain.hash_at(sequence).is_none_or(|hash| hash == certificate.state.chain_hash);
        let own = self
            .epoch
            .checkpoints
            .own
            .as_ref()
            .map(|own| &own.state)
            .filter(|own| own.sequence == sequence && own.epoch == self.epoch.validators.epoch);
        let same = match own {
            Some(own) => *own == certificate.state,
            None => {
                sequence != self.chain.state.sequence
                    || certificate.state == self.checkpoint_state()
            }
        };
        if !known || !same {
            self.stop(Stop::OtherState(sequence));
            return false;
        }
        if self
            .epoch
            .checkpoints
            .ahead
            .as_ref()
            .is_some_and(|ahead| ahead.state.sequence <= sequence)
        {
            self.epoch.checkpoints.ahead = None;
        }
        if sequence > self.epoch.proven.sequence {
            self.prove(
                sequence,
                certificate.state.chain_hash,
                Proof::Checkpoint(certificate.as_ref().clone()),
            );
        }
        self.epoch.checkpoints.stable = Some(Arc::clone(&certificate));
        self.persist(Write::Stable(certificate));
        self.process.status_due = true;
        true
    }

    /// The highest certificate above the stable one, of a sequence that this node has executed. It
    /// was received, or is made of a quorum's equal checkpoints. One on the interval goes first.
    fn certificate_above_stable(&self) -> Option<Arc<CheckpointCertificate>> {
        let stable = self.stable_or_opening();
        let executed = self.chain.state.sequence;
        let fits =
            |sequence: Sequence| sequence > stable && rule!(VotesErasedEarly, sequence <= executed);
        let ahead = self.epoch.checkpoints.ahead.clone().filter(|ahead| fits(ahead.state.sequence));
        let replayed = self.epoch.checkpoints.replayed.clone().filter(|it| fits(it.state.sequence));
        let q = mutants::checkpoint_quorum(self.quorum().q);
        let collected = || self.epoch.checkpoints.collected();
        let rank = |sequence| (self.is_on_interval(sequence), sequence);
        let agreed = collected()
            .map(|checkpoint| &checkpoint.state)
            .filter(|state| fits(state.sequence))
            .filter(|state| collected().filter(|other| other.state == **state).count() >= q)
            .max_by_key(|state| rank(state.sequence));
        let made = agreed.map(|state| {
            let signers = collected().filter(|other| other.state == *state).take(q);
            let signatures =
                signers.map(|checkpoint| (checkpoint.node, checkpoint.signature.clone())).collect();
            Arc::new(CheckpointCertificate { state: state.clone(), signatures })
        });
        [ahead, replayed, made]
            .into_iter()
            .flatten()
            .max_by_key(|certificate| rank(certificate.state.sequence))
    }
}
