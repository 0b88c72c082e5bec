//! Finds the matches in the records of one task. Several threads share a scanner.

use super::{
    Goal, Grouping, PackedPayload, PayloadBuffer, PayloadForm, Plan, Scan, ScanPayload, SortKey,
    Task, leaf::Leaf, prefilter::Haystack, tally::Tally, task::Work,
};
use crate::{
    Field, Mapping,
    event::Event,
    language::{Expr, Predicate, Test},
    listed::{ListedEntry, Lister},
    pager::PAGE_BYTES,
    rows::{Kind, Row, RowGroup, weight},
};
use cretoai_entry::{Cursor, EntryView, Head};
use cretoai_intake::profile::Profile;
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// The most entries that are read at a time, so that a full page ends the reads of a large record.
const READ_ENTRIES: usize = 2_048;
/// A task pauses after the record that brings its counted values to this footprint.
const TASK_BYTES: usize = 2 << 20;
/// Only so many tests of a long query use the filters of words. Each costs reads of every summary,
/// which for a history reader are requests to a bucket.
const MAX_FILTERED_LEAVES: usize = 128;

/// Passes the executed payloads of a record to a function, in order: those at some sorted indexes,
/// or all that have a topic.
pub type ReadRecord<'r, E> =
    &'r dyn Fn(u64, Option<&[u32]>, &mut dyn FnMut(ScanPayload<'_>)) -> Result<(), E>;

/// What a scan found in one record.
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
    pub rest: Option<RangeInclusive<u64>>,
    /// Why it could not be read.
    pub error: Option<E>,
}

impl<E> RecordMatches<E> {
    /// Entries in parts that a node has returned unchecked.
    #[must_use]
    pub fn unchecked(sequence: u64, entries: Vec<ListedEntry>) -> Self {
        let (tally, keys, unevaluated) = Default::default();
        Self { sequence, weight: 0, entries, tally, keys, unevaluated, rest: None, error: None }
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
                self.keys.extend(event.fields().time_ms.map(|time_ms| SortKey { time_ms, at }));
            }
            _ => return None,
        }
        Some(false)
    }
}

/// A compiled [`Scan`], for one page.
pub struct Scanner<'a> {
    pub(super) scan: &'a Scan,
    pub(super) expr: Expr<Leaf>,
    has_needles: bool,
    /// Whether a test or a count needs the digests of events, which a packed payload lacks.
    reads_digests: bool,
    /// Whether a needle may lie in the envelope around an event.
    reads_head: bool,
    /// For [`Goal::Fields`], a test of each field's existence.
    probes: Vec<Leaf>,
    /// By topic, the numbers of the probes that an entry has passed.
    seen: Mutex<BTreeMap<String, BTreeSet<usize>>>,
    /// The number and the weight of the page's entries so far. A task lists only what can follow.
    listed: [AtomicUsize; 2],
}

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
    /// The number of matches, and the size of all but the last.
    matches: usize,
    bytes: usize,
    last_bytes: usize,
}

impl<'a> Scanner<'a> {
    /// Compiles a scan.
    #[must_use]
    pub fn new(scan: &'a Scan) -> Self {
        let (search, event) = (&scan.search, &scan.search.event);
        let (mut leaves, is_long) = (0, event.query.as_ref().is_some_and(|query| query.cost() > 1));
        let mut compile = |test| {
            let mut leaf = Leaf::new(test, leaves, !event.profiles.is_empty());
            if is_long && leaves >= MAX_FILTERED_LEAVES {
                leaf.hashes.clear();
            }
            leaves += 1;
            leaf
        };
        let expr = search.expr().map(&mut |test| Expr::Leaf(compile(test)));
        let fields = if scan.goal == Goal::Fields { search.filtered_fields() } else { Vec::new() };
        let probes = fields.into_iter().map(|field| compile(Test::Field(field, Predicate::Exists)));
        let probes: Vec<Leaf> = probes.collect();
        let tests_digest = |leaf: &&Leaf| matches!(leaf.test, Test::Field(Field::Sha256, _));
        let reads_digests = expr.leaves().iter().any(tests_digest)
            || matches!(&scan.goal, Goal::Counts(grouping) if grouping.by.contains(&Field::Sha256));
        Self {
            scan,
            reads_digests,
            reads_head: expr.leaves().into_iter().chain(&probes).any(Leaf::reads_head),
            has_needles: expr.leaves().into_iter().chain(&probes).any(|leaf| leaf.needle.is_some()),
            expr,
            probes,
            seen: Mutex::default(),
            listed: Default::default(),
        }
    }

    pub(super) fn note_listed(&self, entries: usize, bytes: usize) {
        if self.scan.goal == Goal::Entries {
            self.listed[0].store(entries, Relaxed);
            self.listed[1].store(bytes, Relaxed);
        }
    }

    pub(super) const fn is_remapping(&self) -> bool {
        let event = &self.scan.search.event;
        !event.rules.is_empty() || !event.profiles.is_empty()
    }

    pub(super) fn mapping(&self) -> Mapping<'a> {
        let event = &self.scan.search.event;
        Mapping { rules: &event.rules, profiles: &event.profiles }
    }

    /// The traits that the search's rules and profiles give the rows of a topic.
    pub(super) fn own_traits(&self, topic: &str) -> u8 {
        let mapping = self.mapping();
        if mapping.has_profile(topic, Profile::adds_paths) {
            let traits = Kind::REMAPPED | Kind::LAYERED | Kind::OWN_PATHS;
            let filters_path = |leaf: &&Leaf| leaf.reads_members() && !leaf.hashes.is_empty();
            if mapping.has_profile(topic, Profile::adds_text) {
                traits | Kind::ENCODED | Kind::UNFILTERED
            } else if self.expr.leaves().iter().any(filters_path) {
                traits | Kind::UNFILTERED
            } else {
                traits
            }
        } else {
            let has_rule = mapping.rules.iter().any(|rule| rule.topic.as_str() == topic);
            u8::from(has_rule || mapping.has_profile(topic, |_| true)) * Kind::REMAPPED
        }
    }

    /// Adds the traits that the index of a plan could not know to the kinds of a group.
    fn add_traits(&self, plan: &Plan, mut group: RowGroup) -> RowGroup {
        let outdated =
            u8::from(plan.is_outdated) * (Kind::REMAPPED | Kind::LAYERED | Kind::ENCODED);
        group
            .kinds
            .iter_mut()
            .for_each(|kind| kind.traits |= outdated | self.own_traits(&kind.topic));
        group
    }

    /// Whether [`Self::judge`] and a count need an event, and not just its entry.
    pub(super) fn needs_event(&self, reads_content: bool) -> bool {
        let needs = |leaf: &&Leaf| match &leaf.test {
            Test::Field(field, _) if field.is_of_entry() => false,
            Test::Positions(_) => false,
            test => reads_content || !test.reads_content(),
        };
        let is_counted = |grouping: &Grouping| reads_content && grouping.reads_derived_fields();
        self.expr.leaves().iter().any(needs)
            || matches!(self.scan.goal, Goal::Keys(_))
            || matches!(&self.scan.goal, Goal::Counts(grouping) if is_counted(grouping))
    }

    /// Whether an event matches. Without `reads_content`, tests of its content are unknown. So are
    /// those of derived fields if a profile exceeds its budget.
    pub(super) fn judge(&self, event: &Event<'_, '_>, reads_content: bool) -> Option<bool> {
        let passes = |leaf: &Leaf| {
            (reads_content || !leaf.test.reads_content()).then(|| event.passes(&leaf.test))?
        };
        self.expr.eval(&passes)
    }

    fn seen(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<usize>>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tests the fields that a topic has not shown yet. Returns whether one of them is unknown.
    fn probe(&self, topic: &str, has_field: impl Fn(&Leaf) -> Option<bool>) -> bool {
        let mut seen = self.seen();
        if !seen.contains_key(topic) {
            seen.insert(topic.into(), BTreeSet::new());
        }
        let Some(seen) = seen.get_mut(topic) else { return true };
        let mut is_unknown = false;
        for probe in &self.probes {
            match if seen.contains(&probe.number) { Some(false) } else { has_field(probe) } {
                Some(true) => drop(seen.insert(probe.number)),
                Some(false) => {}
                None => is_unknown = true,
            }
        }
        is_unknown
    }

    /// Whether a topic has not shown all fields yet.
    pub(super) fn lacks_fields(&self, topic: &str) -> bool {
        self.probe(topic, |_| None)
    }

    /// Notes the fields of an event. An unevaluated one may have any derived field, and one that
    /// has lost a part may have any field at all.
    pub(super) fn probe_event(&self, event: &Event<'_, '_>) {
        let is_incomplete = event.entry.parts.is_some() && event.bytes.is_none();
        let may_have = |probe: &Leaf| is_incomplete || event.passes(&probe.test) != Some(false);
        self.probe(&event.entry.topic, |probe| Some(may_have(probe)));
    }

    /// Judges an entry by partial knowledge. `Some(false)` means that the scan needs no more of it.
    fn screen(&self, topic: &str, judge: impl Fn(&Leaf) -> Option<bool>) -> Option<bool> {
        match self.scan.goal {
            Goal::Fields => (!self.probe(topic, judge)).then_some(false),
            _ => self.expr.eval(&judge),
        }
    }

    pub(super) fn fields_by_topic(&self) -> BTreeMap<String, BTreeSet<String>> {
        let names = |numbers: &BTreeSet<usize>| {
            let passed = self.probes.iter().filter(|probe| numbers.contains(&probe.number));
            let name = |probe: &Leaf| match &probe.test {
                Test::Field(field, _) => Some(field.to_string()),
                _ => None,
            };
            passed.filter_map(name).collect()
        };
        let is_searched = |topic: &str| {
            let judge = |leaf: &Leaf| match &leaf.test {
                Test::Field(Field::Topic, predicate) => Some(predicate.fits(topic)),
                _ => None,
            };
            self.expr.eval(&judge) != Some(false)
        };
        self.seen()
            .iter()
            .filter(|(topic, _)| is_searched(topic))
            .map(|(topic, numbers)| (topic.clone(), names(numbers)))
            .collect()
    }

    /// Runs a task of a plan within some records. The results are in the order of the scan, and end
    /// early only if they overfill a page, name a [rest](RecordMatches::rest), or are cancelled.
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
            matches,
            bytes: 0,
            last_bytes,
        };
        match &task.0 {
            Work::Rows(encoded) => match encoded.decode() {
                Ok(group) => worker.rows(plan, &self.add_traits(plan, group), records),
                // The checksum was right, so no rebuilt summary would do better.
                Err(_) => {
                    let own = task.records().filter(|sequence| records.contains(sequence));
                    let mut results: Vec<_> = own.map(|sequence| worker.record(sequence)).collect();
                    results.iter_mut().for_each(|result| result.weight = 0);
                    worker.order(&mut results);
                    results
                }
            },
            Work::Record(sequence) => vec![worker.record(*sequence)],
        }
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
            self.last_bytes = entry.weight(self.scanner.scan.search.listing);
        }
    }

    fn record(&mut self, sequence: u64) -> RecordMatches<E> {
        let (search, mut result) =
            (&self.scanner.scan.search, RecordMatches::unchecked(sequence, Vec::new()));
        let read = (self.read)(sequence, None, &mut |payload| {
            self.parse_if(
                payload,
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
        group: &RowGroup,
        records: &RangeInclusive<u64>,
    ) -> Vec<RecordMatches<E>> {
        let (scanner, search) = (self.scanner, &self.scanner.scan.search);
        let is_searched: Vec<bool> =
            group.kinds.iter().map(|kind| search.has_topic(&kind.topic)).collect();
        let mut by_record: Vec<&[Row]> =
            group.rows.chunk_by(|one, next| one.at.sequence == next.at.sequence).collect();
        by_record.retain(|rows| records.contains(&rows[0].at.sequence));
        self.order(&mut by_record);
        let (mut results, mut counted_bytes) = (Vec::<RecordMatches<E>>::new(), 0);
        for rows in by_record {
            let sequence = rows[0].at.sequence;
            if let Some(last) = results.last_mut().filter(|_| counted_bytes >= TASK_BYTES) {
                let (first, end) = records.clone().into_inner();
                last.rest = Some(if search.descending { first..=sequence } else { sequence..=end });
                break;
            }
            let mut result = RecordMatches::unchecked(sequence, Vec::new());
            // The rows whose payloads are needed, each with whether it is known to match.
            let (mut wanted, mut has_counted) = (Vec::new(), false);
            for row in rows.iter().filter(|row| search.is_ahead(row.at)) {
                let kind = &group.kinds[row.kind];
                let is_candidate = (plan.has_unfiltered_topic && kind.has(Kind::UNFILTERED))
                    || (search.skip_parts && kind.is_in_parts);
                if !is_searched[row.kind] || !(is_candidate || plan.overlaps(row.at, row.at)) {
                    continue;
                }
                let judge = |leaf: &Leaf| leaf.judge_row(group, row);
                let verdict = scanner.screen(&kind.topic, judge);
                let is_match = verdict == Some(true);
                if is_match && self.count_row(group, row, &mut result) {
                    has_counted = true;
                } else if verdict != Some(false) {
                    wanted.push((row, is_match));
                }
            }
            if has_counted || !wanted.is_empty() {
                result.error = self.read_rows(group, &wanted, &mut result).err();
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

    /// Counts a match or takes its key, if that is the goal and the row suffices for it.
    fn count_row(&self, group: &RowGroup, row: &Row, result: &mut RecordMatches<E>) -> bool {
        let is_exact = group.kinds[row.kind].is_exact();
        if is_exact && matches!(self.scanner.scan.goal, Goal::Keys(_)) {
            result.keys.extend(row.event_ms.map(|time_ms| SortKey { time_ms, at: row.at }));
            return true;
        }
        let Scan { search, goal: Goal::Counts(grouping), .. } = self.scanner.scan else {
            return false;
        };
        let suffices = grouping.is_in_rows()
            && (is_exact || !grouping.reads_derived_fields())
            && !(search.skip_parts && group.kinds[row.kind].is_in_parts);
        if suffices {
            result.tally.add_row(grouping, group, row);
        }
        suffices
    }

    fn read_rows(
        &mut self,
        group: &RowGroup,
        mut wanted: &[(&Row, bool)],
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
            let indexes: Vec<u32> = chunk.iter().map(|(row, ..)| row.at.index).collect();
            let (start, mut rows) = (result.entries.len(), chunk.iter());
            (self.read)(result.sequence, Some(&indexes), &mut |payload| {
                if let Some(own) = rows.find(|(row, ..)| row.at == payload.at) {
                    self.payload(payload, group, *own, result);
                }
            })?;
            self.order(&mut result.entries[start..]);
            self.note_matches(&result.entries[start..]);
        }
        Ok(())
    }

    /// Loads a payload into `view` and passes it to `then` with its event, unless it is a part.
    ///
    /// `is_wanted` decides first, by the pieces of the payload that may have searchable text. A
    /// packed payload is rebuilt only if it has an unusual form, or if the scan needs its digest.
    fn parse_if(
        &mut self,
        payload: ScanPayload<'_>,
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
            Some((head.event(packed.data(), packed.is_text())?, head, packed.topic()?))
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
        group: &RowGroup,
        (row, is_match): (&Row, bool),
        result: &mut RecordMatches<E>,
    ) {
        let (scanner, kind) = (self.scanner, &group.kinds[row.kind]);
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
                    leaf.judge_row(group, row).or_else(|| leaf.judge_bytes(kind, haystack))
                };
                verdict.set(scanner.screen(&kind.topic, judge));
            }
            verdict.get() != Some(false)
        };
        self.parse_if(payload, is_wanted, |worker, payload, bytes| {
            let is_match = verdict.get() == Some(true);
            if !(is_match && worker.count_row(group, row, result)) {
                worker.entry(payload, bytes, Some(kind), is_match, result);
            }
        });
    }

    /// Judges the entry in `view`. `kind` is that of its row, if it has one.
    fn entry(
        &mut self,
        payload: ScanPayload<'_>,
        bytes: Option<&[u8]>,
        kind: Option<&Kind>,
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
            result.entries.push(self.lister.list(
                payload,
                entry,
                bytes,
                scanner.scan.search.listing,
            ));
        }
    }
}
