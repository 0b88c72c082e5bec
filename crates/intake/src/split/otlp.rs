//! OTLP logs. Each log record becomes an export request of its own, in the original encoding:
//! its resource, its scope and the record, each with the bytes that were sent.
//!
//! The request is walked field by field. Decoding it whole would drop unknown fields, and could
//! take a hundred times its size in memory. A resource or scope that cannot be walked becomes one
//! opaque event.

use crate::{
    Rejection,
    events::{Collector, Frame},
    otlp::{self, Encoded, fields},
};
use cretoai_entry::json;
use std::sync::Arc;

/// Field numbers: `resource_logs`; `scope_logs` and `log_records`.
const RESOURCES: u8 = 1;
const CHILDREN: u8 = 2;
/// The context and the children of a resource and of a scope, in JSON.
const LEVELS: [[&str; 3]; 2] =
    [["resource", "scopeLogs", "scope_logs"], ["scope", "logRecords", "log_records"]];

pub(super) fn malformed(why: &str) -> Rejection {
    Rejection::Malformed(format!("the body is not an OTLP logs export request: {why}"))
}

/// The fields of a resource or a scope around its children.
fn protobuf_frame(message: &[u8], parent: &Arc<Frame>) -> Option<Frame> {
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let (mut has_child, mut has_unknown) = (false, false);
    for field in fields(message) {
        let field = field.ok()?;
        if field.number == u32::from(CHILDREN) {
            field.message()?;
            has_child = true;
        } else {
            has_unknown |= field.number > 3 || field.message().is_none();
            if has_child { &mut after } else { &mut before }.extend_from_slice(field.encoded);
        }
    }
    let parent = Some(Arc::clone(parent));
    (has_child || !has_unknown).then_some(Frame { parent, before, field: Some(CHILDREN), after })
}

/// As [`protobuf_frame`], with the array of the children.
fn json_frame<'a>(
    object: &'a [u8],
    [context, children, alias]: [&str; 3],
    parent: &Arc<Frame>,
) -> Option<(Frame, &'a [u8])> {
    if !object.starts_with(b"{") || json::container_len(object) != Some(object.len()) {
        return None;
    }
    let (mut before, mut array, mut has_unknown) = (b"{".to_vec(), None, false);
    for (name, value) in json::members(object).filter(|(_, value)| *value != b"null") {
        if name != children && name != alias {
            has_unknown |= ![context, "schemaUrl", "schema_url"].contains(&&*name);
            before.extend([&serde_json::to_vec(&name).ok()?[..], b":", value, b","].concat());
        } else if !value.starts_with(b"[") || array.replace(value).is_some() {
            return None;
        }
    }
    before.extend(format!("\"{children}\":[").bytes());
    let frame =
        Frame { parent: Some(Arc::clone(parent)), before, field: None, after: b"]}".into() };
    let array = array.unwrap_or_default();
    (!has_unknown || json::elements(array).next().is_some()).then_some((frame, array))
}

/// Adds the records of a resource (level 0) or a scope (1), or one record (2).
fn descend(
    message: Encoded<'_>,
    level: usize,
    parent: &Arc<Frame>,
    out: &mut Collector<'_>,
) -> Result<(), Rejection> {
    let Some(names) = LEVELS.get(level) else {
        let key = out.rule.subject.as_deref().unwrap_or("subject").trim_start_matches('/');
        let subject = otlp::attribute(message, key);
        return out.add(message.bytes(), Some(parent), subject, !otlp::is_record(message));
    };
    let frame = match message {
        Encoded::Protobuf(bytes) => protobuf_frame(bytes, parent).map(|frame| (frame, bytes)),
        Encoded::Json(bytes) => json_frame(bytes, *names, parent),
    };
    let Some((frame, children)) = frame else {
        return out.add(message.bytes(), Some(parent), None, true);
    };
    let frame = Arc::new(frame);
    let each = |child| descend(child, level + 1, &frame, out);
    match message {
        Encoded::Protobuf(_) => message.repeated(CHILDREN.into(), "").try_for_each(each),
        Encoded::Json(_) => json::elements(children).map(Encoded::Json).try_for_each(each),
    }?;
    out.retain(&frame);
    Ok(())
}

pub(super) fn split_protobuf(body: &[u8], out: &mut Collector<'_>) -> Result<(), Rejection> {
    let request = Arc::new(Frame { field: Some(RESOURCES), ..Frame::default() });
    let mut has_resource = false;
    for field in fields(body) {
        match field.map(|field| field.message().filter(|_| field.number == u32::from(RESOURCES))) {
            Ok(Some(resource)) => {
                has_resource = true;
                descend(Encoded::Protobuf(resource), 0, &request, out)?;
            }
            Ok(None) => {}
            Err(remainder) => out.add(remainder, None, None, true)?,
        }
    }
    // Arbitrary bytes often parse as unknown fields. Accepting them would lose them silently.
    if has_resource || body.is_empty() { Ok(()) } else { Err(malformed("it has no resource")) }
}

/// Adds the records in the array `resourceLogs`.
pub(super) fn split_json(resources: &[u8], out: &mut Collector<'_>) -> Result<(), Rejection> {
    let (before, after) = (br#"{"resourceLogs":["#.into(), b"]}".into());
    let request = Arc::new(Frame { before, after, ..Frame::default() });
    json::elements(resources).try_for_each(|it| descend(Encoded::Json(it), 0, &request, out))
}
