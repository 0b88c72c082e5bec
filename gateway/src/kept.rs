//! Values from files that are read again when the files change, so that Secrets are renewed without
//! a restart.
//!
//! The rule: at the start a bad file is an error. Later it is logged and counted, and the last good
//! value stays.

use crate::metrics::Metrics;
use anyhow::{Context, Result, ensure};
use cretoai_types::Hash;
use std::{
    fmt,
    io::Read,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// The largest file: a Secret has at most 1 MiB.
const LARGEST: u64 = 1 << 20;

/// Turns the bytes of the files, in their order, into a value.
type Parse<T> = fn(&[Vec<u8>]) -> Result<T>;

/// Decides whether the second value may replace the first.
type Admit<T> = fn(&T, &T) -> Result<()>;

/// A value that follows its files.
pub(crate) struct Kept<T> {
    /// A fixed word, for the log and for metrics.
    what: &'static str,
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    admit: Admit<T>,
    now: Mutex<Now<T>>,
}

struct Now<T> {
    /// The content that was read last, even if it made no sense.
    read: Vec<Vec<u8>>,
    value: Arc<T>,
    /// The hashes of the files behind `value`.
    hashes: Vec<String>,
    /// Why the files are not in force.
    error: Option<String>,
}

impl<T> fmt::Debug for Kept<T> {
    /// Leaves out the files' content, which may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Kept").field(&self.paths).finish()
    }
}

fn read(paths: &[PathBuf]) -> Result<Vec<Vec<u8>>> {
    let read = |path: &PathBuf| {
        let mut bytes = Vec::new();
        let file = std::fs::File::open(path);
        let read = file.and_then(|file| file.take(LARGEST + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("reading {}", path.display()))?;
        let fits = bytes.len() as u64 <= LARGEST;
        ensure!(fits, "{} has more than {LARGEST} bytes, which is the limit", path.display());
        Ok(bytes)
    };
    paths.iter().map(read).collect()
}

impl<T: Send + Sync + 'static> Kept<T> {
    /// Reads the files.
    pub(crate) fn open(
        what: &'static str,
        paths: Vec<PathBuf>,
        parse: Parse<T>,
    ) -> Result<Arc<Self>> {
        Self::open_checked(what, paths, parse, |_, _| Ok(()))
    }

    /// Like [`Self::open`], with a check on each reload. What it refuses is tried again.
    pub(crate) fn open_checked(
        what: &'static str,
        paths: Vec<PathBuf>,
        parse: Parse<T>,
        admit: Admit<T>,
    ) -> Result<Arc<Self>> {
        let read = read(&paths)?;
        let value = Arc::new(parse(&read).with_context(|| what_of(what, &paths))?);
        let now = Mutex::new(Now { hashes: hashes(&read), read, value, error: None });
        Ok(Arc::new(Self { what, paths, parse, admit, now }))
    }

    /// The hashes of the files in force, and why newer ones are not.
    pub(crate) fn loaded(&self) -> (Vec<String>, Option<String>) {
        let now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        (now.hashes.clone(), now.error.clone())
    }

    /// The newest value that made sense.
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.now.lock().unwrap_or_else(PoisonError::into_inner).value)
    }

    /// Reads the files again. Returns whether there is a new value. An error is returned only once.
    pub(crate) fn renew(&self) -> Result<bool> {
        let read = read(&self.paths);
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        let read = read.inspect_err(|error| now.error = Some(format!("{error:#}")))?;
        let is_known = now.read == read;
        if is_known && now.error.is_none() {
            return Ok(false);
        }
        let value =
            (self.parse)(&read).and_then(|new| (self.admit)(&now.value, &new).map(|()| new));
        (now.read, now.error) = (read, value.as_ref().err().map(|error| format!("{error:#}")));
        if is_known && value.is_err() {
            return Ok(false);
        }
        now.value = Arc::new(value.with_context(|| what_of(self.what, &self.paths))?);
        now.hashes = hashes(&now.read);
        Ok(true)
    }

    /// Follows the files until the task is dropped.
    pub(crate) async fn follow(self: Arc<Self>, interval_ms: u64, metrics: Arc<Metrics>) {
        loop {
            tokio::time::sleep(Duration::from_millis(interval_ms)).await;
            let files = Arc::clone(&self);
            match tokio::task::spawn_blocking(move || files.renew()).await {
                Ok(Ok(false)) => {}
                Ok(Ok(true)) => tracing::info!(what = self.what, "reloaded"),
                Ok(Err(error)) => {
                    metrics.reload_failed(self.what);
                    let error = format!("{error:#}");
                    tracing::error!(
                        what = self.what,
                        error,
                        "reload failed; the last valid content stays in use"
                    );
                }
                Err(error) => tracing::error!(%error, "the reload task failed"),
            }
        }
    }
}

fn hashes(files: &[Vec<u8>]) -> Vec<String> {
    files.iter().map(|file| Hash::of_bytes(file).to_string()).collect()
}

fn what_of(what: &str, paths: &[PathBuf]) -> String {
    let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    format!("the {what} in {}", paths.join(" and "))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_change_is_taken_up_and_a_bad_one_is_told_once_and_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("number");
        fn parse(files: &[Vec<u8>]) -> Result<u32> {
            Ok(String::from_utf8(files.concat())?.parse()?)
        }
        let open = || Kept::open("number", vec![path.clone()], parse);
        assert!(open().unwrap_err().to_string().contains("number"));
        std::fs::write(&path, "1").unwrap();
        let kept = open().unwrap();
        assert!(!kept.renew().unwrap());
        std::fs::write(&path, "2").unwrap();
        assert!(kept.renew().unwrap());
        std::fs::write(&path, "two").unwrap();
        assert!(kept.renew().is_err());
        assert!(!kept.renew().unwrap(), "the same bytes are not judged again");
        assert_eq!(*kept.get(), 2);
        std::fs::write(&path, "3").unwrap();
        assert!(kept.renew().unwrap());
        assert_eq!(*kept.get(), 3);
    }
}
