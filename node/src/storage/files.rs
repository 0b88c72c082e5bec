//! Checks the files of a database, before RocksDB opens them and right after.
//!
//! The rule: nothing is created over the remains of a database. If the file CURRENT is missing,
//! RocksDB would make a new database. It would take a truncated MANIFEST for a shorter one, and
//! then delete every file that the MANIFEST does not name. Nor does a node begin on a database that
//! lacks a file: RocksDB opens most of them only when they are read.

use super::{Storage, StorageError, VERTICES, segments};
use rocksdb::LiveFile;
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

/// The content of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    /// A database, with tables or without.
    Database {
        tables: bool,
    },
}

impl Found {
    /// Whether column families may be made. A first start that was cut off has made some of them,
    /// and no table yet.
    pub(super) const fn is_new(self) -> bool {
        matches!(self, Self::Nothing | Self::Database { tables: false })
    }
}

/// The ending of RocksDB's files of vertices.
pub(super) const BLOB: &str = ".blob";

/// The largest MANIFEST. RocksDB begins a new one long before that size.
const MAX_MANIFEST: u64 = 1 << 30;

/// Looks at a folder without changing it.
pub(super) fn look(path: &Path) -> Result<Found, StorageError> {
    let folder = |source| StorageError::Folder { path: path.to_owned(), source };
    let damaged = |what| StorageError::Damaged { path: path.to_owned(), what };
    let mut files = Vec::new();
    match std::fs::read_dir(path) {
        Ok(entries) => {
            for entry in entries {
                files.push(entry.map_err(folder)?.file_name().to_string_lossy().into_owned());
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(folder(error)),
    }
    files.sort_unstable();
    let current = path.join("CURRENT");
    if !files.iter().any(|file| file == "CURRENT") {
        // An interrupted first start leaves only a MANIFEST, and has stored nothing yet.
        let endings = [".sst", ".log", segments::ENDING];
        let data = |file: &&String| endings.iter().any(|ending| file.ends_with(ending));
        return match files.iter().find(data) {
            None => Ok(Found::Nothing),
            Some(file) => Err(damaged(format!("{file} is there, and CURRENT is missing"))),
        };
    }
    let named = std::fs::read_to_string(&current).map_err(folder)?;
    let name = named.strip_suffix('\n').unwrap_or_default();
    if !name.starts_with("MANIFEST-") {
        return Err(damaged("CURRENT names no MANIFEST".to_owned()));
    }
    let manifest: PathBuf = path.join(name);
    let bytes = match File::open(&manifest) {
        Ok(file) => {
            let mut bytes = Vec::new();
            file.take(MAX_MANIFEST).read_to_end(&mut bytes).map_err(folder)?;
            bytes
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damaged(format!("{name}, which CURRENT names, is missing")));
        }
        Err(error) => return Err(folder(error)),
    };
    if is_whole(&bytes) {
        Ok(Found::Database { tables: files.iter().any(|file| file.ends_with(".sst")) })
    } else {
        Err(damaged(format!("{name} has {} bytes and ends within a record", bytes.len())))
    }
}

/// Blocks of RocksDB's log format. A record has a header of checksum (4), length (2) and type (1).
const BLOCK: usize = 32 * 1024;
const HEADER: usize = 7;
/// Types of records that a later one continues: first and middle.
const CONTINUED: [u8; 2] = [2, 3];

/// Whether a log ends behind a whole record. Checksums are RocksDB's business.
fn is_whole(log: &[u8]) -> bool {
    let mut continued = true;
    for block in log.chunks(BLOCK) {
        let mut rest = block;
        while let [_, _, _, _, low, high, kind, data @ ..] = rest {
            let length = usize::from(u16::from_le_bytes([*low, *high]));
            if (*kind, length) == (0, 0) {
                // The rest of the file is preallocated space.
                rest = &[];
                break;
            }
            let Some(next) = data.get(length..) else { return false };
            continued = CONTINUED.contains(kind);
            rest = next;
        }
        // A block that is full ends with less than a header of zeros.
        let fills = block.len() == BLOCK && rest.len() < HEADER;
        let ends_well = rest.is_empty() || (fills && rest.iter().all(|byte| *byte == 0));
        if !ends_well {
            return false;
        }
    }
    !continued
}

impl Storage {
    /// Checks that no file of tables or vertices is missing or has another length than before.
    pub(super) fn check_files(&self) -> Result<(), StorageError> {
        let tables = || self.db.live_files().map_err(|e| self.failed(e));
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
            self.db.property_int_value_cf(&family, property).ok().flatten().unwrap_or_default()
        };
        let noted = || (number("rocksdb.num-blob-files"), number("rocksdb.live-blob-file-size"));
        let before = noted();
        let found = segments::numbered(self.path(), BLOB).map_err(|e| self.in_folder(e))?;
        let (files, bytes) = (found.len() as u64, segments::length_of(&found));
        if (files < before.0 || bytes < before.1) && noted() == before {
            return Err(self.damaged(format!(
                "its .blob files have {bytes} bytes in {files} files, and were {} bytes in {}",
                before.1, before.0
            )));
        }
        self.check_segments()
    }
}
