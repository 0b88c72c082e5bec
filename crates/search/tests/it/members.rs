//! A query sees every member of an event, and the last value of a repeated name.

use crate::ledger::Ledger;
use serde_json::json;

fn nested(depth: usize) -> String {
    format!("{}7{}", r#"{"in":"#.repeat(depth), "}".repeat(depth))
}

#[test]
fn members_of_a_wide_event_are_found_in_each_wrapper() {
    let members: String = (0..5_000).map(|number| format!(r#""user{number}":0,"#)).collect();
    let event = format!(r#"{{"user":"robot",{members}"user":"ada","verdict":{{"a.b":"late"}}}}"#);
    let pair = |(key, value)| json!({"key": key, "value": value});
    let text = |text: &str| json!({"stringValue": text});
    let many = json!({"arrayValue": {"values": vec![json!({"intValue": 0}); 5_000]}});
    let pairs = [
        ("user", text("robot")),
        ("n", many),
        ("user", text("ada")),
        ("verdict.a.b", text("late")),
    ];
    let logged = json!({"attributes": pairs.map(pair)});
    let record = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [logged]}]}]});

    let hec = format!(r#"{{"event":{event}}}"#);
    let ledger = Ledger::new([json!({"log": event}).to_string(), hec, record.to_string(), event]);
    for (query, total) in [("actor:ada", 4), ("verdict.a.b:late", 4), ("user:robot", 0)] {
        let counts = ledger.count(query, "topic");
        assert_eq!((counts.total, counts.unevaluated), (total, 0), "{query}");
    }
}

#[test]
fn deep_member_is_found_and_a_deeper_event_is_unevaluated() {
    let path = ["in"; 100].join(".");
    let counts = Ledger::new([nested(100)]).count(&format!("{path}:7"), "topic");
    assert_eq!((counts.total, counts.unevaluated), (1, 0));

    let counts = Ledger::new([nested(110)]).count(&format!("{}:7", ["in"; 110].join(".")), "topic");
    assert_eq!((counts.total, counts.unevaluated), (0, 1));
}

#[test]
fn value_below_a_long_path_is_found_by_a_pattern() {
    let ledger = Ledger::new([json!({"outer": {"n".repeat(2_000): {"leaf": "x"}}}).to_string()]);
    for query in ["outer.*:x", "*.leaf:x"] {
        assert_eq!(
            ledger.scanned(ledger.query(query, cretoai_search::Syntax::Kql)),
            [0],
            "{query}"
        );
    }
}

#[test]
fn only_the_last_value_of_a_repeated_name_is_matched_and_counted() {
    let event = r#"{"state":"old","cart":{"n":1,"n":2},"box":{"a":1},"state":"new","box":{"b":1}}"#;
    let ledger = Ledger::new([event]);
    for (query, total) in [("state:old", 0), ("cart.n:1", 0), ("cart.n:2", 1), ("box.a:*", 0)] {
        assert_eq!(ledger.matches(query).len(), total, "{query}");
    }
    assert_eq!(ledger.matches("old"), [0], "a word is still found in any value");
    assert_eq!(ledger.values("state"), [("new".into(), 1)]);
}
