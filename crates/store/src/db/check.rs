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
        let is_used = self.get::<Hash>(CONSENSUS, OWNER)?.is_some();
        let found = self.get::<u32>(CONSENSUS, FORMAT_KEY)?.unwrap_or(1);
        if is_used && !(WITHOUT_VERTEX_FILES..=FORMAT).contains(&found) {
            return Err(StorageError::Format { path: self.path.clone(), found });
        }
        Ok(())
    }

    /// Checks that every live SST and blob file exists and has the length that RocksDB recorded.
    pub(crate) fn check_files(&self) -> Result<(), StorageError> {
        let tables = || self.rocks.live_files().map_err(|e| self.failed(e));
        let is_intact = |table: &LiveFile| {
            let path = self.path().join(table.name.trim_start_matches('/'));
            fs::metadata(path).is_ok_and(|file| file.len() == table.size as u64)
        };

        let suspects: Vec<String> = tables()?
            .into_iter()
            .filter(|table| !is_intact(table))
            .map(|table| table.name)
            .collect();
        if !suspects.is_empty() {
            // A compaction may have replaced a table since it was listed.
            let lost = tables()?.into_iter().find(|table| suspects.contains(&table.name));
            if let Some(LiveFile { name, size, .. }) = lost {
                return Err(self.damaged(format!("{name} is missing or not {size} bytes long")));
            }
        }

        // RocksDB does not list its blob files, only their number and total length.
        let family = self.family(VERTICES)?;
        let number = |property: &str| {
            self.rocks.property_int_value_cf(&family, property).ok().flatten().unwrap_or_default()
        };

        let recorded = || (number("rocksdb.num-blob-files"), number("rocksdb.live-blob-file-size"));
        let (expected_files, expected_bytes) = recorded();
        let blob_files = numbered(self.path(), BLOB).map_err(|e| self.io_failed(e))?;
        let files = blob_files.len() as u64;
        let bytes = length_of(&blob_files);

        // The recorded values are read again, because a compaction may have deleted a file.
        if (files < expected_files || bytes < expected_bytes)
            && recorded() == (expected_files, expected_bytes)
        {
            return Err(self.damaged(format!(
                "its .blob files have {bytes} bytes in {files} files, and were {} bytes in {}",
                expected_bytes, expected_files
            )));
        }
        Ok(())
    }

    /// Creates the column family `recent` in a store that lacks it and has no genesis. Such a store
    /// may hold the beginning of a restore.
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
