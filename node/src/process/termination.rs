//! The reason why this process ends, for Kubernetes.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{OnceLock, mpsc},
    thread,
    time::Duration,
};

/// How long the write may take. The host's disk may hang as that of the database does.
const LIMIT: Duration = Duration::from_millis(200);

static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Has the reason written into this file, if it exists by then. The first file stays.
pub fn tell_in(file: PathBuf) {
    FILE.get_or_init(|| file);
}

/// Writes the reason if there is a file for it.
pub fn tell(reason: &str) {
    let Some(file) = FILE.get() else { return };
    let reason = reason.to_owned();
    let (done, written) = mpsc::sync_channel(1);
    let begun = thread::Builder::new().spawn(move || done.send(keep(file, &reason)));
    let kept = begun.and_then(|_| written.recv_timeout(LIMIT).map_err(io::Error::other)?);
    if let Err(error) = kept {
        tracing::debug!(%error, "no termination log outside Kubernetes");
    }
}

/// Writes the reason into a file that exists.
fn keep(file: &Path, reason: &str) -> io::Result<()> {
    OpenOptions::new().write(true).truncate(true).open(file)?.write_all(reason.as_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::fs;

    #[test]
    fn kubernetes_hears_why_a_node_ended_and_no_other_system_gets_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("termination-log");
        assert!(keep(&file, "the disk is full").is_err());
        assert!(!file.exists());
        fs::write(&file, "").unwrap();
        keep(&file, "the disk is full").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "the disk is full");
    }
}
