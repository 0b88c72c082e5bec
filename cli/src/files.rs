//! Atomic file writes: a failure leaves the old content, and no reader sees half a file.

use anyhow::{Context, Result};
use cretoai_args::text::printable;
use cretoai_control::files::{
    create_private, create_private_directory, sync_directory, write_private,
};
use std::{
    fs,
    io::{self, ErrorKind, Write},
    path::Path,
};

/// Replaces a file durably, for its owner alone. A device, a pipe or a symbolic link is written
/// through instead.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let written = match fs::symlink_metadata(path) {
        Ok(old) if !old.is_file() => write_private(path, bytes),
        old => replace(path, bytes).or_else(|error| match error.kind() {
            // The file may be writable although its directory is not.
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem if old.is_ok() => {
                write_private(path, bytes)
            }
            _ => Err(error),
        }),
    };
    written.with_context(|| format!("writing {}", path.display()))
}

/// Replaces a file of the CLI's own state, and creates its directory.
pub(crate) fn write_state(path: &Path, bytes: &[u8]) -> Result<()> {
    if let Some(directory) = path.parent() {
        create_private_directory(directory)
            .with_context(|| format!("writing {}", path.display()))?;
    }
    write(path, bytes)
}

/// Tells the user of a file that was saved beside the requested one.
pub(crate) fn note_saved(path: &Path, purpose: &str) {
    eprintln!("cretoai: also saved {}, {purpose}", printable(&path.to_string_lossy()));
}

/// Makes a rename to `path` durable, where that is possible: a directory may be writable but not
/// readable, and some file systems cannot sync one.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(&path.with_file_name(".")).or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Replaces a file by a rename, so that any failure leaves its old content.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".cretoai-{}.tmp", std::process::id()));
    let mut file = create_private(&temporary)?;
    let written = file
        .write_all(bytes)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_parent(path)
}
