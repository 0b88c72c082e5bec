//! Who did what, with which outcome, and when.

use crate::{
    derive::{Derivation, result_of},
    scope::Layer,
    time::utc_ms,
};
use cretoai_entry::{EntryDetails, EntryView, clip_subject};
use cretoai_intake::{Field, FieldRule, decoded, profile::Profile};
use std::sync::Arc;

/// The version of the shipped profiles and of their evaluation.
///
/// A gateway compares the pages of its nodes, so queries carry this number, and a server refuses
/// another. Raising it stops queries during an upgrade, so a correction for few events raises only
/// the version in [`crate::SUMMARY_FORMAT`]. Of two releases, one always has a weak quorum.
pub const FIELDS_VERSION: u8 = 3;

/// The attributes in which an entry whose event is in parts carries the fields that the intake
/// derived. They stand in where the parts cannot be read.
const CARRIED: [&str; 5] =
    ["creto.actor", "creto.action", "creto.outcome", "creto.time", "creto.object"];

/// What a server adds to the shipped profiles.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mapping<'a> {
    /// The rules of topics. They take precedence where their path has a value.
    pub rules: &'a [FieldRule],
    /// Its own profiles.
    pub profiles: &'a [Arc<Profile>],
}

/// What an event says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// Who acted: one of `actor_ids`.
    pub actor: Option<String>,
    /// All identifiers of the actor, the most readable first.
    pub actor_ids: Vec<String>,
    /// What they did.
    pub action: Option<String>,
    /// How it ended, in the source's words where it has any.
    pub outcome: Option<String>,
    /// How it ended: `success`, `failure` or `denied`.
    pub result: Option<&'static str>,
    /// What they acted on.
    pub target: Option<String>,
    /// From where.
    pub address: Option<String>,
    /// When it happened, in Unix milliseconds.
    pub time_ms: Option<u64>,
    /// The text in place of the time, if it is ambiguous or of an unknown form.
    pub unread_time: Option<String>,
    /// The name of the profile that recognized the event.
    pub profile: Option<String>,
    /// The Kubernetes object or collection. It does not depend on [`FIELDS_VERSION`].
    pub(crate) object: Option<String>,
    /// Unlike the others, it is not cut.
    pub(crate) message: Option<String>,
}

impl Fields {
    /// The fields of an event that is stored at `recorded_ms`.
    #[must_use]
    pub fn of_event(
        topic: &str,
        content_type: &str,
        event: &[u8],
        recorded_ms: u64,
        mapping: Mapping<'_>,
    ) -> Self {
        let own = mapping.profiles;
        let derivation = Derivation { topic, own, recorded_ms, ..Derivation::default() };
        Self::derived(derivation, content_type, event, mapping.rules)
    }

    fn derived(
        derivation: Derivation<'_>,
        content_type: &str,
        event: &[u8],
        rules: &[FieldRule],
    ) -> Self {
        let text = decoded(content_type, event);
        let layer = Layer::new(content_type, &text, None);
        let mut fields = derivation.fields(&layer);
        for rule in rules.iter().filter(|rule| rule.topic.as_str() == derivation.topic) {
            let Some(value) = layer.first(&rule.pointer) else { continue };
            match rule.field {
                Field::Actor => {
                    (fields.actor_ids, fields.actor) = (vec![value.clone()], Some(value))
                }
                Field::Action => fields.action = Some(value),
                Field::Outcome => {
                    (fields.result, fields.outcome) = (result_of(&value), Some(value))
                }
                Field::Time => (fields.time_ms, fields.unread_time) = (utc_ms(&value), Some(value)),
            }
        }
        fields.unread_time.take_if(|_| fields.time_ms.is_some());
        fields.clipped()
    }

    fn clipped(mut self) -> Self {
        let Self { actor, actor_ids, action, outcome, target, address, object, .. } = &mut self;
        let texts = [actor, action, outcome, target, address, object];
        for text in texts.into_iter().flatten().chain(actor_ids) {
            text.truncate(clip_subject(text).len());
        }
        self
    }

    /// As [`Self::of_entry`] by the shipped profiles, but with only the fields that are indexed.
    pub(crate) fn indexed(entry: &EntryView, event: Option<&[u8]>) -> Self {
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let derivation = Derivation { is_for_index: true, ..Derivation::default() };
        let own = |event| Self::derived(derivation, content_type, event, &[]);
        Self::with_attributes(event.map(own), entry)
    }

    /// The fields of an entry. One that holds only a digest has none.
    #[must_use]
    pub fn of(entry: &EntryView, mapping: Mapping<'_>) -> Self {
        Self::of_entry(entry, entry.event().as_deref(), mapping)
    }

    /// As [`Self::of`], for a caller that has decoded or reassembled the event.
    #[must_use]
    pub fn of_entry(entry: &EntryView, event: Option<&[u8]>, mapping: Mapping<'_>) -> Self {
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let own = |event| Self::of_event(&entry.topic, content_type, event, entry.time_ms, mapping);
        Self::with_attributes(event.map(own), entry)
    }

    fn with_attributes(of_event: Option<Self>, entry: &EntryView) -> Self {
        let attribute = |name: &str| entry.attributes.as_ref()?.get(name).cloned();
        let mut fields = of_event.unwrap_or_else(|| {
            let [actor, action, outcome, time, object] = CARRIED.map(attribute);
            Self {
                actor_ids: actor.iter().cloned().collect(),
                actor,
                action,
                result: outcome.as_deref().and_then(result_of),
                outcome,
                target: object.clone(),
                object,
                time_ms: time.and_then(|time| utc_ms(&time)),
                ..Self::default()
            }
        });
        // A CloudEvent in binary mode, or the parameters of HEC.
        fields.action = fields.action.or_else(|| attribute("type"));
        fields.time_ms = fields.time_ms.or_else(|| utc_ms(&attribute("time")?));
        fields
    }

    /// The attributes for the entry of a large event.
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

    /// Replaces the derived members of a view, and returns those for which it has no place.
    pub fn assign_to(self, entry: &mut EntryView) -> EntryDetails {
        (entry.actor, entry.action, entry.outcome) = (self.actor, self.action, self.outcome);
        entry.event_time_ms = self.time_ms;
        entry.message = self.message.map(|message| clip_subject(&message).into());
        let mut details = EntryDetails::default();
        (details.actor_ids, details.result) = (self.actor_ids, self.result.map(String::from));
        (details.target, details.address) = (self.target, self.address);
        details.profile = self.profile;
        details
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn plain_event_is_not_mistaken_for_cloudtrail_or_kubernetes() {
        for members in [r#""eventName":"refund","eventVersion":1"#, r#""auditID":"7""#] {
            let event = format!(r#"{{{members},"actor":"u","outcome":"failure"}}"#);
            let fields =
                Fields::of_event("t", "application/json", event.as_bytes(), 0, Mapping::default());
            assert_eq!([fields.actor, fields.outcome].map(Option::unwrap), ["u", "failure"]);
        }
    }

    #[test]
    fn event_in_parts_keeps_its_object() {
        let event =
            br#"{"objectRef":{"resource":"pods"},"responseObject":{"metadata":{"name":"a"}}}"#;
        let attributes = Some(
            Fields::of_event("t", "application/json", event, 0, Mapping::default())
                .into_attributes()
                .collect(),
        );
        assert_eq!(
            Fields::of(&EntryView { attributes, ..EntryView::default() }, Mapping::default())
                .object
                .unwrap(),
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
            let fields = Fields::of_event(
                "t",
                "application/json",
                event,
                0,
                Mapping { rules: &rules, profiles: &[] },
            );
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
        let fields = Fields::of_event("t", "application/x-protobuf", &event, 0, Mapping::default());
        assert_eq!([fields.actor.unwrap(), fields.message.unwrap()], ["u", "caf\u{fffd}"]);
    }
}
