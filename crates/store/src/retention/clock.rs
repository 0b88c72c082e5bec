//! Protects pruning by age from a wall clock that jumps forwards.
//!
//! A clock that is set ahead makes every record look old, and after a restart a node cannot tell
//! that from downtime. Time that the monotonic clock did not see pass therefore counts only after a
//! pause of as much running time again, up to a day. A later gap does not prolong a pause, but
//! waits for the next one, so a node that is often down still prunes. The row `retention/clock` in
//! `consensus` carries the pause across restarts.

use crate::{
    db::Database,
    error::StorageError,
    schema::{CONSENSUS, keys::STATE},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{ChainState, encode};
use rocksdb::WriteBatch;
use std::time::Duration;

const KEY: &[u8] = b"retention/clock";
/// The interval between writes of the row.
const SAVE_MS: u64 = 60_000;
/// A pause starts if the wall clock gains more than this on the monotonic clock.
const GAP_MS: u64 = 10 * SAVE_MS;
/// The longest pause: enough for an operator to respond to an alert.
const MAX_PAUSE_MS: u64 = 86_400_000;

/// The stored state of the clock.
#[derive(Clone, Copy, BorshSerialize, BorshDeserialize)]
struct Reading {
    /// The wall clock, without the gaps since the pause began.
    wall_ms: u64,
    /// The running time until the pause ends.
    pause_ms: u64,
}

/// Compares the wall clock with the time that a node has been running.
pub struct RetentionClock {
    last: Reading,
    trusted_ms: Option<u64>,
    saved_ms: u64,
}

impl RetentionClock {
    /// Continues from the stored reading, or else from the newest record. Call it before the node
    /// decides anything.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(db: &Database, wall_ms: u64) -> Result<Self, StorageError> {
        let wall_ms =
            db.get::<ChainState>(CONSENSUS, STATE)?.map_or(wall_ms, |state| state.time_ms);
        let last = db.get(CONSENSUS, KEY)?.unwrap_or(Reading { wall_ms, pause_ms: 0 });
        Ok(Self { last, trusted_ms: None, saved_ms: 0 })
    }

    /// Returns the time by which records may be pruned as of the last [`Self::tick`]: the wall
    /// clock without the gaps whose pause has not run out. After a restart within a pause it is
    /// unknown.
    #[must_use]
    pub const fn trusted_ms(&self) -> Option<u64> {
        self.trusted_ms
    }

    /// Records the wall clock `wall_ms`, read `elapsed` monotonic time after the previous call.
    /// Returns the remaining pause.
    ///
    /// # Errors
    /// When the store cannot be written.
    pub fn tick(
        &mut self,
        db: &Database,
        wall_ms: u64,
        elapsed: Duration,
    ) -> Result<Duration, StorageError> {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let advanced = |time_ms: u64| time_ms.saturating_add(elapsed_ms).min(wall_ms);
        let gap_ms = wall_ms - advanced(self.last.wall_ms);
        let observed_ms = if gap_ms > GAP_MS { wall_ms - gap_ms } else { wall_ms };

        let pause_ms = self.last.pause_ms.saturating_sub(elapsed_ms);
        self.last = Reading { wall_ms: observed_ms, pause_ms };
        self.trusted_ms =
            if pause_ms == 0 { Some(observed_ms) } else { self.trusted_ms.map(advanced) };

        if gap_ms > GAP_MS && pause_ms == 0 {
            let pause_ms = gap_ms.min(MAX_PAUSE_MS);
            self.last = Reading { wall_ms, pause_ms };
            let gap_seconds = gap_ms / 1_000;
            let pause_seconds = pause_ms / 1_000;
            tracing::warn!(
                gap_seconds,
                pause_seconds,
                "the clock leapt or the node was down: pruning by age ignores that time for now"
            );
        }

        if wall_ms.abs_diff(self.saved_ms) >= SAVE_MS {
            let mut batch = WriteBatch::default();
            db.put(&mut batch, CONSENSUS, KEY, &encode(&self.last))?;
            db.commit_unsynced(batch)?;
            self.saved_ms = wall_ms;
        }
        Ok(Duration::from_millis(self.last.pause_ms))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{db::options::StorageOptions, metrics::StoreMetrics, storage::Storage};
    use std::sync::Arc;

    const HOUR_MS: u64 = 3_600_000;

    fn open(directory: &tempfile::TempDir) -> Storage {
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(StoreMetrics::unregistered().unwrap());
        Storage::open(directory.path(), options, metrics).unwrap()
    }

    #[test]
    fn node_that_runs_ten_hours_a_day_trusts_each_gap_after_its_pause_and_no_sooner() {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(&directory);
        // The wall clock after each hour of running time, and the latest time that was trusted.
        let mut walls = Vec::new();
        let mut latest = 0;
        for day in 0..30 {
            let mut clock = RetentionClock::load(&storage.db, day * 24 * HOUR_MS).unwrap();
            clock.tick(&storage.db, day * 24 * HOUR_MS, Duration::ZERO).unwrap();

            for hour in day * 24 + 1..=day * 24 + 10 {
                clock.tick(&storage.db, hour * HOUR_MS, Duration::from_hours(1)).unwrap();
                walls.push(hour);
                latest = latest.max(clock.trusted_ms().unwrap_or(0) / HOUR_MS);
                // Each gap has 14 hours, so the clock showed that time, less 14 hours, by then.
                let earlier = walls.len().checked_sub(14).map_or(0, |index| walls[index]);
                assert!(latest <= earlier + 14, "{latest} h was trusted at {hour} h");
            }
        }
        assert!(latest >= 24 * 24, "{latest} h");
    }

    #[test]
    fn leap_that_is_corrected_within_its_pause_is_never_trusted() {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(&directory);
        let mut clock = RetentionClock::load(&storage.db, 100 * HOUR_MS).unwrap();

        // In hours: the wall clock, the time that the node ran, and the trusted time.
        for (wall, ran, trusted) in
            [(100, 0, 100), (102, 0, 100), (9_000, 1, 101), (9_001, 1, 104), (127, 23, 127)]
        {
            clock.tick(&storage.db, wall * HOUR_MS, Duration::from_hours(ran)).unwrap();
            assert_eq!(clock.trusted_ms(), Some(trusted * HOUR_MS), "at {wall} h");
        }
    }

    #[test]
    fn unobserved_time_pauses_pruning_across_restarts_until_it_has_run_out() {
        let directory = tempfile::tempdir().unwrap();
        let storage = open(&directory);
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
            let mut restarted = RetentionClock::load(&storage.db, wall * 3_600_000).unwrap();
            let left = restarted.tick(&storage.db, wall * 3_600_000, Duration::from_hours(ran));
            assert_eq!(left.unwrap(), Duration::from_hours(pause), "at {wall} h");
        }
    }
}
