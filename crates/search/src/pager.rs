//! Fills one page from candidates. Where a page ends is part of the protocol between a gateway and
//! its nodes, so none of the limits here may change.

use crate::{
    EventFilter, Fields, Part, Search,
    terms::{Term, clauses, terms},
};
use cretoai_entry::{Cursor, EntryView};
use std::{io, ops::RangeInclusive};

/// A page ends once its events have so many bytes. That is checked before each record, and after
/// each group of matches in a record.
const PAGE_BYTES: usize = 2 << 20;
const GROUP: usize = 32;
/// A page also ends once the filters without an index have rejected so many entries or bytes.
const SCAN_ENTRIES: usize = 2_000;
const SCAN_BYTES: usize = 8 << 20;

/// The result of a [`Search`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The entries, in the order of the search.
    pub entries: Vec<EntryView>,
    /// The cursor from which the search continues, unless it has reached the end of its range.
    pub next: Option<Cursor>,
    /// The first record that was skipped because it is damaged.
    pub unreadable: Option<u64>,
}

/// A page that is being filled.
pub struct Pager<'a> {
    search: &'a Search,
    clauses: Vec<Vec<Term>>,
    reads_events: bool,
    bytes: usize,
    rejected: usize,
    rejected_bytes: usize,
    /// The page so far. It is full once it has a `next`.
    pub found: Found,
}

impl<'a> Pager<'a> {
    /// An empty page.
    #[must_use]
    pub fn new(search: &'a Search) -> Self {
        let (clauses, reads_events) = (clauses(search), search.event != EventFilter::default());
        Self {
            search,
            clauses,
            reads_events,
            bytes: 0,
            rejected: 0,
            rejected_bytes: 0,
            found: Found::default(),
        }
    }

    /// The records that remain after the search's cursor.
    #[must_use]
    pub fn records(&self) -> RangeInclusive<u64> {
        let Search { from, to, cursor, descending, .. } = *self.search;
        match cursor {
            Some(cursor) if descending => from..=to.min(cursor.sequence),
            Some(cursor) => from.max(cursor.sequence)..=to,
            None => from..=to,
        }
    }

    fn is_ahead(&self, at: Cursor) -> bool {
        self.search
            .cursor
            .is_none_or(|cursor| if self.search.descending { at < cursor } else { at > cursor })
    }

    /// The positions in some records of a part that may match, in ascending order.
    ///
    /// # Errors
    /// The part cannot be read.
    pub fn candidates(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
    ) -> io::Result<Vec<Cursor>> {
        let mut common: Option<Vec<Cursor>> = None;
        for clause in &self.clauses {
            let mut union = Vec::new();
            for term in clause {
                union.extend(part.postings(term.hash(&part.extent().seed), records)?);
            }
            union.sort();
            union.dedup();
            match &mut common {
                Some(common) => common.retain(|at| union.binary_search(at).is_ok()),
                None => common.insert(union).retain(|at| self.is_ahead(*at)),
            }
            if common.as_ref().is_some_and(Vec::is_empty) {
                break;
            }
        }
        Ok(common.unwrap_or_default())
    }

    /// Takes the next entry in the order of the search. Entries that are no candidates may be
    /// offered or left out: the page is the same.
    pub fn offer(&mut self, entry: EntryView) {
        if self.found.next.is_some() || !self.is_ahead(entry.cursor()) {
            return;
        }
        let fields = if self.reads_events { Fields::of(&entry, &[]) } else { Fields::default() };
        let own = terms(&entry, &fields);
        if !self.clauses.iter().all(|clause| clause.iter().any(|term| own.contains(term))) {
            return;
        }
        let size = entry.data.as_ref().map_or(0, String::len);
        if !self.search.event.matches(&entry, fields) {
            self.rejected += 1;
            self.rejected_bytes += size;
            if self.rejected >= SCAN_ENTRIES || self.rejected_bytes >= SCAN_BYTES {
                self.found.next = Some(entry.cursor());
            }
            return;
        }
        let entries = &mut self.found.entries;
        let in_record =
            || entries.iter().rev().take_while(|it| it.sequence == entry.sequence).count();
        if entries.len() == self.search.limit
            || (self.bytes >= PAGE_BYTES && in_record() % GROUP == 0)
        {
            self.found.next = entries.last().map(EntryView::cursor);
        } else {
            self.bytes += size;
            entries.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(search: &Search, per_record: u32, size: usize) -> (usize, Option<String>) {
        let mut pager = Pager::new(search);
        for number in 0..2_100 {
            let (sequence, index) = ((1 + number / per_record).into(), number % per_record);
            pager.offer(EntryView {
                sequence,
                index,
                data: Some("A".repeat(size)),
                ..EntryView::default()
            });
        }
        (pager.found.entries.len(), pager.found.next.map(|next| next.to_string()))
    }

    #[test]
    fn pages_end_at_fixed_positions() {
        let mut search = Search { limit: 2_100, ..Search::default() };
        assert_eq!(end(&search, 100, 4), (2_100, None));
        assert_eq!(end(&search, 100, 50_000), (64, Some("1-63".into())));
        assert_eq!(end(&search, 5, 50_000), (45, Some("9-4".into())));
        search.event.contains = Some("absent".into());
        assert_eq!(end(&search, 100, 4), (0, Some("20-99".into())));
    }
}
