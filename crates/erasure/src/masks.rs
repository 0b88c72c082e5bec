//! The hidden positions that follow from a set of orders.

use crate::{
    order::{Reason, RecordedOrder, Verb},
    positions::Positions,
    replay::replay,
    target::{Position, Target, number},
};
use cretoai_types::{Hash, TaggedHasher};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

/// The order that hides a position: the latest of those that name it and still stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mask {
    /// The sequence of its record.
    pub sequence: u64,
    /// Its reason.
    pub reason: Reason,
}

/// The state of one topic from each key up to the next.
///
/// Invariant: the state changes at each key, so undone orders leave nothing to pass over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Intervals(BTreeMap<u128, Option<Mask>>);

impl Intervals {
    fn get(&self, at: u128) -> Option<Mask> {
        *self.0.range(..=at).next_back()?.1
    }

    fn set(&mut self, range: Range<u128>, mask: Option<Mask>) {
        if !range.is_empty() {
            let before = range.start.checked_sub(1).and_then(|at| self.get(at));
            let after = self.get(range.end);
            self.0.extract_if(range.start..=range.end, |_, _| true).for_each(drop);
            self.0.extend((before != mask).then_some((range.start, mask)));
            self.0.extend((after != mask).then_some((range.end, after)));
        }
    }

    /// Yields the positions in some records at which hiding starts or ends.
    fn edges(&self, records: &RangeInclusive<u64>) -> impl Iterator<Item = u128> {
        let (start, end) = (number((*records.start(), 0)), number((*records.end(), u32::MAX)) + 1);
        let first = (start < end).then(|| (start, self.get(start)));
        let inner = self.0.range(start..end.max(start)).map(|(at, mask)| (*at, *mask));
        let mut is_hidden = false;
        first.into_iter().chain(inner).chain([(end, None)]).filter_map(move |(at, mask)| {
            (std::mem::replace(&mut is_hidden, mask.is_some()) != is_hidden).then_some(at)
        })
    }
}

/// The hidden positions. A server applies them before any filter, so that no response depends on
/// hidden content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Masks {
    orders: Vec<RecordedOrder>,
    topics: BTreeMap<String, Intervals>,
}

/// Of two orders for one position, the one with the greater key prevails.
const fn precedence(recorded: &RecordedOrder) -> (u64, Verb, Reverse<u64>) {
    (recorded.order.time_ms, recorded.order.verb, Reverse(recorded.sequence))
}

impl FromIterator<RecordedOrder> for Masks {
    fn from_iter<I: IntoIterator<Item = RecordedOrder>>(orders: I) -> Self {
        // An order that was recorded twice counts at its first record.
        let mut orders = Vec::from_iter(orders);
        orders.sort_by(|a, b| (&a.order, a.sequence).cmp(&(&b.order, b.sequence)));
        orders.dedup_by(|later, first| later.order == first.order);
        orders.sort_by_key(precedence);
        let mut masks = Self::default();
        for recorded in &orders {
            masks.apply(recorded, &recorded.order.targets);
        }
        orders.sort();
        masks.cite_standing(&orders);
        Self { orders, ..masks }
    }
}

impl Masks {
    /// Attributes what an undo has left hidden to the orders that keep it so. For example, order 3
    /// hides a password and order 7 the hour around it. After the undo of 7, the password cites 3.
    fn cite_standing(&mut self, orders: &[RecordedOrder]) {
        if orders.iter().all(|recorded| recorded.order.verb == Verb::Hide) {
            return;
        }
        let (mut standing, undone): (Vec<_>, Vec<_>) =
            replay(orders).into_iter().partition(|hide| hide.is_standing);
        let undone = Positions::union(undone.iter().map(|hide| &hide.positions));
        let left = undone.intersection(&self.hidden());
        standing.retain(|hide| left.overlaps(&hide.recorded.order.targets));
        standing.sort_by_key(|hide| precedence(hide.recorded));
        for hide in standing {
            self.apply(hide.recorded, &hide.positions.intersection(&left).targets());
        }
    }

    /// Lets an order prevail at some of its targets over all that have been applied.
    fn apply(
        &mut self,
        &RecordedOrder { sequence, ref order, .. }: &RecordedOrder,
        targets: &[Target],
    ) {
        let mask = (order.verb == Verb::Hide).then_some(Mask { sequence, reason: order.reason });
        for target in targets {
            let intervals = self.topics.entry(target.topic.clone()).or_default();
            for span in &target.spans {
                intervals.set(number(span.first)..number(span.last) + 1, mask);
            }
            if intervals.0.is_empty() {
                self.topics.remove(&target.topic);
            }
        }
    }

    /// Returns the masks with further orders. The earlier ones are applied again only if a new one
    /// does not prevail over all that it overlaps, or may change which orders stand.
    #[must_use]
    pub fn with(&self, new: Vec<RecordedOrder>) -> Self {
        let mut masks = self.clone();
        for recorded in &new {
            let positions = Positions::of(&recorded.order.targets);
            let mut later =
                masks.orders.iter().filter(|it| it.order.time_ms >= recorded.order.time_ms);
            let may_affect_undo = masks.orders.iter().chain([recorded]).any(|other| {
                other.order.verb == Verb::Show
                    && (other.recorded_ms, other.sequence)
                        >= (recorded.recorded_ms, recorded.sequence)
            });
            if may_affect_undo
                || later
                    .any(|it| it.order == recorded.order || positions.overlaps(&it.order.targets))
            {
                return self.orders.iter().cloned().chain(new).collect();
            }
            masks.apply(recorded, &recorded.order.targets);
            masks.orders.insert(masks.orders.partition_point(|it| it < recorded), recorded.clone());
        }
        masks
    }

    /// Returns the distinct orders, by ascending sequence.
    #[must_use]
    pub fn orders(&self) -> &[RecordedOrder] {
        &self.orders
    }

    /// Returns the mask of a payload, if it is hidden.
    #[must_use]
    pub fn get(&self, topic: &str, at: Position) -> Option<Mask> {
        self.topics.get(topic)?.get(number(at))
    }

    /// Returns all hidden positions.
    #[must_use]
    pub fn hidden(&self) -> Positions {
        Positions::from_ranges(self.topics.iter().map(|(topic, Intervals(states))| {
            let intervals = states.iter().zip(states.keys().skip(1));
            (topic, intervals.filter_map(|((start, mask), end)| mask.map(|_| *start..*end)))
        }))
    }

    /// Whether every position of an order is as the order says.
    #[must_use]
    pub fn satisfy(&self, recorded: &RecordedOrder) -> bool {
        let is_hidden = recorded.order.verb == Verb::Hide;
        recorded.order.targets.iter().all(|target| {
            let Some(intervals) = self.topics.get(&target.topic) else { return !is_hidden };
            target.spans.iter().all(|span| {
                let (first, last) = (number(span.first), number(span.last));
                let inner = intervals.0.range(first..=last.max(first)).map(|(_, mask)| *mask);
                inner.chain([intervals.get(first)]).all(|mask| mask.is_some() == is_hidden)
            })
        })
    }

    /// Yields the topics that have hidden positions in some records.
    pub fn topics(&self, records: RangeInclusive<u64>) -> impl Iterator<Item = &str> {
        let hidden =
            self.topics.iter().filter(move |(_, all)| all.edges(&records).next().is_some());
        hidden.map(|(topic, _)| topic.as_str())
    }

    /// Returns the last of some records that has a hidden position.
    #[must_use]
    pub fn last_hidden(&self, records: RangeInclusive<u64>) -> Option<u64> {
        let end = self.topics.values().filter_map(|all| all.edges(&records).last()).max()?;
        Some(((end - 1) >> 32) as u64)
    }

    /// Returns a hash of the hidden positions in some records, or `None` if there are none. An
    /// index of those records is valid only for the digest that it was built with.
    #[must_use]
    pub fn digest(&self, records: RangeInclusive<u64>) -> Option<Hash> {
        let edges =
            self.topics.iter().map(|(topic, all)| (topic, Vec::from_iter(all.edges(&records))));
        let edges: Vec<_> = edges.filter(|(_, edges)| !edges.is_empty()).collect();
        (!edges.is_empty()).then(|| TaggedHasher::new("creto masks v1").with(&edges).finish())
    }
}
