#![allow(clippy::unwrap_used)]

use super::*;
use crate::{Event, MAX_EVENTS};
use cretoai_entry::{Content, Metadata, Stored, read};
use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, KeyValue, any_value::Value},
    logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs},
    resource::v1::Resource,
};
use prost::Message;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

fn split(format: &Format, body: Bytes, subject: Option<&str>) -> Result<Events, Rejection> {
    let rule = TopicRule {
        subject: subject.map(Into::into),
        events: Some("/Records".into()),
        ..TopicRule::default()
    };
    super::split(format, body, None, &rule)
}

fn events(format: &Format, body: impl Into<Bytes>, rule: Option<&str>) -> Vec<String> {
    let show = |event: Event| {
        let subject =
            event.subject.as_ref().map(|subject| format!(" @{subject}")).unwrap_or_default();
        String::from_utf8_lossy(&event.data()).into_owned() + &subject
    };
    split(format, body.into(), rule).unwrap().events.into_iter().map(show).collect()
}

fn rejection(format: &Format, body: impl Into<Bytes>) -> Rejection {
    split(format, body.into(), None).unwrap_err()
}

#[test]
fn json_events_keep_their_bytes() {
    let json = |body: &'static str| events(&Format::Json, body, None);
    assert_eq!(json(" {\"a\": 1.50}\n"), ["{\"a\": 1.50}"]);
    assert_eq!(json("{\n\"a\": 1\n}\n"), ["{\n\"a\": 1\n}\n"]);
    assert_eq!(json("[info]\n200 OK\n{} x\n1 2"), ["[info]", "200 OK", "{} x", "1", "2"]);
    assert_eq!(json(r#"[{"a":1},{"b":"#), [r#"{"a":1}"#, r#"{"b":"#]);
    assert_eq!(json("[{\"subject\": 17}, 2 ,2]"), ["{\"subject\": 17} @17", "2", "2"]);
    assert_eq!(json("\u{feff}{\"a\":1}\n{\"a\":1}\n"), ["{\"a\":1}", "{\"a\":1}"]);
    assert!(json("[]").is_empty());
}

#[test]
fn audit_event_subject_is_its_object_unless_a_rule_names_another() {
    let event = r#"{"objectRef":{"name":"a","resource":"pods","namespace":"n"},"ips":["x"]}"#;
    let list =
        format!(r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","items":[{event}]}}"#);
    assert_eq!(events(&Format::Json, list.clone(), None), [format!("{event} @n/pods/a")]);
    assert_eq!(events(&Format::Json, list, Some("/ips/0")), [format!("{event} @x")]);
}

#[test]
fn audit_event_from_a_log_file_has_the_same_subject() {
    let event = r#"{"auditID":"1","objectRef":{"resource":"nodes","name":"a"}}"#;
    let other = r#"{"objectRef":{"name":"a"}}"#;
    for format in [Format::Json, Format::JsonLines, Format::Lines] {
        assert_eq!(events(&format, event, None), [format!("{event} @nodes/a")]);
        assert_eq!(events(&format, event, Some("/user")), [event]);
        assert_eq!(events(&format, other, None), [other]);
    }
}

#[test]
fn lines_end_at_lf_or_crlf_and_form_bodies_are_not_decoded() {
    let format = Format::of("application/x-www-form-urlencoded", false).unwrap();
    assert_eq!(events(&format, "a=%41+b\r\n\nc\nc", None), ["a=%41+b", "c", "c"]);
}

#[test]
fn request_of_another_kind_is_rejected() {
    for (format, body) in [
        (Format::OtlpJson, &br#"{"resourceSpans":[]}"#[..]),
        (Format::OtlpProtobuf, b"\x0a\x05a"),
        (Format::OtlpProtobuf, b"hi"),
        (Format::Lines, b"\x28\xb5\x2f\xfd\x20\x01\x09\x00\x00x"),
    ] {
        assert!(matches!(rejection(&format, body), Rejection::Malformed(_)), "{format:?}");
    }
}

#[test]
fn wrapper_that_may_hold_more_than_its_events_is_stored_whole() {
    for (format, body) in [
        (Format::Json, r#"{"kind":"EventList","events":[{}]}"#),
        (Format::Json, r#"{"kind":"EventList","venue":"hall","items":[]}"#),
        (Format::Json, r#"{"Records":[1],"Records":[2]}"#),
        (Format::Json, r#"{"Records":[{"a":1}},{"b":2}]}"#),
        (Format::Json, r#"{"resourceLogs":[],"note":1}"#),
        (Format::OtlpJson, r#"{"resourceLogs":[{"scopeLogs":[{"logs":[{}]}]}]}"#),
        (Format::OtlpProtobuf, "\x0a\x02\x08\x01"),
    ] {
        assert_eq!(events(&format, body, None), [body]);
    }
}

#[test]
fn limits_on_count_and_depth_are_exact() {
    assert!(split(&Format::Lines, "x\n".repeat(MAX_EVENTS).into(), None).is_ok());
    assert_eq!(rejection(&Format::Lines, "x\n".repeat(MAX_EVENTS + 1)), Rejection::TooMany);
    let nested = |depth| "[".repeat(depth) + "\"[\\\"[\"" + &"]".repeat(depth);
    let opaque = |depth| split(&Format::JsonLines, nested(depth).into(), None).unwrap().opaque;
    assert_eq!([opaque(100), opaque(101)], [0, 1]);
}

#[test]
fn every_event_comes_back_byte_for_byte_whatever_its_neighbours_hold() {
    let deep = "{\"a\":".repeat(300) + "1" + &"}".repeat(300);
    let closed: [&[u8]; 5] = [
        b"{\"a\":\"\xe4\"}",
        b"{\"a\":nan}",
        b"{\"a\":\"\x1d\\x\"}",
        b"{\"a\":1,}",
        deep.as_bytes(),
    ];
    let torn: [&[u8]; 7] =
        [b"{\"a\":\"b", b"{\"a\":[", b"\0\0{}", b"\xff\xfex", b"\x1f\x8bx", b":{}", b"{\"a\":"];
    let list = r#"{"apiVersion":"audit.k8s.io/v1","kind":"EventList","items":["#;
    let framings = [
        (Format::Json, "[", ",", "]"),
        (Format::Json, "[\n", ",\n", "\n]\n"),
        (Format::Json, list, ",", "]}\n"),
        (Format::Json, "{\"Records\": [", ", ", "]}"),
        (Format::Json, "", "", ""),
        (Format::Json, "", "\n", "\n"),
        (Format::JsonLines, "", "\r\n", "\n"),
        (Format::Lines, "", "\n", "\n"),
        (Format::CloudEvents, "[", ",", "]"),
    ];
    for seed in 0..400 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (format, before, separator, after) = framings.choose(&mut rng).unwrap();
        let has_lines = before.is_empty() && !separator.is_empty();
        let odd = [&closed[..], if has_lines { &torn } else { &[] }].concat();
        let sent: Vec<Vec<u8>> = (0..rng.random_range(1..30))
            .map(|id| {
                if rng.random_bool(0.3) {
                    return odd.choose(&mut rng).unwrap().to_vec();
                }
                let source: String = (0..6)
                    .map(|_| ['"', '\\', '{', ']', ',', 'ä'].choose(&mut rng).unwrap())
                    .collect();
                format!(r#"{{"specversion":"1.0","id":{id},"type":"t","source":{source:?}}}"#)
                    .into()
            })
            .collect();
        let body = [before.as_bytes(), &sent.join(separator.as_bytes()), after.as_bytes()].concat();
        let found = split(format, body.into(), None).unwrap();
        let metadata = Metadata { content_type: found.content_type, ..Metadata::default() };
        assert_eq!(found.events.len(), sent.len(), "seed {seed}");
        for (event, sent) in found.events.iter().zip(&sent) {
            let payload = metadata.inline(&event.data()).unwrap();
            serde_json::from_slice::<serde_json::Value>(&payload).unwrap();
            let sent = Content::Inline(sent.clone());
            assert!(
                matches!(read(&payload), Some(Stored::Entry(it)) if it.content == sent),
                "seed {seed}"
            );
        }
        if *format != Format::Lines {
            assert_eq!(found.opaque, sent.iter().filter(|it| odd.contains(&&it[..])).count());
        }
    }
}

#[test]
fn random_punctuation_loses_nothing_but_separators() {
    let mut rng = StdRng::seed_from_u64(1);
    let content = |bytes: &[u8]| -> Vec<u8> {
        bytes.iter().copied().filter(|byte| !b"[]}, \r\n".contains(byte)).collect()
    };
    for _ in 0..20_000 {
        let body: Vec<u8> = (0..rng.random_range(0..24))
            .map(|_| *b"[]{}\",:\\ \r\n1x\xe4".choose(&mut rng).unwrap())
            .collect();
        let found = split(&Format::Json, body.clone().into(), None).unwrap();
        let stored: Vec<u8> = found.events.iter().flat_map(Event::data).collect();
        assert_eq!(content(&stored), content(&body), "{}", body.escape_ascii());
    }
}

#[test]
fn text_is_split_in_any_charset_and_with_any_line_end() {
    let lines = |body: Vec<u8>, charset| {
        let found =
            super::split(&Format::Lines, body.into(), charset, &TopicRule::default()).unwrap();
        (found.events.iter().map(Event::data).collect::<Vec<_>>(), found.content_type)
    };
    let expected =
        (vec![Bytes::from("first line 上"), "second 😀".into()], "text/plain".to_owned());
    for text in [
        "first line 上\r\nsecond 😀",
        "\u{feff}first line 上\nsecond 😀\n",
        "first line 上\rsecond 😀\r",
    ] {
        assert_eq!(lines(text.into(), None), expected);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(lines(text.encode_utf16().flat_map(order).collect(), None), expected);
        }
        assert_eq!(
            lines(text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(), None),
            expected
        );
    }
    assert_eq!(
        lines(b"\x0a\x4e\n\0\0\xd8".into(), Some("utf-16le")).0,
        ["上".as_bytes(), b"\xed\xa0\x80"]
    );
    let (events, content_type) = lines(b"da\xf0\n".into(), Some("windows-1254"));
    assert_eq!(events, [&b"da\xf0"[..]]);
    assert_eq!(decoded(&content_type, &events[0]), "dağ".as_bytes());
}

#[test]
fn subject_is_found_in_hec_objects_arrays_and_malformed_events() {
    for event in [
        r#"{"time":1,"event":{"subject":"a"}}"#,
        r#"{"event":"text","fields":{"subject":"a"}}"#,
        r#"{"subject":["a","b"]}"#,
        r#"{"load":nan,"subject":"a"}"#,
    ] {
        assert_eq!(events(&Format::Json, event, None), [format!("{event} @a")]);
    }
}

fn logs(service: &str, subjects: &[&str]) -> Vec<u8> {
    let pair = |key: &str, text: &str| {
        let value = Some(AnyValue { value: Some(Value::StringValue(text.into())) });
        vec![KeyValue { key: key.into(), value, ..Default::default() }]
    };
    let record = |id: &&str| LogRecord { attributes: pair("order.id", id), ..Default::default() };
    let log_records = subjects.iter().map(record).collect();
    let resource_logs = vec![ResourceLogs {
        resource: Some(Resource { attributes: pair("service", service), ..Default::default() }),
        scope_logs: vec![ScopeLogs { log_records, ..Default::default() }],
        schema_url: "schema".into(),
    }];
    LogsData { resource_logs }.encode_to_vec()
}

#[test]
fn otlp_record_becomes_a_request_with_its_resource_in_both_encodings() {
    let body = logs("shop", &["17", "18"]);
    let json = crate::otlp_to_json(PROTOBUF, &body).unwrap();
    let split = |format, body: Vec<u8>| split(&format, body.into(), Some("/order.id")).unwrap();
    let binary = split(Format::OtlpProtobuf, body).events;
    let textual = split(Format::OtlpJson, json.into_bytes()).events;
    assert_eq!((binary.len(), textual.len()), (2, 2));
    for ((binary, textual), id) in binary.iter().zip(&textual).zip(["17", "18"]) {
        assert_eq!(binary.data(), logs("shop", &[id]));
        let decoded: LogsData = serde_json::from_slice(&textual.data()).unwrap();
        assert_eq!(decoded.encode_to_vec(), binary.data());
        assert_eq!([binary.subject.as_deref(), textual.subject.as_deref()], [Some(id); 2]);
    }
}

#[test]
fn otlp_resource_is_copied_lazily_and_never_multiplies_a_request_without_bound() {
    let service = "x".repeat(1 << 20);
    let found = split(&Format::OtlpProtobuf, logs(&service, &["1"; 40]).into(), None).unwrap();
    assert!(found.footprint < 3 << 20 && found.events[39].data() == logs(&service, &["1"]));
    let body = logs(&service, &["1"; 300]);
    let found = split(&Format::OtlpProtobuf, body.clone().into(), None).unwrap();
    assert!((found.events.len(), found.opaque) == (1, 1) && found.events[0].data() == body);
}

#[test]
fn otlp_record_with_a_latin1_byte_is_stored_beside_the_others() {
    let latin1 = |bytes: Vec<u8>| -> Bytes {
        bytes.into_iter().map(|byte| if byte == b'~' { 0xe4 } else { byte }).collect()
    };
    let body = logs("shop", &["1", "~", "3"]);
    let json = crate::otlp_to_json(PROTOBUF, &body).unwrap().into_bytes();
    for (format, body) in
        [(Format::OtlpProtobuf, body), (Format::OtlpJson, json.clone()), (Format::Json, json)]
    {
        let found = split(&format, latin1(body), None).unwrap();
        assert_eq!((found.events.len(), found.opaque), (3, 1), "{format:?}");
        assert!(found.events[1].data().contains(&0xe4));
    }
}

#[test]
fn otlp_request_without_records_is_accepted() {
    assert!(events(&Format::OtlpProtobuf, logs("shop", &[]), None).is_empty());
    for body in ["{ }", r#"{"resourceLogs":[{"resource":{}}]}"#] {
        assert!(events(&Format::OtlpJson, body, None).is_empty());
    }
}

#[test]
fn wrapper_of_the_rule_is_split_without_a_content_type() {
    let files = r#"{"Records":[{"a":1},{"a":2}]}{"Records":[{"a":3}]}"#;
    assert_eq!(events(&Format::Lines, files, None), [r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":3}"#]);
    assert_eq!(events(&Format::Lines, "{\"a\":[1]}\n[2]", None), [r#"{"a":[1]}"#, "[2]"]);
}
