//! Pauses pruning by age after the wall clock has leapt or the node was down.
//!
//! A clock that is set ahead makes every record look old, and after a restart a node cannot tell
//! that from downtime. Time that the monotonic clock did not see pass therefore pauses pruning for
//! as long again, up to a day. The row `retention/clock` in `consensus` carries the pause across
//! restarts.

use crate::{CONSENSUS, Storage, StorageError, consensus::votes::STATE};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{ChainState, encode};
use rocksdb::WriteBatch;
use std::time::Duration;

const KEY: &[u8] = b"retention/clock";
/// The interval between writes of the row, and the unobserved time that starts a pause.
const SAVE_MS: u64 = 60_000;
const GAP_MS: u64 = 10 * SAVE_MS;
/// Enough for somebody to respond to an alert.
const MAX_PAUSE_MS: u64 = 86_400_000;

#[derive(Clone, Copy, BorshSerialize, BorshDeserialize)]
struct Reading {
    wall_ms: u64,
    pause_ms: u64,
}

/// Compares the wall clock with the time that a node has been running.
pub struct RetentionClock {
    last: Reading,
    saved_ms: u64,
}

impl RetentionClock {
    /// Continues from the stored reading, or else from the newest record. Call it before the node
    /// decides anything.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(storage: &Storage, wall_ms: u64) -> Result<Self, StorageError> {
        let wall_ms = storage.get::<ChainState>(CONSENSUS, STATE)?.map_or(wall_ms, |it| it.time_ms);
        let last = storage.get(CONSENSUS, KEY)?.unwrap_or(Reading { wall_ms, pause_ms: 0 });
        Ok(Self { last, saved_ms: 0 })
    }

    /// Notes the wall clock, `elapsed` monotonic time after the last call. Returns the rest of the
    /// pause.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn tick(
        &mut self,
        storage: &Storage,
        wall_ms: u64,
        elapsed: Duration,
    ) -> Result<Duration, StorageError> {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let gap_ms = wall_ms.saturating_sub(self.last.wall_ms).saturating_sub(elapsed_ms);
        let mut pause_ms = self.last.pause_ms.saturating_sub(elapsed_ms);
        if gap_ms > GAP_MS {
            pause_ms = pause_ms.saturating_add(gap_ms).min(MAX_PAUSE_MS);
            let (gap_seconds, pause_seconds) = (gap_ms / 1_000, pause_ms / 1_000);
            tracing::warn!(
                gap_seconds,
                pause_seconds,
                "the clock leapt or the node was down: pausing pruning by age"
            );
        }
        self.last = Reading { wall_ms, pause_ms };
        if wall_ms.abs_diff(self.saved_ms) >= SAVE_MS {
            let mut batch = WriteBatch::default();
            storage.put(&mut batch, CONSENSUS, KEY, &encode(&self.last))?;
            storage.commit_alike(batch)?;
            self.saved_ms = wall_ms;
        }
        Ok(Duration::from_millis(pause_ms))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{StorageOptions, StoreMetrics};
    use std::sync::Arc;

    #[test]
    fn unobserved_time_pauses_pruning_across_restarts_until_it_has_run_out() {
        let directory = tempfile::tempdir().unwrap();
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        let storage = Storage::open(directory.path(), options, metrics).unwrap();
        // In hours: the wall clock, the time that the node ran, and the pause.
        for (wall, ran, pause) in [
            (100, 0, 0),
            (150, 50, 0),
            (152, 0, 2),
            (154, 2, 0),
            (9_000, 1, 24),
            (9_010, 10, 14),
            (170, 14, 0),
        ] {
            let mut restarted = RetentionClock::load(&storage, wall * 3_600_000).unwrap();
            let left = restarted.tick(&storage, wall * 3_600_000, Duration::from_hours(ran));
            assert_eq!(left.unwrap(), Duration::from_hours(pause), "at {wall} h");
        }
    }
}
