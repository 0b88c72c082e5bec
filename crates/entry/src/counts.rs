//! The JSON of `GET /v1/counts`.

use crate::Groups;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many matches have a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ValueCount {
    /// The value, cut to 512 bytes.
    pub value: String,
    /// The number of matches.
    pub count: u64,
}

/// The most frequent values of a field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FieldCounts {
    /// The name of the field.
    pub field: String,
    /// The values, the most frequent first. An entry counts once for each value in an array.
    pub values: Vec<ValueCount>,
    /// The number of matches without the field.
    pub missing: u64,
    /// The occurrences that `values` does not include.
    pub other: u64,
    /// True if the field has too many values. The counts are then lower bounds, and a frequent
    /// value may be absent.
    pub approximate: bool,
}

/// The matches in one interval of a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Interval {
    /// The start of the interval, Unix milliseconds.
    pub start_ms: u64,
    /// The number of matches.
    pub count: u64,
}

/// The topics on which a filter has no effect but to exclude them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Lacking {
    /// The field that a filter names.
    pub field: String,
    /// The searched topics in which no entry has it.
    pub topics: Vec<String>,
    /// True if only the newest entries of the period were examined.
    pub sampled: bool,
    /// True if another searched topic has the field, so that its name is not misspelt.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub elsewhere: bool,
}

impl Lacking {
    /// Whether the reader of a search should be told. Topics differ in their fields, so only a
    /// field that all of them lack suggests a mistake. But every event has happened at some time,
    /// so a period that leaves out a whole topic is always worth a note.
    #[must_use]
    pub fn needs_note(&self) -> bool {
        !self.elsewhere || self.field == "eventTime"
    }
}

/// The numbers of the entries that match a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Counts {
    /// The number of matches.
    pub total: u64,
    /// The values of each field that `by` names.
    pub fields: Vec<FieldCounts>,
    /// The groups, if the request has `groupBy`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub groups: Option<Groups>,
    /// The intervals that have matches, oldest first, if the request names an `interval`.
    pub histogram: Vec<Interval>,
    /// The matches that a histogram by event time leaves out, because they name none.
    pub untimed: u64,
    /// The events that pass the other filters, and that a period by event time leaves out because
    /// they name none. The entries that describe imported files are not among them.
    #[serde(rename = "missingEventTime", skip_serializing_if = "is_zero", default)]
    pub missing_event_time: u64,
    /// The events that the other numbers may lack, because a profile exceeded its budget on them or
    /// they were decoded only in part.
    #[serde(skip_serializing_if = "is_zero", default)]
    pub unevaluated: u64,
    /// The filtered fields that some topics lack.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub lacking: Vec<Lacking>,
    /// The first sequence of the period.
    pub from: u64,
    /// The last sequence of the period.
    pub to: u64,
    /// False if the period includes records that this server does not hold or cannot read.
    pub complete: bool,
    /// Set if the count is partial. Repeat it with this `cursor` and with `to`, and add the results.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// Why the numbers may be lower than the caller expects.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub warning: Option<String>,
    /// The causes that `warning` names, for programs.
    #[serde(rename = "warningCodes", skip_serializing_if = "Vec::is_empty", default)]
    pub warning_codes: Vec<String>,
    /// Why the query may not ask what was meant. It never means that the result is incomplete.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub advice: Option<String>,
    /// The causes that `advice` names, for programs.
    #[serde(rename = "adviceCodes", skip_serializing_if = "Vec::is_empty", default)]
    pub advice_codes: Vec<String>,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Counts {
    /// The most values of a field that a response has.
    pub const MAX_TOP: usize = 10_000;

    /// Adds the numbers of the same count in other records. Call [`Self::keep_top`] afterwards.
    pub fn add(&mut self, other: Self) {
        let are_both_counted = self.total > 0 && other.total > 0;
        self.total += other.total;
        self.untimed += other.untimed;
        self.missing_event_time += other.missing_event_time;
        self.unevaluated += other.unevaluated;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), FieldCounts::default);
        for (own, other) in self.fields.iter_mut().zip(other.fields) {
            // A value that one side has left out may be listed by the other.
            own.approximate |=
                other.approximate || (are_both_counted && own.other + other.other > 0);
            own.field = other.field;
            own.missing += other.missing;
            own.other += other.other;
            own.values.extend(other.values);
            // The stable sort is quick on the values that the last call has left in order.
            own.values.sort_by(|one, next| one.value.cmp(&next.value));
            own.values.dedup_by(|next, kept| {
                let is_same = next.value == kept.value;
                if is_same {
                    kept.count += next.count;
                }
                is_same
            });
        }
        if let Some(groups) = other.groups {
            self.groups.get_or_insert_default().add(groups);
        }
        let mut sums = BTreeMap::<u64, u64>::new();
        for Interval { start_ms, count } in self.histogram.drain(..).chain(other.histogram) {
            *sums.entry(start_ms).or_default() += count;
        }
        self.histogram
            .extend(sums.into_iter().map(|(start_ms, count)| Interval { start_ms, count }));
    }

    /// Sorts the values of each field by frequency and then by text, and keeps the first `top`.
    /// The groups have their own [`Groups::keep_top`].
    pub fn keep_top(&mut self, top: usize) {
        for FieldCounts { values, other, .. } in &mut self.fields {
            values
                .sort_unstable_by(|a, b| b.count.cmp(&a.count).then_with(|| a.value.cmp(&b.value)));
            *other += values.drain(top.min(values.len())..).map(|rest| rest.count).sum::<u64>();
        }
    }
}
