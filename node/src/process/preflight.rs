//! Measurements of a node that waits for its genesis. The operator tells them in the status of the
//! CretoCluster, so that a slow disk is known before the chain begins.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    time::{Duration, Instant},
};

/// Writes that are timed.
const WRITES: usize = 15;
/// Bytes of one write: about those of a vote with its record.
const BYTES: usize = 4096;

/// The median time of a synced write to `folder`.
///
/// # Errors
/// If the folder cannot be written.
pub fn synced_write(folder: &Path) -> io::Result<Duration> {
    let path = folder.join("preflight");
    let mut file = File::create(&path)?;
    let mut times = [Duration::ZERO; WRITES];
    for time in &mut times {
        let began = Instant::now();
        file.write_all(&[0; BYTES])?;
        file.sync_data()?;
        *time = began.elapsed();
    }
    drop(file);
    fs::remove_file(&path)?;
    times.sort_unstable();
    Ok(times.get(WRITES / 2).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    #[test]
    fn a_measurement_takes_some_time_and_leaves_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!super::synced_write(folder.path()).unwrap().is_zero());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        assert!(super::synced_write(&folder.path().join("missing")).is_err());
    }
}
