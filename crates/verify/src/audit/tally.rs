//! Counts the entries of an extract, in memory that does not grow with their number.

use crate::extract::Extracted;
use cretoai_entry::Stored;
use cretoai_types::Sequence;
use std::collections::{BTreeMap, BTreeSet};

/// Entries of further senders count only towards the total.
const MAX_SENDERS: usize = 1_000;

#[derive(Clone, Debug)]
pub(super) struct Sender {
    pub(super) name: String,
    pub(super) entries: u64,
    first_ms: u64,
    last_ms: u64,
    silence: (u64, u64),
}

impl Sender {
    /// The earliest of the longest intervals without an entry, within a period.
    pub(super) fn longest_silence(&self, (start, end): (u64, u64)) -> (u64, u64) {
        longer(longer((start, self.first_ms), self.silence), (self.last_ms, end))
    }
}

const fn longer(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    if b.1.saturating_sub(b.0) > a.1.saturating_sub(a.0) { b } else { a }
}

/// The payloads between two anchors, which are all first covered at the same time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) last: Sequence,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) entries: u64,
    /// In order of their first entries.
    pub(super) senders: Vec<Sender>,
    positions: BTreeMap<String, usize>,
    pub(super) runs: Vec<Run>,
}

impl Tally {
    pub(super) fn add(&mut self, payload: &Extracted, anchored: &BTreeSet<Sequence>) {
        let (last, time_ms) = (payload.sequence, payload.time_ms);
        let to_ms = time_ms.saturating_add(1);
        match self.runs.last_mut() {
            Some(run) if anchored.range(run.last..).next().is_none_or(|next| last <= *next) => {
                (run.last, run.to_ms) = (last, to_ms);
            }
            _ => self.runs.push(Run { last, from_ms: time_ms, to_ms }),
        }
        let stored = cretoai_entry::read(&payload.data);
        self.entries += u64::from(!matches!(stored, Some(Stored::Part(_))));
        let Some(Stored::Entry(entry)) = stored else { return };
        let name = entry.metadata.sender;
        if let Some(sender) = self.positions.get(&name).map(|nth| &mut self.senders[*nth]) {
            sender.silence = longer(sender.silence, (sender.last_ms, time_ms));
            (sender.entries, sender.last_ms) = (sender.entries + 1, time_ms);
        } else if self.senders.len() < MAX_SENDERS {
            self.positions.insert(name.clone(), self.senders.len());
            let (first_ms, last_ms, silence) = (time_ms, time_ms, (time_ms, time_ms));
            self.senders.push(Sender { name, entries: 1, first_ms, last_ms, silence });
        }
    }
}
