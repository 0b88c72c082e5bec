//! Records of inline events in memory, and their index.

use cretoai_entry::{Cursor, EntryView, ExecutedPayload, Metadata};
use cretoai_ledger::{Candidates, Coverage, EntryIndex, EntryScan};
use cretoai_search::{Builder, Part, ReadRecord, Task};
use cretoai_types::{Hash, Payload};
use std::{
    convert::Infallible,
    io,
    ops::{ControlFlow, RangeInclusive},
};

pub struct Index {
    records: Vec<Vec<Payload>>,
    parts: Vec<Builder>,
    /// Runs before each read of a record.
    pub on_read: Box<dyn Fn()>,
}

impl Index {
    /// Each record has `per_record` events, and each part of the index `span` records.
    pub fn new(events: &[Vec<u8>], per_record: usize, span: usize) -> Self {
        let metadata = Metadata { content_type: "application/json".into(), ..Metadata::default() };
        let payload = |event: &Vec<u8>| {
            let data = metadata.inline(event).unwrap();
            Payload { key: [0; 16], valid_until_ms: 0, topic: "t".parse().ok(), data }
        };
        let records = events.chunks(per_record).map(|own| own.iter().map(payload).collect());
        let mut index =
            Self { records: records.collect(), parts: Vec::new(), on_read: Box::new(|| {}) };
        for start in (1..=index.last()).step_by(span) {
            let mut part = Builder::new(start, [start as u8; 32]);
            for sequence in (start..=index.last()).take(span) {
                let mut record = part.record();
                index.executed(sequence, None).for_each(|one| record.add(one.view().unwrap()));
                part.push(sequence, Some(Hash::ZERO), record);
            }
            index.parts.push(part);
        }
        index
    }

    pub fn without_records(part: Builder) -> Self {
        Self { records: Vec::new(), parts: vec![part], on_read: Box::new(|| {}) }
    }

    pub const fn last(&self) -> u64 {
        self.records.len() as u64
    }

    fn executed<'a>(
        &'a self,
        sequence: u64,
        wanted: Option<&'a [u32]>,
    ) -> impl Iterator<Item = ExecutedPayload<'a>> {
        (self.on_read)();
        let all = self.records[sequence as usize - 1].iter().zip(0..);
        let own = all.filter(move |(_, index)| wanted.is_none_or(|all| all.contains(index)));
        own.map(move |(payload, index)| {
            let at = Cursor { sequence, index };
            ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: sequence, payload }
        })
    }
}

impl EntryIndex for Index {
    type Error = Infallible;

    const SKIPS_UNREADABLE: bool = false;

    fn summaries<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        mut visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, Infallible>,
    ) -> Result<(), Infallible> {
        for at in 0..self.parts.len() {
            let part = &self.parts[if descending { self.parts.len() - 1 - at } else { at }];
            let extent = part.extent();
            let records = extent.start.max(*records.start())..=(extent.end - 1).min(*records.end());
            if !records.is_empty() {
                let result = query(part, &records).unwrap();
                if visit(Coverage { records, holes: Vec::new() }, result)?.is_break() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn entries(&self, candidates: &Candidates) -> Result<Vec<EntryView>, Infallible> {
        let payloads = self.executed(candidates.sequence, candidates.indexes.as_deref());
        Ok(payloads.filter_map(ExecutedPayload::view).collect())
    }

    fn payload(&self, _: Hash) -> Result<Option<Payload>, Infallible> {
        Ok(None)
    }
}

impl EntryScan for Index {
    const IS_WEIGHED: bool = true;

    fn run_tasks<T: Send>(
        &self,
        tasks: &[Task],
        work: impl Fn(&Task, ReadRecord<'_, Infallible>) -> T + Sync,
        mut consume: impl FnMut(&Task, T) -> Result<ControlFlow<()>, Infallible>,
    ) -> Result<(), Infallible> {
        for task in tasks {
            let result = work(task, &|sequence, wanted, each| {
                self.executed(sequence, wanted).for_each(|payload| each(payload.into()));
                Ok(())
            });
            if consume(task, result)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}
