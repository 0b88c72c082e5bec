//! The groups of `cretoai count`.
//!
//! A server counts a long period in several responses, so only the client knows a group's last time
//! and its distinct values. It therefore fetches all groups, and selects among them here.

use super::{
    output::{counted_value, printable},
    typed_time::{TypedTime, resolve},
};
use anyhow::{Result, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use cretoai_client::{Group, Groups, Query};
use jiff::tz::TimeZone;
use serde_json::Value;
use std::cmp::Reverse;

#[derive(Args)]
pub(super) struct GroupOptions {
    /// Counts each combination of values in up to four fields, such as actor,action, and prints its
    /// first and its last time.
    #[arg(long, value_name = "FIELDS", value_delimiter = ',')]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group_by: Vec<String>,
    /// Also prints how many values of this field each group has, and sorts by that. It counts as one
    /// of the four fields.
    #[arg(long, value_name = "FIELD", requires = "group_by")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    distinct: Option<String>,
    /// Prints only the groups whose last time is before this one, the oldest first.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    #[arg(requires = "group_by")]
    last_before: Option<TypedTime>,
}

/// The groups that are printed.
pub(super) struct Selected {
    groups: Groups,
    /// With `--distinct`, that field and the number of its values in each row.
    distinct: Option<(String, Vec<u64>)>,
    /// The groups that `--last-before` has left out because they have no time.
    pub(super) untimed: usize,
}

/// Joins the groups that differ only in their last field. Returns each with the number of values that
/// it has there.
fn roll_up(mut rows: Vec<Group>) -> Vec<(Group, u64)> {
    rows.sort_unstable_by(|one, other| one.values.cmp(&other.values));
    let mut joined = Vec::<(Group, u64)>::new();
    for mut row in rows {
        let values = u64::from(row.values.pop().flatten().is_some());
        match joined.last_mut().filter(|(open, _)| open.values == row.values) {
            Some((open, distinct)) => {
                (open.count, *distinct) = (open.count + row.count, *distinct + values);
                open.first_ms = open.first_ms.into_iter().chain(row.first_ms).min();
                open.last_ms = open.last_ms.max(row.last_ms);
            }
            None => joined.push((row, values)),
        }
    }
    joined.sort_by_key(|(row, distinct)| Reverse((*distinct, row.count)));
    joined
}

impl GroupOptions {
    pub(super) const fn is_wanted(&self) -> bool {
        !self.group_by.is_empty()
    }

    /// The time of `--last-before`, in Unix milliseconds.
    pub(super) fn last_before(&self, zone: &TimeZone) -> Result<Option<u64>> {
        resolve(self.last_before.as_ref(), zone)
    }

    pub(super) fn add_to(&self, query: Query, top: usize) -> Result<Query> {
        let fields: Vec<_> = self.group_by.iter().chain(&self.distinct).collect();
        ensure!(
            fields.len() <= Groups::MAX_FIELDS,
            "--group-by and --distinct name {} fields; name at most {}",
            fields.len(),
            Groups::MAX_FIELDS
        );
        if fields.is_empty() {
            return Ok(query);
        }
        let needs_all = self.distinct.is_some() || self.last_before.is_some();
        let query = query.with("maxGroups", if needs_all { usize::MAX } else { top });
        Ok(fields.into_iter().fold(query, |query, field| query.with("groupBy", field)))
    }

    /// Returns the first `top` of the groups that the flags ask for.
    pub(super) fn select(
        &self,
        mut groups: Groups,
        top: usize,
        last_before: Option<u64>,
    ) -> Selected {
        let all = std::mem::take(&mut groups.rows);
        let mut rows = match self.distinct {
            Some(_) => roll_up(all),
            None => all.into_iter().map(|row| (row, 0)).collect(),
        };
        let untimed = rows.iter().filter(|(row, _)| row.last_ms.is_none()).count();
        let untimed = last_before.map_or(0, |_| untimed);
        if let Some(end) = last_before {
            rows.retain(|(row, _)| row.last_ms.is_some_and(|last_ms| last_ms < end));
            rows.sort_by_key(|(row, _)| row.last_ms);
        }
        if self.distinct.is_some() || last_before.is_some() {
            // The groups that the server has left out could have changed the selection.
            groups.approximate |= groups.other > 0;
            groups.distinct = rows.len() as u64;
        }
        groups.other += rows.drain(top.min(rows.len())..).map(|(row, _)| row.count).sum::<u64>();
        groups.fields.truncate(self.group_by.len());
        let values;
        (groups.rows, values) = rows.into_iter().unzip();
        Selected { groups, distinct: self.distinct.clone().map(|field| (field, values)), untimed }
    }
}

impl Selected {
    pub(super) fn to_json(&self) -> Result<Value> {
        let mut document = serde_json::to_value(&self.groups)?;
        for (position, values) in self.distinct.iter().flat_map(|(_, all)| all).enumerate() {
            document["rows"][position]["distinctValues"] = (*values).into();
        }
        Ok(document)
    }

    /// Returns an empty line, the table, and the number of groups.
    pub(super) fn table(&self, time: impl Fn(u64) -> String) -> String {
        let Groups { fields, rows, distinct, approximate, .. } = &self.groups;
        let mut head = vec!["COUNT".to_owned()];
        head.extend(
            self.distinct.iter().map(|(field, _)| format!("DISTINCT {}", printable(field))),
        );
        let numbers = head.len();
        head.extend(["FIRST", "LAST"].map(String::from));
        head.extend(fields.iter().map(|field| printable(field)));
        let line = |(position, row): (usize, &Group)| {
            let mut cells = vec![row.count.to_string()];
            cells.extend(self.distinct.iter().map(|(_, values)| values[position].to_string()));
            cells
                .extend([row.first_ms, row.last_ms].map(|ms| ms.map_or_else(|| "-".into(), &time)));
            let value =
                |value: &Option<String>| value.as_deref().map_or("(none)".into(), counted_value);
            cells.extend(row.values.iter().map(value));
            cells
        };
        let lines: Vec<_> = [head].into_iter().chain(rows.iter().enumerate().map(line)).collect();
        let width = |column: usize| {
            lines
                .iter()
                .filter_map(|cells| Some(cells.get(column)?.chars().count()))
                .max()
                .unwrap_or(0)
        };
        let (widths, mut text) =
            (Vec::from_iter((0..lines[0].len()).map(width)), String::from("\n"));
        for cells in &lines {
            let pad = |(column, (cell, &width)): (usize, (&String, &usize))| match column {
                _ if column < numbers => format!("{cell:>width$}"),
                _ if column + 1 < cells.len() => format!("{cell:<width$}"),
                _ => cell.clone(),
            };
            text +=
                &(Vec::from_iter(cells.iter().zip(&widths).enumerate().map(pad)).join("  ") + "\n");
        }
        let bound = if *approximate { "at least " } else { "" };
        let noun = if *distinct == 1 { "group" } else { "groups" };
        if rows.len() as u64 == *distinct {
            format!("{text}({bound}{distinct} {noun})\n")
        } else {
            format!("{text}({} of {bound}{distinct} {noun}; raise --top for more)\n", rows.len())
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    fn sign_ins() -> Groups {
        let row = |address: &str, user: Option<&str>, count: u64, last: u64| json!({ "values": [address, user], "count": count, "firstMs": 1, "lastMs": last });
        let rows = [
            row("10.0.0.1", Some("ada"), 90, 8),
            row("10.0.0.2", Some("ada"), 2, 3),
            row("10.0.0.2", Some("bob"), 1, 5),
            row("10.0.0.2", None, 1, 2),
        ];
        let groups = json!({
            "fields": ["address", "actor"], "rows": rows, "distinct": 4, "other": 0, "approximate": false,
        });
        serde_json::from_value(groups).unwrap()
    }

    #[test]
    fn distinct_values_rank_the_groups_and_a_cut_table_says_so() {
        let (group_by, distinct) = (vec!["address".into()], Some("actor".into()));
        let selected =
            GroupOptions { group_by, distinct, last_before: None }.select(sign_ins(), 1, None);
        let expected = "\nCOUNT  DISTINCT actor  FIRST  LAST  address\n    4               2  1      \
                        5     10.0.0.2\n(1 of 2 groups; raise --top for more)\n";
        assert_eq!(selected.table(|ms| ms.to_string()), expected);
        let document = selected.to_json().unwrap();
        assert_eq!([&document["rows"][0]["distinctValues"], &document["other"]], [2, 90]);
    }

    #[test]
    fn groups_before_a_time_are_exact_only_if_none_was_left_out() {
        let group_by = vec!["address".into(), "actor".into()];
        let options = GroupOptions { group_by, distinct: None, last_before: None };
        let Selected { groups, .. } = options.select(sign_ins(), 20, Some(5));
        let times = Vec::from_iter(groups.rows.iter().map(|row| row.last_ms));
        assert_eq!(
            (times, groups.distinct, groups.approximate),
            (vec![Some(2), Some(3)], 2, false)
        );
        let mut cut = sign_ins();
        cut.other = 1;
        assert!(options.select(cut, 20, Some(5)).groups.approximate);
        let mut without_time = sign_ins();
        without_time.rows[1].last_ms = None;
        assert_eq!(options.select(without_time, 20, Some(5)).untimed, 1);
    }
}
