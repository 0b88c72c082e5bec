//! The fields that a scan reads from rows and columns.

use super::{Goal, Scan};
use crate::{
    Field, Listing, RowFields,
    columnar::{SKIPPED, column_name},
    values::CURSOR,
};
use cretoai_intake::{Field as RuleField, FieldRule};

/// The most members that a query reads from columns, and the most further columns for rules. Each
/// costs memory, and a request to a bucket for each summary.
const MAX_MEMBERS: usize = 32;
const MAX_RULE_COLUMNS: usize = 32;

/// Returns the rules that decide a field.
pub(crate) fn rules_of<'r>(
    rules: &'r [FieldRule],
    field: &Field,
) -> impl Iterator<Item = &'r FieldRule> + use<'r> {
    let wanted = match field {
        Field::Actor => Some(RuleField::Actor),
        Field::Action => Some(RuleField::Action),
        Field::Outcome | Field::Result => Some(RuleField::Outcome),
        Field::EventTime => Some(RuleField::Time),
        _ => None,
    };
    rules.iter().filter(move |rule| Some(rule.field) == wanted)
}

#[derive(Default)]
pub(super) struct Projection {
    /// The position of a field here is its slot.
    pub(super) fields: Vec<Field>,
    /// The slot of each field of a count, if it has one. Those of its groups come last.
    pub(super) counted: Vec<Option<usize>>,
    /// The slot of each column of [`Listing::Values`], if it has one.
    pub(super) listed: Vec<Option<usize>>,
    pub(super) row_fields: RowFields,
    pub(super) column_names: Vec<String>,
}

impl Projection {
    /// Starts with the fields that the goal of a scan needs.
    pub(super) fn new(scan: &Scan) -> Self {
        let (mut projection, rules) = (Self::default(), &scan.search.event.rules);
        if let Goal::Counts(grouping) = &scan.goal {
            projection.counted = grouping.fields().map(|by| projection.add(by, rules)).collect();
        }
        if let Some(columns) = scan.listed_columns() {
            let add = |column: &Field| {
                (column.name() != CURSOR).then(|| projection.add(column, rules)).flatten()
            };
            projection.listed = columns.iter().map(add).collect();
        }
        if scan.goal.needs_event_time() {
            projection.add(&Field::EventTime, rules);
        }
        projection
    }

    /// Adds a field, and returns its slot if its values have codes. Times have none.
    pub(super) fn add(&mut self, field: &Field, rules: &[FieldRule]) -> Option<usize> {
        if let Some(slot) = self.fields.iter().position(|own| own == field) {
            return Some(slot);
        }
        for rule in rules_of(rules, field) {
            self.add_column(&Field::path(&rule.pointer));
        }
        match field {
            Field::Topic | Field::Sender | Field::Action | Field::Outcome | Field::Result => {}
            Field::Actor => self.row_fields.actors = true,
            Field::EventTime => {
                self.row_fields.event_times = true;
                return None;
            }
            _ if self.fields.len() >= MAX_MEMBERS => return None,
            _ => self.add_column(field)?,
        }
        self.fields.push(field.clone());
        Some(self.fields.len() - 1)
    }

    fn add_column(&mut self, field: &Field) -> Option<()> {
        let has_room = self.column_names.len() <= MAX_MEMBERS + MAX_RULE_COLUMNS;
        for name in [SKIPPED.into(), column_name(field).filter(|_| has_room)?] {
            if !self.column_names.contains(&name) {
                self.column_names.push(name);
            }
        }
        Some(())
    }

    /// Returns the name of a field's column, if the scan has asked for it.
    pub(super) fn column_of(&self, field: &Field) -> Option<String> {
        column_name(field).filter(|name| self.column_names.contains(name))
    }
}

impl Scan {
    /// Returns the columns whose values its pages hold in place of events.
    pub(super) fn listed_columns(&self) -> Option<&[Field]> {
        match (&self.goal, &self.search.listing) {
            (Goal::Entries, Listing::Values(columns)) => Some(columns),
            _ => None,
        }
    }
}

impl Goal {
    pub(super) const fn needs_event_time(&self) -> bool {
        match self {
            Self::Counts(grouping) => grouping.is_by_event_time,
            Self::Keys(_) => true,
            Self::Entries | Self::Fields => false,
        }
    }
}
