//! Durable file operations, on every platform that the CLI supports.

use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    path::Path,
};

/// The Unix permission bits. Windows has access control lists instead, and counts as private.
#[must_use]
pub fn mode(metadata: &Metadata) -> u32 {
    #[cfg(unix)]
    return std::os::unix::fs::MetadataExt::mode(metadata) & 0o777;
    #[cfg(not(unix))]
    if metadata.permissions().readonly() { 0o400 } else { 0o600 }
}

/// Makes the names in a directory durable. Windows cannot open a directory for that.
///
/// # Errors
/// The system's error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

/// Replaces a file that only this process writes. A crash leaves the old or the new content.
///
/// # Errors
/// The system's error.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(&path.with_file_name("."))
}
