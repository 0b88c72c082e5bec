//! Counts how often the journal has each event of a run.
//!
//! The journal's digests are only streamed. A Bloom filter of the run's events picks those that
//! may occur twice, in the run or in the journal, and only those get a counter. So memory grows
//! with the run and its repeats, and not with the journal.

use super::{
    digests::{DigestFile, size_id},
    journal::State,
    plan::File,
};
use anyhow::Result;
use std::collections::{BTreeMap, HashMap, HashSet};

/// A Bloom filter with 32 bits for each digest, of which it sets four in one word.
struct Filter(Box<[u64]>);

impl Filter {
    fn new(capacity: usize) -> Self {
        Self(vec![0; capacity / 2 + 1].into())
    }

    const fn slot(&self, digest: u128) -> (usize, u64) {
        let [a, b, c, d, ..] = digest.to_le_bytes();
        let bits = 1 << (a % 64) | 1 << (b % 64) | 1 << (c % 64) | 1 << (d % 64);
        ((digest >> 64) as usize % self.0.len(), bits)
    }

    const fn may_contain(&self, digest: u128) -> bool {
        let (word, bits) = self.slot(digest);
        self.0[word] & bits == bits
    }

    /// Returns whether the digest may have been added before.
    const fn insert(&mut self, digest: u128) -> bool {
        let (word, bits) = self.slot(digest);
        let before = self.0[word];
        self.0[word] |= bits;
        before & bits == bits
    }
}

/// Whether the journal's copies of an event have reached the ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delivery {
    #[default]
    Final,
    /// One may be in a pending batch, which this run completes.
    Resumed,
    /// One may be in a pending batch whose file is not in this run, or a restore may have lost it.
    Abandoned,
}

/// What is known of one event.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// How often the topic has it, according to the journal.
    pub(super) journal: usize,
    /// How many of those copies may be in no record.
    pub(super) unconfirmed: usize,
    /// How many more copies this run has found in the ledger.
    pub(super) found: usize,
    /// How often the earlier files of this run will store it.
    pub(super) planned: usize,
    pub(super) delivery: Delivery,
    /// The source of its last copy, and its place among the digests of that source.
    pub(super) origin: (usize, u64),
}

pub(super) struct Known {
    /// An event that is absent here occurs once in the run, and not in the journal.
    pub(super) tallies: HashMap<u128, Tally>,
    /// The keys of `tallies`.
    tallied: Filter,
    /// For each source, the number of its digests.
    pub(super) lengths: Vec<u64>,
    /// The digests of the ids of the imports whose events all have digests.
    pub(super) files: HashSet<u128>,
    /// The sources that have imported events without digests, and whose files are not in the run.
    pub(super) uncovered: Vec<usize>,
    /// The sources of unconfirmed copies, with the earliest time at which one can be recorded.
    pub(super) unconfirmed: BTreeMap<usize, u64>,
}

impl Known {
    /// Reads the journal's digests, and tells each file how far they cover it.
    pub(super) fn read(digests: &DigestFile, state: &State, files: &mut [File]) -> Result<Self> {
        let mut run = Filter::new(files.iter().map(|file| file.digests.len()).sum());
        let mut tallies = HashMap::<u128, Tally>::new();
        for file in &*files {
            for &digest in &file.digests {
                if run.insert(digest) {
                    tallies.entry(digest).or_default();
                }
            }
        }
        let in_run: HashSet<usize> = files.iter().filter_map(|file| file.source).collect();
        let (mut lengths, mut whole_files) = (vec![0; state.sources.len()], HashSet::new());
        let mut unconfirmed = BTreeMap::new();
        digests.scan(state, |block| {
            let id = block.source;
            whole_files.insert(block.file);
            let pending = state.pending_since_ms(id, &block.numbers, block.digests.len());
            let (delivery, since_ms) = match pending {
                Some(_) if in_run.contains(&id) => (Delivery::Resumed, pending),
                Some(_) => (Delivery::Abandoned, pending),
                None if state.sources[id].predates_restore => (Delivery::Abandoned, Some(0)),
                None => (Delivery::Final, None),
            };
            for (place, digest) in (lengths[id]..).zip(block.digests) {
                let digest = u128::from_le_bytes(*digest);
                if run.may_contain(digest) {
                    let tally = tallies.entry(digest).or_default();
                    (tally.journal, tally.origin) = (tally.journal + 1, (id, place));
                    tally.delivery = tally.delivery.max(delivery);
                    if let Some(since_ms) = since_ms {
                        tally.unconfirmed += 1;
                        let earliest = unconfirmed.entry(id).or_insert(since_ms);
                        *earliest = since_ms.min(*earliest);
                    }
                }
            }
            lengths[id] += block.digests.len() as u64;
        })?;
        let mut tallied = Filter::new(tallies.len());
        for &digest in tallies.keys() {
            tallied.insert(digest);
        }
        let mut known = Self {
            tallies,
            tallied,
            lengths,
            files: whole_files,
            uncovered: Vec::new(),
            unconfirmed,
        };
        for (id, source) in state.sources.iter().enumerate() {
            if digests.covered[id] < source.next && !in_run.contains(&id) {
                known.uncovered.push(id);
            } else if source.next == source.fingerprint.count {
                known.files.insert(digests.key.digest(source.sha256.as_bytes()));
                if !source.hidden.is_empty() {
                    known
                        .files
                        .insert(digests.key.digest(size_id(source.size, source.next).as_bytes()));
                }
            }
        }
        for file in files {
            if let Some(id) = file.source {
                file.covered = digests.covered[id].min(file.next);
                known.backfill(file, id, state);
            }
        }
        Ok(known)
    }

    /// Counts the events of a file that were imported without a digest. That import may have left
    /// out repeats, so an event counts only as often as one file has it.
    fn backfill(&mut self, file: &mut File, id: usize, state: &State) {
        let missing = file.covered..file.next;
        if missing.is_empty() {
            return;
        }
        for (digest, numbers) in self.occurrences(file, false) {
            let tally = self.tallies.entry(digest).or_default();
            for (nth, number) in numbers.into_iter().enumerate() {
                if missing.contains(&number) && nth < tally.journal {
                    file.uncounted.push(number);
                } else if missing.contains(&number) {
                    tally.journal += 1;
                    tally.origin = (id, self.lengths[id] + number - missing.start);
                    if let Some(since_ms) = state.pending_since_ms(id, &(number..number + 1), 1) {
                        tally.unconfirmed += 1;
                        let earliest = self.unconfirmed.entry(id).or_insert(since_ms);
                        *earliest = since_ms.min(*earliest);
                        tally.delivery = tally.delivery.max(Delivery::Resumed);
                    }
                }
            }
        }
        file.uncounted.sort_unstable();
        self.lengths[id] += missing.end - missing.start;
    }

    /// The numbers of a file's events by their digest: of all, or of those that may occur twice.
    pub(super) fn occurrences(&self, file: &File, wants_all: bool) -> HashMap<u128, Vec<u64>> {
        let mut found = HashMap::<u128, Vec<u64>>::new();
        for (number, &digest) in file.digests.iter().enumerate() {
            if wants_all || self.tallied.may_contain(digest) {
                found.entry(digest).or_default().push(number as u64);
            }
        }
        found
    }

    /// The tally of a file's event, if the journal has an equal one.
    pub(super) fn get(&self, file: &File, number: u64) -> Option<&Tally> {
        let digest = file.digests[number as usize];
        let tally = self.tallied.may_contain(digest).then(|| self.tallies.get(&digest))?;
        tally.filter(|tally| tally.journal > 0)
    }
}
