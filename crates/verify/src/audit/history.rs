//! What a verified file says about its chain, and whether a record from elsewhere agrees.

use crate::{Verified, anchor::Anchor, extract::Restore};
use cretoai_types::{Genesis, Hash, Sequence};
use std::collections::{BTreeMap, BTreeSet};

/// A record that some file names. A plain receipt does not have its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Point {
    /// The chain that decided it.
    pub chain_id: Hash,
    /// Its sequence.
    pub sequence: Sequence,
    /// The chain hash after it.
    pub chain_hash: Hash,
    /// Its time in Unix milliseconds.
    pub time_ms: Option<u64>,
}

impl Point {
    /// The point of a record.
    #[must_use]
    pub const fn new(
        chain_id: Hash,
        sequence: Sequence,
        chain_hash: Hash,
        time_ms: Option<u64>,
    ) -> Self {
        Self { chain_id, sequence, chain_hash, time_ms }
    }
}

impl From<Anchor> for Point {
    fn from(Anchor { chain_id, sequence, chain_hash, time_ms }: Anchor) -> Self {
        Self { chain_id, sequence, chain_hash, time_ms: Some(time_ms) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    Same,
    /// Consistent as far as times show, but the hashes cannot be compared.
    Outside,
    /// A restore discarded it.
    Lost,
    /// Of a chain that the file does not continue.
    Foreign,
    Conflict,
}

/// Some records of a verified file: the first, the last, and those that other files name.
#[derive(Clone, Debug)]
pub struct History {
    /// The file's chain and those that it continues, newest first.
    pub(super) chains: Vec<(Hash, Genesis)>,
    pub(super) points: BTreeMap<Sequence, Point>,
    pub(super) restores: Vec<Restore>,
}

impl History {
    /// The records of a receipt or proof file.
    #[must_use]
    pub fn of_receipt(verified: &Verified, genesis: &Genesis) -> Self {
        let receipt = verified.receipt();
        let (chain_id, mut chain_hash) = (receipt.chain_id, receipt.previous);
        let (mut points, mut time_ms) = (BTreeMap::new(), verified.time_ms());
        let links = std::iter::once(&receipt.record).chain(&receipt.following);
        for (sequence, link) in (receipt.sequence.0..=u64::MAX).map(Sequence).zip(links) {
            chain_hash = link.chain_hash(chain_hash, sequence);
            let time_ms = time_ms.take();
            points.insert(sequence, Point { chain_id, sequence, chain_hash, time_ms });
        }
        Self { chains: vec![(chain_id, genesis.clone())], points, restores: Vec::new() }
    }

    /// The records, in order.
    pub fn points(&self) -> impl DoubleEndedIterator<Item = Point> {
        self.points.values().copied()
    }

    /// The last sequence of a chain that this history keeps.
    pub(super) fn kept_through(&self, chain_id: Hash) -> Option<Sequence> {
        let mut limit = Sequence(u64::MAX);
        for (id, genesis) in &self.chains {
            if *id == chain_id {
                return Some(limit);
            }
            let origin = genesis.origin.as_ref()?;
            limit = limit.min(origin.sequence());
            if origin.chain_id == chain_id {
                return Some(limit);
            }
        }
        None
    }

    /// The number of records that restores discarded, as far as these anchors show.
    pub(super) fn count_cut<'a>(&self, lost: impl Iterator<Item = &'a Anchor>) -> u64 {
        let mut chains = BTreeMap::<_, BTreeSet<_>>::new();
        for anchor in lost {
            chains.entry(anchor.chain_id).or_default().insert(anchor.sequence.0);
        }
        let count = |(chain_id, sequences): (Hash, BTreeSet<u64>)| {
            let bounds = self.kept_through(chain_id).zip(sequences.last());
            bounds.map_or(sequences.len() as u64, |(kept, newest)| newest.saturating_sub(kept.0))
        };
        chains.into_iter().map(count).fold(0, u64::saturating_add)
    }

    pub(super) fn relate(&self, point: Point) -> Relation {
        let Some(limit) = self.kept_through(point.chain_id) else {
            // A second restore from one backup abandons the chain of the first.
            let spans =
                |it: &Restore| point.time_ms.is_some_and(|t| it.from_ms <= t && t < it.to_ms);
            return if self.restores.iter().any(spans) {
                Relation::Lost
            } else {
                Relation::Foreign
            };
        };
        if point.sequence > limit {
            return Relation::Lost;
        }
        // Times never decrease. This exposes a fork whose sequences avoid those of the point.
        let before = self.points.range(..=point.sequence).rev().find_map(|(_, it)| it.time_ms);
        let after = self.points.range(point.sequence..).find_map(|(_, it)| it.time_ms);
        let allowed = before.unwrap_or(0)..=after.unwrap_or(u64::MAX);
        match self.points.get(&point.sequence) {
            _ if point.time_ms.is_some_and(|time| !allowed.contains(&time)) => Relation::Conflict,
            None => Relation::Outside,
            Some(own) if (own.chain_id, own.chain_hash) == (point.chain_id, point.chain_hash) => {
                Relation::Same
            }
            Some(_) => Relation::Conflict,
        }
    }
}
