//! The topics that a request resolved to, and whether its caller got them.
//!
//! Invariant: the topics of a `success` include that of every payload in the response, however the
//! request spelt them. A parameter narrows them only on the routes that obey it.

use super::{
    access_log::Access,
    redaction::{parameters, parse_query},
};
use axum::http::{StatusCode, Uri};
use cretoai_http_api::{NamedQueries, Search, TopicGrant, is_intake_path};
use cretoai_types::Topic;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Beyond so many bytes of names, an entry stands for all topics.
const MAX_TOPIC_BYTES: usize = 8 << 10;
const SEARCHES: [&str; 6] =
    ["/v1/entries", "/v1/stream/entries", "/v1/counts", "/v1/export", "/v1/sources", "/v1/scan"];
/// These return one payload or none.
const LOOKUPS: [&str; 4] = ["/v1/payloads/", "/v1/receipts/", "/v1/entries/", "/v1/evidence"];

fn named(names: impl IntoIterator<Item = String>) -> Search {
    Search { topics: Some(names.into_iter().collect()), ..Search::default() }
}

/// The topics that a request asks for, whatever its caller may use.
fn requested(uri: &Uri, is_read: bool) -> Search {
    let (path, parameters) = (uri.path(), parameters(uri));
    let values = |wanted: &str| -> BTreeSet<String> {
        let given = parameters.iter().filter(|(name, value)| name == wanted && !value.is_empty());
        given.map(|(_, value)| value.clone()).collect()
    };
    let names = values("topic");
    if let Some(rest) = path.strip_prefix("/v1/extracts/").or(path.strip_prefix("/v1/intake/")) {
        let decode = |name| percent_decode_str(name).decode_utf8_lossy().into_owned();
        return named(rest.split('/').next().map(decode));
    }
    if !SEARCHES.contains(&path) {
        let is_write =
            is_intake_path(path) || matches!(path, "/v1/payloads" | "/v1/payloads:batch");
        let is_lookup = LOOKUPS.iter().any(|start| path.starts_with(start));
        return match path {
            "/v1/records" | "/v1/stream" if !names.is_empty() => named(names),
            NamedQueries::PATH => named(None),
            _ if is_write => named(names),
            _ if !is_read || is_lookup || path.ends_with("/proposal") => named(None),
            _ => Search::default(),
        };
    }
    let (topic_prefixes, excluded_topics) = (values("topicPrefix"), values("excludeTopic"));
    let topics = (!names.is_empty() || !topic_prefixes.is_empty()).then_some(names);
    let mut search = Search { topics, topic_prefixes, excluded_topics, ..Search::default() };
    if let Some(query) = values("q").first().and_then(|text| parse_query(text, &parameters)) {
        if let Some((names, prefixes)) = query.topic_bounds() {
            TopicGrant::Only { names: names.into(), prefixes: prefixes.into() }
                .restrict(&mut search);
        }
        search.event.query = Some(query.into());
    }
    search
}

/// The topic that a write names in its URL, if that is one valid topic.
pub(crate) fn written_topic(uri: &Uri) -> Option<String> {
    let search = requested(uri, false);
    let mut names = names_of(&search);
    names.next().filter(|_| names.next().is_none()).cloned()
}

/// The topics that a search names and can return.
fn names_of(search: &Search) -> impl Iterator<Item = &String> {
    search.topics.iter().flatten().filter(|name| {
        let may_match = search.event.query.as_ref().is_none_or(|query| query.may_match_topic(name));
        may_match && search.has_topic(name) && Topic::new(name.as_str()).is_ok()
    })
}

fn describe(search: &Search, result: &str) -> Value {
    let names: Vec<_> = names_of(search).collect();
    let Search { topic_prefixes: prefixes, excluded_topics: excluded, .. } = search;
    if json!([names, prefixes, excluded]).to_string().len() > MAX_TOPIC_BYTES {
        return json!({"result": result, "topics": ["*"], "topicsTruncated": true});
    }
    let topics = if search.topics.is_some() { json!(names) } else { json!(["*"]) };
    let mut fields = json!({"result": result, "topics": topics});
    for (name, values) in [("topicPrefixes", prefixes), ("excludedTopics", excluded)] {
        if !values.is_empty() {
            fields[name] = json!(values);
        }
    }
    if let ([name], true) = (names.as_slice(), prefixes.is_empty()) {
        fields["target"] = json!(name);
    }
    fields
}

/// The result and the topics of each entry that a response needs. It needs two if the caller's
/// grant left out some of the topics that the request named.
pub(crate) fn decisions(access: &Access, is_read: bool, status: StatusCode) -> Vec<Value> {
    let permits = |topic| access.grant.as_ref().is_none_or(|grant| grant.permits(topic));
    let result = if status.as_u16() < 400 { "success" } else { "failure" };
    if let Some(topic) = access.resolved.get() {
        let result = if permits(topic) { result } else { "denied" };
        return vec![describe(&named(topic.map(str::to_owned)), result)];
    }
    let wanted = requested(&access.uri, is_read);
    let mut granted = wanted.clone();
    if let Some(grant) = &access.grant {
        grant.restrict(&mut granted);
    }
    let gets_nothing = granted.topics.is_some()
        && granted.topic_prefixes.is_empty()
        && names_of(&granted).next().is_none();
    let refused = named(names_of(&wanted).filter(|name| !granted.has_topic(name)).cloned());
    let wants_more =
        wanted.topics.is_none() || !wanted.topic_prefixes.is_empty() || !refused.is_empty();
    if (gets_nothing && wants_more)
        || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    {
        return vec![describe(&wanted, "denied")];
    }
    let denial = (!refused.is_empty()).then(|| describe(&refused, "denied"));
    [describe(&granted, result)].into_iter().chain(denial).collect()
}
