//! An event or one of its values as the text of an export.

use cretoai_entry::{EntryView, is_json, json};
use cretoai_erasure::SignedOrder;
use cretoai_intake::{decoded, otlp_to_json};
use std::{
    borrow::Cow,
    io::{self, Write},
};

/// A value, and whether its text is JSON that needs no quotes.
pub(crate) type Value<'a> = (Cow<'a, str>, bool);

/// An event as text, if it has such a form, and whether that text is meant to be JSON.
#[must_use]
pub fn event_text<'a>(content_type: &str, event: &'a [u8]) -> Option<(Cow<'a, str>, bool)> {
    let text = match (otlp_to_json(content_type, event), decoded(content_type, event)) {
        (Some(json), _) => return Some((json.into(), true)),
        (None, Cow::Borrowed(text)) => str::from_utf8(text).ok()?.into(),
        (None, Cow::Owned(text)) => String::from_utf8(text).ok()?.into(),
    };
    Some((text, is_json(content_type)))
}

/// Describes the event of an entry if it is an erasure order, which is stored in a binary form.
#[must_use]
pub fn order_text(entry: &EntryView, event: &[u8]) -> Option<String> {
    let signed = (entry.topic == cretoai_erasure::TOPIC).then(|| SignedOrder::decode(event))??;
    Some(signed.order.to_string())
}

pub(crate) fn event_value<'a>(entry: &EntryView, event: &'a [u8]) -> Option<Value<'a>> {
    if let Some(text) = order_text(entry, event) {
        return Some((text.into(), false));
    }
    let (text, is_json) = event_text(entry.content_type.as_deref().unwrap_or_default(), event)?;
    let is_json = is_json && json::is_valid(text.as_bytes());
    Some((text, is_json))
}

pub(crate) fn write_value(out: &mut impl Write, (text, is_json): &Value<'_>) -> io::Result<()> {
    if !is_json {
        return Ok(serde_json::to_writer(out, text)?);
    }
    // In valid JSON, line breaks occur only between tokens.
    let mut start = 0;
    for end in memchr::memchr2_iter(b'\r', b'\n', text.as_bytes()) {
        write!(out, "{} ", &text[start..end])?;
        start = end + 1;
    }
    out.write_all(text[start..].as_bytes())
}
