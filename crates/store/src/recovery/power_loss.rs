//! Recovery from a power loss, before RocksDB opens the database.
//!
//! Until an fsync returns, any page of a write may be missing or hold garbage, and a new directory
//! entry may be absent. RocksDB tolerates only a log that is too short. This module finds the valid
//! prefix of the MANIFEST and of the WAL, and discards the rest unless something proves that it was
//! synced (see `manifest` and `wal`). Tables, vertex files and segments need no repair: nothing
//! refers to their bytes before these are synced.
//!
//! Invariant: no file changes unless the whole database is recoverable.

use super::{
    files::{hold, numbered},
    manifest::Manifest,
};
use crate::{
    error::StorageError,
    recovery::{files, wal},
};
use cretoai_control::clock::unix_ms;
use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::symlink,
    path::Path,
    time::{Duration, Instant},
};

/// How long a start waits for another process to release the database.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The prefix of the files that keep discarded bytes, and how many of them are retained.
const SAVED: &str = "torn-";
const MAX_SAVED: usize = 16;

/// The end of a log that a power loss left incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The name of the file.
    pub file: String,
    /// The length of its valid prefix.
    pub offset: u64,
    /// The number of bytes after the prefix.
    pub bytes: u64,
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, bytes } = self;
        write!(f, "{file} has a torn tail of {bytes} bytes at offset {offset}")
    }
}

/// What a database needs before RocksDB can open it.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The torn tails, in an order of truncation that keeps an interrupted recovery repeatable.
    pub(crate) tails: Vec<TornTail>,
    /// The previous MANIFEST, if the directory entry of the current one never became durable.
    fallback: Option<String>,
    /// Whether CURRENT is all that remains of an interrupted first start.
    orphaned_current: bool,
    /// Corruption of synced batches in the WAL. Then nothing else is set.
    pub(crate) corrupt_wal: Option<String>,
    /// Whether the MANIFEST names every column family of this release.
    pub(crate) has_all_families: bool,
}

/// Recovers the database in `path`, which a first plan found torn.
pub(crate) fn recover(path: &Path) -> Result<(), StorageError> {
    // A process that still runs may be in the middle of a write, so plan again under its lock.
    let began = Instant::now();
    let _lock = loop {
        match hold(path, OpenOptions::new().read(true).write(true).open(path.join("LOCK"))) {
            Err(StorageError::InUse { .. }) if began.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(100));
            }
            lock => break lock?,
        }
    };

    let plan = Recovery::plan(path)?;
    match plan.corrupt_wal {
        Some(what) => Err(StorageError::Damaged { path: path.to_owned(), what }),
        None => {
            plan.apply(path).map_err(|source| StorageError::Folder { path: path.into(), source })
        }
    }
}

impl Recovery {
    /// Inspects a database without changing it. A corrupt MANIFEST is an error.
    pub(crate) fn plan(path: &Path) -> Result<Self, StorageError> {
        let failed = |source| StorageError::Folder { path: path.to_owned(), source };
        let damaged = |what| StorageError::Damaged { path: path.to_owned(), what };
        let mut plan = Self::default();
        let files::Found::Database { manifest: current, .. } = files::look(path)? else {
            plan.orphaned_current = path.join("CURRENT").exists();
            return Ok(plan);
        };

        let missing = format!("{current}, which CURRENT names, is missing");
        if !path.join(&current).try_exists().map_err(failed)? {
            let previous = previous_manifest(path, &current).map_err(failed)?;
            plan.fallback = Some(previous.ok_or_else(|| damaged(missing.clone()))?);
        }

        let name = plan.fallback.clone().unwrap_or(current);
        let bytes = fs::read(path.join(&name)).map_err(failed)?;
        let Some(manifest) = Manifest::read(&bytes) else {
            // A newer RocksDB wrote it. The one in this release decides whether it can be opened.
            return Ok(Self::default());
        };

        plan.has_all_families = manifest.has_all_families();
        let wals = numbered(path, ".log").map_err(failed)?;
        let lengths = wals.iter().map(|(number, wal)| Ok((*number, fs::metadata(wal)?.len())));
        let lengths: BTreeMap<u64, u64> = lengths.collect::<io::Result<_>>().map_err(failed)?;

        let tail = TornTail::of(name.clone(), manifest.valid as u64, bytes.len() as u64);
        let is_cut = tail.is_some() || plan.fallback.is_some() || bytes.is_empty();
        if is_cut {
            let tables = numbered(path, ".sst").map_err(failed)?.into_keys().collect();
            manifest.check_complete(&tables, &lengths).map_err(|reason| {
                damaged(if plan.fallback.is_some() {
                    missing
                } else {
                    let at = manifest.valid;
                    format!(
                        "{name} is corrupt or ends within a record at offset {at}, and {reason}"
                    )
                })
            })?;
        }

        let scan = wal::scan(path, &wals, &manifest, is_cut).map_err(failed)?;
        let tail_of = |(number, valid): (&u64, &u64)| {
            TornTail::of(format!("{number:06}.log"), *valid, *lengths.get(number)?)
        };

        plan.tails = scan.valid.iter().rev().filter_map(tail_of).collect();
        let mut closed = manifest.synced_wals.range(manifest.first_wal()..);
        let short = closed.find(|(number, synced)| scan.valid.get(number) < Some(synced));
        let corrupt_wal = match (short, plan.tails.last()) {
            (Some((number, synced)), _) => {
                Some(format!("{number:06}.log lacks some of its {synced} synced bytes"))
            }
            (None, Some(TornTail { file, offset, .. })) if scan.lost_synced => {
                Some(format!("{file} is corrupt at offset {offset}, in data that was synced"))
            }
            _ => None,
        };
        if corrupt_wal.is_some() {
            return Ok(Self { corrupt_wal, ..Self::default() });
        }

        plan.tails.extend(tail);
        Ok(plan)
    }

    /// Returns true if no file has to change.
    pub(crate) fn is_empty(&self) -> bool {
        self.tails.is_empty() && self.fallback.is_none() && !self.orphaned_current
    }

    /// Carries out the plan. The discarded bytes of each tail are saved durably before it is
    /// truncated.
    fn apply(&self, path: &Path) -> io::Result<()> {
        let sync_directory = || File::open(path)?.sync_all();
        for TornTail { file, offset, bytes } in &self.tails {
            let mut log = OpenOptions::new().read(true).write(true).open(path.join(file))?;
            let saved = path.join(format!("{SAVED}{}-{file}.tail", unix_ms()));
            let mut copy = File::create(&saved)?;
            log.seek(SeekFrom::Start(*offset))?;
            io::copy(&mut log, &mut copy)?;
            copy.sync_all()?;
            sync_directory()?;

            log.set_len(*offset)?;
            log.sync_all()?;
            tracing::warn!(
                file,
                offset,
                bytes,
                saved = %saved.display(),
                "truncated a torn write left by a crash or power loss"
            );
        }

        if let Some(manifest) = &self.fallback {
            let temporary = path.join("CURRENT.new");
            let mut current = File::create(&temporary)?;
            writeln!(current, "{manifest}")?;
            current.sync_all()?;
            fs::rename(temporary, path.join("CURRENT"))?;
            sync_directory()?;
            tracing::warn!(manifest, "the last start was interrupted; using the previous MANIFEST");
        }

        if self.orphaned_current {
            fs::remove_file(path.join("CURRENT"))?;
        }

        let saved = files::names(path)?.into_iter().rev().filter(|name| name.starts_with(SAVED));
        saved.skip(MAX_SAVED).try_for_each(|name| fs::remove_file(path.join(name)))
    }

    /// Builds the recovered database in the new directory `view`, from symbolic links and
    /// truncated copies. The database itself does not change.
    pub(crate) fn preview(&self, path: &Path, view: &Path) -> io::Result<()> {
        fs::create_dir(view)?;
        let path = path.canonicalize()?;
        for name in files::names(&path)? {
            let from = path.join(&name);
            let to = view.join(&name);
            if let Some(tail) = self.tails.iter().find(|tail| tail.file == name) {
                io::copy(&mut File::open(from)?.take(tail.offset), &mut File::create(to)?)?;
            } else if let Some(manifest) = self.fallback.as_ref().filter(|_| name == "CURRENT") {
                fs::write(to, format!("{manifest}\n"))?;
            } else if !name.ends_with(files::VERTEX_FILE) {
                symlink(from, to)?;
            }
        }
        Ok(())
    }
}

impl TornTail {
    fn of(file: String, valid: u64, length: u64) -> Option<Self> {
        (valid < length).then(|| Self { file, offset: valid, bytes: length - valid })
    }
}

/// Returns the newest MANIFEST that is older than `current`.
fn previous_manifest(path: &Path, current: &str) -> io::Result<Option<String>> {
    let number = |name: &str| name.strip_prefix("MANIFEST-")?.parse::<u64>().ok();
    let names = files::names(path)?.into_iter();
    let older = names.filter(|name| number(name).is_some() && number(name) < number(current));
    Ok(older.max_by_key(|name| number(name)))
}
