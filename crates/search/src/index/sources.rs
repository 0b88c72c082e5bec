//! Counts of entries by topic, sender and time.

use crate::{Fields, Mapping, Search};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::{Bucket, EntryView, Source, SourceList};
use std::{collections::BTreeMap, num::NonZeroU64};

/// The most sources, and the most buckets, in a result.
const MAX_ROWS: usize = 1_000;

/// A topic and a sender.
pub(crate) type Origin = (String, Option<String>);

/// Some entries of one origin.
#[derive(Clone, Copy, Debug, BorshSerialize, BorshDeserialize)]
pub(crate) struct Count {
    pub(crate) entries: u64,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    /// The size of their events, if it is known. A summary stores it in a block of its own.
    #[borsh(skip)]
    pub(crate) bytes: Option<u64>,
}

impl Count {
    pub(crate) const NONE: Self =
        Self { entries: 0, first_ms: u64::MAX, last_ms: 0, bytes: Some(0) };

    pub(crate) const fn at(time_ms: u64, entries: u64, bytes: Option<u64>) -> Self {
        Self { entries, first_ms: time_ms, last_ms: time_ms, bytes }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.entries += other.entries;
        self.bytes = self.bytes.zip(other.bytes).map(|(own, other)| own + other);
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

/// Adds up the entries of a search's topics and sender. The order of additions has no effect.
///
/// If the search has a period of event times, all times in the result are those of events.
pub struct Census<'a> {
    pub(crate) search: &'a Search,
    interval_ms: Option<NonZeroU64>,
    sources: BTreeMap<Origin, Count>,
    buckets: BTreeMap<u64, u64>,
    truncated: bool,
}

impl<'a> Census<'a> {
    /// With an interval, it also makes a histogram.
    #[must_use]
    pub const fn new(search: &'a Search, interval_ms: Option<NonZeroU64>) -> Self {
        Self {
            search,
            interval_ms,
            sources: BTreeMap::new(),
            buckets: BTreeMap::new(),
            truncated: false,
        }
    }

    pub(crate) fn wants(&self, (topic, sender): &Origin) -> bool {
        self.search.has_topic(topic)
            && (self.search.sender.is_none() || self.search.sender == *sender)
    }

    pub(crate) fn bucket(&self, time_ms: u64) -> Option<u64> {
        self.interval_ms.map(|interval| time_ms - time_ms % interval)
    }

    /// Adds entries that lie in one bucket.
    pub(crate) fn add(&mut self, origin: &Origin, count: Count) {
        if !self.wants(origin) {
            return;
        }
        match self.sources.get_mut(origin) {
            Some(total) => total.add(count),
            None => drop(self.sources.insert(origin.clone(), count)),
        }
        if let Some(bucket) = self.bucket(count.first_ms) {
            *self.buckets.entry(bucket).or_default() += count.entries;
        }
        self.truncate();
    }

    fn truncate(&mut self) {
        self.truncated |= self.sources.len() > MAX_ROWS && self.sources.pop_last().is_some();
        self.truncated |= self.buckets.len() > MAX_ROWS && self.buckets.pop_first().is_some();
    }

    /// Adds an entry that is not indexed.
    pub fn add_entry(&mut self, entry: EntryView) {
        let time_ms = self.search.event.period().map_or(Some(entry.time_ms), |period| {
            Fields::of(&entry, Mapping::default()).time_ms.filter(|time| period.contains(time))
        });
        if let Some(time_ms) = time_ms {
            // The index has no sizes by event time, and a count must not depend on what is indexed.
            let bytes = self.search.event.period().is_none().then_some(entry.size.unwrap_or(0));
            self.add(&(entry.topic, entry.sender), Count::at(time_ms, 1, bytes));
        }
    }

    /// Adds the result of the same search in other records.
    pub fn merge(&mut self, other: SourceList) {
        self.truncated |= other.truncated;
        for Source { topic, sender, entries, bytes, first_ms, last_ms } in other.sources {
            self.sources.entry((topic, sender)).or_insert(Count::NONE).add(Count {
                entries,
                first_ms,
                last_ms,
                bytes,
            });
            self.truncate();
        }
        for Bucket { time_ms, entries } in other.histogram {
            *self.buckets.entry(time_ms).or_default() += entries;
            self.truncate();
        }
    }

    /// The counts.
    #[must_use]
    pub fn finish(self) -> SourceList {
        let source = |((topic, sender), Count { entries, first_ms, last_ms, bytes })| Source {
            bytes,
            topic,
            sender,
            entries,
            first_ms,
            last_ms,
        };
        SourceList {
            sources: self.sources.into_iter().map(source).collect(),
            histogram: self
                .buckets
                .into_iter()
                .map(|(time_ms, entries)| Bucket { time_ms, entries })
                .collect(),
            expected: Vec::new(),
            clients: Vec::new(),
            from: self.search.from,
            to: self.search.to,
            complete: true,
            truncated: self.truncated,
            warning: None,
        }
    }
}
