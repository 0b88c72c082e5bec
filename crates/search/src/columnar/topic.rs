//! The columns of one topic, as a summary lists them and as a scan reads them.

use super::column::Column;
use crate::encoding::{damaged, delta, put_delta, put_varint, varint};
use borsh::{BorshDeserialize, BorshSerialize};
use std::{io, ops::Range, sync::OnceLock};

/// Lists the columns of a topic. `B` is a compressed block, or its place in a summary.
#[derive(BorshSerialize, BorshDeserialize)]
pub(crate) struct TopicDirectory<B> {
    pub(crate) topic: String,
    pub(super) rows: u32,
    /// The sequence and the number of rows of each record, in the order in which they were indexed.
    pub(super) records: Vec<u8>,
    /// Whether `columns` and `dropped` name all members. Only then is any other one missing.
    pub(super) has_all_names: bool,
    /// The CRC-32 of each name whose column was dropped. A collision only costs a read of events.
    pub(super) dropped: Vec<u32>,
    pub(crate) columns: Vec<(Vec<u8>, B)>,
}

pub(super) fn encode_records(records: &[(u64, u32)]) -> Vec<u8> {
    let (mut list, mut previous) = (Vec::new(), 0);
    for &(sequence, rows) in records {
        put_delta(sequence, &mut previous, &mut list);
        put_varint(rows.into(), &mut list);
    }
    list
}

impl<B> TopicDirectory<B> {
    /// Returns the same directory with its columns in another form.
    pub(crate) fn with_columns<C>(self, columns: Vec<(Vec<u8>, C)>) -> TopicDirectory<C> {
        let Self { topic, rows, records, has_all_names, dropped, .. } = self;
        TopicDirectory { topic, rows, records, has_all_names, dropped, columns }
    }

    fn decode_records(&self) -> io::Result<RecordRanges> {
        let (mut list, mut records) = (&self.records[..], Vec::new());
        let (mut previous, mut end) = (0, 0_usize);
        while !list.is_empty() {
            let (sequence, start) = (delta(&mut list, &mut previous)?, end);
            end = end.saturating_add(varint(&mut list)? as usize);
            records.push((sequence, start..end));
        }
        records.sort_unstable_by_key(|(sequence, _)| *sequence);
        if end == self.rows as usize { Ok(records) } else { Err(damaged()) }
    }
}

/// The sequence of each record and the topic's rows in it, in ascending order.
type RecordRanges = Vec<(u64, Range<usize>)>;

/// What a topic has under the name of a column.
#[derive(Clone, Copy)]
pub(crate) enum Lookup<'a> {
    Stored(&'a Column),
    /// No row has a value, unless it has skipped the column.
    Empty,
    /// Only the events can tell.
    Unknown,
}

/// The columns of a topic that a scan has asked for. Each is decoded when it is first needed.
pub struct TopicColumns {
    directory: TopicDirectory<Vec<u8>>,
    records: OnceLock<io::Result<RecordRanges>>,
    decoded: Vec<OnceLock<io::Result<Column>>>,
}

impl TopicColumns {
    pub(crate) fn new(directory: TopicDirectory<Vec<u8>>) -> Self {
        let decoded = directory.columns.iter().map(|_| OnceLock::new()).collect();
        Self { directory, records: OnceLock::new(), decoded }
    }

    /// Frees the decoded columns, which are many times larger than their blocks.
    pub(crate) fn shrink(&mut self) {
        self.decoded.fill_with(OnceLock::new);
    }

    pub(crate) fn topic(&self) -> &str {
        &self.directory.topic
    }

    /// Returns the records from a sequence on. The events of a record that is not among them have
    /// to be read, so a malformed list costs only time.
    pub(crate) fn records_from(&self, sequence: u64) -> &[(u64, Range<usize>)] {
        match self.records.get_or_init(|| self.directory.decode_records()) {
            Ok(records) => &records[records.partition_point(|(own, _)| *own < sequence)..],
            Err(_) => &[],
        }
    }

    /// `name` must be one of those that the scan has asked for.
    pub(crate) fn lookup(&self, name: &str) -> Lookup<'_> {
        let TopicDirectory { rows, has_all_names, dropped, columns, .. } = &self.directory;
        let Some(position) = columns.iter().position(|(own, _)| own == name.as_bytes()) else {
            let is_listed = *has_all_names || !name.starts_with('.');
            let is_empty = is_listed && !dropped.contains(&crc32fast::hash(name.as_bytes()));
            return if is_empty { Lookup::Empty } else { Lookup::Unknown };
        };
        let decode = || Column::decode(&columns[position].1, *rows as usize);
        self.decoded[position].get_or_init(decode).as_ref().map_or(Lookup::Unknown, Lookup::Stored)
    }
}
