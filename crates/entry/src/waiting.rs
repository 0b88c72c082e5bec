//! Reassembly for the readers of an extract, which account for every part.

use crate::{Assembler, Content, Entry, MAX_EVENT_BYTES, MissingPart, Part};
use cretoai_types::Hash;
use std::collections::VecDeque;

/// The most bytes of parts that wait for their entries. All verifiers have the same limits.
const MAX_BYTES: usize = 8 * MAX_EVENT_BYTES;
/// Bounds the search for a part, and the memory of tiny ones.
const MAX_PARTS: usize = 8192;

/// The parts that no entry has claimed, each with a value of the caller. Unlike an [`Assembler`],
/// it drops none by itself.
#[derive(Clone, Debug)]
pub struct WaitingParts<T> {
    parts: VecDeque<(Hash, Part, T)>,
    bytes: usize,
}

impl<T> Default for WaitingParts<T> {
    fn default() -> Self {
        Self { parts: VecDeque::new(), bytes: 0 }
    }
}

impl<T> WaitingParts<T> {
    /// Adds the part that has this payload id. Returns the oldest parts that no longer fit.
    pub fn add(&mut self, id: Hash, part: Part, value: T) -> Vec<(Part, T)> {
        self.bytes += part.data.len();
        self.parts.push_back((id, part, value));
        let mut evicted = Vec::new();
        while self.bytes > MAX_BYTES || self.parts.len() > MAX_PARTS {
            evicted.extend(self.pop_oldest());
        }
        evicted
    }

    /// Removes the part that has waited longest.
    pub fn pop_oldest(&mut self) -> Option<(Part, T)> {
        let (_, part, value) = self.parts.pop_front()?;
        self.bytes -= part.data.len();
        Some((part, value))
    }

    /// As [`Assembler::event`], but the parts of an incomplete event keep waiting.
    ///
    /// # Errors
    /// [`MissingPart`].
    pub fn event(&mut self, entry: &Entry) -> Result<Option<Vec<u8>>, MissingPart> {
        let mut assembler = Assembler::default();
        let Content::Parts { ids, .. } = &entry.content else { return assembler.event(entry) };
        for (id, part, _) in self.parts.iter().filter(|(id, ..)| ids.contains(id)) {
            assembler.add(*id, part.clone());
        }
        let event = assembler.event(entry)?;
        self.parts.retain(|(id, ..)| !ids.contains(id));
        self.bytes = self.parts.iter().map(|(_, part, _)| part.data.len()).sum();
        Ok(event)
    }
}
