//! What a search asks for.

use crate::{
    FIELDS_VERSION, Field, Listing, Query, REVISION, Selection, budget::Cancellation,
    content::document::ATTRIBUTES, fields::PREVIOUS_REVISION,
};
use cretoai_entry::Cursor;
use cretoai_intake::{FieldRule, profile::Profile};
use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

/// The most entries in a page that is not [`Listing::Plain`]. Nodes must agree on it.
const LONG_LIMIT: usize = 4_096;

/// A search in a fixed range of records. An entry must match all filters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// Any of these topics; `None` is every topic.
    pub topics: Option<BTreeSet<String>>,
    /// With `topics`, also every topic whose name starts with one of these.
    pub topic_prefixes: BTreeSet<String>,
    /// Topics that are left out in any case.
    pub excluded_topics: BTreeSet<String>,
    /// The subject.
    pub subject: Option<String>,
    /// The sender.
    pub sender: Option<String>,
    /// The digest, in lowercase hexadecimal.
    pub sha256: Option<String>,
    /// The filters on what an event says.
    pub event: EventFilter,
    /// Whether events in parts pass the filters on content unread, for the caller to check.
    pub skip_parts: bool,
    /// The first sequence.
    pub from: u64,
    /// The last sequence.
    pub to: u64,
    /// The position after which the results continue, in the order of the search.
    pub cursor: Option<Cursor>,
    /// Whether the newest entry comes first.
    pub descending: bool,
    /// The most entries.
    pub limit: usize,
    /// What the pages of its scans may hold.
    pub listing: Listing,
    /// Ends its evaluation on this server.
    pub cancellation: Cancellation,
}

/// Filters on what an event says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Whether a subject or its prefix also matches its Kubernetes object and the deletion of its
    /// collection.
    pub related: bool,
    /// An identifier of the actor.
    pub actor: Option<String>,
    /// The action.
    pub action: Option<String>,
    /// The outcome.
    pub outcome: Option<String>,
    /// The normalized outcome.
    pub result: Option<String>,
    /// What was acted on.
    pub target: Option<String>,
    /// The actor's address.
    pub address: Option<String>,
    /// The earliest event time, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// The end of the event times, exclusive.
    pub until_ms: Option<u64>,
    /// The start of the subject.
    pub subject_prefix: Option<String>,
    /// Paths in the event, and their values.
    pub values: Vec<(String, String)>,
    /// Text in the event, in any case.
    pub contains: Option<String>,
    /// A query. Only a [`crate::Scan`] evaluates it.
    pub query: Option<Arc<Query>>,
    /// Whether the query matches only the entries that it would miss unless its `contains` terms
    /// also read the envelope.
    pub is_envelope_only: bool,
    /// The derived fields that unrecognized entries may lack without advice. No match depends on it.
    pub optional_fields: Vec<Field>,
    /// What the server adds. Only a [`crate::Scan`] evaluates it.
    pub selection: Option<Selection>,
    /// The topics' rules for these fields. Nodes know only the rules that a search carries.
    pub rules: Vec<FieldRule>,
    /// The server's own profiles, which a search carries likewise.
    pub profiles: Vec<Arc<Profile>>,
    /// Whether nodes may lack the corrections of [`REVISION`].
    pub accepts_any_revision: bool,
    /// Whether an event counts as unevaluated only if an own profile exceeds its budget, and not if
    /// it exceeds a bound of decoding. The matches are the same.
    pub ignores_bounds: bool,
}

impl EventFilter {
    /// A second action that matches: an object may have been deleted with its collection.
    pub(crate) fn related_action(&self) -> Option<&'static str> {
        (self.related && self.action.as_deref() == Some("delete")).then_some("deletecollection")
    }

    /// The event times that match, if there is such a filter.
    #[must_use]
    pub fn period(&self) -> Option<Range<u64>> {
        let period = self.since_ms.unwrap_or(0)..self.until_ms.unwrap_or(u64::MAX);
        self.since_ms.or(self.until_ms).map(|_| period)
    }

    /// Whether the matches depend on derived fields.
    #[must_use]
    pub fn reads_fields(&self) -> bool {
        let Self { actor, action, outcome, result, target, address, .. } = self;
        [actor, action, outcome, result, target, address].iter().any(|value| value.is_some())
            || self.period().is_some()
            || !self.profiles.is_empty()
    }

    /// Whether its query names [`FIELDS_VERSION`], so that other releases refuse it.
    fn is_versioned(&self) -> bool {
        let names_attribute = self.values.iter().any(|(path, _)| path.starts_with(ATTRIBUTES));
        self.reads_fields() || names_attribute
    }

    /// Whether its query names [`REVISION`], so that other releases refuse it.
    #[must_use]
    pub fn is_revised(&self) -> bool {
        let reads_event = self.query.is_some() || self.reads_fields() || self.reads_content();
        (reads_event || self.selects_unrecognized()) && !self.accepts_any_revision
    }

    pub(crate) const fn selects_unrecognized(&self) -> bool {
        matches!(self.selection, Some(Selection::Unrecognized { .. }))
    }

    /// The value of the parameter `revision`. Unless `is_revised`, nodes of the previous release
    /// accept it too.
    pub(crate) fn revision(&self, is_revised: bool) -> Option<String> {
        if is_revised {
            return Some(REVISION.to_string());
        }
        self.query.is_some().then(|| PREVIOUS_REVISION.to_string())
    }

    /// Whether a filter needs the event itself.
    #[must_use]
    pub const fn reads_content(&self) -> bool {
        !self.values.is_empty() || self.contains.is_some()
    }
}

impl Search {
    /// Whether it includes a topic.
    #[must_use]
    pub fn has_topic(&self, topic: &str) -> bool {
        let is_included = self.topics.as_ref().is_none_or(|topics| topics.contains(topic))
            || self.topic_prefixes.iter().any(|prefix| topic.starts_with(prefix));
        is_included && !self.excluded_topics.contains(topic)
    }

    /// Whether it includes a topic, and its query does not rule that out.
    #[must_use]
    pub fn may_match_topic(&self, topic: &str) -> bool {
        self.has_topic(topic) && self.event.query.iter().all(|query| query.may_match_topic(topic))
    }

    /// Whether it has no record or no topic.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let has_no_topic = self.topics.as_ref().is_some_and(BTreeSet::is_empty);
        self.from > self.to || (has_no_topic && self.topic_prefixes.is_empty())
    }

    /// Whether a filter has no postings, so that a [`crate::Scan`] is faster than a [`crate::Pager`].
    #[must_use]
    pub fn needs_scan(&self) -> bool {
        let EventFilter { query, target, address, subject_prefix, rules, .. } = &self.event;
        let EventFilter { actor, action, outcome, result, profiles, .. } = &self.event;
        let is_keyed = self.subject.is_some() || self.sha256.is_some();
        let names_field = [actor, action, outcome, result].iter().any(|value| value.is_some())
            || self.event.period().is_some();
        // A pager reads all entries in the topics of own profiles, and has postings for the others.
        let has_profile = |topic: &String| profiles.iter().any(|own| own.applies_to(topic));
        let topics = self.topics.as_ref().filter(|_| self.topic_prefixes.is_empty());
        let has_only_profiled_topics = profiles.iter().any(|own| own.topics.is_empty())
            || topics.is_some_and(|topics| topics.iter().all(has_profile));
        let is_unindexed = [target, address, subject_prefix].iter().any(|value| value.is_some())
            || !rules.is_empty()
            || (names_field && has_only_profiled_topics);
        query.is_some() || (!is_keyed && (is_unindexed || self.event.reads_content()))
    }

    /// The record that it reaches last among some, in its order.
    #[must_use]
    pub const fn last_of(&self, records: &RangeInclusive<u64>) -> u64 {
        if self.descending { *records.start() } else { *records.end() }
    }

    /// The record that it reaches last.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.last_of(&(self.from..=self.to))
    }

    /// The cursor after all entries of a record, in the order of the search.
    #[must_use]
    pub const fn end_of(&self, sequence: u64) -> Cursor {
        Cursor { sequence, index: if self.descending { 0 } else { u32::MAX } }
    }

    /// The most entries in a page of its scan.
    pub(crate) fn scan_limit(&self) -> usize {
        if self.listing == Listing::Plain { self.limit } else { LONG_LIMIT }
    }

    /// Whether a position is after its cursor.
    pub(crate) fn is_ahead(&self, at: Cursor) -> bool {
        self.cursor.is_none_or(|cursor| if self.descending { at < cursor } else { at > cursor })
    }

    /// The query parameters of its range and its filters.
    #[must_use]
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let event = self.event.clone();
        let single = [
            ("from", Some(self.from.to_string())),
            ("to", Some(self.to.to_string())),
            ("subject", self.subject.clone()),
            ("sender", self.sender.clone()),
            ("sha256", self.sha256.clone()),
            ("cursor", self.cursor.map(|cursor| cursor.to_string())),
            ("related", event.related.then(|| "true".into())),
            ("actor", event.actor),
            ("action", event.action),
            ("outcome", event.outcome),
            ("result", event.result),
            ("target", event.target),
            ("address", event.address),
            ("eventSince", event.since_ms.map(|ms| ms.to_string())),
            ("eventUntil", event.until_ms.map(|ms| ms.to_string())),
            ("subjectPrefix", event.subject_prefix),
            ("contains", event.contains),
            ("envelopeOnly", event.is_envelope_only.then(|| "true".into())),
            ("q", event.query.as_ref().map(|query| query.text.clone())),
            ("syntax", event.query.as_ref().map(|query| query.syntax().name().to_owned())),
            ("dateZone", event.query.as_ref().and_then(|query| query.zone_name())),
            ("now", event.query.and_then(|query| query.clock_ms()).map(|ms| ms.to_string())),
            ("select", event.selection.map(|selection| selection.to_string())),
            ("skipParts", self.skip_parts.then(|| "true".into())),
            ("ignoreBounds", event.ignores_bounds.then(|| "true".into())),
            ("revision", self.event.revision(self.event.is_revised())),
            ("fieldsVersion", self.event.is_versioned().then(|| FIELDS_VERSION.to_string())),
        ];
        single
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .chain(self.topics.iter().flatten().map(|topic| ("topic", topic.clone())))
            .chain(self.topic_prefixes.iter().map(|prefix| ("topicPrefix", prefix.clone())))
            .chain(self.excluded_topics.iter().map(|topic| ("excludeTopic", topic.clone())))
            .chain(event.values.iter().map(|(path, value)| ("field", format!("{path}={value}"))))
            .chain(event.rules.iter().map(|rule| ("rule", rule.to_string())))
            .chain(event.profiles.iter().map(|profile| ("profile", profile.to_string())))
            .collect()
    }
}
