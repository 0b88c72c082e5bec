//! Exact counts of matches.

use super::Grouping;
use crate::{
    Field,
    event::Event,
    rows::{Row, RowGroup},
};
use cretoai_entry::{Counts, FieldCounts, Interval, ValueCount, clip_subject};
use foldhash::fast::RandomState;
use std::collections::{BTreeMap, HashMap};

/// The most values of one field that are counted in one event.
const MAX_ENTRY_VALUES: usize = 1_000;

#[derive(Default)]
struct Values {
    counts: HashMap<String, u64, RandomState>,
    missing: u64,
    is_truncated: bool,
}

impl Values {
    fn add(&mut self, value: Option<&str>) {
        let Some(value) = value else { return self.missing += 1 };
        match self.counts.get_mut(value) {
            Some(count) => *count += 1,
            None => drop(self.counts.insert(value.into(), 1)),
        }
    }
}

#[derive(Default)]
pub(super) struct Tally {
    total: u64,
    untimed: u64,
    /// One for each field of the grouping, once there is a match.
    fields: Vec<Values>,
    histogram: BTreeMap<u64, u64>,
}

impl Grouping {
    /// The result of a count without matches.
    #[must_use]
    pub fn zero(&self) -> Counts {
        Tally::default().finish(self)
    }

    /// Whether rows have all that it needs.
    pub(super) fn is_in_rows(&self) -> bool {
        use Field::{Action, Actor, Outcome, Result, Sender, Topic};
        self.by.iter().all(|by| matches!(by, Topic | Sender | Actor | Action | Outcome | Result))
    }

    pub(super) fn reads_derived_fields(&self) -> bool {
        self.is_by_event_time
            || self.by.iter().any(|by| !matches!(by, Field::Topic | Field::Sender))
    }
}

impl Tally {
    fn add(&mut self, grouping: &Grouping, time_ms: Option<u64>) {
        self.total += 1;
        self.fields.resize_with(grouping.by.len(), Values::default);
        match (grouping.interval_ms, time_ms) {
            (Some(interval), Some(ms)) => {
                *self.histogram.entry(ms - ms % interval).or_default() += 1
            }
            (Some(_), None) => self.untimed += 1,
            (None, _) => {}
        }
    }

    /// Counts a match by its row. The grouping must be [`Grouping::is_in_rows`].
    pub(super) fn add_row(&mut self, grouping: &Grouping, group: &RowGroup, row: &Row) {
        self.add(
            grouping,
            if grouping.is_by_event_time { row.event_ms } else { Some(row.time_ms) },
        );
        for (field, values) in grouping.by.iter().zip(&mut self.fields) {
            values.add(group.value(row, field));
        }
    }

    pub(super) fn add_event(&mut self, grouping: &Grouping, event: &Event<'_>) {
        let is_own = grouping.is_by_event_time;
        self.add(grouping, if is_own { event.fields().time_ms } else { Some(event.entry.time_ms) });
        for (field, values) in grouping.by.iter().zip(&mut self.fields) {
            let mut own = Vec::new();
            values.is_truncated |= event.any(field, &mut |value| {
                own.extend(value.text().map(|text| clip_subject(&text).to_owned()));
                own.len() >= MAX_ENTRY_VALUES
            });
            own.sort_unstable();
            own.dedup();
            values.missing += u64::from(own.is_empty());
            own.into_iter().for_each(|value| *values.counts.entry(value).or_default() += 1);
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.untimed += other.untimed;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), Values::default);
        for (own, other) in self.fields.iter_mut().zip(other.fields) {
            own.missing += other.missing;
            own.is_truncated |= other.is_truncated;
            for (value, count) in other.counts {
                *own.counts.entry(value).or_default() += count;
            }
        }
        for (start_ms, count) in other.histogram {
            *self.histogram.entry(start_ms).or_default() += count;
        }
    }

    /// The number of distinct values and intervals.
    pub(super) fn len(&self) -> usize {
        self.fields.iter().map(|values| values.counts.len()).sum::<usize>() + self.histogram.len()
    }

    pub(super) fn finish(mut self, grouping: &Grouping) -> Counts {
        self.fields.resize_with(grouping.by.len(), Values::default);
        let mut counts = Counts::default();
        (counts.total, counts.untimed) = (self.total, self.untimed);
        for (name, Values { counts: values, missing, is_truncated }) in
            grouping.by.iter().zip(self.fields)
        {
            let mut field = FieldCounts::default();
            (field.field, field.missing) = (name.to_string(), missing);
            field.approximate = is_truncated;
            field
                .values
                .extend(values.into_iter().map(|(value, count)| ValueCount { value, count }));
            counts.fields.push(field);
        }
        let intervals = self.histogram.into_iter();
        counts.histogram.extend(intervals.map(|(start_ms, count)| Interval { start_ms, count }));
        counts.keep_top(usize::MAX);
        counts
    }
}
