//! The search index of entries, by topic, subject, sender and digest.
//!
//! The index is derived from the records, in the background, and lives in a directory of its own.
//! A release that does not know it leaves it alone, and the next start catches up. It can be
//! deleted while the node is stopped, and is rebuilt if it is damaged or from another history.
//!
//! Invariant: a search is served only if the index covers its whole range.

mod index;
#[cfg(test)]
mod tests;

use crate::runtime::handle::{NodeHandle, Unreadable};
use axum::http::StatusCode;
use cretoai_entry::EntryView;
use cretoai_http_api::{ApiError, Found, Search};
use cretoai_types::{Hash, Sequence};
use index::{Batch, Coverage, Index, post};
use rocksdb::ErrorKind;
use std::{
    io,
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

/// The directory of the index, in the node's data directory.
pub(crate) const DIRECTORY: &str = "search-index";
/// How often new records are indexed while no search waits for them.
const INTERVAL: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(10);
/// How long a search waits for the index.
const CATCH_UP: Duration = Duration::from_secs(1);
/// One write covers at most so many records, and ends with the record that brings it to so many
/// bytes of events.
const STEP_RECORDS: u64 = 256;
const STEP_BYTES: u64 = 4 << 20;
/// A page ends once its events have so many bytes. That is checked after each group of entries.
const PAGE_BYTES: u64 = 2 << 20;
const READ_GROUP: usize = 32;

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

#[derive(Debug, thiserror::Error)]
enum IndexError {
    #[error(transparent)]
    Database(#[from] rocksdb::Error),
    #[error(transparent)]
    Directory(#[from] io::Error),
    #[error(transparent)]
    Ledger(#[from] Unreadable),
    #[error("record {0} is missing")]
    Missing(u64),
}

/// The search index of a node.
pub struct SearchIndex {
    directory: PathBuf,
    /// `None` until it is opened, and after a failure.
    index: RwLock<Option<Index>>,
    coverage: watch::Sender<Coverage>,
    wanted: Notify,
    /// When an older record was last unreadable.
    backfill_failed: Mutex<Option<Instant>>,
    is_damaged: AtomicBool,
    is_closed: AtomicBool,
}

impl SearchIndex {
    /// The index in a data directory. [`Self::follow`] opens it.
    #[must_use]
    pub fn new(data_dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            directory: data_dir.join(DIRECTORY),
            index: RwLock::default(),
            coverage: watch::Sender::default(),
            wanted: Notify::new(),
            backfill_failed: Mutex::default(),
            is_damaged: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Keeps the index up to date until it is closed. A failure never stops the node.
    pub async fn follow(self: Arc<Self>, ledger: Arc<dyn NodeHandle>) {
        while !self.is_closed.load(Relaxed) {
            let (index, source) = (Arc::clone(&self), Arc::clone(&ledger));
            let error = match spawn_blocking(move || index.advance(&&*source)).await {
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

    /// Closes the database, once the current step is done. Blocks.
    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.unload();
    }

    fn unload(&self) {
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        self.coverage.send_replace(Coverage::default());
        *index = None;
    }

    /// Opens the index, or replaces it if it does not match the ledger.
    fn load(&self, source: &impl Source, (first, newest): (u64, u64)) -> Result<(), IndexError> {
        let mut slot = self.index.write().unwrap_or_else(PoisonError::into_inner);
        if self.is_closed.load(Relaxed) {
            return Ok(());
        }
        let is_current = |coverage: &Coverage| {
            let last = coverage.end.saturating_sub(1);
            let tip = || source.read(last, Some(&[]), &mut drop);
            (first..=newest).contains(&last) && tip().is_ok_and(|tip| tip == coverage.tip)
        };
        let is_damaged = self.is_damaged.swap(false, Relaxed);
        let opened = match Index::open(&self.directory) {
            // A full disk or a held lock is no reason to discard the index.
            Err(error) if error.kind() == ErrorKind::IOError && !is_missing_file(&error) => {
                return Err(error.into());
            }
            opened => opened.ok().filter(|_| !is_damaged),
        };
        let kept = opened.and_then(|index| {
            let coverage = index.coverage().ok().flatten().filter(is_current)?;
            Some((index, coverage))
        });
        let (index, coverage) = match kept {
            Some(kept) => kept,
            None => {
                std::fs::remove_dir_all(&self.directory)?;
                // Recent records first: they are what most searches and all streams want.
                let next = (newest + 1).max(first);
                (Index::open(&self.directory)?, Coverage { start: next, end: next, tip: None })
            }
        };
        *slot = Some(index);
        self.coverage.send_replace(coverage);
        Ok(())
    }

    /// Whether records stay unindexed for lack of disk space.
    pub(crate) fn lacks_space(&self, source: &dyn crate::runtime::handle::NodeHandle) -> bool {
        let start = self.coverage.borrow().start;
        let is_partial =
            source.held().is_some_and(|(first, _)| start.saturating_sub(first) > STEP_RECORDS);
        source.is_full() || (is_partial && !source.has_space())
    }

    /// Does a bounded amount of work. Returns whether there may be more.
    fn advance(&self, source: &impl Source) -> Result<bool, IndexError> {
        let Some(held) = source.held() else { return Ok(false) };
        // The index can be rebuilt, so it gives way to new payloads.
        if source.is_full() {
            self.unload();
            if self.directory.exists() {
                tracing::warn!("deleting the search index to free disk space");
                std::fs::remove_dir_all(&self.directory)?;
            }
            return Ok(false);
        }
        if self.is_damaged.load(Relaxed) {
            self.unload();
        }
        let index = self.index.read().unwrap_or_else(PoisonError::into_inner);
        let stepped = index.as_ref().map(|index| self.step(index, source, held));
        drop(index);
        match stepped {
            None => self.load(source, held).map(|()| true),
            Some(Err(IndexError::Database(error))) => {
                // RocksDB stays read-only after a failed write, until it is reopened.
                self.note_damage(&error);
                self.unload();
                Err(error.into())
            }
            // Retention deleted a record while it was read.
            Some(Err(_)) if source.held().is_none_or(|(first, _)| first > held.0) => Ok(true),
            Some(stepped) => stepped,
        }
    }

    fn note_damage(&self, error: &rocksdb::Error) {
        let is_damage = error.kind() == ErrorKind::Corruption || is_missing_file(error);
        self.is_damaged.fetch_or(is_damage, Relaxed);
    }

    /// Prunes, then indexes new records, then older ones.
    fn step(
        &self,
        index: &Index,
        source: &impl Source,
        (first, newest): (u64, u64),
    ) -> Result<bool, IndexError> {
        let before = *self.coverage.borrow();
        let (mut coverage, mut batch) = (before, Batch::default());
        if coverage.start < first {
            coverage.start = index.prune(&mut batch, coverage.start, first)?;
            coverage.end = coverage.end.max(coverage.start);
        }
        // Older records need much space. They must not use up the reserve of the ledger.
        let may_backfill =
            coverage.start.saturating_sub(first) <= STEP_RECORDS || source.has_space();
        let mut failed = self.backfill_failed.lock().unwrap_or_else(PoisonError::into_inner);
        let may_backfill = may_backfill && failed.is_none_or(|at| at.elapsed() >= RETRY);
        let may_grow = coverage.end >= first;
        let mut bytes = 0;
        for _ in 0..STEP_RECORDS {
            let sequence = match coverage {
                _ if !may_grow || bytes >= STEP_BYTES => break,
                Coverage { end, .. } if end <= newest => end,
                Coverage { start, .. } if start > first && may_backfill => start - 1,
                _ => break,
            };
            let read = source.read(sequence, None, &mut |entry| {
                bytes += entry.data.as_ref().map_or(0, String::len) as u64 + 256;
                post(&mut batch, &entry);
            });
            if let Err(error) = &read
                && sequence < coverage.start
            {
                tracing::warn!(%error, sequence, "older records cannot be indexed; retrying");
                *failed = Some(Instant::now());
                break;
            }
            let chain_hash = read?.ok_or(IndexError::Missing(sequence))?;
            coverage.start = coverage.start.min(sequence);
            if sequence + 1 >= coverage.end {
                (coverage.end, coverage.tip) = (sequence + 1, Some(chain_hash));
            }
        }
        if coverage == before {
            return Ok(false);
        }
        index.write(batch, &coverage)?;
        self.coverage.send_replace(coverage);
        Ok(coverage.start != first || coverage.end <= newest)
    }

    /// Waits a moment for the index to cover a search.
    pub(crate) async fn catch_up(&self, search: &Search) {
        let mut coverage = self.coverage.subscribe();
        if !coverage.borrow().includes(search) {
            self.wanted.notify_one();
            drop(timeout(CATCH_UP, coverage.wait_for(|coverage| coverage.includes(search))).await);
        }
    }

    /// Runs a search. Blocks.
    pub(crate) fn search(&self, source: &impl Source, search: &Search) -> Result<Found, ApiError> {
        let found = self.find(source, search);
        // Retention may have deleted records or postings during the search.
        match source.held() {
            Some((first, _)) if search.from < first => {
                Err(ApiError::pruned("from", Sequence(first)))
            }
            Some(_) => found,
            None => Err(ApiError::not_ready("this node is stopping")),
        }
    }

    fn find(&self, source: &impl Source, search: &Search) -> Result<Found, ApiError> {
        let index = self.index.read().unwrap_or_else(PoisonError::into_inner);
        let coverage = *self.coverage.borrow();
        let found = index.as_ref().filter(|_| coverage.includes(search)).map(|it| it.find(search));
        drop(index);
        let (positions, mut next) = found.ok_or_else(|| behind(&coverage))?.map_err(|error| {
            self.note_damage(&error);
            ApiError::not_ready(&format!("the search index cannot be read: {error}"))
        })?;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for record in positions.chunk_by(|a, b| a.sequence == b.sequence) {
            for group in record.chunks(READ_GROUP) {
                if bytes >= PAGE_BYTES {
                    next = entries.last().map(EntryView::cursor);
                    return Ok(Found { entries, next });
                }
                let (sequence, before) = (group.first().map_or(0, |at| at.sequence), entries.len());
                let mut wanted: Vec<u32> = group.iter().map(|at| at.index).collect();
                wanted.sort_unstable();
                source.read(sequence, Some(&wanted), &mut |entry| {
                    bytes += entry.data.as_ref().map_or(0, String::len) as u64;
                    entries.push(entry);
                })?;
                if entries.len() != before + group.len() {
                    return Err(ApiError::internal(format!("record {sequence} lacks an entry")));
                }
                if search.descending {
                    entries[before..].reverse();
                }
            }
        }
        Ok(Found { entries, next })
    }
}

fn is_missing_file(error: &rocksdb::Error) -> bool {
    error.to_string().contains("No such file")
}

fn behind(coverage: &Coverage) -> ApiError {
    let detail = match coverage {
        Coverage { start, end, .. } if start < end => {
            format!("the search index covers only records {start} to {} so far", end - 1)
        }
        _ => "the search index covers no records yet".to_owned(),
    };
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "indexing", detail)
        .fix("retry after Retry-After, or narrow the search with since or from")
        .retry_after_ms(1_000)
}
