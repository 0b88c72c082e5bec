//! Checkpoints: signed at fixed sequences, at an epoch's end, and at the last sequence before a
//! pause. A checkpoint is *stable* once a quorum has signed it and this node has executed its
//! sequence. Votes and certificates up to a stable checkpoint may be forgotten.

use crate::{
    engine::{Engine, Now, OwnKey, Recipient, Stop, ViolationKind, Write, mutants},
    message::Message,
};
use cretoai_types::{
    Checkpoint, CheckpointCertificate, CheckpointState, NodeId, Proof, Sequence, mutants::rule,
};
use std::sync::Arc;

#[derive(Debug)]
pub(in crate::engine) struct Checkpoints {
    /// This node's newest checkpoint.
    pub(in crate::engine) own: Option<Checkpoint>,
    /// The stable one, of this epoch or the one before.
    pub(in crate::engine) stable: Option<Arc<CheckpointCertificate>>,
    /// A verified certificate above this node's newest executed sequence.
    ahead: Option<Arc<CheckpointCertificate>>,
    /// Each member's newest verified checkpoint.
    collected: Vec<Option<Checkpoint>>,
    /// Whether a checkpoint may have become stable.
    changed: bool,
}

impl Checkpoints {
    pub(in crate::engine) fn new(
        members: usize,
        own: Option<Checkpoint>,
        stable: Option<Arc<CheckpointCertificate>>,
    ) -> Self {
        Self { own, stable, ahead: None, collected: vec![None; members], changed: true }
    }

    pub(in crate::engine) fn stable_sequence(&self) -> Sequence {
        self.stable.as_ref().map_or(Sequence(0), |stable| stable.state.sequence)
    }

    pub(in crate::engine) fn newest_of(&self, node: NodeId) -> Option<Checkpoint> {
        let own_word =
            self.collected.iter().flatten().find(|checkpoint| checkpoint.node == node).cloned();
        own_word.or_else(|| {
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

    /// Signs the state after a sequence that needs a checkpoint. This happens in the turn of the
    /// execution, because the state moves on.
    pub(in crate::engine) fn checkpoint_if_due(&mut self, now: Now) {
        let sequence = self.chain.state.sequence;
        let own = self.epoch.checkpoints.own.as_ref().map_or(Sequence(0), |own| own.state.sequence);
        let signed = own.max(self.signing.mark.checkpoint);
        if sequence <= signed
            || sequence <= self.stable_or_opening()
            || self.epoch.proven.sequence != sequence
            || !self.may_sign()
        {
            return;
        }
        let regular =
            sequence.0.is_multiple_of(self.epoch.validators.parameters.checkpoint_interval)
                || self.epoch.successor.is_some();
        // A pause counts even while work waits, because the work may be waiting for this
        // checkpoint.
        let pause = now.at.saturating_sub(self.chain.last_executed) >= self.timing.idle;
        // All nodes get exactly to the end of the window, wherever it began.
        let full = sequence.next().0
            > self.stable_or_opening().0.saturating_add(self.epoch.validators.parameters.window);
        if !regular && !pause && !full {
            return;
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
        if let Some(slot) = self
            .position(own.node)
            .and_then(|position| self.epoch.checkpoints.collected.get_mut(position))
        {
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
        let Some(position) = self.position(from) else { return };
        let known = self
            .epoch
            .checkpoints
            .collected
            .get(position)
            .and_then(Option::as_ref)
            .map(|known| known.state.sequence);
        if known.is_some_and(|known| state.sequence <= known) {
            return;
        }
        if !checkpoint.verifies(
            self.config.chain_id,
            &self.epoch.validators,
            &*self.config.verifier,
        ) {
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        if let Some(slot) = self.epoch.checkpoints.collected.get_mut(position) {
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
    /// was received, or is made of a quorum's equal checkpoints.
    fn certificate_above_stable(&self) -> Option<Arc<CheckpointCertificate>> {
        let stable = self.stable_or_opening();
        let executed = self.chain.state.sequence;
        let fits =
            |sequence: Sequence| sequence > stable && rule!(VotesErasedEarly, sequence <= executed);
        let ahead = self.epoch.checkpoints.ahead.clone().filter(|ahead| fits(ahead.state.sequence));
        let q = mutants::checkpoint_quorum(self.quorum().q);
        let collected = || self.epoch.checkpoints.collected.iter().flatten();
        let agreed = collected()
            .map(|checkpoint| &checkpoint.state)
            .filter(|state| fits(state.sequence))
            .filter(|state| collected().filter(|other| other.state == **state).count() >= q)
            .max_by_key(|state| state.sequence);
        let made = agreed.map(|state| {
            let signers = collected().filter(|other| other.state == *state).take(q);
            let signatures =
                signers.map(|checkpoint| (checkpoint.node, checkpoint.signature.clone())).collect();
            Arc::new(CheckpointCertificate { state: state.clone(), signatures })
        });
        [ahead, made].into_iter().flatten().max_by_key(|certificate| certificate.state.sequence)
    }
}
