//! A file that reaches the disk while it is written, as with RocksDB's `bytes_per_sync`.
//!
//! Synced only at its end, a segment would fill the disk's queue, and the fsyncs of votes would
//! wait behind it. All validators seal at about the same time, so the chain would pause.

use crate::db::page_cache;
use std::{
    fs::File,
    io::{self, Write},
};

const BYTES_PER_SYNC: usize = 1 << 20;

pub(crate) struct Output {
    file: File,
    unsynced: usize,
}

impl Output {
    pub(super) const fn new(file: File) -> Self {
        Self { file, unsynced: 0 }
    }

    /// Makes the file durable. The next read of it goes to the disk.
    pub(crate) fn finish(self) -> io::Result<File> {
        self.file.sync_all()?;
        self.evict();
        Ok(self.file)
    }

    fn evict(&self) {
        // If eviction fails, the read-back comes from the page cache, which is only less thorough.
        page_cache::evict(&self.file).unwrap_or_default();
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= BYTES_PER_SYNC {
            self.file.sync_data()?;
            self.evict();
            self.unsynced = 0;
        }
        self.file.write(bytes).inspect(|written| self.unsynced += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
