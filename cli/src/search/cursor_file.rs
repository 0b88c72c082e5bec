//! The file in which `search --follow` keeps its position.
//!
//! Invariant: the position is saved only after the lines before it are written. A kill therefore
//! repeats the last batch at worst, and skips nothing.

use crate::files;
use anyhow::{Context, Result, ensure};
use cretoai_client::{Query, decode_text};
use std::{
    collections::BTreeMap,
    fs,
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
}

fn parse(bytes: &[u8]) -> Result<Option<Query>> {
    let text = decode_text(bytes).context("it is not text")?;
    // Tools such as `mktemp` and `touch` create an empty file.
    if text.trim().is_empty() {
        return Ok(None);
    }
    let members: BTreeMap<String, String> = serde_json::from_str(&text)?;
    let has_start = ["since", "from", "cursor"].iter().any(|name| members.contains_key(*name));
    ensure!(has_start, "it has no position");
    Ok(Some(members.iter().fold(Query::new(), |query, (name, value)| query.with(name, value))))
}

impl CursorFile {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let saved = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            bytes => {
                let bytes = bytes.with_context(|| format!("reading {}", path.display()))?;
                parse(&bytes).with_context(|| {
                    format!(
                        "{} is no cursor file; name another file, and say with --since where to \
                         start",
                        path.display()
                    )
                })?
            }
        };
        // The target of a symbolic link is replaced at once. Written through, it could be left empty.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        Ok(Self { path, saved, last_write: None })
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
        files::write(&self.path, (serde_json::to_string(&members)? + "\n").as_bytes())?;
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
        for other in ["{}", "{\"chain\":\"ab\"}", "{\"from\":\"7", "12-0"] {
            assert!(parse(other.as_bytes()).is_err(), "{other}");
        }
    }
}
