//! The formats of requests, and where their events begin and end.

pub(crate) mod otlp;

use crate::{MAX_DECODED_BYTES, MAX_EVENTS, Rejection, json};
use bytes::Bytes;
use cretoai_entry::{clip_subject, is_json};
use serde_json::value::RawValue;

const JSON: &str = "application/json";
const CLOUDEVENT: &str = "application/cloudevents+json";

/// The format of a request body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// A JSON value, an array of events, a Kubernetes `EventList`, or a sequence of these.
    Json,
    /// One JSON value a line.
    JsonLines,
    /// One event a line.
    Lines,
    /// An OTLP logs export request in protobuf.
    OtlpProtobuf,
    /// An OTLP logs export request in JSON.
    OtlpJson,
    /// A CloudEvent in structured mode, or a batch of them.
    CloudEvents,
    /// One event of this media type.
    Whole(String),
}

impl Format {
    /// The format that a `Content-Type` means. `is_otlp` says that the path is that of OTLP.
    #[must_use]
    pub fn of(content_type: &str, is_otlp: bool) -> Option<Self> {
        let essence = content_type.split(';').next().unwrap_or_default().trim();
        Some(match essence.to_ascii_lowercase().as_str() {
            otlp::PROTOBUF | "application/protobuf" => Self::OtlpProtobuf,
            JSON if is_otlp => Self::OtlpJson,
            _ if is_otlp => return None,
            "application/x-ndjson"
            | "application/ndjson"
            | "application/jsonl"
            | "application/jsonlines"
            | "application/x-jsonlines" => Self::JsonLines,
            CLOUDEVENT | "application/cloudevents-batch+json" => Self::CloudEvents,
            // syslog-ng and curl label unencoded text as a form unless told otherwise.
            "" | "text/plain" | "application/x-www-form-urlencoded" => Self::Lines,
            "application/octet-stream" => Self::Whole("application/octet-stream".into()),
            other if is_json(other) => Self::Json,
            _ => return None,
        })
    }

    fn event_type(&self) -> &str {
        match self {
            Self::Json | Self::JsonLines | Self::OtlpJson => JSON,
            Self::Lines => "text/plain",
            Self::OtlpProtobuf => otlp::PROTOBUF,
            Self::CloudEvents => CLOUDEVENT,
            Self::Whole(content_type) => content_type,
        }
    }
}

/// One event of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its bytes as they were sent.
    pub data: Bytes,
    /// The subject that it names.
    pub subject: Option<Box<str>>,
}

/// The events of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Events {
    /// The media type of each event.
    pub content_type: String,
    /// The events, in order.
    pub events: Vec<Event>,
    /// The bytes of memory that they occupy.
    pub footprint: usize,
}

/// Collects events within the limits.
pub(crate) struct Collector {
    body: Bytes,
    events: Vec<Event>,
    /// The bytes of events that are not slices of the body.
    copied: usize,
}

impl Collector {
    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    fn add(&mut self, data: Bytes, subject: Option<String>) -> Result<(), Rejection> {
        if self.events.len() == MAX_EVENTS {
            return Err(Rejection::TooMany);
        }
        let subject = subject.as_deref().filter(|subject| !subject.is_empty()).map(clip_subject);
        self.events.push(Event { data, subject: subject.map(Box::from) });
        Ok(())
    }

    /// Adds a slice of the body.
    fn push(&mut self, event: &[u8], subject: Option<String>) -> Result<(), Rejection> {
        self.add(self.body.slice_ref(event), subject)
    }

    pub(crate) fn push_owned(
        &mut self,
        event: Vec<u8>,
        subject: Option<String>,
    ) -> Result<(), Rejection> {
        self.copied += event.len();
        if self.copied > MAX_DECODED_BYTES {
            return Err(Rejection::TooLarge);
        }
        self.add(event.into_boxed_slice().into(), subject)
    }
}

/// Splits a decompressed body into events. `subject` is the topic's rule: a JSON Pointer, which for
/// OTLP is a slash and the key of an attribute.
///
/// # Errors
/// [`Rejection`].
pub fn split(format: &Format, body: Bytes, subject: Option<&str>) -> Result<Events, Rejection> {
    let mut out = Collector { body: body.clone(), events: Vec::new(), copied: 0 };
    let pointer = subject.unwrap_or("/subject");
    let key = pointer.trim_start_matches('/');
    let subject_in = |event: &[u8]| subject_of(str::from_utf8(event).ok()?, subject);
    match format {
        Format::Whole(content_type) => {
            out.push(&body, is_json(content_type).then(|| subject_in(&body)).flatten())?;
        }
        Format::Lines => {
            for (_, line) in lines(without_bom(&body)?) {
                out.push(line, subject_in(line))?;
            }
        }
        Format::JsonLines => {
            for (number, line) in lines(without_bom(&body)?) {
                if !line.trim_ascii().is_empty() {
                    document(line, format_args!("line {number}"))?;
                    out.push(line, subject_in(line))?;
                }
            }
        }
        Format::Json => values(without_bom(&body)?, subject, &mut out)?,
        Format::CloudEvents => {
            let text = document(without_bom(&body)?, "the body")?;
            let mut add = |event: &str| {
                check_cloudevent(event)?;
                out.push(event.as_bytes(), json::pointer(event, pointer))
            };
            if text.trim_start().starts_with('[') {
                json::elements(text, "the body", add)?;
            } else {
                add(text)?;
            }
        }
        Format::OtlpProtobuf => otlp::split_protobuf(&body, key, &mut out)?,
        Format::OtlpJson => {
            otlp::split_json(document(without_bom(&body)?, "the body")?, key, &mut out)?;
        }
    }
    let subjects: usize = out.events.iter().flat_map(|event| &event.subject).map(|s| s.len()).sum();
    let data = if out.copied > 0 { out.copied } else { body.len() };
    let footprint = data + subjects + out.events.capacity() * size_of::<Event>();
    Ok(Events { content_type: format.event_type().to_owned(), events: out.events, footprint })
}

fn without_bom(body: &[u8]) -> Result<&[u8], Rejection> {
    if body.starts_with(b"\xff\xfe") || body.starts_with(b"\xfe\xff") {
        return Err(Rejection::Malformed("the body is UTF-16; convert it to UTF-8".into()));
    }
    if body.starts_with(b"\x1f\x8b") || body.starts_with(b"\x28\xb5\x2f\xfd") {
        let why = "the body is compressed; decompress it, or send Content-Encoding: gzip or zstd";
        return Err(Rejection::Malformed(why.into()));
    }
    Ok(body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body))
}

/// The lines that are not empty, without their LF or CRLF, and their numbers from 1.
fn lines(body: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let lines = memchr::memchr_iter(b'\n', body)
        .chain([body.len()])
        .scan(0, |start, end| body.get(std::mem::replace(start, end + 1)..end));
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    (1..).zip(lines).filter(|(_, line)| !line.is_empty())
}

fn not_json(what: impl std::fmt::Display, why: impl std::fmt::Display) -> Rejection {
    Rejection::Malformed(format!("{what} is not valid JSON: {why}"))
}

/// Checks that `bytes` are one JSON value.
fn document(bytes: &[u8], what: impl std::fmt::Display + Copy) -> Result<&str, Rejection> {
    let text = str::from_utf8(bytes).map_err(|e| not_json(what, e))?;
    json::check_depth(text)?;
    serde_json::from_str::<&RawValue>(text).map_err(|e| not_json(what, e))?;
    Ok(text)
}

/// Splits a sequence of JSON values. Shippers send JSON Lines as `application/json` too.
fn values(body: &[u8], rule: Option<&str>, out: &mut Collector) -> Result<(), Rejection> {
    let text = str::from_utf8(body).map_err(|e| not_json("the body", e))?;
    json::check_depth(text)?;
    for value in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value.map_err(|e| not_json("the body", e))?.get();
        let [kind, items] = json::members(value, ["kind", "items"]).unwrap_or_default();
        if let (Some("\"EventList\""), Some(items)) = (kind, items) {
            json::elements(items, "items", |event| {
                let subject = rule.map_or_else(|| object_ref(event), |at| json::pointer(event, at));
                out.push(event.as_bytes(), subject)
            })?;
        } else if value.starts_with('[') {
            let add = |event: &str| out.push(event.as_bytes(), subject_of(event, rule));
            json::elements(value, "the body", add)?;
        } else {
            // A single document keeps its whitespace, so that its SHA-256 is that of its file.
            let event = if value.len() == text.trim().len() { text } else { value };
            out.push(event.as_bytes(), subject_of(value, rule))?;
        }
    }
    Ok(())
}

/// The subject of a JSON event. Audit events also come without their list, from a log file.
fn subject_of(event: &str, rule: Option<&str>) -> Option<String> {
    json::pointer(event, rule.unwrap_or("/subject"))
        .or_else(|| (rule.is_none() && event.contains("\"auditID\"")).then(|| object_ref(event))?)
}

/// `NAMESPACE/RESOURCE/NAME` of a Kubernetes audit event, without the parts that it lacks.
fn object_ref(event: &str) -> Option<String> {
    let parts =
        json::members(json::member(event, "objectRef")?, ["namespace", "resource", "name"])?;
    Some(parts.into_iter().flatten().filter_map(json::scalar).collect::<Vec<_>>().join("/"))
}

fn check_cloudevent(event: &str) -> Result<(), Rejection> {
    let required = ["specversion", "id", "source", "type"];
    let found = json::members(event, required).unwrap_or_default();
    match required.iter().zip(found).find(|(_, value)| value.is_none()) {
        Some((name, _)) => Err(Rejection::Malformed(format!("a CloudEvent lacks {name:?}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use opentelemetry_proto::tonic::{
        common::v1::{AnyValue, KeyValue, any_value::Value},
        logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs},
        resource::v1::Resource,
    };
    use prost::Message;

    fn events(format: &Format, body: impl Into<Bytes>, rule: Option<&str>) -> Vec<String> {
        let show = |event: Event| {
            let subject = event.subject.map(|subject| format!(" @{subject}")).unwrap_or_default();
            String::from_utf8_lossy(&event.data).into_owned() + &subject
        };
        split(format, body.into(), rule).unwrap().events.into_iter().map(show).collect()
    }

    fn rejection(format: &Format, body: impl Into<Bytes>) -> Rejection {
        split(format, body.into(), None).unwrap_err()
    }

    #[test]
    fn json_events_keep_their_bytes() {
        let json = |body: &'static str| events(&Format::Json, body, None);
        assert_eq!(json(" {\"a\": 1.50}\n"), [" {\"a\": 1.50}\n"]);
        assert_eq!(json("[{\"subject\": 17}, 2 ,2]"), ["{\"subject\": 17} @17", "2", "2"]);
        assert_eq!(json("\u{feff}{\"a\":1}\n{\"a\":1}\n"), ["{\"a\":1}", "{\"a\":1}"]);
        assert!(json("[]").is_empty());
    }

    #[test]
    fn audit_event_subject_is_its_object_unless_a_rule_names_another() {
        let event = r#"{"objectRef":{"name":"a","resource":"pods","namespace":"n"},"ips":["x"]}"#;
        let list = format!(r#"{{"kind":"EventList","items":[{event}]}}"#);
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
    fn malformed_body_is_rejected_with_its_position() {
        let error = rejection(&Format::JsonLines, "{}\n\n{\"a\":\n").to_string();
        assert!(error.starts_with("line 3 "), "{error}");
        for (format, body) in [
            (Format::Json, &b"{} x"[..]),
            (Format::Lines, b"\xff\xfea\0"),
            (Format::CloudEvents, br#"{"specversion":"1.0","id":"1","type":"t"}"#),
            (Format::OtlpJson, br#"{"resourceSpans":[]}"#),
            (Format::OtlpProtobuf, b"\x0a\x05a"),
            (Format::OtlpProtobuf, b"hi"),
            (Format::OtlpProtobuf, b"\x0a\x02\x08\x01"),
            (Format::OtlpJson, br#"{"resourceLogs":[{"scopeLogs":[{"logs":[{}]}]}]}"#),
        ] {
            assert!(matches!(rejection(&format, body), Rejection::Malformed(_)), "{format:?}");
        }
    }

    #[test]
    fn event_list_without_items_is_stored_whole() {
        assert_eq!(events(&Format::Json, r#"{"kind":"EventList","events":[{}]}"#, None).len(), 1);
    }

    #[test]
    fn limits_on_count_and_depth_are_exact() {
        assert!(split(&Format::Lines, "x\n".repeat(MAX_EVENTS).into(), None).is_ok());
        assert_eq!(rejection(&Format::Lines, "x\n".repeat(MAX_EVENTS + 1)), Rejection::TooMany);
        let nested = |depth| "[".repeat(depth) + "\"[\\\"[\"" + &"]".repeat(depth);
        assert_eq!(events(&Format::JsonLines, nested(100), None).len(), 1);
        assert_eq!(rejection(&Format::Json, nested(101)), Rejection::TooDeep);
    }

    fn logs(service: &str, subjects: &[&str]) -> Vec<u8> {
        let pair = |key: &str, text: &str| {
            let value = Some(AnyValue { value: Some(Value::StringValue(text.into())) });
            vec![KeyValue { key: key.into(), value, ..Default::default() }]
        };
        let record =
            |id: &&str| LogRecord { attributes: pair("order.id", id), ..Default::default() };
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
        let json = crate::otlp_to_json(otlp::PROTOBUF, &body).unwrap();
        let split = |format, body: Vec<u8>| split(&format, body.into(), Some("/order.id")).unwrap();
        let binary = split(Format::OtlpProtobuf, body).events;
        let textual = split(Format::OtlpJson, json.into_bytes()).events;
        assert_eq!((binary.len(), textual.len()), (2, 2));
        for ((binary, textual), id) in binary.iter().zip(&textual).zip(["17", "18"]) {
            assert_eq!(binary.data, logs("shop", &[id]));
            let decoded: LogsData = serde_json::from_slice(&textual.data).unwrap();
            assert_eq!(decoded.encode_to_vec(), binary.data);
            assert_eq!([binary.subject.as_deref(), textual.subject.as_deref()], [Some(id); 2]);
        }
    }

    #[test]
    fn otlp_resource_repeated_beyond_the_limit_is_rejected() {
        let body = logs(&"x".repeat(1 << 20), &["1"; 40]);
        assert_eq!(rejection(&Format::OtlpProtobuf, body), Rejection::TooLarge);
    }
}
