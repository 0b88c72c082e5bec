//! Invariant 5, for what the reader serves and what a restore sends.

use crate::{
    contents::{Contents, split},
    violation::{Actor, Cause, Invariant},
    world::World,
};
use std::{collections::BTreeSet, ops::RangeInclusive};

/// A valid erasure order. Later ones win.
pub struct IssuedOrder {
    pub chain: String,
    pub sequence: u64,
    pub hides: bool,
    /// The records whose events it applies to, without those that a restore has discarded.
    pub records: RangeInclusive<u64>,
    /// Whether a restore has discarded its own record.
    pub is_discarded: bool,
    /// Whether the administrator has given it up.
    pub is_forgotten: bool,
    /// The number of times that a fault has hit one of its objects.
    pub faults: usize,
    /// The buckets of which the product has said that they have it.
    pub archived_in: BTreeSet<usize>,
}

impl IssuedOrder {
    /// Whether a manifest or an object names it so.
    pub fn has_name(&self, name: &str) -> bool {
        name.trim_start_matches("copy-").starts_with(&format!("{}-", self.sequence))
            && name.contains(&self.chain)
    }
}

impl World {
    /// An increment or a verified backup with an order's record says that the bucket has the order.
    pub(super) fn note_archived_orders(&mut self, index: usize, path: &str) {
        let bucket = &self.buckets[index];
        let paths = match (
            &bucket.objects[path].contents,
            bucket.manifest_of(path).map(|manifest| &manifest.contents),
        ) {
            (Contents::Increment(_), _) => &vec![path.to_owned()],
            (Contents::Verified { .. }, Some(Contents::Manifest { objects, .. })) => objects,
            _ => return,
        };
        for order in self.orders.iter_mut().filter(|order| !order.is_discarded) {
            if paths
                .iter()
                .filter_map(|path| bucket.objects.get(path))
                .any(|object| object.holds(order.sequence))
            {
                order.archived_in.insert(index);
            }
        }
    }

    fn is_in_force(&self, order: &IssuedOrder) -> bool {
        order.archived_in.contains(&self.destination) && !order.is_forgotten
    }

    /// Exempts the orders of which faults have removed both objects, while no intact manifest of a
    /// verified backup names them.
    pub fn note_order_fault(&mut self, index: usize, damaged: &str) {
        let objects = &self.buckets[index].objects;
        for order in &mut self.orders {
            order.faults += usize::from(order.has_name(split(damaged).2));
            let copies = objects.iter().filter(|(path, _)| order.has_name(split(path).2));
            let (listed, lost): (Vec<_>, Vec<_>) = copies.partition(|(_, copy)| copy.is_listed());
            let mut manifests = objects
                .iter()
                .filter(|(path, object)| split(path).1 == "catalog" && object.is_intact());
            if listed.is_empty()
                && lost.len() >= 2
                && !manifests.any(|(_, manifest)| {
                    String::from_utf8_lossy(&manifest.bytes)
                        .split('"')
                        .any(|text| order.has_name(text))
                })
            {
                order.archived_in.remove(&index);
            }
        }
    }

    /// Yields the orders for the event in a record, the newest first.
    fn orders_for(&self, sequence: u64) -> impl Iterator<Item = &IssuedOrder> + Clone {
        self.orders.iter().rev().filter(move |order| order.records.contains(&sequence))
    }

    fn must_hide(&self, sequence: u64) -> bool {
        let all = self.orders_for(sequence);
        let kept = all.clone().filter(|order| !order.is_discarded);
        let mut standing =
            all.take_while(|order| order.hides).chain(kept.take_while(|order| order.hides));
        standing.any(|order| self.is_in_force(order))
    }

    fn may_hide(&self, sequence: u64) -> bool {
        let mut is_shown_by_discarded = false;
        for order in self.orders_for(sequence) {
            match (order.hides, order.is_discarded) {
                (true, true) if is_shown_by_discarded => {}
                (true, _) => return true,
                (false, false) if self.is_in_force(order) => return false,
                (false, _) => is_shown_by_discarded |= self.is_in_force(order),
            }
        }
        false
    }

    /// Whether the nodes that are restored up to `end` hide the event in a record.
    fn is_hidden_by_nodes(&self, sequence: u64, end: u64) -> bool {
        let newest =
            self.orders_for(sequence).find(|order| !order.is_discarded && order.sequence <= end);
        newest.is_some_and(|order| order.hides)
    }

    /// Whether only an order that the nodes lack hides the positions after the event in a record.
    /// Orders do not tell that those are unused. For example, one for records 1 to 3 covers all of
    /// record 2, and one for record 2 covers only its first event.
    fn may_hide_rest(&self, sequence: u64, end: u64) -> bool {
        let orders = self.orders_for(sequence).filter(|order| sequence < *order.records.end());
        let is_kept = |order: &&IssuedOrder| !order.is_discarded && order.sequence <= end;
        let is_shown = |order: &&IssuedOrder| !order.hides && self.is_in_force(order);
        !orders.clone().find(is_kept).is_some_and(|order| order.hides)
            && orders.take_while(|it| !is_shown(it)).any(|it| it.hides && !is_kept(&it))
    }

    /// Returns the last record that a restore up to `end` may have to leave out, or 0.
    pub fn last_withheld(&self, end: u64) -> u64 {
        let is_withheld = |sequence: &u64| {
            self.may_hide(*sequence)
                && (!self.is_hidden_by_nodes(*sequence, end) || self.may_hide_rest(*sequence, end))
        };
        (1..=end).rfind(is_withheld).unwrap_or(0)
    }

    /// The product may ask to give an archived order up only after two faults.
    pub fn judge_forgotten(&mut self, chain: &str, sequence: u64) {
        let mut orders = self.orders.iter_mut();
        let order =
            orders.find(|order| order.chain == chain && order.sequence == sequence).unwrap();
        order.is_forgotten = true;
        if order.faults < 2 && order.archived_in.contains(&self.destination) {
            self.violate(
                (Invariant::Hidden, Actor::Check, Cause::NoCopy),
                format_args!("the order of record {sequence} is lost"),
            );
        }
    }

    pub fn judge_served_event(&mut self, sequence: u64, has_content: bool) {
        let cause = match has_content {
            true if self.must_hide(sequence) => Cause::Revealed,
            false if !self.may_hide(sequence) => Cause::HiddenUnasked,
            _ => return,
        };
        self.violate((Invariant::Hidden, Actor::Reader, cause), format_args!("record {sequence}"));
    }

    /// Judges the refusal of a restore up to `end`, on the ground that this record is hidden.
    pub fn judge_refused_restore(&mut self, end: u64) {
        if !self.orders_for(end).any(|order| order.hides) {
            self.violate(
                (Invariant::Hidden, Actor::Restore, Cause::HiddenUnasked),
                format_args!("record {end}"),
            );
        }
    }

    pub fn judge_restored_events(&mut self, records: &RangeInclusive<u64>) {
        let is_revealed = |sequence: &u64| {
            self.must_hide(*sequence) && !self.is_hidden_by_nodes(*sequence, *records.end())
        };
        if let Some(sequence) = records.clone().find(is_revealed) {
            self.violate(
                (Invariant::Hidden, Actor::Restore, Cause::Revealed),
                format_args!("record {sequence}"),
            );
        }
    }
}
