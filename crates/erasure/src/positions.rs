//! Sets of positions, with the operations that planning and undoing an order need.

use crate::target::{MAX_TOPICS, Position, Span, Target, number};
use cretoai_types::quoted;
use std::{collections::BTreeMap, fmt, ops::Range};

/// The number of spans of each topic that a set displays.
const DISPLAYED_SPANS: usize = 20;

/// A set of positions in each topic. Two sets are equal if they have the same positions, however
/// their targets were written.
///
/// Invariant: the ranges of a topic ascend and do not touch, and no topic is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions(BTreeMap<String, Vec<Range<u128>>>);

/// Returns the parts of `ranges` that lie outside `cuts`. Both must ascend.
fn subtract(ranges: &[Range<u128>], cuts: &[Range<u128>]) -> Vec<Range<u128>> {
    let mut left = Vec::new();
    for range in ranges {
        let mut start = range.start;
        let cuts = &cuts[cuts.partition_point(|cut| cut.end <= range.start)..];
        for cut in cuts.iter().take_while(|cut| cut.start < range.end) {
            left.push(start..cut.start);
            start = cut.end;
        }
        left.push(start..range.end);
    }
    left.retain(|range| !range.is_empty());
    left
}

fn span(range: &Range<u128>) -> Span {
    let position = |number: u128| ((number >> 32) as u64, number as u32);
    Span { first: position(range.start), last: position(range.end - 1) }
}

impl Positions {
    /// Returns the positions of some targets.
    pub fn of<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Self {
        Self::from_ranges(targets.into_iter().map(|Target { topic, spans }| {
            (topic, spans.iter().map(|span| number(span.first)..number(span.last) + 1))
        }))
    }

    /// Returns the positions that any of the sets has.
    pub fn union<'a>(sets: impl IntoIterator<Item = &'a Self>) -> Self {
        let topics = sets.into_iter().flat_map(|set| &set.0);
        Self::from_ranges(topics.map(|(topic, ranges)| (topic, ranges.iter().cloned())))
    }

    pub(crate) fn from_ranges<'a>(
        all: impl Iterator<Item = (&'a String, impl IntoIterator<Item = Range<u128>>)>,
    ) -> Self {
        let mut topics = BTreeMap::<String, Vec<Range<u128>>>::new();
        for (topic, ranges) in all {
            let ranges = ranges.into_iter().filter(|range| !range.is_empty());
            topics.entry(topic.clone()).or_default().extend(ranges);
        }
        topics.retain(|_, ranges| !ranges.is_empty());
        for ranges in topics.values_mut() {
            ranges.sort_by_key(|range| range.start);
            ranges.dedup_by(|next, kept| {
                let touches = next.start <= kept.end;
                if touches {
                    kept.end = kept.end.max(next.end);
                }
                touches
            });
        }
        Self(topics)
    }

    /// Whether the set has no position.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has this position of a topic.
    #[must_use]
    pub fn contains(&self, topic: &str, at: Position) -> bool {
        self.0.get(topic).is_some_and(|ranges| {
            let next = ranges.partition_point(|range| range.end <= number(at));
            ranges.get(next).is_some_and(|range| range.start <= number(at))
        })
    }

    /// Whether the set has a position of some targets.
    #[must_use]
    pub fn overlaps(&self, targets: &[Target]) -> bool {
        targets.iter().any(|Target { topic, spans }| {
            let Some(ranges) = self.0.get(topic) else { return false };
            spans.iter().any(|span| {
                let next = ranges.partition_point(|range| range.end <= number(span.first));
                ranges.get(next).is_some_and(|range| range.start <= number(span.last))
            })
        })
    }

    /// Returns the positions that `other` does not have.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self::from_ranges(self.0.iter().map(|(topic, ranges)| {
            (topic, subtract(ranges, other.0.get(topic).map_or(&[], Vec::as_slice)))
        }))
    }

    /// Returns the positions that `other` has too.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Whether `other` has all of these positions.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().all(|(topic, ranges)| {
            let outer = other.0.get(topic).map_or(&[][..], Vec::as_slice);
            ranges.iter().all(|range| {
                let next = outer.get(outer.partition_point(|it| it.end <= range.start));
                next.is_some_and(|it| it.start <= range.start && range.end <= it.end)
            })
        })
    }

    /// Returns one target for each topic, with as few spans as possible.
    #[must_use]
    pub fn targets(&self) -> Vec<Target> {
        let target = |(topic, ranges): (&String, &Vec<Range<u128>>)| Target {
            topic: topic.clone(),
            spans: ranges.iter().map(span).collect(),
        };
        self.0.iter().map(target).collect()
    }

    /// Divides the set into the targets of orders that have at most `max_spans` spans each.
    #[must_use]
    pub fn split(&self, max_spans: usize) -> Vec<Vec<Target>> {
        let (mut orders, mut open, mut count) = (Vec::new(), Vec::<Target>::new(), 0);
        for (topic, ranges) in &self.0 {
            for range in ranges {
                let is_new_topic = open.last().is_none_or(|target| target.topic != *topic);
                if count >= max_spans || (is_new_topic && open.len() == MAX_TOPICS) {
                    orders.push(std::mem::take(&mut open));
                    count = 0;
                }
                match open.last_mut() {
                    Some(target) if !is_new_topic => target.spans.push(span(range)),
                    _ => open.push(Target { topic: topic.clone(), spans: vec![span(range)] }),
                }
                count += 1;
            }
        }
        orders.extend(Some(open).filter(|open| !open.is_empty()));
        orders
    }
}

/// Writes the first spans of each topic, or with `{:#}` all of them, as in
/// `"audit" 1-0..1-3 4-0..4-0; "web" 2-1..2-1`.
impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = if f.alternate() { usize::MAX } else { DISPLAYED_SPANS };
        for (nth, (topic, ranges)) in self.0.iter().enumerate() {
            write!(f, "{}{}", if nth == 0 { "" } else { "; " }, quoted(topic))?;
            for range in ranges.iter().take(limit) {
                write!(f, " {}", String::from(span(range)))?;
            }
            if ranges.len() > limit {
                write!(f, " and {} more spans", ranges.len() - limit)?;
            }
        }
        Ok(())
    }
}
