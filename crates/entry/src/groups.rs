//! The groups in the JSON of `GET /v1/counts`.

use serde::{Deserialize, Serialize};

/// The matches that have the same value in each field of `groupBy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Group {
    /// The value of each field, cut to 512 bytes. It is null if the matches lack that field.
    pub values: Vec<Option<String>>,
    /// The number of matches.
    pub count: u64,
    /// The earliest time of a match, Unix milliseconds. It is absent if the count goes by event
    /// time and no match names one.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub first_ms: Option<u64>,
    /// The latest time of a match, likewise.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_ms: Option<u64>,
}

/// The combinations of values that the matches have in several fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Groups {
    /// The names of the fields.
    pub fields: Vec<String>,
    /// The groups, the largest first. An entry with arrays is in a group for each combination of
    /// their elements.
    pub rows: Vec<Group>,
    /// The number of groups. If `rows` has fewer, it is cut.
    pub distinct: u64,
    /// The matches in the groups that `rows` lacks.
    pub other: u64,
    /// True if there were too many groups to count. `distinct` and the counts are then lower bounds,
    /// a group may have earlier and later matches than it says, and any group may be absent.
    pub approximate: bool,
}

impl Groups {
    /// The most fields of a group.
    pub const MAX_FIELDS: usize = 4;
    /// The most groups that a response has.
    pub const MAX_ROWS: usize = 100_000;

    /// Adds the groups of the same count in other records. Call [`Self::keep_top`] afterwards.
    pub fn add(&mut self, other: Self) {
        // A group that one side has left out may be listed by the other.
        let are_both_counted = self.distinct > 0 && other.distinct > 0;
        self.approximate |= other.approximate || (are_both_counted && self.other + other.other > 0);
        self.fields = other.fields;
        self.other += other.other;
        if self.rows.is_empty() {
            self.rows = other.rows;
        } else if !other.rows.is_empty() {
            self.rows.extend(other.rows);
            // The stable sort is quick on the rows that the last call has left in order.
            self.rows.sort_by(|one, next| one.values.cmp(&next.values));
            self.rows.dedup_by(|next, kept| {
                let is_same = next.values == kept.values;
                if is_same {
                    kept.count += next.count;
                    kept.first_ms = kept.first_ms.into_iter().chain(next.first_ms).min();
                    kept.last_ms = kept.last_ms.max(next.last_ms);
                }
                is_same
            });
        }
        self.distinct = self.distinct.max(other.distinct).max(self.rows.len() as u64);
    }

    /// Sorts the groups by their size and then by their values, and keeps the first `top`.
    pub fn keep_top(&mut self, top: usize) {
        let rows = &mut self.rows;
        rows.sort_unstable_by(|a, b| b.count.cmp(&a.count).then_with(|| a.values.cmp(&b.values)));
        self.other += rows.drain(top.min(rows.len())..).map(|rest| rest.count).sum::<u64>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(rows: &[(&str, u64, Option<u64>)]) -> Groups {
        let group = |&(value, count, time_ms): &(&str, u64, Option<u64>)| Group {
            values: vec![Some(value.into()), None],
            count,
            first_ms: time_ms,
            last_ms: time_ms,
        };
        let rows: Vec<_> = rows.iter().map(group).collect();
        Groups { distinct: rows.len() as u64, rows, ..Groups::default() }
    }

    #[test]
    fn sum_is_exact_until_a_cut_result_is_added_to_another() {
        let mut sum = groups(&[("ada", 2, Some(7)), ("bob", 1, None)]);
        sum.add(groups(&[("bob", 4, Some(9)), ("ada", 1, Some(3)), ("eve", 1, None)]));
        sum.keep_top(2);
        let rows = sum.rows.iter().map(|row| (row.count, row.first_ms, row.last_ms));
        assert_eq!(Vec::from_iter(rows), [(5, Some(9), Some(9)), (3, Some(3), Some(7))]);
        sum.add(groups(&[]));
        assert_eq!((sum.distinct, sum.other, sum.approximate), (3, 1, false));
        sum.add(groups(&[("eve", 1, None)]));
        assert_eq!((sum.distinct, sum.other, sum.approximate), (3, 1, true));
    }
}
