//! Applies a [`Selection`] to the expression of a scan, and orders matches by event time.

use super::unrecognized;
use crate::{
    EventFilter, Field, Search, Selection,
    language::{Expr, Predicate, Test},
};
use cretoai_entry::Cursor;
use std::{fmt, str::FromStr};

const fn is_period(test: &Test) -> bool {
    matches!(test, Test::Field(Field::EventTime, Predicate::Times(_)))
}

/// Removes the limits of the event time that every match must be within.
fn without_period(expr: Expr<Test>) -> Expr<Test> {
    match expr {
        Expr::All(operands) => Expr::All(operands.into_iter().map(without_period).collect()),
        Expr::Leaf(test) if is_period(&test) => Expr::All(Vec::new()),
        other => other,
    }
}

impl Search {
    /// If it has a period by event time, returns the search for the entries that this period leaves
    /// out because they name no time.
    #[must_use]
    pub fn missing_event_time(&self) -> Option<Self> {
        let mut required = self.event.query.iter().flat_map(|query| query.expr.required());
        let selection = if required.any(is_period) {
            Selection::UntimedInAnyPeriod
        } else {
            self.event.period().map(|_| Selection::Untimed)?
        };
        let mut search = self.clone();
        (search.event.since_ms, search.event.until_ms) = (None, None);
        search.event.selection = Some(selection);
        Some(search)
    }
}

impl Selection {
    pub(super) fn apply(&self, expr: Expr<Test>, event: &EventFilter) -> Expr<Test> {
        let time = |predicate| Expr::Leaf(Test::Field(Field::EventTime, predicate));
        let test = match self {
            Self::NearMisses => return expr.near_misses().unwrap_or(Expr::Any(Vec::new())),
            // These are already in the place of the query.
            Self::KqlDifferences => return expr,
            Self::Period(period) => time(Predicate::Times(period.clone())),
            Self::Untimed => Expr::Not(time(Predicate::Exists).into()),
            Self::UntimedInAnyPeriod => return Self::Untimed.apply(without_period(expr), event),
            Self::Unrecognized { field, busy_senders } => {
                return unrecognized::select(&expr, event, field, busy_senders);
            }
            Self::Positions(positions) => Expr::Leaf(Test::Positions(positions.clone())),
        };
        Expr::All(vec![expr, test])
    }
}

/// The place of an entry in the order of event times. Its text is `TIME-SEQUENCE-INDEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SortKey {
    /// The event time, in Unix milliseconds.
    pub time_ms: u64,
    /// The position, which orders events of the same time.
    pub at: Cursor,
}

impl SortKey {
    /// Sorts keys, and keeps the first `limit`.
    pub fn keep_first(keys: &mut Vec<Self>, limit: usize, descending: bool) {
        keys.sort_by(|one, other| if descending { other.cmp(one) } else { one.cmp(other) });
        keys.truncate(limit);
    }
}

impl fmt::Display for SortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.time_ms, self.at)
    }
}

impl FromStr for SortKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(time, at): (&str, &str)| {
            Some(Self { time_ms: time.parse().ok()?, at: at.parse().ok()? })
        };
        text.split_once('-').and_then(parse).ok_or("is not TIME-SEQUENCE-INDEX")
    }
}
