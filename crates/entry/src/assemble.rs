//! Reassembly of large events for a reader that goes through payloads in order.

use crate::{Content, Entry, MAX_EVENT_BYTES, Part, sha256};
use cretoai_types::Hash;
use std::collections::VecDeque;

/// The most bytes of parts that wait for their entries. Failed requests leave parts that no entry
/// claims, so the oldest are dropped beyond this.
const BUFFERED: usize = 8 * MAX_EVENT_BYTES;

/// The event of an entry cannot be reassembled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingPart {
    /// The part with this payload id was not added.
    #[error("part {0} of the event is missing")]
    Absent(Hash),
    /// The parts do not add up to the event.
    #[error("the parts do not match the size and SHA-256 of the entry")]
    Mismatch,
}

/// Buffers parts until their entry arrives.
#[derive(Debug, Default)]
pub struct Assembler {
    parts: VecDeque<(Hash, Vec<u8>)>,
    bytes: usize,
}

impl Assembler {
    /// Buffers the part that has this payload id.
    pub fn add(&mut self, id: Hash, part: Part) {
        self.bytes += part.data.len();
        self.parts.push_back((id, part.data));
        while self.bytes > BUFFERED
            && let Some((_, oldest)) = self.parts.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }

    /// The event of an entry, or `None` if the ledger holds only its digest. Consumes its parts.
    ///
    /// # Errors
    /// [`MissingPart`].
    pub fn event(&mut self, entry: &Entry) -> Result<Option<Vec<u8>>, MissingPart> {
        let (size, ids) = match &entry.content {
            Content::Inline(event) => return Ok(Some(event.clone())),
            Content::Withheld => return Ok(None),
            Content::Parts { size, ids } => (*size, ids),
        };
        let mut event = Vec::new();
        for id in ids {
            let at = self.parts.iter().rposition(|(buffered, _)| buffered == id);
            let (_, data) =
                at.and_then(|at| self.parts.remove(at)).ok_or(MissingPart::Absent(*id))?;
            self.bytes -= data.len();
            event.extend(data);
        }
        let is_intact = event.len() == size && sha256(&event) == entry.digest;
        is_intact.then_some(Some(event)).ok_or(MissingPart::Mismatch)
    }
}
