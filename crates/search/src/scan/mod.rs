//! Scans: searches and counts that may have to read every entry.
//!
//! A scan tests its query four times, each time with more knowledge: against postings and word
//! filters, rows and columns, the stored bytes of an event, and the parsed event. Each test passes what it cannot
//! judge.
//!
//! Invariant: the page of a scan depends only on the chain and the [`Scan`]. Its budget counts all
//! entries that it passes, whether or not an index has let it skip them.

mod coded;
mod demand;
mod group_values;
mod leaf;
mod lookup;
mod matches;
mod members;
mod near_miss;
mod page;
mod plan;
mod prefilter;
mod projection;
mod row_values;
mod scanner;
mod selection;
mod tally;
mod task;
mod tuples;
mod unrecognized;
mod worker;

pub use demand::Demand;
pub use matches::RecordMatches;
pub use page::ScanPager;
pub(crate) use projection::rules_of;
pub use scanner::Scanner;
pub use selection::SortKey;
pub use task::{Plan, Task};
pub use worker::ReadRecord;

use crate::{
    FIELDS_VERSION, Field, ListedEntry, Search, Selection,
    language::{Expr, Predicate, Test},
};
use cretoai_entry::{Counts, Cursor};
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
};

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The range, the filters and the cursor.
    pub search: Search,
    /// What the page holds.
    pub goal: Goal,
    /// A node's page ends with the record that brings it to so many entries. An entry counts once
    /// more for each KiB of its event.
    pub budget: u64,
}

/// What a scan returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The matches, up to the search's limit.
    Entries,
    /// Their numbers.
    Counts(Grouping),
    /// The keys of the first matches by event time, up to the search's limit, after a given key.
    Keys(Option<SortKey>),
    /// Which of the [`Search::filtered_fields`] each topic has, in any of its entries.
    Fields,
}

/// What a count distinguishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grouping {
    /// The fields whose values are counted, each on its own.
    pub by: Vec<Field>,
    /// The fields whose combinations of values are counted as groups.
    pub group_by: Vec<Field>,
    /// The interval of the histogram.
    pub interval_ms: Option<NonZeroU64>,
    /// Whether the histogram and the groups have the events' times, and not those of their records.
    pub is_by_event_time: bool,
}

/// The result of a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The matches. With [`Search::skip_parts`] also the unchecked events in parts, which a count
    /// then leaves out.
    pub entries: Vec<ListedEntry>,
    /// For [`Goal::Counts`], the total, the values and the histogram. For any goal, `unevaluated`.
    pub counts: Counts,
    /// For [`Goal::Fields`], the names of the fields by topic.
    pub fields: BTreeMap<String, BTreeSet<String>>,
    /// For [`Goal::Keys`], the keys.
    pub keys: Vec<SortKey>,
    /// The cursor from which the scan continues, unless it has reached the end of its range.
    pub next: Option<Cursor>,
    /// The first record that was skipped because it is damaged.
    pub unreadable: Option<u64>,
    /// Whether nodes of another [`crate::REVISION`] may have made it.
    pub is_other_revision: bool,
}

impl Scan {
    /// Whether its query names [`crate::REVISION`].
    #[must_use]
    pub fn is_revised(&self) -> bool {
        match &self.goal {
            Goal::Counts(grouping)
                if grouping.is_by_event_time || !grouping.fields().all(Field::is_of_entry) =>
            {
                !self.search.event.accepts_any_revision
            }
            _ => self.search.event.is_revised(),
        }
    }

    /// The query parameters of `GET /v1/scan`.
    #[must_use]
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = self.search.parameters();
        parameters.retain(|(name, _)| !["fieldsVersion", "revision"].contains(name));
        let revision = self.search.event.revision(self.is_revised());
        parameters.extend(revision.map(|revision| ("revision", revision)));
        parameters.extend([
            ("fieldsVersion", FIELDS_VERSION.to_string()),
            ("budget", self.budget.to_string()),
            ("order", if self.search.descending { "desc" } else { "asc" }.into()),
        ]);
        match &self.goal {
            Goal::Entries => parameters.push(("limit", self.search.limit.to_string())),
            Goal::Keys(after) => {
                parameters
                    .extend([("goal", "keys".into()), ("limit", self.search.limit.to_string())]);
                parameters.extend(after.map(|key| ("after", key.to_string())));
            }
            Goal::Fields => parameters.push(("goal", "fields".into())),
            Goal::Counts(Grouping { by, group_by, interval_ms, is_by_event_time }) => {
                parameters.push(("goal", "counts".into()));
                parameters.extend(by.iter().map(|field| ("by", field.to_string())));
                parameters.extend(group_by.iter().map(|field| ("groupBy", field.to_string())));
                parameters.extend(interval_ms.map(|ms| ("interval", ms.to_string())));
                parameters.extend(is_by_event_time.then(|| ("time", "event".into())));
            }
        }
        parameters
    }

    /// Whether it only samples entries, so that its budget applies on any server.
    #[must_use]
    pub fn is_sample(&self) -> bool {
        self.goal == Goal::Fields
            || (self.goal != Goal::Entries && self.search.event.selects_unrecognized())
    }

    /// Whether the result depends on more of an event in parts than its entry carries.
    #[must_use]
    pub fn reads_content(&self) -> bool {
        match &self.goal {
            Goal::Fields => false,
            Goal::Counts(grouping) if grouping.fields().any(Field::reads_members) => true,
            _ => self.search.expr().leaves().into_iter().any(Test::reads_content),
        }
    }
}

impl Test {
    /// Whether postings name the very entries that pass it, and these are usually few.
    const fn is_key(&self) -> bool {
        matches!(
            self,
            Self::Field(Field::Actor | Field::Subject | Field::Sha256, Predicate::Equals(_))
                | Self::Object { is_prefix: false, .. }
        )
    }

    fn reads_content(&self) -> bool {
        match self {
            Self::Phrase(_) | Self::Contains(_) | Self::Nested(..) => true,
            Self::Unrecognized | Self::Expected { .. } => true,
            Self::Object { .. } | Self::Positions(_) | Self::InEnvelope(_) => false,
            Self::Field(field, _) => field.reads_members(),
        }
    }
}

impl Search {
    /// Its query and its filters as one expression, except for the topics.
    fn expr(&self) -> Expr<Test> {
        let event = &self.event;
        let query = event.query.as_ref().map(|query| match event.selection {
            Some(Selection::KqlDifferences) => {
                query.kql_differences().cloned().unwrap_or(Expr::Any(Vec::new()))
            }
            _ if event.is_envelope_only => query.envelope_matches(),
            _ => query.expr.clone(),
        });
        let expr = self.all_of(self.field_tests().chain(self.content_tests()).chain(query));
        match &event.selection {
            Some(selection) => selection.apply(expr, event),
            None => expr,
        }
    }

    /// Whether each match has one of some actors, subjects or digests, which postings name. They do
    /// not if an own profile can change the actor.
    #[must_use]
    pub fn is_keyed(&self) -> bool {
        let mapping = crate::Mapping { rules: &self.event.rules, profiles: &self.event.profiles };
        !mapping.profiles.iter().any(|own| mapping.is_changed_by(own, &Field::Actor, false))
            && self.expr().eval(&|test| test.is_key().then_some(false)) == Some(false)
    }

    /// The fields of events that its filters and its query name.
    #[must_use]
    pub fn filtered_fields(&self) -> Vec<Field> {
        let mut fields = Vec::new();
        for field in self.expr().leaves().into_iter().flat_map(Test::named_fields) {
            if !field.is_of_entry() && !fields.contains(&field) {
                fields.push(field);
            }
        }
        fields
    }
}
