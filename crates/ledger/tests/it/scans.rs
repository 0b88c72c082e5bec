use crate::{
    history::{History, Index, Kind},
    model::{Event, TOPICS, random_query},
};
use cretoai_entry::{Counts, Cursor, EntryView};
use cretoai_search::{
    Field, Goal, Grouping, ListedEntry, Listing, Query, Scan, Scanned, Search, Selection, SortKey,
};
use cretoai_verify::time::parse_at;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc};

const HOUR_MS: u64 = 3_600_000;

pub fn scan_of(history: &History, text: &str, goal: Goal) -> Scan {
    let mut search = Search { from: 1, to: history.last(), limit: 1_000, ..Search::default() };
    search.event.query = Some(Arc::new(Query::parse(text, 0, parse_at).unwrap()));
    Scan { search, goal, budget: u64::MAX }
}

pub fn pages(index: &Index<'_>, mut scan: Scan) -> Vec<Scanned> {
    let mut pages: Vec<Scanned> = Vec::new();
    loop {
        let page = cretoai_ledger::scan(index, &scan).unwrap();
        assert!(page.next.is_none() || page.next != scan.search.cursor);
        scan.search.cursor = page.next;
        pages.push(page);
        if scan.search.cursor.is_none() {
            return pages;
        }
    }
}

fn positions(pages: &[Scanned]) -> Vec<Cursor> {
    pages.iter().flat_map(|page| &page.entries).map(ListedEntry::cursor).collect()
}

pub fn sum(pages: Vec<Scanned>) -> Counts {
    let mut sum = Counts::default();
    pages.into_iter().for_each(|page| sum.add(page.counts));
    sum
}

fn tally<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeMap<K, u64> {
    let mut counts = BTreeMap::new();
    keys.for_each(|key| *counts.entry(key).or_default() += 1);
    counts
}

fn assert_counts(counts: &Counts, by: &Field, matches: &[&(Cursor, Event)], text: &str) {
    let events = || matches.iter().map(|(_, event)| event);
    let value = |event: &Event| match by {
        Field::Actor => event.user.map(String::from),
        _ => Some(event.size.to_string()),
    };
    let field = &counts.fields[0];
    let mut counted: BTreeMap<_, _> =
        field.values.iter().map(|one| (Some(one.value.clone()), one.count)).collect();
    counted.extend((field.missing > 0).then_some((None, field.missing)));
    assert_eq!(
        (counts.total, counted),
        (matches.len() as u64, tally(events().map(value))),
        "{text}"
    );
    let mut groups = BTreeMap::new();
    for event in events() {
        let (key, time) = (vec![Some(event.topic.to_owned()), value(event)], Some(event.time_ms()));
        let (count, first, last) = groups.entry(key).or_insert((0, time, time));
        (*count, *first, *last) = (*count + 1, time.min(*first), time.max(*last));
    }
    let found = counts.groups.as_ref().unwrap();
    assert_eq!((found.distinct, found.approximate), (groups.len() as u64, false), "{text}");
    let rows =
        found.rows.iter().map(|row| (row.values.clone(), (row.count, row.first_ms, row.last_ms)));
    assert_eq!(BTreeMap::from_iter(rows), groups, "{text}");
    let histogram: BTreeMap<_, _> =
        counts.histogram.iter().map(|one| (one.start_ms, one.count)).collect();
    assert_eq!(histogram, tally(events().map(Event::time_ms)), "{text}");
}

#[test]
fn queries_equal_the_model_and_end_their_pages_alike_with_any_index_explored() {
    for seed in cretoai_test_support::seeds(1, 4) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let history = History::random(rng, 150, 1);
        let events: Vec<Event> = history.events.iter().map(|(_, event)| event.clone()).collect();
        let indexes = [
            history.index(2, &[Kind::Stored, Kind::InMemory]),
            history
                .index(7, &[Kind::Backwards, Kind::Outdated, Kind::Object, Kind::WithHole])
                .remote(),
        ];
        for _ in 0..60 {
            let query = random_query(rng, &events, 2);
            let by = if rng.random() { Field::Actor } else { Field::named("size") };
            let (interval_ms, is_by_event_time) = (NonZeroU64::new(HOUR_MS), true);
            let counts = Goal::Counts(Grouping {
                by: vec![by.clone()],
                group_by: vec![Field::Topic, by.clone()],
                interval_ms,
                is_by_event_time,
            });
            let mut scan =
                scan_of(&history, &query.text, if rng.random() { counts } else { Goal::Entries });
            let search = &mut scan.search;
            (search.from, search.to) = (rng.random_range(1..4), search.to - rng.random_range(0..3));
            (search.descending, search.limit) = (rng.random(), rng.random_range(5..60));
            let is_scoped = rng.random_ratio(1, 4);
            if is_scoped {
                (search.topics, search.topic_prefixes) =
                    (Some(["db".into()].into()), ["app".into()].into());
                search.excluded_topics.insert("app".into());
            }
            scan.budget = rng.random_range(10..300);
            let mut matches: Vec<_> = history.events.iter().collect();
            matches.retain(|(at, event)| {
                (scan.search.from..=scan.search.to).contains(&at.sequence)
                    && !(is_scoped && event.topic == "app")
                    && (query.holds)(event)
            });
            if scan.search.descending {
                matches.reverse();
            }
            let [found, other] = indexes.each_ref().map(|index| pages(index, scan.clone()));
            let text = format!("seed {seed}: {}", query.text);
            assert!(found == other, "{text}");
            if scan.goal == Goal::Entries {
                assert_eq!(
                    positions(&found),
                    Vec::from_iter(matches.iter().map(|one| one.0)),
                    "{text}"
                );
            } else {
                assert_counts(&sum(found), &by, &matches, &text);
            }
        }
    }
}

#[test]
fn long_pages_end_at_a_fixed_position_with_any_index() {
    let history = History::random(&mut StdRng::seed_from_u64(2), 4_200, 1);
    let indexes =
        [history.index(2, &[Kind::Stored]), history.index(7, &[Kind::InMemory, Kind::Outdated])];
    let mut scan = scan_of(&history, "*", Goal::Entries);
    scan.search.listing = Listing::Brief;
    let [found, other] = indexes.each_ref().map(|index| pages(index, scan.clone()));
    assert!(found == other);
    assert_eq!(found[0].entries.len(), 4_096);
    assert!(positions(&found).iter().eq(history.events.iter().map(|(at, _)| at)));
}

#[test]
fn keys_are_the_first_by_event_time_with_any_index() {
    let rng = &mut StdRng::seed_from_u64(6);
    let history = History::random(rng, 100, 1);
    let events: Vec<Event> = history.events.iter().map(|(_, event)| event.clone()).collect();
    let indexes =
        [history.index(2, &[Kind::Stored]), history.index(7, &[Kind::Outdated, Kind::WithHole])];
    let key = |(at, event): &(Cursor, Event)| SortKey { time_ms: event.time_ms(), at: *at };
    for descending in [false, true].repeat(6) {
        let query = random_query(rng, &events, 1);
        let after = key(&history.events[rng.random_range(0..100)]);
        let mut scan = scan_of(&history, &query.text, Goal::Keys(Some(after)));
        (scan.search.descending, scan.search.limit) = (descending, 7);
        let matches = history.events.iter().filter(|(_, event)| (query.holds)(event)).map(key);
        let mut expected: Vec<_> =
            matches.filter(|key| *key != after && (*key < after) == descending).collect();
        expected.sort();
        if descending {
            expected.reverse();
        }
        expected.truncate(7);
        let mut named: Vec<_> = expected.iter().map(|key| key.at).collect();
        named.sort();
        let mut listing = scan_of(&history, "*", Goal::Entries);
        listing.search.event.selection = Some(Selection::Positions(named.clone()));
        for index in &indexes {
            assert_eq!(
                cretoai_ledger::scan(index, &scan).unwrap().keys,
                expected,
                "{}",
                query.text
            );
            assert_eq!(positions(&pages(index, listing.clone())), named);
        }
    }
}

#[test]
fn released_filters_match_the_same_entries_in_a_scan_and_a_search() {
    let history = History::random(&mut StdRng::seed_from_u64(1), 120, 1);
    let index = history.index(5, &[Kind::Stored]);
    let filters: [fn(&mut Search); 6] = [
        |search| search.event.contains = Some("ISK".into()),
        |search| search.event.contains = Some(".0.3.4".into()),
        |search| search.event.contains = Some("say\"hi".into()),
        |search| search.event.values = vec![("user".into(), "zoë".into())],
        |search| {
            (search.event.actor, search.event.action) = (Some("ada".into()), Some("get".into()))
        },
        |search| (search.topics, search.topic_prefixes) = (Some([].into()), ["app-".into()].into()),
    ];
    for filter in filters {
        let mut scan = scan_of(&history, "*", Goal::Entries);
        scan.search.event.query = None;
        filter(&mut scan.search);
        let searched = cretoai_ledger::search(&index, &scan.search).unwrap().entries;
        assert!((1..100).contains(&searched.len()), "{scan:?}");
        let scanned = cretoai_ledger::scan(&index, &scan).unwrap().entries;
        assert_eq!(scanned.into_iter().map(EntryView::from).collect::<Vec<_>>(), searched);
    }
}

#[test]
fn rare_words_and_counts_by_indexed_fields_skip_records() {
    let history = History::random(&mut StdRng::seed_from_u64(2), 600, 0);
    let index = history.index(4, &[Kind::Stored]);
    let reads = |text, goal| {
        index.reads.set(0);
        let page = cretoai_ledger::scan(&index, &scan_of(&history, text, goal)).unwrap();
        (page.entries.len() as u64 + page.counts.total, index.reads.get())
    };
    for text in ["t300k", "ref.token:t300k", "t300k OR absent", "actor:* t300k OR t300k"] {
        let (matches, reads) = reads(text, Goal::Entries);
        assert!(matches == 1 && reads < 100, "{text}: {matches} matches, {reads} reads");
    }
    let by_actor = Goal::Counts(Grouping { by: vec![Field::Actor], ..Grouping::default() });
    let deletions = history.events.iter().filter(|(_, event)| event.verb == "delete").count();
    assert_eq!(reads("NOT action:get", by_actor), (deletions as u64, 0));
}

#[test]
fn each_topic_names_the_filtered_fields_that_it_has() {
    let history = History::random(&mut StdRng::seed_from_u64(3), 80, 0);
    for kind in [Kind::Stored, Kind::Outdated] {
        let scan =
            scan_of(&history, "actor:nobody OR user:nobody OR size:1 OR sise:1", Goal::Fields);
        let fields = cretoai_ledger::scan(&history.index(6, &[kind]), &scan).unwrap().fields;
        let names = TOPICS.map(|topic| Vec::from_iter(fields[topic].clone()).join(" "));
        assert_eq!(names, ["actor size user", "actor size user", "size"]);
        let scan = scan_of(&history, "actor:nobody NOT topic:app*", Goal::Fields);
        let fields = cretoai_ledger::scan(&history.index(6, &[kind]), &scan).unwrap().fields;
        assert_eq!(Vec::from_iter(fields.keys()), ["db"]);
    }
}

#[test]
fn unreadable_record_is_reported_and_hides_no_other() {
    let history = History::random(&mut StdRng::seed_from_u64(4), 40, 0);
    let mut index = history.index(3, &[Kind::Stored]);
    index.damaged = Some(history.events[20].0.sequence);
    let page = cretoai_ledger::scan(&index, &scan_of(&history, "size:>0", Goal::Entries)).unwrap();
    let others =
        history.events.iter().map(|(at, _)| *at).filter(|at| Some(at.sequence) != index.damaged);
    assert_eq!((page.unreadable, positions(&[page])), (index.damaged, others.collect()));
}

#[test]
fn skipped_parts_are_returned_unchecked_with_any_index() {
    let history = History::random(&mut StdRng::seed_from_u64(5), 40, 2);
    let large = [7, 27].map(|number| history.events[number].0).to_vec();
    for goal in [Goal::Entries, Goal::Counts(Grouping::default())] {
        let mut scan = scan_of(&history, "absent", goal);
        scan.search.skip_parts = true;
        for kind in [Kind::Stored, Kind::Outdated] {
            let found = pages(&history.index(50, &[kind]), scan.clone());
            assert_eq!((positions(&found), sum(found).total), (large.clone(), 0));
        }
    }
}
