//! VIEW-CHANGE and NEW-VIEW: how a view begins with all that an earlier one may have decided.
//!
//! A commit of (v, s) leaves its prepared certificate with q - f honest nodes, so at least one of
//! any q VIEW-CHANGEs comes from such a node. A new view therefore begins at or above s, or must
//! propose that very digest for s. The NEW-VIEW holds the signed heads of q VIEW-CHANGEs and the
//! proofs of the two claims that decide, so that every node recomputes the choice from this one
//! message.
//!
//! A fast decision leaves no certificate, but the PREPARE of every honest node. Each head therefore
//! reports its node's last PREPARE, and [`Choice::among`] weighs these against the certificates.

use super::election::Election;
use crate::{
    engine::{
        Engine, Now, OwnKey, Reason, Recipient, ViolationKind, Write,
        lanes::lane::Lane,
        mutants,
        peer::HeldViewChange,
        signing_state::SigningState,
        state::{Proven, ViewState},
    },
    message::{Message, NewView, ViewChange},
};
use cretoai_types::{
    Choice, Evidence, ExtendedHead, NodeId, Phase, Prepared, Proposal, Signature, View,
    ViewChangeHead, Voted,
    mutants::{mutant, rule},
};
use std::{sync::Arc, time::Duration};

impl Engine {
    /// Leaves the view. From here on this node signs nothing below the new one.
    pub(in crate::engine) fn enter_view(&mut self, now: Now, view: View) {
        let reason = self.view.election.reason.unwrap_or(Reason::Others);
        self.turn.left = Some((self.view.number, reason));
        let failures = self.failures_after(now);
        let sequence = self.chain.state.sequence;
        self.remember_votes(sequence.next());
        self.remember_turnaround();
        let jitter = self.draw_jitter();
        let election = Election::new(view, sequence, now.at, failures, jitter);
        self.view = ViewState::enter(view, now.at, election);
        // The old view may have named invented tips. The new view names again whatever is needed.
        self.epoch.lanes.iter_mut().for_each(Lane::forget_wanted);
        self.process.status_due = true;
        self.change_view();
    }

    /// Signs the VIEW-CHANGE of the view that was just entered. Its bytes never change afterwards.
    pub(in crate::engine) fn change_view(&mut self) {
        let Some(OwnKey { id: node, signer }) = self.epoch.own.clone() else { return };
        let Proven { sequence: executed, chain_hash, proof } = self.epoch.proven.clone();
        let (epoch, view) = (self.epoch.validators.epoch, self.view.number);
        // The mark outlives the rest of the store: a view that was entered before, with another
        // VIEW-CHANGE, gets no second one.
        let mark = &self.signing.mark;
        if !rule!(ViewNotDurable | StaleViewAccepted, view > mark.view || mark.epoch != epoch) {
            return;
        }
        let prepared = self
            .epoch
            .prepared
            .clone()
            .filter(|p| p.certificate.sequence == executed.next() && !mutant!(PreparedDropped));
        let claimed = prepared.as_ref().map(|p| (p.certificate.view, p.certificate.digest));
        let base = ViewChangeHead { epoch, view, node, executed, chain_hash, prepared: claimed };
        let voted = match &self.epoch.last_prepare {
            _ if !self.epoch.validators.has_fast_path() => Voted::Unreported,
            Some(last)
                if last.proposal.sequence == executed.next() && !mutant!(PrepareUnreported) =>
            {
                Voted::For(Box::new(last.clone()))
            }
            _ => Voted::Nothing,
        };
        let head = ExtendedHead { base, voted };
        let signature = signer.sign(&head.signing_message(self.config.chain_id));
        let change = Arc::new(ViewChange { head, signature, proof, prepared });
        self.signing.mark.view = view;
        self.persist(Write::ViewChange(Arc::clone(&change)));
        self.view.change = Some(Arc::clone(&change));
        self.send(Recipient::All, Message::ViewChange(change));
    }

    /// Restores the written view after a restart.
    pub(in crate::engine) fn recall_view(
        &mut self,
        change: Option<Arc<ViewChange>>,
        new_view: Option<Arc<NewView>>,
        prepared: Option<Prepared>,
    ) {
        let epoch = self.epoch.validators.epoch;
        let change = change.filter(|change| change.head.epoch == epoch);
        let number = change.as_ref().map_or(View(0), |change| change.head.view);
        let (sequence, jitter) = (self.chain.state.sequence, self.draw_jitter());
        let election = Election::new(number, sequence, Duration::ZERO, 0, jitter);
        self.view = ViewState { change, ..ViewState::enter(number, Duration::ZERO, election) };
        if let Some(new_view) =
            new_view.filter(|new_view| (new_view.epoch, new_view.view) == (epoch, self.view.number))
        {
            self.view.active = true;
            self.view.choice = new_view.choice();
            self.view.new_view = Some(new_view);
        }
        let proven = self.epoch.proven.sequence;
        self.epoch.prepared =
            prepared.filter(|p| p.certificate.epoch == epoch && p.certificate.sequence > proven);
        let held = self.epoch.prepared.as_ref().map(|prepared| prepared.certificate.sequence);
        if held.is_some_and(|sequence| sequence > proven.next()) {
            // The prepared certificate is ahead of what this node can prove it executed, so the
            // store lost data. Anything that it reported would be false.
            self.signing.state = SigningState::Stale;
        }
    }

    /// Keeps a peer's VIEW-CHANGE: one of each peer, of the highest view. Its proofs are verified
    /// when the view begins.
    pub(in crate::engine) fn receive_view_change(&mut self, from: NodeId, change: Arc<ViewChange>) {
        let head = &change.head;
        // In a later epoch the sender may have another id.
        if head.epoch != self.epoch.validators.epoch {
            return;
        }
        if head.node != from {
            return self.violation(from, ViolationKind::Malformed);
        }
        if head.view < self.view.number {
            return;
        }
        let Some(position) = self.position(from) else { return };
        let known = self.peer(from).and_then(|peer| peer.signed_view.as_ref());
        let known = known.map(|(head, _)| head.view);
        if known.is_some_and(|known| head.view <= known) {
            return;
        }
        if !head.verifies(
            &change.signature,
            self.config.chain_id,
            &self.epoch.validators,
            &*self.config.verifier,
        ) {
            return self.violation(from, ViolationKind::InvalidSignature);
        }
        self.look_for_concealment(head, &change.signature);
        let will_lead = Some(self.epoch.validators.leader(head.view)) == self.own_id();
        let Some(peer) = self.peers.members.get_mut(position) else { return };
        peer.signed_view = Some((head.clone(), change.signature.clone()));
        peer.view_change = will_lead.then_some(HeldViewChange { change, is_valid: None });
    }

    /// Looks for evidence: a VIEW-CHANGE that conceals an earlier vote of its node.
    ///
    /// The vote may be of a round that this node has left or decided since.
    fn look_for_concealment(&mut self, head: &ExtendedHead, signature: &Signature) {
        let mut votes = self.votes_of(head.node);
        votes.retain(|vote| vote.ballot.phase == Phase::Commit || !mutant!(HiddenPrepareIgnored));
        // A concealed COMMIT is the stronger accusation.
        votes.sort_by_key(|vote| vote.ballot.phase != Phase::Commit);
        let mut evidence = votes
            .into_iter()
            .map(|vote| Evidence::concealed(vote, head.clone(), signature.clone()))
            .filter(|evidence| evidence.offence().is_some());
        if let Some(evidence) = evidence.next() {
            self.accuse(evidence);
        }
    }

    /// As the leader of a view that has not begun, begins it once a quorum has entered it whose
    /// reports this node can follow. Any quorum will do, because a report that no other node can
    /// follow must not hold the view up. Returns whether the view began.
    pub(in crate::engine) fn begin_view(&mut self, now: Now) -> bool {
        if self.view.active || !self.leads() || !self.may_sign() || self.epoch.successor.is_some() {
            return false;
        }
        let Some(own) =
            self.view.change.clone().filter(|change| change.head.view == self.view.number)
        else {
            return false;
        };
        self.verify_view_changes();
        let view = self.view.number;
        let others = self.others().filter_map(|peer| {
            let HeldViewChange { change, is_valid } = peer.view_change.as_ref()?;
            (change.head.view == view && *is_valid == Some(true)).then(|| Arc::clone(change))
        });
        // The leader must have executed every sequence that the view builds on. While too few
        // members report only such sequences, the leader catches up.
        let executed = self.chain.state.sequence;
        let follows = |head: &ExtendedHead| {
            // This node signed the chain hash of its own report. So it still knows this one after a
            // restart, and however much it has executed since.
            let known = if head.executed == own.head.executed {
                Some(own.head.chain_hash)
            } else {
                self.chain.hash_at(head.executed)
            };
            // A commit certificate proves no chain hash, and heads that decide and disagree make a
            // NEW-VIEW that nobody takes. Only heads below the own one decide nothing for sure.
            let is_of_this_chain =
                known.map_or(head.executed < own.head.executed, |known| known == head.chain_hash);
            head.executed <= executed && is_of_this_chain
        };
        let mut changes: Vec<Arc<ViewChange>> =
            others.filter(|change| follows(&change.head)).collect();
        // With more than a quorum of heads, those that report the highest sequences count.
        changes.sort_by_key(|change| {
            std::cmp::Reverse((change.head.executed, change.head.prepared.map(|(view, _)| view)))
        });
        changes.truncate(self.quorum().q - 1);
        changes.push(own);
        if changes.len() < self.quorum().q {
            return false;
        }
        changes.sort_by_key(|change| change.head.node);
        let Some(choice) = Choice::among(changes.iter().map(|change| &change.head)) else {
            return false;
        };
        let mut highest = changes.iter().filter(|change| change.head.executed == choice.executed);
        // If no head has the choice as its certificate, it is a candidate, which the heads prove.
        let certified = highest.clone().find(|change| change.head.prepared == choice.prepared);
        let Some(best) = certified.or_else(|| highest.next()) else { return false };
        let (proof, prepared) = (best.proof.clone(), certified.and_then(|it| it.prepared.clone()));
        let heads: Vec<_> =
            changes.iter().map(|change| (change.head.clone(), change.signature.clone())).collect();
        let epoch = self.epoch.validators.epoch;
        let message = NewView::bytes_to_sign(epoch, view, &heads, self.config.chain_id);
        let Some(OwnKey { signer, .. }) = &self.epoch.own else { return false };
        let new_view = Arc::new(NewView {
            epoch,
            view,
            heads,
            proof,
            prepared,
            signature: signer.sign(&message),
        });
        self.send(Recipient::All, Message::NewView(Arc::clone(&new_view)));
        self.activate(now, new_view, choice);
        true
    }

    /// Verifies the VIEW-CHANGEs for this view, each once.
    fn verify_view_changes(&mut self) {
        let view = self.view.number;
        for peer in &mut self.peers.members {
            let Some(HeldViewChange { change, is_valid: is_valid @ None }) = &mut peer.view_change
            else {
                continue;
            };
            if change.head.view == view {
                *is_valid = Some(change.verify(
                    self.config.chain_id,
                    &self.epoch.validators,
                    self.epoch.opening,
                    &*self.config.verifier,
                ));
            }
        }
    }

    pub(in crate::engine) fn receive_new_view(
        &mut self,
        now: Now,
        from: NodeId,
        new_view: Arc<NewView>,
    ) {
        let begun = new_view.view == self.view.number && self.view.active;
        if new_view.epoch != self.epoch.validators.epoch
            || new_view.view < self.view.number
            || begun
            || !self.may_sign()
            || self.epoch.successor.is_some()
        {
            return;
        }
        let (epoch, config) = (&self.epoch, &self.config);
        let choice = new_view
            .verify(config.chain_id, &epoch.validators, epoch.opening, &*config.verifier)
            .or_else(|| mutants::claimed_choice(&new_view));
        let Some(choice) = choice else { return self.violation(from, ViolationKind::Malformed) };
        for (head, signature) in &new_view.heads {
            self.look_for_concealment(head, signature);
        }
        if new_view.view > self.view.number {
            // Its heads prove that a quorum entered it.
            self.enter_view(now, new_view.view);
        }
        self.activate(now, new_view, choice);
    }

    fn activate(&mut self, now: Now, new_view: Arc<NewView>, choice: Choice) {
        self.persist(Write::NewView(Arc::clone(&new_view)));
        self.view.active = true;
        self.view.choice = Some(choice);
        self.view.new_view = Some(new_view);
        self.view.round_since = now.at;
        self.process.status_due = true;
        self.take_in_early(now);
    }

    /// The proposal that this view's NEW-VIEW makes every member propose and prepare next, if there
    /// is one.
    pub(in crate::engine) fn chosen(&self) -> Option<&Proposal> {
        let executed = self.chain.state.sequence;
        let choice = self.view.choice.filter(|choice| choice.executed == executed)?;
        self.view.new_view.as_ref()?.proposal(choice).filter(|_| !mutant!(ChoiceIgnored))
    }

    /// Whether this node has executed every sequence that its view builds on, and may vote in it.
    pub(in crate::engine) fn has_caught_up_with_view(&self) -> bool {
        let executed = self.chain.state.sequence;
        self.view.active && self.view.choice.is_none_or(|choice| choice.executed <= executed)
    }
}
