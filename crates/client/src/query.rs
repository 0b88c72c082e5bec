//! The filters of a search.

use crate::submission::encoded;
use std::{
    fmt,
    time::{SystemTime, UNIX_EPOCH},
};

/// Filters that an entry must all match. It displays as a query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Query(Vec<(String, String)>);

fn unix_ms(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().div_ceil(1_000_000)
}

impl Query {
    /// Matches every entry.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Sets any parameter of `GET /v1/entries`. The server refuses one that it does not know.
    pub fn with(mut self, name: &str, value: impl fmt::Display) -> Self {
        if !matches!(
            name,
            "topic"
                | "field"
                | "rule"
                | "profile"
                | "topicPrefix"
                | "excludeTopic"
                | "by"
                | "groupBy"
        ) {
            self.remove(name);
        }
        self.0.push((name.into(), value.to_string()));
        self
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(own, _)| own != name);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.parameters().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// The parameters that say where a search starts.
    const POSITION: [&str; 4] = ["chain", "since", "from", "cursor"];

    /// Only the parameters that say where it starts.
    pub fn position(&self) -> Self {
        let is_position = |(name, _): &&(String, String)| Self::POSITION.contains(&name.as_str());
        Self(self.0.iter().filter(is_position).cloned().collect())
    }

    /// Starts at a saved [position](crate::Entries::position), in place of its own start.
    pub fn resuming_at(mut self, position: &Self) -> Self {
        self.0.retain(|(name, _)| !Self::POSITION.contains(&name.as_str()));
        self.0.extend(position.position().0);
        self
    }

    /// Its parameters, in the order in which they were set.
    pub fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Only entries that match a query in Lucene's syntax, such as `actor:alice AND NOT result:success`.
    pub fn matching(self, text: &str) -> Self {
        self.with("q", text)
    }

    /// Only entries that match a query in KQL, as Kibana reads it. The derived fields have a
    /// prefix, as in `creto.actor:alice`.
    pub fn matching_kql(self, text: &str) -> Self {
        self.matching(text).with("syntax", "kql")
    }

    /// Only this subject. For a Kubernetes object that includes the deletion of its collection.
    pub fn subject(self, value: &str) -> Self {
        self.with("subject", value).with("related", true)
    }

    /// Only this topic, or any of several.
    pub fn topic(self, value: &str) -> Self {
        self.with("topic", value)
    }

    /// Only subjects that start with this, and the deletion of their Kubernetes collection.
    pub fn subject_prefix(self, value: &str) -> Self {
        self.with("subjectPrefix", value).with("related", true)
    }

    /// Only this sender.
    pub fn sender(self, value: &str) -> Self {
        self.with("sender", value)
    }

    /// Only this actor, by any of its identifiers.
    pub fn actor(self, value: &str) -> Self {
        self.with("actor", value)
    }

    /// Only this action.
    pub fn action(self, value: &str) -> Self {
        self.with("action", value)
    }

    /// Only this outcome.
    pub fn outcome(self, value: &str) -> Self {
        self.with("outcome", value)
    }

    /// Only this normalized outcome: `success`, `failure` or `denied`.
    pub fn result(self, value: &str) -> Self {
        self.with("result", value)
    }

    /// Only events that acted on this.
    pub fn target(self, value: &str) -> Self {
        self.with("target", value)
    }

    /// Only events from this address.
    pub fn address(self, value: &str) -> Self {
        self.with("address", value)
    }

    /// Only events that contain this text, in any case.
    pub fn contains(self, value: &str) -> Self {
        self.with("contains", value)
    }

    /// Only entries that became final from this time on.
    pub fn since(self, time: SystemTime) -> Self {
        self.with("since", unix_ms(time))
    }

    /// Only entries that became final before this time.
    pub fn until(self, time: SystemTime) -> Self {
        self.with("until", unix_ms(time))
    }

    /// Only events whose own time is this or later.
    pub fn event_since(self, time: SystemTime) -> Self {
        self.with("eventSince", unix_ms(time))
    }

    /// Only events whose own time is before this.
    pub fn event_until(self, time: SystemTime) -> Self {
        self.with("eventUntil", unix_ms(time))
    }

    /// Only events with this value at a dotted path or JSON Pointer.
    pub fn field(self, path: &str, value: impl fmt::Display) -> Self {
        self.with("field", format_args!("{path}={value}"))
    }

    /// Sorts by the times that the events name. Those without one come last.
    pub fn by_event_time(self) -> Self {
        self.with("sort", "eventTime")
    }

    /// Reverses the order.
    pub fn newest_first(self) -> Self {
        self.with("order", "desc")
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parameters().enumerate().try_for_each(|(at, (name, value))| {
            write!(f, "{}{}={}", if at == 0 { "" } else { "&" }, encoded(name), encoded(value))
        })
    }
}
