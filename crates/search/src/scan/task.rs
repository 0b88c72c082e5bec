//! The work of a scan in one part of an index.

use crate::{EncodedGroup, TopicColumns};
use cretoai_entry::Cursor;
use std::ops::RangeInclusive;

/// A unit of work that one thread does.
pub struct Task(pub(super) Work);

pub(super) enum Work {
    Rows(EncodedGroup),
    /// A record of a part that has holes, and thus lacks rows. It is read whole.
    Record(u64),
}

impl Task {
    /// The records that it may read.
    #[must_use]
    pub const fn records(&self) -> RangeInclusive<u64> {
        match &self.0 {
            Work::Rows(group) => group.head.records(),
            Work::Record(sequence) => *sequence..=*sequence,
        }
    }
}

/// The result of [`super::Scanner::plan`]. It does not refer to the part.
#[derive(Default)]
pub struct Plan {
    /// In the order of the scan.
    pub tasks: Vec<Task>,
    /// The sequence and weight of each record with entries, if the plan is weighed and the part has
    /// them. In the order of the scan.
    pub(super) weights: Vec<(u64, u64)>,
    /// The positions that may match, in ascending order and without overlaps.
    pub(super) candidates: Vec<RangeInclusive<Cursor>>,
    /// The columns that the scan needs, sorted by topic.
    pub(super) columns: Vec<TopicColumns>,
    /// Whether the part is of the previous release, which found other fields and layers.
    pub(super) is_outdated: bool,
}

/// Whether one of some ranges, which are sorted and disjoint, has a position from `first` to `last`.
pub(super) fn overlaps(ranges: &[RangeInclusive<Cursor>], first: Cursor, last: Cursor) -> bool {
    let next = ranges.partition_point(|range| *range.end() < first);
    ranges.get(next).is_some_and(|range| *range.start() <= last)
}

/// Returns all positions of some records.
pub(super) const fn positions(records: &RangeInclusive<u64>) -> RangeInclusive<Cursor> {
    let first = Cursor { sequence: *records.start(), index: 0 };
    first..=Cursor { sequence: *records.end(), index: u32::MAX }
}

impl Plan {
    pub(super) fn overlaps(&self, first: Cursor, last: Cursor) -> bool {
        overlaps(&self.candidates, first, last)
    }
}
