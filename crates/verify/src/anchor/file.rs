//! The two text files of anchors: a monitor's own, and ranges of witnessed logs.

use super::{
    Anchor, Checkpoint, CompactRange, Policy,
    lines::{Line, Lines, damaged},
};
use crate::{
    Error,
    record::{Hashing, number},
};
use cretoai_types::{Hash, quoted};
use std::{
    fmt,
    io::{BufReader, Read},
    slice,
};

/// The first line of a monitor's file.
pub const MONITOR_HEADER: &str = "creto anchors v1";
/// The first line of a range of the witnessed log.
pub const WITNESSED_HEADER: &str = "creto witnessed anchors v1";
/// 28 years at one a minute.
const MAX_LEAVES: usize = 15_000_000;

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
    /// The first origin in the file that no policy names.
    pub(crate) untrusted: Option<String>,
    /// The hash of the file.
    pub(crate) sha256: Hash,
}

fn push<T>(items: &mut Vec<T>, item: T, what: &str) -> Result<(), Error> {
    if items.len() >= MAX_LEAVES {
        return Err(Error::Anchors(format!("it has more than {MAX_LEAVES} {what}")));
    }
    items.push(item);
    Ok(())
}

impl Anchors {
    /// As [`Self::read`], for a file in memory.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn decode(bytes: &[u8], policy: Option<&Policy>) -> Result<Self, Error> {
        Self::read(bytes, policy)
    }

    /// Reads either file line by line, and verifies the signatures of the policy's origin.
    ///
    /// # Errors
    /// The first thing that is wrong, or the reader's error.
    pub fn read(reader: impl Read, policy: Option<&Policy>) -> Result<Self, Error> {
        let mut ranges = Self::read_ranges(reader, policy.map_or(&[], slice::from_ref))?;
        ranges.pop().ok_or_else(|| damaged(1))
    }

    /// As [`Self::read`], for the result of [`Policy::with_origins`]. Returns a monitor's file, or
    /// the range of each of these origins that the file has.
    ///
    /// # Errors
    /// As [`Self::read`], also if the file has none of the origins.
    pub fn read_ranges(reader: impl Read, policies: &[Policy]) -> Result<Vec<Self>, Error> {
        let mut hashing = Hashing::new(reader);
        let mut lines = Lines::new(BufReader::new(&mut hashing))?;
        let ranges = match (lines.next()?.unwrap_or_default().text.as_str(), policies) {
            (MONITOR_HEADER, _) => Self::monitored(lines).map(|file| vec![file]),
            (WITNESSED_HEADER, [_, ..]) => Self::witnessed(lines, policies),
            (header, _) => {
                drop(lines);
                Err(Error::Anchors(match header {
                    WITNESSED_HEADER => "witnessed anchors need a policy".into(),
                    _ => "it is not a file of anchors".into(),
                }))
            }
        }?;
        let sha256 = hashing.finish();
        Ok(ranges.into_iter().map(|range| Self { sha256, ..range }).collect())
    }

    /// The name of the witnessed log. A monitor's file has none.
    #[must_use]
    pub fn origin(&self) -> Option<&str> {
        self.policy.as_ref().map(|policy| policy.log.name())
    }

    /// Whether these anchors count for a moment. Only those of its own origin do, and a monitor's.
    pub(crate) fn counts_at(&self, time_ms: u64) -> bool {
        self.policy.as_ref().is_none_or(|policy| policy.window.contains(&time_ms))
    }

    /// Whether witnesses vouch for the anchors, and not a monitor.
    #[must_use]
    pub const fn is_witnessed(&self) -> bool {
        self.policy.is_some()
    }

    /// The SHA-256 of the file, as far as it was written when it was read.
    #[must_use]
    pub const fn sha256(&self) -> Hash {
        self.sha256
    }

    /// The lines of a monitor's file. A witnessed range has none.
    pub fn observations(&self) -> impl Iterator<Item = Observation> {
        let polls = self.sightings.iter().filter(|_| !self.is_witnessed()).flatten();
        (0..)
            .zip(polls)
            .zip(&self.leaves)
            .map(|((index, (_, seen_ms)), anchor)| Observation::new(index, *seen_ms, *anchor))
    }

    fn monitored(mut lines: Lines<'_>) -> Result<Self, Error> {
        let (mut leaves, mut seen) = (Vec::new(), Vec::new());
        while let Some(line) = lines.next()? {
            match Observation::parse(&line.text) {
                Some(observation) if observation.index == leaves.len() as u64 => {
                    push(&mut leaves, observation.anchor, "anchors")?;
                    seen.push((leaves.len(), observation.seen_ms));
                }
                None if line.is_torn => {}
                _ => return Err(damaged(line.number)),
            }
        }
        let (sightings, policy, untrusted, sha256) = (vec![seen], None, None, Hash::ZERO);
        Ok(Self { leaves, sightings, is_from_start: true, policy, untrusted, sha256 })
    }

    fn witnessed(mut lines: Lines<'_>, policies: &[Policy]) -> Result<Vec<Self>, Error> {
        let (mut ranges, mut untrusted, mut has_more) = (Vec::<Self>::new(), None, true);
        while has_more {
            let start = lines.next()?.ok_or_else(|| damaged(lines.number()))?;
            let (origin, rest) = start.text.split_once(' ').ok_or_else(|| damaged(start.number))?;
            if ranges.iter().any(|range| range.origin() == Some(origin)) {
                return Err(damaged(start.number));
            }
            has_more = false;
            let mut body = || {
                let line = lines.next()?;
                has_more = line.as_ref().is_some_and(|line| line.text == WITNESSED_HEADER);
                Ok(line.filter(|_| !has_more))
            };
            if let Some(policy) = policies.iter().find(|policy| policy.log.name() == origin) {
                ranges.push(Self::range((start.number, rest), body, policy)?);
            } else {
                untrusted.get_or_insert_with(|| origin.to_owned());
                while body()?.is_some() {}
            }
        }
        let Some(first) = ranges.first_mut() else {
            let found = quoted(&untrusted.unwrap_or_default());
            let wanted = quoted(policies.first().map_or("", |policy| policy.log.name()));
            return Err(Error::Anchors(format!(
                "its origin is {found}, not the policy's {wanted}"
            )));
        };
        first.untrusted = untrusted;
        Ok(ranges)
    }

    /// Reads one range. `start` is its second line without the origin, and `body` gives the others.
    fn range(
        (start_number, start): (usize, &str),
        mut body: impl FnMut() -> Result<Option<Line>, Error>,
        policy: &Policy,
    ) -> Result<Self, Error> {
        let (origin, words) = (policy.log.name(), start.split(' ').collect::<Vec<_>>());
        let [size, peaks @ ..] = words.as_slice() else { return Err(damaged(start_number)) };
        let peaks: Option<Vec<_>> = peaks.iter().map(|peak| peak.parse().ok()).collect();
        let tree = number(size).zip(peaks).and_then(|(size, peaks)| CompactRange::new(size, peaks));
        let mut tree = tree.ok_or_else(|| damaged(start_number))?;
        let keys: Vec<_> = policy.witnesses.iter().map(|it| &it.key).chain([&policy.log]).collect();
        let (mut leaves, mut sightings) = (Vec::new(), vec![Vec::new(); keys.len()]);
        let is_from_start = tree.size() == 0;
        while let Some(line) = body()? {
            if let Some(anchor) = Anchor::parse(&line.text.split(' ').collect::<Vec<_>>()) {
                tree.push(anchor.leaf_hash());
                push(&mut leaves, anchor, "anchors")?;
                continue;
            }
            if leaves.is_empty() || !line.text.starts_with("— ") {
                return Err(line.damaged());
            }
            for (key, seen) in keys.iter().zip(&mut sightings) {
                let Some(signature) = key.signature(&line.text) else { continue };
                let checkpoint = Checkpoint { origin, size: tree.size(), root: tree.root() };
                let time_ms = key.verify(&checkpoint, &signature).ok_or_else(|| line.damaged())?;
                push(seen, (leaves.len(), time_ms), "signatures of one key")?;
            }
        }
        let is_signed = sightings.pop().and_then(|mut log| log.pop()) == Some((leaves.len(), 0));
        // The key of a replaced origin may be lost. Only cosignatures vouch for anything.
        if !is_signed && policy.window.end == u64::MAX {
            let why = "the policy's log did not sign its last anchor; it may be cut short";
            return Err(Error::Anchors(why.into()));
        }
        let policy = Some(policy.clone());
        Ok(Self { leaves, sightings, is_from_start, policy, untrusted: None, sha256: Hash::ZERO })
    }
}
