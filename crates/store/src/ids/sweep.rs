//! Drops the rows that id files have made redundant. A compaction filter does that, because
//! deleting a random key costs as much as writing it.

use super::{
    IdIndex,
    catalog::{IdCatalog, IdFiles, containing},
};
use crate::{
    error::StorageError,
    schema::{PAYLOADS, rows::Location},
    sync::lock,
};
use cretoai_types::{Outcome, decode};
use rocksdb::{
    BottommostLevelCompaction, CompactOptions,
    compaction_filter::{CompactionFilter, Decision},
    compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory},
};
use std::{
    ffi::CStr,
    time::{Duration, Instant},
};

const NAME: &CStr = c"creto.SealedIds";
/// The minimum time between sweeps. A sweep flushes all memtables, and under load ordinary
/// compactions drop most rows.
const INTERVAL: Duration = Duration::from_secs(600);
/// The number of rows in one step of a sweep. Sealing waits for each step.
const STEP_ROWS: u64 = 1 << 20;
/// The size of a row in a table, rounded up.
const ROW_BYTES: u64 = 64;

/// The filter of one compaction.
pub(crate) struct RedundantRows(IdFiles);

impl CompactionFilterFactory for IdCatalog {
    type Filter = RedundantRows;

    fn create(&mut self, _: CompactionFilterContext) -> RedundantRows {
        RedundantRows(self.files())
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

impl CompactionFilter for RedundantRows {
    fn filter(&mut self, _level: u32, _key: &[u8], value: &[u8]) -> Decision {
        let is_redundant = decode::<Location>(value).is_ok_and(|row| {
            row.outcome == Outcome::Executed
                && containing(&self.0, row.sequence).is_some_and(|file| !file.is_gap())
        });
        if is_redundant { Decision::Remove } else { Decision::Keep }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

/// The state of the *sweep*: manual compactions that drop redundant rows when no write would
/// trigger a compaction.
#[derive(Default)]
pub(crate) struct IdSweep {
    /// An upper bound of the redundant rows.
    pub(super) redundant_rows: u64,
    /// While a sweep runs: the two-byte id prefix at which it continues, and `redundant_rows` at
    /// its start.
    running: Option<(u16, u64)>,
    finished: Option<Instant>,
}

impl IdIndex {
    /// Returns RocksDB's estimate of the number of rows in `payloads`.
    fn id_rows(&self) -> Result<u64, StorageError> {
        let family = self.db.family(PAYLOADS)?;
        let rows = self.db.rocks.property_int_value_cf(&family, "rocksdb.estimate-num-keys");
        Ok(rows.map_err(|e| self.db.failed(e))?.unwrap_or_default())
    }

    /// Compacts the next range of ids. A sweep begins once half of the rows may be redundant.
    /// The first one waits for the end of indexing, unless there are many rows. Returns whether it
    /// continues.
    pub(crate) fn sweep_id_rows(
        &self,
        is_indexing: bool,
        reserve: u64,
    ) -> Result<bool, StorageError> {
        let rows = self.id_rows()?;
        let sweep = lock(&self.id_sweep);
        let is_due = sweep.redundant_rows > rows / 2
            && match sweep.finished {
                Some(finished) => finished.elapsed() >= INTERVAL,
                None => !is_indexing || rows >= STEP_ROWS,
            };
        let running = sweep.running.or(is_due.then_some((0, sweep.redundant_rows)));
        let Some((from, swept_rows)) = running else { return Ok(false) };

        let surviving = rows.saturating_sub(sweep.redundant_rows);
        drop(sweep);

        // A step may rewrite all tables, and a full disk would stop the engine.
        let needed = surviving.saturating_mul(ROW_BYTES).saturating_add(reserve / 2);
        if self.db.free_bytes().map_err(|e| self.db.io_failed(e))? < needed {
            return Ok(false);
        }

        let width = ((1 << 16) - u64::from(from)).div_ceil(rows / STEP_ROWS + 1);
        let to = u16::try_from(u64::from(from) + width).ok();
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let [start, end] = [Some(from), to].map(|prefix| prefix.map(u16::to_be_bytes));
        self.db.rocks.compact_range_cf_opt(&self.db.family(PAYLOADS)?, start, end, &options);

        let mut sweep = lock(&self.id_sweep);
        sweep.running = to.map(|next| (next, swept_rows));
        if to.is_none() {
            sweep.redundant_rows -= swept_rows;
            sweep.finished = Some(Instant::now());
        }
        Ok(to.is_some())
    }

    /// Returns an upper bound of the bytes that a compaction frees: those of redundant rows, of
    /// deleted rows and their tombstones, and a third of the SST files above the last level, which
    /// are not compressed yet.
    fn id_row_garbage(&self) -> Result<u64, StorageError> {
        let mut tables = self.db.rocks.live_files().map_err(|e| self.db.failed(e))?;
        tables.retain(|table| table.column_family_name == PAYLOADS);
        let rows = tables.iter().map(|table| 2 * table.num_deletions).sum::<u64>();
        let rows = rows.saturating_add(lock(&self.id_sweep).redundant_rows);

        let last_level = tables.iter().map(|table| table.level).max().unwrap_or(0).max(1);
        let uncompressed = tables
            .iter()
            .filter(|table| table.level < last_level && !planted!(LimitSkipsCompression));
        let padding = uncompressed.map(|table| table.size as u64 / 3).sum::<u64>();

        let garbage = rows.saturating_mul(ROW_BYTES).saturating_add(padding);
        Ok(garbage.min(self.db.family_bytes(PAYLOADS)?))
    }

    /// Compacts all rows of ids, if an eighth of them may be garbage. Ids are random, so that
    /// rewrites every table. Returns an upper bound of the garbage that is left. The caller holds
    /// the sealing lock.
    pub(crate) fn compact_id_rows(&self, reserve: u64) -> Result<u64, StorageError> {
        let is_due = self.id_row_garbage()? > self.db.family_bytes(PAYLOADS)? / 8;
        if is_due && self.db.compact_family(PAYLOADS, reserve)? {
            *lock(&self.id_sweep) =
                IdSweep { finished: Some(Instant::now()), ..IdSweep::default() };
        }
        self.id_row_garbage()
    }
}
