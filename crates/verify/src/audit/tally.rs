//! Counts the entries of an extract, in memory that does not grow with their number.

use super::test_events::TestSearch;
use crate::{
    anchor::Anchor,
    extract::{ExtractRow, Scope},
};
use cretoai_entry::{Content, Metadata, Stored, WaitingParts, is_file_entry};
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

/// The records that executed a payload. Observers anchor only those.
#[derive(Clone, Debug, Default)]
pub(super) struct Heads {
    /// The last one before the period.
    pub(super) before: Option<Sequence>,
    /// The times of the first and the last one in the period.
    inside: Option<(u64, u64)>,
    idle: (u64, u64),
}

impl Heads {
    pub(super) fn add(&mut self, Anchor { sequence, time_ms, .. }: Anchor, scope: &Scope) {
        if time_ms < scope.since_ms {
            self.before = Some(sequence);
        } else if scope.until_ms.is_none_or(|until| time_ms < until) {
            let (_, last_ms) = self.inside.get_or_insert((time_ms, time_ms));
            self.idle = longer(self.idle, (std::mem::replace(last_ms, time_ms), time_ms));
        }
    }

    /// The earliest of the longest intervals without such a record, within a period.
    pub(super) fn longest_idle(&self, (start, end): (u64, u64)) -> (u64, u64) {
        self.inside.map_or((start, end), |(first_ms, last_ms)| {
            longer(longer((start, first_ms), self.idle), (last_ms, end))
        })
    }
}

/// The payloads between two anchors, which are all first covered at the same time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) last: Sequence,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    pub(super) entries: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) entries: u64,
    /// Those of the entries that describe imported files.
    pub(super) file_entries: u64,
    pub(super) withheld: u64,
    /// The large events that cannot be reassembled from the parts in the extract.
    pub(super) incomplete: u64,
    pub(super) parts: WaitingParts<()>,
    pub(super) test_events: TestSearch,
    /// In order of their first entries.
    pub(super) senders: Vec<Sender>,
    positions: BTreeMap<String, usize>,
    pub(super) runs: Vec<Run>,
}

impl Tally {
    /// The entries that are not known to be file entries.
    pub(super) const fn events(&self) -> u64 {
        self.entries - self.file_entries
    }

    pub(super) fn add(&mut self, row: &ExtractRow, anchored: &BTreeSet<Sequence>) {
        let (id, last, time_ms, data) = match row {
            ExtractRow::Payload(row) => (row.id, row.sequence, row.time_ms, Some(&row.data[..])),
            ExtractRow::Erased(row) => (row.id, row.sequence, row.time_ms, None),
        };
        let to_ms = time_ms.saturating_add(1);
        let stored = data.and_then(cretoai_entry::read);
        // Nothing shows that an erased payload was only a part, so it counts as an entry.
        let entries = u64::from(!matches!(stored, Some(Stored::Part(_))));
        self.entries += entries;
        match self.runs.last_mut() {
            Some(run) if anchored.range(run.last..).next().is_none_or(|next| last <= *next) => {
                (run.last, run.to_ms, run.entries) = (last, to_ms, run.entries + entries);
            }
            _ => self.runs.push(Run { last, from_ms: time_ms, to_ms, entries }),
        }
        self.test_events.has_erased |= data.is_none();
        let Some(data) = data else { return };
        let entry = match stored {
            Some(Stored::Entry(entry)) => entry,
            Some(Stored::Part(part)) => {
                self.parts.add(id, part, ());
                return;
            }
            None => return self.test_events.add(time_ms, &Metadata::default(), data),
        };
        self.withheld += u64::from(matches!(entry.content, Content::Withheld));
        if matches!(entry.content, Content::Parts { .. }) {
            self.test_events.has_skipped = true;
            match self.parts.event(&entry) {
                Ok(event) => {
                    self.file_entries += u64::from(event.as_deref().is_some_and(is_file_entry));
                }
                Err(_) => self.incomplete += 1,
            }
        }
        let data = if let Content::Inline(data) = &entry.content { &data[..] } else { &[] };
        self.file_entries += u64::from(is_file_entry(data));
        self.test_events.add(time_ms, &entry.metadata, data);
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
