//! A row for each entry, with the fields that most queries and counts name. These need no record.
//!
//! This module collects rows and encodes them in groups, whose format [`crate::index::row_group`] describes.

use crate::{
    Fields,
    content::layers::Layers,
    encoding::{compress, pack, put_delta, put_varint},
    index::row_group::{Dictionaries, Dictionary, EncodedGroup, GroupHead, Kind, RowFields},
};
use borsh::BorshSerialize;
use cretoai_entry::EntryView;
use cretoai_intake::{charset, otlp::PROTOBUF};
use cretoai_types::encode;
use foldhash::fast::RandomState;
use std::{collections::HashMap, sync::Arc};

/// A group ends with the record that brings it to this [`weight`].
const GROUP_WEIGHT: u64 = 4_096;

/// The work of reading an entry. Pages of scans end by it, so it must not change.
pub(crate) fn weight(entry: &EntryView) -> u64 {
    1 + entry.size.unwrap_or(0) / 1_024
}

struct Pending {
    index: u32,
    event_ms: Option<u64>,
    /// The offsets of its encoded kind, of its encoded actor, and of the end of that.
    offsets: [usize; 3],
}

/// The rows of one record that has no summary yet.
#[derive(Default)]
pub(crate) struct RecordRows {
    time_ms: u64,
    pub(crate) weight: u64,
    has_parts: bool,
    rows: Vec<Pending>,
    encoded: Vec<u8>,
}

impl RecordRows {
    /// Adds the row of an entry. Unless `is_lasting`, its event may lose a part before it is read.
    pub(crate) fn add(
        &mut self,
        entry: &EntryView,
        fields: &Fields,
        layers: &Layers,
        is_lasting: bool,
        is_valid_json: bool,
    ) {
        let (start, is_in_parts) = (self.encoded.len(), entry.parts.is_some());
        let Fields { action, outcome, result, actor_ids, time_ms, .. } = fields;
        let content_type = entry.content_type.as_deref().unwrap_or_default();
        let is_encoded = content_type == PROTOBUF
            || charset(content_type).is_some()
            || !layers.decoded.is_empty()
            || layers.omissions.any();
        let traits = (u16::from(is_encoded) * Kind::ENCODED)
            | (u16::from(!layers.is_empty()) * Kind::LAYERED)
            | (u16::from(fields.actions().nth(1).is_some()) * Kind::SEVERAL_ACTIONS)
            | (u16::from(fields.is_unrecognized) * Kind::UNRECOGNIZED)
            | (u16::from(!fields.blank.is_empty()) * Kind::HAS_BLANK)
            | (u16::from(fields.is_too_deep) * Kind::TOO_DEEP)
            | (u16::from(fields.is_wrapped) * Kind::WRAPPED)
            | (u16::from(is_in_parts && is_lasting) * Kind::LASTING_PARTS)
            | (u16::from(!is_in_parts && is_valid_json) * Kind::VALID_JSON);
        let [traits, _] = traits.to_le_bytes();
        let kind = (&entry.topic, &entry.sender, action, outcome, result, is_in_parts, traits);
        // Writing to memory cannot fail.
        kind.serialize(&mut self.encoded).unwrap_or_default();
        let middle = self.encoded.len();
        actor_ids.serialize(&mut self.encoded).unwrap_or_default();
        let offsets = [start, middle, self.encoded.len()];
        self.rows.push(Pending { index: entry.index, event_ms: *time_ms, offsets });
        self.time_ms = entry.time_ms;
        self.weight += weight(entry);
        self.has_parts |= is_in_parts;
    }

    /// Orders the rows. Returns the size of their texts.
    pub(crate) fn finish(&mut self) -> usize {
        self.rows.sort_by_key(|row| row.index);
        self.rows.shrink_to_fit();
        self.encoded.shrink_to_fit();
        self.encoded.len()
    }
}

fn head_of(records: &[(u64, &RecordRows)]) -> GroupHead {
    let times = || records.iter().flat_map(|(_, own)| &own.rows).filter_map(|row| row.event_ms);
    GroupHead {
        first: records.first().map_or(0, |(sequence, _)| *sequence),
        last: records.last().map_or(0, |(sequence, _)| *sequence),
        earliest_event_ms: times().min().unwrap_or(u64::MAX),
        latest_event_ms: times().max().unwrap_or(0),
        has_parts: records.iter().any(|(_, own)| own.has_parts),
    }
}

/// Writes a [`Dictionary`], and the codes of one group after another.
#[derive(Default)]
struct DictionaryWriter<'a> {
    /// For each value: its number, and its position in `used` if it is there.
    values: HashMap<&'a [u8], (u32, u32), RandomState>,
    encoded: Vec<u8>,
    /// The numbers of the values in the current group.
    used: Vec<u32>,
}

impl<'a> DictionaryWriter<'a> {
    /// Returns the code of a value in the current group.
    fn code(&mut self, value: &'a [u8]) -> u32 {
        let next = self.values.len() as u32;
        let (number, code) = self.values.entry(value).or_insert_with(|| {
            put_varint(value.len() as u64, &mut self.encoded);
            self.encoded.extend_from_slice(value);
            (next, 0)
        });
        if self.used.get(*code as usize) != Some(number) {
            *code = self.used.len() as u32;
            self.used.push(*number);
        }
        *code
    }

    /// Returns the encoded list of the current group's numbers.
    fn end_group(&mut self) -> Vec<u8> {
        let used = std::mem::take(&mut self.used);
        encode(&(used.len() as u32, pack(&used)))
    }

    fn finish(self) -> Dictionary {
        Dictionary::new(compress(&self.encoded))
    }
}

/// Divides records into groups, and encodes those that are wanted.
pub(crate) fn encode_groups<'a>(
    records: impl Iterator<Item = (u64, &'a RecordRows)>,
    fields: RowFields,
    is_wanted: &dyn Fn(&GroupHead) -> bool,
) -> Vec<EncodedGroup> {
    let (mut groups, mut open, mut weight) = (Vec::new(), Vec::new(), 0);
    let (mut kinds, mut actors) = (DictionaryWriter::default(), DictionaryWriter::default());
    let mut records = records.filter(|(_, own)| !own.rows.is_empty()).peekable();
    while let Some(record) = records.next() {
        open.push(record);
        weight += record.1.weight;
        if weight >= GROUP_WEIGHT || records.peek().is_none() {
            let head = head_of(&open);
            if is_wanted(&head) {
                let base = encode_base(&open, &mut kinds);
                let actor_block = fields.actors.then(|| encode_actors(&open, &mut actors));
                let event_times = fields.event_times.then(|| encode_event_times(&open));
                groups.push((head, base, actor_block, event_times));
            }
            (open, weight) = (Vec::new(), 0);
        }
    }
    let shared = Arc::new(Dictionaries { kinds: kinds.finish(), actors: actors.finish() });
    let complete = |(head, base, actors, event_times)| {
        let dictionaries = Arc::clone(&shared);
        EncodedGroup { head, base, actors, event_times, dictionaries }
    };
    groups.into_iter().map(complete).collect()
}

fn encode_base<'a>(records: &[(u64, &'a RecordRows)], kinds: &mut DictionaryWriter<'a>) -> Vec<u8> {
    let mut codes = Vec::new();
    let (mut heads, mut steps, mut last_sequence, mut last_ms) = (Vec::new(), Vec::new(), 0, 0);
    for &(sequence, record) in records {
        put_varint(sequence - last_sequence, &mut heads);
        put_varint(record.time_ms.wrapping_sub(last_ms), &mut heads);
        put_varint(record.rows.len() as u64, &mut heads);
        (last_sequence, last_ms) = (sequence, record.time_ms);
        let mut last_index = 0;
        for &Pending { index, offsets: [start, middle, _], .. } in &record.rows {
            put_varint((index - std::mem::replace(&mut last_index, index)).into(), &mut steps);
            codes.push(kinds.code(&record.encoded[start..middle]));
        }
    }
    compress(&[kinds.end_group(), encode(&[heads, steps, pack(&codes)])].concat())
}

fn encode_actors<'a>(
    records: &[(u64, &'a RecordRows)],
    actors: &mut DictionaryWriter<'a>,
) -> Vec<u8> {
    let mut codes = Vec::new();
    for &(_, record) in records {
        for &Pending { offsets: [_, middle, end], .. } in &record.rows {
            codes.push(actors.code(&record.encoded[middle..end]));
        }
    }
    compress(&[actors.end_group(), pack(&codes)].concat())
}

fn encode_event_times(records: &[(u64, &RecordRows)]) -> Vec<u8> {
    let (mut has_time, mut times, mut last_ms) = (Vec::new(), Vec::new(), 0);
    for row in records.iter().flat_map(|(_, record)| &record.rows) {
        has_time.push(u32::from(row.event_ms.is_some()));
        if let Some(time_ms) = row.event_ms {
            put_delta(time_ms, &mut last_ms, &mut times);
        }
    }
    compress(&[encode(&pack(&has_time)), times].concat())
}
