//! Atomic file writes: a failure leaves the old content, and no reader sees half a file.

use anyhow::{Context, Result};
use cretoai_args::text::printable;
use cretoai_control::files::{create_private_directory, sync_directory, write_private};
use std::{
    fs,
    io::{self, ErrorKind, Write},
    path::Path,
};
use tempfile::NamedTempFile;

/// Replaces a file durably, for its owner alone. A device, a pipe or a symbolic link is written
/// through instead.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let is_special = fs::symlink_metadata(path).is_ok_and(|old| !old.is_file());
    let written = if is_special { write_private(path, bytes) } else { replace(path, bytes) };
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
    // A temporary file is for its owner alone, and keeps that mode under its final name.
    let mut file = NamedTempFile::with_prefix_in(".cretoai-", path.with_file_name("."))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;

    file.persist(path).map_err(|error| error.error)?;
    sync_parent(path)
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_control::files::mode;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn replaced_file_is_private_and_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "the old content").unwrap();

        write(&path, b"new").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(mode(&path.metadata().unwrap()), 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn file_in_a_read_only_directory_is_not_overwritten_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "old").unwrap();
        let reader = fs::File::open(&path).unwrap();

        // Root may write the directory anyway, and then replaces the file.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o500)).unwrap();
        let is_replaced = write(&path, b"new").is_ok();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700)).unwrap();

        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!(fs::read_to_string(&path).unwrap(), if is_replaced { "new" } else { "old" });
    }
}
