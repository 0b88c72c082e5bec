//! The values by which entries are indexed.

use crate::{Fields, Search};
use cretoai_entry::EntryView;
use cretoai_intake::{Field, canonical_object};
use siphasher::sip::SipHasher13;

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
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Term<'a>(Kind, &'a str);

impl Term<'_> {
    /// The seed is secret and random, so that nobody can choose values that collide.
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
        (Kind::Actor, fields.actor.as_deref()),
        (Kind::Action, fields.action.as_deref()),
        (Kind::Outcome, fields.outcome.as_deref()),
        (Kind::Object, object.filter(|_| object != subject)),
        (Kind::Collection, object.filter(|_| fields.action.as_deref() == Some("deletecollection"))),
    ])
}

/// A match has a term of each clause. Clauses that are likely to be rare come first.
pub(crate) fn clauses<'a>(search: &'a Search) -> Vec<Vec<Term<'a>>> {
    let (event, subject) = (&search.event, search.subject.as_deref());
    let object = subject.filter(|_| event.related).map(canonical_object);
    let topic = |name: &'a str| Term(Kind::Topic, name);
    // Only the built-in rules are indexed, so a topic with its own is scanned.
    let derived = |kind, field, value: &'a Option<String>| {
        let ruled = event.rules.iter().filter(|rule| value.is_some() && rule.field == field);
        ruled
            .map(|rule| topic(rule.topic.as_str()))
            .chain(present([(kind, value.as_deref())]))
            .collect()
    };
    let mut actions: Vec<_> = derived(Kind::Action, Field::Action, &event.action);
    actions.extend(present([(Kind::Action, event.related_action())]));
    let mut clauses = vec![
        any_of([(Kind::Digest, search.sha256.as_deref())]),
        any_of([
            (Kind::Subject, subject),
            (Kind::Subject, object.filter(|_| object != subject)),
            (Kind::Object, object),
            (Kind::Collection, object.and_then(|object| Some(object.rsplit_once('/')?.0))),
        ]),
        derived(Kind::Actor, Field::Actor, &event.actor),
        actions,
        derived(Kind::Outcome, Field::Outcome, &event.outcome),
        any_of([(Kind::Sender, search.sender.as_deref())]),
    ];
    clauses.retain(|clause| !clause.is_empty());
    clauses.extend(search.topics.as_ref().map(|all| all.iter().map(|name| topic(name)).collect()));
    if clauses.is_empty() {
        clauses.push(any_of([(Kind::Any, Some(""))]));
    }
    clauses
}
