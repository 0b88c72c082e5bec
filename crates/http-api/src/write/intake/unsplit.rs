//! Warns if a log shipper's request looks like a batch of events although it becomes one *entry*,
//! the ledger's stored form of a single event. The warning says what would split it, such as a rule
//! for the request's *topic* (label).
//!
//! This matters because six failed sign-ins in one entry count as one, and entries cannot be
//! changed.

use crate::{backend::context::unix_ms, http::json::abridged};
use cretoai_args::text::shell_word;
use cretoai_intake::{Rules, UnsplitList, members_beside};
use cretoai_search::{Fields, Mapping};

/// Returns the warning for a list whose elements seem to be events, by [`Fields::is_batch_of`].
///
/// `list` is an array of objects that the parser found in the request's first event: `document` is
/// that event, and `first` the array's first element. The elements seem to be events if `first`
/// names a time or an actor, while `document` names no actor and has no known event format.
pub(super) fn warning(list: &UnsplitList, topic: &str, rules: &Rules) -> Option<String> {
    let mapping = Mapping { rules: &rules.fields, profiles: &rules.profiles };
    let fields = |event| Fields::of_event(topic, "application/json", event, unix_ms(), mapping);
    if !fields(&list.document).is_batch_of(&fields(&list.first)) {
        return None;
    }

    // `pointer` is the JSON Pointer of the array. It is `None` if the array is a whole line of
    // text.
    let fix = match &list.pointer {
        None => "send the array with Content-Type: application/json".to_owned(),
        Some(pointer) => {
            // Splitting stores only the array's elements, so the warning names the document's other
            // members, if there are any.
            let loss = match members_beside(&list.document, pointer).join(", ") {
                names if names.is_empty() => names,
                names => format!(", which discards the members {:?}", abridged(&names)),
            };
            let pointer = abridged(pointer);
            let rule = shell_word(&format!("{topic}={pointer}"));
            format!("give the topic the rule `events: {pointer}` (--intake-events {rule}){loss}")
        }
    };
    Some(format!(
        "the request seems to hold a batch, but that became one entry; to split it, {fix}"
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_intake::{Format, TopicRule, split};
    use serde_json::{Value, json};

    fn warning_for(format: &Format, body: &Value) -> Option<String> {
        let events = split(format, body.to_string().into(), None, &TopicRule::default()).unwrap();
        warning(&events.unsplit.unwrap(), "logs", &Rules::default())
    }

    #[test]
    fn list_of_events_is_reported_with_its_rule() {
        let time = "2026-03-01T10:00:00Z";
        let sign_in = json!({
            "uuid": "1", "published": time, "eventType": "user.session.start", "version": "0",
            "actor": {"id": "u1", "type": "User", "alternateId": "ada@example.com"},
            "outcome": {"result": "FAILURE"},
        });
        let line = json!({"id": "1", "timestamp": 1_772_359_200_000_u64, "message": "started"});
        let hook = json!({"eventTime": time, "data": {"events": [sign_in, sign_in]}});
        for (body, expected) in [
            (hook, "events: /data/events"),
            (
                json!({"logGroup": "app", "logEvents": [line, line]}),
                r#"), which discards the members "logGroup""#,
            ),
            (json!({"records": [{"time": time}, {"time": time}]}), "logs=/records"),
            (json!([line, line]), "application/json"),
        ] {
            let warning = warning_for(&Format::Lines, &body).unwrap();
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn details_of_one_event_are_not_reported() {
        let item = json!({"type": "book", "price": 12});
        let change = json!({"time": "2026-03-01T10:00:00Z", "field": "title"});
        for body in [
            json!({"order": 17, "items": [item, item]}),
            json!({"user": "ada", "changes": [change, change]}),
        ] {
            assert_eq!(warning_for(&Format::Json, &body), None, "{body}");
        }
    }
}
