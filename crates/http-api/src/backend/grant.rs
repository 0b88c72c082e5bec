//! Authorization by topic: which topics a caller's token may read or write.
//!
//! A *topic* is the optional label of a *payload*, the bytes that a client submits to the ledger. A
//! search is narrowed to the granted topics before it runs, so it returns nothing of the others.
//!
//! A search selects topics in two ways. `Search` has lists of names and prefixes, which `restrict`
//! narrows. The text of its `Query` may also name topics, exactly or by a pattern with a star, and
//! `check` tells the caller which of those it may not read.

use crate::http::json::abridged;
use cretoai_search::{Query, Search, WantedTopic};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

/// The topics that a caller may use. A layer before the router adds it to the extensions of a
/// request. Without it a caller may use every topic, and payloads without a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicGrant {
    /// The topics that have one of the names, or begin with one of the prefixes.
    Only {
        /// Whole names.
        names: Arc<BTreeSet<String>>,
        /// Beginnings of names. None may be empty.
        prefixes: Arc<BTreeSet<String>>,
    },
    /// Every topic but these, and payloads without a topic. A gateway uses it to hide the topics in
    /// which it records who has used the API.
    AllExcept(&'static [&'static str]),
}

impl TopicGrant {
    /// Returns true if the caller may use payloads with this topic, or without one for `None`.
    #[must_use]
    pub fn permits(&self, topic: Option<&str>) -> bool {
        match self {
            Self::Only { names, prefixes } => topic.is_some_and(|topic| {
                names.contains(topic) || prefixes.iter().any(|prefix| topic.starts_with(prefix))
            }),
            Self::AllExcept(excluded) => topic.is_none_or(|topic| !excluded.contains(&topic)),
        }
    }

    /// Returns the topic if exactly one is granted.
    pub(crate) fn single_topic(&self) -> Option<&String> {
        match self {
            Self::Only { names, prefixes } if names.len() == 1 && prefixes.is_empty() => {
                names.first()
            }
            _ => None,
        }
    }

    /// Returns true if no granted topic matches the name or the pattern that a query requests.
    fn forbids(&self, requested: &WantedTopic<'_>) -> bool {
        match self {
            // `start` is the whole name here, and otherwise the text before the pattern's first
            // star.
            _ if requested.is_exact => !self.permits(Some(requested.start)),
            Self::Only { names, prefixes } => {
                let overlaps = |prefix: &String| {
                    prefix.starts_with(requested.start) || requested.start.starts_with(prefix)
                };
                !names.iter().any(|name| requested.matches(name)) && !prefixes.iter().any(overlaps)
            }
            // A pattern is assumed to match some topic beside the few that are excluded.
            Self::AllExcept(_) => false,
        }
    }

    /// Checks the topics that a query names against the grant.
    ///
    /// Returns `Ok(None)` if none is forbidden. Otherwise it describes the forbidden ones: as `Ok`
    /// if the query can still match another topic, and as `Err` if it cannot.
    pub(crate) fn check(&self, query: &Query) -> Result<Option<String>, String> {
        let mut forbidden = query.wanted_topics();
        forbidden.retain(|requested| self.forbids(requested));
        if forbidden.is_empty() {
            return Ok(None);
        }

        let names: Vec<String> = forbidden.iter().map(ToString::to_string).collect();
        let names = format!("topic {}", abridged(&names.join(", ")));
        if query.may_match_outside(&forbidden) { Ok(Some(names)) } else { Err(names) }
    }

    /// Returns true if a query can match a granted topic.
    pub(crate) fn may_match(&self, query: &Query) -> bool {
        match self {
            Self::Only { names, prefixes } if prefixes.is_empty() => {
                names.iter().any(|name| query.may_match_topic(name))
            }
            _ => self.check(query).is_ok(),
        }
    }

    /// Narrows the topics of a search to those that are granted.
    pub fn restrict(&self, search: &mut Search) {
        let (names, prefixes) = match self {
            Self::Only { names, prefixes } => (names, prefixes),
            Self::AllExcept(excluded) => {
                // Only topics that the search could return are excluded. The record of an access
                // lists them, and should not name topics that the request never covered.
                let selected = excluded.iter().filter(|topic| search.has_topic(topic));
                let selected: Vec<_> = selected.map(ToString::to_string).collect();
                return search.excluded_topics.extend(selected);
            }
        };

        // A topic remains if one side names it, and the other covers it by a name or a prefix.
        let requested = search.topics.iter().flatten().filter(|topic| self.permits(Some(topic)));
        let granted = names.iter().filter(|topic| search.has_topic(topic));
        let topics = requested.chain(granted).cloned().collect();

        // The prefixes of a search count only if it has `topics`. Without those it selects every
        // topic, so all granted prefixes remain.
        let selects_all_topics = search.topics.is_none();
        search.topic_prefixes = if selects_all_topics {
            BTreeSet::clone(prefixes)
        } else {
            // Two prefixes have topics in common only if one begins with the other, and then the
            // longer one remains.
            let within = |inner: &BTreeSet<String>, outer: &BTreeSet<String>| {
                let is_within =
                    |prefix: &&String| outer.iter().any(|other| prefix.starts_with(other));
                inner.iter().filter(is_within).cloned().collect::<BTreeSet<_>>()
            };
            &within(prefixes, &search.topic_prefixes) | &within(&search.topic_prefixes, prefixes)
        };
        search.topics = Some(topics);
    }
}

/// The topic of the payload that a request names by id, which only the handler learns. A layer
/// before the router adds this empty slot to the extensions of a request, and reads it after the
/// response, to record which topic was accessed.
#[derive(Clone, Debug, Default)]
pub struct ResolvedTopic(Arc<OnceLock<Option<String>>>);

impl ResolvedTopic {
    /// Returns `None` if no payload was found, and `Some(None)` for one without a topic.
    #[must_use]
    pub fn get(&self) -> Option<Option<&str>> {
        self.0.get().map(Option::as_deref)
    }
}

/// Returns true if the caller may use the topic of a payload that it has named by ID. Also stores
/// that topic in `resolved`, for the middleware that reads it after the response.
pub(crate) fn allowed_by_id(
    grant: Option<&TopicGrant>,
    resolved: Option<&ResolvedTopic>,
    topic: Option<&str>,
) -> bool {
    if let Some(ResolvedTopic(slot)) = resolved {
        slot.get_or_init(|| topic.map(str::to_owned));
    }
    allowed(grant, topic)
}

/// Returns true if a caller may use a topic. A caller without a grant may use all.
pub(crate) fn allowed(grant: Option<&TopicGrant>, topic: Option<&str>) -> bool {
    grant.is_none_or(|grant| grant.permits(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: [&str; 5] = ["a", "ab", "abc", "ac", "b"];

    /// The words whose bits are set in the mask.
    fn subset(mask: usize) -> BTreeSet<String> {
        let chosen = WORDS.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
        chosen.map(|(_, word)| (*word).to_owned()).collect()
    }

    #[test]
    fn restricted_search_has_exactly_the_topics_that_are_selected_and_granted() {
        let pairs = || [0, 1, 6, 24].into_iter().flat_map(|names| (0..32).map(move |n| (names, n)));
        let only = |(names, prefixes)| TopicGrant::Only {
            names: subset(names).into(),
            prefixes: subset(prefixes).into(),
        };
        let selecting = |(names, prefixes)| Search {
            topics: Some(subset(names)),
            topic_prefixes: subset(prefixes),
            ..Search::default()
        };
        let excluding = Search { excluded_topics: subset(2), ..Search::default() };
        let searches: Vec<_> =
            pairs().map(selecting).chain([Search::default(), excluding]).collect();
        for grant in pairs().map(only).chain([TopicGrant::AllExcept(&["ab"])]) {
            for search in &searches {
                let mut restricted = search.clone();
                grant.restrict(&mut restricted);
                for topic in WORDS.into_iter().chain(["abcd", "abd", "c"]) {
                    let expected = search.has_topic(topic) && grant.permits(Some(topic));
                    assert_eq!(
                        restricted.has_topic(topic),
                        expected,
                        "{topic} {grant:?} {search:?}"
                    );
                }
            }
        }
    }
}
