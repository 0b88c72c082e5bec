//! The masks that the node applies to every read of content.

use super::Node;
use crate::{
    runtime::handle::{NodeHandle, Unreadable},
    sync::lock,
};
use cretoai_erasure::Masks;
use cretoai_store::Flag;
use cretoai_types::Sequence;
use std::sync::{Arc, atomic::Ordering};

impl Node {
    /// Whether the node began without records, and has not caught up since.
    pub(super) fn is_joining(&self) -> Result<bool, Unreadable> {
        if !self.is_synced.load(Ordering::Acquire) {
            let storage = self.store.storage();
            if storage.database().flag(Flag::InitialSync)? && !lock(&self.snapshot).has_caught_up()
            {
                return Ok(true);
            }
            storage.database().set_flag(Flag::InitialSync, false)?;
            self.is_synced.store(true, Ordering::Release);
        }
        Ok(false)
    }

    /// Returns the current masks, and the first record that they cover. A backfill may add earlier
    /// records at any time, and callers must treat those as absent.
    pub(super) fn current_masks(&self) -> Result<(Arc<Masks>, Sequence), Unreadable> {
        // A node that replays the chain gets each entry before its order.
        if self.is_joining()? {
            return Err(Unreadable::Syncing);
        }
        let storage = self.store.storage();
        let (newest, first) = (lock(&self.snapshot).sequence, self.first());
        let masks = storage.erasure().masks(&self.genesis, first, newest)?;
        if let Some(last) = masks.orders().last() {
            self.metrics.last_erasure_order.set((last.recorded_ms / 1_000).cast_signed());
        }
        Ok((masks, first))
    }
}
