//! Sealed history: records below the stable checkpoint, in immutable segment files.
//!
//! | where | what |
//! |---|---|
//! | file `segments/FIRST-LAST.segment` | records, vertices, outcomes and checkpoint certificates |
//! | `metadata`, byte 254 and the last sequence | the [`cretoai_archive::SegmentInfo`] of that file |
//!
//! Invariants:
//!
//! - A catalog row names only a file that was synced and read back. The rows that a segment
//!   replaces are deleted in the batch that registers it. A file without a row is an orphan.
//! - A segment enters the in-memory catalog before its rows are deleted. A reader that tries the
//!   tail first and the segments second therefore never misses a record.
//! - Records up to the base are hidden, even while a segment still contains them.

mod cache;
pub(crate) mod catalog;
pub(crate) mod files;
pub(crate) mod names;
mod output;
pub(crate) mod reader;
pub(crate) mod salvage;
pub(crate) mod settings;
pub(crate) mod tiering;

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    recovery::files::{SEGMENTS, names},
    schema::METADATA,
    sync::lock,
};
use cache::Cache;
use catalog::{Catalog, OpenSegment};
use cretoai_archive::{Decoded, Segment};
use cretoai_types::{Sequence, decode};
use names::{CATALOG, EXTENSION};
use rocksdb::{IteratorMode, ReadOptions};
use std::{
    fs::File,
    io::ErrorKind,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicU64},
};

/// The maximum number of segment files that stay open.
const OPEN_FILES: usize = 128;
/// The bounds of the cache of decoded blocks, in bytes.
const MIN_CACHE: usize = 4 << 20;
const MAX_CACHE: usize = 64 << 20;

/// Reads sealed records. It owns the catalog of segments, and caches open files and decoded blocks.
pub struct Segments {
    db: Arc<Database>,
    chain: Arc<Chain>,
    catalog: Mutex<Catalog>,
    open: Mutex<Cache<Sequence, Arc<OpenSegment>>>,
    blocks: Mutex<Cache<(u64, u32), Arc<Decoded>>>,
    /// The next id of an open segment or a temporary file.
    next_id: AtomicU64,
}

impl Segments {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            catalog: Mutex::default(),
            open: Mutex::new(Cache::new(OPEN_FILES)),
            blocks: Mutex::new(Cache::new(MIN_CACHE)),
            next_id: AtomicU64::default(),
        }
    }

    /// Locks the catalog.
    pub(crate) fn catalog(&self) -> MutexGuard<'_, Catalog> {
        lock(&self.catalog)
    }

    /// Sizes the cache of decoded blocks after RocksDB's block cache.
    pub(crate) fn size_cache(&self, block_cache: usize) {
        lock(&self.blocks).capacity = (block_cache / 4).clamp(MIN_CACHE, MAX_CACHE);
    }

    /// Returns the sorted names of all files in the segment directory.
    pub(crate) fn segment_names(&self) -> Result<Vec<String>, StorageError> {
        match names(&self.db.path.join(SEGMENTS)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            names => names.map_err(|e| self.db.io_failed(e)),
        }
    }

    pub(crate) fn segment_path(&self, name: &str) -> PathBuf {
        self.db.path.join(SEGMENTS).join(name)
    }

    /// Reads the catalog. Opens no segment.
    pub(crate) fn load_catalog(&self) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_range(vec![CATALOG]..vec![CATALOG + 1]);
        let mut catalog = lock(&self.catalog);
        let family = self.db.family(METADATA)?;
        for row in self.db.rocks.iterator_cf_opt(&family, options, IteratorMode::Start) {
            let (_, value) = row.map_err(|e| self.db.failed(e))?;
            catalog.insert(Arc::new(decode(&value).map_err(|e| self.db.unreadable(&e))?));
        }
        Ok(())
    }

    /// Completes a damaged catalog from the files themselves, for `db verify` and `db repair`.
    pub(crate) fn scan_segments(&self) -> Result<(), StorageError> {
        let names = self.segment_names()?;
        let mut catalog = lock(&self.catalog);
        for name in names.iter().filter(|name| name.ends_with(EXTENSION)) {
            let file = File::open(self.segment_path(name)).map_err(|e| self.db.io_failed(e))?;
            let Ok(segment) = Segment::open(file) else { continue };
            let info = segment.info();
            if catalog.since(info.first).next().is_none_or(|next| next.first > info.last) {
                catalog.insert(Arc::new(info.clone()));
            }
        }
        Ok(())
    }
}
