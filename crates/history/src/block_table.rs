//! Lists the offset and the hash of each block of an object, so that a reader can fetch and check
//! single blocks. The table is stored as the attachment of the object's summary.
//!
//! Invariant: a table lists only blocks that the archiver has replayed up to a certificate, and
//! only those of an encrypted object. Its summary is then sealed with the same key.
//!
//! A table describes the content, and not its stored form. So it stays valid if the object is
//! written again with another nonce or key.

use crate::catalog::Span;
use cretoai_archive::Blocks;
use cretoai_bucket::{format::content::Content, replay::span::Location};
use cretoai_entry::Cursor;
use cretoai_types::{Hash, decode, encode};
use std::ops::{Range, RangeInclusive};

/// The description of one block, which holds either whole records or some vertices of one record.
pub(crate) struct Entry {
    pub(crate) records: RangeInclusive<u64>,
    /// The indexes of the block's payloads, if it holds a part of one record. Otherwise they start
    /// at 0.
    pub(crate) indexes: Range<u32>,
    last_time_ms: u64,
    /// The range of the block in the content of the object.
    pub(crate) bytes: Range<u64>,
    pub(crate) hash: Hash,
}

/// The stored form of an [`Entry`]: its records, indexes, last time, offset and size, and hash.
type Encoded = ([u64; 2], [u32; 2], u64, [u32; 2], Hash);

/// The blocks of consecutive records.
pub(crate) struct BlockTable(Vec<Entry>);

impl BlockTable {
    /// Returns true if the summary of `span` has a table, which needs an encrypted object of
    /// blocks.
    pub(crate) const fn is_kept_for(span: &Span) -> bool {
        span.blocks && matches!(&span.place, Location::Object(object) if object.key.is_some())
    }

    /// Encodes the table of those blocks of an object that have only `verified` records.
    pub(crate) fn encode(content: &Content, verified: &RangeInclusive<u64>) -> Vec<u8> {
        let mut entries = Vec::<Encoded>::new();
        let mut offset = 0;
        let mut next_index = 0;

        for block in Blocks::new(&*content.bytes).map_while(Result::ok) {
            let info = block.info();
            let bytes = block.as_bytes();
            let records = [info.first.0, info.last.0];
            let first_index = if info.starts_record() { 0 } else { next_index };
            next_index = first_index + info.payloads as u32;

            if records.iter().all(|sequence| verified.contains(sequence)) {
                let indexes = [first_index, next_index];
                let extent = [offset as u32, bytes.len() as u32];
                entries.push((records, indexes, info.last_time_ms, extent, Hash::of_bytes(bytes)));
            }
            offset += bytes.len();
        }

        // The offsets hold only if nothing lies between the blocks.
        if offset == content.bytes.len() { encode(&entries) } else { Vec::new() }
    }

    pub(crate) fn decode(attachment: &[u8]) -> Option<Self> {
        let entry = |([first, last], indexes, last_time_ms, [offset, size], hash): Encoded| Entry {
            records: first..=last,
            indexes: indexes[0]..indexes[1],
            last_time_ms,
            bytes: offset.into()..u64::from(offset) + u64::from(size),
            hash,
        };
        Some(Self(decode::<Vec<Encoded>>(attachment).ok()?.into_iter().map(entry).collect()))
    }

    pub(crate) fn entry(&self, number: usize) -> &Entry {
        &self.0[number]
    }

    /// Returns true if the table lists the blocks of the record `sequence`.
    pub(crate) fn has(&self, sequence: u64) -> bool {
        self.0
            .get(self.first_block(sequence))
            .is_some_and(|entry| entry.records.contains(&sequence))
    }

    /// Returns the number of the first block that does not end before `sequence`.
    fn first_block(&self, sequence: u64) -> usize {
        self.0.partition_point(|entry| *entry.records.end() < sequence)
    }

    /// Returns the numbers of the blocks that hold some positions, in ascending order. The first
    /// block of a record is always among them, because it has the record itself.
    pub(crate) fn blocks(&self, positions: RangeInclusive<Cursor>) -> impl Iterator<Item = usize> {
        let (from, to) = positions.into_inner();
        let start = self.first_block(from.sequence);
        let end = self.0.partition_point(|entry| *entry.records.start() <= to.sequence);

        (start..end).filter(move |&number| {
            let Entry { records, indexes, .. } = &self.0[number];
            let cursor = |index| Cursor { sequence: *records.start(), index };
            let starts_record = number == start || self.0[number - 1].records != *records;
            starts_record
                || (cursor(indexes.start) <= to
                    && (from < cursor(indexes.end) || indexes.is_empty()))
        })
    }

    /// Returns the records of the first block that does not end before a time, if the table starts
    /// with the record `first` and has such a block.
    pub(crate) fn records_at(&self, first: u64, time_ms: u64) -> Option<RangeInclusive<u64>> {
        let number = self.0.partition_point(|entry| entry.last_time_ms < time_ms);
        self.0.get(number).filter(|_| self.has(first)).map(|entry| entry.records.clone())
    }
}
