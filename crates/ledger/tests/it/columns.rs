//! A scan of columns returns the pages that a scan of the events does.

use crate::{
    history::{History, Index, Kind, Stored},
    scans::{pages, scan_of, sum},
};
use cretoai_entry::Metadata;
use cretoai_erasure::{Masks, Order, Reason, RecordedOrder, Target, Verb};
use cretoai_intake::profile::Profile;
use cretoai_search::{Field, Goal, Grouping, Query, ReadAt, Scan, Summary, Syntax};
use cretoai_types::Payload;
use cretoai_verify::time::parse_at;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use std::{cell::Cell, io, num::NonZeroU64, rc::Rc};

const NAMES: &str = r"a|a|a|b|b|a.b|\u0061||0|user|status|address|target|time|attributes|MESSAGE";
const SCALARS: &str = concat!(
    r#"1|1.0|1e0|10e-1|-0|0|2|403|"1"|"x"|"\u0078"|"X y"|"é"|""|"denied"|true|null|nan|{}|[]|"#,
    r#""10.0.0.1"|"2024-03-01T12:00:00Z"|[120,13]|9007199254740993"#,
);
pub const PATHS: &str = "a|a|a|b|a.b|a.a|b.a.b|a.0|/a.b|/a/|user|status|detail.a|attributes.a|MESSAGE|\
                     absent|address|target|actor|action|outcome";
const VALUES: &str = "1|1.0|0|120|x|x*|*y|\"X y\"|é|\"\"|true|*|>1|[0 TO 1]|denied|10.0.0.0/8|\
                      2024-03-01|9007199254740992";

pub fn pick(rng: &mut StdRng, list: &'static str) -> &'static str {
    Vec::from_iter(list.split('|')).choose(rng).unwrap()
}

fn value(rng: &mut StdRng, depth: u32) -> String {
    match rng.random_range(0..120) {
        0 => json!("x".repeat(rng.random_range(505..520))).to_string(),
        1 => json!(Vec::from_iter(0..rng.random_range(150..1_200))).to_string(),
        2 => (0..rng.random_range(14..19)).fold("1".into(), |inner, _| format!("[{inner}]")),
        ..25 if depth > 0 => object(rng, depth - 1),
        ..40 if depth > 0 => format!("[{}, {}]", value(rng, depth - 1), value(rng, depth - 1)),
        _ => pick(rng, SCALARS).into(),
    }
}

/// Its names may repeat.
fn object(rng: &mut StdRng, depth: u32) -> String {
    let members = 0..rng.random_range(1..6);
    let members = members.map(|_| format!("\"{}\":{}", pick(rng, NAMES), value(rng, depth)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

fn event(rng: &mut StdRng) -> String {
    let (inner, outer) = (object(rng, 2), value(rng, 1));
    match rng.random_range(0..20) {
        0 | 1 => format!(r#"{{"a":{outer},"detail":{inner}}}"#),
        2 => format!(r#"{{"a":{outer},"log":{}}}"#, json!(inner)),
        3 => format!(r#"{{"event":{inner},"fields":{{"a":{outer}}}}}"#),
        4 => json!({ "event": inner }).to_string(),
        5 => format!(r#"{{"_BOOT_ID":"b","MESSAGE":[120],"a":{outer}}}"#),
        6 => format!("level=info a={} b=x user=x", pick(rng, "1|1.0|x")),
        7 => inner[..inner.floor_char_boundary(inner.len() / 2)].into(),
        8 => (0..rng.random_range(7..11)).fold(inner, |inner, _| format!(r#"{{"data":{inner}}}"#)),
        9 => {
            let names = (0..400).map(|_| format!("\"n{}\":1,", rng.random::<u16>()));
            format!("{{{}{}", names.collect::<String>(), &inner[1..])
        }
        _ => inner,
    }
}

pub fn payload(topic: &str, event: &str, has_attributes: bool) -> Payload {
    let mut metadata = Metadata { content_type: "text/plain".into(), ..Metadata::default() };
    if has_attributes {
        let attributes = [("a", "x"), ("time", "2024-03-01T01:00:00Z"), ("type", "x")];
        metadata.attributes = attributes.map(|(name, value)| (name.into(), value.into())).into();
    }
    let data = metadata.inline(event.as_bytes()).unwrap();
    Payload { key: [0; 16], valid_until_ms: 0, topic: topic.parse().ok(), data }
}

/// Hides the third entry of each record, if it is of the topic `app`.
fn hidden(history: &History) -> Masks {
    let targets = vec![Target::new("app", (1..=history.last()).map(|sequence| (sequence, 2)))];
    let order = Order { time_ms: 0, verb: Verb::Hide, reason: Reason::Secret, targets };
    Masks::from_iter([RecordedOrder { sequence: history.last() + 1, recorded_ms: 0, order }])
}

pub fn random_history(rng: &mut StdRng) -> History {
    let record = |_| {
        let events = 0..rng.random_range(0..9);
        events.map(|_| payload(pick(rng, "app|db"), &event(rng), rng.random_ratio(1, 8))).collect()
    };
    let mut history = History::of((0..36).map(record).collect());
    history.masks = hidden(&history);
    history
}

pub fn query(rng: &mut StdRng, depth: u32) -> String {
    match rng.random_range(0..10) {
        0 | 1 if depth > 0 => format!("NOT ({})", query(rng, depth - 1)),
        2..5 if depth > 0 => {
            let operator = pick(rng, "AND|OR|OR");
            format!("({} {operator} {})", query(rng, depth - 1), query(rng, depth - 1))
        }
        5 => pick(rng, "*|x|topic:db|result:denied|eventTime:2024-03-01|actor:x|action:x").into(),
        _ => format!("{}:{}", pick(rng, PATHS), pick(rng, VALUES)),
    }
}

fn random_scan(rng: &mut StdRng, history: &History) -> Scan {
    let by = [pick(rng, PATHS), pick(rng, "topic|result|a")].map(Field::named).into();
    let interval_ms = NonZeroU64::new(1_000);
    let group_by = (0..rng.random_range(0..5)).map(|_| Field::named(pick(rng, PATHS))).collect();
    let goal = match rng.random_range(0..8) {
        0 => Goal::Entries,
        1 => Goal::Keys(None),
        2 => Goal::Fields,
        _ => Goal::Counts(Grouping { by, group_by, interval_ms, is_by_event_time: rng.random() }),
    };
    let mut scan = scan_of(history, &query(rng, 2), goal);
    (scan.budget, scan.search.descending) = (rng.random_range(20..400), rng.random());
    (scan.search.from, scan.search.limit) = (rng.random_range(1..5), rng.random_range(5..50));
    let filter = &mut scan.search.event;
    if rng.random_ratio(1, 8) {
        let text = pick(rng, "a:{b:1}|not a:{a:*}|a:*|a >= 1|a.text:y|a*:x|b:true");
        filter.query = Some(Query::parse_as(text, Some(Syntax::Kql), 0, parse_at).unwrap().into());
    }
    for _ in 0..rng.random_range(0..4) {
        let (topic, field) = (pick(rng, "app|db"), pick(rng, "actor|action|outcome|time"));
        let path = pick(rng, "/a|/a|/b|/a/b|/a/0|/attributes/a|/MESSAGE");
        filter.rules.push(format!("{topic}={field}:{path}").parse().unwrap());
    }
    if rng.random_ratio(1, 8) {
        let yaml = format!("{{name: p, topics: app, {}: b}}", pick(rng, "actor|target|unwrap"));
        filter.profiles.push(Profile::from_yaml(&yaml).unwrap().remove(0).into());
    }
    scan
}

/// An index in which every record is a hole, so that a scan reads all events.
pub fn unindexed(history: &History) -> Index<'_> {
    history.index(1, &[Kind::WithHole])
}

#[test]
fn columns_and_events_give_equal_pages_explored() {
    for seed in cretoai_test_support::seeds(2, 12) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let history = random_history(rng);
        let events = unindexed(&history);
        let indexes = [
            history.index(36, &[Kind::Stored]).remote(),
            history.index(6, &[Kind::Backwards, Kind::InMemory, Kind::Object]),
        ];
        for _ in 0..120 {
            let scan = random_scan(rng, &history);
            let expected = pages(&events, scan.clone());
            for index in &indexes {
                let found = pages(index, scan.clone());
                let first = found.iter().zip(&expected).find(|(found, expected)| found != expected);
                assert!(found == expected, "seed {seed}: {:?}: {first:?}", scan.parameters());
            }
        }
        assert!(2 * indexes[1].reads.get() < events.reads.get(), "seed {seed}: columns are unused");
    }
}

pub fn count_by(names: &[&str]) -> Goal {
    let by = names.iter().map(|name| Field::named(name)).collect();
    Goal::Counts(Grouping { by, ..Grouping::default() })
}

/// Records of 100 events each.
pub fn history_of(records: usize, event: impl Fn(usize) -> serde_json::Value) -> History {
    let payload = |number| payload("app", &event(number).to_string(), false);
    History::of((0..records).map(|at| (100 * at..100 * (at + 1)).map(payload).collect()).collect())
}

fn order(number: usize) -> serde_json::Value {
    let (clerk, status) = (format!("clerk-{}", number % 7), [200, 403][number % 2]);
    let id = cretoai_types::Hash::of_bytes(&number.to_le_bytes()).to_string();
    json!({ "clerk": clerk, "action": "pay", "reply": { "status": status }, "id": id })
}

#[test]
fn members_and_rules_need_events_only_where_a_column_is_absent() {
    let history = history_of(168, order);
    let rare = format!("actor:{}", order(77)["id"]);
    for kind in [Kind::Stored, Kind::InMemory] {
        let index = history.index(168, &[kind]);
        for (text, by, rule, total, reads) in [
            ("reply.status:403", "clerk", "db=actor:/id", 8_400, 0..1),
            ("NOT absent:*", "actor", "app=actor:/clerk", 16_800, 0..1),
            ("actor:clerk-3", "outcome", "app=actor:/clerk", 2_400, 0..1),
            ("action:pay", "result", "app=actor:/id", 16_800, 0..1),
            ("clerk:clerk-3", "id", "db=actor:/id", 2_400, 2_400..2_401),
            (&rare, "topic", "app=actor:/id", 1, 1..8_400),
        ] {
            let mut scan = scan_of(&history, text, count_by(&[by]));
            scan.search.event.rules.push(rule.parse().unwrap());
            assert_eq!(sum(pages(&index, scan)).total, total, "{text}");
            let read = index.reads.take();
            assert!(reads.contains(&read), "{text}: {read} reads");
        }
    }
}

/// A summary that adds up the bytes that are read from it.
struct Metered(Stored, Rc<Cell<usize>>);

impl ReadAt for Metered {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.1.set(self.1.get() + buffer.len());
        self.0.read_at(offset, buffer)
    }
}

#[test]
fn count_reads_only_the_columns_that_it_names() {
    // Each of these columns takes a byte for each event, and does not compress.
    let history = history_of(40, |number| {
        let [a, b, c, ..] = cretoai_types::Hash::of_bytes(&number.to_le_bytes()).0;
        json!({ "a": a % 200, "b": b % 200, "c": c % 200 })
    });
    let (stored, read) = (history.builder(1..=40, Kind::Stored).encode(), Rc::new(Cell::new(0)));
    let mut index = unindexed(&history);
    index.parts = vec![Box::new(Summary::open(Metered(Stored(stored), read.clone())).unwrap())];
    let bytes_for = |by: &[&str]| {
        read.set(0);
        let counts = sum(pages(&index, scan_of(&history, "*", count_by(by))));
        assert_eq!((counts.total, index.reads.get()), (4_000, 0));
        read.get()
    };
    let (none, one, two) = (bytes_for(&["topic"]), bytes_for(&["a"]), bytes_for(&["a", "c"]));
    assert!(none < 4_000, "{none} bytes without a column");
    for added in [one - none, two - one] {
        assert!((4_000..8_000).contains(&added), "{added} bytes for a column");
    }
}

#[test]
fn rare_members_do_not_displace_one_that_every_event_has() {
    let event = |at: usize| json!({ "clerk": at * at % 97, format!("rare{}", at % 900): 1 });
    let history = history_of(20, event);
    let index = history.index(20, &[Kind::Stored]);
    let counts = sum(pages(&index, scan_of(&history, "*", count_by(&["clerk"]))));
    assert_eq!((counts.fields[0].values.len(), index.reads.get()), (49, 0));
}

#[test]
fn page_that_fills_with_values_ends_at_the_same_record_without_columns() {
    let history = history_of(80, |number| json!({ "a": number / 2 }));
    let index = history.index(80, &[Kind::InMemory]);
    for descending in [false, true] {
        let mut scan = scan_of(&history, "*", count_by(&["a"; 8]));
        scan.search.descending = descending;
        let found = pages(&index, scan.clone());
        assert_eq!((found.len(), index.reads.get()), (2, 0));
        assert!(found == pages(&unindexed(&history), scan));
    }
}

#[test]
fn page_that_fills_with_groups_ends_at_the_same_record_without_columns() {
    let long = |number: usize| format!("{number:0>500}");
    let history =
        history_of(60, |number| json!({ "a": long(number % 89), "b": long(number % 83) }));
    let group_by = ["a", "b", "a", "b"].map(Field::named).into();
    let mut scan =
        scan_of(&history, "*", Goal::Counts(Grouping { group_by, ..Grouping::default() }));
    let index = history.index(60, &[Kind::InMemory]);
    for descending in [false, true] {
        scan.search.descending = descending;
        let found = pages(&index, scan.clone());
        assert_eq!((found.len(), index.reads.get()), (2, 0));
        assert!(found == pages(&unindexed(&history), scan.clone()));
        assert_eq!(
            sum(found).groups.map(|all| (all.distinct, all.approximate)),
            Some((6_000, false))
        );
    }
}

#[test]
fn event_with_arrays_is_in_each_combination_up_to_a_bound() {
    let groups = |length: usize| {
        let elements = Vec::from_iter((0..length).chain([0]));
        let history =
            History::of(vec![vec![payload("app", &json!({ "a": elements }).to_string(), false)]]);
        let group_by = ["a", "a", "absent"].map(Field::named).into();
        let scan =
            scan_of(&history, "*", Goal::Counts(Grouping { group_by, ..Grouping::default() }));
        let found = pages(&history.index(1, &[Kind::Stored]), scan.clone());
        assert!(found == pages(&unindexed(&history), scan));
        sum(found).groups.map(|groups| (groups.distinct, groups.approximate))
    };
    assert_eq!([groups(3), groups(40)], [Some((9, false)), Some((1_000, true))]);
}

#[test]
fn hidden_entry_leaves_no_trace_in_a_summary() {
    let [one, other] = ["secret", "password"].map(|word| {
        let secret = json!({ "clerk": word, word: 1 });
        let mut history =
            history_of(3, |at| if at % 100 == 2 { secret.clone() } else { order(at) });
        history.masks = hidden(&history);
        [Kind::Stored, Kind::Object].map(|kind| history.builder(1..=3, kind).encode())
    });
    assert!(one == other);
}

#[test]
fn damaged_summary_fails_a_count_or_leaves_it_right() {
    let history = history_of(1, order);
    let scan = scan_of(&history, "reply.status:>400", count_by(&["clerk", "actor"]));
    let (intact, mut index) = (history.builder(1..=1, Kind::Stored).encode(), unindexed(&history));
    let (expected, mut failures) = (cretoai_ledger::scan(&index, &scan), 0);
    for offset in (0..intact.len()).step_by(3) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 1 << (offset % 8);
        let Ok(summary) = Summary::open(Stored(bytes)) else { continue };
        index.parts = vec![Box::new(summary)];
        let result = cretoai_ledger::scan(&index, &scan);
        assert!(result.is_err() || result == expected, "byte {offset}");
        failures += usize::from(result.is_err());
    }
    assert!(failures > 50, "{failures}");
}
