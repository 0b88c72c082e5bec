//! Reads the snapshots that the consensus log has kept.

use super::Chain;
use crate::{
    error::StorageError,
    schema::{CONSENSUS, keys::SNAPSHOT_PREFIX},
};
use cretoai_types::{REMEMBERED_MS, Snapshot, decode};
use rocksdb::{Direction, IteratorMode};

/// Whether no payload that executed before a snapshot can come again after `time_ms`.
pub(crate) const fn is_served(snapshot: &Snapshot, time_ms: u64) -> bool {
    snapshot.state.time_ms.saturating_add(REMEMBERED_MS) < time_ms
}

impl Chain {
    /// All snapshots, the oldest first.
    pub(crate) fn snapshots(&self) -> Result<Vec<Snapshot>, StorageError> {
        let mut found = Vec::new();
        let from = IteratorMode::From(SNAPSHOT_PREFIX, Direction::Forward);
        for entry in self.db.rocks.iterator_cf(&self.db.family(CONSENSUS)?, from) {
            let (key, bytes) = entry.map_err(|e| self.db.failed(e))?;
            if !key.starts_with(SNAPSHOT_PREFIX) {
                break;
            }
            found.push(decode(&bytes).map_err(|e| self.db.unreadable(&e))?);
        }
        Ok(found)
    }

    /// The newest snapshot that may be served when the chain's time is `time_ms`.
    pub(crate) fn served_snapshot(&self, time_ms: u64) -> Result<Option<Snapshot>, StorageError> {
        let mut held = self.snapshots()?;
        let served = held.iter().rposition(|snapshot| is_served(snapshot, time_ms));
        Ok(served.map(|served| held.swap_remove(served)))
    }

    /// The newest snapshot, if there is one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn newest_snapshot(&self) -> Result<Option<Snapshot>, StorageError> {
        self.served_snapshot(u64::MAX)
    }
}
