//! The files of vertices in the system's page cache.
//!
//! A busy node writes many megabytes of vertices a second, and few of them are read again. They
//! would fill all free memory, and push out the tables that every lookup needs.
//!
//! The rule: each file leaves the cache once, when it is no longer among the newest. What a reader
//! brings back stays for as long as the system likes.

use super::Tail;
use crate::{
    db::page_cache::evict,
    recovery::files::{BLOB, VERTEX_FILE, numbered},
    schema::VERTICES,
};
use std::{collections::BTreeMap, fs::File, io, path::PathBuf};

/// The number of files of each kind that stay, for readers and peers that are a little behind.
const NEWEST: usize = 3;
/// So many bytes of large vertices stay as well. Sealing soon reads them and deletes their files.
const UNSEALED_BYTES: u64 = 192 << 20;

/// The files that have left the cache: RocksDB's, and those of large vertices.
#[derive(Debug, Default)]
pub struct Released([Kind; 2]);

#[derive(Debug, Default)]
struct Kind {
    /// A number that changes with each new file, at the last look.
    seen: u64,
    /// The highest number of a file that has left.
    up_to: u64,
}

impl Tail {
    /// Takes older files of vertices out of the page cache, if a new one was written.
    ///
    /// # Errors
    /// The system's error. It costs memory, and no data.
    pub fn release_vertices(&self, released: &mut Released) -> io::Result<()> {
        let Ok(family) = self.db.family(VERTICES) else { return Ok(()) };
        let blobs = self.db.rocks.property_int_value_cf(&family, "rocksdb.live-blob-file-size");
        let blobs = blobs.ok().flatten().unwrap_or_default();
        let unsealed = (UNSEALED_BYTES / self.vertex_files.full.max(1)) as usize;
        let now = [
            (BLOB, blobs, NEWEST),
            (VERTEX_FILE, self.vertex_files.number(), NEWEST.max(unsealed)),
        ];

        for (kind, (ending, now, keep)) in released.0.iter_mut().zip(now) {
            if std::mem::replace(&mut kind.seen, now) == now {
                continue;
            }
            let paths = kind.next(numbered(self.db.path(), ending)?, keep);
            // Retention may have deleted a file meanwhile.
            for file in paths.iter().filter_map(|path| File::open(path).ok()) {
                evict(&file)?;
            }
        }
        Ok(())
    }
}

impl Kind {
    /// Chooses the files that leave the cache now, among all files of this kind.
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
        let mut kind = Kind::default();
        let file = |number: &u64| (*number, PathBuf::from(number.to_string()));
        let mut next = |numbers: &[u64]| kind.next(numbers.iter().map(file).collect(), NEWEST);
        assert!(next(&[7, 9, 11]).is_empty());
        let five = [1_000_000, 9, 999_999, 7, 11];
        assert_eq!(next(&five), ["7", "9"].map(PathBuf::from));
        assert!(next(&five).is_empty());
    }
}
