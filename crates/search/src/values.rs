//! The values of an export's columns: how they follow from an event, and how a page holds them.
//!
//! Invariant: a row of the index gives the same values as its event, so nodes agree on a page
//! whichever of the two they read.

use crate::{
    Cancellation, Field, Fields, Mapping,
    content::document::{Leaf, Visit, readable},
    encoding::{damaged, put_varint, take, varint},
    event::Event,
    fields::result_of,
    value_text::{Value, event_value, write_value},
};
use cretoai_entry::{EntryDetails, EntryView, MAX_SUBJECT_BYTES, json};
use std::{borrow::Cow, io};

/// Stands for a value that is unknown, because the event has exceeded a budget or a bound.
const UNEVALUATED: &str = "(unevaluated)";
/// Stands for an event that lacks a part, and for its members.
const INCOMPLETE: &str = "(incomplete)";
/// The name of the column with the position of an entry.
pub(crate) const CURSOR: &str = "cursor";
/// An entry whose encoded values are larger is listed with its event instead.
pub(crate) const MAX_ENCODED_BYTES: usize = 4 << 10;

/// Passes the value of each column to `visit`. The derived fields of the entry must be assigned.
pub(crate) fn each_value(
    (entry, details): (&EntryView, &EntryDetails),
    bytes: Option<&[u8]>,
    columns: &[Field],
    mapping: Mapping<'_>,
    mut visit: impl FnMut(Option<Value<'_>>) -> io::Result<()>,
) -> io::Result<()> {
    Event::with(entry, bytes, mapping, &Cancellation::default(), |event| {
        let mut fields = assigned_fields(entry, details);
        // The server has cut a long message.
        if let Some(start) =
            fields.message.as_ref().filter(|text| text.len() + 4 > MAX_SUBJECT_BYTES)
            && columns.contains(&Field::Message)
        {
            let whole = Fields::of_entry(entry, event.bytes, Mapping::default()).message;
            fields.message = whole.filter(|text| text.starts_with(start)).or(fields.message);
        }
        event.fields.get_or_init(|| fields);

        columns.iter().try_for_each(|column| {
            let is_unknown = details.incomplete && !column.is_of_entry();
            let unknown = is_unknown.then(|| (INCOMPLETE.into(), false));
            visit(value(event, column).or(unknown))
        })
    })
}

/// The fields that the server derived, by its own profiles.
fn assigned_fields(entry: &EntryView, details: &EntryDetails) -> Fields {
    let actor = details.actor_ids.first().or(entry.actor.as_ref());
    Fields {
        actor_ids: actor.into_iter().cloned().collect(),
        action: entry.action.clone(),
        outcome: entry.outcome.clone(),
        result: details.result.as_deref().and_then(result_of),
        target: details.target.clone(),
        address: details.address.clone(),
        time_ms: entry.event_time_ms,
        profile: details.profile.clone(),
        message: entry.message.clone(),
        is_unevaluated: details.unevaluated,
        ..Fields::default()
    }
}

fn value<'a>(event: &'a Event<'_, '_>, column: &Field) -> Option<Value<'a>> {
    let entry = event.entry;
    match column.name() {
        "id" => Some((entry.id.as_str().into(), false)),
        CURSOR => Some((entry.cursor().to_string().into(), false)),
        "event" => {
            let content_type = entry.content_type.as_deref().unwrap_or_default();
            let lenient = |bytes| (readable(content_type, bytes).into(), false);
            event.bytes.map(|bytes| event_value(entry, bytes).unwrap_or_else(|| lenient(bytes)))
        }
        _ if event.is_unknown(column) => Some((UNEVALUATED.into(), false)),
        _ => combine(|visit| event.any(column, visit)),
    }
}

/// Returns the value of a field, given a search that visits its leaves. Several become a JSON array.
pub(crate) fn combine(search: impl FnOnce(Visit<'_>) -> bool) -> Option<Value<'static>> {
    let (mut first, mut array) = (None::<Value<'static>>, Vec::new());
    search(&mut |leaf| {
        let value = match leaf {
            Leaf::Json(raw @ [first, ..]) if *first != b'"' && *first != b'n' => {
                Some((String::from_utf8_lossy(raw), json::is_valid(raw)))
            }
            _ => leaf.text().map(|text| (text, false)),
        };
        let Some((text, is_json)) = value else { return false };
        if first.is_none() && array.is_empty() {
            first = Some((text.into_owned().into(), is_json));
            return false;
        }
        for value in first.take().into_iter().chain([(text, is_json)]) {
            array.push(if array.is_empty() { b'[' } else { b',' });
            // Writing to memory cannot fail.
            write_value(&mut array, &value).unwrap_or_default();
        }
        false
    });
    if array.is_empty() {
        return first;
    }
    array.push(b']');
    Some((String::from_utf8(array).ok()?.into(), true))
}

/// Appends a value as a page holds it. A varint precedes its text: 0 for no value, and otherwise
/// twice its length plus 1, or plus 2 for JSON.
pub(crate) fn encode(value: Option<Value<'_>>, output: &mut Vec<u8>) {
    let Some((text, is_json)) = value else { return output.push(0) };
    put_varint(2 * text.len() as u64 + 1 + u64::from(is_json), output);
    output.extend_from_slice(text.as_bytes());
}

/// Takes a value that [`encode`] has written.
pub(crate) fn decode<'a>(bytes: &mut &'a [u8]) -> io::Result<Option<Value<'a>>> {
    let Some(head) = varint(bytes)?.checked_sub(1) else { return Ok(None) };
    let text = str::from_utf8(take(bytes, (head / 2) as usize)?).map_err(|_| damaged())?;
    Ok(Some((text.into(), head % 2 == 1)))
}

/// Appends the encoded values of an entry, which it derives from its event. It fails as soon as
/// `output` exceeds [`MAX_ENCODED_BYTES`].
pub(crate) fn encode_all(
    entry: &EntryView,
    bytes: Option<&[u8]>,
    columns: &[Field],
    mapping: Mapping<'_>,
    output: &mut Vec<u8>,
) -> io::Result<()> {
    let (mut entry, mut details) = (Cow::Borrowed(entry), EntryDetails::default());
    if columns.iter().any(Field::is_derived) {
        details = Fields::of_entry(&entry, bytes, mapping).assign_to(entry.to_mut());
    }
    each_value((&entry, &details), bytes, columns, mapping, |value| {
        encode(value, output);
        if output.len() > MAX_ENCODED_BYTES {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            Ok(())
        }
    })
}
