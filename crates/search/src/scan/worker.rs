//! Finds the matches in the records of one task.

use super::{
    Goal, Plan, RecordMatches, Scan, Scanner, Task,
    group_values::{GroupValues, Verdict},
    leaf::Leaf,
    prefilter::Haystack,
    row_values::RowValues,
    task::Work,
};
use crate::{
    PackedPayload, PayloadBuffer, PayloadForm, ScanPayload,
    event::Event,
    index::{
        row_group::{Kind, RecordHead},
        rows::weight,
    },
    listed::{ListedEntry, Lister},
    pager::PAGE_BYTES,
    values,
};
use cretoai_entry::{EntryView, Head};
use std::{borrow::Cow, cell::Cell, ops::RangeInclusive, sync::atomic::Ordering::Relaxed};

/// The most entries that are read at a time, so that a full page ends the reads of a large record.
const READ_ENTRIES: usize = 2_048;
/// A task pauses after the record that brings its counted values to this footprint.
const TASK_BYTES: usize = 2 << 20;
/// Passes the executed payloads of a record to a function, in order: those at some sorted indexes,
/// or all that have a topic.
pub type ReadRecord<'r, E> =
    &'r dyn Fn(u64, Option<&[u32]>, &mut dyn FnMut(ScanPayload<'_>)) -> Result<(), E>;

/// The bytes in which a payload has all text that a test can find.
#[derive(Clone, Copy)]
enum Searchable<'a> {
    Payload(&'a [u8]),
    /// A packed envelope. Its id, digest and size are not searched.
    Packed(&'a dyn PackedPayload),
}

/// The state of one task.
struct Worker<'w, E> {
    scanner: &'w Scanner<'w>,
    read: ReadRecord<'w, E>,
    haystack: Haystack,
    /// The entry that was parsed last.
    view: EntryView,
    /// The memory for the head of a packed payload, and for a rebuilt one.
    buffers: Option<(Vec<u8>, PayloadBuffer)>,
    lister: Lister,
    /// The memory in which the values of an entry are encoded.
    encoded_values: Vec<u8>,
    /// The number of matches, and the size of all but the last.
    matches: usize,
    bytes: usize,
    last_bytes: usize,
}

impl Scanner<'_> {
    /// Runs a task of a plan within some records. The results are in the order of the scan, and end
    /// early only if they overfill a page, name a rest, or are cancelled.
    pub fn run<E>(
        &self,
        plan: &Plan,
        task: &Task,
        records: &RangeInclusive<u64>,
        read: ReadRecord<'_, E>,
    ) -> Vec<RecordMatches<E>> {
        let (haystack, view, lister) = Default::default();
        let [matches, last_bytes] = self.listed.each_ref().map(|sum| sum.load(Relaxed));
        let mut worker = Worker {
            scanner: self,
            read,
            haystack,
            view,
            buffers: None,
            lister,
            encoded_values: Vec::new(),
            matches,
            bytes: 0,
            last_bytes,
        };
        let encoded = match &task.0 {
            Work::Rows(encoded) => encoded,
            Work::Record(sequence) => return vec![worker.record(*sequence)],
        };
        let results = encoded.with_rows(|mut group| {
            self.add_traits(plan, &mut group);
            worker.rows(plan, &GroupValues::new(self, &group, &plan.columns), records)
        });
        // The checksum was right, so no rebuilt summary would do better.
        results.unwrap_or_else(|_| {
            let own = task.records().filter(|sequence| records.contains(sequence));
            let mut results: Vec<_> = own.map(|sequence| worker.record(sequence)).collect();
            results.iter_mut().for_each(|result| result.weight = 0);
            worker.order(&mut results);
            results
        })
    }
}

impl<E> Worker<'_, E> {
    fn order<T>(&self, ascending: &mut [T]) {
        if self.scanner.scan.search.descending {
            ascending.reverse();
        }
    }

    /// Whether it has a match that no page can hold after the others, or its caller has left.
    fn is_done(&self) -> bool {
        let search = &self.scanner.scan.search;
        self.matches > search.scan_limit()
            || self.bytes >= PAGE_BYTES
            || search.cancellation.is_set()
    }

    fn note_matches(&mut self, entries: &[ListedEntry]) {
        for entry in entries.iter().filter(|entry| !entry.is_in_parts()) {
            self.matches += 1;
            self.bytes += self.last_bytes;
            self.last_bytes = entry.weight(&self.scanner.scan.search.listing);
        }
    }

    fn record(&mut self, sequence: u64) -> RecordMatches<E> {
        let (search, mut result) =
            (&self.scanner.scan.search, RecordMatches::unchecked(sequence, Vec::new()));
        let read = (self.read)(sequence, None, &mut |payload| {
            self.parse_if(
                payload,
                None,
                |_, _| true,
                |worker, payload, bytes| {
                    result.weight += weight(&worker.view);
                    if search.has_topic(&worker.view.topic) && search.is_ahead(payload.at) {
                        worker.entry(payload, bytes, None, false, &mut result);
                    }
                },
            );
        });
        self.order(&mut result.entries);
        RecordMatches { error: read.err(), ..result }
    }

    fn rows(
        &mut self,
        plan: &Plan,
        values: &GroupValues<'_>,
        records: &RangeInclusive<u64>,
    ) -> Vec<RecordMatches<E>> {
        let (search, all) = (&self.scanner.scan.search, &values.group.records[..]);
        let all = &all[..all.partition_point(|record| record.sequence <= *records.end())];
        let mut left = &all[all.partition_point(|record| record.sequence < *records.start())..];
        let (verdicts, may_merge) = (values.verdicts(plan), self.scanner.may_merge.load(Relaxed));
        let is_decided = |record: &&RecordHead| {
            may_merge && !Verdict::any_needs_event(&verdicts[record.rows.clone()])
        };
        let row_values = (self.scanner.scan.listed_columns())
            .map(|columns| RowValues::new(values, columns, &self.scanner.projection.listed));
        let (mut results, mut counted_bytes) = (Vec::<RecordMatches<E>>::new(), 0);
        while let Some(record) = if search.descending { left.last() } else { left.first() } {
            let (sequence, (first, last)) = (record.sequence, records.clone().into_inner());
            let rest = if search.descending { first..=sequence } else { sequence..=last };
            if let Some(previous) = results.last_mut().filter(|_| counted_bytes >= TASK_BYTES) {
                previous.rest = Some(rest);
                break;
            }
            // The records up to the next one that needs an event share a tally.
            let batch;
            if search.descending {
                let length = left.iter().rev().take_while(is_decided).count().max(1);
                (left, batch) = left.split_at(left.len() - length);
            } else {
                (batch, left) = left.split_at(left.iter().take_while(is_decided).count().max(1));
            }
            let mut result = RecordMatches::unchecked(sequence, Vec::new());
            let counted = Verdict::countable_rows(&verdicts, batch);
            values.count(batch, &counted, &mut result);
            let wanted = self.wanted_rows(values, record, &verdicts);
            if !counted.is_empty() || !wanted.is_empty() {
                result.merged = (batch.len() > 1).then_some(rest);
                result.error =
                    self.read_rows(values, row_values.as_ref(), record, &wanted, &mut result).err();
                result.tally.trim_record();
                counted_bytes += result.tally.bytes();
                results.push(result);
            }
            if self.is_done() {
                break;
            }
        }
        results
    }

    /// Returns the rows of a record whose payloads are needed, each with whether it is known to match.
    fn wanted_rows(
        &self,
        values: &GroupValues<'_>,
        record: &RecordHead,
        verdicts: &[Verdict],
    ) -> Vec<(usize, bool)> {
        let scanner = self.scanner;
        // A sample of fields depends on what the earlier rows have shown, so it goes row by row.
        let may_add_field = |row: usize| {
            let judge = |leaf: &Leaf| values.judge(leaf, record, row);
            scanner.screen(values.group.kind(row).topic, judge).is_none()
        };
        let rows = record.rows.clone().filter(|row| verdicts[*row].needs_event());
        rows.filter(|row| scanner.scan.goal != Goal::Fields || may_add_field(*row))
            .map(|row| (row, verdicts[row] == Verdict::MATCH))
            .collect()
    }

    fn read_rows(
        &mut self,
        values: &GroupValues<'_>,
        row_values: Option<&RowValues<'_, '_>>,
        record: &RecordHead,
        mut wanted: &[(usize, bool)],
        result: &mut RecordMatches<E>,
    ) -> Result<(), E> {
        let Scan { search, goal, .. } = self.scanner.scan;
        while !wanted.is_empty() && !self.is_done() {
            let is_listing =
                *goal == Goal::Entries && wanted.iter().all(|(.., is_match)| *is_match);
            let room =
                if is_listing { search.scan_limit() + 1 - self.matches } else { READ_ENTRIES };
            let chunk;
            (chunk, wanted) = if search.descending {
                let (rest, chunk) = wanted.split_at(wanted.len().saturating_sub(room));
                (chunk, rest)
            } else {
                wanted.split_at(room.min(wanted.len()))
            };
            let cursor = |row: &usize| values.group.cursor(record, *row);
            let start = result.entries.len();

            // A match whose row has all values of the listing needs no event.
            let mut unlisted = Cow::Borrowed(chunk);
            if let Some(row_values) = row_values {
                unlisted.to_mut().retain(|(row, is_match)| {
                    let encoded = &mut self.encoded_values;
                    let is_listed = *is_match && row_values.encode(record, *row, encoded).is_some();
                    if is_listed {
                        let entry = self.lister.list_values(cursor(row), record.time_ms, encoded);
                        result.entries.push(entry);
                    }
                    !is_listed
                });
            }

            let indexes: Vec<u32> = unlisted.iter().map(|(row, ..)| cursor(row).index).collect();
            let (mut rows, mut read) = (unlisted.iter(), Ok(()));
            if !indexes.is_empty() {
                read = (self.read)(result.sequence, Some(&indexes), &mut |payload| {
                    if let Some(own) = rows.find(|(row, ..)| cursor(row) == payload.at) {
                        self.payload(payload, values, record, *own, result);
                    }
                });
            }

            if row_values.is_some() {
                result.entries[start..].sort_by_key(ListedEntry::cursor);
            }
            self.order(&mut result.entries[start..]);
            read?;
            self.note_matches(&result.entries[start..]);
        }
        Ok(())
    }

    /// Loads a payload into `view` and passes it to `then` with its event, unless it is a part.
    ///
    /// `is_wanted` decides first, by the pieces of the payload that may have searchable text. A
    /// packed payload is rebuilt only if it has an unusual form, or if the scan needs its digest.
    /// `kind` is that of its row, if it has one.
    fn parse_if(
        &mut self,
        payload: ScanPayload<'_>,
        kind: Option<&Kind<'_>>,
        is_wanted: impl FnOnce(&mut Haystack, Searchable<'_>) -> bool,
        then: impl FnOnce(&mut Self, ScanPayload<'_>, Option<&[u8]>),
    ) {
        let (searchable, packed) = match payload.form {
            PayloadForm::Packed(packed) => (Searchable::Packed(packed), Some(packed)),
            PayloadForm::Whole(whole) => (Searchable::Payload(&whole.data), None),
        };
        if !is_wanted(&mut self.haystack, searchable) {
            return;
        }
        let (mut text, mut buffer) = self.buffers.take().unwrap_or_default();
        let usual = packed.filter(|_| !self.scanner.reads_digests).and_then(|packed| {
            text.clear();
            packed.write_head(&mut text);
            let head = Head::parse(&text)?;
            let event = if kind.is_some_and(Kind::is_valid_json) && !packed.is_text() {
                head.valid_json_event(packed.data())?.into()
            } else {
                head.event(packed.data(), packed.is_text())?
            };
            Some((event, head, packed.topic()?))
        });
        if let Some((event, head, topic)) = usual {
            let size = event.len() as u64;
            self.view.load_head(payload.at, payload.time_ms, topic.as_str(), &head, size);
            then(self, payload, Some(&event));
        } else {
            let whole = buffer.load(payload);
            if let Some(event) = whole.parse_into(&mut self.view) {
                then(self, whole.into(), event.as_deref());
            }
        }
        self.buffers = Some((text, buffer));
    }

    fn payload(
        &mut self,
        payload: ScanPayload<'_>,
        values: &GroupValues<'_>,
        record: &RecordHead,
        (row, is_match): (usize, bool),
        result: &mut RecordMatches<E>,
    ) {
        let (scanner, kind) = (self.scanner, values.group.kind(row));
        let verdict = Cell::new(is_match.then_some(true));
        let is_wanted = |haystack: &mut Haystack, searchable: Searchable<'_>| {
            if scanner.has_needles && !is_match {
                let haystack = match searchable {
                    _ if kind.is_in_parts || kind.has(Kind::ENCODED) => None,
                    Searchable::Payload(data) => haystack.load(&[data]),
                    // A malformed envelope is a raw payload, all of whose bytes are its event.
                    Searchable::Packed(_) if kind.sender.is_none() => None,
                    Searchable::Packed(packed) if !scanner.reads_head => {
                        haystack.load(&[packed.data()])
                    }
                    Searchable::Packed(packed) => {
                        let [before, subject, after] = packed.members();
                        haystack.load(&[before, subject, after, b":", packed.data()])
                    }
                };
                let judge = |leaf: &Leaf| {
                    values.judge(leaf, record, row).or_else(|| leaf.judge_bytes(kind, haystack))
                };
                verdict.set(scanner.screen(kind.topic, judge));
            }
            verdict.get() != Some(false)
        };
        self.parse_if(payload, Some(kind), is_wanted, |worker, payload, bytes| {
            let is_match = verdict.get() == Some(true);
            if is_match && values.is_countable(row) {
                values.count(std::slice::from_ref(record), &[row as u32], result);
            } else {
                worker.entry(payload, bytes, Some(kind), is_match, result);
            }
        });
    }

    /// Judges the entry in `view`. `kind` is that of its row, if it has one.
    fn entry(
        &mut self,
        payload: ScanPayload<'_>,
        bytes: Option<&[u8]>,
        kind: Option<&Kind<'_>>,
        is_match: bool,
        result: &mut RecordMatches<E>,
    ) {
        let (scanner, entry, is_in_parts) = (self.scanner, &self.view, self.view.parts.is_some());
        let (mapping, cancellation) = (scanner.mapping(), &scanner.scan.search.cancellation);
        let is_listed = Event::with(entry, bytes, mapping, cancellation, |event| {
            if kind.is_some_and(|kind| !kind.has(Kind::LAYERED)) {
                event.view.assume_flat();
            }
            match &scanner.scan.goal {
                _ if is_in_parts => true,
                Goal::Fields => {
                    scanner.probe_event(event);
                    false
                }
                _ => {
                    let judge = || if is_match { Some(true) } else { scanner.judge(event, true) };
                    result.add_event(scanner.scan, event, judge)
                }
            }
        });
        if is_listed {
            result.entries.push(self.list(payload, bytes));
        }
    }

    /// Lists the entry in `view`, by its values if the scan asks for those and they are small.
    fn list(&mut self, payload: ScanPayload<'_>, bytes: Option<&[u8]>) -> ListedEntry {
        let (scan, mapping, encoded) =
            (self.scanner.scan, self.scanner.mapping(), &mut self.encoded_values);
        if let Some(columns) = scan.listed_columns().filter(|_| self.view.parts.is_none()) {
            encoded.clear();
            let written = values::encode_all(&self.view, bytes, columns, mapping, encoded);
            if written.is_ok() {
                return self.lister.list_values(payload.at, payload.time_ms, encoded);
            }
        }
        self.lister.list(payload, &self.view, bytes, &scan.search.listing)
    }
}
