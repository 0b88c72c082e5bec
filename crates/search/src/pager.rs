//! Fills one page from candidates. Where a page ends is part of the protocol between a gateway and
//! its nodes, so none of the limits here may change.
//!
//! The verdict on an entry is that of a scan. What remains beside scans is the choice of candidates
//! by postings and the end of a page: a gateway compares these pages, also across two releases.

use crate::{
    EventFilter, Fields, GroupHead, Mapping, Part, RowFields, Search,
    event::Event,
    index::{
        part::MAX_PREFETCHED,
        terms::{Clause, Term, clauses, remapped, terms},
    },
    language::{Expr, Test},
};
use cretoai_entry::{Content, Cursor, EntryView, MAX_EVENT_BYTES, Stored, read, sha256};
use cretoai_intake::Field;
use cretoai_types::{Hash, Payload};
use std::{convert::Infallible, io, ops::RangeInclusive};

/// A page ends once its events have so many bytes. That is checked before each record, and after
/// each group of matches in a record.
pub(crate) const PAGE_BYTES: usize = 2 << 20;
const GROUP: usize = 32;
/// A page also ends once the filters without an index have rejected so many entries or bytes.
/// An event in parts counts towards the bytes even if it matches.
const SCAN_ENTRIES: usize = 2_000;
const SCAN_BYTES: usize = 8 << 20;

/// Returns the largest share that some amounts have of their limits.
pub(crate) fn share(amounts: &[(usize, usize)]) -> f64 {
    amounts.iter().map(|&(amount, limit)| amount as f64 / limit as f64).fold(0.0, f64::max)
}

/// The result of a [`Search`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found<E = EntryView> {
    /// The entries, in the order of the search.
    pub entries: Vec<E>,
    /// The cursor from which the search continues, unless it has reached the end of its range.
    pub next: Option<Cursor>,
    /// The first record that was skipped because it is damaged.
    pub unreadable: Option<u64>,
    /// The events up to `next` whose result depends on what a budget or a bound left unread.
    pub unevaluated: u64,
}

impl<E> Found<E> {
    /// The same page with its entries in another form.
    #[must_use]
    pub fn convert<T: From<E>>(self) -> Found<T> {
        let Self { entries, next, unreadable, unevaluated } = self;
        Found { entries: entries.into_iter().map(T::from).collect(), next, unreadable, unevaluated }
    }
}

/// A page that is being filled.
pub struct Pager<'a> {
    search: &'a Search,
    clauses: Vec<Clause<'a>>,
    /// The terms of the entries whose time the index may not have.
    untimed: Vec<Term<'a>>,
    /// The filters on the entry and its fields, and those on the content of its event.
    field_tests: Expr<Test>,
    content_tests: Expr<Test>,
    reads_events: bool,
    bytes: usize,
    rejected: usize,
    scanned_bytes: usize,
    /// The unevaluated events up to the last match. A full page ends there.
    unevaluated_before: u64,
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
            untimed: remapped(&search.event, Field::Time),
            field_tests: search.all_of(search.field_tests()),
            content_tests: search.all_of(search.content_tests()),
            reads_events,
            bytes: 0,
            rejected: 0,
            scanned_bytes: 0,
            unevaluated_before: 0,
            found: Found::default(),
        }
    }

    /// The share of the page that is filled, from 0 to about 1.
    #[must_use]
    pub fn fill(&self) -> f64 {
        share(&[
            (self.found.entries.len(), self.search.limit.saturating_add(1)),
            (self.bytes, PAGE_BYTES),
            (self.rejected, SCAN_ENTRIES),
            (self.scanned_bytes, SCAN_BYTES),
        ])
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

    /// The positions in some records of a part that may match, in ascending order. A part of
    /// another version of the profiles rules out nothing by derived fields.
    ///
    /// # Errors
    /// The part cannot be read.
    pub fn candidates(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
    ) -> io::Result<Vec<Cursor>> {
        let postings = |terms: &mut dyn Iterator<Item = &Term<'_>>| {
            let mut union = Vec::new();
            for term in terms {
                union.extend(positions(part, term, records)?);
            }
            Ok::<_, io::Error>(union)
        };
        let usable =
            || self.clauses.iter().filter(|clause| part.is_current() || !clause.is_derived);
        // The first clause is the rarest, and mostly leaves nothing for the others.
        if let Some(first) = usable().next() {
            let terms = first.terms.iter().chain(first.is_derived.then_some(&Term::UNINDEXED));
            let hashes = terms.take(MAX_PREFETCHED).map(|term| term.hash(&part.extent().seed));
            part.prefetch(&Vec::from_iter(hashes), &[])?;
        }
        let mut common: Option<Vec<Cursor>> = None;
        // Returns whether any position is left.
        let mut narrow = |mut union: Vec<Cursor>| {
            union.sort();
            union.dedup();
            match &mut common {
                Some(common) => common.retain(|at| union.binary_search(at).is_ok()),
                None => common.insert(union).retain(|at| self.search.is_ahead(*at)),
            }
            common.as_ref().is_some_and(|common| !common.is_empty())
        };
        let (unindexed, mut is_narrowed) = (Term::UNINDEXED, false);
        for clause in usable() {
            let unknown = clause.is_derived.then_some(&unindexed);
            if !narrow(postings(&mut clause.terms.iter().chain(unknown))?) {
                return Ok(Vec::new());
            }
            is_narrowed = true;
        }
        if self.search.topics.is_some() && !self.search.topic_prefixes.is_empty() {
            let mut topics = part.topics()?;
            topics.retain(|topic| self.search.has_topic(topic));
            let terms: Vec<Term<'_>> = topics.iter().map(|topic| Term::topic(topic)).collect();
            narrow(postings(&mut terms.iter())?);
            is_narrowed = true;
        }
        if let Some(period) = self.search.event.period().filter(|_| part.is_current()) {
            let mut union = postings(&mut self.untimed.iter().chain([&unindexed]))?;
            part.event_times(records, &period, &mut |_, at, _| union.push(at))?;
            narrow(union);
        } else if !is_narrowed {
            narrow(postings(&mut [Term::ANY].iter())?);
        }
        Ok(common.unwrap_or_default())
    }

    /// Takes the next entry in the order of the search. Entries that are no candidates may be
    /// offered or left out: the page is the same. An event in parts matches no filter on content.
    pub fn offer(&mut self, entry: EntryView) {
        self.offer_with(entry, |_| Ok::<_, Infallible>(None));
    }

    /// As [`Self::offer`], but reads an event in parts if a filter needs it. `lookup` returns the
    /// executed payload with an id, or `None` if it is pruned.
    pub fn offer_with<E>(
        &mut self,
        entry: EntryView,
        mut lookup: impl FnMut(Hash) -> Result<Option<Payload>, E>,
    ) {
        if self.found.next.is_some() || !self.search.is_ahead(entry.cursor()) {
            return;
        }
        let (filter, at) = (&self.search.event, entry.cursor());
        let (cancellation, mut unreadable) = (&self.search.cancellation, None);
        let mut read_parts = || {
            assemble(&entry, &mut lookup).unwrap_or_else(|_| {
                unreadable = Some(at.sequence);
                None
            })
        };
        let is_assembled = entry.parts.is_some() && filter.reads_fields();
        let mut event = if is_assembled { read_parts() } else { entry.event() };
        let fields = if self.reads_events {
            Fields::of_entry_until(&entry, event.as_deref(), Mapping::default(), cancellation)
        } else {
            Fields::default()
        };
        let is_indexed = self.is_named(&entry, event.as_deref(), &fields);
        let (mut verdict, mut is_unevaluated) = if is_indexed {
            self.judge(&self.field_tests, &entry, event.as_deref(), Some(fields))
        } else {
            (Some(false), false)
        };
        let is_skipped = self.search.skip_parts && entry.parts.is_some();
        let is_open = verdict != Some(false) || is_unevaluated;
        let reads_content = is_open && filter.reads_content() && !is_skipped;
        if reads_content {
            if entry.parts.is_some() && !is_assembled {
                event = read_parts();
            }
            let (content, is_unread) =
                self.judge(&self.content_tests, &entry, event.as_deref(), None);
            is_unevaluated = is_unread || (is_unevaluated && content != Some(false));
            if verdict != Some(false) && content != Some(true) {
                verdict = content;
            }
        }
        if cancellation.is_set() {
            (self.found.next, unreadable) = (Some(at), Some(at.sequence));
        }
        self.found.unreadable = self.found.unreadable.or(unreadable);
        if !is_indexed {
            return;
        }
        if entry.parts.is_some() && (is_assembled || reads_content) {
            // As `size`, in Base64.
            self.scanned_bytes += entry.size.unwrap_or(0) as usize / 3 * 4;
        }
        let size = entry.data.as_ref().map_or(0, String::len);
        self.found.unevaluated += u64::from(is_unevaluated);
        if verdict == Some(true) {
            self.push(entry, size);
        } else {
            self.rejected += 1;
            self.scanned_bytes += size;
        }
        if self.rejected >= SCAN_ENTRIES || self.scanned_bytes >= SCAN_BYTES {
            self.found.next.get_or_insert(at);
        }
    }

    /// Tests an entry, and also returns whether it counts as unevaluated. `shipped` are its fields
    /// by the shipped profiles, if the caller has them.
    fn judge(
        &self,
        tests: &Expr<Test>,
        entry: &EntryView,
        bytes: Option<&[u8]>,
        shipped: Option<Fields>,
    ) -> (Option<bool>, bool) {
        let EventFilter { rules, profiles, ignores_bounds, .. } = &self.search.event;
        Event::with(entry, bytes, Mapping { rules, profiles }, &self.search.cancellation, |event| {
            if let Some(fields) = shipped.filter(|_| rules.is_empty() && profiles.is_empty()) {
                event.fields.get_or_init(|| fields);
            }
            event.decide(*ignores_bounds, || tests.eval(&|test| event.passes(test)))
        })
    }

    /// Whether every index names the entry as a candidate. No other entry may affect the page.
    fn is_named(&self, entry: &EntryView, event: Option<&[u8]>, fields: &Fields) -> bool {
        let own: Vec<Term<'_>> = terms(entry, event, fields).collect();
        let has_any = |terms: &[Term<'_>]| terms.iter().any(|term| own.contains(term));
        // An event that is too deeply wrapped matches no further term, but may be unevaluated.
        let is_open = fields.is_too_deep && !self.search.event.ignores_bounds;
        let fits = |clause: &Clause<'_>| has_any(&clause.terms) || (clause.is_derived && is_open);
        self.search.has_topic(&entry.topic)
            && self.clauses.iter().all(fits)
            && self.search.event.period().is_none_or(|period| {
                fields.time_ms.is_some_and(|time| period.contains(&time)) || has_any(&self.untimed)
            })
    }

    /// As [`Self::offer_with`], for callers that must not skip an event.
    ///
    /// # Errors
    /// That of `lookup`.
    pub fn try_offer<E>(
        &mut self,
        entry: EntryView,
        mut lookup: impl FnMut(Hash) -> Result<Option<Payload>, E>,
    ) -> Result<(), E> {
        let mut result = Ok(());
        self.offer_with(entry, |id| lookup(id).map_err(|error| result = Err(error)));
        result
    }

    fn push(&mut self, entry: EntryView, size: usize) {
        let entries = &mut self.found.entries;
        let in_record =
            || entries.iter().rev().take_while(|it| it.sequence == entry.sequence).count();
        if entries.len() == self.search.limit
            || (self.bytes >= PAGE_BYTES && in_record() % GROUP == 0)
        {
            self.found.next = entries.last().map(EntryView::cursor);
            self.found.unevaluated = self.unevaluated_before;
        } else {
            self.unevaluated_before = self.found.unevaluated;
            self.bytes += size;
            entries.push(entry);
        }
    }
}

/// The positions in some records of a part that may have a term.
fn positions(
    part: &dyn Part,
    term: &Term<'_>,
    records: &RangeInclusive<u64>,
) -> io::Result<Vec<Cursor>> {
    let postings = part.postings(term.hash(&part.extent().seed), records)?;
    if !term.is_in_rows() || postings.is_empty() {
        return Ok(postings);
    }
    let has_posting = |first: u64, last: u64| {
        let next = postings.get(postings.partition_point(|at| at.sequence < first));
        next.is_some_and(|at| at.sequence <= last)
    };
    let (is_wanted, mut found) = (|head: &GroupHead| has_posting(head.first, head.last), vec![]);
    for group in part.row_groups(records, RowFields::default(), &is_wanted)? {
        group.with_rows(|group| {
            let may_have: Vec<bool> = group.kinds.iter().map(|kind| term.may_be_in(kind)).collect();
            for record in group.records.iter().filter(|own| has_posting(own.sequence, own.sequence))
            {
                let rows =
                    record.rows.clone().filter(|row| may_have[group.kind_codes[*row] as usize]);
                found.extend(rows.map(|row| group.cursor(record, row)));
            }
        })?;
    }
    Ok(found)
}

/// The event of an entry that is stored in parts, unless one of them is pruned. `lookup` is as
/// for [`Pager::offer_with`].
///
/// # Errors
/// That of `lookup`.
pub fn assemble<E>(
    view: &EntryView,
    mut lookup: impl FnMut(Hash) -> Result<Option<Payload>, E>,
) -> Result<Option<Vec<u8>>, E> {
    // The caller may have no right to read other topics.
    let is_own = |it: &Payload| it.topic.as_ref().is_some_and(|topic| topic.as_str() == view.topic);
    let mut stored = |id| lookup(id).map(|found| read(&found.filter(is_own)?.data));
    let Ok(id) = view.id.parse() else { return Ok(None) };
    let Some(Stored::Entry(entry)) = stored(id)? else { return Ok(None) };
    let Content::Parts { size, ids } = &entry.content else { return Ok(None) };
    let mut event = Vec::with_capacity(MAX_EVENT_BYTES.min(*size));
    for id in ids {
        match stored(*id)? {
            Some(Stored::Part(part)) if event.len() + part.data.len() <= *size => {
                event.extend(part.data)
            }
            _ => return Ok(None),
        }
    }
    Ok((event.len() == *size && sha256(&event) == entry.digest).then_some(event))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_entry::Metadata;
    use std::collections::HashMap;

    #[test]
    fn content_filters_read_parts_within_the_scan_limit_and_the_topic() {
        let event = format!(r#"{{"pad":"{}","last":"Needle"}}"#, "x".repeat(200_000));
        let mut stored = HashMap::new();
        let mut store = |data: Vec<u8>| {
            let (id, topic) = (Hash::of_bytes(&data), "t".parse().ok());
            stored.insert(id, Payload { key: [0; 16], valid_until_ms: 0, topic, data });
            id
        };
        let metadata = Metadata::default();
        let parts: Vec<Hash> = metadata.parts(event.as_bytes()).map(&mut store).collect();
        let id = store(metadata.in_parts(event.as_bytes(), &parts));
        // `last` is the result of the lookup of the last part.
        let page = |event: &EventFilter, count: u64, last: Result<Option<Payload>, ()>| {
            let search = Search { event: event.clone(), limit: 100, ..Search::default() };
            let mut pager = Pager::new(&search);
            for sequence in 1..=count {
                let at = Cursor { sequence, index: 0 };
                let entry = EntryView::new(&id, at, 0, "t", &stored[&id].data).unwrap();
                pager.offer_with(entry, |id| {
                    if id == parts[2] { last.clone() } else { Ok(stored.get(&id).cloned()) }
                });
            }
            let Found { entries, next, unreadable, .. } = pager.found;
            (entries.len(), next.map(|at| at.sequence), unreadable)
        };
        let text = |text: &str| EventFilter { contains: Some(text.into()), ..Default::default() };
        let field =
            EventFilter { values: vec![("last".into(), "Needle".into())], ..Default::default() };
        let last = || stored[&parts[2]].clone();
        assert_eq!(page(&text("needle"), 1, Ok(Some(last()))), (1, None, None));
        assert_eq!(page(&text("absent"), 1, Ok(Some(last()))), (0, None, None));
        assert_eq!(page(&field, 40, Ok(Some(last()))), (32, Some(32), None));
        assert_eq!(page(&field, 1, Ok(Some(Payload { topic: None, ..last() }))), (0, None, None));
        assert_eq!(page(&field, 1, Ok(None)), (0, None, None));
        assert_eq!(page(&field, 1, Err(())), (0, None, Some(1)));
    }

    #[test]
    fn contains_ignores_colour_codes() {
        let mut search = Search::default();
        search.event.contains = Some("error: disk".into());
        let pager = Pager::new(&search);
        for (event, expected) in [
            ("\x1b[1;31mERROR\x1b[0m: disk full", true),
            ("error: \x1b[38:5:9m\x1b[Kdisk\x1b[m", true),
            (r#"{"log":"\u001b[31merror\u001b[0m: disk"}"#, true),
            ("error[0m: disk", false),
            ("error: \x1b[1disk\x1b[", false),
        ] {
            let (entry, bytes) = (EntryView::default(), Some(event.as_bytes()));
            let found = pager.judge(&pager.content_tests, &entry, bytes, None);
            assert_eq!(found.0, Some(expected), "{event:?}");
        }
    }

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
