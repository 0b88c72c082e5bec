//! Tells in advance which events a page will read, so that a remote store can fetch them early.

use super::{
    Goal, Plan, Scanner,
    group_values::{GroupValues, Verdict},
    task::{Work, positions},
};
use crate::TopicColumns;
use cretoai_entry::Cursor;
use std::ops::RangeInclusive;

/// Entries of a record that are at most this far apart share a range. Such entries mostly share a
/// block too.
const MAX_GAP: u32 = 64;

/// The entries whose events a page may read in one part. It is only a hint: a page may end earlier,
/// and may read others.
#[derive(Debug, Default)]
pub struct Demand {
    /// Their positions, in ascending order.
    pub positions: Vec<RangeInclusive<Cursor>>,
    /// Whether the page is likely to read none of them, so that nothing should be fetched early.
    pub is_unlikely: bool,
}

impl Demand {
    /// Returns the demand for some positions, which are in ascending order.
    pub fn of(positions: impl IntoIterator<Item = Cursor>) -> Self {
        let mut demand = Self::default();
        positions.into_iter().for_each(|at| demand.add(at));
        demand
    }

    fn add(&mut self, at: Cursor) {
        let is_near =
            |end: &Cursor| end.sequence == at.sequence && end.index.abs_diff(at.index) <= MAX_GAP;
        match self.positions.last_mut() {
            Some(range) if is_near(range.end()) => *range = *range.start()..=at,
            _ => self.positions.push(at..=at),
        }
    }
}

impl Scanner<'_> {
    /// Judges the rows of a plan ahead of its page, and drops the tasks that have no match.
    pub fn demand(&self, plan: &mut Plan, records: &RangeInclusive<u64>) -> Demand {
        // A sample reads events only until each topic has shown its fields.
        if self.scan.goal == Goal::Fields {
            return Demand { positions: vec![positions(records)], is_unlikely: true };
        }
        let is_listing = self.scan.goal == Goal::Entries;
        let limit = if is_listing { self.scan.search.scan_limit() } else { usize::MAX };
        let (mut demand, mut matches) = (Demand::default(), 0);
        let mut tasks = std::mem::take(&mut plan.tasks);
        tasks.retain(|task| match &task.0 {
            _ if matches > limit => true,
            Work::Record(_) => {
                demand.positions.push(positions(&task.records()));
                true
            }
            Work::Rows(encoded) => {
                let has_match = encoded.with_rows(|mut group| {
                    self.add_traits(plan, &mut group);
                    let verdicts = GroupValues::new(self, &group, &plan.columns).verdicts(plan);
                    if Verdict::any_needs_event(&verdicts) {
                        let rows =
                            group.rows_in(records).filter(|(row, _)| verdicts[*row].needs_event());
                        for (row, at) in rows {
                            matches += usize::from(verdicts[row] == Verdict::MATCH);
                            demand.add(at);
                        }
                    }
                    verdicts.iter().any(|verdict| *verdict != Verdict::MISS)
                });
                // The task itself reads the records of a malformed group.
                has_match.unwrap_or(true)
            }
        });
        plan.tasks = tasks;
        plan.columns.iter_mut().for_each(TopicColumns::shrink);
        demand.positions.sort_by_key(|range| *range.start());
        demand
    }
}
