//! What a task passes to the page of its scan.

use super::{Goal, Scan, SortKey, tally::Tally};
use crate::{Field, ListedEntry, event::Event};
use cretoai_entry::Cursor;
use std::ops::RangeInclusive;

/// What a scan found in one record, or in several that needed no event.
pub struct RecordMatches<E> {
    pub(super) sequence: u64,
    /// The weight of its entries, unless the plan has it.
    pub(super) weight: u64,
    /// The matches of a search, and the unchecked events in parts. In the order of the scan.
    pub(super) entries: Vec<ListedEntry>,
    pub(super) tally: Tally,
    pub(super) keys: Vec<SortKey>,
    /// The events that may match or count, but that exceeded a budget or a bound.
    pub(super) unevaluated: Vec<Cursor>,
    /// The records that its task has left for a further run.
    pub(super) rest: Option<RangeInclusive<u64>>,
    /// If it stands for several records: those, and all that follow them in the scan.
    pub(super) merged: Option<RangeInclusive<u64>>,
    /// Why it could not be read.
    pub error: Option<E>,
}

impl<E> RecordMatches<E> {
    /// Entries in parts that a node has returned unchecked.
    #[must_use]
    pub fn unchecked(sequence: u64, entries: Vec<ListedEntry>) -> Self {
        let (tally, keys, unevaluated, rest, merged) = Default::default();
        Self { sequence, weight: 0, entries, tally, keys, unevaluated, rest, merged, error: None }
    }

    /// Counts an event by the verdict of `judge`. Returns whether the page has to list it.
    pub(super) fn add_event(
        &mut self,
        scan: &Scan,
        event: &Event<'_, '_>,
        judge: impl Fn() -> Option<bool>,
    ) -> bool {
        let (is_listed, is_unevaluated) = event
            .decide(scan.search.event.ignores_bounds, || self.try_add(&scan.goal, event, judge()?));
        if is_unevaluated {
            self.unevaluated.push(event.entry.cursor());
        }
        is_listed == Some(true)
    }

    /// As [`Self::add_event`]. Adds nothing if the goal needs a field that is unknown.
    fn try_add(&mut self, goal: &Goal, event: &Event<'_, '_>, is_match: bool) -> Option<bool> {
        match goal {
            _ if !is_match => {}
            Goal::Entries | Goal::Fields => return Some(true),
            Goal::Counts(grouping) if grouping.is_known_for(event) => {
                self.tally.add_event(grouping, event);
            }
            Goal::Keys(_) if !event.is_unknown(&Field::EventTime) => {
                let at = event.entry.cursor();
                self.keys.extend(event.time_ms().map(|time_ms| SortKey { time_ms, at }));
            }
            _ => return None,
        }
        Some(false)
    }
}
