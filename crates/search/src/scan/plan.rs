//! What a scan reads of one part of an index, and what it has to look at there.

use super::{
    Goal, Scanner, Selection,
    leaf::Leaf,
    projection::rules_of,
    task::{Plan, Task, Work},
};
use crate::{
    Field, Pager, Part, Search,
    language::{Predicate, Test},
    row_group::{GroupHead, Kind},
    terms::Term,
    words::required_hashes,
};
use cretoai_entry::{Cursor, MAX_SUBJECT_BYTES};
use std::{collections::BTreeSet, io, ops::RangeInclusive};

fn positions(records: &RangeInclusive<u64>) -> RangeInclusive<Cursor> {
    Cursor { sequence: *records.start(), index: 0 }..=Cursor {
        sequence: *records.end(),
        index: u32::MAX,
    }
}

fn merged(mut ranges: Vec<RangeInclusive<Cursor>>) -> Vec<RangeInclusive<Cursor>> {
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

impl Scanner<'_> {
    /// Reads what the scan needs for some records of a part. Unless `is_weighed`, the page must end
    /// by other means than the scan's budget.
    ///
    /// # Errors
    /// The part cannot be read.
    pub fn plan(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
        is_weighed: bool,
    ) -> io::Result<Plan> {
        let mut plan = Plan { is_outdated: !part.is_current(), ..Plan::default() };
        let holes = || part.extent().holes.range(records.clone());
        if part.has_rows() && holes().next().is_none() {
            plan.weights = if is_weighed { part.weights(records)? } else { Vec::new() };
            match self.named_positions(part, records)? {
                Some(named) => plan.candidates = named,
                None => self.filter_by_words(part, records, &mut plan)?,
            }
            let skips_parts = self.scan.search.skip_parts;
            if skips_parts || plan.has_unfiltered_topic || !plan.candidates.is_empty() {
                let is_wanted = |head: &GroupHead| {
                    let (first, last) = positions(&head.records()).into_inner();
                    let is_named = plan.has_unfiltered_topic
                        || plan.overlaps(first, last)
                        || (skips_parts && head.has_parts);
                    is_named && head.overlaps(records) && (plan.is_outdated || self.may_match(head))
                };
                let groups = part.row_groups(records, self.projection.row_fields, &is_wanted)?;
                plan.tasks.extend(groups.into_iter().map(Work::Rows).map(Task));
            }
            let names = &self.projection.column_names;
            if !plan.tasks.is_empty() && !names.is_empty() {
                let has_topic = |topic: &str| self.scan.search.has_topic(topic);
                plan.columns = part.columns(records, names, &has_topic)?;
            }
        } else {
            // Only reading an entry tells its weight.
            let is_narrowed = !is_weighed && self.scan.goal != Goal::Fields;
            let search = if is_narrowed { self.keyed() } else { Search::default() };
            let named = Pager::new(&search).candidates(part, records)?;
            let sequences: BTreeSet<u64> =
                named.iter().map(|at| at.sequence).chain(holes().copied()).collect();
            plan.tasks.extend(sequences.into_iter().map(Work::Record).map(Task));
        }
        if self.scan.search.descending {
            plan.tasks.reverse();
            plan.weights.reverse();
        }
        Ok(plan)
    }

    /// The search, with the subject and the digest that its query requires.
    fn keyed(&self) -> Search {
        let mut search = self.scan.search.clone();
        // A near miss fails the filters by which postings would select it.
        if search.event.selection == Some(Selection::NearMisses) {
            search.event.actor = None;
        }
        for leaf in self.expr.required() {
            let (slot, value) = match &leaf.test {
                Test::Field(Field::Subject, Predicate::Equals(value)) => {
                    (&mut search.subject, value)
                }
                Test::Object { subject, is_prefix: false, .. } => (&mut search.subject, subject),
                Test::Field(Field::Sha256, Predicate::Equals(value)) => (&mut search.sha256, value),
                _ => continue,
            };
            slot.get_or_insert_with(|| value.clone());
        }
        search
    }

    /// The positions that a selection or the postings of a key name, if the scan has either.
    fn named_positions(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
    ) -> io::Result<Option<Vec<RangeInclusive<Cursor>>>> {
        if self.scan.goal == Goal::Fields {
            return Ok(Some(vec![positions(records)]));
        }
        if let Some(Selection::Positions(named)) = &self.scan.search.event.selection {
            let own = named.iter().filter(|at| records.contains(&at.sequence));
            return Ok(Some(own.map(|at| *at..=*at).collect()));
        }
        let keyed = self.keyed();
        if keyed.subject.is_none() && keyed.sha256.is_none() {
            return Ok(None);
        }
        let named = Pager::new(&keyed).candidates(part, records)?;
        Ok(Some(named.into_iter().map(|at| at..=at).collect()))
    }

    /// Sets the candidates of a plan to the positions that the word filters do not rule out.
    fn filter_by_words(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
        plan: &mut Plan,
    ) -> io::Result<()> {
        // A filter only ever tells that a word is absent, and even that may not rule anything out.
        // That of an earlier release lacks the words of decoded text.
        let if_absent = self.expr.eval(&|leaf| (!leaf.hashes.is_empty()).then_some(false));
        if plan.is_outdated || if_absent != Some(false) {
            let ruled = self.ruled_positions(part, records)?;
            plan.candidates = ruled.unwrap_or_else(|| vec![positions(records)]);
            return Ok(());
        }
        let texts: Vec<&[u64]> = self.expr.leaves().iter().map(|leaf| &leaf.hashes[..]).collect();
        let matches = part.word_matches(&texts)?;
        let passing = matches.filters.iter().enumerate().filter(|(filter, reach)| {
            let is_absent = |number: usize| !reach.is_partial && !matches.texts[number][*filter];
            self.expr.eval(&|leaf| is_absent(leaf.number).then_some(false)) != Some(false)
        });
        plan.candidates = merged(passing.map(|(_, reach)| reach.positions()).collect());
        if self.mapping().profiles.iter().any(|profile| profile.adds_paths()) {
            plan.has_unfiltered_topic = part.topics()?.iter().any(|topic| {
                self.scan.search.has_topic(topic) && self.own_traits(topic) & Kind::UNFILTERED != 0
            });
        }
        Ok(())
    }

    /// If every match has a certain value in a field with a rule, returns the positions that may.
    ///
    /// The value is either that of the rule's member, and then among the words of the event, or the
    /// one that the index has derived. So a rare actor is found fast even without a column.
    fn ruled_positions(
        &self,
        part: &dyn Part,
        records: &RangeInclusive<u64>,
    ) -> io::Result<Option<Vec<RangeInclusive<Cursor>>>> {
        let mapping = self.mapping();
        let required = self.expr.required().into_iter().find_map(|leaf| {
            let Test::Field(field, Predicate::Equals(value)) = &leaf.test else { return None };
            rules_of(mapping.rules, field).next()?;
            // A long value may have been cut in the middle of a word.
            let may_be_cut = value.len() + size_of::<char>() > MAX_SUBJECT_BYTES;
            Some((field, Term::derived(field, value)?, required_hashes(value, false, may_be_cut)))
        });
        let is_indexed = part.is_current() && mapping.profiles.is_empty();
        let Some((field, term, hashes)) = required.filter(|_| is_indexed) else { return Ok(None) };
        let (seed, mut ranges) = (part.extent().seed(), Vec::new());
        // A bucket's merged filters know terms but no words, so other topics cost no summary there.
        for rule in rules_of(mapping.rules, field) {
            if part.has_term(Term::topic(rule.topic.as_str()).hash(seed))? {
                let matches = part.word_matches(&[&hashes])?;
                let filters = matches.filters.iter().zip(&matches.texts[0]);
                let passing = filters.filter(|(reach, has_words)| **has_words || reach.is_partial);
                ranges.extend(passing.map(|(reach, _)| reach.positions()));
                break;
            }
        }
        let mut postings = part.postings(term.hash(seed), records)?;
        postings.extend(part.postings(Term::UNINDEXED.hash(seed), records)?);
        postings.dedup_by_key(|at| at.sequence);
        ranges.extend(postings.iter().map(|at| positions(&(at.sequence..=at.sequence))));
        Ok(Some(merged(ranges)))
    }

    fn may_match(&self, head: &GroupHead) -> bool {
        let mapping = self.mapping();
        let has_rule = rules_of(mapping.rules, &Field::EventTime).next().is_some();
        let is_exact = !head.has_parts && !has_rule && mapping.profiles.is_empty();
        let judge = |leaf: &Leaf| match &leaf.test {
            Test::Field(Field::EventTime, Predicate::Times(period)) if is_exact => {
                (!head.may_have_event_in(period)).then_some(false)
            }
            _ => None,
        };
        self.scan.goal == Goal::Fields || self.expr.eval(&judge) != Some(false)
    }
}
