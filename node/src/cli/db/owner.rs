//! The owner of files that a `db` command writes. The node may run as another user, who could not
//! open the files of root.

use rustix::process::geteuid;
use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
};

/// When run by root, gives the directory `tree` and its content to the owner of `model`.
pub(super) fn give_to_owner_of(model: &Path, tree: &Path) -> io::Result<()> {
    if geteuid().is_root() { give(tree, &fs::metadata(model)?) } else { Ok(()) }
}

fn give(directory: &Path, owner: &Metadata) -> io::Result<()> {
    let chown = |path: &Path| lchown(path, Some(owner.uid()), Some(owner.gid()));
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            give(&entry.path(), owner)?;
        } else {
            chown(&entry.path())?;
        }
    }
    chown(directory)
}
