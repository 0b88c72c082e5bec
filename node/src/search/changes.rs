//! The records in which erasure orders have changed what a part of the index would hold.
//!
//! A part stays right for all other records, and for all other topics. So it keeps serving those
//! until it is replaced, and a search reads the changed records itself.

use cretoai_erasure::Masks;
use std::{collections::BTreeSet, ops::RangeInclusive};

/// Sorted and disjoint ranges of records.
#[derive(Debug, Default)]
pub(super) struct Changes(Vec<RangeInclusive<u64>>);

impl Changes {
    /// The records that the orders in only one of two masks name, in the topics that matter.
    pub(super) fn between(one: &Masks, other: &Masks, matters: impl Fn(&str) -> bool) -> Self {
        let [one, other] = [one, other].map(|masks| BTreeSet::from_iter(masks.orders()));
        let targets = one.symmetric_difference(&other).flat_map(|recorded| &recorded.order.targets);
        let spans =
            targets.filter(|target| matters(&target.topic)).flat_map(|target| &target.spans);
        let mut ranges: Vec<_> = spans.map(|span| span.first.0..=span.last.0).collect();
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| *range.start());
        ranges.dedup_by(|next, open| {
            let touches = *next.start() <= open.end().saturating_add(1);
            if touches {
                *open = *open.start()..=*open.end().max(next.end());
            }
            touches
        });
        Self(ranges)
    }

    /// The longest run of records around `sequence` that are all changed or all unchanged, and
    /// whether they are changed.
    pub(super) fn run_around(&self, sequence: u64) -> (RangeInclusive<u64>, bool) {
        let (before, after) = self.0.split_at(self.0.partition_point(|it| *it.end() < sequence));
        match after.first() {
            Some(changed) if changed.contains(&sequence) => (changed.clone(), true),
            next => {
                let start = before.last().map_or(0, |changed| changed.end() + 1);
                (start..=next.map_or(u64::MAX, |changed| changed.start() - 1), false)
            }
        }
    }
}
