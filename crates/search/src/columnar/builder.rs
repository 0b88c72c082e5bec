//! Builds the columns of a summary, and decides which of them are worth their memory and bytes.
//!
//! Each topic has budgets of its own, so a sender with ever new names harms no other topic.

use super::{
    cell::{Cell, SKIPPED},
    column::ColumnWriter,
    extract::{PendingRow, RecordCells},
    topic::{TopicColumns, TopicDirectory, encode_records},
};
use crate::content::document::Leaf;
use foldhash::fast::RandomState;
use std::collections::{BTreeMap, HashMap};

const MAX_TOPICS: usize = 4_096;
const MAX_NAMES: usize = 1_024;
/// Above this memory, a topic drops its largest column.
const TOPIC_MEMORY: usize = 16 << 20;
/// Above this memory of all topics, the one that most exceeds an ordinary share for its rows drops
/// all its columns. Many small topics with new names thus go before a busy one. This also bounds the
/// columns of a stored summary, because none is larger than it was in memory.
pub const MAX_COLUMN_BYTES: usize = 48 << 20;
const MEMORY_PER_ROW: usize = 512;
/// The memory of an empty column, and its bytes in a directory, both beside its name.
const COLUMN_MEMORY: usize = 256;
const DIRECTORY_BYTES: usize = 16;
/// No column can be read without [`SKIPPED`], so that must stay small. Once its dictionary has this
/// size, a row that would add to it is skipped as a whole.
const MAX_SKIPPED_BYTES: usize = 8 << 10;
/// The stored columns of a topic may take this many bytes, some for each row, and a share of the
/// size of its events. For example, lines of 266 bytes get 7.7 bytes each.
const BASE_BYTES: usize = 2 << 10;
const BYTES_PER_ROW: usize = 5;
const EVENT_BYTES_PER_BYTE: usize = 100;

/// The bytes that the stored columns of a topic may still take.
struct ByteBudget {
    dictionaries: usize,
    /// Columns of numbers and addresses may take as much as the events. Only members that few events
    /// have come near that, because each column costs its name.
    numeric: usize,
}

impl ByteBudget {
    const UNLIMITED: Self = Self { dictionaries: usize::MAX, numeric: usize::MAX };

    const fn of(topic: &Topic) -> Self {
        let share = topic.event_bytes / EVENT_BYTES_PER_BYTE;
        Self {
            dictionaries: BASE_BYTES + BYTES_PER_ROW * topic.rows as usize + share,
            numeric: topic.event_bytes,
        }
    }

    /// Returns whether a column fits. One with integers displaces no dictionary.
    fn spend(&mut self, bytes: usize, column: &ColumnWriter) -> bool {
        if !column.has_integers() && bytes <= self.dictionaries {
            self.dictionaries -= bytes;
        } else if column.is_numeric() && bytes <= self.numeric {
            self.numeric -= bytes;
        } else {
            return false;
        }
        true
    }
}

struct Slot {
    /// The column, unless it has been dropped.
    writer: Option<ColumnWriter>,
    /// The cell of the current row, and the layer that it comes from.
    cell: Vec<u8>,
    layer: u16,
    is_skipped_column: bool,
}

impl Slot {
    fn memory(&self) -> usize {
        self.writer.as_ref().map_or(0, ColumnWriter::memory)
    }

    fn drop_column(&mut self) {
        (self.writer, self.cell) = (None, Vec::new());
    }

    fn finish_row(&mut self, row: u32) {
        let Some(writer) = &mut self.writer else { return };
        if self.is_skipped_column
            && writer.dictionary_bytes() + self.cell.len() > MAX_SKIPPED_BYTES
            && !writer.has_cell(&self.cell)
        {
            self.cell.clear();
            Cell::append(Leaf::Text(""), &mut self.cell);
        }
        writer.push(row, &self.cell);
        self.cell.clear();
        if !writer.is_repetitive() {
            self.drop_column();
        }
    }
}

#[derive(Default)]
struct Topic {
    positions: HashMap<Box<[u8]>, usize, RandomState>,
    slots: Vec<Slot>,
    /// The positions of the slots in which the current row has a value.
    filled: Vec<usize>,
    lacks_names: bool,
    records: Vec<(u64, u32)>,
    rows: u32,
    event_bytes: usize,
    memory: usize,
}

impl Topic {
    fn position(&mut self, name: &[u8]) -> Option<usize> {
        if let Some(position) = self.positions.get(name) {
            return Some(*position);
        }
        let is_skipped_column = name == SKIPPED.as_bytes();
        if self.slots.len() >= MAX_NAMES && name.starts_with(b".") {
            self.lacks_names = true;
            return None;
        }
        self.memory += COLUMN_MEMORY + name.len();
        self.positions.insert(name.into(), self.slots.len());
        let writer = Some(ColumnWriter::default());
        self.slots.push(Slot { writer, cell: Vec::new(), layer: 0, is_skipped_column });
        Some(self.slots.len() - 1)
    }

    fn add_row(&mut self, sequence: u64, cells: &RecordCells, row: &PendingRow) {
        for (layer, name, value) in cells.values(row) {
            let Some(position) = self.position(name) else { continue };
            let slot = &mut self.slots[position];
            if slot.writer.is_none() {
                continue;
            }
            if slot.cell.is_empty() {
                slot.layer = layer;
                self.filled.push(position);
            }
            // As in the view, the first layer that has a member decides its value.
            if slot.layer == layer {
                slot.cell.extend_from_slice(value);
            }
        }
        for position in self.filled.drain(..) {
            let slot = &mut self.slots[position];
            self.memory -= slot.memory();
            slot.finish_row(self.rows);
            self.memory += slot.memory();
        }
        if self.memory > TOPIC_MEMORY
            && let Some(largest) = self.slots.iter_mut().max_by_key(|slot| slot.memory())
        {
            self.memory -= largest.memory();
            largest.drop_column();
        }
        match self.records.last_mut() {
            Some((last, rows)) if *last == sequence => *rows += 1,
            _ => self.records.push((sequence, 1)),
        }
        self.rows += 1;
        self.event_bytes += row.event_bytes;
    }

    /// Encodes the wanted columns for as long as the budget lasts. Those with the fewest bytes for
    /// each value come first, so that many rare members do not displace one that every event has.
    fn encode(
        &self,
        topic: &str,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut budget: ByteBudget,
    ) -> TopicDirectory<Vec<u8>> {
        let (mut ranked, mut dropped) = (Vec::new(), Vec::new());
        for (name, position) in self.positions.iter().filter(|(name, _)| is_wanted(name)) {
            let Slot { writer: Some(writer), is_skipped_column, .. } = &self.slots[*position]
            else {
                dropped.push(crc32fast::hash(name));
                continue;
            };
            let block = writer.encode(self.rows as usize);
            let cost =
                if *is_skipped_column { 0 } else { DIRECTORY_BYTES + name.len() + block.len() };
            let rank = (cost * 1_000 / writer.rows_with_value.max(1), name);
            ranked.push((rank, cost, block, writer));
        }
        // All archivers must write the same bytes, so nothing may follow the order of a hash map.
        ranked.sort_unstable_by_key(|(rank, ..)| *rank);
        let mut columns = Vec::new();
        for ((_, name), cost, block, writer) in ranked {
            if budget.spend(cost, writer) {
                columns.push((name.to_vec(), block));
            } else {
                dropped.push(crc32fast::hash(name));
            }
        }
        dropped.sort_unstable();
        TopicDirectory {
            topic: topic.into(),
            rows: self.rows,
            records: encode_records(&self.records),
            has_all_names: !self.lacks_names,
            dropped,
            columns,
        }
    }
}

/// The columns of the records that have no summary yet.
pub(crate) struct ColumnBuilder {
    /// A topic that has dropped all its columns stays as `None`, so that it starts no new ones.
    topics: BTreeMap<Box<[u8]>, Option<Topic>>,
    memory: usize,
}

impl ColumnBuilder {
    pub(crate) const fn new() -> Self {
        Self { topics: BTreeMap::new(), memory: 0 }
    }

    pub(crate) fn push(&mut self, sequence: u64, mut cells: RecordCells) {
        cells.sort();
        for row in &cells.rows {
            let name = cells.topic(row);
            if self.topics.len() < MAX_TOPICS && !self.topics.contains_key(name) {
                self.topics.insert(name.into(), Some(Topic::default()));
            }
            let Some(Some(topic)) = self.topics.get_mut(name) else { continue };
            self.memory -= topic.memory;
            topic.add_row(sequence, &cells, row);
            self.memory += topic.memory;
            let memory = |topic: &Option<Topic>| topic.as_ref().map_or(0, |topic| topic.memory);
            let excess = |topic: &Topic| {
                let share = MEMORY_PER_ROW * topic.rows as usize;
                (topic.memory.saturating_sub(share), topic.memory)
            };
            if self.memory > MAX_COLUMN_BYTES
                && let Some(largest) =
                    self.topics.values_mut().max_by_key(|topic| topic.as_ref().map(excess))
            {
                self.memory -= memory(&largest.take());
            }
        }
    }

    fn topics(&self) -> impl Iterator<Item = (&str, &Topic)> {
        self.topics.iter().filter_map(|(name, topic)| str::from_utf8(name).ok().zip(topic.as_ref()))
    }

    /// Returns the columns that a summary stores, sorted by topic.
    pub(crate) fn encode(&self) -> Vec<TopicDirectory<Vec<u8>>> {
        self.topics()
            .map(|(name, topic)| topic.encode(name, |_| true, ByteBudget::of(topic)))
            .collect()
    }

    /// Implements [`crate::Part::columns`].
    pub(crate) fn read(
        &self,
        names: &[String],
        has_topic: &dyn Fn(&str) -> bool,
    ) -> Vec<TopicColumns> {
        let is_wanted = |name: &[u8]| names.iter().any(|wanted| wanted.as_bytes() == name);
        self.topics()
            .filter(|(name, _)| has_topic(name))
            .map(|(name, topic)| {
                TopicColumns::new(topic.encode(name, is_wanted, ByteBudget::UNLIMITED))
            })
            .collect()
    }
}
