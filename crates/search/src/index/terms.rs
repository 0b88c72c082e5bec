//! The values by which entries are indexed.

use crate::{EventFilter, Fields, Search, index::row_group, language::is_network};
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
    /// An event whose fields the index may not have, because it is in parts or too deeply wrapped.
    Unindexed,
    /// An event whose fields were also sought inside a wrapper.
    Wrapped,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Term<'a>(Kind, &'a str);

impl<'a> Term<'a> {
    pub(crate) const KINDS: usize = Kind::Wrapped as usize + 1;
    pub(crate) const ANY: Self = Self(Kind::Any, "");
    pub(crate) const UNINDEXED: Self = Self(Kind::Unindexed, "");
    pub(crate) const WRAPPED: Self = Self(Kind::Wrapped, "");

    pub(crate) const fn topic(name: &'a str) -> Self {
        Self(Kind::Topic, name)
    }

    /// The term of the entries that have a value in a field, if the index has such terms.
    pub(crate) const fn of(field: &crate::Field, value: &'a str) -> Option<Self> {
        match field {
            crate::Field::Sender => Some(Self(Kind::Sender, value)),
            crate::Field::Subject => Some(Self(Kind::Subject, value)),
            crate::Field::Sha256 => Some(Self(Kind::Digest, value)),
            crate::Field::Actor => Some(Self(Kind::Actor, value)),
            crate::Field::Action => Some(Self(Kind::Action, value)),
            crate::Field::Outcome => Some(Self(Kind::Outcome, value)),
            crate::Field::Result => Some(Self(Kind::Result, value)),
            _ => None,
        }
    }

    /// Whether its postings name only records, because the rows tell which entries have it.
    ///
    /// Rows have the topic and the sender too. Their postings name each entry, so that a search by
    /// postings reads no rows, and treats the summaries of all versions alike.
    pub(crate) const fn is_in_rows(&self) -> bool {
        matches!(self.0, Kind::Action | Kind::Outcome | Kind::Result | Kind::Wrapped)
    }

    /// Whether an entry of this kind may have the term.
    pub(crate) fn may_be_in(&self, kind: &row_group::Kind<'_>) -> bool {
        let value = match self.0 {
            Kind::Action if !kind.has(row_group::Kind::SEVERAL_ACTIONS) => kind.action,
            Kind::Outcome => kind.outcome,
            Kind::Result => kind.result,
            _ => return true,
        };
        kind.is_in_parts || value == Some(self.1)
    }

    /// Returns a slot below [`Self::KINDS`] that only terms of its kind have, and its value.
    pub(crate) const fn key(&self) -> (usize, &'a str) {
        (self.0 as usize, self.1)
    }

    /// With a secret seed, nobody can choose values that collide. A collision only costs a read.
    pub(crate) fn hash(&self, seed: &[u8; 32]) -> u32 {
        let [low, high] = [0, 1].map(|word| u64::from_le_bytes(seed.as_chunks().0[word]));
        SipHasher13::new_with_keys(low & !0xff | self.0 as u64, high).hash(self.1.as_bytes()) as u32
    }
}

/// The hash of the term of the events that the index knows only in part. Nearly every search asks
/// for it beside its own terms.
#[must_use]
pub fn unindexed_hash(seed: &[u8; 32]) -> u32 {
    Term::UNINDEXED.hash(seed)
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
        (Kind::Outcome, fields.outcome.as_deref()),
        (Kind::Result, fields.result),
        (Kind::Wrapped, fields.is_wrapped.then_some("")),
        (Kind::Object, object.filter(|_| object != subject)),
        (Kind::Collection, object.filter(|_| fields.action.as_deref() == Some("deletecollection"))),
    ])
    .chain(fields.actor_ids.iter().map(|id| Term(Kind::Actor, id)))
    .chain(fields.actions().map(|action| Term(Kind::Action, action)))
}

/// The terms of the entries that have a subject, or with `related` are events of that object.
pub(crate) fn subject_terms(subject: Option<&str>, related: bool) -> Vec<Term<'_>> {
    let object = subject.filter(|_| related).map(canonical_object);
    any_of([
        (Kind::Subject, subject),
        (Kind::Subject, object.filter(|_| object != subject)),
        (Kind::Object, object),
        (Kind::Collection, object.and_then(|object| Some(object.rsplit_once('/')?.0))),
    ])
}

/// Whether an entry has this subject, names this Kubernetes object, or deletes its collection.
pub(crate) fn is_related(entry: &EntryView, fields: &Fields, subject: &str) -> bool {
    let wanted = subject_terms(Some(subject), true);
    terms(entry, None, fields).any(|term| wanted.contains(&term))
}

/// Whether the subject or the Kubernetes object of an entry starts with a prefix. With `related`,
/// the deletion of the collection that holds such objects matches too.
pub(crate) fn has_subject_prefix(
    entry: &EntryView,
    fields: &Fields,
    prefix: &str,
    related: bool,
) -> bool {
    let deletes_collection = related && fields.action.as_deref() == Some("deletecollection");
    let collection = prefix.rsplit_once('/').filter(|_| deletes_collection).map(|(path, _)| path);
    let mut subjects = entry.subject.iter().chain(&fields.object);
    subjects.any(|subject| subject.starts_with(prefix) || collection == Some(subject))
}

/// A match has one of its terms.
pub(crate) struct Clause<'a> {
    pub(crate) terms: Vec<Term<'a>>,
    /// Whether they depend on the version of the profiles.
    pub(crate) is_derived: bool,
}

/// The terms of the entries whose field a server's own rule or profile may decide. Only the results
/// of the shipped profiles are indexed, so these are scanned. They count towards the end of a page,
/// which gateways compare, so only a scan may trust the index for more.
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
    let event = &search.event;
    // A network also matches each of its addresses, which are other terms.
    let exact = |value: &'a Option<String>| value.as_deref().filter(|text| !is_network(text));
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
        stored(subject_terms(search.subject.as_deref(), event.related)),
        derived(Kind::Actor, Field::Actor, [exact(&event.actor), None]),
        derived(Kind::Action, Field::Action, [exact(&event.action), event.related_action()]),
        derived(Kind::Outcome, Field::Outcome, [exact(&event.outcome), None]),
        derived(Kind::Result, Field::Outcome, [event.result.as_deref(), None]),
        stored(any_of([(Kind::Sender, search.sender.as_deref())])),
    ];
    clauses.retain(|clause| !clause.terms.is_empty());
    let topics = search.topics.as_ref().filter(|_| search.topic_prefixes.is_empty());
    clauses.extend(topics.map(|all| stored(all.iter().map(|name| Term::topic(name)).collect())));
    clauses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn related_prefix_matches_the_deletion_of_its_collection() {
        for (prefix, related, action, expected) in [
            ("prod/secrets/", true, "deletecollection", true),
            ("prod/secrets/db-", true, "deletecollection", true),
            ("prod/", true, "deletecollection", true),
            ("prod/secrets/", false, "deletecollection", false),
            ("prod/secrets/", true, "list", false),
            ("prod/secrets-2/", true, "deletecollection", false),
        ] {
            let entry = EntryView { subject: Some("prod/secrets".into()), ..Default::default() };
            let fields = Fields { action: Some(action.into()), ..Fields::default() };
            let is_match = has_subject_prefix(&entry, &fields, prefix, related);
            assert_eq!(is_match, expected, "{prefix} {related} {action}");
        }
    }
}
