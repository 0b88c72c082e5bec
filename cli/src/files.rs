//! Atomic file writes: a failure leaves the old content, and no reader sees half a file.

use anyhow::{Context, Result};
use cretoai_control::files::sync_directory;
use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

/// Replaces a file. A device, a pipe or a symbolic link is written through instead.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let written = match fs::symlink_metadata(path) {
        Ok(old) if !old.is_file() => fs::write(path, bytes),
        old => replace(path, bytes, old.ok().map(|old| old.permissions())),
    };
    written.with_context(|| format!("writing {}", path.display()))
}

/// Replaces a file of the CLI's own state durably, and creates its directory.
pub(crate) fn write_state(path: &Path, bytes: &[u8]) -> Result<()> {
    let Some(directory) = path.parent() else { return write(path, bytes) };
    let context = || format!("writing {}", path.display());
    fs::create_dir_all(directory).with_context(context)?;
    write(path, bytes)?;
    sync_directory(&path.with_file_name(".")).with_context(context)
}

fn replace(path: &Path, bytes: &[u8], permissions: Option<fs::Permissions>) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".cretoai-{}.tmp", std::process::id()));
    let mut file = match File::create(&temporary) {
        // The file may be writable although its directory is not.
        Err(_) if permissions.is_some() => return fs::write(path, bytes),
        file => file?,
    };
    let written = permissions
        .map_or(Ok(()), |permissions| file.set_permissions(permissions))
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}
