//! The ledger as the index sees it.

use crate::runtime::handle::{NodeHandle, Unreadable};
use cretoai_entry::EntryView;
use cretoai_types::{Hash, Sequence};

/// The records from which the index is derived.
pub(crate) trait Source {
    /// The first and the last sequence that the node holds; nothing once it stops.
    fn held(&self) -> Option<(u64, u64)>;
    /// Whether the disk has room for indexing older records.
    fn has_space(&self) -> bool;
    /// Whether the node rejects payloads for lack of space.
    fn is_full(&self) -> bool;
    /// As [`NodeHandle::entries`].
    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable>;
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

    fn read(
        &self,
        sequence: u64,
        wanted: Option<&[u32]>,
        each: &mut dyn FnMut(EntryView),
    ) -> Result<Option<Hash>, Unreadable> {
        self.entries(Sequence(sequence), wanted, each)
    }
}
