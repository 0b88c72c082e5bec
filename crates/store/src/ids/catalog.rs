//! The list of id files, in memory and in the database. It changes only under the pruning lock.

use super::{
    IdIndex,
    file::{EXTENSION, IdFileInfo, PAGE},
};
use crate::{
    error::StorageError,
    recovery::files::{is_lost, remove},
    schema::{FORMAT, METADATA},
    sync::lock,
};
use cretoai_types::{Sequence, decode, encode};
use rocksdb::{IteratorMode, ReadOptions, WriteBatch};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    sync::{Arc, Mutex, MutexGuard, OnceLock},
};

/// The first byte of the catalog's keys in `metadata`. All lanes lie below it.
pub(crate) const ID_CATALOG: u8 = 253;

/// A registered range of records.
pub(crate) struct IdFile {
    pub(crate) info: IdFileInfo,
    /// The last hash of each page. The first lookup reads them.
    pub(crate) fences: OnceLock<Vec<u64>>,
    /// Why the range is a gap.
    pub(crate) damage: OnceLock<String>,
}

impl IdFile {
    pub(crate) fn new(info: IdFileInfo) -> Arc<Self> {
        Arc::new(Self { info, fences: OnceLock::new(), damage: OnceLock::new() })
    }

    /// Creates a range without a file. After a restart, the missing file makes it a gap again.
    pub(crate) fn gap(first: Sequence, last: Sequence) -> Arc<Self> {
        let damage = "the file is missing".to_owned().into();
        Arc::new(Self { info: IdFileInfo::new(first, last), fences: OnceLock::new(), damage })
    }

    pub(crate) fn is_gap(&self) -> bool {
        self.damage.get().is_some()
    }
}

/// The id files at one moment, oldest first.
pub(crate) type IdFiles = Arc<[Arc<IdFile>]>;

pub(crate) fn containing(files: &IdFiles, sequence: Sequence) -> Option<&Arc<IdFile>> {
    let file = files.get(files.partition_point(|file| file.info.last < sequence))?;
    (file.info.first <= sequence).then_some(file)
}

/// The id files whose registration is durable. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct IdCatalog(Arc<Mutex<IdFiles>>);

impl IdCatalog {
    pub(crate) fn files(&self) -> IdFiles {
        Arc::clone(&lock(&self.0))
    }

    pub(crate) fn has(&self, file: &IdFile) -> bool {
        containing(&self.files(), file.info.last).is_some_and(|now| now.info == file.info)
    }

    /// Returns true if a registered range contains the record, so that its executed payloads need
    /// no rows.
    pub(crate) fn covers(&self, sequence: Sequence) -> bool {
        containing(&self.files(), sequence).is_some()
    }

    pub(crate) fn has_gap(&self) -> bool {
        self.files().iter().any(|file| file.is_gap())
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.files().iter().map(|file| file.info.name()).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files().iter().map(|file| file.info.bytes()).sum()
    }
}

fn key(file: &IdFile) -> Vec<u8> {
    [[ID_CATALOG].as_slice(), &file.info.last.0.to_be_bytes()].concat()
}

impl IdIndex {
    /// Opens an id file and reads it. No descriptor is kept, so their number needs no limit.
    pub(super) fn read_id_file<T>(
        &self,
        file: &IdFile,
        read: impl FnOnce(File) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        if let Some(what) = file.damage.get() {
            return Err(self.id_gap(file, what.clone()));
        }
        let opened = File::open(self.segments.segment_path(&file.info.name()));
        opened.and_then(read).map_err(|error| self.id_file_failed(file, error))
    }

    /// Maps the error of a read. Damage turns the file into a gap.
    pub(super) fn id_file_failed(&self, file: &IdFile, error: io::Error) -> StorageError {
        if !is_lost(&error) && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)
        {
            return self.db.io_failed(error);
        }
        if file.damage.set(error.to_string()).is_ok() && self.catalog.has(file) {
            tracing::warn!(file = file.info.name(), %error, "an id file must be rebuilt");
        }
        self.id_gap(file, error.to_string())
    }

    fn id_gap(&self, file: &IdFile, what: String) -> StorageError {
        let IdFileInfo { first, last, .. } = file.info;
        StorageError::IdGap {
            path: self.segments.segment_path(&file.info.name()),
            first,
            last,
            what,
        }
    }

    /// Reads every byte of the id files that end in `first..=last`. Returns their errors.
    /// `pace` gets the size of each part that was read, and returns false to skip the rest.
    pub(crate) fn check_id_files(
        &self,
        first: Sequence,
        last: Sequence,
        mut pace: impl FnMut(usize) -> bool,
    ) -> Vec<StorageError> {
        let mut check = |file: &Arc<IdFile>| {
            self.read_id_file(file, |opened| {
                let mut scanner = file.info.scan(opened)?;
                while scanner.next_page()? && pace(PAGE) {}
                Ok(())
            })
        };

        let files = self.catalog.files();
        let chosen = files.iter().filter(|file| (first..=last).contains(&file.info.last));
        chosen.filter_map(|file| check(file).err()).collect()
    }

    /// Reads the catalog. Opens no file.
    pub(crate) fn load_catalog(&self) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_range(vec![ID_CATALOG]..vec![ID_CATALOG + 1]);
        let rows =
            self.db.rocks.iterator_cf_opt(&self.db.family(METADATA)?, options, IteratorMode::Start);
        let files = rows.map(|row| {
            let (_, value) = row.map_err(|e| self.db.failed(e))?;
            decode(&value).map(IdFile::new).map_err(|e| self.db.unreadable(&e))
        });

        *lock(&self.catalog.0) = files.collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Deletes the unregistered files that a crash left, and turns missing ones into gaps.
    pub(crate) fn open_id_files(&self) -> Result<(), StorageError> {
        let registered = self.catalog.names();
        for name in self.segments.segment_names()? {
            if name.ends_with(EXTENSION) && !registered.contains(&name) {
                remove(&self.segments.segment_path(&name)).map_err(|e| self.db.io_failed(e))?;
            }
        }

        for file in self.catalog.files().iter() {
            if let Err(error) = fs::metadata(self.segments.segment_path(&file.info.name())) {
                self.id_file_failed(file, error);
            }
            // The last run may have stopped before it swept these rows.
            lock(&self.id_sweep).redundant_rows += file.info.entries;
        }
        Ok(())
    }

    /// Replaces `old` by `new` in the catalog durably, and deletes the old files.
    pub(super) fn replace_id_files(
        &self,
        old: &[Arc<IdFile>],
        new: &[Arc<IdFile>],
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        self.db.raise_format(FORMAT)?;
        let mut batch = WriteBatch::default();
        let family = self.db.family(METADATA)?;
        old.iter().for_each(|file| batch.delete_cf(&family, key(file)));
        new.iter().for_each(|file| batch.put_cf(&family, key(file), encode(&file.info)));

        // Compactions drop rows as soon as the list in memory covers them, and bypass the WAL.
        self.db.commit_catalog(batch)?;
        let mut files = self.catalog.files().to_vec();
        files.retain(|file| old.iter().all(|old| old.info != file.info));
        files.extend_from_slice(new);
        files.sort_by_key(|file| file.info.last);
        *lock(&self.catalog.0) = files.into();

        for name in old.iter().map(|file| file.info.name()) {
            if new.iter().all(|file| file.info.name() != name) {
                remove(&self.segments.segment_path(&name)).map_err(|e| self.db.io_failed(e))?;
            }
        }
        Ok(())
    }

    /// Deletes the files that end at or before the last pruned record.
    pub(crate) fn free_id_files(
        &self,
        base: Sequence,
        pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let files = self.catalog.files();
        match &files[..files.partition_point(|file| file.info.last <= base)] {
            [] => Ok(()),
            pruned => self.replace_id_files(pruned, &[], pruning),
        }
    }
}
