//! Evidence: pairs of objects that contradict each other, on their way into a vertex. The offence
//! is judged when the vertex is executed.

use super::{Engine, MAX_ITEMS_WAITING, ViolationKind};
use cretoai_types::{
    CheckedVertex, Evidence, Item, MAX_ADMINS, MAX_ITEMS, SignedHeader, SignedReconfig,
};
use std::sync::Arc;

impl Engine {
    /// Counts a contradiction, and has its evidence sealed if it can still count on the chain.
    pub(super) fn accuse(&mut self, evidence: Evidence) {
        let Some(offence) = evidence.offence() else { return };
        self.violation(offence.accused, ViolationKind::Equivocation);
        if self.chain.state.could_count(&self.epoch.validators, &evidence).is_some() {
            self.take_item(Item::Evidence(Box::new(evidence)));
        }
    }

    /// Keeps an order of the admins until it can be sealed.
    ///
    /// No node looks at more than [`MAX_ADMINS`] signatures, so a sender can add any number of
    /// others to a valid order. This node drops them. They could make its vertex too large, and the
    /// other members would then take neither that vertex nor any later one of this lane.
    pub(super) fn take_order(&mut self, mut order: Box<SignedReconfig>) {
        order.admins.truncate(MAX_ADMINS);
        self.take_item(Item::Reconfig(order));
    }

    /// Keeps a system item until it can be sealed. One item of each offence is kept. Without room,
    /// the item is dropped.
    pub(super) fn take_item(&mut self, item: Item) {
        let known = self.pool.items.iter().any(|known| match (known, &item) {
            (Item::Evidence(a), Item::Evidence(b)) => a.offence() == b.offence(),
            (a, b) => a == b,
        });
        if known {
            return;
        }
        match &item {
            // The admin's order goes first; one waits at a time.
            Item::Reconfig(_) => {
                self.pool.items.retain(|item| matches!(item, Item::Evidence(_)));
                self.pool.items.push_front(item);
            }
            Item::Evidence(evidence) => {
                let sealed = evidence
                    .offence()
                    .is_none_or(|offence| self.epoch.sealing.offences.contains(&offence));
                if !sealed && self.pool.items.len() < MAX_ITEMS_WAITING {
                    self.pool.items.push_back(item);
                }
            }
        }
    }

    /// Drops evidence that was counted meanwhile.
    pub(super) fn drop_needless_items(&mut self) {
        let (state, validators) = (&self.chain.state, &self.epoch.validators);
        self.pool.items.retain(|item| match item {
            Item::Evidence(evidence) => state.could_count(validators, evidence).is_some(),
            Item::Reconfig(order) => {
                order.reconfig.epoch == validators.epoch
                    && order.reconfig.valid_until_ms >= state.time_ms
            }
        });
    }

    /// The next items for a vertex.
    pub(super) fn items_to_seal(&mut self) -> Vec<Item> {
        let count = self.pool.items.len().min(MAX_ITEMS);
        let items: Vec<Item> = self.pool.items.drain(..count).collect();
        for item in &items {
            if let Item::Evidence(evidence) = item {
                self.epoch.sealing.offences.extend(evidence.offence());
            }
        }
        items
    }

    /// Seals again those of this node's own items in an executed sequence that exceeded the number
    /// of items judged in one sequence.
    pub(super) fn take_back_void_items(&mut self, vertices: &[Arc<CheckedVertex>]) {
        let own = self.own_id();
        let of_own = vertices.iter().filter(|vertex| Some(vertex.header().author) == own);
        let items: Vec<Item> = of_own.flat_map(|vertex| vertex.vertex().items.clone()).collect();
        for item in &items {
            if let Item::Evidence(evidence) = item {
                self.epoch.sealing.offences.retain(|offence| Some(*offence) != evidence.offence());
            }
        }
        items.into_iter().skip(MAX_ITEMS).for_each(|item| self.take_item(item));
    }

    /// Accuses the author of two vertices in one slot.
    pub(super) fn accuse_of_fork(
        &mut self,
        first: &Arc<CheckedVertex>,
        second: &Arc<CheckedVertex>,
    ) {
        let signed = |vertex: &CheckedVertex| {
            Box::new(SignedHeader {
                header: vertex.header().clone(),
                signature: vertex.vertex().signature.clone(),
            })
        };
        self.accuse(Evidence::Fork(signed(first), signed(second)));
    }
}
