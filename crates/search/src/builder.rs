//! The index of records that have no summary yet, in memory.

use crate::{
    Census, Extent, Fields, Part,
    sources::{Count, Origin},
    summary,
    terms::{Term, terms},
};
use cretoai_entry::{Cursor, EntryView};
use cretoai_types::Hash;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::{Range, RangeInclusive},
};

/// The terms of one record. It is filled without access to the builder, which stays searchable.
pub struct IndexedRecord {
    seed: [u8; 32],
    /// Term hashes and indexes.
    postings: Vec<(u32, u32)>,
    /// Sorted by origin.
    counts: Vec<(Origin, Count, EventTimes)>,
    weight: u64,
}

/// The indexes of some entries of a record, and the times that their events name.
type EventTimes = Vec<(u32, u64)>;

impl IndexedRecord {
    /// Adds a key by which [`crate::records_with_key`] finds the record.
    pub fn add_key(&mut self, key: &[u8]) {
        self.postings.push((crate::keys::hash(&self.seed, key), 0));
    }

    /// Adds an entry.
    pub fn add(&mut self, entry: EntryView) {
        let event = entry.event();
        self.add_event(entry, event.as_deref());
    }

    /// Adds an entry whose `data` is decoded already, or whose parts are reassembled.
    pub fn add_event(&mut self, entry: EntryView, event: Option<&[u8]>) {
        let fields = Fields::indexed(&entry, event);
        let posting = |term: Term<'_>| (term.hash(&self.seed), entry.index);
        self.postings.extend(terms(&entry, event, &fields).map(posting));
        if entry.parts.is_some() {
            // Once its parts are pruned, the entry matches by the fields that it carries.
            let carried = Fields::indexed(&entry, None);
            self.postings.extend(terms(&entry, None, &carried).map(posting));
            if event.is_none() || carried.time_ms.is_some_and(|time| fields.time_ms != Some(time)) {
                self.postings.push(posting(Term::UNINDEXED));
            }
        }
        self.weight += 4 + entry.size.unwrap_or(0) / 1_024;
        let origin = (entry.topic, entry.sender);
        let at =
            self.counts.binary_search_by(|(other, ..)| other.cmp(&origin)).unwrap_or_else(|at| {
                self.counts.insert(at, (origin, Count::NONE, Vec::new()));
                self.weight += 8;
                at
            });
        let (_, count, times) = &mut self.counts[at];
        count.add(Count::at(entry.time_ms, 1));
        times.extend(fields.time_ms.map(|time_ms| (entry.index, time_ms)));
    }
}

/// Indexes a range of records that grows at either end.
pub struct Builder {
    extent: Extent,
    records: BTreeMap<u64, IndexedRecord>,
    weight: u64,
}

impl Builder {
    /// An empty range before this sequence. `seed` must be random.
    #[must_use]
    pub const fn new(start: u64, seed: [u8; 32]) -> Self {
        let extent = Extent { start, end: start, tip: None, holes: BTreeSet::new(), seed };
        Self { extent, records: BTreeMap::new(), weight: 0 }
    }

    /// An empty record for [`Self::push`].
    #[must_use]
    pub const fn record(&self) -> IndexedRecord {
        IndexedRecord {
            seed: self.extent.seed,
            postings: Vec::new(),
            counts: Vec::new(),
            weight: 0,
        }
    }

    /// Adds the record just before or after the range. Without a chain hash it becomes a hole.
    pub fn push(&mut self, sequence: u64, chain_hash: Option<Hash>, mut record: IndexedRecord) {
        let extent = &mut self.extent;
        (extent.start, extent.end) = (extent.start.min(sequence), extent.end.max(sequence + 1));
        self.weight += 1 + record.weight;
        let Some(chain_hash) = chain_hash else {
            extent.holes.insert(sequence);
            return;
        };
        extent.tip = extent.tip.max(Some((sequence, chain_hash)));
        if !record.postings.is_empty() {
            record
                .postings
                .sort_unstable_by_key(|&(hash, at)| u64::from(hash) << 32 | u64::from(at));
            record.postings.dedup();
            record.postings.shrink_to_fit();
            record.counts.shrink_to_fit();
            self.records.insert(sequence, record);
        }
    }

    /// A measure of its memory and of the work to build it again: 1 for an empty record, and about
    /// 4 for an entry.
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.weight
    }

    /// The bytes of its [`crate::Summary`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (mut sources, mut times) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (&sequence, record) in &self.records {
            for (origin, count, own) in &record.counts {
                sources.entry(origin).or_default().push((sequence, *count));
                let timed = |&(index, time_ms)| (Cursor { sequence, index }, time_ms);
                times.entry(origin).or_default().extend(own.iter().map(timed));
            }
        }
        summary::write(&self.extent, &self.sorted_postings(), sources, &times)
    }

    /// All postings, by hash and position.
    fn sorted_postings(&self) -> Vec<(u32, Cursor)> {
        let mut sorted =
            Vec::with_capacity(self.records.values().map(|it| it.postings.len()).sum());
        for (&sequence, record) in &self.records {
            sorted.extend(
                record.postings.iter().map(|&(hash, index)| (hash, Cursor { sequence, index })),
            );
        }
        sorted.sort_by_key(|(hash, _)| *hash);
        sorted
    }
}

impl Part for Builder {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        let mut found = Vec::new();
        for (&sequence, IndexedRecord { postings, .. }) in self.records.range(records.clone()) {
            let own = postings[postings.partition_point(|it| it.0 < hash)..].iter();
            found.extend(
                own.take_while(|it| it.0 == hash).map(|&(_, index)| Cursor { sequence, index }),
            );
        }
        Ok(found)
    }

    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()> {
        let counts = self.records.range(records.clone()).flat_map(|(_, record)| &record.counts);
        counts.for_each(|(origin, count, _)| census.add(origin, *count));
        Ok(())
    }

    fn is_current(&self) -> bool {
        true
    }

    fn event_times(
        &self,
        records: &RangeInclusive<u64>,
        period: &Range<u64>,
        visit: &mut dyn FnMut(&Origin, Cursor, u64),
    ) -> io::Result<()> {
        for (&sequence, record) in self.records.range(records.clone()) {
            for (origin, _, times) in &record.counts {
                for &(index, time_ms) in times.iter().filter(|(_, time)| period.contains(time)) {
                    visit(origin, Cursor { sequence, index }, time_ms);
                }
            }
        }
        Ok(())
    }
}
