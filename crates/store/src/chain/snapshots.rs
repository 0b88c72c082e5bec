//! Reads the snapshots that the consensus log has kept.

use super::Chain;
use crate::{
    error::StorageError,
    schema::{CONSENSUS, keys::SNAPSHOT_PREFIX},
};
use cretoai_types::{REMEMBERED_MS, Snapshot, decode};
use rocksdb::{Direction, IteratorMode};

/// Returns true if `snapshot` may be served at the chain time `time_ms`, because no payload that
/// executed before it can be ordered again.
pub(crate) const fn is_served(snapshot: &Snapshot, time_ms: u64) -> bool {
    snapshot.state.time_ms.saturating_add(REMEMBERED_MS) < time_ms
}

impl Chain {
    /// Returns all snapshots, oldest first.
    pub(crate) fn snapshots(&self) -> Result<Vec<Snapshot>, StorageError> {
        let mut snapshots = Vec::new();
        let from = IteratorMode::From(SNAPSHOT_PREFIX, Direction::Forward);
        for entry in self.db.rocks.iterator_cf(&self.db.family(CONSENSUS)?, from) {
            let (key, bytes) = entry.map_err(|e| self.db.failed(e))?;
            if !key.starts_with(SNAPSHOT_PREFIX) {
                break;
            }
            snapshots.push(decode(&bytes).map_err(|e| self.db.unreadable(&e))?);
        }
        Ok(snapshots)
    }

    /// Returns the newest snapshot that may be served at the chain time `time_ms`.
    pub(crate) fn served_snapshot(&self, time_ms: u64) -> Result<Option<Snapshot>, StorageError> {
        let mut snapshots = self.snapshots()?;
        let served = snapshots.iter().rposition(|snapshot| is_served(snapshot, time_ms));
        Ok(served.map(|index| snapshots.swap_remove(index)))
    }

    /// Returns the newest snapshot, whether or not it may be served yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn newest_snapshot(&self) -> Result<Option<Snapshot>, StorageError> {
        self.served_snapshot(u64::MAX)
    }
}
