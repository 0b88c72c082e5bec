//! Durable and private files, on every platform that the CLI supports.
//!
//! Whatever holds events or keys is opened through [`open_private`], so the umask cannot show it to
//! other users.

use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions},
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

/// Opens a file that only its owner may read. An existing file loses the rights of all
/// others; a device or a pipe keeps them.
///
/// # Errors
/// The system's error, also if the file is open to others and belongs to another user.
pub fn open_private(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};

        options.mode(0o600);
        let existing = fs::metadata(path).ok().filter(Metadata::is_file);
        // An `open` that refuses an existing file must leave it as it is.
        let file = options.open(path)?;
        if let Some(old) = existing.as_ref().map(mode).filter(|old| old & 0o077 != 0) {
            file.set_permissions(fs::Permissions::from_mode(old & 0o700))?;
        }
        Ok(file)
    }
    #[cfg(not(unix))]
    options.open(path)
}

/// As [`File::create`], for the owner alone.
///
/// # Errors
/// As [`open_private`].
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = open_private(path, File::options().write(true).create(true).truncate(false))?;
    // The old content stays if the file cannot be made private.
    if file.metadata()?.is_file() {
        file.set_len(0)?;
    }
    Ok(file)
}

/// As [`fs::write`], for the owner alone.
///
/// # Errors
/// As [`open_private`].
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    create_private(path)?.write_all(bytes)
}

/// As [`fs::create_dir_all`], but only the owner may enter the directories that it creates.
///
/// # Errors
/// The system's error.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Replaces a private file that only this process writes. A crash leaves the old or the new
/// content.
///
/// # Errors
/// The system's error.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = create_private(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(&path.with_file_name("."))
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn new_and_replaced_files_are_for_their_owner_alone() {
        let directory = tempfile::tempdir().unwrap();
        for (name, write) in
            [("written", write_private as fn(&Path, &[u8]) -> _), ("replaced", replace)]
        {
            let path = directory.path().join(name);
            write(&path, b"the first content").unwrap();
            assert_eq!(mode(&path.metadata().unwrap()), 0o600, "{name}");

            fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
            write(&path, b"second").unwrap();
            assert_eq!(mode(&path.metadata().unwrap()), 0o600, "{name}");
            assert_eq!(fs::read(&path).unwrap(), b"second");
        }
    }
}
