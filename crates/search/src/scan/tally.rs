//! Counts of matches. They are exact unless an event or a record has too many values.
//!
//! Invariant: the result does not depend on the order in which the events of a record are added.

use super::{
    Grouping,
    coded::Value,
    tuples::{Sum, each_key},
};
use crate::{Field, budget::footprint, event::Event, pool};
use cretoai_entry::{Counts, FieldCounts, Groups, Interval, ValueCount, clip_subject};
use foldhash::fast::RandomState;
use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
};

/// The most values of one field, and the most groups, that are counted in one event.
const MAX_ENTRY_VALUES: usize = 1_000;
/// The footprint of the values that are counted in one record. The longest are left out first.
const RECORD_BYTES: usize = 4 << 20;

#[derive(Default)]
struct Values {
    counts: HashMap<String, Sum, RandomState>,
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
    /// Once there is a match: one for each field that is counted on its own, and then the groups.
    fields: Vec<Values>,
    has_groups: bool,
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

    /// The fields that are counted on their own, and then those of the groups.
    pub(super) fn fields(&self) -> impl Iterator<Item = &Field> {
        self.by.iter().chain(&self.group_by)
    }

    /// Whether an event has been evaluated for all that it needs.
    pub(super) fn is_known_for(&self, event: &Event<'_, '_>) -> bool {
        let time = self.is_by_event_time.then_some(&Field::EventTime);
        !self.fields().chain(time).any(|field| event.is_unknown(field))
    }

    pub(super) fn reads_derived_fields(&self) -> bool {
        self.is_by_event_time || self.fields().any(|by| !matches!(by, Field::Topic | Field::Sender))
    }
}

impl Tally {
    /// Adds some matches to the total and to one interval of the histogram.
    pub(super) fn add(&mut self, grouping: &Grouping, time_ms: Option<u64>, count: u64) {
        self.total += count;
        self.has_groups = !grouping.group_by.is_empty();
        self.fields.resize_with(grouping.by.len() + usize::from(self.has_groups), Values::default);
        match (grouping.interval_ms, time_ms) {
            (Some(interval), Some(ms)) => {
                *self.histogram.entry(ms - ms % interval).or_default() += count;
            }
            (Some(_), None) => self.untimed += count,
            (None, _) => {}
        }
    }

    fn count(&mut self, field: usize, value: &str, sum: Sum) {
        let (values, cutoff) = (&mut self.fields[field], self.cutoff.as_ref());
        if let Some(own) = values.counts.get_mut(value) {
            own.add(sum);
        } else if cutoff.is_some_and(|(text, own)| rank(value, field) >= rank(text, *own)) {
            values.other += sum.count;
        } else {
            self.bytes += footprint(value);
            values.counts.insert(value.into(), sum);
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
            *other += left_out.map(|(_, sum)| sum.count).sum::<u64>();
            counts.shrink_to_fit();
        }
        self.cutoff = Some((text, own));
    }

    pub(super) fn trim_record(&mut self) {
        self.trim(RECORD_BYTES);
    }

    /// Counts a value of a record. The slack makes trimming rare.
    fn count_in_record(&mut self, field: usize, value: &str, sum: Sum) {
        self.count(field, value, sum);
        if self.bytes > RECORD_BYTES + RECORD_BYTES / 2 {
            self.trim_record();
        }
    }

    /// Makes room for the distinct values of a field.
    pub(super) fn reserve(&mut self, field: usize, values: usize) {
        self.fields[field].counts.reserve(values);
    }

    pub(super) fn reserve_groups(&mut self, groups: usize) {
        self.reserve(self.fields.len() - 1, groups);
    }

    /// Counts the groups of some matches that have these values in each field, after [`Self::add`]
    /// has added them. `key` is a buffer.
    pub(super) fn add_groups(
        &mut self,
        texts: &mut [Vec<Cow<'_, str>>],
        sum: Sum,
        key: &mut String,
    ) {
        let field = self.fields.len() - 1;
        let has_more =
            each_key(texts, MAX_ENTRY_VALUES, key, |key| self.count_in_record(field, key, sum));
        self.fields[field].is_truncated |= has_more;
    }

    /// Counts the value that some matches share in a field, after [`Self::add`] has added them.
    pub(super) fn add_value(&mut self, field: usize, value: &Value<'_>, count: u64) {
        let (mut texts, sum) = (value.counted_texts(), Sum::untimed(count));
        let Some(first) = texts.next() else {
            self.fields[field].missing += count;
            return;
        };
        let Some(second) = texts.next() else {
            return self.count_in_record(field, clip_subject(&first), sum);
        };
        let texts: Vec<Cow<'_, str>> = [first, second].into_iter().chain(texts).collect();
        let mut distinct: Vec<&str> = texts.iter().map(|text| clip_subject(text)).collect();
        distinct.sort_unstable();
        distinct.dedup();
        distinct.into_iter().for_each(|text| self.count_in_record(field, text, sum));
    }

    pub(super) fn add_event(&mut self, grouping: &Grouping, event: &Event<'_, '_>) {
        let is_own = grouping.is_by_event_time;
        let time_ms = if is_own { event.time_ms() } else { Some(event.entry.time_ms) };
        self.add(grouping, time_ms, 1);
        for (at, field) in grouping.by.iter().enumerate() {
            let (values, mut own) = (&mut self.fields[at], pool::empty_list());
            values.is_truncated |= event.any(field, &mut |value| {
                own.extend(value.text().map(|text| pool::owned(clip_subject(&text).into())));
                own.len() >= MAX_ENTRY_VALUES
            });
            own.sort_unstable();
            own.dedup();
            values.missing += u64::from(own.is_empty());
            own.iter().for_each(|value| self.count_in_record(at, value, Sum::untimed(1)));
            pool::release(own, std::iter::empty());
        }
        if self.has_groups {
            let mut texts = vec![Vec::new(); grouping.group_by.len()];
            for (field, own) in grouping.group_by.iter().zip(&mut texts) {
                self.fields[grouping.by.len()].is_truncated |= event.any(field, &mut |value| {
                    own.extend(value.text().map(|text| Cow::Owned(clip_subject(&text).into())));
                    own.len() >= MAX_ENTRY_VALUES
                });
            }
            self.add_groups(&mut texts, Sum::of(time_ms), &mut String::new());
        }
    }

    /// Adds the tally of a record to that of a page, which should end at `page_bytes`.
    pub(super) fn add_record(&mut self, mut other: Self, page_bytes: usize) {
        other.trim_record();
        self.total += other.total;
        self.untimed += other.untimed;
        self.has_groups |= other.has_groups;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), Values::default);
        for (at, other) in other.fields.into_iter().enumerate() {
            let own = &mut self.fields[at];
            own.missing += other.missing;
            own.other += other.other;
            own.is_truncated |= other.is_truncated;
            other.counts.iter().for_each(|(value, sum)| self.count(at, value, *sum));
        }
        self.trim(page_bytes + RECORD_BYTES);
        for (start_ms, count) in other.histogram {
            *self.histogram.entry(start_ms).or_default() += count;
        }
    }

    /// Whether adding another tally leaves out no value, and keeps this one below both limits.
    pub(super) fn has_room_for(&self, other: &Self, max_len: usize, max_bytes: usize) -> bool {
        if other.cutoff.is_some() || other.bytes > RECORD_BYTES {
            return false;
        }
        let (mut len, mut bytes) = (self.len() + other.len(), self.bytes + other.bytes);
        if len >= max_len || bytes >= max_bytes {
            for (position, (own, other)) in self.fields.iter().zip(&other.fields).enumerate() {
                let is_value = position < self.value_fields().len();
                for shared in other.counts.keys().filter(|value| own.counts.contains_key(*value)) {
                    (len, bytes) = (len - usize::from(is_value), bytes - footprint(shared));
                }
            }
        }
        len < max_len && bytes < max_bytes
    }

    /// The footprint of its values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The fields that are counted on their own.
    fn value_fields(&self) -> &[Values] {
        &self.fields[..self.fields.len() - usize::from(self.has_groups)]
    }

    /// The number of distinct values and intervals. Only their footprint limits the groups.
    pub(super) fn len(&self) -> usize {
        let values = self.value_fields().iter().map(|values| values.counts.len());
        values.sum::<usize>() + self.histogram.len()
    }

    pub(super) fn finish(mut self, grouping: &Grouping) -> Counts {
        self.fields.resize_with(grouping.by.len() + 1, Values::default);
        let mut counts = Counts::default();
        (counts.total, counts.untimed) = (self.total, self.untimed);
        if let Some(values) = self.fields.pop().filter(|_| !grouping.group_by.is_empty()) {
            let mut groups = Groups::default();
            groups.fields = grouping.group_by.iter().map(Field::to_string).collect();
            groups.rows = values.counts.iter().map(|(key, sum)| sum.into_group(key)).collect();
            (groups.distinct, groups.other) = (groups.rows.len() as u64, values.other);
            groups.approximate = values.is_truncated || values.other > 0;
            groups.keep_top(usize::MAX);
            counts.groups = Some(groups);
        }
        for (name, Values { counts: values, missing, other, is_truncated }) in
            grouping.by.iter().zip(self.fields)
        {
            let mut field = FieldCounts::default();
            (field.field, field.missing) = (name.to_string(), missing);
            (field.other, field.approximate) = (other, is_truncated || other > 0);
            field.values.extend(
                values.into_iter().map(|(value, Sum { count, .. })| ValueCount { value, count }),
            );
            counts.fields.push(field);
        }
        let intervals = self.histogram.into_iter();
        counts.histogram.extend(intervals.map(|(start_ms, count)| Interval { start_ms, count }));
        counts.keep_top(usize::MAX);
        counts
    }
}
