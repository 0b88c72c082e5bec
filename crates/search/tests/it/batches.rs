//! The batches that the intake cuts because a profile knows them.

use cretoai_intake::{Events, Format, MAX_EVENTS, TopicRule, split_batches};
use cretoai_search::Mapping;
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn call(name: &str) -> Value {
    json!({"eventName": name, "eventSource": "iam.amazonaws.com", "userIdentity": {"arn": "ada"}})
}

fn cut(content_type: &str, body: impl Into<Vec<u8>>, max_events: usize) -> Events {
    let format = Format::of(content_type, false).unwrap();
    let attributes = BTreeMap::from([("host".to_owned(), "web".to_owned())]);
    Mapping::default().with_known_batches("audit", &attributes, |known| {
        let rule = TopicRule::default();
        split_batches(&format, body.into().into(), None, &rule, (known, max_events)).unwrap()
    })
}

fn values(found: &Events) -> Vec<Value> {
    found.events.iter().map(|event| serde_json::from_slice(&event.data()).unwrap()).collect()
}

#[test]
fn batch_gives_its_events_however_it_is_saved_and_labelled() {
    let calls = [call("CreateUser"), call("DeleteUser")];
    let batch = json!({"Records": calls});
    let indented = format!("\u{feff}{batch:#}\n").replace('\n', "\r\n");
    let utf16: Vec<u8> = indented.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content_type in ["application/json", "application/x-ndjson", "text/plain", ""] {
        let halves = calls.clone().map(|call| json!({"Records": [call]}).to_string()).join("\n");
        for body in
            [batch.to_string().into(), indented.clone().into(), utf16.clone(), halves.into()]
        {
            assert_eq!(values(&cut(content_type, body, MAX_EVENTS)), calls, "{content_type}");
        }
    }
    for body in [json!([batch]), json!({"event": batch})] {
        assert_eq!(values(&cut("application/json", body.to_string(), MAX_EVENTS)), calls);
    }
}

#[test]
fn other_members_become_attributes_or_else_one_further_entry() {
    let event = json!({"eventType": "user.session.start", "published": "2024-03-01T12:00:00Z"});
    let hook = json!({"eventId": "7", "data": {"events": [event, event], "page": [1]}});
    let found = cut("application/json", hook.to_string(), MAX_EVENTS);
    assert_eq!(found.events.len(), 2);
    for event in found.events {
        assert_eq!(json!(*event.attributes.unwrap()), json!({"eventId": "7", "data.page": "[1]"}));
    }

    for (name, value) in [("note", &*"x".repeat(3_000)), ("host", "db"), ("creto.actor", "eve")] {
        let batch = json!({"Records": [call("CreateUser")], name: value});
        let found = cut("application/json", batch.to_string(), MAX_EVENTS);
        assert_eq!(values(&found), [call("CreateUser"), json!({"Records": [], name: value})]);
        assert_eq!(found.events[0].attributes, None);
    }
}

#[test]
fn document_stays_whole_unless_it_can_be_cut_without_loss_or_refusal() {
    let batch = json!({"Records": [call("CreateUser"), call("DeleteUser")]}).to_string();
    for (body, max_events) in [
        (json!({"order": 7, "items": [{"type": "book"}, {"type": "pen"}]}).to_string(), MAX_EVENTS),
        (batch.replacen('{', r#"{"Records":[{}],"#, 1), MAX_EVENTS),
        (batch[..batch.len() - 9].to_owned(), MAX_EVENTS),
        (batch, 1),
    ] {
        let found = cut("application/json", body.clone(), max_events);
        assert!(found.events.iter().map(|event| event.data()).eq([&body]), "{body}");
    }
}
