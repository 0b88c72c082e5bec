//! The files of vertices in the system's page cache.
//!
//! A busy node writes many megabytes of vertices a second, and few of them are read again. They
//! would fill all free memory, and push out the tables that every lookup needs.
//!
//! The rule: each file leaves the cache once, when it is no longer among the newest. What a reader
//! brings back stays for as long as the system likes.

use super::{Storage, VERTICES};
use rustix::fs::{Advice, fadvise};
use std::{
    fs::{self, File},
    io,
    path::PathBuf,
};

/// The number of files that stay, for readers and peers that are a little behind. Each has the
/// vertices of one memory table.
const NEWEST: usize = 2;

/// The files that have left the cache.
#[derive(Debug, Default)]
pub struct Released {
    /// The bytes of all files at the last look.
    bytes: u64,
    /// The highest number of such a file.
    up_to: u64,
}

impl Storage {
    /// Takes older files of vertices out of the page cache, if a new one was written.
    ///
    /// # Errors
    /// The system's error. It costs memory, and no data.
    pub fn release_vertices(&self, released: &mut Released) -> io::Result<()> {
        let Ok(family) = self.family(VERTICES) else { return Ok(()) };
        let bytes = self.db.property_int_value_cf(&family, "rocksdb.live-blob-file-size");
        let bytes = bytes.ok().flatten().unwrap_or_default();
        if std::mem::replace(&mut released.bytes, bytes) == bytes {
            return Ok(());
        }
        let paths = fs::read_dir(self.path())?.filter_map(|entry| Some(entry.ok()?.path()));
        // Retention may have deleted a file meanwhile.
        for file in released.next(paths).iter().filter_map(|path| File::open(path).ok()) {
            fadvise(file, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }
}

impl Released {
    /// Chooses the files that leave the cache now, among all files of a database.
    fn next(&mut self, paths: impl Iterator<Item = PathBuf>) -> Vec<PathBuf> {
        let numbered = |path: PathBuf| {
            let number = path.file_name()?.to_str()?.strip_suffix(".blob")?.parse().ok()?;
            (number > self.up_to).then_some((number, path))
        };
        let mut files: Vec<(u64, PathBuf)> = paths.filter_map(numbered).collect();
        files.sort_unstable();
        files.truncate(files.len().saturating_sub(NEWEST));
        self.up_to = files.last().map_or(self.up_to, |(number, _)| *number);
        files.into_iter().map(|(_, path)| path).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_of_vertices_leaves_once_and_the_newest_stay() {
        let mut released = Released::default();
        let mut next = |names: &[&str]| released.next(names.iter().map(PathBuf::from));
        assert!(next(&["000007.blob", "000009.blob", "000003.sst", "CURRENT"]).is_empty());
        let four = ["1000000.blob", "000009.blob", "999999.blob", "000007.blob"];
        assert_eq!(next(&four), ["000007.blob", "000009.blob"].map(PathBuf::from));
        assert!(next(&four).is_empty());
    }
}
