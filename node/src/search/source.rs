//! The ledger as the index sees it.

use crate::runtime::handle::{Lookup, NodeHandle, Unreadable};
use cretoai_entry::{EntryView, Tape, Tokens};
use cretoai_erasure::Masks;
use cretoai_search::assemble;
use cretoai_types::{Hash, Outcome, Payload, Sequence};
use std::sync::Arc;

/// Takes an entry, its event, and the tokens of that event if reading it has found them.
pub(crate) type VisitEvent<'a> = &'a mut dyn FnMut(&EntryView, Option<&[u8]>, Option<Tokens<'_>>);

/// The records from which the index is derived.
pub(crate) trait Source: Sync {
    /// The first and the last sequence that the node holds; nothing once it stops.
    fn held(&self) -> Option<(u64, u64)>;
    /// Whether the disk has room for indexing older records.
    fn has_space(&self) -> bool;
    /// Whether the node rejects payloads for lack of space.
    fn is_full(&self) -> bool;
    /// As [`NodeHandle::masks`].
    fn current_masks(&self) -> Result<Arc<Masks>, Unreadable>;
    /// As [`NodeHandle::entries`].
    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable>;
    /// All entries of a record, in any order, each with its event unless a part of it cannot be
    /// read. The views may lack `id` and `data`.
    fn events(&self, sequence: u64, each: VisitEvent<'_>) -> Result<Option<Hash>, Unreadable>;
    /// A payload that executed, unless it is pruned.
    fn payload(&self, id: Hash) -> Result<Option<Payload>, Unreadable>;
}

impl Source for &dyn NodeHandle {
    fn held(&self) -> Option<(u64, u64)> {
        let newest = *self.newest().borrow();
        Some((self.first().0.max(1), newest?.0))
    }

    fn has_space(&self) -> bool {
        self.has_headroom()
    }

    fn is_full(&self) -> bool {
        self.is_low_on_space()
    }

    fn current_masks(&self) -> Result<Arc<Masks>, Unreadable> {
        self.masks()
    }

    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable> {
        self.entries(Sequence(sequence), wanted, each)
    }

    fn events(&self, sequence: u64, each: VisitEvent<'_>) -> Result<Option<Hash>, Unreadable> {
        let (mut entry, mut tape, mut large) = (EntryView::default(), Tape::default(), Vec::new());
        let chain_hash = self.executed(Sequence(sequence), None, &mut |payload| match payload
            .parse_with_tokens(&mut entry, &mut tape)
        {
            Some(_) if entry.parts.is_some() => large.extend(payload.view()),
            Some((event, tokens)) => each(&entry, event.as_deref(), tokens),
            None => {}
        })?;
        for entry in large {
            // Without its event, the entry is a candidate of every search by fields.
            let event = assemble(&entry, |id| self.payload(id)).ok().flatten();
            each(&entry, event.as_deref(), None);
        }
        Ok(chain_hash)
    }

    fn payload(&self, id: Hash) -> Result<Option<Payload>, Unreadable> {
        Ok(match self.lookup(&id)? {
            Some(Lookup::Final { place, payload }) if place.outcome == Outcome::Executed => {
                Some(payload)
            }
            _ => None,
        })
    }
}
