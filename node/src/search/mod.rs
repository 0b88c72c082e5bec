//! The search index of entries.
//!
//! The index is derived from the records, in the background, and lives in a directory of its own.
//! It can be deleted, and is rebuilt where it is damaged, of another release or of another history.
//!
//! Invariant: a search never passes over a record in silence.

mod changes;
mod index;
mod query;
mod read_ahead;
mod refresh;
mod scan;
mod source;
#[cfg(test)]
mod tests;

use crate::{
    config::SEARCH_INDEX_DIRECTORY,
    runtime::handle::{NodeHandle, Unreadable},
    storage::run_nicer,
    sync::lock,
};
use cretoai_search::{Builder, Part, Search};
use index::{BACKFILL, Index, TAIL, store};
use source::Source;
use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// How often new records are indexed while no search waits for them.
const INTERVAL: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(10);
/// How long a search waits for the index.
const CATCH_UP: Duration = Duration::from_secs(1);
/// One step covers at most so many records, and ends with the record that brings it to so many
/// bytes of events.
const STEP_RECORDS: u64 = 256;
const STEP_BYTES: u64 = 4 << 20;
/// The weight at which a builder is stored: 20,000 to 65,000 entries. A crash loses no more.
const SUMMARY_WEIGHT: u64 = 1 << 18;

/// Older records are indexed at a priority that is so much lower, unless so many new ones wait.
const BACKFILL_NICE: i32 = 10;
const MAX_TAIL_LAG: u64 = 32;

/// The search index of a node.
pub struct SearchIndex {
    directory: PathBuf,
    summary_weight: u64,
    /// `None` until it is opened, and while the disk is full.
    index: RwLock<Option<Index>>,
    /// Held by whoever changes the index. It has the time at which holes were last tried.
    writer: Mutex<Option<Instant>>,
    /// The newest records that are indexed without a gap.
    coverage: watch::Sender<Range<u64>>,
    /// The starts of the summaries in which a search found damage.
    damaged: Mutex<BTreeSet<u64>>,
    wanted: Notify,
    is_closed: AtomicBool,
    /// Whether the index is deleted because the disk is full.
    is_disk_full: AtomicBool,
}

fn not_open() -> io::Error {
    io::Error::other("the search index is not open")
}

impl SearchIndex {
    /// The index in a data directory. [`Self::follow`] opens it.
    #[must_use]
    pub fn new(data_dir: &Path) -> Arc<Self> {
        Arc::new(Self::with_summary_weight(data_dir, SUMMARY_WEIGHT))
    }

    fn with_summary_weight(data_dir: &Path, summary_weight: u64) -> Self {
        Self {
            directory: data_dir.join(SEARCH_INDEX_DIRECTORY),
            summary_weight,
            index: RwLock::default(),
            writer: Mutex::default(),
            coverage: watch::Sender::default(),
            damaged: Mutex::default(),
            wanted: Notify::new(),
            is_closed: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
        }
    }

    /// Keeps the index up to date until it is closed. A failure never stops the node.
    pub async fn follow(self: Arc<Self>, ledger: Arc<dyn NodeHandle>) {
        while !self.is_closed.load(Relaxed) {
            let (index, source) = (Arc::clone(&self), Arc::clone(&ledger));
            let error = match spawn_blocking(move || index.advance_in_background(&*source)).await {
                Ok(Ok(true)) => continue,
                Ok(Ok(false)) => {
                    timeout(INTERVAL, self.wanted.notified()).await.unwrap_or_default();
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(%error, "the search index cannot be updated; retrying");
            sleep(RETRY).await;
        }
    }

    /// Stores what is in memory, once the current step is done. Blocks.
    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
        let _writer = lock(&self.writer);
        let Some(index) = self.replace(None) else { return };
        for builder in &index.builders {
            if let Err(error) = store(&self.directory, builder, &index.masks) {
                tracing::warn!(%error, "recent records will be indexed again at the next start");
            }
        }
    }

    fn replace(&self, index: Option<Index>) -> Option<Index> {
        let next = index.as_ref().map_or(0, |index| index.builders[TAIL].extent().end);
        self.coverage.send_replace(next..next);
        std::mem::replace(&mut self.index.write().unwrap_or_else(PoisonError::into_inner), index)
    }

    fn read<T>(&self, read: impl FnOnce(&Index) -> T) -> io::Result<T> {
        self.index
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map(read)
            .ok_or_else(not_open)
    }

    fn write<T>(&self, write: impl FnOnce(&mut Index) -> T) -> io::Result<T> {
        self.index
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .as_mut()
            .map(write)
            .ok_or_else(not_open)
    }

    /// Whether the index has the source's masks. Orders are only added, so all reads of the source
    /// since the index took them have used them too.
    fn has_masks_of(&self, source: &impl Source) -> bool {
        source.current_masks().is_ok_and(|masks| self.read(|it| it.masks == masks).unwrap_or(false))
    }

    /// Whether records stay unindexed for lack of disk space.
    pub(crate) fn lacks_space(&self, source: &dyn crate::runtime::handle::NodeHandle) -> bool {
        let start = self.coverage.borrow().start;
        let is_partial =
            source.held().is_some_and(|(first, _)| start.saturating_sub(first) > STEP_RECORDS);
        source.is_full() || (is_partial && !source.has_space())
    }

    /// As [`Self::advance`]. Indexing older records takes a whole CPU, so it yields to consensus.
    fn advance_in_background(&self, source: &dyn NodeHandle) -> io::Result<bool> {
        let covered = self.coverage.borrow().clone();
        let is_backfill = source.held().is_some_and(|(first, newest)| {
            (first < covered.start || self.outdated().or(self.stale()).is_some())
                && newest < covered.end + MAX_TAIL_LAG
        });
        let advance = || self.advance(&source);
        if is_backfill { run_nicer("creto-index", BACKFILL_NICE, advance)? } else { advance() }
    }

    /// Does a bounded amount of work. Returns whether there may be more.
    fn advance(&self, source: &impl Source) -> io::Result<bool> {
        let mut tried = lock(&self.writer);
        let Some(held) = source.held().filter(|_| !self.is_closed.load(Relaxed)) else {
            return Ok(false);
        };
        let masks = source.current_masks();
        // The index can be rebuilt, so it gives way to new payloads.
        let is_full = source.is_full();
        self.is_disk_full.store(is_full, Relaxed);
        if is_full {
            self.replace(None);
            if self.directory.exists() {
                tracing::warn!("deleting the search index to free disk space");
                std::fs::remove_dir_all(&self.directory)?;
            }
            return Ok(false);
        }
        let masks = match masks {
            Err(Unreadable::Syncing) => return Ok(false),
            masks => masks.map_err(io::Error::other)?,
        };
        // A snapshot may have taken the node past the whole index.
        if !self.read(|index| index.builders[TAIL].extent().end >= held.0).unwrap_or(false) {
            self.replace(Some(Index::open(&self.directory, source, held, masks)?));
        } else if self.read(|index| index.masks != masks)? {
            self.write(|index| index.apply(&self.directory, masks))??;
        }
        let tries_holes = tried.is_none_or(|at| at.elapsed() >= RETRY);
        if tries_holes {
            *tried = Some(Instant::now());
        }
        self.discard(source, held.0, tries_holes)?;
        self.step(source, held)
    }

    /// Deletes the summaries that are pruned or damaged, or whose holes have healed.
    fn discard(&self, source: &impl Source, first: u64, tries_holes: bool) -> io::Result<()> {
        let mut stale = std::mem::take(&mut *lock(&self.damaged));
        self.read(|index| {
            let is_readable =
                |hole: &u64| matches!(source.read(*hole, None, &mut drop), Ok(Some(_)));
            let extents = index.summaries.values().map(Part::extent);
            for extent in extents.take_while(|extent| tries_holes || extent.end <= first) {
                if extent.end <= first
                    || extent.holes.range(first..).next().is_some_and(is_readable)
                {
                    stale.insert(extent.start);
                }
            }
        })?;
        if stale.is_empty() {
            return Ok(());
        }
        self.write(|index| {
            let removed = stale.into_iter().try_for_each(|start| index.remove(start));
            self.coverage.send_modify(|it| it.start = index.covered_before(it.end));
            removed
        })?
    }

    /// Indexes new records, then older ones, and then those of stale and outdated summaries.
    fn step(&self, source: &impl Source, (first, newest): (u64, u64)) -> io::Result<bool> {
        let (mut bytes, mut has_warned) = (0, false);
        for _ in 0..STEP_RECORDS {
            let known = self.coverage.borrow().start;
            let (start, end) = self
                .read(|index| (index.covered_before(known), index.builders[TAIL].extent().end))?;
            self.coverage.send_if_modified(|it| std::mem::replace(it, start..end) != (start..end));
            let (side, edge, sequence) = if bytes >= STEP_BYTES {
                break;
            } else if end <= newest {
                (TAIL, end, end)
            } else if start > first && (start - first <= STEP_RECORDS || source.has_space()) {
                (BACKFILL, start, start - 1)
            } else {
                return self.refresh(source, first);
            };
            self.prepare(side, edge)?;
            let mut record = self.read(|index| index.builders[side].record())?;
            let read = source.events(sequence, &mut |entry, event, tokens| {
                bytes += event.map_or(0, <[u8]>::len) as u64 + 256;
                record.add_tokenized(entry, event, tokens);
            });
            // Retention deleted the record while it was read, an order came, or the node stops.
            if source.held().is_none_or(|(first, _)| first > sequence) || !self.has_masks_of(source)
            {
                break;
            }
            if let Err(error) = &read
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, sequence, "a record cannot be indexed until it is healed");
            }
            self.write(|index| index.builders[side].push(sequence, read.ok().flatten(), record))?;
        }
        Ok(true)
    }

    /// Stores a builder and starts another at `edge`, unless it has room and is there already.
    fn prepare(&self, side: usize, edge: u64) -> io::Result<()> {
        let stored = self.read(|index| {
            let builder = &index.builders[side];
            let is_elsewhere = side == BACKFILL && builder.extent().start != edge;
            (is_elsewhere || builder.weight() >= self.summary_weight)
                .then(|| store(&self.directory, builder, &index.masks))
        })?;
        let Some(summary) = stored.transpose()? else { return Ok(()) };
        self.write(|index| {
            index.summaries.extend(summary.map(|summary| (summary.extent().start, summary)));
            index.builders[side] = Builder::new(edge, rand::random());
        })
    }

    /// Waits a moment for the index to cover a search.
    pub(crate) async fn catch_up(&self, search: &Search) {
        let includes = |it: &Range<u64>| it.start <= search.from && search.to < it.end;
        let mut coverage = self.coverage.subscribe();
        if !includes(&coverage.borrow()) {
            self.wanted.notify_one();
            drop(timeout(CATCH_UP, coverage.wait_for(includes)).await);
        }
    }
}
