//! Who did what, with which outcome, and when.
//!
//! Summaries store the results of the built-in rules, and a gateway compares the pages of its
//! nodes. A change of these rules therefore needs a new summary format and a new query parameter.

use crate::document::Document;
use cretoai_entry::{EntryView, clip_subject};
use cretoai_intake::{Field, FieldRule, canonical_object, decoded};
use jiff::{Timestamp, civil::DateTime, tz::Offset};

const ACTORS: &[&str] = &[
    "actor",
    "actor.name",
    "actor.email",
    "actor.id",
    "user",
    "user.name",
    "user.username",
    "user.email",
    "user.id",
    "username",
    "userName",
    "user_id",
    "userId",
    "enduser.id",
    "principal",
    "accessKey",
];
const ACTIONS: &[&str] =
    &["action", "event.action", "eventName", "event.name", "verb", "operation", "api.name", "type"];
const OUTCOMES: &[&str] = &["outcome", "event.outcome", "result", "status", "api.status"];
const TIMES: &[&str] = &[
    "requestReceivedTimestamp",
    "eventTime",
    "@timestamp",
    "timestamp",
    "time",
    "ts",
    "timeUnixNano",
    "observedTimeUnixNano",
];
/// The attributes in which an entry whose event is in parts carries its fields.
const CARRIED: [&str; 5] =
    ["creto.actor", "creto.action", "creto.outcome", "creto.time", "creto.object"];

/// What an event says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// Who acted.
    pub actor: Option<String>,
    /// What they did.
    pub action: Option<String>,
    /// How it ended.
    pub outcome: Option<String>,
    /// When it happened, in Unix milliseconds.
    pub time_ms: Option<u64>,
    /// The Kubernetes object or collection.
    pub(crate) object: Option<String>,
    message: Option<String>,
}

/// RFC 3339, in UTC unless it has an offset, or Unix time in any unit from seconds to nanoseconds.
fn time_ms(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if let Ok(number) = whole.parse::<u64>() {
        return match whole.len() {
            9 | 10 => Some(number * 1_000 + format!("{fraction:0<3.3}").parse::<u64>().ok()?),
            12 | 13 => Some(number),
            15 | 16 => Some(number / 1_000),
            18 | 19 => Some(number / 1_000_000),
            _ => None,
        };
    }
    let time =
        text.parse::<Timestamp>().or_else(|_| Offset::UTC.to_timestamp(text.parse::<DateTime>()?));
    time.ok()?.as_millisecond().try_into().ok()
}

fn kubernetes(event: &Document<'_>) -> Fields {
    let action = event.first(&["verb"]);
    let outcome = event.first(&["responseStatus.code"]).map(|code| match code.parse() {
        Ok(401_u16 | 403) => "denied",
        Ok(..=399) => "success",
        _ => "failure",
    });
    let parts = [
        event.first(&["objectRef.namespace"]),
        event.first(&["objectRef.resource"]),
        // A generated name is only in the response.
        event.first(&["objectRef.name", "responseObject.metadata.name"]),
    ];
    let object = parts.into_iter().flatten().collect::<Vec<_>>().join("/");
    Fields {
        actor: event.first(&["user.username"]),
        action,
        outcome: outcome.map(Into::into),
        object: (!object.is_empty()).then(|| canonical_object(&object).into()),
        message: event.first(&["requestURI"]),
        time_ms: None,
    }
}

fn cloudtrail(event: &Document<'_>) -> Fields {
    let outcome = match event.first(&["errorCode", "errorMessage"]) {
        Some(error) if error.contains("AccessDenied") || error.contains("Unauthorized") => "denied",
        Some(_) => "failure",
        None => "success",
    };
    Fields {
        actor: event.first(&[
            "userIdentity.arn",
            "userIdentity.userName",
            "userIdentity.invokedBy",
            "userIdentity.principalId",
        ]),
        action: event.first(&["eventName"]),
        outcome: Some(outcome.into()),
        message: event.first(&["errorMessage", "eventSource"]),
        ..Fields::default()
    }
}

/// All fields but the time.
fn built_in(event: &Document<'_>) -> Fields {
    if event.first(&["auditID", "objectRef.resource"]).is_some()
        && event.first(&["verb", "objectRef.resource"]).is_some()
    {
        kubernetes(event)
    } else if event.first(&["eventSource", "eventVersion"]).is_some()
        && event.first(&["eventName"]).is_some()
        && event.first(&["actor", "outcome", "result", "status", "user"]).is_none()
    {
        cloudtrail(event)
    } else {
        let [actor, action, outcome] = [ACTORS, ACTIONS, OUTCOMES].map(|it| event.first(it));
        let message = event.first(&["message", "msg"]).or_else(|| event.body.clone());
        Fields { actor, action, outcome, message, ..Fields::default() }
    }
}

impl Fields {
    /// The fields of an event. A rule of its topic takes precedence where its path has a value.
    #[must_use]
    pub fn of_event(topic: &str, content_type: &str, event: &[u8], rules: &[FieldRule]) -> Self {
        let text = decoded(content_type, event);
        let event = Document::parse(content_type, &text);
        let mut fields = built_in(&event);
        fields.time_ms = TIMES.iter().find_map(|path| time_ms(&event.first(&[path])?));
        for rule in rules.iter().filter(|rule| rule.topic.as_str() == topic) {
            let Some(value) = event.first(&[&rule.pointer]) else { continue };
            match rule.field {
                Field::Actor => fields.actor = Some(value),
                Field::Action => fields.action = Some(value),
                Field::Outcome => fields.outcome = Some(value),
                Field::Time => fields.time_ms = time_ms(&value),
            }
        }
        fields.clipped()
    }

    fn clipped(mut self) -> Self {
        let Self { actor, action, outcome, object, message, .. } = &mut self;
        for text in [actor, action, outcome, object, message].into_iter().flatten() {
            text.truncate(clip_subject(text).len());
        }
        self
    }

    /// As [`Self::of`] without rules, but it may leave out the time, which is not indexed.
    pub(crate) fn indexed(entry: &EntryView, event: Option<&[u8]>) -> Self {
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let own = |event| built_in(&Document::parse(content_type, &decoded(content_type, event)));
        Self::with_attributes(event.map(own).map(Self::clipped), entry)
    }

    /// The fields of an entry. One that holds only a digest has none.
    #[must_use]
    pub fn of(entry: &EntryView, rules: &[FieldRule]) -> Self {
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let own = |event: Vec<u8>| Self::of_event(&entry.topic, content_type, &event, rules);
        Self::with_attributes(entry.event().map(own), entry)
    }

    fn with_attributes(of_event: Option<Self>, entry: &EntryView) -> Self {
        let attribute = |name: &str| entry.attributes.as_ref()?.get(name).cloned();
        let mut fields = of_event.unwrap_or_else(|| {
            let [actor, action, outcome, time, object] = CARRIED.map(attribute);
            Self {
                actor,
                action,
                outcome,
                object,
                time_ms: time.and_then(|time| time_ms(&time)),
                ..Self::default()
            }
        });
        // A CloudEvent in binary mode.
        fields.action = fields.action.or_else(|| attribute("type"));
        fields.time_ms = fields.time_ms.or_else(|| time_ms(&attribute("time")?));
        fields
    }

    /// The attributes for the entry of a large event, so that no search has to read its parts.
    pub fn into_attributes(self) -> impl Iterator<Item = (String, String)> {
        let values = [
            self.actor,
            self.action,
            self.outcome,
            self.time_ms.map(|ms| ms.to_string()),
            self.object,
        ];
        CARRIED.into_iter().zip(values).filter_map(|(name, value)| Some((name.into(), value?)))
    }

    /// Replaces the derived members of a view.
    pub fn assign_to(self, entry: &mut EntryView) {
        (entry.actor, entry.action, entry.outcome) = (self.actor, self.action, self.outcome);
        (entry.event_time_ms, entry.message) = (self.time_ms, self.message);
    }
}

/// Fills in the derived members of a view.
pub fn annotate(entry: &mut EntryView, rules: &[FieldRule]) {
    Fields::of(entry, rules).assign_to(entry);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn plain_event_is_not_mistaken_for_cloudtrail_or_kubernetes() {
        for members in [r#""eventName":"refund","eventVersion":1"#, r#""auditID":"7""#] {
            let event = format!(r#"{{{members},"actor":"u","outcome":"failure"}}"#);
            let fields = Fields::of_event("t", "application/json", event.as_bytes(), &[]);
            assert_eq!([fields.actor, fields.outcome].map(Option::unwrap), ["u", "failure"]);
        }
    }

    #[test]
    fn event_in_parts_keeps_its_object() {
        let event =
            br#"{"objectRef":{"resource":"pods"},"responseObject":{"metadata":{"name":"a"}}}"#;
        let attributes =
            Some(Fields::of_event("t", "application/json", event, &[]).into_attributes().collect());
        assert_eq!(
            Fields::of(&EntryView { attributes, ..EntryView::default() }, &[]).object.unwrap(),
            "pods/a"
        );
    }

    #[test]
    fn each_format_names_actor_action_outcome_and_time() {
        let rules = ["t=actor:/who/0".parse().unwrap(), "other=action:/who/0".parse().unwrap()];
        let events: [&[u8]; 7] = [
            b"{\"auditID\":\"\xe4\",\"verb\":\"delete\",\"user\":{\"username\":\"u\"},\
               \"responseStatus\":{\"code\":403},\
               \"requestReceivedTimestamp\":\"2026-01-01T00:00:00.5Z\"}",
            br#"{"eventSource":"s3","eventName":"delete","userIdentity":{"arn":"u"},
                "errorCode":"AccessDenied","eventTime":"2026-01-01T01:00:00.5+01:00"}"#,
            br#"{"user.name":"u","event":{"action":"delete","outcome":"denied"},
                "ts":1767225600500}"#,
            br#"{"time":1767225600.5,"event":{"actor":"u","action":"delete","result":"denied"}}"#,
            br#"{"specversion":"1.0","type":"delete","time":"2026-01-01 00:00:00.5",
                "data":{"user":{"id":"u"},"status":"denied"}}"#,
            br#"{"who":["u"],"user":"x","verb":"delete","status":"denied","ts":1767225600500000}"#,
            br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"eventName":"delete",
                "timeUnixNano":"1767225600500000000",
                "body":{"stringValue":"{\"outcome\":\"denied\"}"},
                "attributes":[{"key":"enduser.id","value":{"stringValue":"u"}}]}]}]}]}"#,
        ];
        for event in events {
            let fields = Fields::of_event("t", "application/json", event, &rules);
            let values: Vec<String> = fields.into_attributes().map(|(_, value)| value).collect();
            assert_eq!(
                values,
                ["u", "delete", "denied", "1767225600500"],
                "{}",
                event.escape_ascii()
            );
        }
    }

    #[test]
    fn protobuf_record_is_read_despite_invalid_utf8() {
        let field = |number: u8, content: &[u8]| {
            [&[number << 3 | 2, content.len() as u8], content].concat()
        };
        let pair = [field(1, b"user.name"), field(2, &field(1, b"u"))].concat();
        let record = [field(5, &field(1, b"caf\xe9")), field(6, &pair)].concat();
        let event = field(1, &field(2, &field(2, &record)));
        let fields = Fields::of_event("t", "application/x-protobuf", &event, &[]);
        assert_eq!([fields.actor.unwrap(), fields.message.unwrap()], ["u", "caf\u{fffd}"]);
    }
}
