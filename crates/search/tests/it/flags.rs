//! Each filter matches what the same term matches in a query, in a scan and by postings.

use crate::ledger::{Ledger, quoted};
use cretoai_entry::{Metadata, sha256};
use cretoai_search::{Search, Syntax};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;

const NAMES: [&str; 5] = ["ada", "Ada L", "203.0.113.7", "203.0.113.0/24", "2001:DB8:0::1"];
const NUMBERS: [&str; 5] = ["1", "1.0", "10e-1", "\"1.0\"", "2"];
const WANTED: [&str; 12] = [
    "ada",
    "Ada L",
    "203.0.113.7",
    "203.0.113.0/24",
    "2001:db8::1",
    "1",
    "1.0",
    "2024-03-01",
    "failure",
    "delete",
    "prod/pods/a",
    "prod/",
];

fn event(rng: &mut StdRng) -> (Metadata, String) {
    let mut members = Vec::new();
    for name in ["user", "action", "status", "target", "address", "client_ip", "note"] {
        let value =
            if name == "status" && rng.random() { "failure" } else { NAMES.choose(rng).unwrap() };
        members.extend(rng.random_bool(0.6).then(|| format!("\"{name}\":{}", json!(value))));
    }
    members.push(format!(r#""price":{}"#, NUMBERS.choose(rng).unwrap()));
    members.push(format!(r#""time":"2024-03-0{}T12:00:00Z""#, rng.random_range(1..4)));
    let event = format!("{{{}}}", members.join(","));
    let event = match rng.random_range(0..6) {
        0 => json!({ "log": event }).to_string(),
        1 => format!(r#"{{"detail":{event}}}"#),
        2 => {
            let verb = ["get", "delete", "deletecollection"].choose(rng);
            let object = json!({ "namespace": "prod", "resource": "pods", "name": "a" });
            json!({ "auditID": "1", "verb": verb, "objectRef": object }).to_string()
        }
        _ => event,
    };
    let subject = ["prod/pods", "prod/pods/a", "203.0.113.7"].choose(rng).map(|own| (*own).into());
    (
        Metadata { sender: (*NAMES.choose(rng).unwrap()).into(), subject, ..Metadata::default() },
        event,
    )
}

type Setter = fn(&mut Search, String);

#[test]
fn each_flag_equals_its_query() {
    let rng = &mut StdRng::seed_from_u64(1);
    let events: Vec<_> = (0..60).map(|_| event(rng)).collect();
    let digest = sha256(events[7].1.as_bytes());
    let ledger = Ledger::with_metadata(events.into_iter());
    let flags: [(&str, Setter); 16] = [
        ("sender:{}", |search, value| search.sender = Some(value)),
        ("subject:{}", |search, value| search.subject = Some(value)),
        ("sha256:{}", |search, value| search.sha256 = Some(value)),
        ("actor:{}", |search, value| search.event.actor = Some(value)),
        ("action:{}", |search, value| search.event.action = Some(value)),
        ("outcome:{}", |search, value| search.event.outcome = Some(value)),
        ("target:{}", |search, value| search.event.target = Some(value)),
        ("address:{}", |search, value| search.event.address = Some(value)),
        ("contains:{}", |search, value| search.event.contains = Some(value)),
        ("price:{}", |search, value| search.event.values.push(("price".into(), value))),
        ("note:{}", |search, value| search.event.values.push(("note".into(), value))),
        ("time:{}", |search, value| search.event.values.push(("time".into(), value))),
        ("/action:{}", |search, value| search.event.values.push(("action".into(), value))),
        ("result:failure", |search, _| search.event.result = Some("failure".into())),
        ("eventTime:>=2024-03-02", |search, _| search.event.since_ms = Some(1_709_337_600_000)),
        ("eventTime:<2024-03-02", |search, _| search.event.until_ms = Some(1_709_337_600_000)),
    ];
    // Without `related`, the flag of a prefix also matches Kubernetes objects.
    let prefix: (&str, Setter) =
        ("subject:{}*", |search, value| search.event.subject_prefix = Some(value));
    let plain = flags.into_iter().map(|flag| (flag, false));
    for ((term, set), related) in plain.chain(flags.into_iter().chain([prefix]).map(|f| (f, true)))
    {
        let mut matches = 0;
        for value in WANTED.into_iter().chain([digest.as_str()]) {
            let is_key = ["sender:{}", "subject:{}"].contains(&term);
            if is_key && ["203.0.113.0/24", "2001:db8::1"].contains(&value) {
                continue;
            }
            let text = term.replace("{}", &quoted(value));
            let (mut by_flag, mut by_query) =
                (ledger.search(), ledger.query(&text, Syntax::Lucene));
            (by_flag.event.related, by_query.event.related) = (related, related);
            set(&mut by_flag, value.into());
            let expected = ledger.scanned(by_query);
            assert_eq!(ledger.paged(&by_flag), expected, "{text} by postings");
            assert_eq!(ledger.scanned(by_flag), expected, "{text}");
            matches += expected.len();
        }
        assert!(matches > 0, "{term} never matches");
    }
}

#[test]
fn subject_and_sender_are_exact_even_if_they_look_like_a_network() {
    let entry = |name: &str| {
        (Metadata { sender: name.into(), subject: Some(name.into()), ..Metadata::default() }, "{}")
    };
    let ledger = Ledger::with_metadata(["10.0.0.5", "10.0.0.0/24"].into_iter().map(entry));
    let network = || Some("10.0.0.0/24".to_owned());
    for search in [
        Search { subject: network(), ..ledger.search() },
        Search { sender: network(), ..ledger.search() },
    ] {
        assert_eq!(ledger.paged(&search), [1]);
        assert_eq!(ledger.scanned(search), [1]);
    }
}

#[test]
fn each_filter_on_the_event_names_the_revision() {
    let filters: [Setter; 4] = [
        |search, value| search.event.contains = Some(value),
        |search, value| search.event.values.push(("a".into(), value)),
        |search, value| search.event.address = Some(value),
        |search, _| search.event.since_ms = Some(1),
    ];
    let names_it =
        |search: &Search| search.parameters().iter().any(|(name, _)| *name == "revision");
    for set in filters {
        let mut search = Search { subject: Some("a".into()), ..Search::default() };
        assert!(!names_it(&search));
        set(&mut search, "b".into());
        assert!(names_it(&search), "{search:?}");
    }
}
