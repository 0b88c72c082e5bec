//! Counts of matches. They are exact unless an event or a record has too many values.
//!
//! Invariant: the result does not depend on the order in which the events of a record are added.

use super::Grouping;
use crate::{
    Field,
    budget::footprint,
    event::Event,
    pool,
    rows::{Row, RowGroup},
};
use cretoai_entry::{Counts, FieldCounts, Interval, ValueCount, clip_subject};
use foldhash::fast::RandomState;
use std::collections::{BTreeMap, HashMap};

/// The most values of one field that are counted in one event.
const MAX_ENTRY_VALUES: usize = 1_000;
/// The footprint of the values that are counted in one record. The longest are left out first.
const RECORD_BYTES: usize = 4 << 20;

#[derive(Default)]
struct Values {
    counts: HashMap<String, u64, RandomState>,
    missing: u64,
    /// The occurrences of values that were left out.
    other: u64,
    is_truncated: bool,
}

/// Orders the values of all fields by their length, their text and their field.
type Rank<'a> = (usize, &'a str, usize);

const fn rank(value: &str, field: usize) -> Rank<'_> {
    (value.len(), value, field)
}

#[derive(Default)]
pub(super) struct Tally {
    total: u64,
    untimed: u64,
    /// One for each field of the grouping, once there is a match.
    fields: Vec<Values>,
    histogram: BTreeMap<u64, u64>,
    /// The footprint of all values.
    bytes: usize,
    /// The value of the lowest rank that was left out, and its field.
    cutoff: Option<(String, usize)>,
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

    /// Whether an event has been evaluated for all that it needs.
    pub(super) fn is_known_for(&self, event: &Event<'_, '_>) -> bool {
        let time = self.is_by_event_time.then_some(&Field::EventTime);
        !self.by.iter().chain(time).any(|field| event.is_unknown(field))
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

    fn count(&mut self, field: usize, value: &str, count: u64) {
        let (values, cutoff) = (&mut self.fields[field], self.cutoff.as_ref());
        if let Some(sum) = values.counts.get_mut(value) {
            *sum += count;
        } else if cutoff.is_some_and(|(text, own)| rank(value, field) >= rank(text, *own)) {
            values.other += count;
        } else {
            self.bytes += footprint(value);
            values.counts.insert(value.into(), count);
        }
    }

    /// Keeps the values of the lowest ranks that fit. Their counts stay exact.
    fn trim(&mut self, most_bytes: usize) {
        if self.bytes <= most_bytes {
            return;
        }
        let fields = self.fields.iter().enumerate();
        let mut ranks: Vec<Rank<'_>> = fields
            .flat_map(|(at, own)| own.counts.keys().map(move |value| rank(value, at)))
            .collect();
        ranks.sort_unstable();
        let mut bytes = 0;
        let first = ranks.into_iter().find(|(_, value, _)| {
            bytes += footprint(value);
            bytes > most_bytes
        });
        let Some((text, own)) = first.map(|(_, text, own)| (text.to_owned(), own)) else { return };
        self.bytes = bytes - footprint(&text);
        for (field, Values { counts, other, .. }) in self.fields.iter_mut().enumerate() {
            let left_out = counts.extract_if(|value, _| rank(value, field) >= rank(&text, own));
            *other += left_out.map(|(_, count)| count).sum::<u64>();
            counts.shrink_to_fit();
        }
        self.cutoff = Some((text, own));
    }

    pub(super) fn trim_record(&mut self) {
        self.trim(RECORD_BYTES);
    }

    /// Counts a value of a record. The slack makes trimming rare.
    fn count_in_record(&mut self, field: usize, value: &str) {
        self.count(field, value, 1);
        if self.bytes > RECORD_BYTES + RECORD_BYTES / 2 {
            self.trim_record();
        }
    }

    /// Counts a match by its row. The grouping must be [`Grouping::is_in_rows`].
    pub(super) fn add_row(&mut self, grouping: &Grouping, group: &RowGroup, row: &Row) {
        self.add(
            grouping,
            if grouping.is_by_event_time { row.event_ms } else { Some(row.time_ms) },
        );
        for (at, field) in grouping.by.iter().enumerate() {
            match group.value(row, field) {
                Some(value) => self.count_in_record(at, value),
                None => self.fields[at].missing += 1,
            }
        }
    }

    pub(super) fn add_event(&mut self, grouping: &Grouping, event: &Event<'_, '_>) {
        let is_own = grouping.is_by_event_time;
        self.add(grouping, if is_own { event.fields().time_ms } else { Some(event.entry.time_ms) });
        for (at, field) in grouping.by.iter().enumerate() {
            let (values, mut own) = (&mut self.fields[at], pool::empty_list());
            values.is_truncated |= event.any(field, &mut |value| {
                own.extend(value.text().map(|text| pool::owned(clip_subject(&text).into())));
                own.len() >= MAX_ENTRY_VALUES
            });
            own.sort_unstable();
            own.dedup();
            values.missing += u64::from(own.is_empty());
            own.iter().for_each(|value| self.count_in_record(at, value));
            pool::release(own, std::iter::empty());
        }
    }

    /// Adds the tally of a record to that of a page, which should end at `page_bytes`.
    pub(super) fn add_record(&mut self, mut other: Self, page_bytes: usize) {
        other.trim_record();
        self.total += other.total;
        self.untimed += other.untimed;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), Values::default);
        for (at, other) in other.fields.into_iter().enumerate() {
            let own = &mut self.fields[at];
            own.missing += other.missing;
            own.other += other.other;
            own.is_truncated |= other.is_truncated;
            other.counts.iter().for_each(|(value, count)| self.count(at, value, *count));
        }
        self.trim(page_bytes + RECORD_BYTES);
        for (start_ms, count) in other.histogram {
            *self.histogram.entry(start_ms).or_default() += count;
        }
    }

    /// The footprint of its values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of distinct values and intervals.
    pub(super) fn len(&self) -> usize {
        self.fields.iter().map(|values| values.counts.len()).sum::<usize>() + self.histogram.len()
    }

    pub(super) fn finish(mut self, grouping: &Grouping) -> Counts {
        self.fields.resize_with(grouping.by.len(), Values::default);
        let mut counts = Counts::default();
        (counts.total, counts.untimed) = (self.total, self.untimed);
        for (name, Values { counts: values, missing, other, is_truncated }) in
            grouping.by.iter().zip(self.fields)
        {
            let mut field = FieldCounts::default();
            (field.field, field.missing) = (name.to_string(), missing);
            (field.other, field.approximate) = (other, is_truncated || other > 0);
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
