#![allow(clippy::unwrap_used)]

use super::*;
use crate::runtime::handle::Unreadable;
use cretoai_control::api::encode_base64;
use cretoai_entry::{Cursor, EntryView, sha256};
use cretoai_erasure::{Masks, Order, Reason, RecordedOrder, Span, Target, Verb};
use cretoai_search::{EventFilter, Pager};
use cretoai_types::{Hash, Payload};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::BTreeMap, num::NonZeroU64};

const EPOCH_MS: u64 = 1_767_225_600_000;

/// An index that stores a summary every few records.
fn open(directory: &Path) -> SearchIndex {
    SearchIndex::with_summary_weight(directory, 300)
}

fn files(index: &SearchIndex) -> BTreeSet<PathBuf> {
    index.directory.read_dir().unwrap().map(|file| file.unwrap().path()).collect()
}

/// The filters on events, written without the code under test.
fn event_matches(filter: &EventFilter, entry: &EntryView) -> bool {
    let event: Value = serde_json::from_slice(&entry.event().unwrap()).unwrap();
    let is =
        |wanted: &Option<String>, name: &str| wanted.as_ref().is_none_or(|it| event[name] == **it);
    let has_rule = filter.rules.iter().any(|rule| rule.topic.as_str() == entry.topic);
    let period = filter.since_ms.unwrap_or(0)..filter.until_ms.unwrap_or(u64::MAX);
    is(&filter.actor, if has_rule { "clerk" } else { "user" })
        && is(&filter.action, "verb")
        && is(&filter.outcome, "result")
        && period.contains(&event["ts"].as_u64().unwrap())
        && filter.subject_prefix.iter().all(|it| entry.subject.as_ref().unwrap().starts_with(it))
        && filter.values.iter().all(|(path, value)| event.pointer(path).unwrap() == value)
        && filter.contains.iter().all(|it| event["note"].as_str().unwrap().contains(it))
}

/// Seeded records. Another seed is another history.
struct Records {
    seed: u64,
    first: u64,
    newest: u64,
    has_space: bool,
    is_full: bool,
    damaged: Option<u64>,
    masks: Arc<Masks>,
}

impl Records {
    fn new(seed: u64, first: u64, newest: u64) -> Self {
        Self {
            seed,
            first,
            newest,
            has_space: true,
            is_full: false,
            damaged: None,
            masks: Arc::default(),
        }
    }

    fn record(&self, sequence: u64) -> Vec<EntryView> {
        let mut rng = StdRng::seed_from_u64(self.seed << 32 | sequence);
        let count = rng.random_range(0..6);
        let mut pick = || rng.random_range(0..3).to_string();
        let entry = |index| EntryView {
            sequence,
            index,
            topic: pick(),
            time_ms: sequence * 10,
            data: Some(encode_base64(
                json!({
                    "user": pick(), "clerk": pick(), "verb": pick(), "result": pick(),
                    "ts": EPOCH_MS + u64::from(index), "note": format!("a \"{}", pick()),
                })
                .to_string()
                .as_bytes(),
            )),
            subject: Some(pick() + if index % 2 == 0 { "" } else { "/child" }),
            sender: Some(pick()),
            sha256: Some(pick()),
            ..EntryView::default()
        };
        (0..count)
            .map(entry)
            .filter(|it| self.masks.get(&it.topic, (sequence, it.index)).is_none())
            .collect()
    }

    fn everything(&self) -> Search {
        Search { from: self.first, to: self.newest, limit: 7, ..Search::default() }
    }

    /// The result of a search, without an index.
    fn scan(&self, search: &Search) -> Vec<EntryView> {
        let is =
            |wanted: &Option<String>, value: &Option<String>| wanted.is_none() || wanted == value;
        let mut all: Vec<EntryView> = (search.from..=search.to)
            .flat_map(|sequence| self.record(sequence))
            .filter(|it| search.topics.as_ref().is_none_or(|topics| topics.contains(&it.topic)))
            .filter(|it| is(&search.subject, &it.subject) && is(&search.sender, &it.sender))
            .filter(|it| is(&search.sha256, &it.sha256))
            .filter(|it| event_matches(&search.event, it))
            .collect();
        if search.descending {
            all.reverse();
        }
        all
    }
}

impl Source for Records {
    fn held(&self) -> Option<(u64, u64)> {
        Some((self.first, self.newest))
    }

    fn has_space(&self) -> bool {
        self.has_space
    }

    fn current_masks(&self) -> Result<Arc<Masks>, Unreadable> {
        Ok(Arc::clone(&self.masks))
    }

    fn is_full(&self) -> bool {
        self.is_full
    }

    fn events(
        &self,
        sequence: u64,
        each: super::source::VisitEvent<'_>,
    ) -> Result<Option<Hash>, Unreadable> {
        self.read(sequence, None, &mut |it| {
            each(&EntryView { data: None, ..it.clone() }, it.event().as_deref(), None)
        })
    }

    fn payload(&self, _: Hash) -> Result<Option<Payload>, Unreadable> {
        Ok(None)
    }

    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable> {
        if !(self.first..=self.newest).contains(&sequence) {
            return Ok(None);
        }
        if self.damaged == Some(sequence) {
            return Err(Unreadable::NoSequence);
        }
        let is_wanted = |it: &EntryView| wanted.is_none_or(|all| all.contains(&it.index));
        self.record(sequence).into_iter().filter(is_wanted).for_each(each);
        Ok(Some(Hash::of_bytes(format!("{} {sequence}", self.seed).as_bytes())))
    }
}

fn settle(index: &SearchIndex, records: &Records) {
    while index.advance(records).unwrap() {}
}

fn all_pages(index: &SearchIndex, records: &Records, mut search: Search) -> Vec<EntryView> {
    let mut entries = Vec::new();
    loop {
        let found = index.search(records, &search).unwrap();
        entries.extend(found.entries);
        search.cursor = found.next;
        if search.cursor.is_none() {
            return entries;
        }
    }
}

fn assert_complete(index: &SearchIndex, records: &Records) {
    settle(index, records);
    for sender in [None, Some("1".to_owned())] {
        let search = Search { sender, ..records.everything() };
        assert_eq!(all_pages(index, records, search.clone()), records.scan(&search));
    }
}

fn random_search(rng: &mut StdRng, records: &Records) -> Search {
    let (from, to) =
        (records.first + rng.random_range(0..15), records.newest - rng.random_range(0..15));
    let (descending, limit, has_rule) =
        (rng.random(), rng.random_range(1..20), rng.random::<bool>());
    let mut maybe = || rng.random_bool(0.17).then(|| rng.random_range(0..4).to_string());
    let topics = maybe().map(|topic| BTreeSet::from_iter([topic].into_iter().chain(maybe())));
    let time = |digit: String| EPOCH_MS + digit.parse::<u64>().unwrap();
    let event = EventFilter {
        related: false,
        actor: maybe(),
        action: maybe(),
        outcome: maybe(),
        since_ms: maybe().map(time),
        until_ms: maybe().map(time),
        subject_prefix: maybe(),
        values: Vec::from_iter(maybe().map(|value| ("/clerk".to_owned(), value))),
        contains: maybe().map(|digit| format!("a \"{digit}")),
        rules: Vec::from_iter(has_rule.then(|| "1=actor:/clerk".parse().unwrap())),
        ..EventFilter::default()
    };
    let (subject, sender, sha256) = (maybe(), maybe(), maybe());
    Search {
        topics,
        subject,
        sender,
        sha256,
        event,
        from,
        to,
        descending,
        limit,
        ..Search::default()
    }
}

fn assert_counts(
    index: &SearchIndex,
    records: &Records,
    Search { topics, sender, from, to, .. }: Search,
) {
    let search = Search { topics, sender, from, to, ..Search::default() };
    let (mut sources, mut buckets) = (BTreeMap::new(), BTreeMap::new());
    for EntryView { topic, sender, time_ms, .. } in records.scan(&search) {
        let seen = sources.entry((topic, sender)).or_insert((0, time_ms, 0));
        *seen = (seen.0 + 1, seen.1, time_ms);
        *buckets.entry(time_ms / 200 * 200).or_insert(0) += 1;
    }
    let list = index.sources(records, &search, NonZeroU64::new(200)).unwrap();
    assert!(list.histogram.iter().map(|it| (it.time_ms, it.entries)).eq(buckets));
    let counted = list
        .sources
        .into_iter()
        .map(|it| ((it.topic, it.sender), (it.entries, it.first_ms, it.last_ms)));
    assert!(counted.eq(sources));
}

#[test]
fn every_filter_equals_a_scan_across_sealing_pruning_restarts_and_crashes() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 60));
    let (mut index, mut rng) = (open(directory.path()), StdRng::seed_from_u64(7));
    for _ in 0..60 {
        if rng.random_bool(0.3) {
            if rng.random() {
                index.close();
            }
            index = SearchIndex::with_summary_weight(directory.path(), rng.random_range(1..1_500));
        }
        records.newest += rng.random_range(0..20);
        records.first = records.newest - rng.random_range(30..60);
        settle(&index, &records);
        assert_counts(&index, &records, random_search(&mut rng, &records));
        for _ in 0..6 {
            let search = random_search(&mut rng, &records);
            assert_eq!(
                all_pages(&index, &records, search.clone()),
                records.scan(&search),
                "{search:?}"
            );
        }
    }
}

fn add_order(records: &mut Records, verb: Verb, span: Span) {
    let targets = vec![Target { topic: "1".into(), spans: vec![span] }];
    let time_ms = records.masks.orders().len() as u64;
    let order = Order { time_ms, verb, reason: Reason::Secret, targets };
    let order = RecordedOrder { sequence: records.newest + time_ms, recorded_ms: 0, order };
    records.masks = Arc::new(records.masks.orders().iter().cloned().chain([order]).collect());
}

#[test]
fn searches_follow_an_erasure_order_at_once_and_throughout_the_mending_of_the_index() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 60));
    let (mut index, mut rng) = (open(directory.path()), StdRng::seed_from_u64(7));
    settle(&index, &records);
    for _ in 0..25 {
        let first = (rng.random_range(1..records.newest), rng.random_range(0..3));
        let last = (records.newest.min(first.0 + rng.random_range(0..30)), 3);
        let verb = if rng.random_bool(0.6) { Verb::Hide } else { Verb::Show };
        add_order(&mut records, verb, Span { first, last });
        // The next order may find the index before, amid or after its mending.
        for _ in 0..rng.random_range(1..4) {
            let search = random_search(&mut rng, &records);
            assert_counts(&index, &records, records.everything());
            for search in [search, records.everything()] {
                assert_eq!(all_pages(&index, &records, search.clone()), records.scan(&search));
            }
            if rng.random_bool(0.2) {
                index.close();
                index = open(directory.path());
            }
            records.newest += 1;
            index.advance(&records).unwrap();
        }
    }
    assert_complete(&index, &records);
    assert_eq!(index.stale(), None);
}

#[test]
fn order_costs_other_topics_no_read_and_its_files_are_replaced_without_headroom() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 400));
    let index = open(directory.path());
    settle(&index, &records);
    let before = files(&index);
    add_order(&mut records, Verb::Hide, Span { first: (1, 0), last: (400, 9) });
    // Any read of this record would show in the result.
    let lacks_topic = |sequence: &u64| records.record(*sequence).iter().all(|it| it.topic != "0");
    records.damaged = (1..400).find(lacks_topic);
    let other = Search { topics: Some(["0".into()].into()), limit: 1_000, ..records.everything() };
    let found = index.search(&records, &other).unwrap();
    assert_eq!((found.entries, found.unreadable), (records.scan(&other), None));

    (records.damaged, records.has_space) = (None, false);
    assert_complete(&index, &records);
    assert!(files(&index).is_disjoint(&before));
}

#[test]
fn intact_file_of_another_index_is_rebuilt_instead_of_believed() {
    let records = Records::new(1, 1, 50);
    let build = |records: &Records| {
        let directory = tempfile::tempdir().unwrap();
        let index = open(directory.path());
        settle(&index, records);
        (index, directory)
    };
    let copy = |from: &SearchIndex, to: &SearchIndex| {
        for file in files(from) {
            std::fs::copy(&file, to.directory.join(file.file_name().unwrap())).unwrap();
        }
    };
    // The same records, with other seeds, under a running index.
    let ((index, directory), (twin, _twin)) = (build(&records), build(&records));
    copy(&twin, &index);
    let search = Search { sender: Some("1".into()), limit: 1_000, ..records.everything() };
    while let Err(error) = index.search(&records, &search) {
        assert_eq!(error.status(), 503);
        settle(&index, &records);
    }
    assert_complete(&index, &records);

    // The older records of another history, before a start.
    let (foreign, _foreign) = build(&Records::new(2, 1, 10));
    foreign.close();
    index.close();
    let newest = files(&index).pop_last().unwrap();
    files(&index)
        .iter()
        .filter(|it| **it != newest)
        .for_each(|it| std::fs::remove_file(it).unwrap());
    copy(&foreign, &index);
    assert_complete(&open(directory.path()), &records);
}

#[test]
fn search_beyond_the_coverage_fails_instead_of_omitting_entries() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 600));
    let index = open(directory.path());
    let code = |records: &Records| index.search(records, &records.everything()).unwrap_err().code();
    records.has_space = false;
    settle(&index, &records);
    assert_eq!(code(&records), "indexing", "a backlog waits for disk space");
    records.has_space = true;
    assert!(index.advance(&records).unwrap());
    assert_eq!(code(&records), "indexing", "older records are missing");
    assert_complete(&index, &records);
    records.newest += 1;
    assert_eq!(code(&records), "indexing", "the newest record is missing");
}

#[test]
fn full_disk_deletes_the_index_until_there_is_space_again() {
    let (directory, mut records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 50));
    let index = open(directory.path());
    assert_complete(&index, &records);
    records.is_full = true;
    settle(&index, &records);
    assert!(!directory.path().join(SEARCH_INDEX_DIRECTORY).exists());
    let error = index.search(&records, &records.everything()).unwrap_err();
    assert_eq!(error.code(), "indexing");
    assert!(format!("{error:?}").contains("its disk is full"), "{error:?}");
    records.is_full = false;
    assert_complete(&index, &records);
}

#[test]
fn reopened_index_follows_growth_retention_backfill_and_restores() {
    let directory = tempfile::tempdir().unwrap();
    for (seed, first, newest) in
        [(1, 1, 50), (1, 1, 90), (1, 40, 90), (1, 10, 95), (1, 10, 60), (2, 10, 70), (2, 200, 220)]
    {
        let index = open(directory.path());
        assert_complete(&index, &Records::new(seed, first, newest));
        index.close();
    }
}

#[test]
fn retention_deletes_postings_and_a_search_before_it_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (index, whole) = (open(directory.path()), Records::new(1, 1, 50));
    settle(&index, &whole);
    for pruned in [Records::new(1, 30, 50), Records::new(1, 80, 90)] {
        assert_complete(&index, &pruned);
        assert_eq!(index.search(&pruned, &whole.everything()).unwrap_err().code(), "pruned");
        let ends = index
            .read(|it| Vec::from_iter(it.summaries.values().map(|it| it.extent().end)))
            .unwrap();
        assert!(ends.len() == files(&index).len() && ends.iter().all(|end| *end > pruned.first));
    }
}

#[test]
fn damaged_index_is_rebuilt() {
    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 50));
    let index = open(directory.path());
    settle(&index, &records);
    index.close();
    let (all, foreign) = (Vec::from_iter(files(&index)), index.directory.join("CURRENT"));
    std::fs::write(&foreign, "the index of 0.2").unwrap();
    std::fs::write(&all[0], "").unwrap();
    let damage = |file| {
        let mut bytes = std::fs::read(file).unwrap();
        let end = bytes.len() - 200;
        bytes[3_104..end].iter_mut().for_each(|byte| *byte ^= 1);
        std::fs::write(file, bytes).unwrap();
    };
    damage(&all[1]);
    let index = open(directory.path());
    assert_complete(&index, &records);
    damage(&all[2]);
    let search = Search { limit: 1_000, ..records.everything() };
    assert_eq!(index.search(&records, &search).unwrap_err().status(), 503);
    assert_complete(&index, &records);
    assert!(!foreign.exists());
}

fn build(entries: impl IntoIterator<Item = EntryView>) -> Builder {
    let mut builder = Builder::new(1, [0; 32]);
    for group in Vec::from_iter(entries).chunk_by(|a, b| a.sequence == b.sequence) {
        let mut record = builder.record();
        group.iter().for_each(|entry| record.add(entry.clone()));
        builder.push(group[0].sequence, Some(Hash::ZERO), record);
    }
    builder
}

fn view(sequence: u64, index: u32, subject: &str, event: &str) -> EntryView {
    let view = EntryView::new(
        &Hash::ZERO,
        Cursor { sequence, index },
        sequence * 70,
        "t",
        event.as_bytes(),
    );
    EntryView { subject: Some(subject.into()), ..view.unwrap() }
}

fn indexes(builder: &Builder, search: &Search) -> Vec<u32> {
    Pager::new(search).candidates(builder, &(1..=1)).unwrap().iter().map(|at| at.index).collect()
}

#[test]
fn notarized_file_is_found_by_its_own_digest() {
    let entry = view(1, 0, "", &format!("sha256:{}", sha256(b"deed")));
    let builder = build([entry.clone()]);
    for sha256 in [Some(sha256(b"deed")), entry.sha256] {
        assert_eq!(indexes(&builder, &Search { sha256, ..Search::default() }), [0]);
    }
}

#[test]
fn kubernetes_object_has_one_history_and_stored_subjects_keep_matching() {
    let events = [
        ("create", ["", "namespaces", "n"]),
        ("delete", ["n", "namespaces", "n"]),
        ("get", ["n", "secrets", "s"]),
        ("list", ["n", "secrets", ""]),
        ("deletecollection", ["n", "secrets", ""]),
    ];
    let builder = build((0..).zip(events).map(|(index, (verb, parts))| {
        let object = json!({ "namespace": parts[0], "resource": parts[1], "name": parts[2] });
        let event = json!({ "auditID": "1", "verb": verb, "objectRef": object });
        view(1, index, parts.join("/").trim_matches('/'), &event.to_string())
    }));
    for (subject, exact, related) in
        [("namespaces/n", 0, [0, 1]), ("n/namespaces/n", 1, [0, 1]), ("n/secrets/s", 2, [2, 4])]
    {
        let mut search = Search { subject: Some(subject.into()), ..Search::default() };
        assert_eq!(indexes(&builder, &search), [exact]);
        search.event.related = true;
        assert_eq!(indexes(&builder, &search), related);
        search.event.action = Some("delete".into());
        assert_eq!(indexes(&builder, &search), related[1..]);
    }
}

#[test]
fn summary_takes_less_than_45_bytes_for_an_entry() {
    let mut rng = StdRng::seed_from_u64(1);
    for per_record in [1, 500] {
        let builder = build((0..5_000).map(|number| {
            let [user, verb, result] = [500, 8, 2].map(|values| rng.random_range(0..values));
            let event = json!({ "id": number, "user": user, "verb": verb, "result": result });
            view(
                (1 + number / per_record).into(),
                number % per_record,
                &number.to_string(),
                &event.to_string(),
            )
        }));
        assert!(builder.encode().len() < 45 * 5_000);
    }
}

#[test]
fn unreadable_record_is_reported_hides_no_other_and_is_indexed_once_healed() {
    let directory = tempfile::tempdir().unwrap();
    let index = open(directory.path());
    // First among the older records, then among the new ones.
    for (damaged, newest) in [(20, 50), (55, 90)] {
        let mut records = Records { damaged: Some(damaged), ..Records::new(1, 1, newest) };
        settle(&index, &records);
        let search = Search { limit: 1_000, ..records.everything() };
        let mut others = records.scan(&search);
        others.retain(|entry| entry.sequence != damaged);
        let found = index.search(&records, &search).unwrap();
        assert_eq!((found.entries, found.unreadable), (others, Some(damaged)));
        assert!(!index.sources(&records, &search, None).unwrap().complete);
        records.damaged = None;
        assert_complete(&index, &records);
        *lock(&index.writer) = None;
        assert_complete(&index, &records);
        assert!(index.read(|it| it.part(damaged).unwrap().extent().holes.is_empty()).unwrap());
    }
}

#[test]
fn summaries_of_other_profiles_are_scanned_until_they_are_rebuilt() {
    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 90));
    let index = open(directory.path());
    // The same history, in which the earlier profiles found no fields.
    for start in [1, 31, 61] {
        let mut builder = Builder::new(start, [7; 32]);
        for sequence in start..start + 30 {
            let mut record = builder.record();
            let read = records.events(sequence, &mut |entry, _, _| record.add_event(entry, None));
            builder.push(sequence, read.unwrap(), record);
        }
        let mut bytes = builder.encode();
        bytes[..8].copy_from_slice(cretoai_search::PREVIOUS_SUMMARY_FORMAT);
        std::fs::create_dir_all(&index.directory).unwrap();
        std::fs::write(index.directory.join(format!("{start:020}.summary")), bytes).unwrap();
    }
    let event = EventFilter { since_ms: Some(EPOCH_MS + 2), ..EventFilter::default() };
    let timed = Search { event, ..records.everything() };
    let mut rng = StdRng::seed_from_u64(3);
    for outdated in [Some((31, 61)), Some((1, 31)), None] {
        assert!(index.advance(&records).unwrap());
        assert_eq!(index.outdated(), outdated);
        for _ in 0..30 {
            let search = random_search(&mut rng, &records);
            assert_eq!(all_pages(&index, &records, search.clone()), records.scan(&search));
        }
        let counted = index.sources(&records, &timed, None).map_err(|error| error.code());
        let total = counted.map(|list| list.sources.iter().map(|one| one.entries).sum::<u64>());
        let expected = Ok(records.scan(&timed).len() as u64);
        assert_eq!(total, if outdated.is_some() { Err("indexing") } else { expected });
    }
    assert_eq!(files(&index).len(), 3);
}

#[test]
fn sources_of_whole_files_are_listed_from_memory() {
    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 200));
    let index = open(directory.path());
    settle(&index, &records);
    assert!(files(&index).len() > 3);
    files(&index).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    let list = index.sources(&records, &records.everything(), None).unwrap();
    let entries: u64 = list.sources.iter().map(|source| source.entries).sum();
    assert_eq!(entries as usize, records.scan(&records.everything()).len());
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "a benchmark"]
fn time_among_50_000_index_files() {
    use rustix::fs::{Advice, fadvise};

    let (directory, records) = (tempfile::tempdir().unwrap(), Records::new(1, 1, 50_000));
    let index = open(directory.path());
    for sequence in records.first..=records.newest {
        let mut builder = cretoai_search::Builder::new(sequence, [0; 32]);
        let mut record = builder.record();
        let hash = records.read(sequence, None, &mut |entry| record.add(entry)).unwrap();
        builder.push(sequence, hash, record);
        index::store(&index.directory, &builder, &records.masks).unwrap();
    }
    settle(&index, &records);
    rustix::fs::syncfs(std::fs::File::open(directory.path()).unwrap()).unwrap();
    for file in files(&index) {
        fadvise(std::fs::File::open(file).unwrap(), 0, None, Advice::DontNeed).unwrap();
    }
    let rare = Search { subject: Some("absent".into()), ..records.everything() };
    for cache in ["cold", "warm"] {
        let started = std::time::Instant::now();
        assert_eq!(index.sources(&records, &records.everything(), None).unwrap().sources.len(), 9);
        let sources = started.elapsed();
        assert_eq!(index.search(&records, &rare).unwrap().entries, []);
        let (search, count) = (started.elapsed() - sources, files(&index).len());
        println!(
            "{count} files, {cache}: sources {sources:.2?}, all pages of a search {search:.2?}"
        );
    }
}
