//! Translates the expression of a scan into lookups in an index, and runs them.
//!
//! Flags and queries compile into the same expression, so `actor:ada` and `--actor ada` have one plan.
//! For example, `actor:ada AND NOT verb:get` becomes the postings of `ada`, or those of the events
//! that the index knows only in part. The negated term adds nothing, because neither postings nor
//! filters tell for certain that an entry has a value.
//!
//! Invariant: an entry outside the resulting positions fails the expression. It neither matches nor
//! counts as unevaluated, so a page is the same whether or not it is read.

use super::{Scanner, leaf::Leaf, rules_of, task::positions};
use crate::{
    Field, Part,
    content::words::required_hashes,
    index::{
        part::MAX_PREFETCHED,
        terms::{Term, subject_terms},
    },
    language::{Expr, Predicate, Test},
};
use cretoai_entry::{Cursor, MAX_SUBJECT_BYTES};
use cretoai_intake::profile::Profile;
use std::{borrow::Cow, collections::BTreeSet, io, ops::RangeInclusive};

/// Only so many tests of a long query use the index. Each costs reads of every summary, which for a
/// history reader are requests to a bucket.
const MAX_INDEXED_LEAVES: usize = 128;
/// A search in more topics does not look them up.
const MAX_TOPICS: usize = 8;
/// More postings of a term stand for their whole records, which bounds the memory of a plan.
const MAX_EXACT_POSTINGS: usize = 4_096;

/// Sorted ranges of positions without overlaps.
pub(super) type Ranges = Vec<RangeInclusive<Cursor>>;

/// One question to an index. Its answer is a set of positions.
pub(super) enum Lookup<'a> {
    /// The postings of a term.
    Postings(Term<'a>),
    /// All positions if the part has a term. This suits a term that its rows have too.
    Presence(Term<'a>),
    /// All positions if the part has a topic.
    Topic(&'a str),
    /// The positions whose filters have all these words.
    Words(Cow<'a, [u64]>),
    /// These positions.
    Positions(&'a [Cursor]),
}

/// Intersections and unions of lookups. It has no negation.
pub(super) type Lookups<'a> = Expr<Lookup<'a>>;

const EVERYTHING: Lookups<'static> = Expr::All(Vec::new());

const fn is_everything(lookups: &Lookups<'_>) -> bool {
    matches!(lookups, Expr::All(operands) if operands.is_empty())
}

fn all<'a>(operands: impl IntoIterator<Item = Lookups<'a>>) -> Lookups<'a> {
    Expr::all(operands.into_iter().filter(|operand| !is_everything(operand)).collect())
}

fn any<'a>(operands: impl IntoIterator<Item = Lookups<'a>>) -> Lookups<'a> {
    let operands: Vec<_> = operands.into_iter().collect();
    if operands.iter().any(is_everything) { EVERYTHING } else { Expr::any(operands) }
}

const fn postings(term: Term<'_>) -> Lookups<'_> {
    Expr::Leaf(Lookup::Postings(term))
}

const fn has_topic(name: &str) -> Lookups<'_> {
    Expr::Leaf(Lookup::Topic(name))
}

fn words(hashes: Cow<'_, [u64]>) -> Lookups<'_> {
    if hashes.is_empty() { EVERYTHING } else { Expr::Leaf(Lookup::Words(hashes)) }
}

/// The entries of a topic. Asking for the topic first spares a read in the parts that lack it.
fn in_topic(name: &str) -> Lookups<'_> {
    all([has_topic(name), postings(Term::topic(name))])
}

/// The union of `lookups` over the topics of a profile.
fn by_topic<'a>(profile: &'a Profile, lookups: fn(&'a str) -> Lookups<'a>) -> Lookups<'a> {
    let topics = profile.topics.iter().map(|name| lookups(name));
    if profile.topics.is_empty() { EVERYTHING } else { any(topics) }
}

impl Scanner<'_> {
    /// Returns the lookups for the matches of the scan. A part that is not current has the terms of
    /// entries, but may lack derived fields and words.
    pub(super) fn lookups(&self, is_current: bool) -> Lookups<'_> {
        let search = &self.scan.search;
        let is_short = |topics: &&BTreeSet<String>| {
            topics.len() <= MAX_TOPICS && search.topic_prefixes.is_empty()
        };
        let topics = search.topics.as_ref().filter(is_short);
        let topics = topics.map(|topics| any(topics.iter().map(|name| has_topic(name))));
        all([self.lookups_of(&self.expr, false, is_current)].into_iter().chain(topics))
    }

    fn lookups_of<'s>(
        &'s self,
        expr: &'s Expr<Leaf>,
        is_negated: bool,
        is_current: bool,
    ) -> Lookups<'s> {
        let each = |operand| self.lookups_of(operand, is_negated, is_current);
        match (expr, is_negated) {
            (Expr::Not(operand), _) => self.lookups_of(operand, !is_negated, is_current),
            (Expr::All(operands), false) | (Expr::Any(operands), true) => {
                all(operands.iter().map(each))
            }
            (Expr::Any(operands), false) | (Expr::All(operands), true) => {
                any(operands.iter().map(each))
            }
            (Expr::Leaf(leaf), false) => self.lookups_of_leaf(leaf, is_current),
            (Expr::Leaf(_), true) => EVERYTHING,
        }
    }

    fn lookups_of_leaf<'s>(&'s self, leaf: &'s Leaf, is_current: bool) -> Lookups<'s> {
        let shipped = match &leaf.test {
            Test::Positions(named) => return Expr::Leaf(Lookup::Positions(named)),
            _ if leaf.number >= MAX_INDEXED_LEAVES => return EVERYTHING,
            Test::Field(Field::Topic, Predicate::Equals(name)) => return has_topic(name),
            Test::Object { subject, is_prefix: false, .. } => {
                return any(subject_terms(Some(subject), true).into_iter().map(postings));
            }
            Test::Field(field, Predicate::Equals(value)) => match Term::of(field, value) {
                Some(term) if *field == Field::Sender => return Expr::Leaf(Lookup::Presence(term)),
                Some(term) if field.is_of_entry() => return postings(term),
                Some(term) => {
                    any([postings(term), postings(Term::UNINDEXED), self.ruled(field, value)])
                }
                None => words(Cow::Borrowed(&leaf.hashes)),
            },
            _ => words(Cow::Borrowed(&leaf.hashes)),
        };
        if is_current { any([shipped, self.remapped(&leaf.test)]) } else { EVERYTHING }
    }

    /// The entries to which a topic's rule may give a value. That is the text of a member, and so
    /// among the words of the event. A rare actor is thus found fast even without a column.
    fn ruled(&self, field: &Field, value: &str) -> Lookups<'_> {
        let rules = rules_of(self.mapping().rules, field);
        let topics = BTreeSet::from_iter(rules.map(|rule| rule.topic.as_str()));
        // Several words stand for one result.
        if *field == Field::Result || topics.is_empty() {
            return any(topics.into_iter().map(in_topic));
        }
        // A long value may have been cut in the middle of a word.
        let may_be_cut = value.len() + size_of::<char>() > MAX_SUBJECT_BYTES;
        let hashes = required_hashes(value, false, may_be_cut);
        all([any(topics.into_iter().map(has_topic)), words(hashes.into())])
    }

    /// The entries for which an own profile may change the result of a test.
    pub(super) fn remapped(&self, test: &Test) -> Lookups<'_> {
        let mapping = self.mapping();
        let changes = |profile: &Profile, is_wrapped: bool| match test {
            Test::Field(field, _) | Test::Nested(field, _) if field.is_derived() => {
                mapping.is_changed_by(profile, field, is_wrapped)
            }
            Test::Field(field, _) | Test::Nested(field, _) => {
                field.reads_members() && profile.adds_paths()
            }
            _ => profile.adds_text(),
        };
        any(mapping.profiles.iter().filter(|profile| changes(profile, true)).map(|profile| {
            if changes(profile, false) {
                by_topic(profile, in_topic)
            } else {
                all([by_topic(profile, has_topic), postings(Term::WRAPPED)])
            }
        }))
    }
}

/// Returns `None` in place of the error with which a merged filter says that it cannot rule a value
/// out.
fn unless_undecided<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}

fn merged(mut ranges: Ranges) -> Ranges {
    ranges.sort_by_key(|range| *range.start());
    ranges.dedup_by(|next, open| {
        let overlaps = next.start() <= open.end();
        if overlaps {
            *open = *open.start()..=*open.end().max(next.end());
        }
        overlaps
    });
    ranges
}

fn intersection(
    mut left: &[RangeInclusive<Cursor>],
    mut right: &[RangeInclusive<Cursor>],
) -> Ranges {
    let mut common = Vec::new();
    while let Some((one, other)) = left.first().zip(right.first()) {
        let range = *one.start().max(other.start())..=*one.end().min(other.end());
        common.extend((!range.is_empty()).then_some(range));
        if one.end() <= other.end() {
            left = &left[1..];
        } else {
            right = &right[1..];
        }
    }
    common
}

/// Runs lookups in some records of one part.
pub(super) struct Resolver<'a> {
    part: &'a dyn Part,
    records: &'a RangeInclusive<u64>,
    /// The topics of the part, once it has listed them.
    topics: Option<BTreeSet<String>>,
    /// The postings of [`Term::UNINDEXED`], which each test of a derived field needs.
    unindexed: Option<Ranges>,
}

impl<'a> Resolver<'a> {
    pub(super) const fn new(part: &'a dyn Part, records: &'a RangeInclusive<u64>) -> Self {
        Self { part, records, topics: None, unindexed: None }
    }

    /// Returns the positions that some lookups name.
    pub(super) fn resolve(&mut self, lookups: &Lookups<'_>) -> io::Result<Ranges> {
        let (mut terms, mut words) = (Vec::new(), Vec::new());
        for lookup in lookups.leaves() {
            match lookup {
                Lookup::Postings(term) | Lookup::Presence(term) => terms.push(self.hash(term)),
                Lookup::Words(hashes) => words.extend_from_slice(hashes),
                Lookup::Topic(_) | Lookup::Positions(_) => {}
            }
        }
        terms.truncate(MAX_PREFETCHED);
        words.truncate(MAX_PREFETCHED);
        self.part.prefetch(&terms, &words)?;
        self.combine(lookups)
    }

    fn hash(&self, term: &Term<'_>) -> u32 {
        term.hash(self.part.extent().seed())
    }

    fn everything(&self) -> Ranges {
        vec![positions(self.records)]
    }

    fn combine(&mut self, lookups: &Lookups<'_>) -> io::Result<Ranges> {
        let mut ranges = self.everything();
        match lookups {
            Expr::Leaf(lookup) => {
                if let Some(found) = unless_undecided(self.look_up(lookup))? {
                    ranges = intersection(&ranges, &merged(found));
                }
            }
            Expr::All(operands) => {
                for operand in operands {
                    if !ranges.is_empty() {
                        ranges = intersection(&ranges, &self.combine(operand)?);
                    }
                }
            }
            Expr::Any(operands) => {
                let mut union = Vec::new();
                for operand in operands {
                    if union != ranges {
                        union.extend(self.combine(operand)?);
                        union = merged(union);
                    }
                }
                ranges = union;
            }
            Expr::Not(_) => {}
        }
        Ok(ranges)
    }

    fn look_up(&mut self, lookup: &Lookup<'_>) -> io::Result<Ranges> {
        let is_present = match lookup {
            Lookup::Postings(term) if *term == Term::UNINDEXED => {
                let found = self.unindexed.take().map_or_else(|| self.postings(term), Ok)?;
                return Ok(self.unindexed.insert(found).clone());
            }
            Lookup::Postings(term) => return self.postings(term),
            Lookup::Words(hashes) => return self.part.word_positions(hashes),
            Lookup::Positions(named) => return Ok(named.iter().map(|at| *at..=*at).collect()),
            Lookup::Presence(term) => self.part.has_term(self.hash(term))?,
            Lookup::Topic(name) => {
                if self.topics.is_none() {
                    self.topics = unless_undecided(self.part.topics())?;
                }
                match &self.topics {
                    Some(topics) => topics.contains(*name),
                    None => self.part.has_term(self.hash(&Term::topic(name)))?,
                }
            }
        };
        Ok(if is_present { self.everything() } else { Vec::new() })
    }

    fn postings(&self, term: &Term<'_>) -> io::Result<Ranges> {
        let mut found = self.part.postings(self.hash(term), self.records)?;
        if !term.is_in_rows() && found.len() <= MAX_EXACT_POSTINGS {
            return Ok(found.into_iter().map(|at| at..=at).collect());
        }
        found.dedup_by_key(|at| at.sequence);
        Ok(found.iter().map(|at| positions(&(at.sequence..=at.sequence))).collect())
    }
}
