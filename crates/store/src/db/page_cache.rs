//! Evicts files from the system's page cache.

use std::{fs::File, io};

/// Drops a file's clean pages from the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn evict(_: &File) -> io::Result<()> {
    Ok(())
}
