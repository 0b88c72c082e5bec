//! Parses the query string that searches, counts, exports and streams share into a `Search`.
//!
//! These routes read *entries*: stored events with their metadata, each under a *topic* (a label),
//! in one of the ledger's numbered *records*. *Fields* such as the actor are derived from an event
//! by *rules* (a JSON path for one topic) and *profiles* (the rules for one log format). Some
//! profiles are *shipped* with each release. Further rules and profiles come from the server's
//! configuration or from the request, and a search carries those to the nodes, which know no
//! others.
//!
//! A *gateway* forwards a search to several nodes and compares their pages, so all must match
//! alike. It sends `fieldsVersion`, the version of the shipped profiles, and `revision`, which
//! counts the corrections within that version. A node that would match otherwise rejects the
//! request.
//!
//! A route uses a `Filter` in two steps:
//!
//! 1. `Filter::parse` sorts the parameters into its fields as text, and checks the two above.
//! 2. `Filter::search` validates the values, and narrows the search to the topics that the caller
//!    may read. The route then sets the last record, the order and the limit.

use crate::{
    backend::{
        context::unix_ms,
        grant::TopicGrant,
        parameters::{MAX_INTEGER, bad_query, number, period_in, readable_topic, sequence},
    },
    http::{error::ApiError, json::abridged},
    query::unrecognized::optional_fields,
};
use axum::{
    extract::Query,
    http::{StatusCode, Uri},
};
use cretoai_entry::{Cursor, clip_subject};
use cretoai_intake::{Field, FieldRule, Rules, profile::Profile};
use cretoai_search::{
    Cancellation, EventFilter, FIELDS_VERSION, Listing, QueryClock, REVISION, Search, Syntax,
};
use cretoai_types::Topic;
use cretoai_verify::time::parse_in;
use jiff::tz::TimeZone;
use std::{collections::BTreeSet, sync::Arc};
use utoipa::IntoParams;

/// The header by which a gateway says that it tells its client the number of *unevaluated* events,
/// those that were too costly to read in full and so may be missing from a result.
///
/// No server of this release reads it. One of 0.9 refuses a page with such events without it.
pub const ACCEPT_UNEVALUATED: &str = "x-creto-accept-unevaluated";
const DEFAULT_LIMIT: usize = 100;
/// The most `field` parameters. Each is evaluated for every entry that is examined.
const MAX_FIELD_FILTERS: usize = 16;
pub(crate) const MAX_COLUMNS: usize = 64;
const MAX_NAME_BYTES: usize = 512;

/// The parameters that a search and a stream share.
#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
pub(crate) struct Filter {
    /// Only this topic. Repeat it for several. The default is every topic that the caller may read.
    #[param(value_type = Option<String>, min_length = 1, max_length = 64)]
    topic: Vec<String>,
    /// Also every topic whose name starts with this. May be repeated.
    #[param(value_type = Option<String>, min_length = 1, max_length = 64)]
    topic_prefix: Vec<String>,
    /// Leaves this topic out. May be repeated.
    #[param(value_type = Option<String>, min_length = 1, max_length = 64)]
    exclude_topic: Vec<String>,
    /// A query, such as `actor:alice AND NOT result:success`. A refusal has the `position` of the
    /// mistake.
    #[param(example = "actor:alice AND NOT result:success", max_length = 28_000)]
    q: Option<String>,
    /// `kql` reads `q` as Kibana does. `lucene` is the default, but without advice where KQL
    /// differs. The response has the syntax in the header `X-Creto-Syntax`.
    #[param(pattern = "^(kql|lucene)$")]
    syntax: Option<String>,
    /// The clock for relative times, Unix milliseconds. The default is the server's.
    #[param(value_type = Option<u64>)]
    now: Option<String>,
    /// Only this subject.
    subject: Option<String>,
    /// With `subject` or `subjectPrefix`: also other events of that Kubernetes object, and each
    /// `deletecollection` of its collection.
    #[param(value_type = Option<bool>)]
    related: Option<String>,
    /// Only subjects that start with this.
    subject_prefix: Option<String>,
    /// Only this actor, by any of its identifiers.
    actor: Option<String>,
    /// Only this action.
    action: Option<String>,
    /// Only this outcome.
    outcome: Option<String>,
    /// Only this normalized outcome.
    #[param(pattern = "^(success|failure|denied)$")]
    result: Option<String>,
    /// Only events that acted on this.
    target: Option<String>,
    /// Only events from this address, or from this network in CIDR notation.
    address: Option<String>,
    /// Only events that name this time or a later one.
    event_since: Option<String>,
    /// Only events that name an earlier time.
    event_until: Option<String>,
    /// `PATH=VALUE`: only events with this value at a dotted path or JSON Pointer. May be repeated.
    #[param(value_type = Option<String>)]
    field: Vec<String>,
    /// Only events that contain this text, in any case.
    contains: Option<String>,
    /// Lets the `contains` terms of `q` also read the subject, the content type and the attributes,
    /// and returns only the entries that `q` misses otherwise.
    #[param(value_type = Option<bool>)]
    envelope_only: Option<String>,
    /// A field that entries may lack without the advice `unrecognized_entries`. May be repeated.
    #[param(value_type = Option<String>)]
    optional: Vec<String>,
    /// `TOPIC=FIELD:/PATH`: where a topic has the actor, action, outcome or time that is filtered
    /// by. It replaces the server's rule. May be repeated.
    #[param(value_type = Option<String>)]
    rule: Vec<String>,
    /// A source profile in JSON for the filtered fields, before the server's own. May be repeated.
    #[param(value_type = Option<String>)]
    profile: Vec<String>,
    /// Refuses the search unless the server's shipped profiles have this version.
    #[param(value_type = Option<u8>)]
    fields_version: Option<String>,
    /// Refuses the search unless the server has at least these corrections of profiles and queries.
    #[param(value_type = Option<u8>)]
    revision: Option<String>,
    /// Only this sender.
    sender: Option<String>,
    /// Only events with this SHA-256, or with this HMAC in a topic that stores digests only.
    #[param(pattern = "^[0-9a-fA-F]{64}$")]
    sha256: Option<String>,
    /// The first sequence.
    #[param(value_type = Option<u64>, minimum = 1)]
    from: Option<String>,
    /// Continues after this position: the `next` of a page, or `SEQUENCE-INDEX` of an entry.
    #[param(pattern = "^([0-9]{1,18}-[0-9]{1,10}|[tu][0-9_-]*)$")]
    pub(crate) cursor: Option<String>,
    /// Servers set it among themselves, for [`EventFilter::ignores_bounds`].
    #[param(ignore)]
    ignore_bounds: Option<String>,
    /// The zone of the dates that name none. A count takes it from `timeZone`, and passes it on.
    #[param(ignore)]
    pub(crate) date_zone: Option<String>,
    /// Whether a count or a query may need any rule and any profile.
    #[param(ignore)]
    pub(crate) is_for_scan: bool,
}

/// Returns the 400 error for a parameter with an invalid value. `reason` continues the sentence
/// that starts with the parameter and its value.
pub(crate) fn bad(field: &'static str, value: &str, reason: &str, fix: &str) -> ApiError {
    let detail = format!("{field}={:?} {reason}", abridged(value));
    ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", detail).field(field).fix(fix)
}

/// Reads a parameter that names a time zone.
pub(crate) fn time_zone(parameter: &'static str, name: &str) -> Result<TimeZone, ApiError> {
    // A query turns the unescaped plus sign of an offset into a space.
    let restored = name.strip_prefix(' ').map(|digits| format!("+{digits}"));
    cretoai_args::zone::parse(restored.as_deref().unwrap_or(name)).map_err(|_| {
        bad(parameter, name, "is no time zone", "send one such as Europe/Berlin, UTC or %2B05:30")
    })
}

/// Parses a boolean parameter, which is false if absent.
pub(crate) fn boolean(name: &'static str, text: Option<&str>) -> Result<bool, ApiError> {
    let text = text.unwrap_or("false");
    text.parse().map_err(|_| bad(name, text, "is not a boolean", "send true or false"))
}

/// Checks that a repeated parameter has at most `max_count` field names, none empty or too long.
pub(crate) fn check_names(
    parameter: &'static str,
    names: &[String],
    max_count: usize,
) -> Result<(), ApiError> {
    if let Some(name) = names.get(max_count) {
        return Err(bad(parameter, name, "is one too many", &format!("send at most {max_count}")));
    }

    match names.iter().find(|name| name.is_empty() || name.len() > MAX_NAME_BYTES) {
        Some(name) => {
            Err(bad(parameter, name, "is no field", "send one such as actor or user.name"))
        }
        None => Ok(()),
    }
}

/// Parses a position of the form `SEQUENCE-INDEX`, from the parameter or header `field`.
pub(crate) fn cursor(field: &'static str, text: &str) -> Result<Cursor, ApiError> {
    let fix = "send the cursor as the server returned it";
    let cursor: Cursor = text.parse().map_err(|reason| bad(field, text, reason, fix))?;
    if cursor.sequence > MAX_INTEGER {
        Err(bad(field, text, "is too large", fix))
    } else {
        Ok(cursor)
    }
}

impl Filter {
    /// Parses the query string. The route's own parameters are stored in `others`, by name.
    ///
    /// An unknown parameter is an error, because a dropped filter would change the result.
    pub(crate) fn parse(
        uri: &Uri,
        others: &mut [(&str, &mut Option<String>)],
    ) -> Result<Self, ApiError> {
        Self::parse_with(uri, others, &mut [])
    }

    /// Parses the query string like [`Self::parse`], and collects the route's own repeatable
    /// parameters in `repeated`.
    pub(crate) fn parse_with(
        uri: &Uri,
        others: &mut [(&str, &mut Option<String>)],
        repeated: &mut [(&str, &mut Vec<String>)],
    ) -> Result<Self, ApiError> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(bad_query)?;
        let mut filter = Self::default();

        // The parameter `chain` names the history to which a cursor belongs. A middleware has
        // already checked it.
        for (name, value) in pairs.into_iter().filter(|(name, _)| name != "chain") {
            let list = match name.as_str() {
                "topic" => Some(&mut filter.topic),
                "topicPrefix" => Some(&mut filter.topic_prefix),
                "excludeTopic" => Some(&mut filter.exclude_topic),
                "field" => Some(&mut filter.field),
                "optional" => Some(&mut filter.optional),
                "rule" => Some(&mut filter.rule),
                "profile" => Some(&mut filter.profile),
                _ => repeated.iter_mut().find(|(key, _)| *key == name).map(|(_, list)| &mut **list),
            };
            if let Some(list) = list {
                list.push(value);
                continue;
            }

            let slot = match filter.single_parameter(&name) {
                Some(slot) => Some(slot),
                None => {
                    others.iter_mut().find(|(other, _)| *other == name).map(|(_, slot)| &mut **slot)
                }
            };
            // `replace` also stores the value.
            let is_unknown_or_repeated = slot.is_none_or(|slot| slot.replace(value).is_some());
            if is_unknown_or_repeated {
                let names = others
                    .iter()
                    .map(|(name, _)| *name)
                    .chain(repeated.iter().map(|parameter| parameter.0));
                let others: String = names.map(|name| format!(", {name}")).collect();
                let detail = format!("parameter {:?} is unknown or repeated", abridged(&name));
                return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail)
                    .field("query")
                    .fix(format!(
                        "use q, syntax, now, topic, topicPrefix, excludeTopic, \
                         subject, related, subjectPrefix, sender, sha256, actor, \
                         action, outcome, result, target, address, eventSince, eventUntil, \
                         field, contains, rule, profile, fieldsVersion, from, cursor, chain{others}"
                    )));
            }
        }

        filter.check_release()?;
        Ok(filter)
    }

    /// Returns where the value of a shared parameter is stored, if it may occur only once.
    fn single_parameter(&mut self, name: &str) -> Option<&mut Option<String>> {
        match name {
            "q" => Some(&mut self.q),
            "syntax" => Some(&mut self.syntax),
            "now" => Some(&mut self.now),
            "fieldsVersion" => Some(&mut self.fields_version),
            "revision" => Some(&mut self.revision),
            "ignoreBounds" => Some(&mut self.ignore_bounds),
            "dateZone" => Some(&mut self.date_zone),
            "result" => Some(&mut self.result),
            "target" => Some(&mut self.target),
            "address" => Some(&mut self.address),
            "related" => Some(&mut self.related),
            "envelopeOnly" => Some(&mut self.envelope_only),
            "subjectPrefix" => Some(&mut self.subject_prefix),
            "actor" => Some(&mut self.actor),
            "action" => Some(&mut self.action),
            "outcome" => Some(&mut self.outcome),
            "eventSince" => Some(&mut self.event_since),
            "eventUntil" => Some(&mut self.event_until),
            "contains" => Some(&mut self.contains),
            "subject" => Some(&mut self.subject),
            "sender" => Some(&mut self.sender),
            "sha256" => Some(&mut self.sha256),
            "from" => Some(&mut self.from),
            "cursor" => Some(&mut self.cursor),
            _ => None,
        }
    }

    /// Fails if the request demands a `fieldsVersion` or a `revision` under which this server would
    /// find other matches.
    fn check_release(&self) -> Result<(), ApiError> {
        // Both errors have the code `bad_query`, as an unknown parameter does. A gateway takes that
        // code to mean that this server runs another release.
        if self.fields_version.as_ref().is_some_and(|text| *text != FIELDS_VERSION.to_string()) {
            let detail =
                format!("the source profiles of this server have version {FIELDS_VERSION}");
            return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail)
                .field("fieldsVersion")
                .fix("run one release on all servers, or leave out fieldsVersion"));
        }

        // An earlier revision is accepted. The gateway that sends it has no other request to fall
        // back on, and accepts a page that was matched by either revision.
        let is_accepted =
            |text: &str| text.parse().is_ok_and(|revision: u8| (1..=REVISION).contains(&revision));
        if self.revision.as_deref().is_some_and(|text| !is_accepted(text)) {
            let detail = format!("the queries of this server have revision {REVISION}");
            return Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail)
                .field("revision")
                .fix("run one release on all servers, or leave out revision"));
        }
        Ok(())
    }

    /// Marks the filter as one whose search keeps all rules and profiles, as a count needs.
    pub(crate) fn for_scan(self) -> Self {
        Self { is_for_scan: true, ..self }
    }

    /// Returns the time against which relative times are resolved: `now`, or the server's clock.
    pub(crate) fn now_ms(&self) -> Result<u64, ApiError> {
        /// The year 9999.
        const LATEST: u64 = 253_370_764_800_000;
        self.now.as_deref().map_or_else(|| Ok(unix_ms()), |text| number("now", text, 0..=LATEST))
    }

    /// Returns the time zone of dates that name none. The default is UTC.
    pub(crate) fn zone(&self) -> Result<TimeZone, ApiError> {
        let name = self.date_zone.as_deref();
        name.map_or(Ok(TimeZone::UTC), |name| time_zone("dateZone", name))
    }

    fn syntax(&self) -> Result<Option<Syntax>, ApiError> {
        let parse = |text: &str| text.parse().map_err(|fix| bad("syntax", text, "is unknown", fix));
        self.syntax.as_deref().map(parse).transpose()
    }

    /// Returns the response header that names the syntax in which the query is read.
    ///
    /// A client that requested KQL fails without it, because something on the way may have dropped
    /// the parameter.
    pub(crate) fn echo(&self) -> Result<[(&'static str, &'static str); 1], ApiError> {
        Ok([("x-creto-syntax", self.syntax()?.unwrap_or_default().name())])
    }

    /// Parses `q`. Returns `None` if it is absent or blank.
    fn query(&self) -> Result<Option<Arc<cretoai_search::Query>>, ApiError> {
        let syntax = self.syntax()?;
        let Some(text) = self.q.as_deref().filter(|text| !text.trim().is_empty()) else {
            return Ok(None);
        };

        let mut clock = QueryClock::new(self.now_ms()?, parse_in);
        if let Some(name) = &self.date_zone {
            clock = clock.in_zone(name, self.zone()?);
        }
        let query = cretoai_search::Query::parse_with_clock(text, syntax, clock);
        let query = query.map_err(|error| {
            ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", format!("the query {error}"))
                .field("q")
                .at_position(error.position)
        });
        Ok(Some(Arc::new(query?)))
    }

    /// Returns the profiles of the request, followed by the server's.
    fn profiles(&self, rules: &Rules) -> Result<Vec<Arc<Profile>>, ApiError> {
        let invalid_profile = |reason: String| {
            ApiError::new(StatusCode::BAD_REQUEST, "bad_parameter", abridged(&reason))
                .field("profile")
                .fix("try the profile with `cretoai fields`")
        };
        let mut profiles = Profile::from_request(&self.profile).map_err(invalid_profile)?;
        profiles.extend(rules.profiles.iter().cloned());
        Profile::check_all(&profiles).map_err(invalid_profile)?;
        Ok(profiles)
    }

    /// Returns the rules of the server and of the request that the search needs. With `is_for_scan`
    /// (a count, a query `q`, or the order of event times) it may need any of them. Other searches
    /// need only those for the filtered fields.
    fn field_rules(
        &self,
        rules: &Rules,
        is_for_scan: bool,
        has_event_period: bool,
    ) -> Result<Vec<FieldRule>, ApiError> {
        // A rule of the request replaces the server's for the same topic and field.
        let mut rules = rules.fields.to_vec();
        for text in &self.rule {
            let rule: FieldRule =
                text.parse().map_err(|fix| bad("rule", text, "is no rule", fix))?;
            rules.retain(|other| (&other.topic, other.field) != (&rule.topic, rule.field));
            rules.push(rule);
        }

        // Unneeded rules are dropped, because any rule keeps a gateway from searching by postings.
        rules.retain(|rule| match rule.field {
            _ if is_for_scan => true,
            Field::Actor => self.actor.is_some(),
            Field::Action => self.action.is_some(),
            Field::Outcome => self.outcome.is_some() || self.result.is_some(),
            Field::Time => has_event_period,
        });
        Ok(rules)
    }

    /// Builds the filters on an event's content and fields, with the rules and profiles they need.
    fn event(&self, rules: &Rules) -> Result<EventFilter, ApiError> {
        let is_result = |text: &&str| ["success", "failure", "denied"].contains(text);
        if let Some(text) = self.result.as_deref().filter(|text| !is_result(text)) {
            return Err(bad("result", text, "is not a result", "send success, failure or denied"));
        }

        let profiles = self.profiles(rules)?;
        let times = [
            ("eventSince", self.event_since.as_deref()),
            ("eventUntil", self.event_until.as_deref()),
        ];
        let [since_ms, until_ms] = period_in(times, self.now_ms()?, &self.zone()?)?;
        let query = self.query()?;
        let is_for_scan = self.is_for_scan || query.is_some();
        // The *subject* is what an event is about. `related` widens a filter on it, and is dropped
        // if there is no such filter.
        let has_subject = self.subject.is_some()
            || self.subject_prefix.is_some()
            || query.as_ref().is_some_and(|query| query.names_subject());
        let related = boolean("related", self.related.as_deref())?;

        if let Some(text) = self.field.get(MAX_FIELD_FILTERS) {
            return Err(bad("field", text, "is one too many", "send at most 16"));
        }
        let parse_field = |text: &String| match text.split_once('=') {
            Some((path, _)) if path.ends_with(['!', '<', '>']) => {
                let fix = "only = is supported; for a name that ends in !, < or >, use contains";
                Err(bad("field", text, "has an unsupported operator", fix))
            }
            Some((path, value)) if !path.is_empty() => Ok((path.to_owned(), value.to_owned())),
            _ => Err(bad("field", text, "is not PATH=VALUE", "send one such as user.groups=ops")),
        };

        let has_event_period = since_ms.or(until_ms).is_some();
        let rules = self.field_rules(rules, is_for_scan, has_event_period)?;

        // Long values are cut to a fixed length when they are stored, so a filter is cut alike.
        let clipped = |text: &Option<String>| text.as_deref().map(|text| clip_subject(text).into());
        let mut event = EventFilter {
            related: related && has_subject,
            actor: clipped(&self.actor),
            action: clipped(&self.action),
            outcome: clipped(&self.outcome),
            result: self.result.clone(),
            target: clipped(&self.target),
            address: clipped(&self.address),
            since_ms,
            until_ms,
            subject_prefix: clipped(&self.subject_prefix),
            values: self.field.iter().map(parse_field).collect::<Result<_, _>>()?,
            contains: self.contains.clone(),
            is_envelope_only: boolean("envelopeOnly", self.envelope_only.as_deref())?
                && query.is_some(),
            optional_fields: optional_fields(&self.optional),
            query,
            rules,
            ignores_bounds: boolean("ignoreBounds", self.ignore_bounds.as_deref())?,
            ..EventFilter::default()
        };

        // A filter on the raw content (`field` or `contains`) needs profiles only if one of them
        // unwraps or decodes events, and so exposes further paths.
        let needs_layers =
            event.reads_content() && profiles.iter().any(|profile| profile.adds_paths());
        if is_for_scan || event.reads_fields() || needs_layers {
            event.profiles = profiles;
        }
        Ok(event)
    }

    /// Builds the search, restricted to the topics that `access` lets the caller read.
    ///
    /// Its `from` is 0 if the request names no first record.
    pub(crate) fn search(
        self,
        access: Option<&TopicGrant>,
        rules: &Rules,
    ) -> Result<Search, ApiError> {
        let event = self.event(rules)?;
        // A query that can match only forbidden topics fails. One that also covers permitted topics
        // runs on those, and gets a warning later.
        if let Some((grant, query)) = access.zip(event.query.as_ref()) {
            grant.check(query).map_err(|names| {
                let detail = format!("this token may not read {names}");
                ApiError::new(StatusCode::FORBIDDEN, "forbidden_topic", detail)
                    .field("q")
                    .fix("name one of the topics that the token was given")
            })?;
        }

        // A forbidden topic in the parameter `topic` always fails with 403.
        for topic in &self.topic {
            readable_topic(Some(topic), access)?;
        }
        for (name, topics) in
            [("topicPrefix", &self.topic_prefix), ("excludeTopic", &self.exclude_topic)]
        {
            if let Some(text) = topics.iter().find(|text| Topic::new(text.as_str()).is_err()) {
                return Err(bad(name, text, "is no name of a topic", "send 1 to 64 characters"));
            }
        }
        let is_selective = !self.topic.is_empty() || !self.topic_prefix.is_empty();
        if let Some(text) = self.sha256.as_deref().filter(|text| !is_digest(text)) {
            return Err(bad("sha256", text, "is not a digest", "send 64 hexadecimal digits"));
        }

        let mut search = Search {
            skip_parts: false,
            topics: is_selective.then(|| BTreeSet::from_iter(self.topic)),
            topic_prefixes: self.topic_prefix.into_iter().collect(),
            excluded_topics: self.exclude_topic.into_iter().collect(),
            event,
            subject: self.subject.as_deref().map(|subject| clip_subject(subject).to_owned()),
            sender: self.sender,
            sha256: self.sha256.map(|digest| digest.to_ascii_lowercase()),
            from: sequence("from", self.from.as_deref())?.map_or(0, |from| from.0),
            to: MAX_INTEGER,
            cursor: self.cursor.map(|text| cursor("cursor", &text)).transpose()?,
            descending: false,
            limit: DEFAULT_LIMIT,
            listing: Listing::Plain,
            cancellation: Cancellation::default(),
        };
        if let Some(grant) = access {
            grant.restrict(&mut search);
        }

        // Only the rules and profiles of the searched topics are kept.
        let EventFilter { mut rules, mut profiles, .. } = search.event.clone();
        rules.retain(|rule| search.has_topic(rule.topic.as_str()));
        profiles.retain(|profile| {
            profile.topics.is_empty() || profile.topics.iter().any(|topic| search.has_topic(topic))
        });
        search.event.rules = rules;
        search.event.profiles = profiles;
        Ok(search)
    }
}

fn is_digest(text: &str) -> bool {
    text.len() == 64 && hex::decode(text).is_ok()
}

/// Returns a searched topic that stores only salted digests of events, if the filters need more
/// than a digest and so cannot match there.
///
/// Such a topic can be searched by the salted digest (HMAC) of a subject, which the caller has to
/// compute. If the server did that, the caller could test guesses without knowing the salt.
pub(crate) fn hidden_topic<'a>(search: &Search, rules: &'a Rules) -> Option<&'a str> {
    let EventFilter { related, rules: own_rules, profiles, ignores_bounds, .. } =
        search.event.clone();
    // This filter has the search's settings, but none of its conditions. If the search's own filter
    // differs from it, that has a condition on the event.
    let unfiltered = EventFilter {
        related,
        rules: own_rules,
        profiles,
        ignores_bounds,
        ..EventFilter::default()
    };
    let has_plain_subject = search.subject.as_deref().is_some_and(|subject| !is_digest(subject));
    let needs_content = has_plain_subject || search.event != unfiltered;

    let is_searched = |topic: &&str| search.may_match_topic(topic);
    if needs_content { rules.digest_topics().find(is_searched) } else { None }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn bounds_are_ignored_only_on_request() {
        for (query, expected) in
            [("/?q=a", false), ("/?q=a&ignoreBounds=true", true), ("/?q=a&revision=3", false)]
        {
            let filter = Filter::parse(&Uri::from_static(query), &mut []).unwrap();
            let search = filter.search(None, &Rules::default()).unwrap();
            let is_passed_on = search.parameters().iter().any(|(name, _)| *name == "ignoreBounds");
            assert_eq!([search.event.ignores_bounds, is_passed_on], [expected; 2], "{query}");
        }
    }

    #[test]
    fn filters_on_content_carry_the_profiles_that_add_layers() {
        for (yaml, carried) in [("{name: a, unwrap: relayed}", 1), ("{name: a, actor: clerk}", 0)] {
            for query in ["/?field=by=ada", "/?contains=ada"] {
                let mut filter = Filter::parse(&Uri::from_static(query), &mut []).unwrap();
                filter.profile = vec![Profile::from_yaml(yaml).unwrap()[0].to_string()];
                let search = filter.search(None, &Rules::default()).unwrap();
                assert_eq!(search.event.profiles.len(), carried, "{yaml} {query}");
            }
        }
    }
}
