//! Opens the store of a stopped node without changing it.
//!
//! Invariant: nothing in its directory is written. RocksDB replays the WAL in memory, and a node
//! that starts meanwhile waits for the lock that this process holds. If a power loss tore the
//! store, RocksDB reads a temporary view of it as the next start will recover it.

use crate::{
    db::options::{StorageOptions, db_options, families},
    error::StorageError,
    ids::catalog::IdCatalog,
    metrics::StoreMetrics,
    recovery::{
        files::{self, hold},
        power_loss::{Recovery, TornTail},
    },
    schema::CONSENSUS,
    storage::Storage,
    verify::{MAX_FAULTS, Verified},
};
use cretoai_types::Genesis;
use rocksdb::{Cache, DB, Options};
use std::{
    fs::{File, OpenOptions},
    io,
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// The store of a stopped node, for reading.
pub struct Stopped {
    storage: Storage,
    /// Options with which RocksDB fails on damage instead of skipping it.
    strict: Options,
    /// The directory that RocksDB reads: the database, or its recovered view.
    opened: PathBuf,
    recovery: Recovery,
    /// RocksDB's own lock, if there is one.
    _lock: Option<File>,
    /// The directory for RocksDB's info log and for the view.
    _log: TempDir,
}

impl Deref for Stopped {
    type Target = Storage;

    fn deref(&self) -> &Storage {
        &self.storage
    }
}

impl Stopped {
    /// Returns the torn writes that the next start truncates. They are not damage.
    #[must_use]
    pub fn torn_tails(&self) -> &[TornTail] {
        &self.recovery.tails
    }

    /// Runs [`crate::Verifier::verify`], and also checks the WAL and the lengths of files.
    ///
    /// # Errors
    /// The errors of [`crate::Verifier::verify`].
    pub fn verify(
        &self,
        genesis: &Genesis,
        on_progress: impl FnMut(u64, u64),
    ) -> Result<Verified, StorageError> {
        let mut verified = self.storage.verifier.verify(genesis, on_progress)?;
        let files = self.db.check_files().and_then(|()| self.tail.check_vertex_files());
        let checks = [files, self.check_signed()];
        for error in checks.into_iter().filter_map(Result::err) {
            verified.faults.truncate(MAX_FAULTS - 1);
            verified.faults.insert(0, error.brief());
            verified.needs_repair = true;
        }
        Ok(verified)
    }

    /// Checks that no WAL record was skipped, because it may hold the newest votes. Damaged SST
    /// files of other column families do not matter here.
    pub(crate) fn check_signed(&self) -> Result<(), StorageError> {
        let lost = |reason: &str| {
            self.db.damaged(format!("the newest signatures of this node may be lost ({reason})"))
        };
        if let Some(corruption) = &self.recovery.corrupt_wal {
            return Err(lost(corruption));
        }

        let opened = DB::open_cf_for_read_only(&self.strict, &self.opened, [CONSENSUS], false);
        opened.map_err(|source| lost(source.as_ref()))?;
        self.orphans.check_lost_wal()
    }
}

impl Storage {
    /// Opens the database of a stopped node without changing it.
    ///
    /// # Errors
    /// When a node runs on it, when there is none, or when it is so damaged that RocksDB cannot
    /// open it.
    pub fn open_stopped(path: &Path, options: StorageOptions) -> Result<Stopped, StorageError> {
        let io_failed = |source| StorageError::Folder { path: path.to_owned(), source };
        let lock = OpenOptions::new().read(true).write(true).open(path.join("LOCK"));
        let lock = hold(path, lock)?;
        if files::look(path)? == files::Found::Nothing {
            return Err(io_failed(io::Error::new(io::ErrorKind::NotFound, "there is no database")));
        }

        let log = tempfile::tempdir().map_err(io_failed)?;
        let recovery = Recovery::plan(path)?;
        let mut opened = path.to_owned();
        if !recovery.is_empty() {
            opened = log.path().join("view");
            recovery.preview(path, &opened).map_err(io_failed)?;
        }

        let mut db_options = db_options(options);
        db_options.set_db_log_dir(log.path());
        // A damaged SST file is then noticed when it is read, and does not hide the others. RocksDB
        // also skips damaged WAL records, which `check_signed` detects.
        db_options.set_paranoid_checks(false);
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let families = families(&cache, &opened);
        let db = DB::open_cf_descriptors_read_only(&db_options, &opened, families, false)
            .map_err(|source| StorageError::of(path, source))?;

        let metrics =
            StoreMetrics::unregistered().map_err(|error| io_failed(io::Error::other(error)))?;
        let storage = Self::assemble(db, path, Arc::new(metrics), IdCatalog::default(), u64::MAX);
        storage.db.check_format()?;
        storage.segments.size_cache(options.cache_bytes);

        // `verify` reports the damaged rows.
        if storage.load_catalogs().is_err() {
            storage.segments.scan_segments()?;
        }

        db_options.set_paranoid_checks(true);
        Ok(Stopped { storage, strict: db_options, opened, recovery, _lock: lock, _log: log })
    }
}
