//! Checks the files and the format of a database that was just opened.

use super::{Database, options::family_options};
use crate::{
    error::StorageError,
    recovery::files::{BLOB, length_of, numbered},
    schema::{
        CONSENSUS, FORMAT, RECENT, VERTICES, WITHOUT_VERTEX_FILES,
        keys::{FORMAT_KEY, GENESIS, OWNER},
    },
};
use cretoai_types::{Hash, SignedGenesis};
use rocksdb::{Cache, LiveFile};
use std::fs;

impl Database {
    /// Checks that the store has a format that this release reads, or is not in use yet.
    pub(crate) fn check_format(&self) -> Result<(), StorageError> {
        let used = self.get::<Hash>(CONSENSUS, OWNER)?.is_some();
        let found = self.get::<u32>(CONSENSUS, FORMAT_KEY)?.unwrap_or(1);
        if used && !(WITHOUT_VERTEX_FILES..=FORMAT).contains(&found) {
            return Err(StorageError::Format { path: self.path.clone(), found });
        }
        Ok(())
    }

    /// Checks that no table or blob file is missing or has another length than before.
    pub(crate) fn check_files(&self) -> Result<(), StorageError> {
        let tables = || self.rocks.live_files().map_err(|e| self.failed(e));
        let is_whole = |table: &LiveFile| {
            let path = self.path().join(table.name.trim_start_matches('/'));
            fs::metadata(path).is_ok_and(|file| file.len() == table.size as u64)
        };

        let suspects: Vec<String> = tables()?
            .into_iter()
            .filter(|table| !is_whole(table))
            .map(|table| table.name)
            .collect();
        if !suspects.is_empty() {
            // A compaction may have replaced a table since it was listed.
            let lost = tables()?.into_iter().find(|table| suspects.contains(&table.name));
            if let Some(LiveFile { name, size, .. }) = lost {
                return Err(self.damaged(format!("{name} is missing or not {size} bytes long")));
            }
        }

        // RocksDB does not name the files of vertices, only their number and total length.
        let family = self.family(VERTICES)?;
        let number = |property: &str| {
            self.rocks.property_int_value_cf(&family, property).ok().flatten().unwrap_or_default()
        };

        let noted = || (number("rocksdb.num-blob-files"), number("rocksdb.live-blob-file-size"));
        let before = noted();
        let found = numbered(self.path(), BLOB).map_err(|e| self.io_failed(e))?;
        let files = found.len() as u64;
        let bytes = length_of(&found);
        if (files < before.0 || bytes < before.1) && noted() == before {
            return Err(self.damaged(format!(
                "its .blob files have {bytes} bytes in {files} files, and were {} bytes in {}",
                before.1, before.0
            )));
        }
        Ok(())
    }

    /// Creates the family in a store that lacks it and has no genesis. Such a store may hold the
    /// beginning of a restore.
    pub(crate) fn create_recent(&self, cache: &Cache) -> Result<(), StorageError> {
        if self.get::<SignedGenesis>(CONSENSUS, GENESIS)?.is_none()
            && self.rocks.cf_handle(RECENT).is_none()
        {
            let options = family_options(cache, RECENT);
            self.rocks.create_cf(RECENT, &options).map_err(|error| self.failed(error))?;
        }
        Ok(())
    }
}
