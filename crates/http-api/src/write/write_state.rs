//! The progress of one request of a log shipper, which a retry can continue. It holds ids, and
//! nothing of an event.
//!
//! Each event is stored as an *entry*, and a large one also as *parts* before it. Each of these is
//! one *payload* of the ledger. Payloads are submitted in groups, called *windows*, one at a time.
//! A window is *open* until the backend *settles* it by reporting which payloads were stored.
//!
//! The state changes in this cycle:
//!
//! 1. `open` notes a window that was just submitted.
//! 2. The backend settles the window's `Submission`, which may be after the request has ended.
//! 3. The next call of `unsettled` moves the ids of the stored payloads into the state, and closes
//!    the window. That call may come from the request, from its retry, or from the table of
//!    retries.

use crate::backend::submission::Submission;
use cretoai_types::Hash;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The approximate memory for the id of one entry or part, and for its slot in an open window.
pub(crate) const SLOT_BYTES: usize = 96;

/// One payload of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The entry of the event at this position.
    Entry(usize),
    /// A part of the event at this position, by its number.
    Part(usize, usize),
}

/// The payloads of a write that are stored, and the window whose outcome is open.
#[derive(Debug)]
pub(crate) struct WriteState {
    /// The random seed of the request id, which each entry of the request carries. It is used only
    /// if the request has no idempotency key. A retry keeps it, so that the entries of both
    /// attempts form one request.
    pub(crate) key: [u8; 16],
    /// Whether the metrics have counted the events.
    pub(crate) is_counted: bool,
    /// The id of each stored entry, by the position of its event.
    entries: Vec<Option<Hash>>,
    /// The id of each stored part, by the position of its event and its number.
    parts: BTreeMap<(usize, usize), Hash>,
    /// The open window: its payloads, and the handle on which the backend reports their outcome.
    open: Option<(Vec<Slot>, Submission)>,
    /// When the last window was settled.
    settled_at: Option<Instant>,
}

impl Default for WriteState {
    fn default() -> Self {
        Self {
            key: rand::random(),
            is_counted: false,
            entries: Vec::new(),
            parts: BTreeMap::new(),
            open: None,
            settled_at: None,
        }
    }
}

impl WriteState {
    /// Returns the id of a payload, if it is stored.
    pub(crate) fn id(&self, slot: Slot) -> Option<Hash> {
        match slot {
            Slot::Entry(position) => self.entries.get(position).copied().flatten(),
            Slot::Part(position, number) => self.parts.get(&(position, number)).copied(),
        }
    }

    /// Returns the ids of the stored entries, in the order of their events.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Hash> {
        self.entries.iter().flatten().copied()
    }

    /// Returns the ids of the stored parts of one event, in their order.
    pub(crate) fn parts(&self, position: usize) -> Vec<Hash> {
        self.parts.range((position, 0)..(position + 1, 0)).map(|(_, id)| *id).collect()
    }

    /// Records which of these payloads are stored. `ids` has one item for each slot, which is
    /// `None` for a payload that is not stored.
    pub(crate) fn record(&mut self, slots: &[Slot], ids: impl Iterator<Item = Option<Hash>>) {
        for (slot, id) in slots.iter().zip(ids).filter_map(|(slot, id)| Some((*slot, id?))) {
            match slot {
                Slot::Entry(position) => {
                    self.entries.resize(self.entries.len().max(position + 1), None);
                    self.entries[position] = Some(id);
                }
                Slot::Part(position, number) => {
                    self.parts.insert((position, number), id);
                }
            }
        }
    }

    /// Records a submitted window. No other may be open.
    pub(crate) fn open(&mut self, slots: Vec<Slot>, submission: Submission) {
        self.open = Some((slots, submission));
    }

    /// Records the open window if it is settled. Returns its submission if it is not.
    pub(crate) fn unsettled(&mut self) -> Option<Submission> {
        let (slots, submission) = self.open.take()?;
        let Some(settlement) = submission.settlement() else {
            // The window is still open, so it is put back.
            return Some(self.open.insert((slots, submission)).1.clone());
        };

        self.record(&slots, settlement.ids.iter().copied());
        self.settled_at = Some(settlement.at);
        None
    }

    pub(crate) const fn settled_at(&self) -> Option<Instant> {
        self.settled_at
    }

    /// Returns true if nothing is stored or open, so that a retry can start from the beginning.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.parts.is_empty() && self.open.is_none()
    }

    /// Returns the approximate memory that the state takes, now or once its open window is settled.
    pub(crate) fn bytes(&self) -> usize {
        let open = self.open.as_ref().map_or(0, |(slots, _)| slots.len());
        self.entries.capacity() * size_of::<Option<Hash>>() + (self.parts.len() + open) * SLOT_BYTES
    }
}
