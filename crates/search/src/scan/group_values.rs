//! Judges and counts the rows of a group without their events.
//!
//! A predicate runs once for each distinct value, and a count adds up codes. What remains for each
//! row are a few lookups in tables.

use super::{
    Goal, Grouping, Plan, RecordMatches, Scanner, SortKey,
    coded::{Coded, Value},
    leaf::Leaf,
    members::Members,
    projection::rules_of,
    tally::Tally,
    tuples::Sum,
};
use crate::{
    Field, TopicColumns,
    index::row_group::{Kind, RecordHead, RowGroup},
    language::{Expr, Test},
    time::utc_ms,
};
use cretoai_entry::Groups;
use foldhash::fast::RandomState;
use std::{cell::OnceCell, collections::HashMap};

/// What a scan knows about a row before it reads the event. The first three are the values of
/// [`Expr::eval`], in an order in which AND is the minimum and OR the maximum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict(u8);

impl Verdict {
    pub(super) const MISS: Self = Self(0);
    const UNKNOWN: Self = Self(1);
    pub(super) const MATCH: Self = Self(2);
    /// A match whose row has all that the goal needs.
    const COUNTABLE: Self = Self(4);

    fn of(result: Option<bool>) -> Self {
        result.map_or(Self::UNKNOWN, |is_match| if is_match { Self::MATCH } else { Self::MISS })
    }

    pub(super) const fn needs_event(self) -> bool {
        self.0 & (Self::UNKNOWN.0 | Self::MATCH.0) != 0
    }

    /// Without an early exit, the compiler vectorizes this loop.
    fn union(verdicts: &[Self]) -> Self {
        Self(verdicts.iter().fold(0, |union, verdict| union | verdict.0))
    }

    fn is_among(self, verdicts: &[Self]) -> bool {
        Self::union(verdicts).0 & self.0 != 0
    }

    pub(super) fn any_needs_event(verdicts: &[Self]) -> bool {
        Self::union(verdicts).needs_event()
    }

    /// Returns the countable rows of some consecutive records.
    pub(super) fn countable_rows(verdicts: &[Self], records: &[RecordHead]) -> Vec<u32> {
        let ends = records.first().zip(records.last());
        let range = ends.map_or(0..0, |(first, last)| first.rows.start..last.rows.end);
        if !Self::COUNTABLE.is_among(&verdicts[range.clone()]) {
            return Vec::new();
        }
        // Matches are unpredictable, so each row is written and only a match is kept.
        let (mut rows, mut length) = (vec![0; range.len()], 0);
        for (verdict, row) in verdicts[range.clone()].iter().zip(range) {
            rows[length] = row as u32;
            length += usize::from(*verdict == Self::COUNTABLE);
        }
        rows.truncate(length);
        rows
    }
}

#[derive(Clone, Copy)]
pub(super) enum EventTime {
    Unknown,
    Known(Option<u64>),
}

impl EventTime {
    const fn ms(self) -> Option<u64> {
        if let Self::Known(time_ms) = self { time_ms } else { None }
    }
}

/// The fields of a group as a scan sees them. Each is computed when it is first needed.
pub(super) struct GroupValues<'a> {
    scanner: &'a Scanner<'a>,
    pub(super) group: &'a RowGroup<'a>,
    columns: &'a [TopicColumns],
    members: OnceCell<Members<'a>>,
    /// One for each slot of the projection.
    fields: Vec<OnceCell<Coded<'a>>>,
    event_times: OnceCell<Vec<EventTime>>,
    countable: OnceCell<Vec<bool>>,
}

impl<'a> GroupValues<'a> {
    pub(super) fn new(
        scanner: &'a Scanner<'a>,
        group: &'a RowGroup<'a>,
        columns: &'a [TopicColumns],
    ) -> Self {
        let fields = scanner.projection.fields.iter().map(|_| OnceCell::new()).collect();
        let (members, event_times, countable) = Default::default();
        Self { scanner, group, columns, members, fields, event_times, countable }
    }

    fn column(&self, field: &Field, has_topic: impl Fn(&str) -> bool) -> Coded<'a> {
        let members = self.members.get_or_init(|| Members::new(self.group, self.columns));
        members.read(self.scanner.projection.column_of(field).as_deref(), has_topic)
    }

    /// Passes the member of each rule for a field to `apply`, in the order of the rules.
    fn each_rule(&self, field: &Field, mut apply: impl FnMut(Coded<'a>)) {
        for rule in rules_of(self.scanner.mapping().rules, field) {
            let has_topic = |topic: &str| topic == rule.topic.as_str();
            if self.group.kinds.iter().any(|kind| has_topic(kind.topic)) {
                apply(self.column(&Field::path(&rule.pointer), has_topic));
            }
        }
    }

    pub(super) fn field(&self, slot: usize) -> &Coded<'a> {
        self.fields[slot].get_or_init(|| {
            let field = &self.scanner.projection.fields[slot];
            let mut coded = if field.reads_members() {
                self.column(field, |topic| self.scanner.scan.search.has_topic(topic))
            } else {
                Coded::of_rows(self.group, field)
            };
            self.each_rule(field, |member| coded.apply_rule(field, &member));
            if field.is_derived() {
                coded.forget_inexact(self.group, |kind| self.scanner.is_exact(kind, field));
            }
            coded
        })
    }

    pub(super) fn event_times(&self) -> &[EventTime] {
        self.event_times.get_or_init(|| {
            let Some(stored) = &self.group.event_times else {
                return vec![EventTime::Unknown; self.group.len()];
            };
            let mut times: Vec<_> = stored.iter().copied().map(EventTime::Known).collect();
            // If a rule finds a text that is no time, an attribute of the entry may have one.
            let parse = |value: Value<'_>| {
                let time_ms = value.counted_texts().next().and_then(|text| utc_ms(&text));
                time_ms.map_or(EventTime::Unknown, |time_ms| EventTime::Known(Some(time_ms)))
            };
            self.each_rule(&Field::EventTime, |member| {
                let ruled = member.map(|value| value.by_rule(&Field::EventTime).map(parse));
                times.iter_mut().zip(ruled).for_each(|(time, own)| *time = own.unwrap_or(*time));
            });
            let is_inexact = |kind: &Kind<'_>| !self.scanner.is_exact(kind, &Field::EventTime);
            self.set_by_kind(&mut times, EventTime::Unknown, is_inexact);
            times
        })
    }

    /// Sets a value for the rows of some kinds.
    fn set_by_kind<T: Copy>(&self, rows: &mut [T], value: T, is_set: impl Fn(&Kind<'_>) -> bool) {
        let by_kind: Vec<bool> = self.group.kinds.iter().map(is_set).collect();
        if by_kind.contains(&true) {
            for (row, kind) in rows.iter_mut().zip(&self.group.kind_codes) {
                *row = if by_kind[*kind as usize] { value } else { *row };
            }
        }
    }

    /// Runs one test on one row.
    pub(super) fn judge(&self, leaf: &Leaf, record: &RecordHead, row: usize) -> Option<bool> {
        match &leaf.test {
            Test::Field(Field::RecordTime, predicate) => {
                Some(predicate.fits_time(Some(record.time_ms)))
            }
            Test::Field(Field::EventTime, predicate) => match self.event_times()[row] {
                EventTime::Known(time_ms) => Some(predicate.fits_time(time_ms)),
                EventTime::Unknown => None,
            },
            test => self.field(leaf.slot?).value(row).passes(test),
        }
    }

    fn judge_all(&self, leaf: &Leaf) -> Vec<Verdict> {
        if let Some(slot) = leaf.slot {
            return self.field(slot).map(|value| Verdict::of(value.passes(&leaf.test)));
        }
        let mut verdicts = vec![Verdict::UNKNOWN; self.group.len()];
        // The index does not know which events an own profile recognizes.
        let is_known = |kind: &Kind<'_>| {
            kind.is_exact() && !self.scanner.mapping().has_profile(kind.topic, |_| true)
        };
        if leaf.test == Test::Unrecognized {
            for (verdict, is_unrecognized) in [(Verdict::MATCH, true), (Verdict::MISS, false)] {
                self.set_by_kind(&mut verdicts, verdict, |kind| {
                    is_known(kind) && kind.has(Kind::UNRECOGNIZED) == is_unrecognized
                });
            }
        }
        if let Test::Expected { field, .. } = &leaf.test {
            // No shipped profile leaves the message empty on purpose.
            self.set_by_kind(&mut verdicts, Verdict::MATCH, |kind| {
                is_known(kind) && (!kind.has(Kind::HAS_BLANK) || *field == Field::Message)
            });
        }
        if matches!(leaf.test, Test::Field(Field::RecordTime | Field::EventTime, _)) {
            for record in &self.group.records {
                for row in record.rows.clone() {
                    verdicts[row] = Verdict::of(self.judge(leaf, record, row));
                }
            }
        }
        verdicts
    }

    fn evaluate(&self, expr: &Expr<Leaf>) -> Vec<Verdict> {
        match expr {
            Expr::Leaf(leaf) => self.judge_all(leaf),
            Expr::Not(operand) => {
                let negate = |verdict: Verdict| Verdict(Verdict::MATCH.0.wrapping_sub(verdict.0));
                self.evaluate(operand).into_iter().map(negate).collect()
            }
            Expr::All(operands) => self.combine(operands, Verdict::MATCH, u8::min),
            Expr::Any(operands) => self.combine(operands, Verdict::MISS, u8::max),
        }
    }

    fn combine(
        &self,
        operands: &[Expr<Leaf>],
        neutral: Verdict,
        operator: impl Fn(u8, u8) -> u8,
    ) -> Vec<Verdict> {
        let mut verdicts = vec![neutral; self.group.len()];
        let decisive = Verdict::MATCH.0 - neutral.0;
        for operand in operands {
            if self.scanner.scan.search.cancellation.is_set() {
                return vec![Verdict::UNKNOWN; self.group.len()];
            }
            if verdicts.iter().all(|verdict| verdict.0 == decisive) {
                break;
            }
            for (verdict, other) in verdicts.iter_mut().zip(&self.evaluate(operand)) {
                verdict.0 = operator(verdict.0, other.0);
            }
        }
        verdicts
    }

    /// Returns the verdict on each row.
    pub(super) fn verdicts(&self, plan: &Plan) -> Vec<Verdict> {
        let (scanner, group, search) = (self.scanner, self.group, &self.scanner.scan.search);
        let is_sample = scanner.scan.goal == Goal::Fields;
        let mut verdicts = if is_sample {
            vec![Verdict::UNKNOWN; group.len()]
        } else {
            self.evaluate(&scanner.expr)
        };
        self.set_by_kind(&mut verdicts, Verdict::MISS, |kind| {
            !search.has_topic(kind.topic) || (is_sample && scanner.has_all_fields(kind.topic))
        });
        let has_cursor = search.cursor.is_some_and(|cursor| {
            group.records.binary_search_by_key(&cursor.sequence, |record| record.sequence).is_ok()
        });
        if has_cursor || Verdict::UNKNOWN.is_among(&verdicts) {
            group.rows_in(&(0..=u64::MAX)).for_each(|(row, at)| {
                let is_candidate = |kind: &Kind<'_>| {
                    (search.skip_parts && kind.is_in_parts) || plan.overlaps(at, at)
                };
                let is_ruled_out =
                    verdicts[row] == Verdict::UNKNOWN && !is_candidate(group.kind(row));
                if is_ruled_out || !search.is_ahead(at) {
                    verdicts[row] = Verdict::MISS;
                }
            });
        }
        if Verdict::MATCH.is_among(&verdicts) {
            for (verdict, is_countable) in verdicts.iter_mut().zip(self.countable()) {
                let is_counted = is_countable & (*verdict == Verdict::MATCH);
                *verdict = if is_counted { Verdict::COUNTABLE } else { *verdict };
            }
        }
        verdicts
    }

    /// Whether the goal is a count or keys, and needs no more of an entry than its row has.
    pub(super) fn is_countable(&self, row: usize) -> bool {
        self.countable()[row]
    }

    fn countable(&self) -> &[bool] {
        self.countable.get_or_init(|| {
            let (scan, slots) = (self.scanner.scan, &self.scanner.projection.counted);
            if matches!(scan.goal, Goal::Entries | Goal::Fields) || slots.contains(&None) {
                return vec![false; self.group.len()];
            }
            let mut countable = vec![true; self.group.len()];
            let is_deferred = |kind: &Kind<'_>| scan.search.skip_parts && kind.is_in_parts;
            self.set_by_kind(&mut countable, false, is_deferred);
            let fields = slots.iter().flatten().map(|slot| self.field(*slot));
            for field in fields.filter(|field| field.values.iter().any(Value::is_unknown)) {
                let unknown = field.map(Value::is_unknown);
                countable.iter_mut().zip(unknown).for_each(|(own, unknown)| *own &= !unknown);
            }
            if scan.goal.needs_event_time() {
                for (own, time) in countable.iter_mut().zip(self.event_times()) {
                    *own &= matches!(time, EventTime::Known(_));
                }
            }
            countable
        })
    }

    /// Counts some countable rows, or takes their keys. They are sorted, and lie in `records`.
    pub(super) fn count<E>(
        &self,
        records: &[RecordHead],
        rows: &[u32],
        result: &mut RecordMatches<E>,
    ) {
        if rows.is_empty() {
            return;
        }
        let Goal::Counts(grouping) = &self.scanner.scan.goal else {
            for (record, rows) in by_record(records, rows) {
                result.keys.extend(rows.iter().filter_map(|row| {
                    let time_ms = self.event_times()[*row as usize].ms()?;
                    Some(SortKey { time_ms, at: self.group.cursor(record, *row as usize) })
                }));
            }
            return;
        };
        let tally = &mut result.tally;
        if grouping.is_by_event_time {
            let times = self.event_times();
            add_times(tally, grouping, rows.iter().map(|row| (times[*row as usize].ms(), 1)));
        } else if grouping.interval_ms.is_some() {
            let times = by_record(records, rows)
                .map(|(record, rows)| (Some(record.time_ms), rows.len() as u64));
            add_times(tally, grouping, times);
        } else {
            tally.add(grouping, None, rows.len() as u64);
        }
        let mut fields =
            self.scanner.projection.counted.iter().flatten().map(|slot| self.field(*slot));
        for (position, field) in fields.by_ref().take(grouping.by.len()).enumerate() {
            add_values(tally, position, field, rows);
        }
        let fields: Vec<&Coded<'_>> = fields.collect();
        if fields.is_empty() {
            return;
        }
        if grouping.is_by_event_time {
            let times = self.event_times();
            add_tuples(tally, &fields, rows.iter().map(|row| (*row, times[*row as usize].ms())));
        } else {
            let timed = by_record(records, rows)
                .flat_map(|(record, rows)| rows.iter().map(|row| (*row, Some(record.time_ms))));
            add_tuples(tally, &fields, timed);
        }
    }
}

/// Divides sorted rows among their records, and leaves out the records without any.
fn by_record<'r>(
    records: &'r [RecordHead],
    mut rows: &'r [u32],
) -> impl Iterator<Item = (&'r RecordHead, &'r [u32])> {
    records.iter().filter_map(move |record| {
        let window = &rows[..rows.len().min(record.rows.len())];
        let length = window.partition_point(|row| (*row as usize) < record.rows.end);
        Some((record, rows.split_off(..length).filter(|own| !own.is_empty())?))
    })
}

/// Adds the groups of some rows, each given with its time. Rows are first added up by their codes,
/// so that the texts of a group are looked up once.
fn add_tuples(
    tally: &mut Tally,
    fields: &[&Coded<'_>],
    rows: impl Iterator<Item = (u32, Option<u64>)>,
) {
    let mut sums = HashMap::<[u32; Groups::MAX_FIELDS], Sum, RandomState>::default();
    rows.for_each(|(row, time_ms)| {
        let mut codes = [0; Groups::MAX_FIELDS];
        codes.iter_mut().zip(fields).for_each(|(code, field)| *code = field.codes[row as usize]);
        sums.entry(codes).or_default().add(Sum::of(time_ms));
    });
    tally.reserve_groups(sums.len());
    let (mut texts, mut key) = (vec![Vec::new(); fields.len()], String::new());
    for (codes, sum) in sums {
        for ((texts, field), code) in texts.iter_mut().zip(fields).zip(codes) {
            texts.clear();
            texts.extend(field.values[code as usize].counted_texts());
        }
        tally.add_groups(&mut texts, sum, &mut key);
    }
}

/// Adds matches by their times. Neighbours mostly share an interval, and are added together.
fn add_times(
    tally: &mut Tally,
    grouping: &Grouping,
    times: impl Iterator<Item = (Option<u64>, u64)>,
) {
    let length = grouping.interval_ms.map_or(u64::MAX, u64::from);
    let (mut start, mut sum) = (None::<u64>, 0);
    for (time_ms, count) in times {
        let is_inside = match (start, time_ms) {
            (Some(start), Some(time_ms)) => time_ms >= start && time_ms - start < length,
            _ => start == time_ms,
        };
        if !is_inside {
            tally.add(grouping, start, sum);
            (start, sum) = (time_ms.map(|time_ms| time_ms - time_ms % length), 0);
        }
        sum += count;
    }
    tally.add(grouping, start, sum);
}

/// Adds the values that some rows have in one field of a count.
fn add_values(tally: &mut Tally, position: usize, field: &Coded<'_>, rows: &[u32]) {
    /// Counting a row by its text costs about as much as passing this many unused counters.
    const COUNTERS_PER_ROW: usize = 32;
    if rows.len() * COUNTERS_PER_ROW < field.values.len() {
        return rows
            .iter()
            .for_each(|row| tally.add_value(position, field.value(*row as usize), 1));
    }
    let (mut counts, codes) = (vec![0; field.values.len()], &*field.codes);
    rows.iter().for_each(|row| counts[codes[*row as usize] as usize] += 1);
    tally.reserve(position, counts.iter().filter(|count| **count > 0).count());
    for (value, count) in field.values.iter().zip(counts).filter(|(_, count)| *count > 0) {
        tally.add_value(position, value, count);
    }
}
