//! Fills one page of a scan. Where it ends is part of the protocol between a gateway and its nodes.

use super::{Goal, Plan, RecordMatches, Scanned, Scanner, SortKey, tally::Tally};
use crate::{
    ListedEntry, assemble,
    event::Event,
    pager::{PAGE_BYTES, share},
};
use cretoai_entry::{Cursor, EntryView};
use cretoai_types::{Hash, Payload};
use std::ops::RangeInclusive;

/// The page of a count ends with the record that brings it to so many values and intervals, or its
/// values to this footprint.
const PAGE_VALUES: usize = 20_000;
const PAGE_VALUE_BYTES: usize = 6 << 20;
/// Up to this budget, the budget itself bounds the unchecked events in parts that a count lists. A
/// larger page ends with [`PAGE_UNCHECKED`] of them. Nodes must agree on both.
const MAX_ORDINARY_BUDGET: u64 = 1 << 19;
const PAGE_UNCHECKED: usize = 4_096;

/// A page that is being filled, record by record.
pub struct ScanPager<'a> {
    scanner: &'a Scanner<'a>,
    spent: u64,
    bytes: usize,
    tally: Tally,
    /// Only a page of entries can end inside a record, so any other just counts these.
    unevaluated: Vec<Cursor>,
    is_ended: bool,
    scanned: Scanned,
}

impl<'a> ScanPager<'a> {
    /// An empty page.
    #[must_use]
    pub fn new(scanner: &'a Scanner<'a>) -> Self {
        let (tally, unevaluated, scanned) = Default::default();
        Self { scanner, spent: 0, bytes: 0, tally, unevaluated, is_ended: false, scanned }
    }

    /// Whether the page takes no further record.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.is_ended || self.scanner.scan.search.cancellation.is_set()
    }

    /// The share of the page that is filled, from 0 to about 1.
    #[must_use]
    pub fn fill(&self) -> f64 {
        let scan = self.scanner.scan;
        share(&[
            (self.scanned.entries.len(), scan.search.scan_limit().saturating_add(1)),
            (self.bytes, PAGE_BYTES),
            (self.tally.len(), PAGE_VALUES),
            (self.tally.bytes(), PAGE_VALUE_BYTES),
            (self.spent as usize, scan.budget as usize),
        ])
    }

    /// Charges a record to the budget. Returns whether that is used up.
    fn spend(&mut self, sequence: u64, weight: u64) -> bool {
        let scan = self.scanner.scan;
        // The cursor's record is free, so that every page advances.
        if weight > 0 && scan.search.cursor.is_none_or(|cursor| cursor.sequence != sequence) {
            self.spent += weight;
            return self.spent >= scan.budget;
        }
        false
    }

    /// Charges the records of a plan to the budget. If that runs out, it returns those that the
    /// budget covers; the page must then end after them.
    pub fn afford(
        &mut self,
        plan: &Plan,
        records: &RangeInclusive<u64>,
    ) -> Option<RangeInclusive<u64>> {
        let (last, _) = *plan.weights.iter().find(|&&(at, weight)| self.spend(at, weight))?;
        let is_descending = self.scanner.scan.search.descending;
        Some(if is_descending { last..=*records.end() } else { *records.start()..=last })
    }

    /// Ends the page after a record, unless it has ended.
    pub fn end_after(&mut self, sequence: u64) {
        let search = &self.scanner.scan.search;
        if !std::mem::replace(&mut self.is_ended, true) {
            self.scanned.next = (sequence != search.last()).then(|| search.end_of(sequence));
        }
    }

    /// Adds the next record. `lookup` returns an executed payload, or `None` if it is pruned. What
    /// cannot be read is skipped, and the page says so.
    ///
    /// Returns the records whose tasks have to run again, in place of all results after this one.
    #[must_use]
    pub fn add<E, L>(
        &mut self,
        mut record: RecordMatches<E>,
        lookup: impl FnMut(Hash) -> Result<Option<Payload>, L>,
    ) -> Option<RangeInclusive<u64>> {
        // Nodes group their records differently, but all must end the page with the same record.
        if let Some(records) = record.merged.take()
            && !self.tally.has_room_for(&record.tally, PAGE_VALUES, PAGE_VALUE_BYTES)
        {
            self.scanner.stop_merging();
            return Some(records);
        }
        let (sequence, weight, rest) = (record.sequence, record.weight, record.rest.take());
        self.add_entries(record, lookup);
        let is_full = self.tally.len() >= PAGE_VALUES || self.tally.bytes() >= PAGE_VALUE_BYTES;
        let scan = self.scanner.scan;
        let lists_too_many = matches!(scan.goal, Goal::Counts(_))
            && scan.budget > MAX_ORDINARY_BUDGET
            && self.scanned.entries.len() >= PAGE_UNCHECKED;
        if self.spend(sequence, weight) || is_full || lists_too_many {
            self.end_after(sequence);
        }
        rest
    }

    /// As [`Self::add`], for a part of a record. Only a full page ends by it.
    pub fn add_entries<E, L>(
        &mut self,
        mut record: RecordMatches<E>,
        mut lookup: impl FnMut(Hash) -> Result<Option<Payload>, L>,
    ) {
        let mut is_unreadable = record.error.is_some();
        for entry in std::mem::take(&mut record.entries) {
            if self.is_ended() {
                break;
            }
            if entry.is_in_parts() {
                is_unreadable |= self.add_in_parts(entry.into(), &mut record, &mut lookup).is_err();
            } else {
                self.push(entry);
            }
        }
        self.scanner.note_listed(self.scanned.entries.len(), self.bytes);
        self.tally.add_record(record.tally, PAGE_VALUE_BYTES);
        if let Goal::Keys(after) = self.scanner.scan.goal {
            let (search, keys) = (&self.scanner.scan.search, &mut self.scanned.keys);
            keys.extend(record.keys.into_iter().filter(|key| {
                after
                    .is_none_or(|after| if search.descending { *key < after } else { *key > after })
            }));
            // The slack makes sorting rare.
            if keys.len() > 2 * search.limit {
                SortKey::keep_first(keys, search.limit, search.descending);
            }
        }
        if self.scanner.scan.goal == Goal::Entries {
            self.unevaluated.extend(record.unevaluated);
        } else {
            self.scanned.counts.unevaluated += record.unevaluated.len() as u64;
        }
        if is_unreadable {
            self.scanned.unreadable.get_or_insert(record.sequence);
        }
    }

    fn add_in_parts<E, L>(
        &mut self,
        entry: EntryView,
        record: &mut RecordMatches<E>,
        lookup: impl FnMut(Hash) -> Result<Option<Payload>, L>,
    ) -> Result<(), L> {
        let (scanner, scan) = (self.scanner, self.scanner.scan);
        let (is_deferred, cancellation) = (scan.search.skip_parts, &scan.search.cancellation);
        if scan.goal == Goal::Fields {
            if scanner.lacks_fields(&entry.topic) {
                let (bytes, mapping) = (assemble(&entry, lookup)?, scanner.mapping());
                Event::with(&entry, bytes.as_deref(), mapping, cancellation, |event| {
                    scanner.probe_event(event);
                });
            }
            return Ok(());
        }
        let bytes =
            if scanner.needs_event(!is_deferred) { assemble(&entry, lookup)? } else { None };
        let is_listed =
            Event::with(&entry, bytes.as_deref(), scanner.mapping(), cancellation, |event| {
                if is_deferred {
                    scanner.judge(event, false) != Some(false)
                } else {
                    record.add_event(scan, event, || scanner.judge(event, true))
                }
            });
        if is_listed {
            self.push(entry.into());
        }
        Ok(())
    }

    fn push(&mut self, entry: ListedEntry) {
        let (scan, entries) = (self.scanner.scan, &mut self.scanned.entries);
        let is_full = entries.len() >= scan.search.scan_limit() || self.bytes >= PAGE_BYTES;
        if is_full && scan.goal == Goal::Entries {
            (self.scanned.next, self.is_ended) = (entries.last().map(ListedEntry::cursor), true);
        } else {
            self.bytes += entry.weight(&scan.search.listing);
            entries.push(entry);
        }
    }

    /// The page.
    #[must_use]
    pub fn finish(mut self) -> Scanned {
        let unevaluated = self.scanned.counts.unevaluated;
        match &self.scanner.scan.goal {
            Goal::Entries | Goal::Keys(_) => {}
            Goal::Counts(grouping) => self.scanned.counts = self.tally.finish(grouping),
            Goal::Fields => self.scanned.fields = self.scanner.fields_by_topic(),
        }
        let (search, next) = (&self.scanner.scan.search, self.scanned.next);
        SortKey::keep_first(&mut self.scanned.keys, search.limit, search.descending);
        // A full page ends with its last match, and the next one counts what follows.
        let is_in_page = |at: &&Cursor| {
            next.is_none_or(|next| if search.descending { **at >= next } else { **at <= next })
        };
        self.scanned.counts.unevaluated =
            unevaluated + self.unevaluated.iter().filter(is_in_page).count() as u64;
        if search.cancellation.is_set() {
            self.scanned.unreadable.get_or_insert(search.from);
        }
        self.scanned
    }
}
