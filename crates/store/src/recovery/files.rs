//! Checks the files of a database before RocksDB opens them. `db::check` does the rest right after.
//!
//! Invariant: nothing is created over the remains of a database. If the file CURRENT is missing,
//! RocksDB would make a new database. Nor does a node begin on a database that lacks a file:
//! RocksDB opens most of them only when they are read. `power_loss` checks the MANIFEST and the
//! WAL.

use crate::error::StorageError;
use rustix::fs::{FlockOperation, fcntl_lock};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// The content of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Nothing,
    /// A database, with tables or without.
    Database {
        tables: bool,
        /// The file that CURRENT names.
        manifest: String,
    },
}

impl Found {
    /// Returns true if column families may be created. An interrupted first start has created some
    /// of them, but no SST file yet.
    pub(crate) const fn is_new(&self) -> bool {
        matches!(self, Self::Nothing | Self::Database { tables: false, .. })
    }
}

/// The extension of RocksDB's blob files, which hold vertices.
pub(crate) const BLOB: &str = ".blob";
/// The extension of the store's own files of large vertices.
pub(crate) const VERTEX_FILE: &str = ".vertices";
/// The subdirectory of the segments.
pub(crate) const SEGMENTS: &str = "segments";

/// Returns the files in `directory` that are named by a number and `extension`, by number.
pub fn numbered(directory: &Path, extension: &str) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(extension));
        files.extend(name.and_then(|name| name.parse().ok()).map(|number| (number, path)));
    }
    Ok(files)
}

/// Returns the total length of these files.
pub fn length_of(files: &BTreeMap<u64, PathBuf>) -> u64 {
    files.values().filter_map(|path| Some(fs::metadata(path).ok()?.len())).sum()
}

/// Deletes a file, unless it is already gone.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Hard-links a file, or copies it to another file system.
pub(crate) fn link(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => fs::copy(from, to).map(drop),
        linked => linked,
    }
}

/// Returns true if an error says that a file is truncated, or that the disk cannot read it.
pub(crate) fn is_lost(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || rustix::io::Errno::from_io_error(error) == Some(rustix::io::Errno::IO)
}

/// Returns the sorted names of the files in a directory.
pub(crate) fn names(path: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
    let mut names: Vec<String> = fs::read_dir(path)?.map(name).collect::<io::Result<_>>()?;
    names.sort_unstable();
    Ok(names)
}

/// Inspects a directory without changing it.
pub(crate) fn look(path: &Path) -> Result<Found, StorageError> {
    let io_failed = |source| StorageError::Folder { path: path.to_owned(), source };
    let damaged = |what| StorageError::Damaged { path: path.to_owned(), what };
    let files = match names(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        files => files.map_err(io_failed)?,
    };

    let extensions = [".sst", ".log", VERTEX_FILE, SEGMENTS];
    let data_file =
        files.iter().find(|file| extensions.iter().any(|extension| file.ends_with(extension)));
    // An interrupted first start leaves CURRENT or its first MANIFEST, and has stored nothing yet.
    if !files.iter().any(|file| file == "CURRENT") {
        return match data_file {
            None => Ok(Found::Nothing),
            Some(file) => Err(damaged(format!("{file} exists, but CURRENT is missing"))),
        };
    }

    let current = fs::read(path.join("CURRENT")).map_err(io_failed)?;
    let current = current.strip_suffix(b"\n").unwrap_or_default();
    let manifest = String::from_utf8_lossy(current).into_owned();
    if manifest == "MANIFEST-000001" && data_file.is_none() && !files.contains(&manifest) {
        return Ok(Found::Nothing);
    }

    if !manifest.starts_with("MANIFEST-") {
        return Err(damaged("CURRENT names no MANIFEST".to_owned()));
    }
    Ok(Found::Database { tables: files.iter().any(|file| file.ends_with(".sst")), manifest })
}

/// Takes RocksDB's lock on a database, so that no node can open it. `lock` is the result of opening
/// its LOCK file. Returns `None` if that file is missing or the file system is read-only.
pub(crate) fn hold(path: &Path, lock: io::Result<File>) -> Result<Option<File>, StorageError> {
    let io_failed = |source| StorageError::Folder { path: path.to_owned(), source };
    match lock {
        Ok(file) => match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => {
                Err(StorageError::InUse { path: path.to_owned() })
            }
            Err(error) => Err(io_failed(error.into())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // No node can work there, and the data may have to be saved from a disk that fails.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(None),
        Err(error) => Err(io_failed(error)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_database_on_a_read_only_file_system_is_read_without_its_lock() {
        let read_only = io::ErrorKind::ReadOnlyFilesystem.into();
        assert!(hold(Path::new("db"), Err(read_only)).unwrap().is_none());
        let forbidden = io::ErrorKind::PermissionDenied.into();
        assert!(hold(Path::new("db"), Err(forbidden)).is_err());
    }
}
