//! What a scan reads of one part of an index, and what it has to look at there.

use super::{
    Goal, Scanner,
    leaf::Leaf,
    lookup::{Ranges, Resolver},
    rules_of,
    task::{Plan, Task, Work, overlaps, positions},
};
use crate::{
    Field, Part, RowFields,
    index::{row_group::GroupHead, terms::Term},
    language::{Predicate, Test},
};
use std::{collections::BTreeSet, io, ops::RangeInclusive};

/// Testing so many events that are read anyway costs less than decoding a dictionary of actors.
const FEW_CANDIDATES: usize = 64;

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
        let (mut resolver, search) = (Resolver::new(part, records), &self.scan.search);
        let holes = || part.extent().holes.range(records.clone());
        let has_rows = holes().next().is_none();
        if has_rows && is_weighed {
            plan.weights = part.weights(records)?;
        }
        // Without rows, only reading an entry tells its weight, and whether it is in parts.
        let reads_all = !has_rows && (is_weighed || search.skip_parts);
        plan.candidates = if reads_all || self.scan.goal == Goal::Fields {
            vec![positions(records)]
        } else {
            resolver.resolve(&self.lookups(part.is_current()))?
        };
        if !has_rows {
            let mut sequences = BTreeSet::from_iter(holes().copied());
            if !plan.candidates.is_empty() {
                let entries = part.postings(Term::ANY.hash(part.extent().seed()), records)?;
                let named = entries.iter().filter(|at| plan.overlaps(**at, **at));
                sequences.extend(named.map(|at| at.sequence));
            }
            plan.tasks.extend(sequences.into_iter().map(Work::Record).map(Task));
        } else if search.skip_parts || !plan.candidates.is_empty() {
            let untimed = self.untimed(&plan, &mut resolver, records)?;
            let is_wanted = |head: &GroupHead| {
                let (first, last) = positions(&head.records()).into_inner();
                (plan.overlaps(first, last) || (search.skip_parts && head.has_parts))
                    && head.overlaps(records)
                    && (overlaps(&untimed, first, last) || self.may_match(head))
            };
            let groups = part.row_groups(records, self.row_fields(&plan), &is_wanted)?;
            plan.tasks.extend(groups.into_iter().map(Work::Rows).map(Task));
            let names = &self.projection.column_names;
            if !plan.tasks.is_empty() && !names.is_empty() {
                plan.columns = part.columns(records, names, &|topic| search.has_topic(topic))?;
            }
        }
        if search.descending {
            plan.tasks.reverse();
            plan.weights.reverse();
        }
        Ok(plan)
    }

    /// Returns the blocks of rows that a plan needs. It does without the actors if postings have
    /// named a few entries whose events are read in any case.
    fn row_fields(&self, plan: &Plan) -> RowFields {
        let is_read = |leaf: &&Leaf| {
            leaf.test.is_key() && (self.scan.goal == Goal::Entries || leaf.slot.is_none())
        };
        let are_few = plan.candidates.len() <= FEW_CANDIDATES
            && plan.candidates.iter().all(|range| range.start() == range.end());
        let mut fields = self.projection.row_fields;
        fields.actors &= !(are_few && self.expr.leaves().iter().all(is_read));
        fields
    }

    /// Returns the positions at which the head of a group may not tell the times of its events.
    fn untimed(
        &self,
        plan: &Plan,
        resolver: &mut Resolver<'_>,
        records: &RangeInclusive<u64>,
    ) -> io::Result<Ranges> {
        if plan.is_outdated
            || self.scan.goal == Goal::Fields
            || !self.projection.row_fields.event_times
            || rules_of(self.mapping().rules, &Field::EventTime).next().is_some()
        {
            return Ok(vec![positions(records)]);
        }
        resolver.resolve(&self.remapped(&Test::Field(Field::EventTime, Predicate::Exists)))
    }

    fn may_match(&self, head: &GroupHead) -> bool {
        let judge = |leaf: &Leaf| match &leaf.test {
            Test::Field(Field::EventTime, Predicate::Times(period)) if !head.has_parts => {
                (!head.may_have_event_in(period)).then_some(false)
            }
            _ => None,
        };
        self.expr.eval(&judge) != Some(false)
    }
}
