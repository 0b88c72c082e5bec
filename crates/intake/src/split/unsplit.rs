//! Finds the requests that hold a list of objects, but are stored as one entry.
//!
//! Nothing here changes how a request is split. Only the first event of a request is examined,
//! which keeps the cost independent of their number.

use super::{Format, array_at, values::is_object_array};
use bytes::Bytes;
use cretoai_entry::json;

/// The most objects around a list, beside the document itself.
const MAX_DEPTH: usize = 2;

/// A list of objects inside the first event of a request. Its caller decides whether they are
/// events, or only details of one, such as the items of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsplitList {
    /// The rule `events` that would split it. `None` if it is a whole line, which only the content
    /// type `application/json` splits.
    pub pointer: Option<String>,
    /// The event that holds it.
    pub document: Bytes,
    /// Its first element.
    pub first: Bytes,
}

/// Returns the JSON Pointer of an array of several objects that makes up most of a document.
#[must_use]
pub fn dominant_array(document: &[u8]) -> Option<String> {
    let (mut object, mut pointer) = (document, String::new());
    for _ in 0..=MAX_DEPTH {
        let (name, value) =
            json::members(object).find(|(_, value)| 2 * value.len() > object.len())?;
        pointer.extend(["/", &name.replace('~', "~0").replace('/', "~1")]);
        if is_list(value) {
            return Some(pointer);
        }
        object = value;
    }
    None
}

/// Returns the names of a document's members that are left out if it is split at a JSON Pointer.
#[must_use]
pub fn members_beside(document: &[u8], pointer: &str) -> Vec<String> {
    /// Further names would not help whoever reads the message.
    const MAX_NAMES: usize = 10;
    let (mut object, mut names) = (document, Vec::new());
    for step in json::tokens(pointer) {
        let others = json::members(object).map(|(name, _)| name).filter(|name| *name != step);
        names.extend(others.take(MAX_NAMES - names.len()).map(String::from));
        object = json::member(object, &step).unwrap_or_default();
    }
    names
}

fn is_list(value: &[u8]) -> bool {
    is_object_array(value) && json::elements(value).nth(1).is_some()
}

/// Returns the list inside an event, which is a slice of `body`, if a setting would have split it.
pub(super) fn unsplit_list(format: &Format, body: &Bytes, event: &[u8]) -> Option<UnsplitList> {
    let event = event.trim_ascii();
    // Most events have no array of objects, and need not be taken apart.
    memchr::memchr_iter(b'[', event).find(|at| is_object_array(&event[*at..]))?;
    let (pointer, list) = if is_list(event) && matches!(format, Format::Lines | Format::JsonLines) {
        (None, event)
    } else {
        let pointer = dominant_array(event)?;
        let list = array_at(event, &pointer)?;
        (Some(pointer), list)
    };
    let first = body.slice_ref(json::elements(list).next()?);
    Some(UnsplitList { pointer, document: body.slice_ref(event), first })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::{Events, Format, TopicRule, split};

    const LIST: &str = r#"[{"user":"ada","n":1},{"user":"bob","n":2}]"#;

    fn events(format: &Format, body: &str, pointer: Option<&str>) -> Events {
        let rule = TopicRule { events: pointer.map(String::from), ..TopicRule::default() };
        split(format, body.to_owned().into(), None, &rule).unwrap()
    }

    #[test]
    fn reported_rule_splits_the_request_in_each_format() {
        for (document, pointer) in [
            (format!(r#"{{"records":{LIST}}}"#), "/records"),
            (format!(r#"{{"id":1,"data":{{"events":{LIST}}}}}"#), "/data/events"),
            (format!(r#"{{"a/~b":{LIST}}}"#), "/a~1~0b"),
        ] {
            for format in [Format::Json, Format::JsonLines, Format::Lines, Format::CloudEvents] {
                let list = events(&format, &document, Some("/other")).unsplit.unwrap();
                assert_eq!(list.pointer.as_deref(), Some(pointer), "{format:?}");
                assert_eq!(list.first, r#"{"user":"ada","n":1}"#);
                let split = events(&format, &document, Some(pointer));
                assert_eq!((split.events.len(), split.unsplit), (2, None), "{format:?}");
            }
        }
    }

    #[test]
    fn array_on_one_line_needs_the_content_type_of_json() {
        for format in [Format::JsonLines, Format::Lines] {
            assert_eq!(events(&format, LIST, None).unsplit.unwrap().pointer, None);
        }
        assert_eq!(events(&Format::Json, LIST, None).unsplit, None);
    }

    #[test]
    fn nothing_is_reported_that_no_rule_would_split_or_that_is_a_detail() {
        let wrapped = format!(r#"{{"records":{LIST}}}"#);
        for (format, body) in [
            (Format::Json, format!("[{wrapped}]")),
            (Format::Lines, format!("\r\n{wrapped}\r\n")),
            (Format::Whole("application/json".into()), wrapped),
            (Format::Json, format!(r#"{{"records":{LIST},"records":1}}"#)),
            (Format::Json, format!(r#"{{"note":"{}","items":{LIST}}}"#, "x".repeat(50))),
            (Format::Json, r#"{"records":[{"user":"ada"}]}"#.into()),
            (Format::Lines, "[{ not JSON".into()),
        ] {
            assert_eq!(events(&format, &body, None).unsplit, None, "{body}");
        }
    }
}
