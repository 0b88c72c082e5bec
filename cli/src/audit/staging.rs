//! The directory of `audit check --report` while it is being written.
//!
//! The files are staged inside it, because it may be a mounted volume or lie in a directory that
//! the user cannot write. It also keeps its owner and its mode that way.

use crate::files;
use anyhow::{Result, ensure};
use cretoai_control::files::create_private_directory;
use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const PREFIX: &str = ".cretoai-";

/// The context of an error that kept a report from being written. It is no verdict on the bundle,
/// so the program exits with a code of its own.
#[derive(Debug)]
pub(crate) struct Unwritten;

impl fmt::Display for Unwritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the output cannot be written")
    }
}

/// Removes a directory that was made for a report, unless that has been published.
struct Created(PathBuf);

impl Drop for Created {
    fn drop(&mut self) {
        // This fails if the directory has files, which is the case to keep.
        drop(fs::remove_dir(&self.0));
    }
}

pub(super) struct Staging {
    target: PathBuf,
    // The fields are dropped in this order, so that the target is empty when its turn comes.
    files: TempDir,
    _created: Option<Created>,
}

impl Staging {
    pub(super) fn new(target: &Path) -> Result<Self> {
        let created = (!target.try_exists()?).then(|| Created(target.to_owned()));
        let named = |error| io::Error::other(format!("{}: {error}", target.display()));
        create_private_directory(target).map_err(named)?;
        for entry in fs::read_dir(target).map_err(named)? {
            // A new file system has the first, and a run that was killed leaves the second.
            let name = entry?.file_name();
            ensure!(
                name == "lost+found" || name.to_string_lossy().starts_with(PREFIX),
                "{} is not empty; name a new directory for --report",
                target.display()
            );
        }
        let files = TempDir::with_prefix_in(PREFIX, target).map_err(named)?;
        Ok(Self { target: target.to_owned(), files, _created: created })
    }

    /// Where a file is until it is published.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Moves the files into the target. The last one appears only once the others are durable.
    pub(super) fn publish(self, names: &[&str]) -> Result<()> {
        for name in names {
            let path = self.target.join(name);
            fs::rename(self.path(name), &path)?;
            files::sync_parent(&path)?;
        }
        Ok(files::sync_parent(&self.target)?)
    }
}
