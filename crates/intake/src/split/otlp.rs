//! OTLP logs. Each log record becomes an export request of its own, in the original encoding:
//! its resource, its scope and the record, each with the bytes that were sent.
//!
//! The request is walked field by field. Decoding it whole would drop unknown fields, and could
//! take a hundred times its size in memory.

use crate::{Rejection, json, split::Collector};
use opentelemetry_proto::tonic::{
    common::v1::{KeyValue, any_value::Value},
    logs::v1::{LogRecord, LogsData},
};
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

pub(crate) const PROTOBUF: &str = "application/x-protobuf";
/// The size of the largest message that is decoded into a tree, in bytes.
const DECODED: usize = 256 << 10;
/// Field numbers: `resource_logs`; `scope_logs` and `log_records`; a record's `attributes`.
const RESOURCES: u8 = 1;
const CHILDREN: u8 = 2;
const ATTRIBUTES: u8 = 6;

fn malformed(why: impl std::fmt::Display) -> Rejection {
    Rejection::Malformed(format!("the body is not an OTLP logs export request: {why}"))
}

/// Calls `each` with every message in field `number`, and `other` with the encoding of the rest.
fn walk<'a>(
    mut message: &'a [u8],
    number: u8,
    mut each: impl FnMut(&'a [u8]) -> Result<(), Rejection>,
    mut other: impl FnMut(&'a [u8]),
) -> Result<(), Rejection> {
    while !message.is_empty() {
        let start = message;
        let (tag, wire_type) = decode_key(&mut message).map_err(malformed)?;
        let mut value = message;
        skip_field(wire_type, tag, &mut message, DecodeContext::default()).map_err(malformed)?;
        if tag != u32::from(number) {
            other(&start[..start.len() - message.len()]);
        } else if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value).map_err(malformed)?;
            each(&value[..value.len() - message.len()])?;
        } else {
            return Err(malformed(format!("field {number} is not a message")));
        }
    }
    Ok(())
}

/// The fields of a message around its children: those before the first child, and all others.
struct Frame {
    number: u8,
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Frame {
    fn of(message: &[u8], number: u8) -> Result<Self, Rejection> {
        let has_child = std::cell::Cell::new(false);
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let child = |_| {
            has_child.set(true);
            Ok(())
        };
        walk(message, number, child, |field| {
            if has_child.get() { &mut after } else { &mut before }.extend_from_slice(field);
        })?;
        Ok(Self { number, before, after })
    }

    /// The message with this one child.
    fn around(&self, child: &[u8]) -> Vec<u8> {
        let mut message =
            Vec::with_capacity(self.before.len() + child.len() + self.after.len() + 6);
        message.extend_from_slice(&self.before);
        message.push(self.number << 3 | WireType::LengthDelimited as u8);
        prost::encoding::encode_varint(child.len() as u64, &mut message);
        message.extend_from_slice(child);
        message.extend_from_slice(&self.after);
        message
    }
}

/// The string or integer attribute `key` of a record. Checks the record on the way.
fn attribute(record: &[u8], key: &str) -> Result<Option<String>, Rejection> {
    let text = |pair: KeyValue| match pair.value?.value? {
        Value::StringValue(text) if pair.key == key => Some(text),
        Value::IntValue(number) if pair.key == key => Some(number.to_string()),
        _ => None,
    };
    if record.len() <= DECODED {
        let record = LogRecord::decode(record).map_err(malformed)?;
        return Ok(record.attributes.into_iter().find_map(text));
    }
    let mut found = None;
    let visit = |pair: &[u8]| {
        if found.is_none() && pair.len() <= DECODED {
            found = text(KeyValue::decode(pair).map_err(malformed)?);
        }
        Ok(())
    };
    walk(record, ATTRIBUTES, visit, drop)?;
    Ok(found)
}

const NO_RECORDS: &str = "it has no log records";

pub(crate) fn split_protobuf(body: &[u8], key: &str, out: &mut Collector) -> Result<(), Rejection> {
    let request = Frame { number: RESOURCES, before: Vec::new(), after: Vec::new() };
    let each_resource = |resource_logs| {
        let resource = Frame::of(resource_logs, CHILDREN)?;
        let each_scope = |scope_logs| {
            let scope = Frame::of(scope_logs, CHILDREN)?;
            let each_record = |record| {
                let subject = attribute(record, key)?;
                let event = request.around(&resource.around(&scope.around(record)));
                out.push_owned(event, subject)
            };
            walk(scope_logs, CHILDREN, each_record, drop)
        };
        walk(resource_logs, CHILDREN, each_scope, drop)
    };
    walk(body, RESOURCES, each_resource, drop)?;
    // Arbitrary bytes often parse as unknown fields. Accepting them would lose them silently.
    if !body.is_empty() && out.is_empty() { Err(malformed(NO_RECORDS)) } else { Ok(()) }
}

/// The opening of an object with the members `context` and `schemaUrl` of `json`, up to the array
/// `children`, and the content of that array.
fn json_frame<'a>(
    json: &'a str,
    context: &str,
    children: [&str; 2],
) -> Result<(String, &'a str), Rejection> {
    let [name, alias] = children;
    let [own, schema, array, aliased] = json::members(json, [context, "schemaUrl", name, alias])
        .ok_or_else(|| malformed(format!("the parent of {name} is not an object")))?;
    let mut opening = String::from("{");
    for (name, value) in [(context, own), ("schemaUrl", schema)] {
        opening.extend(value.map(|value| format!("\"{name}\":{value},")));
    }
    Ok((format!("{opening}\"{name}\":["), array.or(aliased).unwrap_or("[]")))
}

fn json_attribute(record: &str, key: &str) -> Result<Option<String>, Rejection> {
    let [attributes] = json::members(record, ["attributes"])
        .ok_or_else(|| malformed("a log record is not an object"))?;
    let text = |pair| {
        let [name, value] = json::members(pair, ["key", "value"])?;
        json::scalar(name?).filter(|name| name == key)?;
        let [string, integer] = json::members(value?, ["stringValue", "intValue"])?;
        json::scalar(string.or(integer)?)
    };
    let mut found = None;
    json::elements(attributes.unwrap_or("[]"), "attributes", |pair| {
        found = found.take().or_else(|| text(pair));
        Ok(())
    })?;
    Ok(found)
}

pub(crate) fn split_json(body: &str, key: &str, out: &mut Collector) -> Result<(), Rejection> {
    let [resources, aliased] = json::members(body, ["resourceLogs", "resource_logs"])
        .ok_or_else(|| malformed("it is not an object"))?;
    let Some(resources) = resources.or(aliased) else {
        let is_empty = body.split_whitespace().flat_map(str::chars).eq(['{', '}']);
        return if is_empty { Ok(()) } else { Err(malformed("resourceLogs is missing")) };
    };
    let mut has_resources = false;
    json::elements(resources, "resourceLogs", |logs| {
        has_resources = true;
        let (resource, scopes) = json_frame(logs, "resource", ["scopeLogs", "scope_logs"])?;
        json::elements(scopes, "scopeLogs", |logs| {
            let (scope, records) = json_frame(logs, "scope", ["logRecords", "log_records"])?;
            json::elements(records, "logRecords", |record| {
                let event = ["{\"resourceLogs\":[", &resource, &scope, record, "]}]}]}"].concat();
                out.push_owned(event.into_bytes(), json_attribute(record, key)?)
            })
        })
    })?;
    if has_resources && out.is_empty() { Err(malformed(NO_RECORDS)) } else { Ok(()) }
}

/// OTLP/JSON for an event that was stored as OTLP/protobuf, to show it to people. `None` for any
/// other event, and for one that is too large to decode.
#[must_use]
pub fn to_json(content_type: &str, event: &[u8]) -> Option<String> {
    if content_type != PROTOBUF || event.len() > DECODED {
        return None;
    }
    serde_json::to_string(&LogsData::decode(event).ok()?).ok()
}
