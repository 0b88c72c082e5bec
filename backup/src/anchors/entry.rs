//! A leaf of the log with its cosignatures, as the bucket holds it.

use anyhow::{Context, Result};
use cretoai_types::Hash;
use cretoai_verify::anchor::Observation;
use std::fmt;

/// The most time that packing leaves between two cosignatures.
const THINNED_MS: u64 = 200_000;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) leaf: Observation,
    /// Lines of a note, for the tree that ends with this leaf.
    pub(super) cosignatures: String,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.leaf, self.cosignatures)
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Entry>> {
    let mut entries = Vec::<Entry>::new();
    for line in text.split_inclusive('\n') {
        match Observation::parse(line.trim_end()) {
            Some(leaf) => entries.push(Entry { leaf, cosignatures: String::new() }),
            None => entries.last_mut().context("an anchor is damaged")?.cosignatures += line,
        }
    }
    Ok(entries)
}

pub(super) fn hashes(entries: &[Entry]) -> Vec<Hash> {
    entries.iter().map(|it| it.leaf.anchor.leaf_hash()).collect()
}

/// Drops most cosignatures, but none at the edge of an outage.
pub(super) fn thin(entries: &[Entry]) -> Vec<Entry> {
    fn signers(entry: &Entry) -> impl Iterator<Item = Option<&str>> {
        entry.cosignatures.lines().map(|line| line.split(' ').nth(1))
    }
    let (mut thinned, mut kept_ms) = (entries.to_vec(), 0);
    for (three, entry) in entries.windows(3).zip(thinned.iter_mut().skip(1)) {
        let is_steady = three.iter().all(|it| signers(it).eq(signers(&three[1])));
        if is_steady && three[2].leaf.seen_ms <= kept_ms + THINNED_MS {
            entry.cosignatures.clear();
        } else {
            kept_ms = entry.leaf.seen_ms;
        }
    }
    thinned
}
