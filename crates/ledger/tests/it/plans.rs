//! A plan skips what postings and filters rule out, and distrusts only what an own profile changes.

use crate::{
    columns::{count_by, history_of, payload, pick, unindexed},
    history::{History, Kind, Stored},
    scans::{pages, scan_of, sum},
};
use cretoai_entry::Metadata;
use cretoai_intake::profile::Profile;
use cretoai_search::{Field, Goal, Grouping, Part, Scan, Scanner, Summary};
use cretoai_types::{Hash, Payload};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;
use std::{num::NonZeroU64, sync::Arc};

/// Each key by which a profile can change a field. The last exceeds its budget on `huge`.
const KEYS: [&str; 17] = [
    "actor: clerk",
    "action: clerk",
    "outcome: clerk",
    "result: verdict",
    "target: clerk",
    "address: peer",
    "time: at",
    "message: clerk",
    "zone: Asia/Tokyo",
    "year: 2024",
    "timeFormat: '%d.%m.%Y %H:%M'",
    "unwrap: inner",
    "decode: {as: base64, path: blob}",
    "patterns: ['by (?<clerk>\\w+)']",
    "pairs: true",
    "when: {clerk: true}, target: clerk",
    "when: {huge: true}, actor: {path: [huge, huge, huge, huge, huge, huge, huge, huge], join: '', \
     value: '{}{}{}{}{}{}{}{}{}{}'}",
];
const TESTS: &str = "actor:ada|actor:bob|actor:eve|action:pay|action:eve|outcome:denied|outcome:eve|\
    outcome:ok|result:denied|result:success|target:eve|target:door|address:10.0.0.1|address:10.0.0.2|\
    address:\"2001:db8::1\"|eventTime:2024-03-01|eventTime:2024-02-29|eventTime:*|clerk:eve|secret|\
    10.0.0.2|topic:db|message:eve";
const FIELDS: &str = "actor|action|outcome|result|target|address|clerk";

fn event(rng: &mut StdRng, depth: u32) -> String {
    let mut members = serde_json::Map::new();
    for (name, values) in [
        ("user", "ada|bob"),
        ("action", "pay|get"),
        ("outcome", "denied|ok"),
        ("target", "door"),
        ("address", "10.0.0.1|2001:0db8:0::1"),
        ("time", "2024-03-01 02:00:00|01.03.2024 02:00|Mar  1 02:00:00"),
        ("clerk", "eve"),
        ("verdict", "denied"),
        ("peer", "10.0.0.2"),
        ("at", "2024-02-29T12:00:00Z"),
        ("blob", "c2VjcmV0"),
    ] {
        if rng.random_ratio(1, 3) {
            members.insert(name.into(), pick(rng, values).into());
        }
    }
    if rng.random_ratio(1, 10) {
        members.insert("huge".into(), "x".repeat(16_000).into());
    }
    if depth > 0 && rng.random() {
        let inner = event(rng, depth - 1);
        let object = serde_json::from_str(&inner).ok().filter(|_| rng.random());
        members.insert(pick(rng, "log|data|event|inner").into(), object.unwrap_or(inner.into()));
    }
    match rng.random_range(0..12) {
        0 => {
            "Mar  1 02:00:00 host sshd[1]: Failed password for ada from 10.0.0.1 port 2 ssh2".into()
        }
        1 => "paid by eve, clerk=eve user=bob".into(),
        _ => json!(members).to_string(),
    }
}

fn with_profile(mut scan: Scan, keys: &str) -> Scan {
    let profiles = Profile::from_yaml(&format!("{{name: own, {keys}}}")).unwrap();
    scan.search.event.profiles.extend(profiles.into_iter().map(Arc::new));
    scan
}

fn random_scan(rng: &mut StdRng, history: &History) -> Scan {
    let text = match rng.random_range(0..6) {
        0 => format!("{} OR {}", pick(rng, TESTS), pick(rng, TESTS)),
        1 => format!("NOT ({} OR NOT {})", pick(rng, TESTS), pick(rng, TESTS)),
        2 => "*".into(),
        _ => pick(rng, TESTS).into(),
    };
    let grouping = Grouping {
        group_by: vec![Field::named(pick(rng, FIELDS))],
        interval_ms: NonZeroU64::new(1_000),
        is_by_event_time: rng.random_ratio(1, 3),
        ..Grouping::default()
    };
    let mut scan =
        scan_of(history, &text, if rng.random() { Goal::Entries } else { Goal::Counts(grouping) });
    if rng.random_ratio(1, 5) {
        let rule = format!("app={}:/clerk", pick(rng, "actor|action|outcome"));
        scan.search.event.rules.push(rule.parse().unwrap());
    }
    scan
}

#[test]
fn index_and_events_give_equal_pages_under_each_key_of_an_own_profile_explored() {
    for seed in cretoai_test_support::seeds(1, 8) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let record =
            |_| (0..3).map(|_| payload(pick(rng, "app|app|db"), &event(rng, 2), false)).collect();
        let history = History::of((0..40).map(record).collect());
        // In small parts, a lookup that misses an entry seldom finds a neighbour instead.
        let (events, index) =
            (unindexed(&history), history.index(2, &[Kind::Stored, Kind::Object]).remote());
        let mut unevaluated = 0;
        for keys in KEYS {
            for _ in 0..24 {
                let keys = format!("{}{keys}", pick(rng, "|topics: app, "));
                let scan = with_profile(random_scan(rng, &history), &keys);
                let (found, expected) = (pages(&index, scan.clone()), pages(&events, scan.clone()));
                assert!(found == expected, "seed {seed}: {:?}", scan.parameters());
                unevaluated += sum(found).unevaluated;
            }
        }
        assert!(unevaluated > 0, "seed {seed}: no profile has exceeded its budget");
        assert_eq!(index.unannounced.get(), 0, "seed {seed}");
    }
}

fn payment(number: usize) -> serde_json::Value {
    let user = if number == 4_321 { "leaver".into() } else { format!("user{}", number % 7) };
    let address = match number {
        4_321 => "2001:db8::7".into(),
        _ => format!("10.{}.{}.{}", number % 3, number % 3, number % 5),
    };
    json!({ "user": user, "action": "pay", "ip": address, "clerk": "eve", "ts": "2024-03-01 02:00:00" })
}

#[test]
fn own_profile_costs_reads_only_for_the_fields_that_it_changes() {
    let history = history_of(2, payment);
    let index = history.index(2, &[Kind::Stored]);
    for (keys, changed) in [
        ("zone: Asia/Tokyo", "eventTime"),
        ("actor: clerk", "actor"),
        ("result: clerk", "outcome result"),
        ("pairs: true", "address"),
        ("unwrap: clerk", "actor action outcome result address eventTime"),
    ] {
        for field in ["actor", "action", "outcome", "result", "address", "eventTime"] {
            pages(
                &index,
                with_profile(scan_of(&history, &format!("{field}:*"), count_by(&[])), keys),
            );
            let expected = if changed.split(' ').any(|own| own == field) { 200 } else { 0 };
            assert_eq!(index.reads.take(), expected, "{keys}: {field}");
        }
    }
}

#[test]
fn query_reads_only_the_groups_that_postings_and_filters_name() {
    let history = history_of(130, payment);
    let summary = Summary::open(Stored(history.builder(1..=130, Kind::Object).encode())).unwrap();
    let groups =
        |scan: &Scan| Scanner::new(scan).plan(&summary, &(1..=130), false).unwrap().tasks.len();
    for (text, expected) in [
        ("*", 4),
        ("actor:leaver", 1),
        ("actor:(leaver OR nobody) AND NOT action:get", 1),
        ("NOT (NOT actor:leaver OR action:get)", 1),
        ("actor:nobody OR action:delete OR result:denied OR sender:nobody OR topic:db", 0),
        ("subject:nothing OR sha256:00", 0),
        // Each pair of its numbers occurs in other addresses.
        ("address:10.0.1.1 OR 10.1.1.10", 0),
        ("address:\"2001:DB8:0::8\"", 0),
        ("actor:nobody OR clerk:>1", 4),
    ] {
        let scan = scan_of(&history, text, count_by(&["action"]));
        assert_eq!(groups(&scan), expected, "{text}");
        assert_eq!(groups(&with_profile(scan, "zone: UTC")), expected, "{text}");
    }
    let index = history.index(130, &[Kind::Object]);
    assert_eq!(
        sum(pages(&index, scan_of(&history, "address:\"2001:DB8:0::7\"", count_by(&[])))).total,
        1
    );
}

#[test]
fn event_in_parts_is_counted_unread_only_if_its_object_and_topic_have_all_of_them() {
    let event = format!(r#"{{"user":"ada","clerk":"eve","pad":"{}"}}"#, "x".repeat(160_000));
    let metadata = Metadata::default();
    let history = |topic_of_parts: &str| {
        let payload = |topic: &str, data| Payload {
            key: [0; 16],
            valid_until_ms: 0,
            topic: topic.parse().ok(),
            data,
        };
        let parts: Vec<_> =
            metadata.parts(event.as_bytes()).map(|part| payload(topic_of_parts, part)).collect();
        let entry = metadata.in_parts(event.as_bytes(), &Payload::ids(&parts, Hash::ZERO));
        History::of(vec![parts, vec![payload("app", entry)]])
    };
    for (topic, span, kind, reads, values) in [
        ("app", 2, Kind::Object, 0, 1),
        ("app", 2, Kind::Stored, 1, 1),
        ("app", 1, Kind::Object, 1, 1),
        ("db", 2, Kind::Object, 1, 0),
    ] {
        let history = history(topic);
        let index = history.index(span, &[kind]);
        let counts = sum(pages(&index, scan_of(&history, "*", count_by(&["actor", "clerk"]))));
        let found = Vec::from_iter(counts.fields.iter().map(|field| field.values.len()));
        assert_eq!((index.reads.get(), found), (reads, vec![values; 2]), "{topic} {span}");
    }
}

#[test]
fn summary_stores_each_actor_once() {
    let name = |number: usize| Hash::of_bytes(&(number % 1_000).to_le_bytes()).to_string();
    let history = history_of(130, |number| json!({ "user": name(number) }));
    let bytes = history.builder(1..=130, Kind::Stored).encode();
    let copies = |number| bytes.windows(64).filter(|own| *own == name(number).as_bytes()).count();
    // Each of the four groups has every actor. The column of the member `user` has a copy too.
    assert!((1..=2).contains(&(0..20).map(copies).max().unwrap()));
    assert!(Summary::open(Stored(bytes)).unwrap().is_current());
}
