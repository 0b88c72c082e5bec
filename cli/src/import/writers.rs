//! Looks for evidence that a program is still writing a file.
//!
//! A last record without a line end is either complete, as in many exports, or the start of one
//! whose rest is still in a writer's buffer. Leaving out a complete record loses it if a script
//! then deletes the file. Storing a fragment loses nothing, because the next import stores the
//! whole record too. So a file counts as finished unless there is evidence against that.

use crate::source::{Input, Tail, WRITE_BUFFER_BYTES};
use std::{
    cell::LazyCell,
    collections::HashSet,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

/// A file is watched for growth until its last write is this old.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// A file that ends at a buffer's boundary counts as finished once its last write is this old.
const RECENT: Duration = Duration::from_secs(3_600);

/// The programs that write to files on this host.
pub(super) struct Writers {
    open_files: LazyCell<HashSet<PathBuf>>,
}

impl Writers {
    pub(super) fn new() -> Self {
        Self { open_files: LazyCell::new(open_for_writing) }
    }

    /// Decides what happens to the last record of a file. This can take [`SETTLE_TIME`].
    pub(super) fn tail(&self, input: &Input) -> io::Result<Tail> {
        if input.path == Path::new("-") || input.size == 0 {
            return Ok(Tail::WaitsIfCut);
        }
        let mut file = File::open(&input.path)?;
        // A time in the future comes from another host's clock, and may well be recent.
        let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
        if age < RECENT && input.size.is_multiple_of(WRITE_BUFFER_BYTES as u64) {
            return Ok(Tail::Waits);
        }
        let mut last = [0];
        file.seek(SeekFrom::Start(input.size - 1))?;
        if file.read(&mut last)? == 1 && last == *b"\n" {
            return Ok(Tail::WaitsIfCut);
        }
        if self.open_files.contains(&input.path) {
            return Ok(Tail::Waits);
        }
        // The wait is skipped for such a time, or it would be repeated for each of many files.
        if !age.is_zero() {
            thread::sleep(SETTLE_TIME.saturating_sub(age));
        }
        Ok(if file.metadata()?.len() > input.size { Tail::Waits } else { Tail::WaitsIfCut })
    }
}

/// Lists the files that the visible processes have open for writing. Without root, those are the
/// processes of the same user. One that ends or cannot be inspected is simply no evidence.
#[cfg(target_os = "linux")]
fn open_for_writing() -> HashSet<PathBuf> {
    use std::{fs, os::unix::fs::PermissionsExt};
    // Linux shows the access mode of a descriptor as the permissions of its link.
    const OWNER_WRITE: u32 = 0o200;
    let list = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    list("/proc".into())
        .flat_map(|process| list(process.path().join("fd")))
        .filter(|link| link.metadata().is_ok_and(|own| own.permissions().mode() & OWNER_WRITE != 0))
        .filter_map(|link| fs::read_link(link.path()).ok())
        .collect()
}

#[cfg(not(target_os = "linux"))]
fn open_for_writing() -> HashSet<PathBuf> {
    HashSet::new()
}
