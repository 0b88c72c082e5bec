//! A file that holds disk space back for a start on a full volume.
//!
//! RocksDB writes a table when it opens, so a node could otherwise neither start nor prune there.
//! The file has blocks and no length, so copies of the directory do not grow by it.

use crate::config::Config;
use cretoai_store::Database;
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const FILE_NAME: &str = "BALLAST";

/// The space that a start needs beside a flush of the memtables.
const START_BYTES: u64 = 8 << 20;

/// The highest floor. It leaves space for a flush of the memtables at the default settings.
const MAX_FLOOR: u64 = 128 << 20;

/// The free space below which a node with this reserve stores nothing, and starts without ballast.
pub(super) fn floor(reserve: u64) -> u64 {
    (reserve / 2).min(MAX_FLOOR)
}

/// The ballast file of a database.
pub(super) struct Ballast {
    directory: PathBuf,
    bytes: u64,
    reserve: u64,
}

impl Ballast {
    pub(super) fn new(config: &Config) -> Self {
        let reserve = config.storage.reserve_mb << 20;
        let bytes = ((config.storage.write_buffer_mb << 20) + START_BYTES).min(reserve / 4);
        Self { directory: config.storage.path.clone(), bytes, reserve }
    }

    /// Deletes the file if less than the floor is free. The node calls this before it opens the
    /// database.
    pub(super) fn release_if_needed(&self) -> io::Result<()> {
        self.release(Database::free_bytes_at(&self.directory)?)
    }

    fn release(&self, free: u64) -> io::Result<()> {
        let path = self.directory.join(FILE_NAME);
        if free < floor(self.reserve) && path.try_exists()? {
            tracing::warn!(free_mib = free >> 20, "the volume is full: deleting the ballast file");
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Allocates the file if it is missing, and if that takes the node nowhere near its reserve.
    pub(super) fn restore(&self, free: u64) {
        let path = self.directory.join(FILE_NAME);
        let allocated = fs::metadata(&path).map_or(0, |file| file.blocks() * 512);
        if allocated < self.bytes
            && free >= self.reserve.saturating_add(2 * self.bytes)
            && let Err(error) = allocate(&path, self.bytes)
        {
            tracing::debug!(%error, "failed to allocate the ballast file");
        }
    }
}

#[cfg(target_os = "linux")]
fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path)?;
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

#[cfg(not(target_os = "linux"))]
fn allocate(path: &Path, _: u64) -> io::Result<()> {
    File::create(path).and(Err(io::ErrorKind::Unsupported.into()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn ballast_is_allocated_only_with_space_to_spare_and_released_only_below_the_floor() {
        let volume = tempfile::tempdir().unwrap();
        let ballast = Ballast { directory: volume.path().into(), bytes: MIB, reserve: 4 * MIB };
        let allocated = || fs::metadata(volume.path().join(FILE_NAME)).map_or(0, |it| it.blocks());
        ballast.restore(5 * MIB);
        assert_eq!(allocated(), 0);
        ballast.restore(6 * MIB);
        ballast.release(2 * MIB).unwrap();
        assert!(allocated() * 512 >= MIB);
        ballast.release(2 * MIB - 1).unwrap();
        assert_eq!(allocated(), 0);
        ballast.release(0).unwrap();
    }
}
