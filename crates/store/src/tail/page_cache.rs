//! Evicts old blob files and vertex files from the operating system's page cache.
//!
//! A busy node writes many megabytes of vertices a second, and few of them are read again. They
//! would fill all free memory, and evict the SST files that every lookup needs.
//!
//! Each file is evicted once, when it is no longer among the newest. Pages that a reader loads
//! later are left to the operating system.

use super::Tail;
use crate::{
    db::page_cache::evict,
    recovery::files::{BLOB, VERTEX_FILE, numbered},
    schema::VERTICES,
};
use std::{collections::BTreeMap, fs::File, io, path::PathBuf};

/// The number of files of each kind that stay cached, for readers and peers that are a little
/// behind.
const CACHED_FILES: usize = 3;
/// This many bytes of vertex files stay cached as well. Sealing soon reads and deletes them.
const UNSEALED_BYTES: u64 = 192 << 20;

/// Tracks which of RocksDB's blob files and of the store's vertex files have been evicted.
#[derive(Debug, Default)]
pub struct Released([EvictionState; 2]);

#[derive(Debug, Default)]
struct EvictionState {
    /// The last observed value of a number that changes with each new file.
    seen: u64,
    /// The highest number of an evicted file.
    up_to: u64,
}

impl Tail {
    /// Evicts older blob files and vertex files from the page cache, if a new one was written.
    ///
    /// # Errors
    /// The system's error. It costs memory, and no data.
    pub fn release_vertices(&self, released: &mut Released) -> io::Result<()> {
        let Ok(family) = self.db.family(VERTICES) else { return Ok(()) };
        let blobs = self.db.rocks.property_int_value_cf(&family, "rocksdb.live-blob-file-size");
        let blobs = blobs.ok().flatten().unwrap_or_default();
        let unsealed = (UNSEALED_BYTES / self.vertex_files.full.max(1)) as usize;
        let current = [
            (BLOB, blobs, CACHED_FILES),
            (VERTEX_FILE, self.vertex_files.number(), CACHED_FILES.max(unsealed)),
        ];
        for (kind, (extension, version, keep)) in released.0.iter_mut().zip(current) {
            if std::mem::replace(&mut kind.seen, version) == version {
                continue;
            }

            let paths = kind.next(numbered(self.db.path(), extension)?, keep);
            // Retention may have deleted a file meanwhile.
            for file in paths.iter().filter_map(|path| File::open(path).ok()) {
                evict(&file)?;
            }
        }
        Ok(())
    }
}

impl EvictionState {
    /// Returns the files to evict now: all that were not evicted yet, except the newest `keep`.
    fn next(&mut self, files: BTreeMap<u64, PathBuf>, keep: usize) -> Vec<PathBuf> {
        let mut files: Vec<_> =
            files.into_iter().filter(|(number, _)| *number > self.up_to).collect();
        files.truncate(files.len().saturating_sub(keep));
        self.up_to = files.last().map_or(self.up_to, |(number, _)| *number);
        files.into_iter().map(|(_, path)| path).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_of_vertices_leaves_once_and_the_newest_stay() {
        let mut kind = EvictionState::default();
        let file = |number: &u64| (*number, PathBuf::from(number.to_string()));
        let mut next =
            |numbers: &[u64]| kind.next(numbers.iter().map(file).collect(), CACHED_FILES);
        assert!(next(&[7, 9, 11]).is_empty());
        let five = [1_000_000, 9, 999_999, 7, 11];
        assert_eq!(next(&five), ["7", "9"].map(PathBuf::from));
        assert!(next(&five).is_empty());
    }
}
