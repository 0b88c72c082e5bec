//! Joins the rows of a group with the columns of their topics.

use super::coded::{Coded, Value};
use crate::{
    TopicColumns,
    columnar::{Column, Lookup, SKIPPED},
    index::row_group::{Kind, RowGroup},
};
use foldhash::fast::RandomState;
use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, hash_map::Entry},
    ops::Range,
};

/// Rows that follow each other both in the group and in the columns of their topic.
struct Run {
    rows: Range<usize>,
    first_in_column: usize,
}

impl Run {
    const fn in_column(&self) -> Range<usize> {
        self.first_in_column..self.first_in_column + (self.rows.end - self.rows.start)
    }

    /// Returns its share of the codes that a column has from its row `first`.
    fn codes<'c>(&self, stored: &'c [u32], first: usize) -> &'c [u32] {
        &stored[self.first_in_column - first..][..self.rows.len()]
    }
}

struct Topic<'a> {
    name: &'a str,
    /// Its columns, unless it has none or they do not hold for this scan.
    columns: Option<&'a TopicColumns>,
    runs: Vec<Run>,
    /// The records that are not yet joined, and the number of joined rows in the first of them.
    records: &'a [(u64, Range<usize>)],
    joined: usize,
}

impl<'a> Topic<'a> {
    fn join(&mut self, sequence: u64, rows: Range<usize>) {
        let mut first_in_column = 0;
        match self.records {
            [(own, all), rest @ ..]
                if *own == sequence && self.joined + rows.len() <= all.len() =>
            {
                first_in_column = all.start + self.joined;
                self.joined += rows.len();
                if self.joined == all.len() {
                    (self.records, self.joined) = (rest, 0);
                }
            }
            _ => self.columns = None,
        }
        match self.runs.last_mut() {
            Some(run) if (run.rows.end, run.in_column().end) == (rows.start, first_in_column) => {
                run.rows.end = rows.end;
            }
            _ => self.runs.push(Run { rows, first_in_column }),
        }
    }

    /// Sets the codes of its rows to their values in a column. Returns `None` if only the events
    /// can tell.
    fn read(&self, name: &str, coded: &mut Coded<'a>, codes: &mut [u32]) -> Option<()> {
        let columns = self.columns?;
        let [column, skipped] = [name, SKIPPED].map(|name| columns.lookup(name));
        if matches!(column, Lookup::Unknown) || matches!(skipped, Lookup::Unknown) {
            return None;
        }
        let first = self.runs.iter().map(|run| run.first_in_column).min()?;
        let span = first..self.runs.iter().map(|run| run.in_column().end).max()?;
        if let Lookup::Stored(column) = column {
            let stored = column.codes(span.clone())?;
            // A group has only some of the dictionary's cells, and only those get tested.
            let mut local = vec![0; column.cardinality()];
            for run in &self.runs {
                run.codes(&stored, first).iter().for_each(|code| local[*code as usize] = 1);
            }
            for (local, code) in local.iter_mut().zip(0..).filter(|(local, _)| **local == 1) {
                if !column.is_notation(code) {
                    *local = coded.add(Value::Members(column.cell(code).0.into()));
                }
            }
            self.translate(&stored, first, codes, |stored, _| local[stored]);
            if column.has_integers() {
                self.read_integers(column, &stored, first, coded, codes)?;
            }
        }
        if let Lookup::Stored(skipped) = skipped {
            let cells = (0..skipped.cardinality() as u32).map(|code| skipped.cell(code));
            let covers: Vec<bool> = cells.map(|cell| cell.covers(name)).collect();
            if covers.contains(&true) {
                let unknown = coded.add(Value::Unknown);
                let convert = |stored: usize, code| if covers[stored] { unknown } else { code };
                self.translate(&skipped.codes(span)?, first, codes, convert);
            }
        }
        Some(())
    }

    /// Sets the codes of its rows that have an integer. Equal values get one code.
    fn read_integers(
        &self,
        column: &Column,
        stored: &[u32],
        first: usize,
        coded: &mut Coded<'a>,
        codes: &mut [u32],
    ) -> Option<()> {
        let mut known = HashMap::with_capacity_and_hasher(stored.len(), RandomState::default());
        for run in &self.runs {
            let in_column = run.in_column().zip(run.codes(stored, first));
            for (code, (row, &notation)) in codes[run.rows.clone()].iter_mut().zip(in_column) {
                if !column.is_notation(notation) {
                    continue;
                }
                let integer = column.integer(row);
                *code = match known.entry((notation, integer)) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => {
                        let cell = column.cell_of_integer(notation, integer)?;
                        *entry.insert(coded.add(Value::Members(cell.into())))
                    }
                };
            }
        }
        Some(())
    }

    /// Sets the code of each of its rows, given the stored code and the present one. `stored` has
    /// the codes of a column from its row `first`.
    fn translate(
        &self,
        stored: &[u32],
        first: usize,
        codes: &mut [u32],
        convert: impl Fn(usize, u32) -> u32,
    ) {
        for run in &self.runs {
            for (code, stored) in codes[run.rows.clone()].iter_mut().zip(run.codes(stored, first)) {
                *code = convert(*stored as usize, *code);
            }
        }
    }
}

pub(super) struct Members<'a> {
    topics: Vec<Topic<'a>>,
    rows: usize,
}

impl<'a> Members<'a> {
    pub(super) fn new(group: &'a RowGroup<'a>, all: &'a [TopicColumns]) -> Self {
        let first = group.records.first().map_or(0, |record| record.sequence);
        let (mut topics, mut positions) = (Vec::new(), BTreeMap::new());
        let position_of = |kind: &Kind<'a>| {
            *positions.entry(kind.topic).or_insert_with(|| {
                let found = all.binary_search_by_key(&kind.topic, TopicColumns::topic).ok();
                let columns = found.map(|at| &all[at]).filter(|_| !kind.has(Kind::OWN_PATHS));
                let records = columns.map_or(&[][..], |columns| columns.records_from(first));
                topics.push(Topic { name: kind.topic, columns, runs: vec![], records, joined: 0 });
                topics.len() - 1
            })
        };
        let by_kind: Vec<usize> = group.kinds.iter().map(position_of).collect();
        let topic_of = |kind: &u32| by_kind[*kind as usize];
        for record in &group.records {
            if let [only] = &mut topics[..] {
                only.join(record.sequence, record.rows.clone());
                continue;
            }
            let (kinds, mut start) = (&group.kind_codes[record.rows.clone()], record.rows.start);
            for run in kinds.chunk_by(|one, next| topic_of(one) == topic_of(next)) {
                topics[topic_of(&run[0])].join(record.sequence, start..start + run.len());
                start += run.len();
            }
        }
        Self { topics, rows: group.len() }
    }

    /// Returns the values of a column in the wanted topics. The rows of other topics have no value.
    /// Without a name, all values are unknown.
    pub(super) fn read(&self, name: Option<&str>, is_wanted: impl Fn(&str) -> bool) -> Coded<'a> {
        let mut codes = vec![0; self.rows];
        let mut coded =
            Coded { values: vec![Value::Members(Cow::default())], codes: vec![].into() };
        for topic in self.topics.iter().filter(|own| is_wanted(own.name)) {
            if name.and_then(|name| topic.read(name, &mut coded, &mut codes)).is_none() {
                let unknown = coded.add(Value::Unknown);
                topic.runs.iter().for_each(|run| codes[run.rows.clone()].fill(unknown));
            }
        }
        Coded { codes: codes.into(), ..coded }
    }
}
