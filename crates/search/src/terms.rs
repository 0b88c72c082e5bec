//! The values by which entries are indexed.

use crate::{EventFilter, Fields, Search};
use cretoai_entry::EntryView;
use cretoai_intake::{Field, canonical_object};
use siphasher::sip::SipHasher13;
use std::collections::BTreeSet;

/// Summaries depend on the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Any,
    Topic,
    Digest,
    Subject,
    Sender,
    Actor,
    Action,
    Outcome,
    /// A Kubernetes object that is not the stored subject.
    Object,
    /// The target of a `deletecollection`.
    Collection,
    Result,
    /// An event in parts whose fields the index may not have.
    Unindexed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Term<'a>(Kind, &'a str);

impl<'a> Term<'a> {
    pub(crate) const ANY: Self = Self(Kind::Any, "");
    pub(crate) const UNINDEXED: Self = Self(Kind::Unindexed, "");

    pub(crate) const fn topic(name: &'a str) -> Self {
        Self(Kind::Topic, name)
    }

    /// With a secret seed, nobody can choose values that collide. A collision only costs a read.
    pub(crate) fn hash(&self, seed: &[u8; 32]) -> u32 {
        let [low, high] = [0, 1].map(|word| u64::from_le_bytes(seed.as_chunks().0[word]));
        SipHasher13::new_with_keys(low & !0xff | self.0 as u64, high).hash(self.1.as_bytes()) as u32
    }
}

fn present<const N: usize>(values: [(Kind, Option<&str>); N]) -> impl Iterator<Item = Term<'_>> {
    values.into_iter().filter_map(|(kind, value)| Some(Term(kind, value?)))
}

fn any_of<const N: usize>(values: [(Kind, Option<&str>); N]) -> Vec<Term<'_>> {
    present(values).collect()
}

pub(crate) fn terms<'a>(
    entry: &'a EntryView,
    event: Option<&'a [u8]>,
    fields: &'a Fields,
) -> impl Iterator<Item = Term<'a>> {
    let subject = entry.subject.as_deref();
    let object = fields.object.as_deref().or(subject.map(canonical_object));
    present([
        (Kind::Any, Some("")),
        (Kind::Topic, Some(&entry.topic)),
        (Kind::Digest, entry.sha256.as_deref().or(entry.hmac_sha256.as_deref())),
        (Kind::Digest, event.and_then(|event| entry.notarized_in(event))),
        (Kind::Subject, subject),
        (Kind::Sender, entry.sender.as_deref()),
        (Kind::Action, fields.action.as_deref()),
        (Kind::Outcome, fields.outcome.as_deref()),
        (Kind::Result, fields.result),
        (Kind::Object, object.filter(|_| object != subject)),
        (Kind::Collection, object.filter(|_| fields.action.as_deref() == Some("deletecollection"))),
    ])
    .chain(fields.actor_ids.iter().map(|id| Term(Kind::Actor, id)))
}

/// A match has one of its terms.
pub(crate) struct Clause<'a> {
    pub(crate) terms: Vec<Term<'a>>,
    /// Whether they depend on the version of the profiles.
    pub(crate) is_derived: bool,
}

/// The terms of the entries whose field a server's own rule or profile may decide. Only the results
/// of the shipped profiles are indexed, so these are scanned.
pub(crate) fn remapped(filter: &EventFilter, field: Field) -> Vec<Term<'_>> {
    let ruled = filter.rules.iter().filter(|rule| rule.field == field);
    if filter.profiles.iter().any(|profile| profile.topics.is_empty()) {
        return vec![Term::ANY];
    }
    let profiled = filter.profiles.iter().flat_map(|profile| &profile.topics).map(String::as_str);
    // Each term costs a read of its postings, so none is repeated.
    let topics: BTreeSet<&str> = ruled.map(|rule| rule.topic.as_str()).chain(profiled).collect();
    topics.into_iter().map(Term::topic).collect()
}

/// A match has a term of each clause. Clauses that are likely to be rare come first.
pub(crate) fn clauses<'a>(search: &'a Search) -> Vec<Clause<'a>> {
    let (event, subject) = (&search.event, search.subject.as_deref());
    let object = subject.filter(|_| event.related).map(canonical_object);
    let stored = |terms| Clause { terms, is_derived: false };
    let derived = |kind, field, values: [Option<&'a str>; 2]| {
        let mut terms = any_of(values.map(|value| (kind, value)));
        if !terms.is_empty() {
            terms.extend(remapped(event, field));
        }
        Clause { terms, is_derived: true }
    };
    let mut clauses = vec![
        stored(any_of([(Kind::Digest, search.sha256.as_deref())])),
        stored(any_of([
            (Kind::Subject, subject),
            (Kind::Subject, object.filter(|_| object != subject)),
            (Kind::Object, object),
            (Kind::Collection, object.and_then(|object| Some(object.rsplit_once('/')?.0))),
        ])),
        derived(Kind::Actor, Field::Actor, [event.actor.as_deref(), None]),
        derived(Kind::Action, Field::Action, [event.action.as_deref(), event.related_action()]),
        derived(Kind::Outcome, Field::Outcome, [event.outcome.as_deref(), None]),
        derived(Kind::Result, Field::Outcome, [event.result.as_deref(), None]),
        stored(any_of([(Kind::Sender, search.sender.as_deref())])),
    ];
    clauses.retain(|clause| !clause.terms.is_empty());
    let topics = search.topics.as_ref().filter(|_| search.topic_prefixes.is_empty());
    clauses.extend(topics.map(|all| stored(all.iter().map(|name| Term::topic(name)).collect())));
    clauses
}
