//! The two text files of anchors: a monitor's own, and a range of the witnessed log.

use super::{Anchor, Checkpoint, CompactRange, Policy};
use crate::{Error, record::number};
use cretoai_types::{decode_text_lossy, quoted};
use std::fmt;

/// The first line of a monitor's file.
pub const MONITOR_HEADER: &str = "creto anchors v1";
/// The first line of a range of the witnessed log.
pub const WITNESSED_HEADER: &str = "creto witnessed anchors v1";

/// A line of a monitor's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observation {
    /// The number of observations before it.
    pub index: u64,
    /// The monitor's clock, in Unix milliseconds.
    pub seen_ms: u64,
    /// The newest record then.
    pub anchor: Anchor,
}

impl Observation {
    /// The observation of an anchor.
    #[must_use]
    pub const fn new(index: u64, seen_ms: u64, anchor: Anchor) -> Self {
        Self { index, seen_ms, anchor }
    }

    /// Parses a line.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<_> = line.split(' ').collect();
        let [index, seen, anchor @ ..] = words.as_slice() else { return None };
        Some(Self { index: number(index)?, seen_ms: number(seen)?, anchor: Anchor::parse(anchor)? })
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.index, self.seen_ms, self.anchor)
    }
}

/// Consecutive anchors, and when each observer saw them.
#[derive(Clone, Debug)]
pub struct Anchors {
    pub(crate) leaves: Vec<Anchor>,
    /// For each observer, in order: a number of leaves, and when it had seen exactly those.
    pub(crate) sightings: Vec<Vec<(usize, u64)>>,
    /// Whether no leaf precedes the first one.
    pub(crate) is_from_start: bool,
    /// The policy of witnesses. A monitor's file has none.
    pub(crate) policy: Option<Policy>,
}

fn damaged(line: usize) -> Error {
    Error::Anchors(format!("line {line} is damaged, or an anchor before it was removed"))
}

impl Anchors {
    /// Reads either file, and verifies the signatures of a witnessed one.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn decode(bytes: &[u8], policy: Option<&Policy>) -> Result<Self, Error> {
        let text = decode_text_lossy(bytes);
        let lines: Vec<_> = text.trim_ascii_end().lines().map(str::trim_ascii_end).collect();
        match (lines.as_slice(), policy) {
            ([MONITOR_HEADER, rest @ ..], _) => Self::monitored(rest, !text.ends_with('\n')),
            ([WITNESSED_HEADER, start, rest @ ..], Some(it)) => Self::witnessed(start, rest, it),
            ([WITNESSED_HEADER, ..], None) => {
                Err(Error::Anchors("witnessed anchors need a policy".into()))
            }
            _ => Err(Error::Anchors("it is not a file of anchors".into())),
        }
    }

    /// Whether witnesses vouch for the anchors, and not a monitor.
    #[must_use]
    pub const fn is_witnessed(&self) -> bool {
        self.policy.is_some()
    }

    fn monitored(lines: &[&str], may_be_torn: bool) -> Result<Self, Error> {
        let (mut leaves, mut seen) = (Vec::new(), Vec::new());
        for (nth, line) in lines.iter().enumerate() {
            match Observation::parse(line) {
                Some(it) if it.index == nth as u64 => {
                    leaves.push(it.anchor);
                    seen.push((nth + 1, it.seen_ms));
                }
                None if may_be_torn && nth + 1 == lines.len() => {}
                _ => return Err(damaged(nth + 2)),
            }
        }
        Ok(Self { leaves, sightings: vec![seen], is_from_start: true, policy: None })
    }

    fn witnessed(start: &str, lines: &[&str], policy: &Policy) -> Result<Self, Error> {
        let words: Vec<_> = start.split(' ').collect();
        let [origin, size, peaks @ ..] = words.as_slice() else { return Err(damaged(2)) };
        if *origin != policy.log.name() {
            let (found, wanted) = (quoted(origin), quoted(policy.log.name()));
            return Err(Error::Anchors(format!(
                "its origin is {found}, not the policy's {wanted}"
            )));
        }
        let peaks: Option<Vec<_>> = peaks.iter().map(|peak| peak.parse().ok()).collect();
        let tree = number(size).zip(peaks).and_then(|(size, peaks)| CompactRange::new(size, peaks));
        let mut tree = tree.ok_or_else(|| damaged(2))?;
        let keys: Vec<_> = policy.witnesses.iter().map(|it| &it.key).chain([&policy.log]).collect();
        let (mut leaves, mut sightings) = (Vec::new(), vec![Vec::new(); keys.len()]);
        let is_from_start = tree.size() == 0;
        for (nth, line) in (3..).zip(lines) {
            if let Some(anchor) = Anchor::parse(&line.split(' ').collect::<Vec<_>>()) {
                tree.push(anchor.leaf_hash());
                leaves.push(anchor);
                continue;
            }
            if leaves.is_empty() || !line.starts_with("— ") {
                return Err(damaged(nth));
            }
            for (key, seen) in keys.iter().zip(&mut sightings) {
                let Some(signature) = key.signature(line) else { continue };
                let checkpoint = Checkpoint { origin, size: tree.size(), root: tree.root() };
                let time_ms = key.verify(&checkpoint, &signature).ok_or_else(|| damaged(nth))?;
                seen.push((leaves.len(), time_ms));
            }
        }
        if sightings.pop().and_then(|mut log| log.pop()) != Some((leaves.len(), 0)) {
            return Err(Error::Anchors("the policy's log did not sign its last anchor".into()));
        }
        Ok(Self { leaves, sightings, is_from_start, policy: Some(policy.clone()) })
    }
}
