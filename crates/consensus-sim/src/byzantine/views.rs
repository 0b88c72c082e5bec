//! Lies in view changes, checkpoints, and about the signatures of others.

use super::{Attacker, Situation, Strategy};
use crate::{crypto::nonsense, rng::Rng};
use cretoai_consensus::{Message, NewView, Recalled, ViewChange};
use cretoai_types::{
    Checkpoint, Choice, ExtendedHead, LastPrepare, NodeId, Sequence, Signature, Signer, View,
    ViewChangeHead, Voted,
};
use std::sync::Arc;

impl Attacker {
    /// A VIEW-CHANGE that hides this node's certificates and votes.
    pub(super) fn view_change(
        &self,
        rng: &mut Rng,
        situation: &Situation<'_>,
        change: &Arc<ViewChange>,
    ) -> Vec<Message> {
        let Some(key) = self.key(situation) else { return Vec::new() };
        let mut lie = (**change).clone();
        match rng.below(6) {
            0 | 1 => (lie.head.base.prepared, lie.prepared) = (None, None),
            2 => {
                // As if it had executed nothing since the epoch began.
                let opening = situation.validators.epoch.0 == 0;
                (lie.head.base.executed, lie.head.base.prepared, lie.proof, lie.prepared) =
                    (Sequence(0), None, None, None);
                if opening {
                    lie.head.base.chain_hash = self.chain_id;
                }
            }
            3 => {
                lie.head.base.prepared =
                    Some((View(lie.head.view.0.saturating_sub(1)), nonsense(rng.next())))
            }
            4 => lie.head.base.chain_hash = nonsense(rng.next()),
            _ => return vec![Message::ViewChange(Arc::clone(change))],
        }
        if lie.head.voted != Voted::Unreported {
            let next = lie.head.executed.next();
            let rival = self.rival.as_ref().filter(|rival| rival.proposal.sequence == next);
            let view = View(lie.head.view.0.saturating_sub(rng.pick(&[0, 1, 1, 1, 2])));
            lie.head.voted = match (rng.below(8), rival) {
                (0, _) => Voted::Unreported,
                (1 | 2, _) => lie.head.voted,
                (3..=6, Some(rival)) => Voted::For(Box::new(LastPrepare { view, ..rival.clone() })),
                _ => Voted::Nothing,
            };
        }
        lie.signature = key.sign(&lie.head.signing_message(self.chain_id));
        vec![Message::ViewChange(Arc::new(lie))]
    }

    /// A NEW-VIEW with a wrong choice, even if its VIEW-CHANGEs do not allow that choice.
    pub(super) fn new_view(
        &mut self,
        rng: &mut Rng,
        situation: &Situation<'_>,
        to: NodeId,
        new_view: &Arc<NewView>,
    ) -> Vec<Message> {
        let Some(key) =
            self.key(situation).filter(|_| situation.validators.leader(new_view.view) == self.own)
        else {
            return vec![Message::NewView(Arc::clone(new_view))];
        };
        let mut lie = (**new_view).clone();
        let other_face = self.other_face.contains(&to);
        match rng.below(5) {
            0 | 1 if other_face => {
                // The heads tell the truth, the choice does not.
                lie.prepared = None;
                self.freed.insert((new_view.view, to));
            }
            2 if other_face => {
                if let Some(other) = self.other_quorum(situation, new_view, key) {
                    lie = other;
                    self.freed.insert((new_view.view, to));
                }
            }
            3 => {
                lie.heads.pop();
            }
            _ => return vec![Message::NewView(Arc::clone(new_view))],
        }
        lie.signature =
            key.sign(&NewView::bytes_to_sign(lie.epoch, lie.view, &lie.heads, self.chain_id));
        vec![Message::NewView(Arc::new(lie))]
    }

    /// Another quorum of VIEW-CHANGEs for the same view: the ones that reveal least.
    fn other_quorum(
        &self,
        situation: &Situation<'_>,
        new_view: &NewView,
        key: &impl Signer,
    ) -> Option<NewView> {
        let own = new_view.heads.iter().find(|(head, _)| head.node == self.own)?;
        let mut own = own.clone();
        own.0.base.prepared = None;
        if own.0.voted != Voted::Unreported {
            own.0.voted = Voted::Nothing;
        }
        own.1 = key.sign(&own.0.signing_message(self.chain_id));
        let of_view = |change: &&Arc<ViewChange>| {
            (change.head.epoch, change.head.view) == (new_view.epoch, new_view.view)
        };
        let mut others: Vec<&Arc<ViewChange>> = self
            .view_changes
            .values()
            .filter(of_view)
            .filter(|c| c.head.node != self.own)
            .collect();
        others.sort_by_key(|change| {
            let voted = change.head.voted.last().map(|last| last.view);
            (change.head.prepared.map(|(view, _)| view), voted, change.head.executed)
        });
        others.truncate(situation.validators.quorum().q - 1);
        let mut heads: Vec<(ExtendedHead, Signature)> =
            others.iter().map(|c| (c.head.clone(), c.signature.clone())).chain([own]).collect();
        heads.sort_by_key(|(head, _)| head.node);
        let choice = Choice::among(heads.iter().map(|(head, _)| head))?;
        let shows = |change: &&&Arc<ViewChange>| {
            change.head.executed == choice.executed && change.head.prepared == choice.prepared
        };
        let best = others.iter().find(shows);
        let (proof, prepared) = best.map_or((new_view.proof.clone(), None), |best| {
            (best.proof.clone(), best.prepared.clone())
        });
        Some(NewView { heads, proof, prepared, ..new_view.clone() })
    }

    /// A checkpoint of a state that is not.
    pub(super) fn checkpoint(
        &self,
        rng: &mut Rng,
        situation: &Situation<'_>,
        mut checkpoint: Checkpoint,
    ) -> Vec<Message> {
        let Some(key) = self.key(situation) else { return Vec::new() };
        let state = &mut checkpoint.state;
        match rng.below(6) {
            0 => state.root = nonsense(rng.next()),
            1 => state.chain_hash = nonsense(rng.next()),
            2 => state.successor = Some(nonsense(rng.next())),
            3 => state.sequence = Sequence(state.sequence.0 + 1_000),
            4 => {
                state.tips.pop();
            }
            _ => {}
        }
        checkpoint.signature = key.sign(&checkpoint.state.signing_message(self.chain_id));
        vec![Message::Checkpoint(checkpoint)]
    }

    /// Objects that name `to` as their signer, although it never signed them.
    pub(super) fn recalled(
        &self,
        rng: &mut Rng,
        situation: &Situation<'_>,
        to: NodeId,
        mut recalled: Recalled,
    ) -> Vec<Message> {
        let Some(key) = self.key(situation) else { return Vec::new() };
        for vote in &mut recalled.votes {
            vote.ballot.sequence = Sequence(vote.ballot.sequence.0 + 1 + rng.below(5));
        }
        let head = ViewChangeHead {
            epoch: situation.validators.epoch,
            view: View(1_000_000),
            node: to,
            executed: Sequence(0),
            chain_hash: self.chain_id,
            prepared: None,
        };
        let signature = key.sign(&head.signing_message(self.chain_id));
        recalled.view_change = Some((head.into(), signature));
        if let Some(vertex) = &mut recalled.vertex {
            vertex.header.height.0 += 10;
        }
        let mut messages = vec![Message::Recalled(Box::new(recalled))];
        if self.does(Strategy::Flood) {
            messages.push(Message::Recall);
        }
        messages
    }
}
