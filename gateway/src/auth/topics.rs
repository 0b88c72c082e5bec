//! The topics that an entry of the tokens file grants: by name, by prefix or from a claim.
//!
//! Invariant: an entry with any of these keys grants only its matches, and only a name in the file
//! grants a topic that begins with [`RESERVED_PREFIX`].

use super::claims::{Claims, values};
use anyhow::{Context, Result, bail, ensure};
use cretoai_http_api::TopicGrant;
use cretoai_types::Topic;
use std::{collections::BTreeSet, sync::Arc};

/// The beginning of the topics that Creto itself writes.
const RESERVED_PREFIX: &str = "creto.";

fn reaches_reserved(prefix: &str) -> bool {
    prefix.starts_with(RESERVED_PREFIX) || RESERVED_PREFIX.starts_with(prefix)
}

/// The grant of `topics` and `topic_prefixes`. Without both, an entry is not restricted.
pub(crate) fn grant(
    entry: &str,
    names: Option<BTreeSet<String>>,
    prefixes: Option<BTreeSet<String>>,
) -> Result<Option<TopicGrant>> {
    if names.is_none() && prefixes.is_none() {
        return Ok(None);
    }
    let (names, mut prefixes) = (names.unwrap_or_default(), prefixes.unwrap_or_default());
    for topic in &names {
        Topic::new(topic.as_str()).with_context(|| format!("topic {topic:?} of {entry:?}"))?;
        if topic.ends_with('*') {
            tracing::warn!(entry, topic, "* is no wildcard in topics; use topic_prefixes");
        }
    }
    if prefixes.remove("") {
        tracing::warn!(entry, "an empty topic prefix grants nothing");
    }
    for prefix in &prefixes {
        let subject = format!("topic prefix {prefix:?} of {entry:?}");
        Topic::new(prefix.as_str()).with_context(|| subject.clone())?;
        ensure!(!prefix.contains('*'), "{subject} has a *; write only the start of the names");
        ensure!(
            !reaches_reserved(prefix),
            "{subject} matches the reserved topics {RESERVED_PREFIX}*; choose another prefix, or \
             name those in topics"
        );
    }
    Ok(Some(TopicGrant::Only { names: names.into(), prefixes: prefixes.into() }))
}

/// `topic_claim` and `topic_template`: each value of a claim grants a topic or a prefix.
#[derive(Debug)]
pub(crate) struct TopicClaim {
    pub(crate) claim: String,
    /// The template's text before the value.
    before: String,
    /// Its text after the value, without a final `*`.
    after: String,
    /// If the template grants a prefix, the character that ends the value in it.
    separator: Option<char>,
}

impl TopicClaim {
    pub(crate) fn parse(claim: Option<String>, template: Option<&str>) -> Result<Option<Self>> {
        let Some(claim) = claim else {
            ensure!(template.is_none(), "topic_template needs topic_claim");
            return Ok(None);
        };
        ensure!(!claim.is_empty(), "topic_claim is empty; name a claim, such as \"tenant\"");
        let template = template.unwrap_or("{}");
        let stem = template.strip_suffix('*');
        let parts = stem.unwrap_or(template).split_once("{}");
        let is_plain = |text: &str| !text.contains(['{', '}', '*']);
        let Some((before, after)) = parts.filter(|parts| is_plain(parts.0) && is_plain(parts.1))
        else {
            bail!("topic_template {template:?} needs one {{}}, as in \"tenant-{{}}\" or \"{{}}.*\"")
        };
        ensure!(
            !before.starts_with(RESERVED_PREFIX),
            "topic_template {template:?} matches only reserved topics; name those in topics"
        );
        let separator = stem.and_then(|_| after.chars().next());
        ensure!(
            stem.is_none() || separator.is_some(),
            "topic_template {template:?} would give \"acme\" the topics of \"acme2\"; put a \
             separator before the *, as in \"{{}}.*\""
        );
        Ok(Some(Self { claim, before: before.into(), after: after.into(), separator }))
    }

    /// The entry's own grant and what the claim adds to it, unless both are empty.
    pub(crate) fn grant(&self, own: Option<&TopicGrant>, claims: &Claims) -> Option<TopicGrant> {
        let (mut names, mut prefixes) = match own {
            Some(TopicGrant::Only { names, prefixes }) => (Arc::clone(names), Arc::clone(prefixes)),
            _ => Default::default(),
        };
        for value in values(claims, &self.claim) {
            let text = format!("{}{value}{}", self.before, self.after);
            if value.is_empty() || Topic::new(text.as_str()).is_err() {
                continue;
            }
            match self.separator {
                None if !text.starts_with(RESERVED_PREFIX) => {
                    Arc::make_mut(&mut names).insert(text);
                }
                // A value with the separator would reach into the topics of another value.
                Some(separator) if !value.contains(separator) && !reaches_reserved(&text) => {
                    Arc::make_mut(&mut prefixes).insert(text);
                }
                _ => {}
            }
        }
        (!names.is_empty() || !prefixes.is_empty()).then_some(TopicGrant::Only { names, prefixes })
    }
}

impl std::fmt::Display for TopicClaim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { claim, before, after, separator } = self;
        let template = format!("{before}{{}}{after}{}", separator.map_or("", |_| "*"));
        write!(f, "{template:?} for each value of the claim {claim:?}")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    const TOPICS: [&str; 9] = [
        "acme",
        "acme/eu/a",
        "acme2/a",
        "beta",
        "t-",
        "t-42",
        "t-acme",
        "creto.access",
        "creto.expiry",
    ];

    fn granted(grant: &TopicGrant) -> String {
        assert!(!grant.permits(None));
        let topics = TOPICS.into_iter().filter(|topic| grant.permits(Some(topic)));
        topics.collect::<Vec<_>>().join(" ")
    }

    fn by_prefixes(prefixes: &[&str]) -> Result<Option<TopicGrant>> {
        grant("a", None, Some(prefixes.iter().map(ToString::to_string).collect()))
    }

    #[test]
    fn prefix_grants_only_its_matches_and_an_empty_one_nothing() {
        for (prefixes, expected) in [
            (&["acme/", "t-4"][..], "acme/eu/a t-42"),
            (&["", "b"], "beta"),
            (&[""], ""),
            (&[], ""),
        ] {
            assert_eq!(granted(&by_prefixes(prefixes).unwrap().unwrap()), expected, "{prefixes:?}");
        }
        for prefix in ["c", "creto", "creto.", "creto.acc", "t-*", "a\n"] {
            by_prefixes(&[prefix]).unwrap_err();
        }
        by_prefixes(&["creto-", "crm"]).unwrap();
    }

    #[test]
    fn claim_grants_only_its_values_and_no_reserved_topic() {
        for (template, value, expected) in [
            ("{}", json!("acme"), Some("acme")),
            ("{}", json!(["beta", "acme", "creto.access", "*", {}]), Some("acme beta")),
            ("t-{}", json!([42, "acme", ""]), Some("t-42 t-acme")),
            ("{}/*", json!("acme"), Some("acme/eu/a")),
            ("{}/*", json!("acme/eu"), None),
            ("{}", json!("creto.expiry"), None),
            ("{}.access", json!("creto"), None),
            ("{}.*", json!("creto"), None),
            ("{}r*", json!("c"), None),
            ("t-{}", json!(""), None),
            ("{}", json!("x".repeat(65)), None),
            ("{}", json!(true), None),
            ("{}", json!(null), None),
            ("{}", json!([]), None),
        ] {
            let rule = TopicClaim::parse(Some("org.id".into()), Some(template)).unwrap().unwrap();
            let claims = json!({ "org": { "id": value } });
            let grant = rule.grant(None, claims.as_object().unwrap());
            assert_eq!(grant.as_ref().map(granted).as_deref(), expected, "{template} {value}");
            assert_eq!(rule.grant(None, &Claims::new()), None);
            let own = by_prefixes(&["b"]).unwrap();
            assert_eq!(rule.grant(own.as_ref(), &Claims::new()), own);
        }
    }

    #[test]
    fn ambiguous_template_is_an_error() {
        for template in ["", "t", "{}{}", "{org}", "{}*", "*{}", "creto.{}"] {
            TopicClaim::parse(Some("org".into()), Some(template)).unwrap_err();
        }
        TopicClaim::parse(None, Some("{}")).unwrap_err();
        TopicClaim::parse(Some(String::new()), None).unwrap_err();
    }
}
