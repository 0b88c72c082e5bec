//! Who did what, with which outcome, and when.

mod batches;
mod derive;
mod respelled;
mod scope;
mod shape;

pub(crate) use derive::result_of;
pub(crate) use scope::Layer;

use crate::{
    budget::{Budget, Cancellation},
    content::{document::Leaf, generic_names::FieldSet, layers::Layers, view::View},
    time::utc_ms,
};
use cretoai_entry::{
    EntryDetails, EntryView, MAX_SUBJECT_BYTES, clip_subject, is_file_entry, json,
};
use cretoai_intake::{Field, FieldRule, decoded, profile::Profile};
use derive::Derivation;
use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    sync::Arc,
};

/// The version of the shipped profiles and of their evaluation.
///
/// A gateway compares the pages of its nodes, so queries carry this number, and a server refuses
/// another. Raising it stops queries during an upgrade, so a correction raises only [`REVISION`]
/// and the version in [`crate::SUMMARY_FORMAT`]. Of two releases, one always has a weak quorum.
pub const FIELDS_VERSION: u8 = 3;

/// Counts the corrections of profiles and queries within [`FIELDS_VERSION`]. If too few nodes
/// accept it, a gateway asks again without demanding it, and warns its caller.
pub const REVISION: u8 = 6;

/// The revision of 0.9, whose servers refuse some queries that name none.
pub(crate) const PREVIOUS_REVISION: u8 = 5;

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

impl Mapping<'_> {
    /// Whether one of the own profiles that apply to a topic has a property.
    pub(crate) fn has_profile(self, topic: &str, has_it: fn(&Profile) -> bool) -> bool {
        self.profiles.iter().any(|profile| has_it(profile) && profile.applies_to(topic))
    }
}

/// Returns the text of a value, if a topic's rule accepts it.
pub(crate) fn rule_value(value: Leaf<'_>) -> Option<Cow<'_, str>> {
    value.text().filter(|text| !text.is_empty())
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
    /// The same as `time_ms`, if the event states that without its year or its zone.
    pub assumed_time_ms: Option<u64>,
    /// The name of the profile that recognized the event.
    pub profile: Option<String>,
    /// Whether a profile that is not shipped exceeded its budget. All fields are then unknown.
    pub is_unevaluated: bool,
    /// Whether no profile knows the source. One may have read common names or a header.
    pub(crate) is_unrecognized: bool,
    /// The fields that its profile has left empty on purpose.
    pub(crate) blank: FieldSet,
    /// Whether only respelled names were left for the action. An attribute then takes precedence.
    pub(crate) has_respelled_action: bool,
    /// The same for the time.
    pub(crate) has_respelled_time: bool,
    /// Whether the event has more wrappers or members than are read, so that an absent field may be
    /// among the rest.
    pub(crate) is_too_deep: bool,
    /// Whether the fields were also sought inside a wrapper.
    pub(crate) is_wrapped: bool,
    /// The Kubernetes object or collection. It does not depend on [`FIELDS_VERSION`].
    pub(crate) object: Option<String>,
    /// The actions of an event that may name several. A filter matches each, as it does `action`.
    pub(crate) all_actions: Vec<String>,
    /// Unlike the others, it is not cut.
    pub(crate) message: Option<String>,
}

/// An event, and what its derivation has to know about it.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) topic: &'a str,
    pub(crate) content_type: &'a str,
    /// The event in UTF-8, unless it is protobuf.
    pub(crate) text: &'a [u8],
    pub(crate) recorded_ms: u64,
    pub(crate) is_for_index: bool,
}

impl Input<'_> {
    /// Passes over the event with some own profiles and the shipped ones. Returns its fields,
    /// unless the pass has exceeded its budget or was cancelled.
    fn derive(
        self,
        own: &[Arc<Profile>],
        layers: Option<&RefCell<Layers>>,
        cancellation: &Cancellation,
    ) -> Option<Fields> {
        self.derive_from(&Layer::new(self.content_type, self.text, None), own, layers, cancellation)
    }

    /// As [`Self::derive`], for a caller that has parsed the event.
    fn derive_from(
        self,
        event: &Layer<'_>,
        own: &[Arc<Profile>],
        layers: Option<&RefCell<Layers>>,
        cancellation: &Cancellation,
    ) -> Option<Fields> {
        let Self { topic, text, recorded_ms, is_for_index, .. } = self;
        // A profile for the events of a topic would take the action away from its file entries.
        let own: &[Arc<Profile>] = if is_file_entry(text) { &[] } else { own };
        let budget = &Budget::for_event(text.len(), cancellation);
        let shipped_budget = &Budget::unlimited(cancellation);
        if let Some(layers) = layers {
            layers.borrow_mut().start_pass(text.len());
        }
        let (is_too_deep, is_wrapped) = (&Cell::new(false), &Cell::new(false));
        let derivation = Derivation {
            topic,
            own,
            recorded_ms,
            is_for_index,
            uses_shapes: true,
            clock: None,
            depth: 0,
            is_too_deep,
            is_wrapped,
            budget,
            shipped_budget,
            layers,
        };
        let mut fields = derivation.fields(event);
        (fields.is_too_deep, fields.is_wrapped) = (is_too_deep.get(), is_wrapped.get());
        (!budget.is_exceeded() && !shipped_budget.is_exceeded()).then_some(fields)
    }

    /// The layers of the event. They always include those that the shipped profiles find, because
    /// an index knows only these.
    pub(crate) fn layers(self, mapping: Mapping<'_>, cancellation: &Cancellation) -> Layers {
        let layers = RefCell::<Layers>::default();
        if mapping.has_profile(self.topic, Profile::adds_paths)
            && self.derive(mapping.profiles, Some(&layers), cancellation).is_none()
        {
            let omissions = &mut layers.borrow_mut().omissions;
            omissions.members = true;
            omissions.text |= mapping.has_profile(self.topic, Profile::adds_text);
        }
        Self { is_for_index: true, ..self }.derive(&[], Some(&layers), cancellation);
        layers.into_inner()
    }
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
        let text = &decoded(content_type, event);
        let input = Input { topic, content_type, text, recorded_ms, is_for_index: false };
        Self::derived(input, mapping, &Cancellation::default())
    }

    fn derived(input: Input<'_>, mapping: Mapping<'_>, cancellation: &Cancellation) -> Self {
        let Some(mut fields) = input.derive(mapping.profiles, None, cancellation) else {
            return Self { is_unevaluated: true, ..Self::default() };
        };
        let rules = mapping.rules.iter().filter(|rule| rule.topic.as_str() == input.topic);
        let open = || input.layers(mapping, cancellation);
        View::with(input.content_type, input.text, cancellation, &open, |view| {
            rules.for_each(|rule| fields.apply(rule, view));
        });
        if cancellation.is_set() {
            return Self { is_unevaluated: true, ..Self::default() };
        }
        fields.finished()
    }

    /// Takes a field from the first value at a rule's path that is not empty.
    fn apply(&mut self, rule: &FieldRule, view: &View<'_>) {
        let mut found = None;
        view.search(&json::steps(&rule.pointer), &mut |leaf| {
            found = rule_value(leaf).map(String::from);
            found.is_some()
        });
        let Some(value) = found else { return };
        self.has_respelled_action &= rule.field != Field::Action;
        self.has_respelled_time &= rule.field != Field::Time;
        self.assumed_time_ms.take_if(|_| rule.field == Field::Time);
        match rule.field {
            Field::Actor => (self.actor_ids, self.actor) = (vec![value.clone()], Some(value)),
            Field::Action => (self.action, self.all_actions) = (Some(value), Vec::new()),
            Field::Outcome => (self.result, self.outcome) = (result_of(&value), Some(value)),
            Field::Time => (self.time_ms, self.unread_time) = (utc_ms(&value), Some(value)),
        }
    }

    fn finished(mut self) -> Self {
        self.unread_time.take_if(|_| self.time_ms.is_some());
        let Self {
            actor, actor_ids, action, outcome, target, address, object, all_actions, ..
        } = &mut self;
        let texts = [actor, action, outcome, target, address, object];
        for text in texts.into_iter().flatten().chain(actor_ids).chain(all_actions) {
            if text.len() > MAX_SUBJECT_BYTES {
                // Truncating would keep the memory.
                *text = clip_subject(text).to_owned();
            }
        }
        self
    }

    /// Its time, unless a part of that is assumed.
    #[must_use]
    pub fn stated_time_ms(&self) -> Option<u64> {
        self.time_ms.filter(|_| self.assumed_time_ms.is_none())
    }

    /// Whether a document with these fields is a batch, given the fields of the first element of its
    /// list. The import and the intake both decide by this rule.
    ///
    /// The elements are events if they name a time or an actor, unless the document is an event
    /// itself: it names an actor, or a profile recognizes it. So neither the items of an order nor
    /// the changes that one user has made are a batch.
    #[must_use]
    pub const fn is_batch_of(&self, first: &Self) -> bool {
        let names_time = first.time_ms.is_some() || first.unread_time.is_some();
        (names_time || first.actor.is_some()) && self.actor.is_none() && self.is_unrecognized
    }

    /// Its action, and the others that its event names.
    pub(crate) fn actions(&self) -> impl Iterator<Item = &str> {
        let others = self.all_actions.iter().filter(|own| self.action.as_ref() != Some(own));
        self.action.iter().chain(others).map(String::as_str)
    }

    /// What an index needs of an entry: the indexed fields and the layers of its event, both by the
    /// shipped profiles. The event is given as text, which is in UTF-8 unless it is protobuf, and
    /// as it was parsed.
    pub(crate) fn indexed(entry: &EntryView, event: Option<(&[u8], &Layer<'_>)>) -> (Self, Layers) {
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let layers = RefCell::default();
        let own = event.and_then(|(text, parsed)| {
            let recorded_ms = entry.time_ms;
            let input = Input { topic: "", content_type, text, recorded_ms, is_for_index: true };
            input.derive_from(parsed, &[], Some(&layers), &Cancellation::default())
        });
        (Self::with_attributes(own.map(Self::finished), entry), layers.into_inner())
    }

    /// The fields of an entry. One that holds only a digest has none.
    #[must_use]
    pub fn of(entry: &EntryView, mapping: Mapping<'_>) -> Self {
        Self::of_entry(entry, entry.event().as_deref(), mapping)
    }

    /// As [`Self::of`], for a caller that has decoded or reassembled the event.
    #[must_use]
    pub fn of_entry(entry: &EntryView, event: Option<&[u8]>, mapping: Mapping<'_>) -> Self {
        Self::of_entry_until(entry, event, mapping, &Cancellation::default())
    }

    /// As [`Self::of_entry`]. After a cancellation, the fields are unevaluated.
    #[must_use]
    pub fn of_entry_until(
        entry: &EntryView,
        event: Option<&[u8]>,
        mapping: Mapping<'_>,
        cancellation: &Cancellation,
    ) -> Self {
        let (topic, recorded_ms) = (entry.topic.as_str(), entry.time_ms);
        let content_type = entry.content_type.as_deref().unwrap_or("");
        let own = event.map(|event| {
            let text = &decoded(content_type, event);
            let input = Input { topic, content_type, text, recorded_ms, is_for_index: false };
            Self::derived(input, mapping, cancellation)
        });
        Self::with_attributes(own, entry)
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
        if fields.is_unevaluated {
            return fields;
        }
        // A CloudEvent in binary mode, or the parameters of HEC.
        if fields.action.is_none() || fields.has_respelled_action {
            fields.action = attribute("type").or(fields.action);
        }
        if (fields.stated_time_ms().is_none() || fields.has_respelled_time)
            && let Some(time_ms) = attribute("time").and_then(|time| utc_ms(&time))
        {
            fields.time_ms = Some(time_ms);
            fields.assumed_time_ms = None;
        }
        fields
    }

    /// The attributes for the entry of a large event.
    pub fn into_attributes(self) -> impl Iterator<Item = (String, String)> {
        let time = self.stated_time_ms().map(|ms| ms.to_string());
        let values = [self.actor, self.action, self.outcome, time, self.object];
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
        (details.profile, details.unevaluated) = (self.profile, self.is_unevaluated);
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
