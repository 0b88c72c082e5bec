//! The file in which `search --follow` keeps its position.
//!
//! Invariant: the position is saved only after the lines before it are written. A kill therefore
//! repeats the last batch at worst, and skips nothing.

use crate::files;
use anyhow::{Context, Result, bail, ensure};
use cretoai_args::{encoding::decode_text, text::printable};
use cretoai_client::Query;
use cretoai_control::files::create_private;
use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::ErrorKind,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// How often the position is saved while it passes only records without a match.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct CursorFile {
    path: PathBuf,
    /// The position in the file, if it has one.
    saved: Option<Query>,
    /// When it was last written by this process, and how many entries were printed by then.
    last_write: Option<(Instant, u64)>,
    _lock: File,
}

fn parse(bytes: &[u8]) -> Result<Option<Query>> {
    let text = decode_text(bytes)?;
    // Tools such as `mktemp` and `touch` create an empty file.
    if text.trim().is_empty() {
        return Ok(None);
    }
    let members: BTreeMap<String, String> = serde_json::from_str(&text)?;
    let has_start = ["since", "from", "cursor"].iter().any(|name| members.contains_key(*name));
    ensure!(has_start, "it has no position");

    let query = members.iter().fold(Query::new(), |query, (name, value)| query.with(name, value));
    ensure!(query.position() == query, "it has an unknown member");
    Ok(Some(query))
}

/// Returns the file that a path names, also through a symbolic link whose target does not exist yet.
fn target_of(path: &Path) -> PathBuf {
    let link = || fs::read_link(path).map(|target| path.with_file_name(".").join(target));
    fs::canonicalize(path).or_else(|_| link()).unwrap_or_else(|_| path.to_owned())
}

/// Keeps other feeds out, because each would skip what the other has passed.
fn lock(path: &Path) -> Result<File> {
    let lock_path = path.with_added_extension("lock");
    let file =
        create_private(&lock_path).with_context(|| format!("writing {}", lock_path.display()))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            bail!("another feed is using {}; give each its own cursor file", path.display())
        }
        locked => locked.with_context(|| format!("locking {}", lock_path.display()))?,
    }
    Ok(file)
}

impl CursorFile {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let path = &target_of(path);
        ensure!(path.is_file() || !path.exists(), "{} is no regular file", path.display());
        let lock = lock(path)?;

        let saved = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            bytes => {
                let bytes = bytes.with_context(|| format!("reading {}", path.display()))?;
                let position = parse(&bytes).with_context(|| {
                    format!(
                        "{} is no cursor file; name another file, and say with --since where to \
                         start",
                        path.display()
                    )
                })?;
                if position.is_none() {
                    let name = printable(&path.display().to_string());
                    eprintln!("cretoai: {name} is empty, so the feed starts now, or at --since");
                }
                position
            }
        };
        Ok(Self { path: path.clone(), saved, last_write: None, _lock: lock })
    }

    pub(super) const fn position(&self) -> Option<&Query> {
        self.saved.as_ref()
    }

    /// Whether the file should get this position, after `printed` entries in all.
    pub(super) fn is_due(&self, position: &Query, printed: u64) -> bool {
        let is_recent = self
            .last_write
            .is_some_and(|(time, covered)| covered == printed && time.elapsed() < IDLE_INTERVAL);
        !is_recent && self.saved.as_ref() != Some(position)
    }

    pub(super) fn save(&mut self, position: &Query, printed: u64) -> Result<()> {
        let members: BTreeMap<&str, &str> = position.parameters().collect();
        let line = serde_json::to_string(&members)? + "\n";
        files::replace(&self.path, line.as_bytes())
            .with_context(|| format!("writing {}", self.path.display()))?;
        self.saved = Some(position.clone());
        self.last_write = Some((Instant::now(), printed));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn position_survives_an_editor_and_anything_else_is_refused() {
        let position = Query::new().with("chain", "ab").with("from", 7);
        let edited = "\u{feff}{ \"from\": \"7\",\r\n\"chain\": \"ab\" }\r\n";
        assert_eq!(parse(edited.as_bytes()).unwrap(), Some(position));
        assert_eq!(parse(b"").unwrap(), None);
        for other in
            ["{}", "{\"chain\":\"ab\"}", "{\"from\":\"7", "12-0", r#"{"from":"7","chian":"ab"}"#]
        {
            assert!(parse(other.as_bytes()).is_err(), "{other}");
        }
    }

    #[test]
    fn file_serves_one_feed_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("feed.cursor");
        let position = Query::new().with("from", 7);
        let mut first = CursorFile::open(&path).unwrap();
        first.save(&position, 0).unwrap();
        assert!(CursorFile::open(&path).is_err());

        drop(first);
        assert_eq!(CursorFile::open(&path).unwrap().position(), Some(&position));
    }
}
