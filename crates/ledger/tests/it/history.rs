//! A history in memory whose events are encoded in every way, and indexes of it.

use crate::{blocks::StoredRecord, model::Event};
use cretoai_entry::{Cursor, EntryView, ExecutedPayload, Metadata};
use cretoai_erasure::Masks;
use cretoai_ledger::{Candidates, Coverage, EntryIndex, EntryScan, executed_as_stored, is_visible};
use cretoai_search::{Builder, Demand, Part, ReadAt, ReadRecord, Reassembly, Summary, Task};
use cretoai_types::{Hash, Payload};
use rand::{RngExt, rngs::StdRng};
use serde_json::json;
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    io,
    ops::{ControlFlow, RangeInclusive},
};

const JSON: &str = "application/json";

/// Returns the media type and the bytes.
fn encode(event: &Event, way: u32) -> (&'static str, Vec<u8>) {
    // Colour codes change a value, so `plain` has none. It is hidden from words by its escapes only.
    let colored = event.note.replace("isk", "i\x1b[31msk\x1b[0m");
    let mut value = json!({
        "verb": event.verb, "size": event.size, "ts": event.time_ms(),
        "ref": [{ "token": event.token }], "plain": event.note, "note": colored,
    });
    if let Some(user) = event.user {
        value["user"] = user.into();
    }
    if way != 1 {
        value["note"] = "".into();
    }
    let text = value.to_string();
    let escape_all = |text: &str, only: fn(char) -> bool| -> String {
        let escape =
            |one: char| if only(one) { format!("\\u{:04x}", one as u32) } else { one.into() };
        text.chars().map(escape).collect()
    };
    match way {
        2 => (JSON, escape_all(&text, |one| !one.is_ascii() || "<>/".contains(one)).into()),
        3 => (JSON, escape_all(&text, |one| "ikKqF".contains(one)).into()),
        4 => ("application/json; charset=iso-8859-1", text.chars().map(|one| one as u8).collect()),
        5 => (
            "text/plain; charset=utf-16le",
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ),
        6 => ("text/plain", text.into()),
        7 => (JSON, json!({ "event": value }).to_string().into()),
        // It is not valid JSON, and so is stored in Base64.
        8 => (JSON, text.replacen('{', "{\"odd\":nan,", 1).into()),
        9 => (JSON, (text + &" ".repeat(130_000)).into()),
        _ => (JSON, text.into()),
    }
}

pub struct History {
    /// The payloads of the records from 1 on.
    pub records: Vec<Vec<Payload>>,
    by_id: HashMap<Hash, Payload>,
    pub events: Vec<(Cursor, Event)>,
    pub masks: Masks,
}

impl History {
    /// `large` events are stored in parts, which may lie in the record before their entry.
    pub fn random(rng: &mut StdRng, count: usize, large: usize) -> Self {
        let (by_id, events, masks) = Default::default();
        let mut history = Self { records: vec![Vec::new()], by_id, events, masks };
        for number in 0..count {
            let event = Event::random(rng, number);
            let is_large = large > 0 && number % (count / large) == 7;
            let way = if is_large { 9 } else { rng.random_range(0..20_u32).saturating_sub(11) };
            let (content_type, bytes) = encode(&event, way);
            let metadata = Metadata {
                id: format!("00ff-{number}"),
                content_type: content_type.into(),
                subject: (number % 3 == 1).then(|| event.token.clone()),
                ..Metadata::default()
            };
            let mut add = |history: &mut Self, data| {
                while rng.random_ratio(1, 6) {
                    history.records.push(Vec::new());
                }
                let (topic, key) = (event.topic.parse().ok(), (number as u128).to_le_bytes());
                let payload = Payload { key, valid_until_ms: 0, topic, data };
                let id = payload.id(Hash::ZERO);
                history.by_id.insert(id, payload.clone());
                history.records.last_mut().unwrap().push(payload);
                id
            };
            let data = if is_large {
                let ids: Vec<Hash> =
                    metadata.parts(&bytes).map(|part| add(&mut history, part)).collect();
                metadata.in_parts(&bytes, &ids)
            } else if way == 0 && number % 5 == 0 {
                bytes
            } else {
                metadata.inline(&bytes).unwrap()
            };
            add(&mut history, data);
            let index = history.records.last().unwrap().len() as u32 - 1;
            history.events.push((Cursor { sequence: history.last(), index }, event));
        }
        history
    }

    pub fn of(records: Vec<Vec<Payload>>) -> Self {
        let (events, masks) = Default::default();
        let by_id = records.iter().flatten().map(|one| (one.id(Hash::ZERO), one.clone())).collect();
        Self { records, by_id, events, masks }
    }

    pub const fn last(&self) -> u64 {
        self.records.len() as u64
    }

    fn executed(&self, sequence: u64) -> impl Iterator<Item = ExecutedPayload<'_>> {
        let all =
            self.records[sequence as usize - 1].iter().zip(0..).map(move |(payload, index)| {
                let at = Cursor { sequence, index };
                ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: sequence * 100, payload }
            });
        all.filter(|payload| is_visible(&self.masks, &(*payload).into()))
    }

    pub fn builder(&self, records: RangeInclusive<u64>, kind: Kind) -> Builder {
        let mut sequences: Vec<u64> = records.collect();
        if kind == Kind::Backwards {
            sequences.reverse();
        }
        let start = sequences[0] + u64::from(kind == Kind::Backwards);
        let new = if kind == Kind::Object { Builder::for_object } else { Builder::new };
        let mut builder = new(start, [start as u8; 32]);
        let mut reassembly = Reassembly::default();
        for sequence in sequences {
            let mut record = builder.record();
            for (entry, event) in self.executed(sequence).filter_map(|one| reassembly.parse(one)) {
                record.add_event(entry, event.as_deref());
            }
            let is_hole = kind == Kind::WithHole && sequence == start;
            builder.push(sequence, (!is_hole).then_some(Hash::ZERO), record);
        }
        builder
    }

    fn part(&self, records: RangeInclusive<u64>, kind: Kind) -> Box<dyn Part> {
        let builder = self.builder(records, kind);
        if kind == Kind::InMemory {
            return Box::new(builder);
        }
        let mut bytes = builder.encode();
        if kind == Kind::Outdated {
            bytes[7] = b'8';
        }
        Box::new(Summary::open(Stored(bytes)).unwrap())
    }

    /// An index whose parts have `span` records each, and the kinds in turn.
    pub fn index(&self, span: u64, kinds: &[Kind]) -> Index<'_> {
        let starts = (1..=self.last()).step_by(span as usize).zip(kinds.iter().cycle());
        let part = |(start, kind): (u64, &Kind)| {
            self.part(start..=self.last().min(start + span - 1), *kind)
        };
        Index {
            history: self,
            parts: starts.map(part).collect(),
            reads: Cell::new(0),
            damaged: None,
            is_remote: false,
            announced: RefCell::default(),
            unannounced: Cell::new(0),
            blocks: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    InMemory,
    Stored,
    Backwards,
    Object,
    Outdated,
    WithHole,
}

pub struct Stored(pub Vec<u8>);

impl ReadAt for Stored {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let bytes = self.0.get(offset as usize..offset as usize + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

pub struct Index<'a> {
    history: &'a History,
    pub parts: Vec<Box<dyn Part>>,
    /// The number of payloads that scans have read.
    pub reads: Cell<usize>,
    pub damaged: Option<u64>,
    /// Whether it asks for the demand of each plan, as the history reader does.
    is_remote: bool,
    announced: RefCell<Demand>,
    /// The number of payloads that scans have read although no demand named them.
    pub unannounced: Cell<usize>,
    /// If there are any, scans read the records from these.
    blocks: Vec<StoredRecord>,
}

impl Index<'_> {
    pub fn remote(self) -> Self {
        Self { is_remote: true, ..self }
    }

    pub fn in_blocks(self) -> Self {
        let block = |(sequence, payloads): (u64, &Vec<Payload>)| {
            StoredRecord::new(sequence, sequence * 100, payloads.clone())
        };
        Self { blocks: (1..).zip(&self.history.records).map(block).collect(), ..self }
    }
}

impl EntryIndex for Index<'_> {
    type Error = &'static str;

    const SKIPS_UNREADABLE: bool = true;

    fn summaries<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        mut visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error> {
        let mut parts: Vec<_> = self.parts.iter().collect();
        if descending {
            parts.reverse();
        }
        for part in parts {
            let extent = part.extent();
            let records = extent.start.max(*records.start())..=(extent.end - 1).min(*records.end());
            if records.is_empty() {
                continue;
            }
            let (result, holes) = (
                query(&**part, &records).map_err(|_| "damaged index")?,
                extent.holes.range(records.clone()),
            );
            if visit(Coverage { holes: holes.copied().collect(), records }, result)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn summaries_of_page<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        demand: impl Fn(&mut T, &RangeInclusive<u64>) -> Demand + Sync,
        mut visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error> {
        self.summaries(records, descending, query, |coverage, mut result| {
            if self.is_remote {
                self.announced.replace(demand(&mut result, &coverage.records));
            }
            visit(coverage, result)
        })
    }

    fn entries(
        &self,
        Candidates { sequence, indexes }: &Candidates,
    ) -> Result<Vec<EntryView>, Self::Error> {
        let views = self.history.executed(*sequence).filter_map(ExecutedPayload::view);
        Ok(views.filter(|view| indexes.iter().all(|all| all.contains(&view.index))).collect())
    }

    fn payload(&self, id: Hash) -> Result<Option<Payload>, Self::Error> {
        Ok(self.history.by_id.get(&id).cloned())
    }
}

impl EntryScan for Index<'_> {
    const IS_WEIGHED: bool = true;

    fn run_tasks<T: Send>(
        &self,
        tasks: &[Task],
        work: impl Fn(&Task, ReadRecord<'_, Self::Error>) -> T + Sync,
        mut consume: impl FnMut(&Task, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error> {
        for task in tasks {
            let result = work(task, &|sequence, wanted, each| {
                if self.damaged == Some(sequence) {
                    return Err("damaged");
                }
                for &index in wanted.filter(|_| self.is_remote).unwrap_or_default() {
                    let (at, demand) = (Cursor { sequence, index }, self.announced.borrow());
                    let is_announced = demand.positions.iter().any(|range| range.contains(&at));
                    self.unannounced.update(|count| count + usize::from(!is_announced));
                }
                if let Some(block) = self.blocks.get(sequence as usize - 1) {
                    let Ok(()) = executed_as_stored(block, wanted, &mut |payload| {
                        if is_visible(&self.history.masks, &payload) {
                            each(payload);
                        }
                    });
                    return Ok(());
                }
                let is_wanted = |one: &ExecutedPayload<'_>| {
                    wanted.is_none_or(|all| all.contains(&one.at.index))
                };
                for payload in self.history.executed(sequence).filter(is_wanted) {
                    self.reads.update(|reads| reads + 1);
                    each(payload.into());
                }
                Ok(())
            });
            if consume(task, result)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}
