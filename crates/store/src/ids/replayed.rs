//! Caches the payload ids of new segments until their id file is written.
//!
//! The replay that verifies a new segment computes every id. Keeping them saves the id file a
//! second pass, which would hash every event again. They are only a cache: after a restart, or if
//! too many wait, the id file is built from the segment.

use super::file::{Entry, short_hash};
use crate::sync::lock;
use cretoai_archive::Taken;
use cretoai_types::{Outcome, Sequence};
use std::sync::Mutex;

/// Indexing is not deferred once this many ids wait, and no further ones are kept.
const MAX_ENTRIES: usize = 1 << 19;

/// The executed payloads of consecutive records, in their order.
pub(crate) struct ReplayedIds {
    first: Sequence,
    last: Sequence,
    entries: Vec<Entry>,
}

impl ReplayedIds {
    pub(crate) const fn new(first: Sequence, last: Sequence) -> Self {
        Self { first, last, entries: Vec::new() }
    }

    /// Adds the payloads of the next frame.
    pub(crate) fn add(&mut self, frame: &Taken) {
        let (sequence, first, ids, outcomes) = match (&frame.vertex, &frame.unsigned) {
            (Some(signed), _) => {
                (signed.sequence, signed.first, signed.vertex.payload_ids(), &signed.outcomes)
            }
            (_, Some(unsigned)) => {
                (unsigned.sequence, unsigned.first, &unsigned.payload_ids[..], &unsigned.outcomes)
            }
            (None, None) => return,
        };

        for (index, (id, outcome)) in (first..).zip(ids.iter().zip(outcomes)) {
            if *outcome == Outcome::Executed || planted!(ReplayListsAllOutcomes) {
                self.entries.push(Entry { hash: short_hash(id), sequence, index });
            }
        }
    }
}

/// The ids that wait for their id file.
#[derive(Default)]
pub(crate) struct ReplayCache(Mutex<Option<ReplayedIds>>);

impl ReplayCache {
    /// Keeps the ids of a segment that was just registered, if they continue those that wait.
    pub(crate) fn keep(&self, mut new: ReplayedIds) {
        match &mut *lock(&self.0) {
            Some(cached)
                if cached.last.next() == new.first && cached.entries.len() < MAX_ENTRIES =>
            {
                cached.last = new.last;
                cached.entries.append(&mut new.entries);
            }
            Some(_) => {}
            none => *none = Some(new),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        lock(&self.0).as_ref().is_some_and(|cached| cached.entries.len() >= MAX_ENTRIES)
    }

    /// Removes the cached ids of the records from `first` on, at most up to `last`. Returns them
    /// with the last record that they cover. The ids of earlier records are dropped.
    pub(super) fn take(&self, first: Sequence, last: Sequence) -> Option<(Vec<Entry>, Sequence)> {
        let mut slot = lock(&self.0);
        let mut cached =
            slot.take_if(|cached| cached.first <= first).filter(|cached| first <= cached.last)?;

        let last = last.min(cached.last);
        let end = cached.entries.partition_point(|entry| entry.sequence <= last);
        let later = cached.entries.split_off(end);
        if last < cached.last {
            *slot = Some(ReplayedIds { first: last.next(), last: cached.last, entries: later });
        }

        cached.entries.retain(|entry| entry.sequence >= first);
        Some((cached.entries, last))
    }
}
